// What several pages are made of.

import { html } from "htm/preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { count, rate } from "./format.js";
import { matcherOf } from "./model.js";
import { amend, useRoute } from "./route.js";
import { withVisibleEnds } from "./text.js";

const ROWS = 50; // drawn at first; more by request

/** Texts as people sort them: a2 before a10. */
const { compare } = new Intl.Collator("en", { numeric: true });

/**
 * A table that can be sorted and filtered. columns are {name, title, value: row => what it is sorted by,
 * show: row => what is seen, number, prose, help}; the first names the row. The order and the number of rows are in the URL, so a page's
 * further tables each need an id.
 */
export function Table({ id, rows, columns, filter = "", sort, choose, chosen, rowKey, empty }) {
  const at = useRoute();
  const [sortParameter, rowsParameter] = ["sort", "rows"].map((name) => (id ? `${id}.${name}` : name));
  const order = at[sortParameter];
  const by = order ? { name: order.replace(/^-/, ""), down: order.startsWith("-") } : sort;
  const setBy = ({ name, down }) => amend({ [sortParameter]: (down ? "-" : "") + name });
  const most = Math.max(ROWS, Number(at[rowsParameter]) || 0);
  const matches = matcherOf(filter);
  const found = filter ? rows.filter((row) => matches(columns.map((c) => c.value(row)))) : rows.slice();
  const column = columns.find((c) => c.name === by.name) ?? columns[0];
  const values = new Map(found.map((row) => [row, column.value(row)]));
  found.sort((a, b) => {
    const [x, y] = [values.get(a), values.get(b)];
    const order = typeof x === "number" || typeof y === "number" ? (x ?? -1) - (y ?? -1) : compare(x ?? "", y ?? "");
    return (by.down ? -order : order) || compare(rowKey(a), rowKey(b));
  });
  if (!found.length) return html`<p class="quiet empty">${rows.length ? `Nothing matches “${filter}”.` : empty}</p>`;
  return html`<div class="scroll"><table>
    <thead><tr>${columns.map((c) => html`<th class=${c.number ? "number" : ""} title=${c.help} aria-sort=${c.name === by.name ? (by.down ? "descending" : "ascending") : "none"}>
      <button onclick=${() => setBy({ name: c.name, down: c.name === by.name ? !by.down : !!c.number })}>${c.title}</button></th>`)}</tr></thead>
    <tbody onkeydown=${walk}>${found.slice(0, most).map((row) => html`<tr key=${rowKey(row)} data-key=${rowKey(row)} class=${`${choose ? "choice" : ""} ${chosen === rowKey(row) ? "chosen" : ""}`} onclick=${choose && (() => choose(row))}>
      ${columns.map((c) => [c, cellOf(c, row)]).map(([c, shown], i) => html`<td data-title=${c.title} data-absent=${i > 0 && shown === "–" ? "" : undefined} class=${c.number ? "number" : c.prose ? "prose" : ""}>${i === 0 && choose
        ? html`<button class="plain" onclick=${(e) => (e.stopPropagation(), choose(row))}>${shown}</button>`
        : shown}</td>`)}
    </tr>`)}</tbody>
  </table></div>
  ${found.length > most && html`<p class="quiet"><button onclick=${() => amend({ [rowsParameter]: String(most * 4) })}>Show more</button> ${count(most)} of ${count(found.length)}</p>`}`;
}

function cellOf(column, row) {
  const shown = column.show ? column.show(row) : column.value(row);
  return typeof shown === "string" && !column.prose ? withVisibleEnds(shown) : shown;
}

/** The arrow keys go from row to row. */
function walk(e) {
  const next = { ArrowDown: "nextElementSibling", ArrowUp: "previousElementSibling" }[e.key];
  const button = next && e.target.closest("tr")?.[next]?.querySelector("td button");
  if (button) e.preventDefault(), button.focus();
}

/**
 * What was chosen, beside the list or picture that it was chosen from. Who chose it with a key goes on here, and back to where he
 * was when it closes.
 */
export function Panel({ of, children }) {
  const panel = useRef(null);
  useEffect(() => {
    if (of) panel.current.scrollIntoView({ block: "nearest" }); // on a phone, the panel is far from the row that was tapped
    const from = document.activeElement;
    if (!of || !from || from === document.body || panel.current.contains(from)) return;
    panel.current.focus();
    return () => (document.activeElement === document.body || panel.current?.contains(document.activeElement)) && from.isConnected && from.focus();
  }, [of]);
  return html`<aside ref=${panel} tabindex="-1">${children}</aside>`;
}

/** What a colour of the style sheet is at present, as a canvas takes it. */
function colour(name) {
  const probe = document.body.appendChild(document.createElement("i"));
  probe.style.color = `var(${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

/** Two series over the last minutes; by default, rates in and out. */
export function Chart({ history, labels = ["in", "out"], unit = "/s", format = rate }) {
  const box = useRef(null);
  const plot = useRef(null);
  useEffect(() => {
    const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
    const height = 9.5 * rem;
    // Asked for each time it draws, as the colours may change.
    const axis = { stroke: () => colour("--quiet"), grid: { stroke: () => colour("--line"), width: 1 }, ticks: { show: false }, font: `${Math.round(0.75 * rem)}px system-ui` };
    const line = (label, name) => ({ label, stroke: () => colour(name), width: 2, points: { show: false } });
    plot.current = new uPlot({
      width: box.current.clientWidth, height, legend: { show: false }, cursor: { show: false },
      scales: { y: { range: (_, low, high) => [0, Math.max(1, high * 1.15)] } },
      axes: [{ ...axis, space: 5.5 * rem, size: 2 * rem, values: (_, list) => list.map((s) => new Date(s * 1000).toLocaleTimeString([], { hour12: false })) }, { ...axis, size: 3.5 * rem, values: (_, list) => list.map((n) => (n >= 10_000 ? rate(n) : count(n))) }],
      series: [{}, line("in", "--in"), line("out", "--out")],
    }, [[], [], []], box.current);
    const room = box.current;
    const resize = new ResizeObserver(() => room.clientWidth && plot.current.setSize({ width: room.clientWidth, height }));
    resize.observe(room);
    return () => (resize.disconnect(), plot.current.destroy());
  }, []);
  useEffect(() => {
    if (history) plot.current.setData([history.time, history.in, history.out]);
  });
  const last = (list) => format(history?.[list].at(-1));
  return html`<figure class="chart"><figcaption><span class="in">${labels[0]} ${last("in")}${unit}</span> <span class="out">${labels[1]} ${last("out")}${unit}</span></figcaption><div ref=${box}></div></figure>`;
}

/** Names and values below each other; what is null is left out. */
export const Facts = ({ of }) => html`<dl>${of.filter(([, value]) => value != null && value !== "").map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;

/** A sentence with its colour: good, busy or bad. */
export const Verdict = ({ state, children }) => html`<p class=${`verdict ${state}`}>${children}</p>`;

/** The router that a page is about, to be changed where there are others. */
export function RouterChoice({ network, router, choose }) {
  const present = network.routers.some((r) => r.id === router);
  if (present && network.routers.length === 1) return router;
  return html`<select aria-label="router" value=${router} onchange=${(e) => choose(e.target.value)}>
    ${!present && html`<option key=${router} value=${router}>${router} (${network.lost?.some((r) => r.id === router) ? "lost" : "unknown"})</option>`}
    ${network.routers.map((r) => html`<option key=${r.id}>${r.id}</option>`)}</select>`;
}
