// Finds a key, and shows its values and what each of its replicas has.
//
// A lookup that stays open must not show up as load. So it repeats only the question to the replicas. It reads a value
// again when they have another, and items only when the user asks.

import { elapsed, size } from "./figures.js";
import { ask } from "./requests.js";
import { fill, make } from "./ring.js";

const ESCAPE = /\\x([0-9a-f]{2})/i;
const PLACES = ["1st", "2nd", "3rd"];

const hint = (text) => make("p", { class: "hint" }, text);
const moment = (seconds) => new Date(seconds * 1000).toLocaleString();

/** Percent-encode a key. As in the names that the page shows, \xNN stands for one byte. */
export function encodedKey(key) {
  const parts = key.toWellFormed().split(ESCAPE);
  return parts.map((part, i) => (i % 2 ? `%${part}` : encodeURIComponent(part))).join("");
}

/** One search for one key. All that it shows was asked for that key. */
export class Lookup {
  constructor(key) {
    this.key = key;
    this.query = `key=${encodedKey(key)}`;
    this.places = null;
    this.refusal = null;
    this.items = null;
    this.reads = new Map(); // query of a stored key -> its versions or a failure, its fingerprint, and the time
  }

  /** Forget the reads that have failed, so that the next refresh repeats them. */
  retry() {
    for (const [query, read] of this.reads) if (read.failure) this.reads.delete(query);
    if (this.items?.failure || this.items?.kinds.some((kind) => kind.error)) this.items = null;
  }

  fail(failure) {
    this.places = { failure };
  }

