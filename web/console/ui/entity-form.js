// The form that creates, shows or changes one configuration entity.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import * as api from "./api.js";
import { DeleteAction } from "./delete.js";
import { Field, initialTextOf, refusalOf, textOf, valueOf } from "./field.js";
import { changeIfSame } from "./identity.js";
import { brokerLabel, placeOf } from "./model.js";
import { Verdict } from "./parts.js";
import { useKeptInStep } from "./route.js";
import { attempt } from "./unanswered.js";
import { Action, consentOf, isLoss, messageOf, Refused, tickOnEnter } from "./widgets.js";

/** @import { Attribute } from "./field.js" */
/** @import { Network, Store } from "./model.js" */

/**
 * @typedef {{name: string, longName: string, operations: string[], attributes: Attribute[]}} Shape an entity type (schema.go)
 * @typedef {Record<string, string>} Texts what the user has typed, by attribute
 */

/** The attributes that a long form shows at first. */
const USUAL = new Set(["name", "host", "port", "role", "prefix", "pattern", "distribution", "address", "direction", "connection", "containerId", "durable", "maxCount", "deadLetterAddress"]);

/** Returns the attribute that the router's refusal is about. @param {string} text @param {string[]} names */
const blamed = (text, names) => names.filter((name) => new RegExp(`(^|[^\\w])${name}($|[^\\w])`).test(text)).sort((a, b) => b.length - a.length)[0];

/** The router refuses a number in the words of Dispatch, which are Python's. @param {string} text */
const inPlainWords = (text) => text.replace(/^.*invalid literal for int\(\) with base 10: (.*) for attribute '(\w+)'/, "$2 must be a whole number, not $1");

/**
 * Returns the queues or topics of other brokers, of which a new one would be a shard.
 * @param {Network} network
 * @param {{type: string, name: string, router: string, broker?: string}} created
 */
function shardsOf(network, { type, name, router, broker }) {
  const clusters = (network.clusters ?? []).filter((c) => c.members.some((m) => m.router === router)).map((c) => c.key);
  /** @param {import("./model.js").Queue} q */
  const isOwn = (q) => (q.router === router || clusters.includes(q.cluster ?? "")) && (!broker || q.broker === broker);
  return ({ queue: network.queues, topic: network.topics }[type] ?? []).filter((q) => q.name === name && !q.site && !isOwn(q));
}

