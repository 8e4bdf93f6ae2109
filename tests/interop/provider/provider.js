// An OpenID provider on a free loopback port. It issues JWT access tokens by the client-credentials grant, at /token?lifetime=SECONDS.
// It reads one command per line and replies with one line:
//
//   issuer   returns the provider's URL
//   rotate   replaces the signing key, and returns the id of the new one

import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import Provider from "oidc-provider";

console.info = console.error; // the library's notices must not mix with the replies

const groupsOfClient = { shop: ["unrelated", "applications"], mover: ["applications"], batch: ["limited"] };

let handler;
let generation = 0;
const server = createServer((request, response) => handler(request, response)).listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;

// A Provider's keys are fixed, so a new one takes over the port.
function rotate() {
  const kid = `key-${++generation}`;
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { format: "jwk" } });
  handler = new Provider(issuer, {
    jwks: { keys: [{ ...privateKey, kid }] },
    clients: Object.keys(groupsOfClient).map((id) => ({
      client_id: id,
      client_secret: "secret",
      token_endpoint_auth_method: "client_secret_post",
      grant_types: ["client_credentials"],
      response_types: [],
    })),
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: () => "urn:qdrouter",
        getResourceServerInfo: () => ({ audience: "qdrouter", scope: "", accessTokenFormat: "jwt" }),
      },
    },
    extraTokenClaims: (_, token) => ({ groups: groupsOfClient[token.clientId] }),
    ttl: { ClientCredentials: (context) => Number(context.query.lifetime) },
  }).callback();
  return kid;
}

rotate();
const commands = { issuer: () => issuer, rotate };
for await (const line of createInterface({ input: process.stdin })) {
  console.log(commands[line]());
}
process.exit(0);
