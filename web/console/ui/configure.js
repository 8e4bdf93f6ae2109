// What is configured at a router, to look at and to change. Lists and forms are made from the router's own schema.

import { html } from "htm/preact";
import { useEffect, useState } from "preact/hooks";
import * as api from "./api.js";
import { EntityForm } from "./entity-form.js";
import { textOf } from "./field.js";
import { Panel, RouterChoice, Table, Verdict } from "./parts.js";
import { currentRoute } from "./route.js";
import { useAnswer } from "./store.js";

let schema; // the same for all: a router that lacks a type or an attribute says so itself

export function Configure({ store, at, go }) {
  const router = at.router ?? store.network.self;
  const type = at.type ?? "address";
  const [types, setTypes] = useState(schema);
  const [error, setError] = useState("");
  useEffect(() => void (types || api.schema().then((list) => setTypes((schema = list)), (refusal) => setError(refusal.message))), []);
  const shape = types?.find((t) => t.name === type);
  if (!shape) return (error || types) && html`<section><${Verdict} state="bad">${error || `There is no entity type ${type}.`}<//></section>`;
  return html`<${Entities} types=${types} shape=${shape} router=${router} store=${store} at=${at} go=${go} />`;
}

function Entities({ types, shape, router, store, at, go }) {
  const { network, session } = store;
  const type = shape.name;
  const [changes, setChanges] = useState(0);
  const [rows, error] = useAnswer(() => api.manage({ router, operation: "QUERY", type: shape.longName }), [router, type, changes]);
  // The list may be cut short or out of date, so the form reads its entity itself.
  const [entity, entityError] = useAnswer(
    async () => (at.entity ? api.manage({ router, operation: "READ", type: shape.longName, identity: at.entity }) : at.entity === "" && {}), [router, type, at.entity]);
  const close = () => go({ ...at, entity: undefined });
  function done() {
    setChanges((n) => n + 1);
    if (currentRoute().page !== "configure" || currentRoute().entity !== at.entity) return; // the user has moved on while waiting
    if (tab && at.entity === "") go({ page: tab });
    else close();
  }
  const mayCreate = session.mayChange && shape.operations.includes("CREATE");
  const tab = (type === "queue" || type === "topic") && type + "s"; // a new one may be at another router, such as a cluster's leader
  const columns = columnsOf(shape, rows ?? []);
  return html`<section class="configure ${at.entity != null ? "split wide" : ""}"><div>
    <h2>Configuration of <${RouterChoice} network=${network} router=${router} choose=${(router) => go({ page: "configure", type, router })} /></h2>
    <nav class="types">${types.map(({ name }) => html`<button class=${name === type ? "on" : ""} aria-pressed=${name === type} onclick=${() => go({ page: "configure", router, type: name })}>${name}</button>`)}</nav>
    <p class="quiet">${shape.description}</p>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    ${entityError && !error && html`<${Verdict} state="bad">Cannot read ${type} ${at.entity}: ${entityError}<//>`}
    ${rows && html`<${Table} rows=${rows} filter=${at.filter} rowKey=${(r) => r.identity} sort=${{ name: "name" }} columns=${columns} chosen=${at.entity}
      choose=${(r) => go({ ...at, page: "configure", router, type, entity: r.identity })} empty=${tab ? `This router hosts no ${tab}.` : `No ${type} entities are configured.`} />`}
    ${rows?.length === api.MAX_ROWS && html`<p class="quiet">Showing only the first ${api.MAX_ROWS} entities. <code>qdmanage query</code> lists all.</p>`}
    ${tab && html`<p><a href=${"#" + tab}>Show the ${tab} of the whole network</a></p>`}
    ${mayCreate && html`<p><button class="primary" onclick=${() => go({ ...at, router, type, entity: "" })}>New ${type}</button></p>`}</div>
    ${entity && html`<${Panel} of=${"entity " + at.entity}><${EntityForm} key=${`${router} ${type} ${at.entity}`} shape=${shape} entity=${entity} store=${store} router=${router}
      done=${done} cancel=${close} /><//>`}
  </section>`;
}

/** The columns in which rows differ say the most. */
function columnsOf(shape, rows) {
  const said = shape.attributes.filter((a) => a.name !== "name" && rows.some((r) => r[a.name] != null && r[a.name] !== a.default)).map((a) => a.name);
  return ["name", ...said.slice(0, 8)].map((name) => ({ name, title: name, value: (r) => textOf(r[name] ?? (name === "name" ? r.identity : "")) }));
}
