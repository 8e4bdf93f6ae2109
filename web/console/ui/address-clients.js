// The senders and receivers of an address or queue.

import { html } from "htm/preact";
import * as api from "./api.js";
import { clientRoute } from "./clients.js";
import { hashOf } from "./model.js";
import { Table } from "./parts.js";
import { withVisibleEnds } from "./text.js";
import { numberColumn, rateColumn, textColumn, usePolled } from "./widgets.js";

/** @import { Network } from "./model.js" */

/**
 * @typedef {{id: string, router: string, connection: string, client: string, direction: string, role: string, embedded?: boolean, anonymous?: boolean,
 *   rate: number, credit: number, unsettled: number, count: number, why?: string}} Link
 */

/** The most links that the router reports (maxLinks in polledrouter.go). */
const MAX_LINKS = 500;

/** @param {{links: Link[]}} props */
export const CutShort = ({ links }) => links.length === MAX_LINKS && html`<p class="quiet">Showing only ${MAX_LINKS} links: blocked links first, then the busiest.</p>`;

/**
 * Polls the links of an address, with the anonymous senders that may send to it.
 * @param {string} address
 * @param {Network} network
 * @returns {{answer?: Link[], error?: string}}
 */
export const useLinksOf = (address, network) => usePolled(() => api.links({ address }), network.time);

/** The name of a link's client, which leads to its panel. @param {{link: Link, network: Network}} props */
export function ClientName({ link, network }) {
  const route = clientRoute(network, `${link.router} ${link.connection}`, (c) => (c.container || c.host) === link.client);
  return route ? html`<a href=${hashOf(route)}>${withVisibleEnds(link.client)}</a>` : withVisibleEnds(link.client);
}

/** @param {{id: string, links: Link[], network: Network, filter?: string}} props */
export function ClientTable({ id, links, network, filter }) {
  /** @type {import("./widgets.js").Column<Link>[]} */
  const columns = [
    textColumn("Client", (l) => l.client, (l) => html`<${ClientName} link=${l} network=${network} />`),
    textColumn("Router", (l) => l.router),
    rateColumn("Messages/s", (l) => l.rate),
    numberColumn("Deliveries", (l) => l.count),
    numberColumn("Credit", (l) => l.credit),
    numberColumn("Unsettled", (l) => l.unsettled),
  ];
  const isBlocked = links.some((l) => l.why);
  if (isBlocked) columns.push({ name: "why", title: "Blocked reason", prose: true, value: (l) => l.why ?? "" });
  return html`<${Table} id=${id} rows=${links} filter=${filter} columns=${columns} sort=${isBlocked ? { name: "why", down: true } : { name: "Client" }} empty=""
    rowKey=${(/** @type {Link} */ l) => `${l.router} ${l.id}`} />`;
}

/** @param {{links: Link[], network: Network, filter?: string}} props */
export function AnonymousSenders({ links, network, filter }) {
  const anonymous = links.filter((l) => l.anonymous);
  return anonymous.length > 0 && html`<h3>Anonymous senders</h3>
    <p class="quiet">These clients name an address in each message, so they may send to this address or to others. Their figures count all of those.</p>
    <${ClientTable} id="anonymous" links=${anonymous} network=${network} filter=${filter} />`;
}
