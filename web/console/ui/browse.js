// Shows the messages in a queue without consuming them.

import { html } from "htm/preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { byteSize, clock, duration } from "./format.js";
import { placeOf } from "./model.js";
import { Facts, Verdict } from "./parts.js";
import { manageQueue, MessageActions } from "./queue-actions.js";
import { amend, useKeptInStep } from "./route.js";
import { messageOf } from "./widgets.js";

const PAGE_SIZE = 20;

/** @typedef {{position: number, fingerprint?: string, size: number, ageSeconds: number, body?: string, error?: string} & Record<string, unknown>} Message a row of BROWSE */

/** Titles of the fields of a message. A field that is not listed appears under its own name. */
const TITLES = new Map(Object.entries({
  fingerprint: "Fingerprint",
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

/**
 * The list is read again whenever the number in changes does.
 * @param {{queue: import("./model.js").Queue, network: import("./model.js").Network, at: import("./model.js").Route, changes: number}} props
 */
export function Browser({ queue, network, at, changes }) {
  const selector = at.selector ?? "";
  const [typed, setTyped] = useKeptInStep("selector", selector);
  const [report, setReport] = useState("");
  const status = useRef(/** @type {HTMLElement | null} */ (null));
  const starts = at.from?.split(",") ?? []; // the first position of each page up to the current one
  /** @param {(string | number)[]} positions */
  const setStarts = (positions) => amend({ from: positions.join(",") });
  const [refreshes, setRefreshes] = useState(0);
  const refresh = () => setRefreshes((n) => n + 1);
  const [page, setPage] = useState(/** @type {{messages?: Message[], time?: number, error?: string}} */ ({}));
  useEffect(() => setPage({}), [selector, at.from]); // a refresh keeps the messages that are open
  useEffect(() => {
    let current = true;
    // One extra message shows whether there is a next page.
    manageQueue(queue, "BROWSE", { selector: selector || undefined, from: starts.length ? Number(starts.at(-1)) : undefined, count: PAGE_SIZE + 1 }).then(
      (messages) => current && (messages.length || !starts.length ? setPage({ messages, time: Date.now() }) : setStarts(starts.slice(0, -1))), // a later page may have become empty
      (error) => current && setPage({ error: messageOf(error) }),
    );
    return () => void (current = false);
  }, [selector, at.from, refreshes, changes]);
  useEffect(() => { // "No messages are waiting" must not outlast an arrival
    if (!selector && page.messages?.length === 0 && queue.messages > 0) refresh();
  }, [network.time]);
  /** @param {SubmitEvent} event */
  function search(event) {
    event.preventDefault();
    amend({ selector: typed.trim(), from: "" });
    setReport("");
    refresh();
  }
  useEffect(() => void (report && status.current?.focus()), [report]); // the message that had the focus is gone
  /** @param {string} text */
  function done(text) {
    setReport(text);
    refresh();
  }
  const { messages, time, error } = page;
  const next = messages?.[PAGE_SIZE];
  return html`<div class="browser">
    <div class="title"><p class="quiet">The waiting messages of ${placeOf(queue)}${time && `, as of ${clock(time)}`}. Browsing does not consume them.</p>
      <span class="actions"><button onclick=${refresh}>Refresh</button>
        <button disabled=${!starts.length} onclick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
        <button disabled=${!next} onclick=${() => next && setStarts([...starts, next.position])}>Next</button></span></div>
    <form class="selector" onsubmit=${search}><input name="browseSelector" aria-label="JMS selector" placeholder="JMS selector, such as region = 'eu'" value=${typed}
      oninput=${(/** @type {{currentTarget: HTMLInputElement}} */ e) => setTyped(e.currentTarget.value)} /><button>Search</button></form>
    ${report && html`<p ref=${status} class="report" role="status" tabindex="-1">${report}</p>`}
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    ${messages?.length === 0 && html`<p class="quiet empty">${selector ? "No waiting message matches the selector." : "No messages are waiting."}</p>`}
    ${messages?.slice(0, PAGE_SIZE).map((m) => html`<${BrowsedMessage} key=${m.position} message=${m}>
      ${m.fingerprint && !queue.site && html`<${MessageActions} queue=${queue} network=${network} position=${m.position} fingerprint=${m.fingerprint} origin=${m.deadLetterQueue} done=${done} />`}
    <//>`)}
  </div>`;
}

/** @param {{message: Message, children: import("preact").ComponentChildren}} props */
function BrowsedMessage({ message, children }) {
  const { position, size, ageSeconds, body, error, ...rest } = message;
  const fields = Object.entries(rest).map(([name, value]) => ({ title: TITLES.get(name) ?? name, value }));
  return html`<details class="message">
    <summary><b>#${position}</b><span class="preview">${body?.slice(0, 200)}</span><span class="quiet">${byteSize(size)}, ${duration(ageSeconds)} old</span></summary>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    <${Facts} of=${fields.filter((f) => !isMap(f.value)).map((f) => [f.title, textOf(f.value)])} />
    ${fields.map(({ title, value }) => isMap(value) && html`<h4>${title}</h4><${Facts} of=${Object.entries(value).map(([name, v]) => [name, textOf(v)])} />`)}
    ${body != null && html`<h4>Body</h4><pre>${body}</pre>`}
    ${children}
  </details>`;
}
