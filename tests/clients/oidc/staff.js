// Runs oidc-provider with its sign-in form, and prints its URL: `node staff.js PACKAGES PORT CLAIMS CONSOLE_URL...`.
//
// The form accepts every name and password. CLAIMS is "id_token" or "userinfo", and says where the address and the groups
// of a person are. Each start makes a new key. The URL has the name localhost, so that a browser treats it as another
// site than a console at 127.0.0.1.
"use strict";

const { generateKeyPairSync } = require("node:crypto");
const { createServer } = require("node:http");

const GROUPS = { ann: ["analysts", "payroll"], admin: ["analysts"], unverified: ["analysts"] };
const [packages, port, claimsIn, ...consoleUrls] = process.argv.slice(2);

function findAccount(_context, sub) {
  const claims = { sub, email: `${sub}@example.com`, email_verified: sub !== "unverified", groups: GROUPS[sub] ?? [] };
  return { accountId: sub, claims: () => claims };
}

const server = createServer().listen(port, "127.0.0.1", async () => {
  // The provider warns that its form and its storage are only for development.
  console.info = console.warn = () => {};
  const { default: Provider } = await import(require.resolve("oidc-provider", { paths: [packages] }));
  const url = `http://localhost:${port}`;
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(url, {
    clients: [{ client_id: "console", client_secret: "secret", redirect_uris: consoleUrls }],
    jwks: { keys: [key] },
    cookies: { keys: ["key-of-the-tests"] },
    pkce: { required: () => true },
    claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["groups"] },
    conformIdTokenClaims: claimsIn === "userinfo",
    features: { userinfo: { enabled: claimsIn === "userinfo" } },
    findAccount,
  });
  server.on("request", provider.callback());
  console.log(url);
});