  /** Ask the replicas, and read what has changed. Calls that overlap share the work. */
  refresh() {
    return (this.refreshing ??= this.#refresh().finally(() => (this.refreshing = null)));
  }

  async #refresh() {
    const places = this.refusal ?? (await ask(`key?${this.query}`));
    if (places.failure?.refused) this.refusal = places;
    if (!places.failure) {
      const changed = places.keys.filter(({ query, fingerprint }) => this.reads.get(query)?.fingerprint !== fingerprint);
      await Promise.all([...changed.map((entry) => this.#read(entry, places.now)), this.items ?? this.#readItems(places.now)]);
    }
    this.places = places;
  }

  async #read({ query, fingerprint }, now) {
    const read = fingerprint ? await ask(`key/versions?${query}`) : { versions: [] };
    this.reads.set(query, { ...read, fingerprint, time: now });
  }

  async #readItems(now) {
    this.items = { ...(await ask(`key/items?${this.query}`)), time: now };
  }

  /** Show the result in an element. Return the partition to frame in the ring and the nodes to mark, or null. */
  show(element, cluster) {
    const name = make("p", { class: "asked" }, make("code", {}, this.key));
    if (!this.places || this.places.failure) {
      fill(element, name, this.places ? make("h3", { class: "bad" }, `Cannot be looked up: ${this.places.failure.reason}`) : hint("Looking …"));
      return null;
    }
    const { now, keys } = this.places;
    const entries = keys.map((entry) => {
      const { versions = [], failure, time: readAt = now } = this.reads.get(entry.query) ?? {};

      // Without its replicas, we know nothing of what has happened to a key since it was read.
      const time = entry.replicas ? now : readAt;
      return { ...entry, failure, time, versions: versions.filter(({ expires }) => !expires || expires > time) };
    });
    const kinds = this.items?.failure ? [{ error: this.items.failure.reason }] : (this.items?.kinds ?? []);
    const listed = kinds.filter((kind) => !kind.error);
    const shown = entries.filter((entry) => entry.has_record || entry.versions.length || entry.failure);
    if (!shown.length && !listed.length) shown.push(entries.at(-1));
    const isPartial = entries.some((entry) => entry.may_miss_writes);
    const unwatched = entries.find((entry) => !entry.replicas);
    fill(element, name,
      ...shown.flatMap((entry) => describeKey(entry, cluster)),
      ...kinds.flatMap((kind) => describeItems(kind, this.items.time, cluster)),
      ...(unwatched ? [hint(`Atomic keys were read at ${moment(unwatched.time)}, since their replicas cannot be inspected. Find reads them again.`)] : []),
      ...(isPartial ? [hint("Too few replicas respond to be sure that this is all.")] : []));
    const framed = shown.findLast((entry) => entry.replicas);
    if (framed) return { partition: framed.partition, nodes: framed.replicas };
    if (!listed.length) return null;
    return { partition: listed[0].partition, nodes: listed[0].preference.slice(0, cluster.replicas).map((node) => ({ name: node, level: "same" })) };
  }
}

function titleOf({ database, versions, failure, may_miss_writes: isUnsure }) {
  const where = database ? ` in Redis database ${database}` : "";
  const atomic = database !== null;
  if (failure) return `${atomic ? `The atomic key${where} cannot` : "Cannot"} be read now: ${failure.reason}`;
  if (!versions.length) return `No ${atomic ? "atomic " : ""}value${where}${isUnsure ? " on the nodes that respond" : ""}`;
  if (versions[0].collection) return `Redis ${versions[0].collection} in database ${database}`;
  if (versions.length > 1) return `${versions.length} concurrent versions (siblings)`;
  return atomic ? `Atomic value${where}` : "Value";
}

/** Return the elements that show a value: its beginning, its size and expiry, and a link to all of it. */
function describeValue({ collection, text, is_binary: isBinary, is_whole: isWhole, url, size: bytes, expires }, now, ...notes) {
  let content = make("code", {}, isWhole ? text : `${text}…`);
  if (!text) content = make("i", {}, collection ? "a Redis client can read its members" : "empty");
  const expiry = expires ? [`expires in ${elapsed(expires - now)}, at ${moment(expires)}`] : [];
  const link = url ? [" · ", make("a", { href: url, target: "_blank" }, isBinary ? "download" : "show all")] : [];
  return [content, make("small", {}, [...(isBinary ? ["binary"] : []), size(bytes), ...notes, ...expiry].join(" · "), ...link)];
}

function describeKey(entry, { partitions }) {
  const note = ({ version, written }) => (entry.database !== null && version ? `version ${version}` : `written ${moment(written)}`);
  const rows = (entry.replicas ?? []).map(({ name, level, text }, i) =>
    make("li", { class: level },
      make("b", {}, name),
      make("span", {}, level === "fallback" ? "stands in" : (PLACES[i] ?? `${i + 1}th`)),
      make("span", {}, text)));
  return [
    make("h3", entry.failure ? { class: "bad" } : {}, titleOf(entry)),
    make("ul", { class: "values" }, ...entry.versions.map((version) => make("li", {}, ...describeValue(version, entry.time, note(version))))),
    make("ol", { class: "replicas" }, ...rows),
    ...(entry.replicas ? [hint(`The key is in partition ${entry.partition} of ${partitions}.`)] : []),
  ];
}

function describeItems(items, time, { partitions, replicas }) {
  const kind = items.atomic ? "Atomic items" : "Items";
  if (items.error) return [hint(`${kind} cannot be read now: ${items.error}`)];
  const notes = [
    `The items are in partition ${items.partition} of ${partitions}, on ${items.preference.slice(0, replicas).join(", ")}.`,
    `They were read at ${moment(time)}. Find reads them again.`,
  ];
  if (items.counter?.counts) {
    const counts = items.counter.counts.map(({ count, window }) =>
      make("li", {}, make("code", {}, count), make("small", {}, window ? `in the window of ${window} s` : "in total")));
    return [make("h3", {}, "Counter"), make("ul", { class: "values" }, ...counts), hint(notes.join(" "))];
  }
  if (items.more) notes.unshift("There may be more, which the command dynafast items lists.");
  if (items.counter) notes.unshift(`These belong to a counter, which cannot be read now: ${items.counter.error}.`);
  const rows = items.first.map(({ name, values }) =>
    make("li", {}, make("code", {}, name), ...values.flatMap((value) => describeValue(value, time))));
  return [make("h3", {}, kind), make("ul", { class: "values" }, ...rows), hint(notes.join(" "))];
}
