// npm's oidc-provider with a login form. It reads its users, keys and faults from a file at each request.
// usage: node server.mjs FOLDER_OF_NODE_MODULES; tests/oidc/company.py writes the files in the working directory.
import { appendFileSync, readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";

const { default: Provider } = await import(createRequire(`${process.argv[2]}/`).resolve("oidc-provider"));
const state = () => JSON.parse(readFileSync("state.json"));
const FORM = `<!doctype html><link rel="icon" href="data:,"><form><label>Employee <input name="who"></label></form>`;

function newProvider({ keys, secret, redirect_uris }) {
  const grant_types = ["authorization_code", "refresh_token"];
  const made = new Provider(issuer(), {
    jwks: { keys },
    clients: [
      { client_id: "wormfs", client_secret: secret, redirect_uris, grant_types },
      { client_id: "public", token_endpoint_auth_method: "none", redirect_uris, grant_types },
      { client_id: "robot", client_secret: "robot", response_types: [], grant_types: ["client_credentials"] },
    ],
    cookies: { keys: [secret] },
    claims: { profile: ["preferred_username"], groups: ["groups"] },
    pkce: { required: () => true },
    rotateRefreshToken: () => state().rotates,
    findAccount(_, sub) {
      const user = state().users[sub];
      return user ? { accountId: sub, claims: () => ({ sub, ...user }) } : undefined;
    },
    extraTokenClaims: (_, token) => state().users[token.clientId],
    renderError: (context, error) => void (context.body = error),
    features: {
      devInteractions: { enabled: false }, // their pages load fonts from another host
      clientCredentials: { enabled: true },
      resourceIndicators: { getResourceServerInfo: () => ({ scope: "", accessTokenFormat: "jwt" }) },
    },
  });
  made.on("grant.success", ({ body, oidc }) => {
    const secrets = [body.access_token, body.id_token, body.refresh_token, oidc.params.code, oidc.params.code_verifier];
    appendFileSync("issued", `${secrets.join(" ")}\n`);
  });
  return made;
}

async function interact(request, response, accountId) {
  if (accountId === null) return response.setHeader("Content-Type", "text/html").end(FORM);
  if (!state().users[accountId]) return provider.interactionFinished(request, response, { error: "access_denied" });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

let provider, madeFrom;
const pem = readFileSync("server.pem");
const server = createServer({ key: pem, cert: pem }, (request, response) => {
  const now = state();
  const url = new URL(request.url, issuer());
  if (now.down && url.pathname.startsWith(now.down)) return request.socket.destroy();
  if (url.pathname in now.answers) return response.end(now.answers[url.pathname]);
  const from = JSON.stringify([now.keys, now.redirect_uris]);
  if (from !== madeFrom) [provider, madeFrom] = [newProvider(now), from]; // its grants outlive an instance
  if (url.pathname.startsWith("/interaction/")) return interact(request, response, url.searchParams.get("who"));
  return provider.callback()(request, response);
});
// For a browser this is another site than the page's 127.0.0.1.
const issuer = () => `https://127.0.0.2:${server.address().port}`;
server.keepAliveTimeout = 0; // a stalled test must not lose its connection
server.listen(0, "127.0.0.2", () => console.log(issuer()));
console.info = console.error;
