// Shows the messages in a queue without consuming them.

import { html } from "htm/preact";
import { useEffect, useState } from "preact/hooks";
import { duration, octets } from "./format.js";
import { placeOf } from "./model.js";
import { Facts, Verdict } from "./parts.js";
import { manageQueue } from "./queue-actions.js";
import { messageOf } from "./widgets.js";

const PAGE_SIZE = 20;

/** @typedef {{position: number, size: number, ageSeconds: number, body?: string, error?: string} & Record<string, unknown>} Message a row of BROWSE */

/** Titles of the fields of a message. A field that is not listed appears under its own name. */
const TITLES = new Map(Object.entries({
  messageId: "Message ID",
  correlationId: "Correlation ID",
  subject: "Subject",
  replyTo: "Reply to",
  contentType: "Content type",
  groupId: "Group ID",
  durable: "Durable",
  priority: "Priority",
  deliveryCount: "Delivery count",
  applicationProperties: "Application properties",
  deliveryTime: "Scheduled for",
  deadLetterQueue: "Dead-lettered from",
  deadLetterReason: "Dead-letter reason",
  deadLetterDescription: "Dead-letter description",
  deadLetterTime: "Dead-lettered at",
  deadLetterAttempts: "Failed deliveries",
}));

/** @param {unknown} value @returns {value is Record<string, unknown>} */
const isMap = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** @param {unknown} value */
const textOf = (value) => (typeof value === "string" && value !== "" ? value : JSON.stringify(value));

/** @param {{queue: import("./model.js").Queue}} props */
export function Browser({ queue }) {
  // The first position of each page up to the current one. A new array reloads the page.
  const [starts, setStarts] = useState(/** @type {number[]} */ ([]));
  const [page, setPage] = useState(/** @type {{messages?: Message[], error?: string}} */ ({}));
  useEffect(() => {
    let current = true;
    setPage({});
    // One extra message shows whether there is a next page.
    manageQueue(queue, "BROWSE", { from: starts.at(-1), count: PAGE_SIZE + 1 }).then(
      (messages) => current && setPage({ messages }),
      (error) => current && setPage({ error: messageOf(error) }),
    );
    return () => void (current = false);
  }, [starts]);
  const { messages, error } = page;
  const next = messages?.[PAGE_SIZE];
  return html`<div class="browser">
    <div class="title"><p class="quiet">The waiting messages of ${placeOf(queue)}. Browsing does not consume them.</p>
      <span class="actions"><button onclick=${() => setStarts([...starts])}>Refresh</button>
        <button disabled=${!starts.length} onclick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
        <button disabled=${!next} onclick=${() => next && setStarts([...starts, next.position])}>Next</button></span></div>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    ${messages?.length === 0 && html`<p class="quiet empty">No messages are waiting.</p>`}
    ${messages?.slice(0, PAGE_SIZE).map((m) => html`<${BrowsedMessage} key=${m.position} message=${m} />`)}
  </div>`;
}

/** @param {{message: Message}} props */
function BrowsedMessage({ message }) {
  const { position, size, ageSeconds, body, error, ...rest } = message;
  const fields = Object.entries(rest).map(([name, value]) => ({ title: TITLES.get(name) ?? name, value }));
  return html`<details class="message">
    <summary><b>#${position}</b><span class="preview">${body?.slice(0, 200)}</span><span class="quiet">${octets(size)}, ${duration(ageSeconds)} old</span></summary>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    <${Facts} of=${fields.filter((f) => !isMap(f.value)).map((f) => [f.title, textOf(f.value)])} />
    ${fields.map(({ title, value }) => isMap(value) && html`<h4>${title}</h4><${Facts} of=${Object.entries(value).map(([name, v]) => [name, textOf(v)])} />`)}
    ${body != null && html`<h4>Body</h4><pre>${body}</pre>`}
  </details>`;
}
