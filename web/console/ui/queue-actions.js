// The operations that change a queue. Each names the queue's router and broker, and asks first.

import { html } from "htm/preact";
import * as api from "./api.js";
import { placeOf, plural } from "./model.js";
import { Action } from "./widgets.js";

/** @import { Go, Network, Queue } from "./model.js" */

/** @param {Queue} queue */
const identityOf = (queue) => `${queue.broker}/${queue.name}`;

/**
 * Runs a management operation on exactly this queue, whatever other brokers have a queue of the same name.
 * @param {Queue} queue
 * @param {string} operation
 * @param {Record<string, unknown>} [attributes]
 */
export const manageQueue = (queue, operation, attributes) => api.manage({ router: queue.router, type: "queue", identity: identityOf(queue), operation, attributes });

/** The count argument of an operation; without it the operation takes all messages. @param {FormData} form */
const countOf = (form) => (form.get("count") ? { count: Number(form.get("count")) } : {});

const CountField = () => html`<label>Number of messages, oldest first <input name="count" type="number" min="1" step="1" placeholder="all" /></label>`;

/** @param {{queue: Queue, network: Network, go: Go}} props */
export function QueueActions({ queue, network, go }) {
  const target = html`queue <b>${queue.name}</b> of <b>${placeOf(queue)}</b>`;
  const others = network.queues.filter((q) => q !== queue && q.router === queue.router && q.broker === queue.broker && !q.site);

  /** @param {FormData} form */
  async function purge(form) {
    const { purged } = await manageQueue(queue, "PURGE", countOf(form));
    return `Purged ${plural(purged, "message")}.`;
  }
  /** @param {FormData} form */
  async function move(form) {
    const { moved } = await manageQueue(queue, "MOVE", { to: form.get("to"), ...countOf(form) });
    return `Moved ${plural(moved, "message")} to ${form.get("to")}.`;
  }
  /** @param {FormData} form */
  async function replay(form) {
    const { replayed, skipped, reason } = await manageQueue(queue, "REPLAY", { origin: form.get("origin") || undefined, ...countOf(form) });
    return `Replayed ${plural(replayed, "message")}.${skipped ? ` Skipped ${plural(skipped, "message")}: ${reason}` : ""}`;
  }
  /** @param {FormData} form */
  async function remove(form) {
    await manageQueue(queue, "DELETE", { ifEmpty: form.has("ifEmpty"), ifUnused: form.has("ifUnused") });
    go({ page: "queues" });
  }

  return html`<h3>Actions</h3><div class="actions">
    ${!queue.site && html`
      <${Action} label="Move" confirm="Move messages" work=${move} disabled=${!others.length}>
        <p>Move messages from ${target} to another queue of that broker.</p>
        <label>Destination <select name="to" required><option value="">Choose a queue</option>${others.map((q) => html`<option key=${q.name} value=${q.name}>${q.name}</option>`)}</select></label>
        <${CountField} />
      <//>
      <${Action} label="Replay" confirm="Replay dead letters" work=${replay}>
        <p>Return the dead letters in ${target} to the queues that they came from.</p>
        <label>Only those from this queue <input name="origin" placeholder="any" /></label>
        <${CountField} />
      <//>
      <${Action} label="Purge" confirm="Purge messages" danger work=${purge}>
        <p>Permanently delete messages from ${target}. It has ${plural(queue.messages, "message")}.</p>
        <${CountField} />
      <//>`}
    ${!queue.topic && queue.site !== "log" && html`
      <${Action} label="Delete" confirm="Delete the queue" danger work=${remove}>
        <p>Permanently delete ${target}, with its ${plural(queue.messages, "message")}. It has ${plural(queue.consumers, "consumer")}.</p>
        <label><input type="checkbox" name="ifEmpty" /> Only if it is empty</label>
        <label><input type="checkbox" name="ifUnused" /> Only if it has no consumers</label>
      <//>
      <button onclick=${() => go({ page: "configure", router: queue.router, type: "queue", entity: identityOf(queue) })}>Edit settings</button>`}
  </div>`;
}
