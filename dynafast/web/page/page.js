// The live page: asks the web process once a second, and shows what has changed.

import { chart, duration, elapsed, gained, plus, quantile, rate, size, span, total } from "./figures.js";
import { Ring, colour, fill, make } from "./ring.js";
import { hideTop, showTop } from "./top.js";

const PERIOD_MS = 1000;
const ANSWER_MS = 8000;
const SPAN_MAX_S = 300; // of each chart
const WINDOW = 5; // latencies are those of the last so many answers
const CHARTED_MAX = 16; // with more hosts, their cards have no charts
const VALUE_SHOWN = 200;
const KINDS = ["get", "put", "delete", "atomic-get", "atomic-change", "scan", "range"];

const $ = (id) => document.getElementById(id);
const ring = new Ring($("ring"));
const history = []; // the last answers, the oldest first
const newTrend = () => ({ times: [], rates: [], p50s: [], p99s: [], p999s: [] });
const overall = newTrend();
const charts = new Map(); // name of a host -> its trend
const hostOf = new Map(); // node name -> name of its host
let asked = null; // the key that is shown
let holders = []; // for each partition the names of its nodes

const up = (node) => node.answers && node.status === "up" && !node.slow && !node.warnings.length;
const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
const requestsOf = (state, name) => state?.nodes.find((node) => node.name === name)?.requests;

/** Return what a node has answered between two states, as one histogram; all kinds if none is given.
 * It is empty if the node did not tell its figures at both times. */
function between(now, before, name, kinds = KINDS) {
  const [later, earlier] = [requestsOf(now, name)?.answered, requestsOf(before, name)?.answered];
  if (!later || !earlier) return [];
  return kinds.map((kind) => gained(later[kind]?.buckets ?? [], earlier[kind]?.buckets ?? [])).reduce(plus, []);
}

/** Return the hosts, each with its nodes. A host with a single node is called after that node. */
function hostsOf(state) {
  const byName = new Map(state.nodes.map((node) => [node.name, node]));
  return state.hosts.map(({ host, nodes }) => ({ name: nodes.length > 1 ? host : nodes[0], nodes: nodes.map((name) => byName.get(name)) }));
}

function showRing(hosts) {
  const responding = new Set(hosts.filter((host) => host.nodes.some((node) => node.answers)).map((host) => host.name));
  ring.showNodes(hosts.map(({ name, nodes }) => ({ name, up: responding.has(name), title: `${name}: ${hostWord(nodes)}` })));
  ring.showPartitions(holders.map((row) => row.map((name) => hostOf.get(name))), (name) => responding.has(name));
  ring.showLinks(hosts.flatMap(({ name, nodes }) => {
    const counts = new Map();
    for (const hint of nodes.flatMap((node) => node.hints)) {
      const to = hostOf.get(hint.target);
      counts.set(to, (counts.get(to) ?? 0) + hint.count);
    }
    return [...counts].map(([to, count]) => ({ from: name, to, kind: "hint", title: `${name} holds ${count} hints for ${to}` }));
  }));
}

/** Return the class and the text of the banner. */
function verdict({ problem, nodes, region_problem: regional, available_partitions: available }, down) {
  if (problem) return ["bad", regional ? `${regional}. Not all keys are served: ${problem}` : `Not all keys are served: ${problem}`];
  if (regional) return ["bad", regional];
  const served = available.ordinary ? ", all keys are served" : ""; // nodes of earlier releases do not tell
  const refused = total(nodes.map((node) => node.refused));
  const overload = `${counted(refused, "request")} refused in the last minute`;
  if (down) return ["wait", `${down} of ${nodes.length} nodes down${refused ? `, ${overload}` : served}`];
  if (refused) return ["wait", `Overloaded: ${overload}`];
  const sick = nodes.filter((node) => node.warnings.length).length;
  if (sick) return ["wait", `Warnings on ${sick} of ${nodes.length} nodes${served}`];
  return ["good", "All nodes are up"];
}

