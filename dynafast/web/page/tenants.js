// Shows who causes the load, by prefix and by client, and the limits with their use.

import { elapsed, percent, rate, size } from "./figures.js";
import { encodedKey } from "./lookup.js";
import { ask } from "./requests.js";
import { fill, make } from "./ring.js";

const $ = (id) => document.getElementById(id);
const say = (id, text) => fill($(id), new Text(text));
const cells = (...texts) => texts.map((text) => make("td", { title: text }, text));
const head = (title, ...children) => make("th", { scope: "row", title }, ...children);
const load = (it) => cells(rate(it.requests_per_s), size(it.bytes_per_s), rate(it.records_per_s), percent(it.share));

// The prefixes that the user has opened, each within the one before it.
const opened = [];
let whole = { failure: true };

/** Show the outcome of a request for the report on all keys. */
export async function showLoad(report) {
  whole = report;
  const isKnown = !report.failure && report.nodes.length;
  fill($("clients").tBodies[0], ...(isKnown ? report.clients : []).map(clientRow));
  say("clients-note", !isKnown ? "Unknown." : report.clients.length ? "By token, name and host." : "None in the last 10 s.");
  await showPrefixes();
}

function clientRow(it) {
  const [first, ...others] = [it.token, it.name, it.host].filter(Boolean);
  const name = head([first, ...others].join(" "), make("code", {}, first ?? ""), " ", make("small", {}, others.join(" ")));
  return make("tr", {}, name, ...load(it));
}

async function showPrefixes() {
  const within = opened.at(-1);
  const report = within === undefined || whole.failure ? whole : await ask(`top?prefix=${encodedKey(within)}`);
  if (within !== opened.at(-1)) return;
  const isKnown = !report.failure && report.nodes.length;
  fill($("prefixes").tBodies[0], ...(isKnown ? report.prefixes : []).map((it) => prefixRow(it, within)));
  $("prefixes-back").hidden = within === undefined;
  const where = within === undefined ? "" : ` within ${within}`;
  const without = isKnown && report.outdated.length ? `, without ${report.outdated.join(", ")}` : "";
  say("prefixes-note", !isKnown ? "Unknown." : `${report.prefixes.length ? "Ranked by cost" : "None in the last 10 s"}${where}${without}.`);
}

function prefixRow(it, within) {
  const name = make("code", {}, it.prefix || "(none)");
  const canOpen = /[/:]$/.test(it.prefix) && it.prefix !== within;
  return make("tr", {}, head(it.prefix, canOpen ? make("button", { class: "link", "data-prefix": it.prefix }, name) : name), ...load(it));
}

$("prefixes").addEventListener("click", ({ target }) => {
  const prefix = target.closest("[data-prefix]")?.dataset.prefix;
  if (prefix === undefined || prefix === opened.at(-1)) return;
  opened.push(prefix);
  showPrefixes();
});
$("prefixes-back").addEventListener("click", () => {
  opened.pop();
  showPrefixes();
});

/** Show the outcome of a request for the limits. */
export function showLimits({ limits, more, unreached, time }) {
  fill($("limits").tBodies[0], ...(limits ?? []).map((it) => limitRow(it, time)));
  if (!limits) return say("limits-note", "Unknown.");
  const shown = more ? `The ${limits.length} most used of ${limits.length + more}` : "Use and limit";
  say("limits-note", limits.length ? `${shown}${unreached.length ? `, without ${unreached.join(", ")}` : ""}.` : "None are set.");
}

const AMOUNTS = { reads: [rate, " reads/s"], writes: [rate, " writes/s"], bytes: [size, "/s"], stored: [size, " stored"] };

function limitRow(it, time) {
  const parts = Object.entries(AMOUNTS)
    .filter(([name]) => it[name] !== null)
    .map(([name, [text, unit]]) => `${it.use[name] === null ? "–" : text(it.use[name])} of ${text(it[name])}${unit}`);
  if (it.read_only) parts.push("read-only");
  if (it.full.length) parts.push(`full: ${it.full[0]}${it.full.length > 1 ? ` and ${it.full.length - 1} more` : ""}`);
  if (it.expires !== null) parts.push(`ends in ${elapsed(Math.max(0, it.expires - time))}`);
  const refused = make("td", { class: it.use.refused ? "wait" : null }, rate(it.use.refused));
  return make("tr", {}, head(it.prefix, make("code", {}, it.prefix || "(all)")), ...cells(parts.join(", ")), refused);
}
