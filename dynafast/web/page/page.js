// The dashboard: asks the web process once a second, and shows the outcome.
//
// Each panel shows the outcome of its latest request, and nothing else. If that has failed, the panel says that it does
// not know. No earlier response, and no default, ever stands in for one that is missing.

import { chart, duration, elapsed, gained, plus, quantile, rate, size, span, total } from "./figures.js";
import { Lookup } from "./lookup.js";
import { ask } from "./requests.js";
import { Ring, colour, fill, make } from "./ring.js";
import { showLimits, showLoad } from "./tenants.js";
import { showTop } from "./top.js";

const PERIOD_MS = 1000;
const PAUSED = { failure: { reason: "paused while this page is hidden" } };
const SPAN_MAX_S = 300; // of each chart
const WINDOW = 5; // latencies are those of the last so many answers
const CHARTED_MAX = 16; // with more hosts, their cards have no charts
const KINDS = ["get", "put", "delete", "atomic-get", "atomic-change", "scan", "range"];

const $ = (id) => document.getElementById(id);
const ring = new Ring($("ring"));
const history = []; // the last states without a failure between them, the oldest first
const newTrend = () => ({ times: [], rates: [], p50s: [], p99s: [], p999s: [] });
const overall = newTrend();
const charts = new Map(); // name of a host -> its trend
const hostOf = new Map(); // node name -> name of its host
let lookup = null; // of the key that is shown
let shown = null; // the state that is shown
let cannotAsk = null; // the failure of the last request for the state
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
function verdict({ cluster, problem, nodes, region_problem: regional }, down) {
  const unserved = `Not all keys are served${cluster.region ? ` in ${cluster.region}` : ""}: ${problem}`;
  if (problem) return ["bad", regional ? `${regional}. ${unserved}` : unserved];
  if (regional) return ["bad", regional];
  const refused = total(nodes.map((node) => node.refused));
  const overload = `${counted(refused, "request")} refused in the last minute`;
  if (down) return ["wait", `${down} of ${nodes.length} nodes down${refused ? `, ${overload}` : ", all keys are served"}`];
  if (refused) return ["wait", `Overloaded: ${overload}`];
  const sick = nodes.filter((node) => node.warnings.length).length;
  if (sick) return ["wait", `Warnings on ${sick} of ${nodes.length} nodes, all keys are served`];
  return ["good", "All nodes are up"];
}

/** Return what is left of a state after a failure: which nodes there were, and nothing of how they are. */
function unknown({ cluster, nodes, hosts, regions, ring }, failure) {
  return {
    failure, cluster, hosts, ring,
    nodes: nodes.map(({ name, address, zone, region }) => ({ name, address, zone, region, unasked: !failure.silent, hints: [], warnings: [] })),
    regions: regions.map(({ name, hosts }) => ({ name, hosts, text: `Region ${name} is unknown` })),
    available_partitions: {},
    sentences: [{ level: "bad", text: "Nothing is known of the cluster's present state." }],
  };
}

const served = (state) => total(Object.values(state?.available_partitions ?? {}).map((counts) => counts.read));

function showBanner(level, text, detail = "") {
  $("health").className = level;
  $("health").title = detail;
  setText($("health"), text);
}

/** Show the outcome of a request for the cluster's state. */
function showCluster(outcome) {
  const { failure } = outcome;
  if (failure) {
    history.length = 0;
    showBanner("bad", failure.reason[0].toUpperCase() + failure.reason.slice(1), failure.detail);
    showTop(outcome);
    showLoad(outcome);
    showLimits(outcome);
    if (shown) show(unknown(shown, failure));
    return;
  }
  if (outcome.time === history.at(-1)?.time) return; // collected for another browser a moment ago, and shown already
  if (outcome.time < history.at(-1)?.time) history.length = 0; // the web process was restarted
  if (outcome.holders) holders = outcome.holders; // sent only when the ring has changed
  if (served(outcome) > served(shown)) lookup?.retry();
  history.push(outcome);
  if (history.length > WINDOW + 1) history.shift();
  showBanner(...verdict(outcome, outcome.nodes.filter((node) => !node.answers).length));
  show(outcome);
}