function show(state) {
  if (state.time === history.at(-1)?.time) return; // collected for another browser a moment ago, and shown already
  if (state.time < history.at(-1)?.time) history.length = 0; // the web process was started anew
  if (state.holders) holders = state.holders; // sent only when the ring has changed
  history.push(state);
  if (history.length > WINDOW + 1) history.shift();
  const last = history.at(-2);
  const first = history[0];
  const { cluster, nodes } = state;
  const hosts = hostsOf(state);
  hostOf.clear();
  for (const host of hosts) for (const node of host.nodes) hostOf.set(node.name, host.name);
  const spread = hosts.length < nodes.length ? ` on ${counted(hosts.length, "host")}` : "";
  $("facts").textContent = `${counted(nodes.length, "node")}${spread} · ${cluster.partitions} partitions · N=${cluster.replicas} R=${cluster.r} W=${cluster.w}`;
  const down = nodes.filter((node) => !node.answers).length;
  const [level, text] = verdict(state, down);
  $("health").className = level;
  setText($("health"), text);

  showRing(hosts);
  const legend = ["Each colour is a host. The outer band is the first replica of each partition."];
  if (down) legend.push("Pale segments belong to a host that is not responding.");
  if (nodes.some((node) => node.hints.length)) legend.push("Dotted lines lead from hosts that hold hints to their targets.");
  setText($("ring-text"), legend.join(" "));

  const seconds = last ? state.time - last.time : 0;
  const names = nodes.map((node) => node.name);
  if (seconds) {
    const recent = names.map((name) => between(state, last, name)).reduce(plus, []);
    const longer = names.map((name) => between(state, first, name)).reduce(plus, []);
    extend(overall, total(recent) / seconds, longer);
    showRequests(state, first, names);
  }
  showOverview(state);
  showHosts(hosts, state, last, first, seconds);
  const waits = state.sentences.map(({ level, text }) => make("li", { class: level }, text));
  const quiet = make("li", { class: "good" }, "Nothing pending: all replicas are in sync.");
  fill($("waits"), ...(waits.length ? waits : [quiet]));
}

/** Add a point to a trend: a rate, and the latencies of a histogram. */
function extend(trend, perSecond, buckets) {
  const now = performance.now() / 1000;
  trend.times.push(now);
  trend.rates.push(perSecond);
  trend.p50s.push(quantile(buckets, 0.5));
  trend.p99s.push(quantile(buckets, 0.99));
  trend.p999s.push(quantile(buckets, 0.999));
  while (now - trend.times[0] > SPAN_MAX_S) for (const row of Object.values(trend)) row.shift();
}

const latest = (trend) => [trend.rates, trend.p50s, trend.p99s, trend.p999s].map((row) => row.at(-1) ?? null);

function showOverview({ available_partitions: available, cluster, regions }) {
  const share = (count) => {
    if (count === undefined) return make("td", {}, "–"); // nodes of earlier releases do not tell
    return make("td", { class: count < cluster.partitions ? "bad" : "good" }, `${Math.floor((100 * count) / cluster.partitions)}%`);
  };
  fill($("available").tBodies[0], ...["ordinary", "atomic"].map((kind) =>
    make("tr", {}, make("th", { scope: "row" }, kind), share(available[kind]?.read), share(available[kind]?.write))));
  fill($("regions"), ...regions.map((region) => make("p", { class: region.hosts && !region.ready ? "bad" : "hint" }, `${region.text}.`)));
  const [requests, ...latencies] = latest(overall);
  const peak = (row, format) => make("p", { class: "hint" }, `Last ${elapsed(span(overall.times))}, peak ${format(Math.max(0, ...row) || null)}`);
  fill($("rate"), make("b", {}, rate(requests)), chart(overall.times, [overall.rates], "Requests per second"), peak(overall.rates, rate));
  fill($("latency"), make("b", {}, latencies.map(duration).join(" / ")),
    chart(overall.times, [overall.p999s, overall.p50s], "p99.9 and p50"), peak(overall.p999s, duration));
}

function word(node) {
  if (!node.answers) return "not responding";
  return node.slow ? "slow" : node.status;
}

/** Return the state that all nodes of a host have, or else how many of them are up. */
function hostWord(nodes) {
  const words = nodes.map(word);
  return new Set(words).size === 1 ? words[0] : `${words.filter((it) => it === "up").length} of ${nodes.length} up`;
}