/** @param {{shape: Shape, entity: Record<string, any>, store: Store, router: string, done: () => void, cancel: () => void}} props a new entity is {} */
export function EntityForm({ shape, entity, store: { network, session }, router, done, cancel }) {
  const type = shape.longName;
  const fresh = entity.identity == null;
  const [draft, setDraft] = useKeptInStep("form", /** @type {Texts} */ ({}));
  const [secrets, setSecrets] = useState(/** @type {Texts} */ ({})); // never in the browser's storage
  const [all, setAll] = useKeptInStep("all settings", false);
  const [refusal, setRefusal] = useState("");
  const [warning, setWarning] = useState("");
  const [busy, setBusy] = useState(false);
  const typed = { ...draft, ...secrets };
  const holdsMessages = ["queue", "topic", "subscription"].includes(shape.name);
  /** @param {Attribute} a */
  const initial = (a) => (fresh && holdsMessages && a.name === "name" ? (session.space ?? "") : initialTextOf(a, entity[a.name]));
  const mayEdit = session.mayChange && shape.operations.includes(fresh ? "CREATE" : "UPDATE");
  const asked = shape.attributes.filter((a) => mayEdit && (fresh ? a.create : a.update)).sort((a, b) => Number(b.name === "name") - Number(a.name === "name"));
  const common = asked.filter((a) => all || asked.length <= 8 || a.required || a.name in typed || USUAL.has(a.name));
  const changed = asked.filter((a) => a.name in typed && typed[a.name] !== initial(a));
  const values = Object.fromEntries(changed.map((a) => [a.name, valueOf(a, typed[a.name])]));
  const names = asked.map((a) => a.name);
  const guilty = refusal && !isLoss(refusal) && blamed(refusal, names);
  const shards = fresh ? shardsOf(network, { type: shape.name, name: String(values.name), router, broker: typed.broker?.trim() }) : [];

  function finish() {
    setDraft(null);
    done();
  }
  /** The attributes that only CREATE sets tell the entity from another. @param {string} operation @param {Record<string, unknown>} [attributes] */
  function changeEntity(operation, attributes) {
    const fixed = shape.attributes.filter((a) => a.name === "name" || (a.create && !a.update));
    return changeIfSame({ router, type, identity: entity.identity, operation, attributes }, Object.fromEntries(fixed.map((a) => [a.name, entity[a.name]])),
      `Nothing was changed, because this ${shape.name} has been replaced by another. Reload the page.`);
  }
  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  async function save(event) {
    event.preventDefault();
    const invalid = changed.map((a) => refusalOf(a, typed[a.name])).find(Boolean);
    if (invalid) return setRefusal(invalid);
    const { name, ...attributes } = Object.fromEntries(Object.entries(values).filter(([, value]) => value != null));
    const consent = consentOf(new FormData(event.currentTarget));
    const send = () => (fresh ? api.manage({ router, type, operation: "CREATE", name, attributes }) : changeEntity("UPDATE", { ...values, ...consent }));
    setRefusal("");
    setBusy(true);
    try {
      const reply = await attempt(`${fresh ? "Create" : "Change"} ${shape.name} ${name ?? entity.name ?? ""} at router ${router}.`, send);
      if (reply?.warning) setWarning(reply.warning);
      else finish();
    } catch (error) {
      setRefusal(inPlainWords(messageOf(error)));
      const bad = blamed(messageOf(error), names);
      if (bad && !common.some((a) => a.name === bad)) setAll(true);
    }
    setBusy(false);
  }
  /** @param {Attribute} a @param {string} text */
  function change(a, text) {
    if (isLoss(refusal) || guilty === a.name) setRefusal(""); // a consent is for the values that were refused
    (a.secret || a.url ? setSecrets : setDraft)((texts) => ({ ...texts, [a.name]: text }));
  }
  const mayDelete = !fresh && session.mayChange && shape.operations.includes("DELETE");
  const remove = () => changeEntity("DELETE").then(finish);
  const place = `${entity.broker ? `${brokerLabel(entity.broker)} on ` : ""}router ${router}`;
  if (warning) {
    return html`<h2>${values.name ?? entity.name}</h2>
      <${Verdict} state="busy"><span role="alert">The ${shape.name} was ${fresh ? "created" : "saved"}, but ${warning}.</span><//>
      <div class="actions"><button class="primary" onclick=${finish}>Continue</button></div>`;
  }
  return html`<form onsubmit=${save} onkeypress=${tickOnEnter}>
    <h2>${fresh ? `New ${shape.name}` : (entity.name ?? entity.identity)}</h2>
    <p class="quiet">${place}</p>
    ${session.space && mayEdit && html`<p>The names of your queues, topics and addresses must start with <b>${session.space}</b>.</p>`}
    ${common.map((a) => html`<${Field} key=${a.name} attribute=${a} text=${typed[a.name] ?? initial(a)} refusal=${guilty === a.name ? refusal : ""}
      change=${(/** @type {string} */ text) => change(a, text)} />`)}
    ${common.length < asked.length && html`<p><button type="button" class="plain" onclick=${() => setAll(true)}>${asked.length - common.length} more settings</button></p>`}
    ${shards.length > 0 && html`<div key=${"shard " + values.name}>
      <${Verdict} state="busy">A ${shape.name} named ${values.name} exists at ${shards.map(placeOf).join(" and ")}. Another one would be a shard of it, and take a part of its messages.<//>
      <label><input type="checkbox" name="shard" required /> Create another shard</label></div>`}
    ${refusal && !guilty && html`<${Refused} text=${refusal} />`}
    <div class="actions">${asked.length > 0 && html`<button class="primary" disabled=${busy || !changed.length}>${fresh ? "Create" : "Save"}</button> `}<button type="button" onclick=${cancel}>Close</button>
    ${mayDelete && holdsMessages && html`<${DeleteAction} target=${{ type: shape.name, name: entity.name, broker: entity.broker, router }} network=${network} done=${finish} />`}
    ${mayDelete && !holdsMessages && html`<${Action} label="Delete" confirm=${`Delete the ${shape.name}`} danger work=${remove}>
      <p>Delete ${shape.name} <b>${entity.name ?? entity.identity}</b> from <b>${place}</b>.</p><//>`}</div>
    ${!fresh && html`<dl>${shape.attributes.filter((a) => !common.includes(a) && textOf(entity[a.name])).map((a) => html`<dt title=${a.description}>${a.name}</dt><dd>${textOf(entity[a.name])}</dd>`)}</dl>`}
  </form>`;
}
