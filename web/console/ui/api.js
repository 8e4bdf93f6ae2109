// What the console asks of the router that serves it. Every answer is JSON; a refusal has the router's own words.

import { randomId } from "./model.js";

/** An answer other than 2xx. status is 0 when there was none. A request that is uncertain may have changed something all the same. */
export class Refusal extends Error {
  constructor(status, text, uncertain = false) {
    super(text);
    this.status = status;
    this.uncertain = uncertain;
  }
}

export const isUncertain = (error) => error instanceof Refusal && error.uncertain;

let sessionId = "";

/** Makes the router refuse the page's requests in any other session (refuseStalePage in login.go). @param {string} id */
export const bindToSession = (id) => void (sessionId = id);

export const sessionHeader = () => ({ "Session-Id": sessionId });

/** actionId is set for a request that changes something (atMostOnce in unanswered.go). */
async function call(method, path, body, actionId) {
  const unanswered = (status, text) => new Refusal(status, actionId ? `${text} The action may have happened, so check before you repeat it.` : text, !!actionId);
  let answer, value;
  try {
    answer = await fetch("api/" + path, {
      method,
      headers: { ...sessionHeader(), ...(body && { "Content-Type": "application/json" }), ...(actionId && { "Action-Id": actionId }) },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(20_000),
    });
    value = answer.headers.get("Content-Type")?.startsWith("application/json") ? await answer.json() : undefined;
  } catch {
    throw unanswered(0, "The router is not responding.");
  }
  if (answer.ok && (value !== undefined || answer.status === 204)) return value ?? null;
  if (typeof value?.error === "string") throw new Refusal(answer.status, value.error, !!value.uncertain);
  throw unanswered(answer.status, `The answer, with HTTP status ${answer.status}, is not the console's. It may be from a proxy.`);
}

const change = (path, body) => call("POST", path, body, randomId());

/** Who is logged in, and how one can be. */
export const session = () => call("GET", "session");
/** @param {{user?: string, password?: string, token?: string}} credentials none for an anonymous login */
export const login = (credentials) => call("POST", "login", credentials);
export const logout = () => call("POST", "logout", {});

/** The whole network as it was seen last, as soon as that is after a time; null when it takes a while. */
export const network = (after = 0) => call("GET", "network?after=" + after);

/** The links of one connection, or those of one address on all routers. */
export const links = (filter) => call("GET", "links?" + new URLSearchParams(filter));

/** The entity types that can be made or changed, with what they have. */
export const schema = () => call("GET", "schema");

/** The most entities that a QUERY returns (maxRows in manage.go). */
export const MAX_ROWS = 2000;

/** One management operation at one router: {router, operation, type, name, identity, attributes}. */
export const manage = (request) => (/^(QUERY|READ|BROWSE|GET-.*)$/.test(request.operation) ? call("POST", "manage", request) : change("manage", request));

/** Publishes a message (draft in publish.go). The answer is its outcome. */
export const send = (message) => change("send", message);

/** Stops showing a lost router. */
export const forget = (router) => change("forget", { router });

/** Waits for one message: {address}. The answer is null when none came. */
export const receive = (request) => change("receive", request);
