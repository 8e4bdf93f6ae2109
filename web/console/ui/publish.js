// Publishes and consumes single messages as the logged-in user, under the same policy as that user's applications.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import * as api from "./api.js";
import { Fold } from "./fold.js";
import { useKept } from "./kept.js";
import { Verdict } from "./parts.js";
import { attempt } from "./unanswered.js";
import { Action, messageOf } from "./widgets.js";

/** @typedef {{state: import("./model.js").Health, text: string}} Outcome */

const TEXT_FIELDS = { subject: "Subject", messageId: "Message ID", correlationId: "Correlation ID", replyTo: "Reply to", contentType: "Content type", groupId: "Group ID" };
const PROPERTY_TYPES = ["string", "int", "long", "double", "boolean"];

/**
 * @typedef {{name: string, type: string, value: string}} Property
 * @typedef {{fields: Record<string, string>, durable?: boolean, binary?: boolean, properties: Property[]}} Draft the form, as it was typed
 * @typedef {{currentTarget: HTMLInputElement}} Input
 */

/** @type {Draft} */
const EMPTY = { fields: {}, properties: [] };

/**
 * Converts a draft to a request for api/send.
 * @param {string} address
 * @param {Draft} draft
 */
function requestOf(address, { fields: { priority, ttl, ...texts }, ...rest }) {
  return { address, ...texts, ...rest, priority: priority ? Number(priority) : undefined, ttl: ttl ? Number(ttl) : undefined };
}

/** @param {{id: string, address: string, router: string, destination?: string, durable?: boolean, disabled?: boolean}} props the draft is kept under id */
export function Publisher({ id, address, router, destination, durable, disabled }) {
  const [outcome, setOutcome] = useState(/** @type {Outcome | null} */ (null));
  const [busy, setBusy] = useState(false);
  const [kept, setDraft] = useKept("message for " + id, EMPTY);
  const draft = { durable, ...kept };
  /** @param {string} name */
  const text = (name) => ({ name, value: draft.fields[name] ?? "",
    oninput: (/** @type {Input} */ e) => setDraft((d) => ({ ...d, fields: { ...d.fields, [name]: e.currentTarget.value } })) });
  /** @param {"durable" | "binary"} name */
  const box = (name) => ({ name, type: "checkbox", checked: !!draft[name], onchange: (/** @type {Input} */ e) => setDraft((d) => ({ ...d, [name]: e.currentTarget.checked })) });
  /** @param {(properties: Property[]) => Property[]} change */
  const setProperties = (change) => setDraft((d) => ({ ...d, properties: change(d.properties) }));
  /** @param {number} row @param {keyof Property} part */
  const property = (row, part) => ({ value: draft.properties[row][part],
    oninput: (/** @type {Input} */ e) => setProperties((all) => all.map((p, i) => (i === row ? { ...p, [part]: e.currentTarget.value } : p))) });

  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    setOutcome(null);
    setBusy(true);
    try {
      const sent = await attempt(`Publish a message to ${address}.`, () => api.send(requestOf(address, draft)));
      const text = `The message was ${sent.outcome} after ${sent.milliseconds} ms${sent.reason ? `: ${sent.reason}` : "."}`;
      setOutcome({ state: sent.outcome === "accepted" ? "good" : "bad", text });
    } catch (error) {
      setOutcome({ state: "bad", text: messageOf(error) });
    }
    setBusy(false);
  }

  return html`<form class="publish" onsubmit=${submit}>
    <p class="quiet">The message is sent ${address && `to ${address} `}through router ${router}. ${destination}</p>
    <label>Body <textarea ...${text("body")} rows="3"></textarea></label>
    <p class="actions"><label><input ...${box("durable")} /> Durable</label>
      <label title="Send the body as a data section of UTF-8 bytes instead of a string value"><input ...${box("binary")} /> Send as bytes</label></p>
    <${Fold} id="header" summary="Header and properties" hasText=${Object.entries(draft.fields).some(([name, value]) => name !== "body" && value)}><div class="fields">
      ${Object.entries(TEXT_FIELDS).map(([name, title]) => html`<label>${title} <input ...${text(name)} /></label>`)}
      <label>Priority <input ...${text("priority")} type="number" min="0" max="255" placeholder="4" /></label>
      <label>TTL in milliseconds <input ...${text("ttl")} type="number" min="1" max="4294967295" placeholder="none" /></label>
    </div><//>
    ${draft.properties.map((_, row) => html`<div class="property">
      <input name="propertyName" ...${property(row, "name")} aria-label="property name" placeholder="name" required />
      <select name="propertyType" ...${property(row, "type")} aria-label="property type">${PROPERTY_TYPES.map((type) => html`<option>${type}</option>`)}</select>
      <input name="propertyValue" ...${property(row, "value")} aria-label="property value" placeholder="value" />
      <button type="button" aria-label="remove the property" onclick=${() => setProperties((all) => all.filter((_, i) => i !== row))}>×</button></div>`)}
    <p class="actions"><button class="primary" disabled=${busy || disabled || !address}>Publish message</button>
      <button type="button" onclick=${() => setProperties((all) => [...all, { name: "", type: "string", value: "" }])}>Add application property</button>
      ${kept !== EMPTY && html`<button type="button" onclick=${() => setDraft(null)}>Clear</button>`}</p>
    ${outcome && html`<${Verdict} state=${outcome.state}><span role="status">${outcome.text}</span><//>`}
  </form>`;
}

/** @param {{address: string, router: string}} props */
function Consumer({ address, router }) {
  const [result, setResult] = useState(/** @type {Outcome & {body?: string} | null} */ (null));
  // The dialog closes at once, so that the user can publish while the receiver waits.
  async function consume() {
    setResult({ state: "busy", text: "Waiting for a message…" });
    attempt(`Consume one message from ${address}.`, () => api.receive({ address })).then(
      (message) => setResult(message ? { state: "good", text: "Consumed one message.", body: message.body } : { state: "busy", text: "No message arrived within five seconds." }),
      (error) => setResult({ state: "bad", text: messageOf(error) }),
    );
  }
  return html`<div class="actions"><${Action} label="Consume one message" confirm="Consume and remove it" danger work=${consume} disabled=${!address}>
      <p>Take one real message from <b>${address}</b> through <b>router ${router}</b> and accept it. No application will receive that message.</p>
      <p>To see the messages in a queue without removing them, use the queue's page.</p>
    <//></div>
    ${result && html`<${Verdict} state=${result.state}>${result.text}<//>`}
    ${result?.body != null && html`<pre>${result.body}</pre>`}`;
}

/** Tests any address. Without one, it asks for it. @param {{address?: string, router: string}} props */
export function TestMessage({ address: given, router }) {
  const [typed, setTyped] = useKept("test address", "");
  const address = given ?? typed.trim();
  return html`<div class="test"><h3>Test message</h3>
    ${!given && html`<label>Address <input name="address" value=${typed} oninput=${(/** @type {Input} */ e) => setTyped(e.currentTarget.value)} /></label>`}
    <${Publisher} id=${"address " + (given ?? "")} address=${address} router=${router} />
    <${Consumer} key=${address} address=${address} router=${router} /></div>`;
}
