// The operations that change a queue. Each names the queue's router and broker, and asks first.

import { html } from "htm/preact";
import * as api from "./api.js";
import { DeleteAction } from "./delete.js";
import { placeOf, plural } from "./model.js";
import { listRoute } from "./route.js";
import { Action, consentOf } from "./widgets.js";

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

/** The arguments that narrow an operation; without them it takes all messages. @param {FormData} form */
const selectionOf = (form) => ({ selector: form.get("selector") || undefined, count: form.get("count") ? Number(form.get("count")) : undefined });

/** @param {number | undefined} dropped the messages that a ring or last-value queue has dropped to take others */
const describeDropped = (dropped) => (dropped ? ` That has dropped ${plural(dropped, "message")}.` : "");

/** @param {{selector: string}} props the search that the page shows */
const SelectionFields = ({ selector }) => html`<label>Only those that match this JMS selector <input name="selector" placeholder="all" defaultValue=${selector} /></label>
  <label>Number of messages, oldest first <input name="count" type="number" min="1" step="1" placeholder="all" /></label>`;

/** The queues that a queue's messages can be moved to. @param {Queue} queue @param {Network} network */
const destinationsOf = (queue, network) => network.queues.filter((q) => q !== queue && q.router === queue.router && q.broker === queue.broker && !q.site);

/** @param {{queues: Queue[]}} props */
const DestinationField = ({ queues }) => html`<label>Destination <select name="to" required><option value="">Choose a queue</option>
  ${queues.map((q) => html`<option key=${q.name} value=${q.name}>${q.name}</option>`)}</select></label>`;

/**
 * The actions on one browsed message. The fingerprint keeps them from another message that has its position by now.
 * @param {{queue: Queue, network: Network, position: number | string, fingerprint: string, origin?: unknown, done: (report: string) => void}} props
 */
export function MessageActions({ queue, network, position, fingerprint, origin, done }) {
  const target = html`message <b>#${position}</b> of queue <b>${queue.name}</b> of <b>${placeOf(queue)}</b>`;
  const others = destinationsOf(queue, network);
  /** @param {string} operation @param {string} report @param {Record<string, unknown>} [more] */
  const run = (operation, report, more) => manageQueue(queue, operation, { position, fingerprint, ...more }).then((reply) => done(report + describeDropped(reply.dropped)));
  return html`<div class="actions">
    ${origin && html`<${Action} label="Replay message" confirm="Replay the message" disabled=${queue.lost} work=${(/** @type {FormData} */ form) => run("REPLAY", `Replayed message #${position}.`, consentOf(form))}>
      <p>Return ${target} to queue <b>${origin}</b>.</p>
    <//>`}
    <${Action} label="Move message" confirm="Move the message" disabled=${queue.lost || !others.length}
      work=${(/** @type {FormData} */ form) => run("MOVE", `Moved message #${position} to ${form.get("to")}.`, { to: form.get("to"), ...consentOf(form) })}>
      <p>Move ${target} to another queue of that broker.</p>
      <${DestinationField} queues=${others} />
    <//>
    <${Action} label="Delete message" confirm="Delete the message" disabled=${queue.lost} danger work=${() => run("PURGE", `Deleted message #${position}.`)}>
      <p>Permanently delete ${target}.</p>
    <//>
  </div>`;
}

/**
 * The actions stay while the queue's router is lost, so that an open dialog can show its outcome.
 * @param {{queue: Queue, network: Network, selector: string, changed: () => void, go: Go}} props selector is the search that the page shows
 */
export function QueueActions({ queue, network, selector, changed, go }) {
  /** An operation that fails may have removed messages too. @param {string} operation @param {Record<string, unknown>} attributes */
  const run = (operation, attributes) => manageQueue(queue, operation, attributes).finally(changed);
  const target = html`queue <b>${queue.name}</b> of <b>${placeOf(queue)}</b>`;
  const others = destinationsOf(queue, network);

  /** @param {FormData} form */
  async function purge(form) {
    const { purged } = await run("PURGE", selectionOf(form));
    return `Purged ${plural(purged, "message")}.`;
  }
  /** @param {FormData} form */
  async function move(form) {
    const { moved, dropped } = await run("MOVE", { to: form.get("to"), ...selectionOf(form), ...consentOf(form) });
    return `Moved ${plural(moved, "message")} to ${form.get("to")}.${describeDropped(dropped)}`;
  }
  /** @param {FormData} form */
  async function replay(form) {
    const { replayed, skipped, reason, dropped } = await run("REPLAY", { origin: form.get("origin") || undefined, ...selectionOf(form), ...consentOf(form) });
    return `Replayed ${plural(replayed, "message")}.${describeDropped(dropped)}${skipped ? ` Skipped ${plural(skipped, "message")}: ${reason}` : ""}`;
  }

  return html`<h3>Actions</h3><div class="actions">
    ${!queue.site && html`
      <${Action} label="Move" confirm="Move messages" work=${move} disabled=${queue.lost || !others.length}>
        <p>Move messages from ${target} to another queue of that broker.</p>
        <${DestinationField} queues=${others} />
        <${SelectionFields} selector=${selector} />
      <//>
      <${Action} label="Replay" confirm="Replay dead letters" work=${replay} disabled=${queue.lost}>
        <p>Return the dead letters in ${target} to the queues that they came from.</p>
        <label>Only those from this queue <input name="origin" placeholder="any" /></label>
        <${SelectionFields} selector=${selector} />
      <//>
      <${Action} label="Purge" confirm="Purge messages" danger work=${purge} disabled=${queue.lost}>
        <p>Permanently delete messages from ${target}.</p>
        <p>It has ${plural(queue.messages, "message")}.</p>
        <${SelectionFields} selector=${selector} />
      <//>`}
    ${!queue.topic && queue.site !== "log" && html`
      <${DeleteAction} target=${{ ...queue, type: "queue" }} network=${network} done=${() => go(listRoute("queues"))} disabled=${queue.lost} />
      <button disabled=${queue.lost} onclick=${() => go({ page: "configure", router: queue.router, type: "queue", entity: identityOf(queue) })}>Edit settings</button>`}
  </div>`;
}
