// The network as it was seen last, and how its rates went before. One loop asks for all of the page.

import { useEffect, useMemo, useState } from "preact/hooks";
import * as api from "./api.js";
import { readyOf } from "./health.js";
import { keepFor } from "./kept.js";
import { queueKey, randomId } from "./model.js";
import { announce, useRedrawOn } from "./redraw.js";

const KEPT = 300; // looks, some five minutes
const CHARTED_QUEUES = 1000; // further queues have a history only while their page is open

export const store = {
  network: null, // the last answer
  error: "", // why there is none newer
  session: null,
  watched: "", // the key of the queue whose page was opened last
  history: new Map(), // "router A" or "address q" to {time: [], in: [], out: []}
};

const changed = () => announce("store");

/** Draws a component again whenever the store changes. */
export function useStore() {
  useRedrawOn("store");
  return store;
}

function remember(key, time, into, out) {
  let h = store.history.get(key);
  if (!h) store.history.set(key, (h = { time: [], in: [], out: [], seen: 0 }));
  h.time.push(time);
  h.in.push(into);
  h.out.push(out);
  h.seen = time;
  if (h.time.length > KEPT) for (const list of [h.time, h.in, h.out]) list.shift();
}

function take(network) {
  if ((network.rated || store.history.size) && network.time !== store.network?.time) {
    for (const r of network.routers) remember("router " + r.id, network.time, r.rateIn, r.rateOut);
    for (const a of network.addresses) remember("address " + a.name, network.time, a.rateIn, a.rateOut);
    network.queues.forEach((q, i) => {
      const key = queueKey(q);
      if (q.lost || (i >= CHARTED_QUEUES && key !== store.watched) || store.history.get("queue " + key)?.seen === network.time) return;
      remember("queue " + key, network.time, q.rateIn, q.rateOut);
      remember("depth " + key, network.time, readyOf(q), q.unsettled);
    });
    remember("network", network.time, sum(network.routers, "rateIn"), sum(network.routers, "rateOut"));
    for (const [key, h] of store.history) if (h.seen < network.time - KEPT) store.history.delete(key);
  }
  store.network = network;
}

export const sum = (rows, name) => rows.reduce((n, row) => n + (row[name] || 0), 0);

let timer;
let looking = false;

async function look() {
  clearTimeout(timer);
  if (looking || !store.session?.open) return;
  looking = true;
  const { id } = store.session;
  try {
    const network = await api.network(store.network?.time);
    if (network && store.session?.open && store.session.id === id) take(network);
    store.error = "";
  } catch (refusal) {
    if (refusal.status === 401) await whoAmI();
    else store.error = refusal.message;
  }
  looking = false;
  changed();
  // The router answers when it has news. A page that nobody looks at asks seldom.
  timer = setTimeout(look, document.hidden ? 30_000 : store.error ? 1000 : 0);
}

/** Drops all that the page has seen in another session, whose user may have had a wider scope. session is null while it is unknown. */
function setSession(session) {
  if (!session?.open || session.id !== store.session?.id) {
    store.network = null;
    store.history.clear();
  }
  store.session = session;
  if (session?.open) api.bindToSession(session.id);
  keepFor(localStorage.getItem("logout"), session?.open ? JSON.stringify([session.router, session.user]) : undefined);
}

/** The number of calls of whoAmI. Only the answer to the latest counts. */
let questions = 0;

/** Learns who is logged in, and starts to watch if somebody is. */
export async function whoAmI() {
  const question = ++questions;
  try {
    const session = await api.session();
    if (question !== questions) return;
    setSession(session);
    store.error = "";
  } catch (refusal) {
    if (question !== questions) return;
    store.error = refusal.message;
    setTimeout(whoAmI, 2000);
  }
  changed();
  if (store.session?.open) look();
}

/** The tabs of a browser share one session, so each records its logins and logouts in localStorage for the others. */
const recordedEvents = () => `${localStorage.login} ${localStorage.logout}`;
let knownEvents = recordedEvents();

/** After a login or logout in any tab, the page shows nothing of its old session. */
async function followSession() {
  if (knownEvents === recordedEvents()) return;
  knownEvents = recordedEvents();
  if (store.session?.open) setSession(null);
  changed();
  await whoAmI();
}

/** Tells all tabs, this one included, that the session has changed. @param {"login" | "logout"} event */
export function recordSessionEvent(event) {
  localStorage.setItem(event, randomId());
  return followSession();
}

addEventListener("storage", followSession);
document.addEventListener("visibilitychange", () => {
  followSession(); // a tab that the browser had suspended has missed the storage event
  if (!document.hidden) look();
});

/** What ask answers, or its refusal. It is asked again when one of some values changes, and the answer for other values is never returned. */
export function useAnswer(ask, values) {
  const question = useMemo(() => ({}), values);
  const [latest, setLatest] = useState(null);
  useEffect(() => {
    let current = true;
    ask().then((answer) => [answer], (refusal) => [null, refusal.message]).then((said) => current && setLatest({ question, said }));
    return () => (current = false);
  }, [question]);
  return latest?.question === question ? latest.said : [];
}