function show(state) {
  shown = state;
  const last = history.at(-2);
  const first = history[0];
  const { cluster, nodes } = state;
  const hosts = hostsOf(state);
  hostOf.clear();
  for (const host of hosts) for (const node of host.nodes) hostOf.set(node.name, host.name);
  const spread = hosts.length < nodes.length ? ` on ${counted(hosts.length, "host")}` : "";
  $("facts").textContent = `${counted(nodes.length, "node")}${spread} · ${cluster.partitions} partitions · N=${cluster.replicas} R=${cluster.r} W=${cluster.w}`;

  showRing(hosts);
  const legend = ["Each colour is a host. The outer band is the first replica of each partition."];
  const region = nodes.find((node) => node.name === holders[0]?.[0])?.region;
  if (region) legend.push(`These are the replicas in ${region}.`);
  if (nodes.some((node) => !node.answers)) legend.push("Pale segments belong to a host that is not responding.");
  if (nodes.some((node) => node.hints.length)) legend.push("Dotted lines lead from hosts that hold hints to their targets.");
  setText($("ring-text"), legend.join(" "));

  // A rate takes two states in a row. Without them, the charts have a gap.
  const seconds = last ? state.time - last.time : 0;
  const names = nodes.map((node) => node.name);
  const since = (before) => names.map((name) => between(state, before, name)).reduce(plus, []);
  extend(overall, seconds ? total(since(last)) / seconds : null, seconds ? since(first) : []);
  showRequests(state, seconds ? first : null, names);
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
    if (count === undefined) return make("td", {}, "–");
    return make("td", { class: count < cluster.partitions ? "bad" : "good" }, `${Math.floor((100 * count) / cluster.partitions)}%`);
  };
  setText($("available-title"), cluster.region ? `Availability in ${cluster.region}` : "Availability");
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
  if (!node.answers) return node.unasked ? "unknown" : "not responding";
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

/** Show the requests since the state `first`. Without one, nothing is known of them. */
function showRequests(state, first, names) {
  const seconds = first && state.time - first.time;
  const rows = KINDS.map((kind) => [kind, names.map((name) => between(state, first, name, [kind])).reduce(plus, [])]);
  fill(
    $("requests").tBodies[0],
    ...rows.map(([kind, buckets]) =>
      make("tr", { class: total(buckets) ? "" : "idle" },
        make("th", { scope: "row" }, kind.replace("-", " ")),
        make("td", {}, rate(seconds && total(buckets) / seconds)),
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
  setText($("errors"), first ? `Errors in the last ${Math.round(seconds)} s: ${said || "none"}` : "");
}

function showHosts(hosts, state, last, first, seconds) {
  for (const name of charts.keys()) if (!hosts.some((host) => host.name === name)) charts.delete(name);
  for (const { name, nodes } of hosts) {
    if (!charts.has(name)) charts.set(name, newTrend());
    const since = (before) => nodes.map((node) => between(state, before, node.name)).reduce(plus, []);
    const knows = seconds && nodes.some((node) => node.requests && requestsOf(last, node.name));
    extend(charts.get(name), knows ? total(since(last)) / seconds : null, knows ? since(first) : []);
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
  } else if (!state.failure) {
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
  const partitions = total(nodes.map((node) => node.stored_partitions));
  const parts = [counted(Math.min(partitions, cluster.partitions), "partition"), size(total(nodes.map((node) => node.bytes)))];
  const free = nodes.flatMap((node) => (node.disk ? [node.disk.free] : []));
  if (free.length) parts.push(`${size(Math.min(...free))} free`);
  return parts.join(" · ");
}

// ---- a key

function showLookup() {
  const frame = lookup?.show($("found"), shown?.cluster);
  if (!frame) return ring.hideKey();
  const { partitions } = shown.cluster;
  const marks = frame.nodes.map(({ name, level }, i) => ({ name: hostOf.get(name), label: level === "fallback" ? "+" : String(i + 1), kind: level }));
  ring.showKey(frame.partition / partitions, (frame.partition + 1) / partitions, marks);
}

/** Ask for the key that is shown. While the cluster's state is unknown, so is that of the key. */
async function refreshLookup() {
  if (cannotAsk) lookup?.fail(cannotAsk);
  else if (shown) await lookup?.refresh();
  showLookup();
}

function find(key) {
  $("key").value = key;
  lookup = new Lookup(key);
  showLookup();
  refreshLookup();
}

$("find").addEventListener("submit", (event) => {
  event.preventDefault();
  find($("key").value);
  location.hash = encodeURIComponent(lookup.key);
});
$("key").addEventListener("input", () => {
  if ($("key").value !== "") return;
  lookup = null;
  ring.hideKey();
  fill($("found"));
});

// ---- the loop

async function refreshCluster() {
  const outcome = document.hidden ? PAUSED : await ask(`cluster?ring=${shown?.ring ?? ""}`);
  cannotAsk = outcome.failure;
  showCluster(outcome);
  refreshLookup();
}

async function refreshTop() {
  const report = cannotAsk ? { failure: cannotAsk } : await ask("top");
  showTop(report);
  await showLoad(report);
}

async function refreshLimits() {
  showLimits(cannotAsk ? { failure: cannotAsk } : await ask("limits"));
}

async function repeat(step) {
  try {
    await step();
  } finally {
    setTimeout(repeat, PERIOD_MS, step);
  }
}

/** Search for the key in the address. One that is not percent-encoded, like "50%", is taken literally. */
function followHash() {
  let key = location.hash.slice(1);
  try {
    key = decodeURIComponent(key);
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
  if (key && key !== lookup?.key) find(key);
}

addEventListener("hashchange", followHash);
followHash();
repeat(refreshCluster);
repeat(refreshTop);
repeat(refreshLimits);
