// Runs npm's oidc-provider on loopback, for rig/oidc.py. Usage: node provider.js PORT
// Each line of stdin is a JSON object that changes `state`, and is acknowledged on stdout with a line that starts with "state ".
"use strict";

const crypto = require("node:crypto");
const http = require("node:http");
const readline = require("node:readline");
const { text } = require("node:stream/consumers");
const { pathToFileURL } = require("node:url");

const PORT = Number(process.argv[2]);
const ISSUER = `http://localhost:${PORT}`;
const RESOURCE = "urn:ottla:kafka";
const { privateKey } = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });

const state = {
  // The groups of each user and application.
  users: {},
  redirectUris: [],
  tokenSeconds: 3600,
  // Claims that replace those of the next tokens, which are then signed again.
  forged: {},
  // "refuse" closes the port, and "hang" accepts requests without responding.
  outage: null,
  // "scope" rejects a refresh without one, as Microsoft Entra ID can, and "none" issues no refresh token.
  refresh: null,
  // With "unpublished" or "published", access tokens name a new key, which the key set then lacks or has.
  newKey: null,
  // The grant type and the outcome of each token request, and each revocation.
  events: [],
};

// The package's own pages load a font from the internet.
const page = (title, body = "") => `<!doctype html><title>${title}</title><link rel="icon" href="data:,"><main><h1>${title}</h1>${body}</main>`;
const confirmation = (title, id, extra = "") => async (ctx, form) => {
  ctx.body = page(title, `${form}<button form="${id}" ${extra}>Continue</button>`);
};
const library = () => import(pathToFileURL(require.resolve("oidc-provider")));
const claimsOf = (user) => ({ preferred_username: user, realm_access: { roles: state.users[user] } });

function forge(token, changes, kid = "one") {
  const [original, claims] = token.split(".");
  const header = Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(original, "base64url")), kid })).toString("base64url");
  const changed = { ...JSON.parse(Buffer.from(claims, "base64url")), ...changes };
  const signed = `${header}.${Buffer.from(JSON.stringify(changed)).toString("base64url")}`;
  return `${signed}.${crypto.sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
}

const configuration = {
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid: "one", use: "sig", alg: "RS256" }] },
  cookies: { keys: [crypto.randomBytes(32).toString("hex")] },
  clients: [
    { client_id: "cli", token_endpoint_auth_method: "none", grant_types: ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token"] },
    { client_id: "app", client_secret: "app-secret", grant_types: ["client_credentials"] },
  ].map((client) => ({ ...client, response_types: [], redirect_uris: [] })),
  claims: { openid: ["sub"], profile: ["preferred_username", "realm_access"], email: ["email"] },
  conformIdTokenClaims: false,
  findAccount: async (ctx, id) => {
    if (state.refresh === "scope" && ctx.oidc.params?.refresh_token && !ctx.oidc.params.scope) {
      throw new (await library()).errors.InvalidRequest("the scope is missing");
    }
    const user = id.replace(/^id-/, "");
    return user in state.users ? { accountId: id, claims: () => ({ sub: id, ...claimsOf(user) }) } : undefined;
  },
  extraTokenClaims: (_, token) => claimsOf(token.accountId?.replace(/^id-/, "") ?? token.clientId),
  issueRefreshToken: (_, client) => state.refresh !== "none" && client.grantTypeAllowed("refresh_token"),
  // A refresh token works once, and its second use revokes the login.
  rotateRefreshToken: true,
  pkce: { required: () => true },
  ttl: Object.fromEntries(["AccessToken", "ClientCredentials", "IdToken"].map((kind) => [kind, () => state.tokenSeconds])),
  renderError: async (ctx, out) => {
    ctx.type = "html";
    ctx.body = page("Error", out.error);
  },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    revocation: { enabled: true },
    deviceFlow: {
      enabled: true,
      // Users arrive with the code in the URL, so this page shows only after a failure.
      userCodeInputSource: async (ctx) => (ctx.body = page("The device is not logged in")),
      userCodeConfirmSource: confirmation("Confirm the code", "op.deviceConfirmForm"),
      successSource: async (ctx) => (ctx.body = page("The device is logged in")),
    },
    rpInitiatedLogout: {
      logoutSource: confirmation("Log out of the provider", "op.logoutForm", 'name="logout" value="yes"'),
      postLogoutSuccessSource: async (ctx) => (ctx.body = page("Logged out of the provider")),
    },
    resourceIndicators: {
      defaultResource: () => RESOURCE,
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "profile", audience: "kafka", accessTokenFormat: "jwt" }),
    },
  },
};

/** Asks for the user's name, and consents to everything. */
async function interact(provider, request, response) {
  const { prompt, params, session } = await provider.interactionDetails(request, response);
  if (prompt.name === "consent") {
    const grant = new provider.Grant({ accountId: session.accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    grant.addResourceScope(RESOURCE, "profile");
    return provider.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
  }
  if (request.method === "GET") {
    response.setHeader("Content-Type", "text/html");
    return response.end(page("Provider login", '<form method="post"><input name="user"><button>Continue</button></form>'));
  }
  const user = new URLSearchParams(await text(request)).get("user");
  return provider.interactionFinished(request, response, user in state.users ? { login: { accountId: `id-${user}` } } : { error: "access_denied" });
}

async function main() {
  const { Provider } = await library();
  const provider = new Provider(ISSUER, configuration);
  provider.on("server_error", (_, error) => console.error(error));
  provider.use(async (ctx, next) => {
    await next();
    if (ctx.oidc?.route === "device_authorization") ctx.body.interval = 1;
    if (ctx.oidc?.route === "revocation") state.events.push(`revocation ${ctx.status}`);
    if (ctx.oidc?.route === "jwks" && state.newKey === "published") ctx.body = { keys: [...ctx.body.keys, { ...ctx.body.keys[0], kid: "two" }] };
    if (ctx.oidc?.route !== "token") return;
    if (state.newKey && ctx.body.access_token) ctx.body.access_token = forge(ctx.body.access_token, {}, "two");
    state.events.push(`${ctx.oidc.params?.grant_type} ${ctx.body.error ?? "ok"}`);
    for (const [name, changes] of Object.entries(state.forged)) {
      if (ctx.body[name]) ctx.body[name] = forge(ctx.body[name], changes);
    }
  });
  const serve = provider.callback();
  const server = http.createServer((request, response) => {
    if (state.outage) return;
    if (!request.url.startsWith("/interaction/")) return serve(request, response);
    return interact(provider, request, response).catch((error) => response.writeHead(400).end(String(error)));
  });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const previousOutage = state.outage;
    Object.assign(state, JSON.parse(line));
    await provider.Client.adapter.upsert("console", {
      client_id: "console",
      client_secret: "console secret:+%",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: state.redirectUris,
      post_logout_redirect_uris: state.redirectUris,
    });
    if (state.outage !== previousOutage) server.closeAllConnections();
    if (state.outage === "refuse" && server.listening) await new Promise((resolve) => server.close(resolve));
    if (state.outage !== "refuse" && !server.listening) await new Promise((resolve) => server.listen(PORT, "127.0.0.1", resolve));
    console.log(`state ${JSON.stringify(state.events)}`);
  }
  process.exit();
}

main();
