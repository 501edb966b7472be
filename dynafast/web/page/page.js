// The live page: asks the web process once a second, and shows what has changed.

import { chart, duration, elapsed, gained, plus, quantile, rate, size, span, total } from "./figures.js";
import { Ring, colour, fill, make } from "./ring.js";
import { hideTop, showTop } from "./top.js";

const PERIOD_MS = 1000;
const ANSWER_MS = 8000;
const SPAN_MAX_S = 300; // of each chart
const WINDOW = 5; // latencies are those of the last so many answers
const VALUE_SHOWN = 200;
const KINDS = ["get", "put", "delete", "atomic-get", "atomic-change", "scan", "range"];

const $ = (id) => document.getElementById(id);
const ring = new Ring($("ring"));
const history = []; // the last answers, the oldest first
const newTrend = () => ({ times: [], rates: [], p50s: [], p99s: [] });
const overall = newTrend();
const charts = new Map(); // node name -> its trend
let asked = null; // the key that is shown
let holders = []; // for each partition the names of its nodes

const up = (node) => node.answers && node.status === "up" && !node.slow && !node.warnings.length;
const requestsOf = (state, name) => state?.nodes.find((node) => node.name === name)?.requests;

/** Return what a node has answered between two states, as one histogram; all kinds if none is given.
 * It is empty if the node did not tell its figures at both times. */
function between(now, before, name, kinds = KINDS) {
  const [later, earlier] = [requestsOf(now, name)?.answered, requestsOf(before, name)?.answered];
  if (!later || !earlier) return [];
  return kinds.map((kind) => gained(later[kind]?.buckets ?? [], earlier[kind]?.buckets ?? [])).reduce(plus, []);
}

/** Return the class and the text of the banner. */
function verdict({ problem, nodes, available_partitions: available }, down) {
  if (problem) return ["bad", `Not all keys are served: ${problem}`];
  const served = available.ordinary ? ", all keys are served" : ""; // nodes of earlier releases do not tell
  if (down) return ["wait", `${down} of ${nodes.length} nodes down${served}`];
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
  $("facts").textContent = `${nodes.length} ${nodes.length === 1 ? "node" : "nodes"} · ${cluster.partitions} partitions · N=${cluster.replicas} R=${cluster.r} W=${cluster.w}`;
  const down = nodes.filter((node) => !node.answers).length;
  const [level, text] = verdict(state, down);
  $("health").className = level;
  setText($("health"), text);

  ring.showNodes(nodes.map((node) => ({ name: node.name, up: node.answers, title: `${node.name}: ${word(node)}` })));
  ring.showPartitions(holders, (name) => nodes.find((node) => node.name === name)?.answers);
  ring.showLinks(
    nodes.flatMap((node) => node.hints.map((hint) => ({
      from: node.name, to: hint.target, kind: "hint", title: `${node.name} holds ${hint.count} hints for ${hint.target}`,
    }))),
  );

  const legend = ["Each colour is a node. The outer band is the first replica of each partition."];
  if (down) legend.push("Pale segments belong to a node that is not responding.");
  if (nodes.some((node) => node.hints.length)) legend.push("Dotted lines lead from nodes that hold hints to their targets.");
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
  showNodes(state, last, first, seconds);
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
  while (now - trend.times[0] > SPAN_MAX_S) for (const row of Object.values(trend)) row.shift();
}

const latest = (trend) => [trend.rates, trend.p50s, trend.p99s].map((row) => row.at(-1) ?? null);

function showOverview({ available_partitions: available, cluster }) {
  const share = (count) => {
    if (count === undefined) return make("td", {}, "–"); // nodes of earlier releases do not tell
    return make("td", { class: count < cluster.partitions ? "bad" : "good" }, `${Math.floor((100 * count) / cluster.partitions)}%`);
  };
  fill($("available").tBodies[0], ...["ordinary", "atomic"].map((kind) =>
    make("tr", {}, make("th", { scope: "row" }, kind), share(available[kind]?.read), share(available[kind]?.write))));
  const [requests, p50, p99] = latest(overall);
  const peak = (row, format) => make("p", { class: "hint" }, `Last ${elapsed(span(overall.times))}, peak ${format(Math.max(0, ...row) || null)}`);
  fill($("rate"), make("b", {}, rate(requests)), chart(overall.times, [overall.rates], "Requests per second"), peak(overall.rates, rate));
  fill($("latency"), make("b", {}, `${duration(p50)} / ${duration(p99)}`),
    chart(overall.times, [overall.p99s, overall.p50s], "Latencies"), peak(overall.p99s, duration));
}

function word(node) {
  if (!node.answers) return "not responding";
  return node.slow ? "slow" : node.status;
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
        make("td", {}, duration(quantile(buckets, 0.5))),
        make("td", {}, duration(quantile(buckets, 0.99)))),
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

function showNodes(state, last, first, seconds) {
  for (const name of charts.keys()) if (!state.nodes.some((node) => node.name === name)) charts.delete(name);
  fill(
    $("nodes"),
    ...state.nodes.map((node, number) => {
      const rows = charts.get(node.name) ?? newTrend();
      charts.set(node.name, rows);
      const knows = node.answers && node.requests; // a node of release 0.1 tells no figures
      if (seconds) extend(rows, knows ? total(between(state, last, node.name)) / seconds : null, between(state, first, node.name));
      const [requests, p50, p99] = latest(rows);
      const dot = make("span", { class: "dot" });
      dot.style.setProperty("--colour", colour(number));
      const free = node.disk ? ` · ${size(node.disk.free)} free` : ""; // earlier releases do not tell
      const stored = `${node.partitions} partitions · ${size(node.bytes)}${free}`;
      const charted = node.answers ? ` · last ${elapsed(span(rows.times))}` : "";
      const kept = state.nodes.flatMap((other) => other.hints).filter((hint) => hint.target === node.name);
      const waiting = kept.reduce((sum, hint) => sum + hint.count, 0).toLocaleString("en");
      const card = make("li", { class: up(node) ? "up" : node.answers ? "busy" : "down" },
        make("h3", {}, dot, node.name, make("em", {}, word(node))),
        make("p", { class: "where" }, node.address + charted));
      if (node.answers) {
        card.append(
          make("dl", {},
            make("div", {}, make("dt", {}, "requests / s"), make("dd", {}, rate(requests)), chart(rows.times, [rows.rates], "Requests per second")),
            make("div", {}, make("dt", {}, "p50 / p99"), make("dd", {}, `${duration(p50)} / ${duration(p99)}`), chart(rows.times, [rows.p99s, rows.p50s], "Latencies"))),
          make("p", { class: "stored", title: "Partitions whose first replica it is, the size of all its replicas, and the free space on its disk" }, stored));
      } else card.append(make("p", { class: "stored" }, `Other nodes hold ${waiting} hints for it.`));
      return card;
    }),
  );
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
  const notes = items.more ? ["There may be more: dynafast items KEY lists them all."] : [];
  if (items.partition !== null) {
    const marks = names.map((name, i) => ({ name, label: String(i + 1), kind: "same" }));
    ring.showKey(items.partition / partitions, (items.partition + 1) / partitions, marks);
    notes.push(`The items are in partition ${items.partition} of ${partitions}, on ${names.join(", ")}.`);
  }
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
    shown.map((row) => ({ name: row.name, label: row.mine ? String(row.i + 1) : "+", kind: row.mine ? row.kind : "fallback" })),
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
