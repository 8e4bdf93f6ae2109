// Confirmation dialogs, status labels and table columns.

import { html } from "htm/preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { isUncertain } from "./api.js";
import { count, rate } from "./format.js";
import { Verdict } from "./parts.js";
import { useStepAndSearch } from "./route.js";
import { attempt, noteLateRefusal } from "./unanswered.js";

/** @import { ComponentChildren } from "preact" */

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** The end of a router's refusal of a request that would drop messages (howToConsent in management/consent.go). */
const HOW_TO_CONSENT = " To accept that loss, repeat the request with ifEmpty=no";

/** The argument by which a request consents to a loss of messages, if the user has ticked the box of Refused. @param {FormData} form */
export const consentOf = (form) => (form.has("consent") ? { ifEmpty: false } : {});

/** Whether a refusal is of a request that would drop messages. @param {string} text */
export const isLoss = (text) => text.endsWith(HOW_TO_CONSENT);

/**
 * Shows a refusal in a form. If the request would drop messages, it asks for the user's consent.
 * @param {{text: string}} props
 */
export function Refused({ text }) {
  if (!isLoss(text)) return html`<${Verdict} state="bad"><span role="alert">${text}</span><//>`;
  return html`<${Verdict} state="bad"><span role="alert">${text.slice(0, -HOW_TO_CONSENT.length)}</span><//>
    <label><input type="checkbox" name="consent" required /> Permanently delete these messages</label>`;
}

/** Makes Enter tick a check box. At that keypress event, a browser would submit the form instead. @param {KeyboardEvent} event */
export function tickOnEnter(event) {
  if (event.key === "Enter" && event.target instanceof HTMLInputElement && event.target.type === "checkbox") {
    event.preventDefault();
    event.stopPropagation(); // a dialog may be part of another form
    event.target.click();
  }
}

/**
 * @typedef {object} ActionProps
 * @property {string} label the text of the button, and the title of the dialog
 * @property {string} confirm the text of the button that confirms
 * @property {(form: FormData) => Promise<string | void>} work performs the action, and may return a report
 * @property {boolean} [danger] whether the action destroys something
 * @property {boolean} [disabled]
 * @property {ComponentChildren} children start with a paragraph that says what will happen and where; may have form fields
 */

/**
 * A button that asks before it acts. Give it a key that names its target, so that an open dialog closes if the target changes.
 * The dialog belongs to the history step and the search at which it opened: when either changes, it closes and drops what was typed.
 * @param {ActionProps} props
 */
export function Action(props) {
  const [report, setReport] = useState("");
  return html`<${DialogButton} key=${useStepAndSearch()} ...${props} setReport=${setReport} />
    ${report && html`<span class="report" role="status">${report}</span>`}`;
}

/** @param {ActionProps & {setReport: (report: string) => void}} props */
function DialogButton({ setReport, ...props }) {
  const [open, setOpen] = useState(false);
  const typed = useRef(/** @type {FormData | null} */ (null));
  /** @param {string | void} result */
  function finish(result) {
    setReport(result || "");
    setOpen(false);
  }
  return html`${open && html`<${Confirmation} ...${props} typed=${typed} finish=${finish} />`}
    <button type="button" class=${props.danger ? "danger" : ""} disabled=${props.disabled} onclick=${() => setOpen(true)}>${props.label}…</button>`;
}

/**
 * After an action was cut off, the dialog does not offer it again: the user first has to close it and check. typed then has the fields for its next opening.
 * @param {ActionProps & {typed: {current: FormData | null}, finish: (report: string | void) => void}} props
 */
