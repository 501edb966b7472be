// Turns the counters of nodes into rates and latencies, and draws them as small charts.

import { make } from "./ring.js";

/** Return the sum of two histograms. */
export function plus(a, b) {
  const [long, short] = a.length >= b.length ? [a, b] : [b, a];
  return long.map((count, i) => count + (short[i] ?? 0));
}

/** Return what a histogram has gained since an earlier one; all of it if the node has been restarted since. */
export function gained(now, before) {
  const gain = now.map((count, i) => count - (before[i] ?? 0));
  return gain.some((count) => count < 0) ? now : gain;
}

export const total = (buckets) => buckets.reduce((sum, count) => sum + count, 0);

/** Return when a range of latencies begins, in seconds (docs/reference/protocol.md, STATUS). */
const beginOf = (i) => (i === 0 ? 0 : ((4 + ((i - 1) % 4)) * 2 ** (11 + Math.floor((i - 1) / 4))) / 1e9);

/** Return the latency that a share of the requests did not exceed, in seconds; null if there were none. */
export function quantile(buckets, share) {
  let left = total(buckets) * share;
  if (left === 0) return null;
  const i = buckets.findIndex((count) => (left -= count) <= 0);
  return beginOf(i + 1) + (left / buckets[i]) * (beginOf(i + 1) - beginOf(i));
}

export const rate = (value) =>
  value === null ? "–" : value >= 10 ? Math.round(value).toLocaleString("en") : value.toFixed(value && value < 1 ? 1 : 0);

export const percent = (share) => `${(100 * share).toFixed(share < 0.1 ? 1 : 0)}%`;

export function duration(seconds) {
  if (seconds === null) return "–";
  const [value, unit] = seconds < 1e-3 ? [seconds * 1e6, "µs"] : seconds < 1 ? [seconds * 1e3, "ms"] : [seconds, "s"];
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ${unit}`;
}

export function size(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB"]; // as on the command line
  let i = 0;
  for (; bytes >= 999.5 && i < units.length - 1; i++) bytes /= 1000;
  return `${i && bytes < 10 ? bytes.toFixed(1) : Math.round(bytes)} ${units[i]}`;
}

export function elapsed(seconds) {
  const [unit, length] = [["s", 1], ["min", 60], ["h", 3600]].find(([, length]) => seconds < 100 * length) ?? ["days", 86400];
  return `${Math.round(seconds / length)} ${unit}`;
}

/** Return how many seconds a chart of points at these times spans. */
export const span = (times) => Math.max(10, times.length ? times.at(-1) - times[0] : 0);

/** Return a chart of one or two rows of numbers, with a gap for each null. The first row is filled to the ground. */
export function chart(times, rows, name) {
  const label = `${name} in the last ${elapsed(span(times))}`;
  const top = Math.max(1e-9, ...rows.flat().filter((value) => value !== null)) * 1.08;
  const svg = make("svg", { class: "chart", viewBox: "0 0 100 30", preserveAspectRatio: "none", role: "img", "aria-label": label });
  const point = (value, i) => [100 - ((times.at(-1) - times[i]) * 100) / span(times), 29 - (28 * value) / top].map((it) => it.toFixed(1));
  rows.forEach((row, number) => {
    const runs = [[]];
    row.forEach((value, i) => (value === null ? runs.push([]) : runs.at(-1).push(point(value, i))));
    for (const points of runs.filter((run) => run.length > 1)) {
      if (number === 0) svg.append(make("path", { class: "area", d: `M${points[0][0]},30L${points.join("L")}L${points.at(-1)[0]},30Z` }));
      svg.append(make("polyline", { class: `row${number}`, points: points.join(" ") }));
    }
  });
  return svg;
}
