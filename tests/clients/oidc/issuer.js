// Runs oidc-provider on a free port and prints its URL: `node issuer.js PACKAGES`. Ends when standard input is closed.
//
// Every client id is registered, with the secret "secret". The client credentials grant returns a JWT whose subject is
// the client id. A client whose id ends with "-brief" gets tokens that last four seconds, and one whose id ends with
// "-elsewhere" gets tokens for another audience.
"use strict";

const { generateKeyPairSync } = require("node:crypto");
const { createServer } = require("node:http");

// Tokens are self-contained, so only clients are ever looked up.
class AnyClient {
  async find(id) {
    return { client_id: id, client_secret: "secret", grant_types: ["client_credentials"], redirect_uris: [], response_types: [] };
  }
}

const server = createServer().listen(0, "127.0.0.1", async () => {
  console.info = console.error;
  const { default: Provider } = await import(require.resolve("oidc-provider", { paths: [process.argv[2]] }));
  const url = `http://127.0.0.1:${server.address().port}`;
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(url, {
    adapter: AnyClient,
    jwks: { keys: [key] },
    cookies: { keys: ["unused"] },
    ttl: { ClientCredentials: (_context, _token, client) => (client.clientId.endsWith("-brief") ? 4 : 600) },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: () => "urn:daybook",
        getResourceServerInfo: (_context, _resource, client) => ({
          scope: "daybook other",
          audience: client.clientId.endsWith("-elsewhere") ? "elsewhere" : "daybook",
          accessTokenFormat: "jwt",
        }),
      },
    },
  });
  server.on("request", provider.callback());
  console.log(url);
});
process.stdin.on("end", () => process.exit()).resume();
