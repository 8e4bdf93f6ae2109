// Where the names and rates of the picture stand: beside what they are about, and where they hide the least.

const STEP = 12; // between the points of a line that count

/** How wide a text of so many letters is about, in a font of that size. */
const wide = (letters, size) => letters * size * 0.56 + 4;

const around = (r, w, h) => [[0, r + h / 2 + 3], [0, -r - h / 2 - 1], [r + 5 + w / 2, 0], [-r - 5 - w / 2, 0], [r * 0.8 + w / 2, r], [-r * 0.8 - w / 2, r]];

/** Places beside a line, the middle first. */
function beside(a, b, w, h) {
  const [dx, dy] = [b.x - a.x, b.y - a.y];
  const length = Math.hypot(dx, dy) || 1;
  const [nx, ny] = [-dy / length, dx / length];
  const away = (Math.abs(nx) * w + Math.abs(ny) * h) / 2 + 5;
  return [0.5, 0.4, 0.6, 0.3, 0.7].flatMap((t) => [-1, 1].map((side) => [a.x + dx * t + side * nx * away, a.y + dy * t + side * ny * away]));
}

/**
 * Gives each label its centre. nodes are {id, x, y, r, text, size, minor}, lines {id, a, b, rated}: of a line it is known only
 * later how much it says, in letters of size.
 */
export function placeLabels(nodes, lines, size) {
  const points = [];
  for (const { a, b } of lines) {
    const steps = Math.ceil(Math.hypot(b.x - a.x, b.y - a.y) / STEP);
    for (let i = 0; i <= steps; i++) points.push([a.x + ((b.x - a.x) * i) / steps, a.y + ((b.y - a.y) * i) / steps]);
  }
  const taken = nodes.map((n) => [n.x - n.r, n.y - n.r, n.x + n.r, n.y + n.r]);
  const places = new Map();
  const put = (id, w, h, candidates) => {
    let best;
    candidates.forEach(([x, y], i) => {
      const [left, top, right, bottom] = [x - w / 2, y - h / 2, x + w / 2, y + h / 2];
      let cost = i * 6;
      for (const t of taken) cost += Math.max(0, Math.min(right, t[2]) - Math.max(left, t[0])) * Math.max(0, Math.min(bottom, t[3]) - Math.max(top, t[1]));
      for (const [px, py] of points) if (px > left && px < right && py > top && py < bottom) cost += 60;
      if (!best || cost < best.cost) best = { x, y, cost, box: [left, top, right, bottom] };
    });
    taken.push(best.box);
    places.set(id, best);
  };
  const named = (n) => {
    const w = wide(n.text.length, n.size);
    const h = 1.25 * n.size;
    put(n.id, w, h, around(n.r, w, h).map(([x, y]) => [n.x + x, n.y + y]));
  };
  nodes.filter((n) => !n.minor).forEach(named);
  const [w, h] = [wide(7, size), 1.25 * size];
  for (const l of lines) if (l.rated) put(l.id, w, h, beside(l.a, l.b, w, h));
  nodes.filter((n) => n.minor).forEach(named);
  return places;
}

/** Names the settings that let a user change the router, browse and tap. */
export const HOW_TO_MANAGE = "That needs the user among the listener's managers or, under a policy, in a group that may make management changes.";