function Confirmation({ label, confirm, work, danger, disabled, children, typed, finish }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [state, setState] = useState(/** @type {"asking" | "busy" | "cut off"} */ ("asking"));
  const busy = state === "busy";
  const [error, setError] = useState("");
  useEffect(() => {
    for (const field of dialog.current?.querySelectorAll("input, select") ?? []) {
      if (!typed.current || !(field instanceof HTMLInputElement || field instanceof HTMLSelectElement)) continue;
      if (field instanceof HTMLInputElement && field.type === "checkbox") field.checked = typed.current.has(field.name);
      else field.value = String(typed.current.get(field.name));
    }
    typed.current = null;
    dialog.current?.showModal();
  }, []);
  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  async function submit(event) {
    event.preventDefault();
    event.stopPropagation(); // the button may be part of another form
    const form = new FormData(event.currentTarget);
    const description = event.currentTarget.querySelector("p")?.innerText ?? label;
    setState("busy");
    setError("");
    try {
      finish(await attempt(description, () => work(form)));
    } catch (refusal) {
      if (!dialog.current) { // the user has gone back while waiting
        if (!isUncertain(refusal)) noteLateRefusal(description, messageOf(refusal));
        return;
      }
      if (isUncertain(refusal)) typed.current = form;
      setError(messageOf(refusal));
      setState(isUncertain(refusal) ? "cut off" : "asking");
    }
  }
  /** Closing the dialog would not stop the action, and would hide its error. @param {Event} event */
  const keepWhileBusy = (event) => busy && event.preventDefault();
  /** A consent is for the request that was refused, so it ends when another field changes. @param {Event & {target: HTMLInputElement}} event */
  const forgetRefusal = (event) => state === "asking" && event.target.name !== "consent" && setError("");
  return html`<dialog ref=${dialog} class="confirm" aria-label=${label} oncancel=${keepWhileBusy} onclose=${() => finish()}>
    <form onsubmit=${submit} oninput=${forgetRefusal} onkeypress=${tickOnEnter}>
    <h2>${label}</h2>
    ${children}
    ${error && html`<${Refused} text=${error} />`}
    <p class="actions"><button type="button" autofocus=${danger} disabled=${busy} onclick=${() => dialog.current?.close()}>${state === "cut off" ? "Close" : "Cancel"}</button>
      <button class=${danger ? "danger solid" : "primary"} disabled=${disabled || state !== "asking"}>${confirm}</button></p>
  </form></dialog>`;
}

/** @param {{state: import("./model.js").Health, children: ComponentChildren}} props */
export const Status = ({ state, children }) => html`<span class=${`status ${state}`}>${children}</span>`;

/**
 * Repeats a request whenever tick changes, with at most one in flight. Returns the latest answer and the latest error.
 * @template T
 * @param {() => Promise<T>} ask
 * @param {unknown} tick
 * @returns {{answer?: T, error?: string}}
 */
export function usePolled(ask, tick) {
  const [result, setResult] = useState(/** @type {{answer?: T, error?: string}} */ ({}));
  const waiting = useRef(false);
  useEffect(() => {
    if (waiting.current) return;
    waiting.current = true;
    ask()
      .then((answer) => setResult({ answer }), (error) => setResult((last) => ({ ...last, error: messageOf(error) })))
      .finally(() => (waiting.current = false));
  }, [tick]);
  return result;
}

/**
 * @template Row
 * @typedef {object} Column a column of Table
 * @property {string} name
 * @property {string} title
 * @property {(row: Row) => unknown} value what the column is sorted and filtered by
 * @property {(row: Row) => ComponentChildren} [show]
 * @property {boolean} [number]
 * @property {boolean} [prose]
 * @property {string} [help]
 */

/**
 * @template Row
 * @param {string} title
 * @param {(row: Row) => unknown} value
 * @param {(row: Row) => ComponentChildren} [show]
 * @returns {Column<Row>}
 */
export const textColumn = (title, value, show) => ({ name: title, title, value, show });

/**
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | undefined} value
 * @param {(n: number | undefined) => string} [format]
 * @returns {Column<Row>}
 */
export const numberColumn = (title, value, format = count) => ({ name: title, title, value, show: (row) => format(value(row)), number: true });

/**
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number} value
 * @returns {Column<Row>}
 */
export const rateColumn = (title, value) => numberColumn(title, value, rate);
