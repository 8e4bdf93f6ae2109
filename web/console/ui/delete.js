// The deletion of a queue, topic or subscription. Its dialog says what depends on the entity.

import { html } from "htm/preact";
import * as api from "./api.js";
import { Few } from "./fold.js";
import { placeOf, plural } from "./model.js";
import { Action, consentOf, usePolled } from "./widgets.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Network } from "./model.js" */

/** @typedef {{type: string, name: string, router: string, broker: string}} Target */

/** The most names that one sentence lists. */
const MAX_NAMES = 5;

/**
 * Returns the queues and topics of the target's broker, with their settings. Subscriptions have those of their topics.
 * @param {Target} target
 * @returns {Promise<{entities: {name: string, deadLetterAddress?: string, expiryAddress?: string}[], isCutShort: boolean}>}
 */
async function neighboursOf({ router, broker }) {
  const lists = await Promise.all(["queue", "topic"].map((type) => api.manage({ router, type, operation: "QUERY" })));
  return { entities: lists.flat().filter((e) => e.broker === broker && !e.topic), isCutShort: lists.some((list) => list.length === api.MAX_ROWS) };
}

/** @param {{target: Target, network: Network}} props */
function Dependents({ target, network }) {
  const { answer: neighbours, error } = usePolled(() => neighboursOf(target), null);
  const here = network.queues.filter((q) => q.router === target.router && q.broker === target.broker);
  const subscriptions = target.type === "topic" ? here.filter((q) => q.topic === target.name) : [];
  const deleted = [...here.filter((q) => q.name === target.name), ...subscriptions];
  const names = new Set([target.name, ...subscriptions.map((s) => s.name)]);
  const consumers = deleted.reduce((sum, q) => sum + (q.forwardTo ? 0 : q.consumers), 0);
  /** @type {[string, {name: string}[]][]} */
  const users = [
    ["Its subscriptions are deleted too", subscriptions],
    ["It takes the dead letters of", (neighbours?.entities ?? []).filter((e) => names.has(e.deadLetterAddress ?? ""))],
    ["It takes the expired messages of", (neighbours?.entities ?? []).filter((e) => names.has(e.expiryAddress ?? ""))],
    ["It takes the forwarded messages of", network.queues.filter((q) => names.has(q.forwardTo ?? ""))],
  ];
  return html`
    ${consumers > 0 && html`<p>It has ${plural(consumers, "consumer")}, which will be detached.</p>`}
    ${users.map(([text, entities]) => entities.length > 0 && html`<p>${text}: <b><${Few} id=${text} items=${entities.map((e) => e.name)} most=${MAX_NAMES} /></b>.</p>`)}
    ${neighbours?.isCutShort && html`<p>It may take the dead letters of other queues: only the first ${api.MAX_ROWS} were checked.</p>`}
    ${error && html`<p>Cannot tell whether it takes dead letters: ${error}</p>`}`;
}

/**
 * The router refuses to delete messages, so its count is what the user is asked about.
 * @param {{target: Target, network: Network, done: () => void, disabled?: boolean, children?: ComponentChildren}} props children name the target, if its name is not enough
 */
export function DeleteAction({ target, network, done, disabled, children }) {
  const { type, name, router, broker } = target;
  /** @param {FormData} form */
  async function remove(form) {
    const attributes = { ifEmpty: true, ...consentOf(form), ifUnused: form.has("ifUnused") };
    await api.manage({ router, type, identity: `${broker}/${name}`, operation: "DELETE", attributes });
    done();
  }
  return html`<${Action} label="Delete" confirm=${`Delete the ${type}`} danger work=${remove} disabled=${disabled}>
    <p>Permanently delete ${children ?? html`${type} <b>${name}</b>`} of <b>${placeOf(target)}</b>.</p>
    <${Dependents} target=${target} network=${network} />
    <label><input type="checkbox" name="ifUnused" /> Only if it has no ${type === "topic" ? "subscriptions" : "consumers"}</label>
  <//>`;
}
