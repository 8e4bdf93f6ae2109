// The picture of the network: where everything stands, and how it is drawn.

import { forceCollide, forceLink, forceManyBody, forceSimulation, forceX, forceY } from "d3-force";
import { html } from "htm/preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { count, rate } from "./format.js";
import { useKept } from "./kept.js";
import { placeLabels } from "./labels.js";

const WIDTH = 1000;
const HEIGHT = 640;

const narrow = matchMedia("(max-width: 40rem)");

// Where things stood last, by id: who looks again finds them there.
const places = new Map();

/** What is drawn: routers, edge routers, and the clients and brokers of each router in groups. */
export function graphOf(network, grouped) {
  const nodes = [];
  const lines = [];
  const ids = new Set(network.routers.map((r) => r.id));
  for (const r of network.routers) nodes.push({ id: r.id, kind: r.mode === "edge" ? "edge" : "router", router: r });
  for (const hop of network.hops) if (ids.has(hop.from) && ids.has(hop.to)) lines.push({ source: hop.from, target: hop.to, hop });
  for (const r of network.lost ?? []) {
    nodes.push({ id: r.id, kind: r.mode === "edge" ? "edge" : "router", router: r, lost: true });
    for (const id of r.neighbours ?? []) if (ids.has(id)) lines.push({ source: r.id, target: id, lost: true });
  }
  const degrees = new Map();
  for (const id of lines.flatMap((l) => [l.source, l.target])) degrees.set(id, (degrees.get(id) ?? 0) + 1);
  for (const n of nodes) n.minor = degrees.get(n.id) <= 2; // among many it is small, and named for who comes nearer
  if (grouped) {
    const groups = new Map();
    for (const c of network.clients) {
      if (!ids.has(c.router) || c.role === "edge") continue;
      const kind = c.role === "route-container" ? "broker" : "clients";
      const key = kind === "broker" ? `${c.router} ${c.container}` : `${c.router} clients`;
      if (!groups.has(key)) groups.set(key, { id: key, kind, at: c.router, clients: [] });
      groups.get(key).clients.push(c);
    }
    for (const g of groups.values()) {
      nodes.push(g);
      lines.push({ source: g.at, target: g.id, group: g });
    }
  }
  return { nodes, lines };
}

/** Gives each node its x and y. The same network always looks the same; what stays keeps its place. */
function arrange({ nodes, lines }, few) {
  const near = new Map(nodes.map((n) => [n.id, []]));
  for (const l of lines) near.get(l.source).push(l.target), near.get(l.target).push(l.source);
  const degree = (id) => near.get(id).length;
  // They begin in a circle, neighbours beside each other, so that there is little to untangle.
  const turn = new Map();
  const visit = (id) => turn.has(id) || (turn.set(id, turn.size), near.get(id).sort((a, b) => degree(a) - degree(b)).forEach(visit));
  for (const n of nodes) visit(n.id);
  const size = Math.sqrt(nodes.length);
  const moving = nodes.map((n) => {
    const [angle, far] = [(turn.get(n.id) * 2 * Math.PI) / nodes.length, Math.max(200, 45 * size)];
    return { id: n.id, kind: n.kind, ...(places.get(n.id) ?? { x: WIDTH / 2 + far * Math.cos(angle), y: HEIGHT / 2 + 0.7 * far * Math.sin(angle) }) };
  });
  const fresh = moving.filter((n) => !places.has(n.id)).length;
  // Among many, routers keep as far apart as those around them need.
  const length = (l) => (isGroup(l.target) ? 70 : few ? 420 / size : 65 * Math.sqrt(Math.min(degree(l.source.id), degree(l.target.id))) + 15);
  const simulation = forceSimulation(moving)
    .force("charge", forceManyBody().strength((few ? -2600 : -1500) / size).distanceMax(few ? 500 : 200))
    .force("link", forceLink(lines.map((l) => ({ source: l.source, target: l.target }))).id((n) => n.id).distance(length).strength(0.7))
    .force("collide", forceCollide((n) => (!few ? 14 : n.kind === "router" ? 44 : 30)))
    .force("x", forceX(WIDTH / 2).strength(few ? 0.05 : 0.001))
    .force("y", forceY(HEIGHT / 2).strength(few ? 0.09 : 0.002))
    .stop();
  simulation.tick(fresh === 0 ? 0 : fresh === nodes.length ? 260 : 80);
  for (const n of moving) places.set(n.id, { x: n.x, y: n.y });
}

const isGroup = (node) => node.kind === "clients" || node.kind === "broker";

const radius = (node, few) => (isGroup(node) ? (node.kind === "broker" ? 12 : 9 + Math.min(9, Math.log2(node.clients.length + 1))) : !few && node.minor ? 9 : node.kind === "edge" ? 15 : few ? 24 : 17);

function nameOf(node) {
  if (!isGroup(node)) return node.lost ? `${node.id} (lost)` : node.id;
  const n = node.clients.length;
  const name = node.kind === "broker" ? node.clients[0].container : `${n} client${n === 1 ? "" : "s"}`;
  const characters = [...name];
  return characters.length > 18 ? characters.slice(0, 17).join("") + "…" : name;
}

