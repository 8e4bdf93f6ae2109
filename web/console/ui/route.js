// Owns the URL and the browser's history. What a page shows stands behind the #, so that Back, a reload and a link all lead to the same view:
// #addresses?filter=orders&sort=-in. Opening something adds a step to the history. Typing, sorting and setting an option amend the current step.

import { useLayoutEffect } from "preact/hooks";
import { keep, recall, useKept } from "./kept.js";
import { hashOf, randomId } from "./model.js";
import { announce, useRedrawOn } from "./redraw.js";

/** @import { Route } from "./model.js" */

/** @typedef {{top: number, row?: string}} Position how far a page is scrolled, and the key of the table row that has the focus */

/** @type {Route} */
let route = {};

/** Identifies the current step of the history. */
let step = "";

/** The position to which the page returns as soon as its content has arrived. @type {Position | null} */
let wanted = null;

/** The route with which each page last showed its list. @type {Map<string | undefined, Route>} */
const lists = new Map();

export const currentRoute = () => route;

export function useRoute() {
  useRedrawOn("route");
  return route;
}

/** Opens a route as a new step of the history. @param {Route} next */
export function go(next) {
  if (hashOf(next) === hashOf(route)) return;
  history.pushState(null, "", hashOf(next));
  arrive();
}

/** Changes parameters of the current step. An empty value removes its parameter. @param {Route} changes */
export function amend(changes) {
  show({ ...route, ...Object.fromEntries(Object.entries(changes).map(([name, value]) => [name, value || undefined])) });
  history.replaceState({ step }, "", hashOf(route));
}

/** The route back from an address or queue to its list, with the filter and order that the list had. @param {string | undefined} page */
export const listRoute = (page) => lists.get(page) ?? { page };

/**
 * Like useKept, for a value that Back and a reload restore, but that a new visit of the page does not have.
 * @template T
 * @param {string} key
 * @param {T} initial
 */
export function useKeptInStep(key, initial) {
  useRedrawOn("route");
  return useKept(`${step} ${key}`, initial);
}

/** Returns a key that changes with the step of the history, and with the search for messages in that step. */
export function useStepAndSearch() {
  useRedrawOn("route");
  return `${step} ${route.selector ?? ""}`;
}

/** Restores the position of a page that the user returns to. The component that draws the pages calls it. */
export const usePosition = () => useLayoutEffect(restorePosition);

/** @param {Route} next */
function show(next) {
  route = next;
  if (next.address == null && next.queue == null) lists.set(next.page, next);
  announce("route");
}

/** A new step with the same subject, such as one that opens a panel, does not scroll to the top. @param {Route} at */
const subjectOf = (at) => JSON.stringify([at.page, at.address, at.queue, at.topic]);

/** Follows the browser to the step at which it is now. */
function arrive() {
  if (step) savePosition();
  const before = subjectOf(route);
  const [, page, parameters] = /^#?([^?]*)(.*)/.exec(location.hash) ?? [];
  step = history.state?.step ?? randomId();
  history.replaceState({ step }, "");
  show({ ...Object.fromEntries(new URLSearchParams(parameters)), page: page || "problems" });
  wanted = recall(`${step} position`);
  if (!wanted && subjectOf(route) !== before) scrollTo(0, 0);
}

function savePosition() {
  keep(`${step} position`, wanted ?? { top: scrollY, row: document.activeElement?.closest("tr")?.dataset.key });
}

function restorePosition() {
  if (!wanted) return;
  const { top, row } = wanted;
  const button = [...document.querySelectorAll("tr")].find((tr) => row != null && tr.dataset.key === row)?.querySelector("button");
  button?.focus({ preventScroll: true });
  scrollTo(0, top);
  if (Math.abs(scrollY - top) < 1) wanted = null;
}

history.scrollRestoration = "manual"; // the browser would scroll before the content has arrived
addEventListener("popstate", arrive); // a link to another # causes this event too
addEventListener("pagehide", savePosition);
new ResizeObserver(restorePosition).observe(document.body);
for (const input of ["wheel", "pointerdown", "keydown"]) addEventListener(input, () => (wanted = null), { capture: true, passive: true });
arrive();
