// The form field of one attribute. A field holds exactly the text that the user has typed; that text becomes a value only when it is sent.

import { html } from "htm/preact";

/**
 * @typedef {{name: string, type: string, enum?: string[], default?: unknown, required?: boolean, create?: boolean, update?: boolean,
 *   secret?: boolean, url?: boolean, description: string}} Attribute formItem in schema.go
 */

/** @param {unknown} value */
export function textOf(value) {
  if (value == null) return "";
  if (typeof value === "boolean") return value ? "yes" : "no";
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

/** A boolean is no check box, because an unset attribute may mean neither yes nor no. @param {Attribute} attribute */
const choicesOf = (attribute) => (attribute.type === "boolean" ? ["yes", "no"] : attribute.enum);

/** The text of an untouched field. An unset attribute has none, unless a choice is required. @param {Attribute} attribute @param {unknown} value */
export const initialTextOf = (attribute, value) => textOf(attribute.required && choicesOf(attribute) ? (value ?? attribute.default) : value);

/** The label of the choice that leaves an attribute unset. @param {Attribute} attribute */
function unsetLabelOf(attribute) {
  if (attribute.required) return "";
  return attribute.default == null ? "default" : `default (${textOf(attribute.default)})`;
}

/**
 * Returns the value to send for a field's text. That of an empty field is null, which unsets the attribute. The router parses numbers.
 * @param {Attribute} attribute
 * @param {string} typed
 */
export function valueOf({ type, secret }, typed) {
  const text = secret ? typed : typed.trim();
  if (text === "") return null;
  if (type === "boolean") return text === "yes";
  const isGrouped = type === "integer" && /^[1-9]\d{0,2}(,\d{3})+$/.test(text); // as the console writes numbers
  return isGrouped ? text.replaceAll(",", "") : text;
}

/** The asterisks that the router shows for a URL's password or query (RedactURL in safetext), or what an edit has left of them. */
const MASK = /\*{7}|:\*+@|\?\*/;

/** Returns why a field's text must not be sent, or "". @param {Attribute} attribute @param {string} text */
export const refusalOf = ({ name, url }, text) => (url && MASK.test(text) ? `The asterisks in ${name} only hide a password or query. Type the real one in their place.` : "");

/** @param {{attribute: Attribute, text: string, change: (text: string) => void, refusal: string}} props */
export function Field({ attribute, text, change, refusal }) {
  const { name, type } = attribute;
  const id = "field-" + name;
  const choices = choicesOf(attribute);
  const marks = { id, name, "aria-invalid": !!refusal, "aria-describedby": id + "-help" };
  const editable = { ...marks, required: attribute.required, value: text, oninput: (/** @type {{currentTarget: HTMLInputElement}} */ e) => change(e.currentTarget.value) };
  let input;
  if (choices) {
    input = html`<select ...${editable}><option value="">${unsetLabelOf(attribute)}</option>${
      [...new Set([...choices, text])].filter(Boolean).map((tag) => html`<option>${tag}</option>`)}</select>`;
  } else {
    input = html`<input ...${editable} inputmode=${type === "integer" ? "numeric" : "text"} type=${attribute.secret ? "password" : "text"} placeholder=${textOf(attribute.default)} />`;
  }
  return html`<div class=${`field ${refusal ? "refused" : ""} ${choices ? "enum" : type}`}><label for=${id}>${name}</label>${input}
    ${refusal && html`<p class="error" role="alert">${refusal}</p>`}<p class="help" id=${id + "-help"}>${attribute.description}</p></div>`;
}
