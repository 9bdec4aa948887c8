"""The only backend of the application. It serves the files of the page, and gives a signed-in customer short-lived JWTs.

It never connects to Daybook. It accepts any name without a password, so replace it with your own sign-in or an identity provider.
"""

import http.cookies
import http.server
import json
import mimetypes
import secrets
import time
import urllib.parse

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

# The statements of app.js. A customer cannot send any others, such as very expensive ones.
STATEMENTS = [
    "SELECT product, note, status, placed FROM orders WHERE status <> $1",
    ("SELECT product, note, status, placed FROM orders "
     "WHERE to_tsvector('english', concat_ws(' ', product, note)) @@ websearch_to_tsquery('english', $1) OR $1 <% product"),
    "SELECT * FROM leaderboard",
    "SELECT * FROM products",
    "INSERT INTO orders (customer, product, note) VALUES (current_user, $1, $2)",
]


class SignIn(http.server.ThreadingHTTPServer):
    def __init__(self, files):
        super().__init__(("127.0.0.1", 0), Handler)
        self.origin = f"http://localhost:{self.server_port}"
        self.files = {f"/{file.name}": file for file in files}
        self.key = Ed25519PrivateKey.generate()
        self.names_by_session = {}
        self.token_seconds = 300
        self.daybook_urls = []

    def daybook_settings(self):
        return {
            "http.allowed_origins": self.origin,
            "security.jwks": f"{self.origin}/keys",
            "security.jwt_issuer": self.origin,
            "security.jwt_audience": "daybook",
            "security.jwt_groups_claim": "roles",
            "security.jwt_roles": "customers",
        }

    def token(self, name, seconds=None, **claims):
        # Without the prefix, a customer named "admin" would be Daybook's administrator.
        claims |= {"sub": f"customer:{name}", "roles": ["customers"], "iss": self.origin, "aud": "daybook"}
        return jwt.encode(claims | {"exp": int(time.time()) + (seconds or self.token_seconds)}, self.key, "EdDSA")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        site = self.server
        if self.path == "/keys":
            self.send_json({"keys": [jwt.algorithms.OKPAlgorithm.to_jwk(site.key.public_key(), as_dict=True)]})
        elif self.path == "/session":
            cookie = http.cookies.SimpleCookie(self.headers["cookie"]).get("session")
            name = cookie and site.names_by_session.get(cookie.value)
            self.send_json({"name": name, "token": name and site.token(name, daybook_statements=STATEMENTS), "daybook": site.daybook_urls})
        elif file := site.files.get("/index.html" if self.path == "/" else self.path):
            self.send(200, {"content-type": mimetypes.guess_type(file)[0]}, file.read_bytes())
        else:
            self.send_error(404)

    def do_POST(self):
        form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["content-length"])).decode())
        session = secrets.token_hex()
        self.server.names_by_session[session] = form["name"][0]
        self.send(303, {"location": "/", "set-cookie": f"session={session}; HttpOnly; SameSite=Strict"})

    def send_json(self, document):
        self.send(200, {"content-type": "application/json", "cache-control": "no-store"}, json.dumps(document).encode())

    def send(self, status, headers, body=b""):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Requests are not logged."""
