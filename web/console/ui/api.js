// What the console asks of the router that serves it. Every answer is JSON; a refusal has the router's own words.

/** An answer other than 2xx. status is 0 when there was none. */
export class Refusal extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

async function call(method, path, body) {
  let answer;
  try {
    answer = await fetch("api/" + path, {
      method,
      headers: body ? { "Content-Type": "application/json" } : {},
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(20_000),
    });
  } catch {
    throw new Refusal(0, "The router is not responding.");
  }
  const value = answer.headers.get("Content-Type")?.startsWith("application/json") ? await answer.json() : null;
  if (!answer.ok) throw new Refusal(answer.status, value?.error ?? answer.statusText);
  return value;
}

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
export const manage = (request) => call("POST", "manage", request);

/** Publishes a message (draft in publish.go). The answer is its outcome. */
export const send = (message) => call("POST", "send", message);

/** Stops showing a lost router. */
export const forget = (router) => call("POST", "forget", { router });

/** Waits for one message: {address}. The answer is null when none came. */
export const receive = (request) => call("POST", "receive", request);