/** Change a text only if it is another one: screen readers read changes aloud. */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function showRequests(state, first, names) {
  const seconds = state.time - first.time;
  const rows = KINDS.map((kind) => [kind, names.map((name) => between(state, first, name, [kind])).reduce(plus, [])]);
  fill(
    $("requests").tBodies[0],
    ...rows.map(([kind, buckets]) =>
      make("tr", { class: total(buckets) ? "" : "idle" },
        make("th", { scope: "row" }, kind.replace("-", " ")),
        make("td", {}, rate(total(buckets) / seconds)),
        ...[0.5, 0.99, 0.999].map((share) => make("td", {}, duration(quantile(buckets, share))))),
    ),
  );
  const errors = new Map();
  for (const node of state.nodes) {
    const before = requestsOf(first, node.name)?.errors;
    for (const [code, count] of Object.entries((before && node.requests?.errors) ?? {})) {
      const gain = count - (before[code] ?? 0);
      if (gain > 0) errors.set(code, (errors.get(code) ?? 0) + gain);
    }
  }
  const said = [...errors].map(([code, count]) => `${count} × ${code}`).join(", ");
  $("errors").textContent = said ? `Errors in the last ${Math.round(seconds)} s: ${said}` : "No recent errors.";
}

function showHosts(hosts, state, last, first, seconds) {
  for (const name of charts.keys()) if (!hosts.some((host) => host.name === name)) charts.delete(name);
  for (const { name, nodes } of hosts) {
    if (!charts.has(name)) charts.set(name, newTrend());
    const since = (before) => nodes.map((node) => between(state, before, node.name)).reduce(plus, []);
    const knows = nodes.some((node) => node.answers && node.requests); // a node of release 0.1 tells no figures
    if (seconds) extend(charts.get(name), knows ? total(since(last)) / seconds : null, since(first));
  }
  $("nodes").classList.toggle("many", hosts.length > CHARTED_MAX);
  const cards = hosts.map((host, number) => hostCard(host, number, state));
  const grouped = state.regions.flatMap((region) => [regionHeading(region), ...cards.filter((_, i) => hosts[i].nodes[0].region === region.name)]);
  fill($("nodes"), ...grouped, ...cards.filter((card) => !grouped.includes(card)));
}

function regionHeading(region) {
  return make("li", { class: region.hosts && !region.ready ? "region cut" : "region" }, make("h3", {}, `Region ${region.name}`));
}

const health = (nodes) => (nodes.every(up) ? "up" : nodes.some((node) => node.answers) ? "busy" : "down");

function hostCard({ name, nodes }, number, state) {
  const rows = charts.get(name);
  const responding = nodes.filter((node) => node.answers);
  const dot = make("span", { class: "dot" });
  dot.style.setProperty("--colour", colour(number));
  const where = [nodes.length > 1 ? nodes[0].address.replace(/:\d+$/, "") : nodes[0].address];
  if (nodes[0].zone !== "default") where.push(`zone ${nodes[0].zone}`);
  if (responding.length) where.push(`last ${elapsed(span(rows.times))}`);
  const card = make("li", { class: health(nodes), title: where.join(" · ") },
    make("h3", {}, dot, name, make("em", {}, hostWord(nodes))),
    make("p", { class: "where" }, where.join(" · ")));
  if (nodes.length > 1) card.append(make("ul", { class: "workers", "aria-label": "Workers" }, ...nodes.map(workerChip)));
  if (responding.length) {
    const [requests, p50, , p999] = latest(rows);
    card.append(
      make("dl", {},
        make("div", {}, make("dt", {}, "requests / s"), make("dd", {}, rate(requests)), chart(rows.times, [rows.rates], "Requests per second")),
        make("div", {}, make("dt", {}, "p50 / p99.9"), make("dd", {}, `${duration(p50)} / ${duration(p999)}`), chart(rows.times, [rows.p999s, rows.p50s], "p99.9 and p50"))),
      make("p", { class: "stored" }, storedText(responding, state.cluster)));
  } else {
    const kept = state.nodes.flatMap((other) => other.hints).filter((hint) => hostOf.get(hint.target) === name);
    card.append(make("p", { class: "stored" }, `Other nodes hold ${counted(total(kept.map((hint) => hint.count)), "hint")} for it.`));
  }
  return card;
}