/** Where what is written of nodes and lines stands. */
function annotate({ nodes, lines }, few, text) {
  return placeLabels(
    nodes.map((n) => ({ id: n.id, ...places.get(n.id), r: radius(n, few), text: nameOf(n), size: text * (isGroup(n) ? 13 : 16), minor: isGroup(n) })),
    lines.map((l) => ({ id: `${l.source} ${l.target}`, a: places.get(l.source), b: places.get(l.target), rated: few && !!l.hop })),
    13 * text,
  );
}

function bounds(nodes, labels) {
  const xs = nodes.map((n) => places.get(n.id).x);
  const ys = nodes.map((n) => places.get(n.id).y);
  const margin = 75;
  let [left, right, top, bottom] = [Math.min(...xs), Math.max(...xs), Math.min(...ys), Math.max(...ys)];
  // A small network is not blown up.
  const grow = (low, high, least) => (high - low < least ? [(low + high - least) / 2, (low + high + least) / 2] : [low, high]);
  [left, right] = grow(left, right, 460);
  [top, bottom] = grow(top, bottom, 260);
  // A label may be wider than the margin.
  const boxes = nodes.map((n) => labels.get(n.id).box);
  [left, right] = [Math.min(left - margin, ...boxes.map((b) => b[0] - 10)), Math.max(right + margin, ...boxes.map((b) => b[2] + 10))];
  return [left, top - margin, right - left, bottom - top + 2 * margin];
}

/** Moves a view so that its centre is within the network's bounds. */
function keepInSight([x, y, w, h], [left, top, width, height]) {
  const within = (start, size, low, span) => Math.min(Math.max(start + size / 2, low), low + span) - size / 2;
  return [within(x, w, left, width), within(y, h, top, height), w, h];
}

/** How busy a line between routers is: what waits for its capacity. */
const health = (hop) => (hop.waiting >= Math.max(1, hop.capacity) ? "bad" : hop.waiting > hop.capacity / 2 ? "busy" : "good");

/** Something that can be chosen with mouse and keyboard. Of all nodes one is reached by Tab, the others from there by the arrow keys. */
function chosenBy(choose, label, reached) {
  return {
    role: "button",
    tabindex: reached ? 0 : -1,
    "aria-label": label,
    onclick: choose,
    onkeydown: (e) => (e.key === "Enter" || e.key === " ") && (e.preventDefault(), choose()),
  };
}

function Line({ line, lit, few, label }) {
  const a = places.get(line.source);
  const b = places.get(line.target);
  if (!a || !b) return null;
  if (line.group) return html`<line class="tie" x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} />`;
  if (line.lost) return html`<line class="tie broken" x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} />`;
  const { hop } = line;
  const flow = hop.rate + hop.back;
  const width = 2 + Math.min(7, Math.log10(1 + flow) * 1.6);
  const moving = flow > 0 && few;
  return html`<g class=${`hop ${health(hop)} ${hop.spare ? "spare" : ""} ${lit ? "lit" : ""}`} data-hop=${`${hop.from} ${hop.to}`}>
    <title>${hop.from} → ${hop.to}: ${rate(hop.rate)}/s, reverse ${rate(hop.back)}/s; cost ${hop.cost}; ${count(hop.waiting)} waiting</title>
    <line x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} stroke-width=${width} />
    ${moving && html`<line class=${hop.rate >= hop.back ? "stream" : "stream reverse"} x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} />`}
    ${flow > 0 && few && html`<text class="rate" x=${label.x} y=${label.y} dy="0.35em">${rate(Math.max(hop.rate, hop.back))}/s</text>`}
  </g>`;
}

function Node({ node, selected, lit, select, few, label, reached }) {
  const { x, y } = places.get(node.id);
  const r = radius(node, few);
  const name = html`<text x=${label.x - x} y=${label.y - y} dy="0.35em">${nameOf(node)}</text>`;
  if (isGroup(node)) {
    const held = node.clients.some((c) => c.stuck > 0);
    return html`<g class=${`node ${node.kind} ${held ? "bad" : ""}`} transform=${`translate(${x},${y})`}
      ...${chosenBy(() => select({ router: node.at, clients: true, embedded: node.clients[0].embedded }), `${nameOf(node)} at ${node.at}`, reached)} data-node=${node.id}>
      ${node.kind === "broker" ? html`<rect x="-12" y="-10" width="24" height="20" rx="3" />` : html`<circle r=${r} />`}
      ${name}
    </g>`;
  }
  const { router } = node;
  const state = node.lost ? "bad gone" : (router.error && !router.forbidden) || (router.sharedError && !router.sharedSerial) ? "bad" : router.stuck || router.blocked || router.sharedError ? "busy" : "good";
  return html`<g class=${`node ${node.kind} ${state} ${!few && node.minor ? "minor" : ""} ${selected ? "selected" : ""} ${lit ? "lit" : ""}`} ...${{ [node.lost ? "data-lost" : "data-router"]: node.id }}
    transform=${`translate(${x},${y})`} ...${chosenBy(() => select({ router: node.id }), `router ${nameOf(node)}`, reached)} data-node=${node.id}>
    <circle r=${r} /><circle class="core" r=${r / 3} />
    ${name}
  </g>`;
}

