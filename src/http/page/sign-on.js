// Single sign-on, by authorization code with PKCE (RFC 7636), and the renewal of its tokens. All state is in the tab's
// session storage: `attempt` while the user is at the provider, and then `token` and `renewal`.

import { parametersOf } from "./dom.js";
import { noteLogin } from "./logout.js";

const PROVIDER_MS = 5000;
const PAGE = location.origin + location.pathname;

const stored = (name) => JSON.parse(sessionStorage.getItem(name));
const store = (name, value) => sessionStorage.setItem(name, JSON.stringify(value));
const base64url = (bytes) => btoa(String.fromCharCode(...new Uint8Array(bytes))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));
const refusal = (issuer, { error, error_description: why }) => new Error(`${issuer.name} refused the login: ${why ?? error}`);

/** Leaves the page for the provider. */
export async function beginSignOn(issuer) {
  const [state, verifier, url] = [random(), random(), new URL(issuer.authorization_endpoint)];
  const challenge = base64url(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)));
  const fixed = { response_type: "code", client_id: issuer.client_id, redirect_uri: PAGE, state, code_challenge: challenge, code_challenge_method: "S256" };
  for (const pair of [["scope", "openid profile email"], ...issuer.parameters, ...Object.entries(fixed)]) url.searchParams.set(...pair);
  // OpenID Connect wants consent for a refresh token. Entra does not, and would ask an administrator each time.
  const isOffline = url.searchParams.get("scope").split(" ").includes("offline_access") && !/\bmicrosoftonline\./.test(url.hostname);
  if (isOffline && !url.searchParams.has("prompt")) url.searchParams.set("prompt", "consent");
  if (!url.searchParams.get("prompt")) url.searchParams.delete("prompt");
  store("attempt", { issuer, state, verifier, hash: location.hash });
  location.assign(url);
}

/** Logs in if the provider has just sent the user back. */
export async function finishSignOn() {
  const [response, attempt] = [Object.fromEntries(new URLSearchParams(location.search)), stored("attempt")];
  if (!response.code && !response.error) return;
  sessionStorage.removeItem("attempt");
  history.replaceState(null, "", PAGE + (attempt?.hash ?? ""));
  const { issuer, state, verifier } = attempt ?? {};
  if (!attempt || response.state !== state || (response.iss ?? issuer.url) !== issuer.url) throw new Error("This login was not started in this tab. Try again.");
  if (response.error) throw refusal(issuer, response);
  const tokens = await grant(issuer, { grant_type: "authorization_code", code: response.code, redirect_uri: PAGE, code_verifier: verifier });
  // Some providers have access tokens only for their own APIs.
  const reasons = [];
  for (const kind of ["access_token", "id_token"].filter((kind) => tokens[kind])) {
    const answer = await fetch("sign-on", { method: "POST", headers: { authorization: `Bearer ${tokens[kind]}` } });
    if (answer.ok) {
      noteLogin();
      return keep({ issuer, kind }, tokens);
    }
    reasons.push(`${kind}: ${await answer.text()}.`);
  }
  throw new Error(`The cluster accepts no token from this login. ${reasons.join(" ")}`);
}

async function grant(issuer, fields) {
  const client = { client_id: issuer.client_id, client_secret: issuer.client_secret, resource: Object.fromEntries(issuer.parameters).resource };
  const request = { method: "POST", body: new URLSearchParams(parametersOf({ ...client, ...fields })), signal: AbortSignal.timeout(PROVIDER_MS) };
  const answer = await fetch(issuer.token_endpoint, request).catch(() => null);
  if (answer?.ok) return answer.json();
  if ([400, 401, 403].includes(answer?.status)) throw refusal(issuer, await answer.json());
  throw Object.assign(new Error(`The identity provider ${issuer.name} is not responding, or does not allow requests from ${location.origin}.`), { status: 503 });
}

/** Times are relative to the token's issue, because the browser's clock may be wrong. */
function keep(renewal, tokens) {
  const token = tokens[renewal.kind];
  const { exp, iat = Date.now() / 1000 } = JSON.parse(atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/")));
  const lifetime = 1000 * Math.min(exp - iat, tokens.expires_in ?? Infinity);
  sessionStorage.setItem("token", token);
  store("renewal", { ...renewal, refresh: tokens.refresh_token ?? renewal.refresh, due: Date.now() + lifetime / 2 });
}

/** A refresh token may be valid only once, so concurrent requests share one renewal. */
let renewing;

/** Renews a token that is past half of its lifetime. Returns an error if the provider is down; the old token may still work. */
export async function renew() {
  const renewal = stored("renewal");
  if (!renewal?.refresh || Date.now() < renewal.due) return;
  renewing ??= grant(renewal.issuer, { grant_type: "refresh_token", refresh_token: renewal.refresh })
    .then((tokens) => stored("renewal") && keep(renewal, tokens))
    .catch((error) => (error.status ? error : sessionStorage.removeItem("renewal")))
    .finally(() => (renewing = null));
  return renewing;
}