function workerChip(node) {
  const title = `${node.name} at ${node.address}: ${word(node)}`;
  return make("li", { class: health([node]), title, "aria-label": title }, node.name.replace(/^.*-(?=\d+$)/, ""));
}

/** Say what the nodes of a host store. They usually share a disk, so their free space is not added up. */
function storedText(nodes, cluster) {
  const partitions = total(nodes.map((node) => node.stored_partitions ?? node.seats)); // releases up to 0.2.0 report only seats
  const parts = [counted(Math.min(partitions, cluster.partitions), "partition"), size(total(nodes.map((node) => node.bytes)))];
  const free = nodes.flatMap((node) => (node.disk ? [node.disk.free] : []));
  if (free.length) parts.push(`${size(Math.min(...free))} free`);
  return parts.join(" · ");
}

// ---- a key

const PLACES = ["1st", "2nd", "3rd"];
const decoder = new TextDecoder("utf-8", { fatal: true });

/** Return a value as text, or what kind of value it is. */
function text(version) {
  const bytes = Uint8Array.from(atob(version.base64), (letter) => letter.charCodeAt(0));
  try {
    const whole = decoder.decode(bytes);
    return whole.length > VALUE_SHOWN ? `${whole.slice(0, VALUE_SHOWN)}…` : whole || "(empty)";
  } catch {
    return `${size(bytes.length)} of binary data`;
  }
}

/** Say what a node has of the key: a sentence, and whether it is the same as what a read finds. */
function has(here, current) {
  if (here === undefined) return ["not responding", "down"];
  if (here === null) return ["unknown: an older release, or a corrupt copy", "other"];
  const ids = here.versions.filter((version) => version.size !== null).map((version) => version.id);
  const same = ids.length === current.length && ids.every((id) => current.includes(id));
  if (here.versions.length === 0) return current.length ? ["has nothing yet", "other"] : ["has nothing", "same"];
  if (ids.length === 0) return [current.length ? "has a tombstone" : "deleted", same ? "same" : "other"];
  if (same) return [ids.length > 1 ? `the same ${ids.length} versions` : "the same version", "same"];
  return [ids.some((id) => current.includes(id)) ? "has some of the versions" : "has an older version", "other"];
}

/** Show the ordinary key, the atomic key of the same name and its items: whichever exist, or else the first. */
function showFound(found) {
  const exists = found.atomic || found.items.some((items) => !items.error);
  const ordinary = !exists || found.error || found.versions.length;
  if (!ordinary && [found.atomic, ...found.items].every((it) => (it?.partition ?? null) === null)) ring.hideKey();
  const items = found.items.flatMap(describeItems); // first, so that the ring frames the key itself if it has a value
  fill($("found"), ...(found.atomic ? describe(found.atomic, true) : []), ...(ordinary ? describe(found, false) : []), ...items);
}

/** Frame the items of a key in the ring, and return the elements that list the first of them. */
function describeItems(items) {
  const kind = items.atomic ? "Atomic items" : "Items";
  if (items.error) return [make("p", { class: "hint" }, `${kind} cannot be read now: ${items.error}`)];
  const { partitions, replicas } = history.at(-1).cluster;
  const names = items.preference.slice(0, replicas);
  const notes = items.more && !items.counter?.counts ? ["There may be more: dynafast items KEY lists them all."] : [];
  if (items.partition !== null) {
    const marks = names.map((name, i) => ({ name: hostOf.get(name), label: String(i + 1), kind: "same" }));
    ring.showKey(items.partition / partitions, (items.partition + 1) / partitions, marks);
    notes.push(`The items are in partition ${items.partition} of ${partitions}, on ${names.join(", ")}.`);
  }
  if (items.counter?.counts) {
    const counts = items.counter.counts.map(({ count, window }) =>
      make("li", {}, make("code", {}, count), make("small", {}, window ? `in the present window of ${window} s` : "in total")));
    return [make("h3", {}, "Counter"), make("ul", { class: "values" }, ...counts), make("p", { class: "hint" }, notes.join(" "))];
  }
  if (items.counter) notes.unshift(`These belong to a counter, which cannot be read now: ${items.counter.error}.`);
  const rows = items.first.map(({ name, values }) =>
    make("li", {}, make("code", {}, text(name)), ...values.map((value) => make("code", {}, text(value)))));
  return [make("h3", {}, kind), make("ul", { class: "values" }, ...rows), make("p", { class: "hint" }, notes.join(" "))];
}

