// Addresses and clients: who sends what to whom, and who holds it up.

import { html } from "htm/preact";
import { AnonymousSenders, ClientName, ClientTable, CutShort, useLinksOf } from "./address-clients.js";
import * as api from "./api.js";
import { clientKey, clientRoute, disconnect, isApplication } from "./clients.js";
import { Few } from "./fold.js";
import { count, duration, rate } from "./format.js";
import { addressHealth, asFarAsChecked, backlogOf, queuesOfAddress } from "./health.js";
import { hashOf } from "./model.js";
import { Chart, Facts, Panel, Table, Verdict } from "./parts.js";
import { Disagreement } from "./problems.js";
import { TestMessage } from "./publish.js";
import { listRoute } from "./route.js";
import { useStore } from "./store.js";
import { TapCard } from "./tap.js";
import { useTap } from "./tap-stream.js";
import { withVisibleEnds } from "./text.js";
import { Topology } from "./topology.js";
import { Action, usePolled } from "./widgets.js";

const distributionOf = (address) => (address.distribution !== "topic" && address.at.some((at) => at.queue) ? "queue" : address.distribution);

const perSecond = (name, title, value, help) => ({ name, title, value, show: (row) => rate(value(row)), number: true, help });
const amount = (name, title, value, help) => ({ name, title, value, show: (row) => count(value(row)), number: true, help });

export function Addresses({ store, at, go }) {
  const { network } = store;
  const address = network.addresses.find((a) => a.name === at.address);
  const tap = useTap(at.address); // held here, so that the tap continues while the address has no clients
  if (at.address && address) return html`<${Address} key=${address.name} address=${address} tap=${tap} store=${store} filter=${at.filter} go=${go} />`;
  return html`<section><h2>Addresses</h2>
    ${at.address && html`<${Verdict} state="busy">${asFarAsChecked(`Address ${at.address} has no senders or receivers.`, store)}<//>
      <${TapCard} tap=${tap} address=${at.address} store=${store} />`}
    <${Table} rows=${network.addresses} filter=${at.filter} rowKey=${(a) => a.name} sort=${{ name: "in", down: true }} choose=${(a) => go({ page: "addresses", address: a.name })}
      empty=${asFarAsChecked("No addresses are in use.", store)} columns=${[
        { name: "name", title: "Address", value: (a) => a.name },
        { name: "distribution", title: "Distribution", value: distributionOf },
        amount("senders", "Senders", (a) => a.senders),
        amount("receivers", "Receivers", (a) => a.receivers),
        perSecond("in", "In/s", (a) => a.rateIn, "messages per second from senders"),
        perSecond("out", "Out/s", (a) => a.rateOut, "messages per second to receivers"),
        amount("unsettled", "Unsettled", (a) => a.unsettled, "messages delivered to a receiver and not yet settled"),
        { name: "why", title: "Blocked reason", prose: true, value: (a) => a.why?.text ?? "" },
      ]} />
    <${TestMessage} router=${network.self} /></section>`;
}

/** The routers and hops ("A B") on the cheapest ways from the senders of an address to its receivers; of equal ways, that in use. */
function pathOf(address, anonymous, network) {
  const having = (what) => address.at.filter((r) => r[what]).map((r) => r.router);
  const [senders, receivers, passing] = [[...having("senders"), ...having("queue"), ...anonymous.map((l) => l.router)], [...having("receivers"), ...having("queue")], new Set(having("transit"))];
  const on = new Set([...senders, ...receivers]);
  const edges = new Set(network.routers.filter((r) => r.mode === "edge").map((r) => r.id));
  const near = new Map(network.routers.map((r) => [r.id, []]));
  for (const h of network.hops) near.get(h.from)?.push([h.to, h, h.rate]), near.get(h.to)?.push([h.from, h, h.back]);
  for (const start of senders) {
    const best = new Map([[start, { cost: 0 }]]);
    const open = [start];
    for (const from of open) {
      for (const [to, hop, used] of near.get(from) ?? []) {
        const cost = best.get(from).cost + (hop.spare ? Infinity : hop.cost) + (!used + !passing.has(from)) / 1e4;
        if (cost >= (best.get(to)?.cost ?? Infinity)) continue;
        best.set(to, { cost, from, hop });
        if (!edges.has(to)) open.push(to);
      }
    }
    for (const end of receivers) for (let step = best.get(end); step?.hop; step = best.get(step.from)) on.add(step.from).add(`${step.hop.from} ${step.hop.to}`);
  }
  return on;
}

