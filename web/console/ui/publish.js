// Publishes and consumes single messages as the logged-in user, under the same policy as that user's applications.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import * as api from "./api.js";
import { Verdict } from "./parts.js";
import { Action, messageOf } from "./widgets.js";

/** @typedef {{state: import("./model.js").Health, text: string}} Outcome */

const TEXT_FIELDS = { subject: "Subject", messageId: "Message ID", correlationId: "Correlation ID", replyTo: "Reply to", contentType: "Content type", groupId: "Group ID" };
const PROPERTY_TYPES = ["string", "int", "long", "double", "boolean"];

/**
 * Converts the form to a request for api/send.
 * @param {string} address
 * @param {FormData} form
 */
function draftOf(address, form) {
  /** @param {string} name */
  const number = (name) => (form.get(name) ? Number(form.get(name)) : undefined);
  const [types, values] = [form.getAll("propertyType"), form.getAll("propertyValue")];
  return {
    address,
    ...Object.fromEntries(Object.keys(TEXT_FIELDS).map((name) => [name, form.get(name)])),
    body: form.get("body"),
    binary: form.has("binary"),
    durable: form.has("durable"),
    priority: number("priority"),
    ttl: number("ttl"),
    properties: form.getAll("propertyName").map((name, i) => ({ name, type: types[i], value: values[i] })),
  };
}

/** @param {{address: string, router: string, destination?: string, durable?: boolean}} props */
export function Publisher({ address, router, destination, durable }) {
  const [outcome, setOutcome] = useState(/** @type {Outcome | null} */ (null));
  const [busy, setBusy] = useState(false);
  const [rows, setRows] = useState(/** @type {number[]} */ ([])); // keys of the application properties

  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  async function submit(event) {
    event.preventDefault();
    setOutcome(null);
    setBusy(true);
    try {
      const sent = await api.send(draftOf(address, new FormData(event.currentTarget)));
      const text = `The message was ${sent.outcome} after ${sent.milliseconds} ms${sent.reason ? `: ${sent.reason}` : "."}`;
      setOutcome({ state: sent.outcome === "accepted" ? "good" : "bad", text });
    } catch (error) {
      setOutcome({ state: "bad", text: messageOf(error) });
    }
    setBusy(false);
  }

  return html`<form class="publish" onsubmit=${submit}>
    <p class="quiet">The message is sent ${address && `to ${address} `}through router ${router}. ${destination}</p>
    <label>Body <textarea name="body" rows="3"></textarea></label>
    <p class="actions"><label><input type="checkbox" name="durable" defaultChecked=${durable} /> Durable</label>
      <label title="Send the body as a data section of UTF-8 bytes instead of a string value"><input type="checkbox" name="binary" /> Send as bytes</label></p>
    <details><summary>Header and properties</summary><div class="fields">
      ${Object.entries(TEXT_FIELDS).map(([name, title]) => html`<label>${title} <input name=${name} /></label>`)}
      <label>Priority <input name="priority" type="number" min="0" max="255" placeholder="4" /></label>
      <label>TTL in milliseconds <input name="ttl" type="number" min="1" max="4294967295" placeholder="none" /></label>
    </div></details>
    ${rows.map((key) => html`<div class="property" key=${key}>
      <input name="propertyName" aria-label="property name" placeholder="name" required />
      <select name="propertyType" aria-label="property type">${PROPERTY_TYPES.map((type) => html`<option>${type}</option>`)}</select>
      <input name="propertyValue" aria-label="property value" placeholder="value" />
      <button type="button" aria-label="remove the property" onclick=${() => setRows(rows.filter((k) => k !== key))}>×</button></div>`)}
    <p class="actions"><button class="primary" disabled=${busy || !address}>Publish message</button>
      <button type="button" onclick=${() => setRows([...rows, (rows.at(-1) ?? 0) + 1])}>Add application property</button></p>
    ${outcome && html`<${Verdict} state=${outcome.state}><span role="status">${outcome.text}</span><//>`}
  </form>`;
}

/** @param {{address: string, router: string}} props */
function Consumer({ address, router }) {
  const [result, setResult] = useState(/** @type {Outcome & {body?: string} | null} */ (null));
  // The dialog closes at once, so that the user can publish while the receiver waits.
  async function consume() {
    setResult({ state: "busy", text: "Waiting for a message…" });
    api.receive({ address }).then(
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
  const [address, setAddress] = useState(given ?? "");
  return html`<div class="test"><h3>Test message</h3>
    ${!given && html`<label>Address <input name="address" value=${address} oninput=${(/** @type {{currentTarget: HTMLInputElement}} */ e) => setAddress(e.currentTarget.value)} /></label>`}
    <${Publisher} address=${address} router=${router} />
    <${Consumer} key=${address} address=${address} router=${router} /></div>`;
}