const ways = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/** The nearest node that way, rather ahead than aside. */
function next(nodes, id, [dx, dy]) {
  const from = places.get(id);
  let best;
  for (const n of nodes) {
    const [x, y] = [places.get(n.id).x - from.x, places.get(n.id).y - from.y];
    const ahead = x * dx + y * dy;
    const far = ahead + 2 * Math.abs(x * dy + y * dx);
    if (ahead > 1 && (!best || far < best.far)) best = { id: n.id, far };
  }
  return best?.id;
}

/** The picture. path is a set of routers and hops to light up; selected the id of one. Its zoom is kept under id. */
export function Topology({ id, network, selected, path, select }) {
  const [grouped, setGrouped] = useKept("diagram with clients", true);
  const few = network.routers.length <= 40;
  const graph = graphOf(network, grouped && few);
  const shape = [...graph.nodes.map((n) => n.id), ...graph.lines.map((l) => `${l.source}-${l.target}`)].join(" ");
  useMemo(() => arrange(graph, few), [shape]);
  const text = narrow.matches ? 1.6 : 1; // as in the style sheet
  const labels = useMemo(() => annotate(graph, few, text), [shape, text, graph.nodes.map(nameOf).join()]);
  const home = bounds(graph.nodes, labels);
  const [view, setView] = useKept("diagram of " + id, null); // null follows the network
  const drag = useRef(null);
  const box = view ?? home;
  const svg = useRef(null);

  function zoom(factor, fx = 0.5, fy = 0.5) {
    setView((current) => {
      const [x, y, w, h] = current ?? home;
      return [x + w * fx * (1 - factor), y + h * fy * (1 - factor), w * factor, h * factor];
    });
  }
  useEffect(() => {
    const el = svg.current;
    const wheel = (e) => {
      if (!e.ctrlKey && !e.metaKey) return; // the page scrolls
      e.preventDefault();
      const r = el.getBoundingClientRect();
      zoom(e.deltaY > 0 ? 1.15 : 0.87, (e.clientX - r.left) / r.width, (e.clientY - r.top) / r.height);
    };
    el.addEventListener("wheel", wheel, { passive: false });
    return () => el.removeEventListener("wheel", wheel);
  });

  const [reached, setReached] = useState(null);
  const first = graph.nodes.some((n) => n.id === reached) ? reached : graph.nodes[0]?.id;
  function walk(e) {
    const id = ways[e.key] && e.target.dataset?.node && next(graph.nodes, e.target.dataset.node, ways[e.key]);
    if (!id) return;
    e.preventDefault();
    svg.current.querySelector(`[data-node="${CSS.escape(id)}"]`)?.focus();
  }

  const lit = (id) => path?.has(id);
  return html`<div class="topology">
    <svg ref=${svg} class=${view ? "zoomed" : ""} viewBox=${box.join(" ")} role="group" aria-label="network topology: use the arrow keys to move between nodes" onkeydown=${walk} onfocusin=${(e) => e.target.dataset.node && setReached(e.target.dataset.node)}
      onpointerdown=${(e) => (drag.current = { x: e.clientX, y: e.clientY, box })}
      onpointermove=${(e) => {
        const d = drag.current;
        if (!d || e.buttons !== 1 || (e.pointerType === "touch" && !view)) return; // a finger scrolls the page, unless the user has zoomed
        const scale = d.box[2] / svg.current.clientWidth;
        if (Math.abs(e.clientX - d.x) + Math.abs(e.clientY - d.y) > 4) setView(keepInSight([d.box[0] - (e.clientX - d.x) * scale, d.box[1] - (e.clientY - d.y) * scale, d.box[2], d.box[3]], home));
      }}>
      <g class=${`${path ? "dimmed" : ""} ${!few && box[2] > WIDTH ? "far" : ""}`}>
        ${graph.lines.map((l) => html`<${Line} key=${`${l.source} ${l.target}`} line=${l} few=${few} label=${labels.get(`${l.source} ${l.target}`)} lit=${lit(`${l.source} ${l.target}`)} />`)}
        ${graph.nodes.map((n) => html`<${Node} key=${n.id} node=${n} few=${few} label=${labels.get(n.id)} selected=${selected === n.id} reached=${first === n.id} lit=${lit(n.id)} select=${select} />`)}
      </g>
    </svg>
    <div class="tools">
      <button title="Zoom in" aria-label="zoom in" onclick=${() => zoom(0.8)}>+</button>
      <button title="Zoom out" aria-label="zoom out" onclick=${() => zoom(1.25)}>−</button>
      <button title="Show all" aria-label="show all" onclick=${() => setView(null)}>⤢</button>
      ${few && html`<button title="Clients and brokers" aria-label="clients and brokers" aria-pressed=${grouped} onclick=${() => setGrouped(!grouped)}>◎</button>`}
    </div>
  </div>`;
}
