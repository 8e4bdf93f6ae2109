// The pages about the whole network: its problems, its diagram, refusals and logs.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import * as api from "./api.js";
import { isApplication } from "./clients.js";
import { Few } from "./fold.js";
import { byteSize, clock, count, duration, rate } from "./format.js";
import { asFarAsChecked } from "./health.js";
import { LostPanel } from "./lost.js";
import { plural } from "./model.js";
import { Neighbours } from "./neighbours.js";
import { Chart, Facts, Panel, RouterChoice, Verdict } from "./parts.js";
import { ProblemList } from "./problems.js";
import { Rollout, sharedFileOf } from "./rollout.js";
import { sum, useAnswer } from "./store.js";
import { Topology } from "./topology.js";

function Summary({ store, go }) {
  const { network, history } = store;
  return html`<h2>${network.routers.length === 1 ? `Router ${network.routers[0].id}` : `${count(network.routers.length)} routers`}${network.lost && `, ${count(network.lost.length)} lost`}</h2>
    <${Chart} key="network" history=${history.get("network")} />
    <${Facts} of=${[["Unsettled messages", count(sum(network.addresses, "unsettled"))]]} />
    <${Rollout} routers=${network.routers} lost=${[...network.lost ?? [], ...network.absent ?? []]} />
    ${network.searching && html`<p class="quiet">Still looking for routers.</p>`}
    <h3>Busiest addresses</h3>
    <ol class="busiest">${network.addresses.filter((a) => a.rateIn + a.rateOut > 0).sort((a, b) => b.rateIn + b.rateOut - a.rateIn - a.rateOut).slice(0, 6)
      .map((a) => html`<li><button class="plain" onclick=${() => go({ page: "addresses", address: a.name })}>${a.name}</button> <span>${rate(Math.max(a.rateIn, a.rateOut))}/s</span></li>`)}</ol>
    ${!network.addresses.some((a) => a.rateIn + a.rateOut > 0) && html`<p class="quiet">${network.rated ? asFarAsChecked("There is no traffic.", store) : "Measuring the traffic…"}</p>`}`;
}

export const Problems = ({ store, at, go }) => html`<section class="split">
  <${ProblemList} network=${store.network} filter=${at.filter} />
  <aside><${Summary} store=${store} go=${go} /></aside>
</section>`;

