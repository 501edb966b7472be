// Draws a cluster: the ring of partitions, the nodes inside it, and what travels or waits between them. The live page
// and the player of simulated runs both use it. It knows no data source and no clock.

const SVG = "http://www.w3.org/2000/svg";
const OUTER = 470; // radius of the ring, in a drawing from -500 to 500
const BAND_ROOM = 96; // for the bands of all replicas together
const NODE_CIRCLE = 262; // radius of the circle on which the nodes stand
const LABELS_MAX = 36; // with more nodes, the drawing has no names: they would cover each other
const DRAWN_MAX = 4096; // partitions that are drawn; of more, every second, fourth ... stands for its neighbours
const PALETTE = ["#4c7dff", "#f59042", "#1fb585", "#d45bb5", "#dba90b", "#12b0d0", "#f2655f", "#8a6bf2", "#7fae1b", "#b3764d"];

/** Make an SVG or HTML element with attributes and children. */
export function make(name, attributes = {}, ...children) {
  const element = SVG_NAMES.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) if (value != null) element.setAttribute(key, value);
  element.append(...children);
  return element;
}
const SVG_NAMES = new Set("svg g path circle text line title polyline".split(" "));

/** Give an element these children, and leave alone what is the same already: selections, animations, screen readers. */
export function fill(parent, ...children) {
  children.forEach((child, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.append(child);
    else if (old.isEqualNode(child)) return;
    else if (child.nodeName === "#text" || old.nodeName !== child.nodeName || old.getAttribute("style") !== child.getAttribute("style")) {
      old.replaceWith(child);
    } else {
      for (const { name } of [...old.attributes]) if (!child.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      fill(old, ...child.childNodes);
    }
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/** Return the colour of the node with that number: ten that differ well, then ever new hues. */
export function colour(number) {
  return PALETTE[number] ?? `hsl(${Math.round((number * 137.5) % 360)} 58% 54%)`;
}

/** Return the point at a part of the circle (0 to 1, clockwise from the top) and a distance from the centre. */
function at(part, radius) {
  const angle = part * 2 * Math.PI;
  return [radius * Math.sin(angle), -radius * Math.cos(angle)];
}

/** Return how many characters at the end are the same in all names, such as "-7411" or ".example.org". */
function shared(names) {
  const end = names[0]?.match(/[-._].*$/)?.[0] ?? "";
  return names.length > 1 && names.every((name) => name.endsWith(end)) ? end.length : 0;
}

const point = ([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`;

/** Return the path of a piece of a band, from one part of the circle to another. */
function piece(from, to, outer, inner) {
  if (to - from > 0.999) return piece(from, from + 0.5, outer, inner) + piece(from + 0.5, from + 0.998, outer, inner);
  const wide = to - from > 0.5 ? 1 : 0;
  return (
    `M${point(at(from, outer))}A${outer} ${outer} 0 ${wide} 1 ${point(at(to, outer))}` +
    `L${point(at(to, inner))}A${inner} ${inner} 0 ${wide} 0 ${point(at(from, inner))}Z`
  );
}

export class Ring {
  /** Draw into an empty SVG element. */
  constructor(svg) {
    svg.setAttribute("viewBox", "-500 -500 1000 1000");
    this.places = new Map(); // node name -> [x, y]
    this.numbers = new Map(); // node name -> number, which decides its colour
    this.layers = {};
    for (const name of ["bands", "links", "aim", "nodes", "badges", "messages"]) {
      this.layers[name] = make("g", { class: name });
      svg.append(this.layers[name]);
    }
  }

  /** Show the nodes: {name, up, title}. They keep their places and colours as long as the names stay. */
  showNodes(nodes) {
    const names = nodes.map((node) => node.name);
    if (names.join("\n") !== [...this.places.keys()].join("\n")) {
      this.places = new Map(names.map((name, i) => [name, at((i + 0.5) / names.length, NODE_CIRCLE)]));
      this.shared = shared(names);
      this.numbers = new Map(names.map((name, i) => [name, i]));
      this.drawn = null;
    }
    this.radius = Math.max(9, Math.min(44, (NODE_CIRCLE * Math.PI * 0.62) / Math.max(1, names.length)));
    fill(
      this.layers.nodes,
      ...nodes.map((node) => {
        const [x, y] = this.places.get(node.name);
        return make(
          "g",
          { class: `node ${node.state ?? (node.up ? "up" : "down")}`, transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})` },
          make("title", {}, node.title ?? node.name),
          make("circle", { r: this.radius, fill: node.up ? colour(this.numbers.get(node.name)) : "none", "stroke-width": 5 }),
          this.label(node.name, x, y),
        );
      }),
    );
  }

  /** Return the name beside a node, at [x, y]: inside its circle, below it, or, if there are many, towards the ring. */
  label(name, x, y) {
    const text = name.slice(0, name.length - this.shared).slice(0, 14);
    if (this.places.size > LABELS_MAX) return make("text");
    if (this.places.size <= 10) return text.length <= 4 ? make("text", { class: "inside", y: 9, "text-anchor": "middle" }, text) : make("text", { y: this.radius + 26, "text-anchor": "middle" }, text);
    const far = (this.radius + 10) / NODE_CIRCLE;
    const side = Math.abs(x) < 50 ? "middle" : x > 0 ? "start" : "end";
    return make("text", { class: "small", x: x * far, y: y * far + 6, "text-anchor": side }, text);
  }

  /** Show who serves each partition: a list of names for each, in order of preference. Replica 1 is the outer band. */
  showPartitions(holders, isUp) {
    const key = JSON.stringify([holders, [...this.places.keys()].map(isUp)]);
    if (key === this.drawn) return;
    this.drawn = key;
    const step = Math.max(1, Math.ceil(holders.length / DRAWN_MAX));
    const shown = holders.filter((_, i) => i % step === 0);
    const replicas = Math.max(1, ...shown.map((row) => row.length));
    const thick = BAND_ROOM / replicas;
    const paths = new Map(); // class and colour -> path
    for (let band = 0; band < replicas; band++) {
      const outer = OUTER - band * thick;
      for (let i = 0; i < shown.length; ) {
        const name = shown[i][band];
        let end = i + 1;
        while (shown.length > 128 && end < shown.length && shown[end][band] === name) end++;
        const kind = name === undefined ? "empty" : isUp(name) ? "up" : "down";
        const paint = JSON.stringify([kind, this.numbers.get(name) ?? 0]);
        paths.set(paint, (paths.get(paint) ?? "") + piece(i / shown.length, end / shown.length, outer, outer - thick + 4));
        i = end;
      }
    }
    this.layers.bands.replaceChildren(
      ...[...paths].map(([paint, d]) => {
        const [kind, number] = JSON.parse(paint);
        return make("path", { d, class: `${kind}${shown.length > 128 ? " fine" : ""}`, fill: colour(number) });
      }),
    );
  }

  /** Show lines between nodes: {from, to, kind, title}. The line begins at `from`, and its arrow points at `to`. */
  showLinks(links) {
    fill(
      this.layers.links,
      ...links.flatMap(({ from, to, kind, title }) => {
        const [start, end] = [this.places.get(from), this.places.get(to)];
        if (!start || !end || from === to) return [];
        const d = `M${point(start)}Q${point([(start[0] + end[0]) / 4, (start[1] + end[1]) / 4])} ${point(end)}`;
        return [make("g", { class: `link ${kind}` }, make("title", {}, title ?? ""), make("path", { d }))];
      }),
    );
  }

  /** Show the partition of a key, from one part of the circle (0 to 1) to another, and lines to the nodes that store it.
   * Each node is {name, label, kind}. */
  showKey(from, to, nodes) {
    const part = (from + to) / 2;
    const edge = at(part, OUTER - BAND_ROOM);
    const lines = nodes.flatMap(({ name, label, kind }) => {
      const place = this.places.get(name);
      if (!place) return [];
      const badge = [place[0] + this.radius * 0.75, place[1] - this.radius * 0.75];
      return [
        make("path", { class: `aimed ${kind ?? ""}`, d: `M${point(edge)}Q${point([place[0] / 3 + edge[0] / 3, place[1] / 3 + edge[1] / 3])} ${point(place)}` }),
        make("g", { class: `badge ${kind ?? ""}`, transform: `translate(${point(badge)})` }, make("circle", { r: 17 }), make("text", { y: 7 }, label)),
      ];
    });
    const frame = piece(Math.min(from, part - 0.002), Math.max(to, part + 0.002), OUTER + 4, OUTER - BAND_ROOM);
    const pin = `M${point(at(part, OUTER + 4))}L${point(at(part - 0.006, OUTER + 28))}L${point(at(part + 0.006, OUTER + 28))}Z`;
    fill(
      this.layers.aim,
      ...lines.filter((_, i) => i % 2 === 0),
      make("path", { class: "frame", d: frame }),
      make("path", { class: "pin", d: pin }),
    );
    fill(this.layers.badges, ...lines.filter((_, i) => i % 2 === 1));
  }

  hideKey() {
    this.layers.aim.replaceChildren();
    this.layers.badges.replaceChildren();
  }

  /** Show messages on their way: {from, to, part, kind}; part 0 is at the sender, 1 at the receiver. */
  showMessages(messages) {
    const dots = this.layers.messages.children;
    for (let i = dots.length; i < messages.length; i++) this.layers.messages.append(make("circle", { r: 8 }));
    for (let i = 0; i < dots.length; i++) {
      const message = messages[i];
      const [start, end] = message ? [this.places.get(message.from), this.places.get(message.to)] : [];
      dots[i].setAttribute("class", start && end ? message.kind : "hidden");
      if (!start || !end) continue;
      dots[i].setAttribute("cx", start[0] + (end[0] - start[0]) * message.part);
      dots[i].setAttribute("cy", start[1] + (end[1] - start[1]) * message.part);
    }
  }
}
