// Addresses, clients and queues: who sends what to whom, and who holds it up.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import * as api from "./api.js";
import { count, duration, octets, rate } from "./format.js";
import { Chart, Doing, Facts, Panel, Table, Verdict } from "./parts.js";
import { sum, useAnswer, useStore } from "./store.js";
import { Topology } from "./topology.js";

const perSecond = (name, title, value, help) => ({ name, title, value, show: (row) => rate(value(row)), number: true, help });
const amount = (name, title, value, help) => ({ name, title, value, show: (row) => count(value(row)), number: true, help });

export function Addresses({ store, at, go }) {
  const { network } = store;
  const address = network.addresses.find((a) => a.name === at.address);
  if (at.address && address) return html`<${Address} key=${address.name} address=${address} store=${store} go=${go} />`;
  return html`<section><h2>Addresses</h2>
    ${at.address && html`<${Verdict} state="busy">Address ${at.address} has no senders or receivers.<//>`}
    <${Table} rows=${network.addresses} filter=${at.filter} rowKey=${(a) => a.name} sort=${{ name: "in", down: true }} choose=${(a) => go({ page: "addresses", address: a.name })}
      empty="No addresses are in use." columns=${[
        { name: "name", title: "Address", value: (a) => a.name },
        { name: "distribution", title: "Distribution", value: (a) => a.distribution },
        amount("senders", "Senders", (a) => a.senders),
        amount("receivers", "Receivers", (a) => a.receivers),
        perSecond("in", "In/s", (a) => a.rateIn, "messages per second from senders"),
        perSecond("out", "Out/s", (a) => a.rateOut, "messages per second to receivers"),
        amount("unsettled", "Unsettled", (a) => a.unsettled, "messages delivered to a receiver and not yet settled"),
        { name: "why", title: "Blocked reason", prose: true, value: (a) => a.why?.text ?? "" },
      ]} />
    <${TestMessage} /></section>`;
}

/** The routers and hops ("A B") on the cheapest ways from the senders of an address to its receivers; of equal ways, that in use. */
function pathOf(address, network) {
  const having = (what) => address.at.filter((r) => r[what]).map((r) => r.router);
  const [senders, receivers, passing] = [having("senders"), having("receivers"), new Set(having("transit"))];
  const on = new Set([...senders, ...receivers]);
  const edges = new Set(network.routers.filter((r) => r.mode === "edge").map((r) => r.id));
  const near = new Map(network.routers.map((r) => [r.id, []]));
  for (const h of network.hops) near.get(h.from)?.push([h.to, h, h.rate]), near.get(h.to)?.push([h.from, h, h.back]);
  for (const start of senders) {
    const best = new Map([[start, { cost: 0 }]]);
    const open = [start];
    for (const from of open) {
      for (const [to, hop, used] of near.get(from)) {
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

function Address({ address, store, go }) {
  const { network, history } = store;
  const state = !address.why || address.why.code === "none" ? "good" : "busy";
  return html`<section class="split">
    <${Topology} network=${network} path=${pathOf(address, network)} select=${(s) => go({ page: "network", router: s.router })} />
    <${Panel} of=${address.name}>
      <p><button class="plain back" onclick=${() => go({ page: "addresses" })}>‹ Addresses</button></p>
      <h2>${address.name}</h2>
      <${Verdict} state=${state}>${address.why?.text ?? (address.rateOut > 0 ? "Messages are being delivered." : "No messages are waiting.")}<//>
      ${address.why?.client && html`<p><button onclick=${() => go({ page: "clients", client: address.why.client })}>Show client</button></p>`}
      <${Chart} history=${history.get("address " + address.name)} />
      <${Facts} of=${[
        ["Distribution", address.distribution],
        ["Senders", count(address.senders)],
        ["Receivers", count(address.receivers)],
        ["Total sent", count(address.total)],
        ["Unsettled", count(address.unsettled)],
      ]} />
      <h3>Messages by router</h3>
      <${Table} rows=${address.at.filter((r) => r.senders || r.receivers)} rowKey=${(r) => r.router} sort=${{ name: "router" }} empty="" columns=${[
        { name: "router", title: "Router", value: (r) => r.router },
        { name: "in", title: "From senders", number: true, value: (r) => r.in, show: (r) => (r.senders ? `${count(r.in)} from ${count(r.senders)}` : "") },
        { name: "out", title: "To receivers", number: true, value: (r) => r.out, show: (r) => (r.receivers ? `${count(r.out)} to ${count(r.receivers)}` : "") },
      ]} />
      <${TestMessage} address=${address.name} />
    <//>
  </section>`;
}

/** Sends and receives as the user who is logged in, under the same policy as his programs. */
export function TestMessage({ address: given = "" }) {
  const [address, setAddress] = useState(given);
  const [body, setBody] = useState("hello");
  const [said, setSaid] = useState(null);
  const [got, setGot] = useState(null);
  async function send() {
    setSaid(null);
    const outcome = await api.send({ address, body });
    setSaid({ state: outcome.outcome === "accepted" ? "good" : "bad", text: `${outcome.outcome} after ${outcome.milliseconds} ms${outcome.reason ? `: ${outcome.reason}` : ""}` });
  }
  async function receive() {
    setGot({ state: "busy", text: "waiting for a message" });
    const message = await api.receive({ address }).catch((refusal) => (setGot(null), Promise.reject(refusal)));
    setGot(message ? { state: "good", text: "received", message } : { state: "busy", text: "no message within five seconds" });
  }
  return html`<h3>Test message</h3><form class="test" onsubmit=${(e) => e.preventDefault()}>
    ${!given && html`<label>Address <input name="address" value=${address} oninput=${(e) => setAddress(e.target.value)} /></label>`}
    <label>Body <input name="body" value=${body} oninput=${(e) => setBody(e.target.value)} /></label>
    <p><${Doing} label="Send" work=${send} disabled=${!address} /> <${Doing} label="Receive one" work=${receive} disabled=${!address} /></p>
    ${[said, got].map((it) => it && html`<${Verdict} state=${it.state}>${it.text}<//>`)}
    ${got?.message && html`<pre>${got.message.body}</pre>`}
  </form>`;
}

export const clientKey = (c) => `${c.router} ${c.id}`;

export function Clients({ store, at, go }) {
  const { network } = store;
  const client = network.clients.find((c) => clientKey(c) === at.client);
  return html`<section class=${client ? "split wide" : ""}><div><h2>Clients</h2>
    <${Table} rows=${network.clients} filter=${at.filter} rowKey=${clientKey} sort=${{ name: "stuck", down: true }} chosen=${at.client}
      choose=${(c) => go({ ...at, client: clientKey(c) === at.client ? undefined : clientKey(c) })} empty="No clients are connected." columns=${[
        { name: "container", title: "Container", value: (c) => c.container },
        { name: "host", title: "Host", value: (c) => c.host },
        { name: "router", title: "Router", value: (c) => c.router },
        { name: "user", title: "User", value: (c) => c.user },
        { ...amount("stuck", "Unsettled over 10 s", (c) => c.stuck + c.unsettled / 1e6, "messages that the client has left unsettled for more than ten seconds"), show: (c) => count(c.stuck) },
        amount("unsettled", "Unsettled", (c) => c.unsettled, "messages that the client has received and not yet settled"),
        perSecond("in", "Sent/s", (c) => c.rateIn), perSecond("out", "Received/s", (c) => c.rateOut),
      ]} />
    ${network.clientsLeftOut > 0 && html`<p class="quiet">${count(network.clientsLeftOut)} more clients are not shown.</p>`}</div>
    ${client && html`<${Panel} of=${clientKey(client)}><${Client} key=${clientKey(client)} client=${client} mayChange=${store.session.mayChange} go=${go} /><//>`}
  </section>`;
}

/** The links of one client, or of all. */
function LinkTable({ client, filter, go }) {
  const [links, error] = useAnswer(() => api.links(client ? { router: client.router, connection: client.id } : {}), [useStore().network.time]);
  if (!links) return error && html`<${Verdict} state="bad">${error}<//>`;
  const whose = client ? [] : [
    { name: "client", title: "Client", value: (l) => l.client, show: (l) => html`<button class="plain" onclick=${() => go({ page: "clients", client: `${l.router} ${l.connection}` })}>${l.client}</button>` },
    { name: "router", title: "Router", value: (l) => l.router },
  ];
  return html`<${Table} rows=${links} filter=${filter} rowKey=${(l) => `${l.router} ${l.id}`} sort=${{ name: "why", down: true }} empty="There are no links." columns=${[
    { name: "address", title: "Address", value: (l) => l.address, show: (l) => html`<button class="plain" onclick=${() => go({ page: "addresses", address: l.address })}>${l.address || "any"}</button>` },
    ...whose,
    { name: "direction", title: "Direction", value: (l) => (l.direction === "in" ? "sends" : "receives") },
    ...(client ? [] : [perSecond("rate", "Messages/s", (l) => l.rate), amount("count", "Deliveries", (l) => l.count)]),
    amount("credit", "Credit", (l) => l.credit), amount("unsettled", "Unsettled", (l) => l.unsettled),
    { name: "why", title: "Blocked reason", prose: true, value: (l) => l.why ?? "" },
  ]} />
  ${links.length === MAX_LINKS && html`<p class="quiet">Showing only ${MAX_LINKS} links: blocked links first, then the busiest.</p>`}`;
}