function RouterPanel({ router, network, history, go }) {
  const clients = network.clients.filter((c) => c.router === router.id && isApplication(c));
  const near = network.hops.filter((h) => h.from === router.id || h.to === router.id);
  return html`<h2>${router.id}</h2>
    ${router.error && html`<${Verdict} state="bad">${router.error}<//>`}
    ${router.sharedError && html`<${Verdict} state=${router.sharedSerial ? "busy" : "bad"}>${router.sharedError}<//>`}
    <${Chart} key=${router.id} history=${history.get("router " + router.id)} />
    <${Facts} of=${[
      ["Last updated", router.age > 3 ? `${duration(router.age)} ago` : null],
      ["Mode", router.mode],
      ["Version", router.version],
      ["Shared file", sharedFileOf(router)],
      ["Uptime", duration(router.uptime)],
      [router.dispatch ? "Virtual memory" : "Memory", byteSize(router.memory)], // Qpid Dispatch does not report its resident size
      ["Connections", count(router.connections)],
      ["Links", count(router.links)],
      ["Addresses", count(router.addresses)],
      ["Unsettled over 10 s", router.stuck ? count(router.stuck) : null],
      ["Senders without credit", router.blocked ? count(router.blocked) : null],
      ["Neighbours", near.length ? html`<${Few} id="neighbours" items=${near.map((h) => (h.from === router.id ? h.to : h.from)).sort()} most=${8} />` : null],
    ]} />
    <p><button onclick=${() => go({ page: "clients", router: router.id })}>${network.clientsLeftOut > 0 ? "Clients" : plural(clients.length, "client")}</button>
    ${" "}<button onclick=${() => go({ page: "configure", router: router.id })}>Configure</button></p>
    <${Neighbours} traffic=${router.traffic} />`;
}

export function Network({ store, at, go }) {
  const { network, history } = store;
  const router = network.routers.find((r) => r.id === at.router);
  const lost = network.lost?.find((r) => r.id === at.router);
  return html`<section class="split">
    <${Topology} id="network" network=${network} selected=${at.router} select=${(s) => (s.embedded ? go({ page: "queues", router: s.router }) : s.clients ? go({ page: "clients", router: s.router }) : go({ page: "network", router: s.router === at.router ? undefined : s.router }))} />
    <${Panel} of=${(router ?? lost)?.id}>${lost ? html`<${LostPanel} key=${lost.id} router=${lost} store=${store} />` : router
      ? html`<${RouterPanel} router=${router} network=${network} history=${history} go=${go} />`
      : html`<${Summary} store=${store} go=${go} />`}
    <//>
  </section>`;
}

/** What was refused or has failed, the newest first. */
export function Refused({ store, at, Table }) {
  const { failures, failuresLeftOut, routers } = store.network;
  const dispatch = routers.filter((r) => r.dispatch);
  return html`<section><h2>Refusals and failures</h2>
    <${Table} rows=${failures} filter=${at.filter} rowKey=${(f) => `${f.time} ${f.router} ${f.what} ${f.reason} ${f.host}`} sort=${{ name: "time", down: true }}
      empty=${asFarAsChecked(`No recent refusals or failures${dispatch.length ? " were reported" : ""}.`, store)} columns=${[
        { name: "time", title: "Last seen", value: (f) => f.time, show: (f) => clock(f.time) },
        { name: "count", title: "Count", number: true, value: (f) => f.count },
        { name: "router", title: "Router", value: (f) => f.router },
        { name: "what", title: "Event", value: (f) => f.what },
        { name: "reason", title: "Reason", prose: true, value: (f) => f.reason },
        { name: "who", title: "Client", value: (f) => [f.user, f.container, f.host].filter(Boolean).join(", ") },
        { name: "where", title: "Location", value: (f) => [f.address, f.where].filter(Boolean).join(", ") },
      ]} />
    ${failuresLeftOut > 0 && html`<p class="quiet">${count(failuresLeftOut)} older entries are not shown.</p>`}
    ${dispatch.length > 0 && html`<p class="quiet">${dispatch.length > 1 ? `${count(dispatch.length)} routers run` : `Router ${dispatch[0].id} runs`} Qpid Dispatch, which does not report them. See the log.</p>`}</section>`;
}

/** The latest lines of a router's log (MG 4.11). */
export function Log({ store: { network }, at, go, Table }) {
  const router = at.router ?? network.self;
  return html`<section><h2>Log of <${RouterChoice} network=${network} router=${router} choose=${(router) => go({ ...at, router })} /></h2>
    <${LogLines} key=${router} router=${router} filter=${at.filter} Table=${Table} /></section>`;
}

function LogLines({ router, filter, Table }) {
  const [reads, setReads] = useState(0);
  const [lines, error] = useAnswer(() => api.manage({ router, operation: "GET-LOG" }), [reads]);
  return html`<p><button onclick=${() => setReads(reads + 1)}>Refresh</button></p>
    ${error && html`<${Verdict} state="bad">${error}<//>`}
    ${lines && html`<${Table} rows=${lines.map(([module, level, text, , , time], n) => ({ module, level, text, time, n }))} filter=${filter} rowKey=${(l) => l.n}
      sort=${{ name: "time", down: true }} empty="The log is empty." columns=${[
        { name: "time", title: "Time", value: (l) => l.n, show: (l) => clock(l.time * 1000) },
        { name: "module", title: "Module", value: (l) => l.module },
        { name: "level", title: "Level", value: (l) => l.level },
        { name: "text", title: "Message", prose: true, value: (l) => l.text },
      ]} />`}`;
}