/** Frame a key in the ring, and return the elements that describe it. */
function describe(found, atomic) {
  const replicas = history.at(-1).cluster.replicas;
  const current = (found.versions ?? []).map((version) => version.id);
  const rows = found.preference.map((name, i) => {
    const here = found.here[name];
    const [says, kind] = has(here, current);
    return { name, i, here, says, kind, mine: i < replicas, keeps: here?.hints ?? [] };
  });
  const shown = rows.filter((row) => row.mine || row.keeps.length || row.here?.versions.length);
  const { partitions } = history.at(-1).cluster;
  const placed = found.partition !== null;
  if (placed) ring.showKey(
    found.partition / partitions,
    (found.partition + 1) / partitions,
    shown.map((row) => ({ name: hostOf.get(row.name), label: row.mine ? String(row.i + 1) : "+", kind: row.mine ? row.kind : "fallback" })),
  );
  const note = (version) => (atomic ? `version ${version.version}` : `written ${new Date(version.time * 1000).toLocaleString()}`);
  const values = (found.versions ?? []).map((version) => make("li", {}, make("code", {}, text(version)), make("small", {}, note(version))));
  let title = values.length > 1 ? `${values.length} concurrent versions (siblings)` : values.length ? "Value" : "No value";
  if (atomic) title = "Atomic value";
  if (found.error) title = `${atomic ? "The atomic key cannot" : "Cannot"} be read now: ${found.error}`;
  return [
    make("h3", {}, title),
    make("ul", { class: "values" }, ...values),
    make("ol", { class: "replicas" },
      ...shown.map((row) =>
        make("li", { class: row.mine ? row.kind : "fallback" },
          make("b", {}, row.name),
          make("span", {}, row.mine ? (PLACES[row.i] ?? `${row.i + 1}th`) : "stands in"),
          make("span", {}, row.keeps.length ? `${row.says}, kept for ${row.keeps.join(", ")}` : row.says)))),
    make("p", { class: "hint" }, placed ? `The key is in partition ${found.partition} of ${partitions}.` : "This token may not inspect its replicas."),
  ];
}

async function find() {
  if (asked === null || !history.length) return; // the first refresh will search
  const key = asked;
  const response = await fetch(`key?${new URLSearchParams({ key })}`, { signal: AbortSignal.timeout(ANSWER_MS) });
  const found = await response.json();
  if (asked !== key) return; // another key was typed meanwhile
  if (response.ok) showFound(found);
  else fill($("found"), make("p", { class: "hint" }, found.error.message));
}

$("find").addEventListener("submit", (event) => {
  event.preventDefault();
  asked = $("key").value;
  location.hash = encodeURIComponent(asked);
  find().catch(complain);
});
$("key").addEventListener("input", () => {
  if ($("key").value !== "") return;
  asked = null;
  ring.hideKey();
  fill($("found"));
});

// ---- the loop

function complain(error) {
  $("health").className = "bad";
  setText($("health"), error.said ?? "dynafast web is not responding. Retrying …");
}

async function look() {
  const response = await fetch(`cluster?ring=${history.at(-1)?.ring ?? ""}`, { signal: AbortSignal.timeout(ANSWER_MS) });
  const state = await response.json();
  if (!response.ok) throw Object.assign(new Error("refused"), { said: state.error.message });
  show(state);
  await find();
}

async function lookAtTop() {
  const response = await fetch("top", { signal: AbortSignal.timeout(ANSWER_MS) });
  if (response.ok) showTop(await response.json());
  else hideTop();
}

async function repeat(step, onError) {
  if (!document.hidden) await step().catch(onError);
  setTimeout(repeat, PERIOD_MS, step, onError);
}

/** Search for the key in the address. One that is not percent-encoded, like "50%", is taken literally. */
function followHash() {
  let key = location.hash.slice(1);
  try {
    key = decodeURIComponent(key);
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
  if (key && key !== asked) $("key").value = asked = key;
}

addEventListener("hashchange", followHash);
followHash();
repeat(look, complain);
repeat(lookAtTop, hideTop);
