// The actions whose outcome is unknown. Their notices outlast the form, the page and a reload, because any of those may end before the answer arrives.

import { html } from "htm/preact";
import { isUncertain } from "./api.js";
import { keep, recall, useKept } from "./kept.js";
import { randomId } from "./model.js";

/** @typedef {{id: string, description: string, refusal?: string}} Attempt */

const KEY = "unanswered actions";

/** The ids of the attempts for whose answers this page still waits. @type {Set<string>} */
const waiting = new Set();

/** @param {(attempts: Attempt[]) => Attempt[]} change */
const update = (change) => keep(KEY, change(recall(KEY) ?? []));

/** @param {string} id */
const forget = (id) => update((attempts) => attempts.filter((a) => a.id !== id));

/**
 * Runs an action that changes something, and leaves a notice unless it gets a clear answer.
 * @template T
 * @param {string} description says what the action does and where
 * @param {() => Promise<T>} work
 */
export async function attempt(description, work) {
  const id = randomId();
  let answered = true;
  waiting.add(id);
  update((attempts) => [...attempts, { id, description }]);
  try {
    return await work();
  } catch (error) {
    answered = !isUncertain(error);
    throw error;
  } finally {
    waiting.delete(id);
    if (answered) forget(id);
    else update((attempts) => attempts);
  }
}

/** Leaves a notice for a refusal that arrives after its dialog has closed. @param {string} description @param {string} refusal */
export const noteLateRefusal = (description, refusal) => update((attempts) => [...attempts, { id: randomId(), description, refusal }]);

export function Unanswered() {
  const [attempts] = useKept(KEY, /** @type {Attempt[]} */ ([]));
  return attempts.filter((a) => !waiting.has(a.id)).map(({ id, description, refusal }) => html`<div key=${id} class=${`unanswered verdict ${refusal ? "bad" : "busy"}`} role=${refusal ? "alert" : "status"}>
    <p><b>${refusal ? `This action was refused (${refusal}):` : "This action was cut off, and may have happened:"}</b> ${description}</p><button onclick=${() => forget(id)}>Dismiss</button></div>`);
}