/** Says what the total and the routers' counts cover. No router knows whether they are complete. */
function scopeOfCounts(network) {
  const scope = "Each router counts since its start, and may reset the counts of an unused address. Routers that have stopped are not included.";
  return network.routers.some((r) => r.dispatch) ? `${scope} For Qpid Dispatch, only the links that are attached now are counted.` : scope;
}

function Address({ address, tap, store, filter, go }) {
  const { network, history } = store;
  const { answer, error } = useLinksOf(address.name, network);
  const links = answer?.filter((l) => !l.embedded) ?? [];
  const anonymous = links.filter((l) => l.anonymous);
  const health = addressHealth(address, answer && links, store);
  const queues = queuesOfAddress(address.name, network);
  const waiting = links.filter((l) => l.why && l.direction === "in" && !l.anonymous).map((l) => html`<${ClientName} link=${l} network=${network} />`);
  const cause = clientRoute(network, address.why?.client);
  const table = (title, direction) => {
    const own = links.filter((l) => l.direction === direction && !l.anonymous);
    return own.length > 0 && html`<h3>${title}</h3><${ClientTable} id=${title.toLowerCase()} links=${own} network=${network} filter=${filter} />`;
  };
  return html`<section class="split address">
    <${Topology} id=${"address " + address.name} network=${network} path=${pathOf(address, anonymous, network)} select=${(s) => go({ page: "network", router: s.router })} />
    <${Panel} of=${address.name}>
      <p><button class="plain back" onclick=${() => go(listRoute("addresses"))}>‹ Addresses</button></p>
      <h2>${withVisibleEnds(address.name)}</h2>
      ${address.disagreement && html`<${Disagreement} problem=${address.disagreement} />`}
      ${(health.state !== "good" || !address.disagreement) && html`<${Verdict} state=${health.state}>${health.text}<//>`}
      ${cause && html`<p><button onclick=${() => go(cause)}>Show client</button></p>`}
      ${address.distribution === "topic" && html`<p><button onclick=${() => go({ page: "subscriptions", topic: address.name })}>Show subscriptions</button></p>`}
      ${network.queues.some((q) => q.name === address.name) && html`<p><button onclick=${() => go({ page: "queues", queue: address.name })}>Show queue</button></p>`}
      <${Chart} history=${history.get("address " + address.name)} />
      <${Facts} of=${[
        ["Distribution", distributionOf(address)],
        ["Senders", count(address.senders) + (anonymous.length ? `, and up to ${count(anonymous.length)} anonymous` : "")],
        ["Blocked senders", waiting.length ? html`<${Few} id="blocked" items=${waiting} most=${3} />` : null],
        ["Receivers", count(address.receivers)],
        ["Total sent", `at least ${count(address.total)}`],
        ["Waiting in queues", queues.length ? count(backlogOf(queues)) : null],
        ["Unsettled", count(address.unsettled)],
      ]} />
      <h3>Messages by router</h3>
      <${Table} id="routers" rows=${address.at.filter((r) => r.senders || r.receivers || r.in || r.out || anonymous.some((l) => l.router === r.router))} rowKey=${(r) => r.router} sort=${{ name: "router" }} empty="" columns=${[
        { name: "router", title: "Router", value: (r) => r.router },
        amount("in", "Sent", (r) => r.in, "messages from the senders at this router"),
        amount("out", "Delivered", (r) => r.out, "messages to the receivers at this router"),
      ]} />
      <p class="help">${scopeOfCounts(network)}</p>
      <${TestMessage} address=${address.name} router=${network.self} />
    <//>
    <div class="clients"><${TapCard} tap=${tap} address=${address.name} store=${store} />
      ${error && html`<${Verdict} state="bad">${error}<//>`}
      ${table("Senders", "in")}<${AnonymousSenders} links=${links} network=${network} filter=${filter} />${table("Receivers", "out")}
      <${CutShort} links=${answer ?? []} /></div>
  </section>`;
}

export function Clients({ store, at, go }) {
  const { network } = store;
  const client = network.clients.find((c) => clientKey(c) === at.client);
  return html`<section class=${client ? "split wide" : ""}><div>
    <h2>${at.router == null ? "Clients" : html`<a class="quiet" href="#clients">Clients</a> / router ${at.router}`}</h2>
    ${at.client != null && !client && html`<${Verdict} state="busy">${network.clientsLeftOut > 0 ? "The chosen client is not among the listed ones." : asFarAsChecked("The chosen client is no longer connected.", store)}<//>`}
    <${Table} rows=${network.clients.filter((c) => isApplication(c) && (at.router == null || c.router === at.router))} filter=${at.filter} rowKey=${clientKey} sort=${{ name: "stuck", down: true }} chosen=${at.client}
      choose=${(c) => go({ ...at, client: clientKey(c) === at.client ? undefined : clientKey(c) })} empty=${network.clientsLeftOut > 0 ? "" : asFarAsChecked("No clients are connected.", store)} columns=${[
        { name: "container", title: "Container", value: (c) => c.container },
        { name: "host", title: "Host", value: (c) => c.host },
        { name: "router", title: "Router", value: (c) => c.router },
        { name: "user", title: "User", value: (c) => c.user },
        { ...amount("stuck", "Unsettled over 10 s", (c) => c.stuck + c.unsettled / 1e6, "messages that the client has left unsettled for more than ten seconds"), show: (c) => count(c.stuck) },
        amount("unsettled", "Unsettled", (c) => c.unsettled, "messages that the client has received and not yet settled"),
        perSecond("in", "Sent/s", (c) => c.rateIn), perSecond("out", "Received/s", (c) => c.rateOut),
        ...(network.clients.some((c) => c.slowedBy) ? [{ name: "slowed", title: "Slowed by", prose: true, value: (c) => c.slowedBy ?? "" }] : []),
      ]} />
    ${network.clientsLeftOut > 0 && html`<p class="quiet">${count(network.clientsLeftOut)} more clients are not shown.</p>`}</div>
    ${client && html`<${Panel} of=${clientKey(client)}><${Client} key=${clientKey(client)} client=${client} mayChange=${store.session.mayChange} /><//>`}
  </section>`;
}

/** The links of one client, or of all. */
function LinkTable({ client, filter }) {
  const store = useStore();
  const { answer: links, error } = usePolled(() => api.links(client ? { router: client.router, connection: client.id } : {}), store.network.time);
  if (!links) return error && html`<${Verdict} state="bad">${error}<//>`;
  const whose = client ? [] : [
    { name: "client", title: "Client", value: (l) => l.client, show: (l) => html`<${ClientName} link=${l} network=${store.network} />` },
    { name: "router", title: "Router", value: (l) => l.router },
  ];
  return html`<${Table} id=${client && "links"} rows=${links} filter=${filter} rowKey=${(l) => `${l.router} ${l.id}`} sort=${{ name: "why", down: true }} empty=${client ? "The client has no links." : asFarAsChecked("There are no links.", store)} columns=${[
    { name: "address", title: "Address", value: (l) => l.address, show: (l) => (l.address ? html`<a href=${hashOf({ page: "addresses", address: l.address })}>${withVisibleEnds(l.address)}</a>` : "any") },
    ...whose,
    { name: "direction", title: "Direction", value: (l) => (l.direction === "in" ? "sends" : "receives") },
    ...(client ? [] : [perSecond("rate", "Messages/s", (l) => l.rate), amount("count", "Deliveries", (l) => l.count)]),
    amount("credit", "Credit", (l) => l.credit), amount("unsettled", "Unsettled", (l) => l.unsettled),
    { name: "why", title: "Blocked reason", prose: true, value: (l) => l.why ?? "" },
  ]} />
  <${CutShort} links=${links} />`;
}

export const Links = ({ at }) => html`<section class="links"><h2>Links</h2><${LinkTable} filter=${at.filter} /></section>`;

function Client({ client, mayChange }) {
  return html`<h2>${client.container || client.host}</h2>
    <${Facts} of=${[
      ["Host", client.host], ["Router", client.router], ["User", client.user], ["Security", client.security || "none"], ["Role", client.role],
      ["Connected for", duration(client.uptime)], ["Last message", client.idle == null ? "none yet" : `${duration(client.idle)} ago`], ["Product", client.product],
      ["Slowed by", client.slowedBy], ["Token expires in", client.tokenLeft == null ? null : duration(client.tokenLeft)],
    ]} />
    <h3>Links</h3>
    <${LinkTable} client=${client} />
    ${mayChange && html`<div class="actions"><${Action} label="Close connection" confirm="Disconnect the client" danger work=${() => disconnect(client)}>
      <p>Close the connection of <b>${client.container}</b> from ${client.host} to <b>router ${client.router}</b>.</p><//></div>`}`;
}
