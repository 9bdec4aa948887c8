// Runs oidc-provider with its sign-in form, and prints its URL: `node staff.js PACKAGES PORT CLAIMS CONSOLE_URL...`.
//
// The form accepts every name and password. CLAIMS is "id_token" or "userinfo", and says where the address and the groups
// of a person are. Each start makes a new key. The URL has the name localhost, so that a browser treats it as another
// site than a console at 127.0.0.1.
//
// `PUT /people?name=NAME&group=GROUP...` sets the groups of a person, and `DELETE /people?name=NAME` removes the person.
// The access tokens of names that begin with "brief" last four seconds. "brief-once" gets no refresh token.
"use strict";

const { generateKeyPairSync } = require("node:crypto");
const { createServer } = require("node:http");

const GROUPS = { ann: ["analysts", "payroll"], admin: ["analysts"], unverified: ["analysts"] };
const removed = new Set();
const [packages, port, claimsIn, ...consoleUrls] = process.argv.slice(2);

function findAccount(_context, sub) {
  if (removed.has(sub)) return undefined;
  const claims = { sub, email: `${sub}@example.com`, email_verified: sub !== "unverified", groups: GROUPS[sub] ?? [] };
  return { accountId: sub, claims: () => claims };
}

function changePerson(request, response) {
  const query = new URL(request.url, "http://localhost").searchParams;
  if (request.method === "DELETE") removed.add(query.get("name"));
  else GROUPS[query.get("name")] = query.getAll("group");
  response.end();
}

const server = createServer().listen(port, "127.0.0.1", async () => {
  // The provider warns that its form and its storage are only for development.
  console.info = console.warn = () => {};
  const { default: Provider } = await import(require.resolve("oidc-provider", { paths: [packages] }));
  const url = `http://localhost:${port}`;
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(url, {
    clients: [
      {
        client_id: "console",
        client_secret: "secret",
        redirect_uris: consoleUrls,
        grant_types: ["authorization_code", "refresh_token"],
      },
    ],
    issueRefreshToken: (_context, _client, code) => code.accountId !== "brief-once",
    rotateRefreshToken: true,
    ttl: { AccessToken: (_context, token) => (token.accountId.startsWith("brief") ? 4 : 3600) },
    jwks: { keys: [key] },
    cookies: { keys: ["key-of-the-tests"] },
    pkce: { required: () => true },
    claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["groups"] },
    conformIdTokenClaims: claimsIn === "userinfo",
    features: { userinfo: { enabled: claimsIn === "userinfo" } },
    findAccount,
  });
  const serve = provider.callback();
  server.on("request", (request, response) =>
    (request.url.startsWith("/people?") ? changePerson : serve)(request, response),
  );
  console.log(url);
});
