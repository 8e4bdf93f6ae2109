// Identifies clients in links and requests.

import { changeIfSame } from "./identity.js";

/** @import { Client, Network, Route } from "./model.js" */

/** Edge routers and embedded brokers have connections too, but are not clients. @param {Client} client */
export const isApplication = (client) => client.role !== "edge" && !client.embedded;

/** A restarted router uses its connection ids again, so the key also has the client's port and container. @param {Client} client */
export const clientKey = ({ router, id, host, container }) => `${router} ${id} ${host} ${container}`;

/**
 * Returns the route to the client that a problem or a link names, or undefined if the view does not have that client.
 * @param {Network} network
 * @param {string | undefined} connection the router's id and the connection's, with a space between them
 * @param {(client: Client) => boolean} [fits] rules out another client with that id, if the connection is not from the same poll
 * @returns {Route | undefined}
 */
export function clientRoute(network, connection, fits = () => true) {
  const client = connection ? network.clients.find((c) => `${c.router} ${c.id}` === connection && fits(c)) : undefined;
  return client && { page: "clients", client: clientKey(client) };
}

/** @param {Client} client */
export async function disconnect({ router, id, host, container }) {
  const request = { router, type: "connection", identity: id, operation: "UPDATE", attributes: { adminStatus: "deleted" } };
  await changeIfSame(request, { host, container }, "The client is no longer connected.");
}
