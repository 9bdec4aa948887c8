"""Users, rules and HTTP requests on the server of tests/harness/secure.py."""

import base64
import http.client
import json
import os
import secrets
import ssl
import subprocess

from kurrentdbclient import KurrentDBClient

from harness import PROGRAM
from harness.daybook import environment_without_settings
from scenario import PATIENCE_S, equal

PASSWORD = os.environ.get("CLIENTS_PASSWORD")


def certificate(name):
    return f"{os.environ['CLIENTS_CERTS']}/{name}"


def basic(user, password=PASSWORD):
    return {"authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()} if user else {}


def run(*words, input="", **variables):
    environment = environment_without_settings() | variables
    return subprocess.run(words, input=input, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE_S)


class SecuredServer:
    """All users have the same password. `name` is a unique prefix for categories and groups."""

    lacks = {}

    def __init__(self, addresses, _scenario=None, ca=None):
        self.http, self.sql, self.kafka = (addresses.split(",") + ["", ""])[:3]
        self.ca, self.name, self.open = ca or certificate("ca.pem"), f"n{secrets.token_hex(4)}", []

    def daybook(self, *words, input=""):
        done = run(PROGRAM, *words, input=input, DAYBOOK_HTTP=self.http, DAYBOOK_SQL=self.sql,
                   DAYBOOK_CA=self.ca, DAYBOOK_USER="admin", DAYBOOK_PASSWORD=PASSWORD)
        equal(0, done.returncode, f"daybook {words}: {done.stderr}")
        return done.stdout.strip()

    def user(self, *rules):
        """Creates a user. A rule has the arguments of `daybook acl allow`, such as `read --category order`."""
        user = f"u{secrets.token_hex(4)}"
        self.daybook("user", "create", user, "--password-stdin", input=PASSWORD)
        for rule in rules:
            self.daybook("acl", "allow", user, *rule.split())
        return user

    def request(self, user, method, path, body=None, headers=None):
        """Returns the response as soon as its head has arrived."""
        context = ssl.create_default_context(cafile=self.ca)
        connection = http.client.HTTPSConnection(self.http, timeout=PATIENCE_S, context=context)
        self.open.append(connection)
        connection.request(method, path, None if body is None else json.dumps(body),
                           basic(user) | {"content-type": "application/json"} | (headers or {}))
        return connection.getresponse()

    def json(self, user, method, path, body=None, status=200):
        response = self.request(user, method, path, body)
        document = json.load(response)
        equal(status, response.status, f"{method} {path}: {document}")
        return document

    def kurrent_url(self, user, password=PASSWORD):
        credentials = f"{user}:{password}@" if user else ""
        return f"kurrentdb://{credentials}{self.http}?tls=true&tlsCaFile={self.ca}"

    def kurrent(self, user, password=PASSWORD):
        self.open.append(KurrentDBClient(f"{self.kurrent_url(user, password)}&defaultDeadline={PATIENCE_S}"))
        return self.open[-1]

    def close(self):
        for each in self.open:
            each.close()
