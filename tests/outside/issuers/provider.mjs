// A real identity provider: node provider.mjs INSTALLATION PORT TOKEN-SECONDS PAGE-URL
// It logs in `ann` of the group `devs` without asking. It reads the commands start, stop and rotate, and confirms each.
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";

const [installation, port, seconds, page] = process.argv.slice(2);
const { default: Provider } = await import(`${installation}/node_modules/oidc-provider/lib/index.js`);
const ALGORITHMS = [["RS256", "rsa", { modulusLength: 2048 }], ["ES256", "ec", { namedCurve: "P-256" }], ["PS384", "rsa", { modulusLength: 2048 }]];
const keys = [];
let provider;

function rotate() {
  const [alg, ...type] = ALGORITHMS[keys.length % ALGORITHMS.length];
  const kid = `key-${keys.length}`;
  keys.push({ ...generateKeyPairSync(...type).privateKey.export({ format: "jwk" }), kid });
  const api = { scope: "api", audience: "balsa", accessTokenFormat: "jwt", accessTokenTTL: +seconds, jwt: { sign: { alg, kid } } };
  provider = new Provider(`http://localhost:${port}`, {
    jwks: { keys },
    clients: [
      { client_id: "shop", client_secret: "secret", grant_types: ["client_credentials"], response_types: [] },
      { client_id: "page", token_endpoint_auth_method: "none", grant_types: ["authorization_code", "refresh_token"], redirect_uris: [page] },
    ],
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: { defaultResource: () => "urn:balsa", useGrantedResource: () => true, getResourceServerInfo: () => api },
    },
    clientBasedCORS: (_, origin) => origin === new URL(page).origin,
    issueRefreshToken: () => true,
    extraTokenClaims: () => ({ groups: ["devs"] }),
    renderError: (context, error) => (context.body = error),
  });
}

const server = createServer(async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return provider.callback()(request, response);
  const grant = new provider.Grant({ accountId: "ann", clientId: "page" });
  grant.addOIDCScope("openid");
  grant.addResourceScope("urn:balsa", "api");
  await provider.interactionFinished(request, response, { login: { accountId: "ann" }, consent: { grantId: await grant.save() } });
});

const commands = { rotate, start: () => once(server.listen(port, "127.0.0.1"), "listening"), stop: () => server.close().closeAllConnections() };
for await (const command of createInterface({ input: process.stdin })) {
  await commands[command]();
  console.log("done");
}
process.exit();
