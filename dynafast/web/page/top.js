// Shows the hot keys and the slow requests: the report of `dynafast top --json`.

import { duration, elapsed, percent, rate } from "./figures.js";
import { fill, make } from "./ring.js";

const CAUSES_SHOWN = 3;
const HOT_PER_S = 1; // a key that somebody has merely looked at is not hot
const HOT_BYTES_PER_S = 1e6;

const $ = (id) => document.getElementById(id);
const say = (id, text) => fill($(id), new Text(text));

function row(key, note, ...cells) {
  const name = make("th", { scope: "row", title: key }, make("small", {}, note), " ", make("code", {}, key ?? ""));
  return make("tr", {}, name, ...cells.map((text) => make("td", { title: text }, text)));
}

/** Show the outcome of a request for the report. */
export function showTop({ failure, nodes, keys: sampled, slow, causes, missing }) {
  if (failure || !nodes.length) return hideTop();
  const keys = sampled.filter((it) => it.requests_per_s >= HOT_PER_S || it.bytes_per_s >= HOT_BYTES_PER_S);
  fill($("hot").tBodies[0], ...keys.map((it) =>
    row(it.label, it.kind === "ordinary" || it.label !== it.key ? "" : it.kind, rate(it.requests_per_s), percent(it.share))));
  const without = Object.keys(missing).join(", ");
  say("hot-note", `${keys.length ? "Sampled over" : `None with ${HOT_PER_S} request per second in`} the last 10 s${without && `, without ${without}`}.`);
  fill($("slow").tBodies[0], ...slow.map((it) => row(it.label, it.op, it.node, elapsed(it.age_s), duration(it.ms / 1000), it.summary)));
  const blamed = causes.slice(0, CAUSES_SHOWN).map((it) => `${it.cause} ${it.node} ${percent(it.share)}`).join(", ");
  say("causes", blamed ? `In the last minute: ${blamed}` : "None in the last minute.");
}

function hideTop() {
  for (const id of ["hot", "slow"]) fill($(id).tBodies[0]);
  for (const id of ["hot-note", "causes"]) say(id, "Unknown.");
}