const MAX_LINKS = 500; // that the router tells of

export const Links = ({ at, go }) => html`<section class="links"><h2>Links</h2><${LinkTable} filter=${at.filter} go=${go} /></section>`;

function Client({ client, mayChange, go }) {
  const close = () => api.manage({ router: client.router, operation: "UPDATE", type: "connection", identity: client.id, attributes: { adminStatus: "deleted" } });
  return html`<h2>${client.container || client.host}</h2>
    <${Facts} of=${[
      ["Host", client.host], ["Router", client.router], ["User", client.user], ["Security", client.security || "none"], ["Role", client.role],
      ["Connected for", duration(client.uptime)], ["Last message", client.idle == null ? "none yet" : `${duration(client.idle)} ago`], ["Product", client.product],
    ]} />
    <h3>Links</h3>
    <${LinkTable} client=${client} go=${go} />
    ${mayChange && html`<p><${Doing} label="Close connection" danger work=${close} /></p>`}`;
}

export function Queues({ store, at, go }) {
  const { queues } = store.network;
  const queue = queues.find((q) => q.name === at.queue);
  const purge = () => api.manage({ router: queue.router, operation: "PURGE", type: "queue", name: queue.name });
  return html`<section class=${queue ? "split wide" : ""}><div><h2>Queues</h2>
    <${Table} rows=${queues} filter=${at.filter} rowKey=${(q) => `${q.router} ${q.name}`} sort=${{ name: "messages", down: true }} chosen=${queue && `${queue.router} ${queue.name}`}
      choose=${(q) => go({ ...at, queue: q.name === at.queue ? undefined : q.name })} empty="No queues are configured." columns=${[
        { name: "name", title: "Queue", value: (q) => q.name },
        { name: "router", title: "Router", value: (q) => q.router },
        amount("messages", "Messages", (q) => q.messages),
        { name: "octets", title: "Size", number: true, value: (q) => q.octets, show: (q) => octets(q.octets) },
        amount("producers", "Senders", (q) => q.producers), amount("consumers", "Receivers", (q) => q.consumers),
        { name: "flow", title: "State", value: (q) => (q.flowStopped ? "senders blocked" : "open") },
        { name: "age", title: "Oldest message", number: true, value: (q) => q.oldest, show: (q) => (q.messages ? duration(q.oldest) : "–") },
      ]} />
    ${queues.length > 0 && html`<p class="quiet">${count(sum(queues, "messages"))} messages in ${count(queues.length)} queue${queues.length === 1 ? "" : "s"}</p>`}</div>
    ${queue && html`<${Panel} of=${queue.name}><h2>${queue.name}</h2>
      <${Verdict} state=${queue.flowStopped ? "busy" : "good"}>${queue.flowStopped ? "The queue is nearly full, so its senders are blocked." : queue.messages && !queue.consumers ? "Messages are waiting: the queue has no receivers." : "The queue is accepting messages."}<//>
      <${Facts} of=${[["Router", queue.router], ["Messages", count(queue.messages)], ["Size", octets(queue.octets)], ["Enqueued", count(queue.enqueued)], ["Dequeued", count(queue.dequeued)], ["Dead-lettered", queue.deadLettered ? count(queue.deadLettered) : null]]} />
      ${store.session.mayChange && html`<p><${Doing} label="Purge messages" danger work=${purge} /></p>`}
      <${TestMessage} key=${queue.name} address=${queue.name} /><//>`}
  </section>`;
}
