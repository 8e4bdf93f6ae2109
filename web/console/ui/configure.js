// What is configured at a router, to look at and to change. Lists and forms are made from the router's own schema.

import { html } from "htm/preact";
import { useEffect, useState } from "preact/hooks";
import * as api from "./api.js";
import { DeleteAction } from "./delete.js";
import { brokerLabel } from "./model.js";
import { Panel, RouterChoice, Table, Verdict } from "./parts.js";
import { Action, consentOf, isLoss, Refused, tickOnEnter } from "./widgets.js";

const MAX_ROWS = 2000; // maxRows in manage.go

let schema; // the same for all: a router that lacks a type or an attribute says so itself

export function Configure({ store, at, go }) {
  const { network, session } = store;
  const router = at.router ?? network.self;
  const [types, setTypes] = useState(schema);
  const [rows, setRows] = useState(null);
  const [error, setError] = useState("");
  const type = at.type ?? "address";
  const shape = types?.find((t) => t.name === type);
  const show = (refusal) => setError(refusal.message);
  const load = () => api.manage({ router, operation: "QUERY", type: shape.longName }).then((list) => (setRows(list), setError("")), show);
  useEffect(() => void (types || api.schema().then((list) => setTypes((schema = list)), show)), []);
  useEffect(() => void (setRows(null), shape && load()), [router, type, !shape]);
  if (!shape) return error && html`<section><${Verdict} state="bad">${error}<//></section>`;

  const mayCreate = session.mayChange && shape.operations.includes("CREATE");
  const entity = at.entity === "" ? {} : rows?.find((r) => r.identity === at.entity);
  const tab = (type === "queue" || type === "topic") && type + "s"; // a new one may be at another router, such as a cluster's leader
  const columns = columnsOf(shape, rows ?? []);
  return html`<section class="configure ${entity ? "split wide" : ""}"><div>
    <h2>Configuration of <${RouterChoice} network=${network} router=${router} choose=${(router) => go({ page: "configure", type, router })} /></h2>
    <nav class="types">${types.map(({ name }) => html`<button class=${name === type ? "on" : ""} aria-pressed=${name === type} onclick=${() => go({ page: "configure", router, type: name })}>${name}</button>`)}</nav>
    <p class="quiet">${shape.description}</p>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    ${rows && html`<${Table} rows=${rows} filter=${at.filter} rowKey=${(r) => r.identity} sort=${{ name: "name" }} columns=${columns} chosen=${at.entity}
      choose=${(r) => go({ ...at, page: "configure", router, type, entity: r.identity })} empty=${tab ? `This router hosts no ${tab}.` : `No ${type} entities are configured.`} />`}
    ${rows?.length === MAX_ROWS && html`<p class="quiet">Showing only the first ${MAX_ROWS} entities. <code>qdmanage query</code> lists all.</p>`}
    ${tab && html`<p><a href=${"#" + tab}>Show the ${tab} of the whole network</a></p>`}
    ${mayCreate && html`<p><button class="primary" onclick=${() => go({ ...at, router, type, entity: "" })}>New ${type}</button></p>`}</div>
    ${entity && html`<${Panel} of=${"entity " + at.entity}><${Form} key=${`${router} ${type} ${at.entity}`} shape=${shape} entity=${entity} network=${network} router=${router} mayChange=${session.mayChange}
      done=${() => (load(), go(tab && at.entity === "" ? { page: tab } : { ...at, entity: undefined }))} cancel=${() => go({ ...at, entity: undefined })} /><//>`}
  </section>`;
}

/** The columns in which rows differ say the most. */
function columnsOf(shape, rows) {
  const said = shape.attributes.filter((a) => a.name !== "name" && rows.some((r) => r[a.name] != null && r[a.name] !== a.default)).map((a) => a.name);
  return ["name", ...said.slice(0, 8)].map((name) => ({ name, title: name, value: (r) => textOf(r[name] ?? (name === "name" ? r.identity : "")) }));
}

const textOf = (value) => (value != null && typeof value === "object" ? JSON.stringify(value) : typeof value === "boolean" ? (value ? "yes" : "no") : value);

/** Which attribute the router's refusal is about, so that its field can be marked. */
const blamed = (text, names) => names.filter((name) => new RegExp(`(^|[^\\w])${name}($|[^\\w])`).test(text)).sort((a, b) => b.length - a.length)[0];

function Form({ shape, entity, network, router, mayChange, done, cancel }) {
  const type = shape.longName;
  const fresh = entity.identity == null;
  const [values, setValues] = useState({});
  const [refusal, setRefusal] = useState("");
  const [warning, setWarning] = useState("");
  const [all, setAll] = useState(false);
  const open = (a) => mayChange && (fresh ? a.create : a.update) && shape.operations.includes(fresh ? "CREATE" : "UPDATE");
  const asked = shape.attributes.filter(open).sort((a, b) => (b.name === "name") - (a.name === "name"));
  const common = asked.filter((a) => all || asked.length <= 8 || a.required || a.name in values || USUAL.has(a.name));
  const names = shape.attributes.map((a) => a.name);
  const guilty = refusal && !isLoss(refusal) && blamed(refusal, names);
  const changed = Object.keys(values).length > 0;

  async function save(e) {
    e.preventDefault();
    const consent = consentOf(new FormData(e.currentTarget));
    setRefusal("");
    const { name, ...attributes } = values;
    try {
      const reply = await api.manage({ router, type, operation: fresh ? "CREATE" : "UPDATE", name: fresh ? name : undefined, identity: entity.identity, attributes: fresh ? attributes : { ...values, ...consent } });
      if (reply?.warning) setWarning(reply.warning);
      else done();
    } catch (r) {
      setRefusal(r.message);
      const bad = blamed(r.message, names);
      if (bad && !common.some((a) => a.name === bad)) setAll(true);
    }
  }
  function change(name, value) {
    if (isLoss(refusal)) setRefusal(""); // a consent is for the values that were refused
    setValues((v) => (value === undefined ? without(v, name) : { ...v, [name]: value }));
  }
  const mayDelete = !fresh && mayChange && shape.operations.includes("DELETE");
  const holdsMessages = ["queue", "topic", "subscription"].includes(shape.name);
  const remove = () => api.manage({ router, type, operation: "DELETE", identity: entity.identity }).then(done);
  const place = `${entity.broker ? `${brokerLabel(entity.broker)} on ` : ""}router ${router}`;
  if (warning) {
    return html`<h2>${values.name ?? entity.name}</h2>
      <${Verdict} state="busy"><span role="alert">The ${shape.name} was ${fresh ? "created" : "saved"}, but ${warning}.</span><//>
      <div class="actions"><button class="primary" onclick=${done}>Continue</button></div>`;
  }
  return html`<form onsubmit=${save} onkeypress=${tickOnEnter}>
    <h2>${fresh ? `New ${shape.name}` : (entity.name ?? entity.identity)}</h2>
    <p class="quiet">${place}</p>
    ${common.map((a) => html`<${Field} key=${a.name} attribute=${a} value=${a.name in values ? values[a.name] : entity[a.name]} refusal=${guilty === a.name ? refusal : ""}
      change=${(value) => change(a.name, value)} />`)}
    ${common.length < asked.length && html`<p><button type="button" class="plain" onclick=${() => setAll(true)}>${asked.length - common.length} more settings</button></p>`}
    ${refusal && !guilty && html`<${Refused} text=${refusal} />`}
    <div class="actions">${asked.length > 0 && html`<button class="primary" disabled=${!changed}>${fresh ? "Create" : "Save"}</button> `}<button type="button" onclick=${cancel}>Close</button>
    ${mayDelete && holdsMessages && html`<${DeleteAction} target=${{ type: shape.name, name: entity.name, broker: entity.broker, router }} network=${network} done=${done} />`}
    ${mayDelete && !holdsMessages && html`<${Action} label="Delete" confirm=${`Delete the ${shape.name}`} danger work=${remove}>
      <p>Delete ${shape.name} <b>${entity.name ?? entity.identity}</b> from <b>${place}</b>.</p><//>`}</div>
    ${!fresh && html`<dl>${shape.attributes.filter((a) => !common.includes(a) && entity[a.name] != null && entity[a.name] !== "").map((a) => html`<dt title=${a.description}>${a.name}</dt><dd>${String(textOf(entity[a.name]))}</dd>`)}</dl>`}
  </form>`;
}

const USUAL = new Set(["name", "host", "port", "role", "prefix", "pattern", "distribution", "address", "direction", "connection", "containerId", "durable", "maxCount", "deadLetterAddress"]);

function without(map, name) {
  const { [name]: _, ...rest } = map;
  return rest;
}

function Field({ attribute, value, change, refusal }) {
  const { name, type } = attribute;
  const id = "field-" + name;
  const given = value ?? attribute.default;
  const marks = { id, name, "aria-invalid": !!refusal, "aria-describedby": id + "-help", required: attribute.required };
  let input;
  if (type === "enum") {
    input = html`<select ...${marks} value=${given ?? ""} onchange=${(e) => change(e.target.value || undefined)}>${given == null && html`<option value=""></option>`}${attribute.enum.map((tag) => html`<option>${tag}</option>`)}</select>`;
  } else if (name === "durable") { // its default depends on the broker
    input = html`<select ...${marks} value=${textOf(value) ?? ""} onchange=${(e) => change(e.target.value ? e.target.value === "yes" : undefined)}><option value="">default</option><option>yes</option><option>no</option></select>`;
  } else if (type === "boolean") {
    input = html`<input ...${marks} required=${false} type="checkbox" checked=${given === true} onchange=${(e) => change(e.target.checked)} />`;
  } else {
    // The router judges a number: it has the better words.
    input = html`<input ...${marks} inputmode=${type === "integer" ? "numeric" : "text"} type=${attribute.secret ? "password" : "text"} value=${textOf(value) ?? ""}
      placeholder=${attribute.default ?? ""} oninput=${(e) => change(e.target.value === "" ? undefined : e.target.value)} />`;
  }
  return html`<div class=${`field ${refusal ? "refused" : ""} ${name === "durable" ? "enum" : type}`}><label for=${id}>${name}</label>${input}
    ${refusal && html`<p class="error" role="alert">${refusal}</p>`}<p class="help" id=${id + "-help"}>${attribute.description}</p></div>`;
}
