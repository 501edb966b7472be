// Plays a film of the simulator: what `dynafast sim --html` has recorded.

import { Ring, colour, make } from "./ring.js";

const FLIGHT_S = 0.45; // how long a message is seen, whatever the speed: in the run it takes less than a millisecond
const FLYING_MAX = 150;
const EVENTS_SHOWN = 8;
const BEFORE_S = 1.5; // a failed run begins so long before its key changed last

const $ = (id) => document.getElementById(id);
const film = JSON.parse($("film").textContent);
const ring = new Ring($("ring"));
const still = matchMedia("(prefers-reduced-motion: reduce)");
const shown = {}; // what is drawn now, so that only changes are drawn
let now = 0;
let playing = false;

/** Return the index of the first row that is later than a time. Rows begin with their times, in order. */
function after(rows, time) {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (rows[middle][0] > time) high = middle;
    else low = middle + 1;
  }
  return low;
}

const present = (rows) => rows[Math.max(0, after(rows, now) - 1)]?.[1];

/** Draw a part anew if what it shows has changed. */
function changed(name, value) {
  if (shown[name] === value) return false;
  shown[name] = value;
  return true;
}

function draw() {
  const states = present(film.states) ?? {};
  const walls = present(film.walls) ?? [];
  const holders = present(film.rings);
  const anew = changed("states", states);
  if (anew) ring.showNodes(Object.entries(states).map(([name, state]) => ({ name, up: state === "up" || state === "full" || state === "paused", state, title: `${name}: ${state}` })));
  if ((changed("rings", holders) || anew) && holders) {
    ring.showPartitions(holders, (name) => states[name] !== "down");
    const aimed = (holders[film.partition] ?? []).map((name, i) => ({ name, label: String(i + 1) }));
    ring.showKey(film.partition / holders.length, (film.partition + 1) / holders.length, aimed);
  }
  if (changed("walls", walls) || anew) ring.showLinks(walls.map(([from, to]) => ({ from, to, kind: "cut", title: `nothing flows from ${from} to ${to}` })));
  showCopies(states);
  showEvents();
  showMessages();
  $("time").value = (now / film.end) * 1e6;
  $("clock").textContent = `${now.toFixed(3)} s`;
}

function showMessages() {
  const flight = still.matches ? 0 : FLIGHT_S * speed();
  const messages = film.messages.slice(after(film.messages, now), after(film.messages, now + flight));
  const chosen = messages.length > FLYING_MAX ? messages.filter((message) => message[4]) : messages;
  ring.showMessages(
    chosen.slice(0, FLYING_MAX).map(([time, from, to, kind, about]) => ({ from, to, kind: about ? kind : `${kind} aside`, part: 1 - (time - now) / flight })),
  );
}

const numbers = new Map(); // write id -> number, which decides its colour

function chip([id, value]) {
  if (!numbers.has(id)) numbers.set(id, numbers.size);
  const element = make("span", { class: value === null ? "version deleted" : "version", title: `version ${id}` }, value === null ? "deleted" : value || "(empty)");
  element.style.setProperty("--colour", colour(numbers.get(id)));
  return element;
}

/** Return the names whose text is not that of most others. */
function odd(rows) {
  const counts = new Map();
  for (const [, text] of rows) counts.set(text, (counts.get(text) ?? 0) + 1);
  const most = Math.max(...counts.values());
  return new Set(rows.filter(([, text]) => counts.get(text) < most).map(([name]) => name));
}

function showCopies(states) {
  const until = after(film.copies, now);
  if (!changed("copies", until) && shown.machines === states) return;
  shown.machines = states;
  const copies = new Map(film.copies.slice(0, until).map(([, machine, copy]) => [machine, copy]));
  const serving = (present(film.rings) ?? [])[film.partition] ?? [];
  const differing = odd(serving.map((name) => [name, JSON.stringify(copies.get(name)?.versions ?? [])]));
  $("copies").replaceChildren(
    ...Object.keys(states).map((name) => {
      const copy = copies.get(name);
      const place = serving.indexOf(name);
      const row = make("li", { class: differing.has(name) ? "differs" : states[name] === "up" ? "" : "away" }, make("b", {}, name), make("small", {}, place < 0 ? "" : `replica ${place + 1}`));
      if (copy?.damaged) row.append("damaged");
      else if (copy) row.append(...copy.versions.map(chip), ...(copy.versions.length ? [] : [make("small", {}, "nothing left")]));
      if (copy?.hints.length) row.append(make("small", {}, `kept for ${copy.hints.join(", ")}`));
      if (differing.has(name)) row.append(make("em", {}, "differs"));
      if (states[name] !== "up") row.append(make("small", {}, states[name]));
      return row;
    }),
  );
}

function showEvents() {
  const until = after(film.events, now);
  if (!changed("events", until)) return;
  $("events").replaceChildren(
    ...film.events.slice(Math.max(0, until - EVENTS_SHOWN), until).map(([time, text]) => make("li", {}, make("time", {}, `${time.toFixed(2)} s`), text.replace(/^(start \S+).*/, "$1"))),
  );
}

const speed = () => Number($("speed").value);

function play(on) {
  playing = on;
  $("play").textContent = on ? "❚❚" : "▶";
  $("play").setAttribute("aria-label", on ? "Pause" : "Play");
  if (on && now >= film.end) now = 0;
}

let last = 0;
function frame(time) {
  if (playing) {
    now = Math.min(film.end, now + (Math.min(100, time - last) / 1000) * speed());
    if (now >= film.end) play(false);
    draw();
  }
  last = time;
  requestAnimationFrame(frame);
}

function mark(time, kind) {
  const x = ((time / film.end) * 1000).toFixed(1);
  return make("path", { class: kind, d: `M${x} ${kind === "broken" ? 0 : 8}V26` });
}

function begin() {
  document.title = $("title").textContent = film.title;
  $("ring").append(make("text", { class: "middle", y: 8 }, "clients"));
  $("key").textContent = `${film.key} on each machine`;
  const strikes = film.events.filter(([, text]) => !/^(start|stopped|resume|ended|leave|join|faults)/.test(text));
  $("marks").append(...film.copies.map(([time]) => mark(time, "change")), ...strikes.map(([time]) => mark(time, "strike")));
  if (film.left_out) film.events.unshift([0, `${film.left_out} messages at the beginning are left out`]);
  $("verdict").textContent = "All invariants held";
  if (film.broken) {
    $("marks").append(mark(film.end, "broken"));
    $("verdict").className = "bad";
    $("verdict").textContent = `Violated invariant: ${film.broken.promise}`;
    $("broken").hidden = false;
    $("broken").querySelector("h3").textContent = film.broken.promise;
    $("broken").querySelector("p").textContent = `${film.broken.detail}. Repeat it: ${film.replay}`;
    $("broken").querySelector("pre").textContent = film.broken.history.join("\n");
    $("broken").querySelector("details").hidden = !film.broken.history.length;
    now = Math.max(0, (film.copies.at(-1)?.[0] ?? film.end) - BEFORE_S);
  } else now = Math.max(0, (film.messages.find((message) => message[4])?.[0] ?? 0) - 0.1);
  $("play").addEventListener("click", () => play(!playing));
  $("speed").addEventListener("change", draw);
  $("time").addEventListener("input", () => {
    now = ($("time").value / 1e6) * film.end;
    draw();
  });
  draw();
  play(!still.matches);
  requestAnimationFrame(frame);
}

begin();
