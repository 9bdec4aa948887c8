"""A server as an application uses it: with an administrator, stored users, and end users who sign in with JWTs.

Wherever a function takes a `user`, that is the name of a stored user or a `Token`.
"""

import base64
import contextlib
import json
import pathlib
import shutil
import socket
import tempfile
import threading
import time
import uuid

import jwt
import psycopg
import requests
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from harness import WAIT_SECONDS_MAX, Daybook, process_tree, wait_until

# The password of the administrator and of all stored users.
PASSWORD = "password-of-the-tests"
AUDIENCE = "daybook"


class Token(str):
    """The text of a JWT."""


class Issuer:
    """Signs JWTs with a new key."""

    def __init__(self, name="https://issuer.example"):
        self.name = name
        self.key = Ed25519PrivateKey.generate()
        self.key_id = uuid.uuid4().hex

    def write_jwks(self, path):
        public_key = jwt.algorithms.OKPAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
        path.write_text(json.dumps({"keys": [public_key | {"kid": self.key_id}]}))
        return path

    def token(self, subject, roles=("customers",), seconds=3600, **claims):
        standard = {"sub": subject, "roles": list(roles), "iss": self.name, "aud": AUDIENCE, "exp": int(time.time() + seconds)}
        return Token(jwt.encode(standard | claims, self.key, "EdDSA", {"kid": self.key_id}))


class Refused(Exception):
    """An HTTP request has failed. `problem` is the document in the answer."""

    def __init__(self, answer):
        super().__init__(f"{answer.status_code} {answer.text}")
        self.status = answer.status_code
        self.problem = answer.json()
        self.sqlstate = self.problem.get("sqlstate")


class Application(Daybook):
    """`with Application({"key": value}) as app` starts a server. A setting with the value None is left out.

    The block fails if the server has panicked or ended. After a failure, the data and the log remain in `directory`.
    """

    def __init__(self, settings=(), issuer=None, **more):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-tenants-"))
        self.issuer = issuer or Issuer()
        self.token = self.issuer.token
        settings = {
            "wal.sync": "os",
            "security.admin_password": PASSWORD,
            "security.jwks": self.issuer.write_jwks(self.directory / "jwks.json"),
            "security.jwt_issuer": self.issuer.name,
            "security.jwt_audience": AUDIENCE,
            "security.jwt_groups_claim": "roles",
            "security.jwt_roles": "*",
        } | dict(settings)
        super().__init__(self.directory / "data", {key: value for key, value in settings.items() if value is not None}, **more)

    def __enter__(self):
        return self.start()

    def __exit__(self, _kind, error, _traceback):
        try:
            self.check()
        finally:
            self.kill()

        if error:
            error.add_note(f"the data and the log are in {self.directory}")
        else:
            # The SQL process can still write for a moment.
            shutil.rmtree(self.directory, ignore_errors=True)

    def variables(self):
        """`run` signs in as the administrator."""
        return super().variables() | {"DAYBOOK_USER": "admin", "DAYBOOK_PASSWORD": PASSWORD}

    def process_ids(self):
        """The server, and then its SQL process. The list changes if one of them restarts."""
        return process_tree(self.process.pid)

    def create_user(self, name):
        self.http("POST", "/users", json={"name": name, "password": PASSWORD}).raise_for_status()
        return name

    def connection_string(self, user="admin"):
        host, port = self.addresses["sql"].split(":")
        sign_in = {"user": "token", "password": user} if isinstance(user, Token) else {"user": user, "password": PASSWORD}
        return psycopg.conninfo.make_conninfo(host=host, port=port, dbname="daybook", **sign_in)

    def connect(self, user="admin", **more):
        return psycopg.connect(self.connection_string(user), autocommit=True, prepare_threshold=None, **more)

    def sql(self, *statements, user="admin"):
        """Runs the statements in one new session. Returns the rows of the last one, or its tag. Raises `psycopg.Error`."""
        with self.connect(user) as connection:
            connection.execute(f"SET daybook.wait_ms = {WAIT_SECONDS_MAX * 1000}")
            for statement in statements:
                cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else cursor.statusmessage

    def http(self, method, path, user="admin", headers=(), listener="http", timeout=WAIT_SECONDS_MAX, **more):
        """Returns the `requests.Response`. With the user None, the request has no sign-in."""
        headers = ({"Authorization": authorization(user)} if user else {}) | dict(headers)
        return requests.request(method, f"http://{self.addresses[listener]}{path}", headers=headers, timeout=timeout, **more)

    def post(self, user, query, *parameters, **fields):
        """Returns the rows of `POST /sql`, as lists of texts. Raises `Refused`."""
        answer = self.http("POST", "/sql", user, json={"query": query, "parameters": parameters, **fields})
        if not answer.ok:
            raise Refused(answer)
        return answer.json()["rows"]

    def page(self, user, query, *parameters, listener="http", **fields):
        """Subscribes, and returns the page when it has its first rows or an error. Raises `Refused` if the whole request fails."""
        subscription = {"id": "page", "query": query, "parameters": parameters, **fields}
        answer = self.http("POST", "/sql/subscribe", user, listener=listener, timeout=None, stream=True, json={"subscriptions": [subscription]})
        if not answer.ok:
            raise Refused(answer)

        page = Page(answer)
        page.wait("the first answer", lambda: page.lsn is not None or page.errors or not page.is_open)
        return page


class Page:
    """One subscription over HTTP, as a browser has it. It does not connect again.

    `events` has each event as (name, data), and `rows` has the result at `lsn`, the latest progress. A row is a dictionary.
    """

    def __init__(self, answer):
        self.socket = socket.fromfd(answer.raw.fileno(), socket.AF_INET, socket.SOCK_STREAM)
        self.events = []
        self.rows = []
        self.lsn = None
        self.is_open = True
        # The number of copies of each row, by its JSON text.
        self.counts = {}
        threading.Thread(target=self.read, args=[answer], daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    @property
    def errors(self):
        return [data for name, data in self.events if name == "problem"]

    def wait(self, what, look):
        return wait_until(lambda: f"{what}; the last events of the page: {self.events[-5:]}", look, pause_seconds=0.02)

    def wait_for_rows(self, *rows):
        """Waits until the page shows exactly these rows, in any order."""
        def shows_rows():
            is_shown = sorted(map(row_text, self.rows)) == sorted(map(row_text, rows))
            assert is_shown or self.is_open, f"the page has ended with {self.events[-5:]}"
            return is_shown

        self.wait(f"the rows {rows}", shows_rows)

    def close(self):
        with self.socket, contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)

    def read(self, answer):
        name = "message"
        with answer, contextlib.suppress(requests.RequestException):
            for line in answer.iter_lines(chunk_size=None):
                field, _, value = line.decode().partition(": ")
                if field == "event":
                    name = value
                elif field == "data":
                    self.receive(name, json.loads(value))
                    name = "message"
        self.is_open = False

    def receive(self, name, data):
        self.events.append((name, data))
        if name == "message":
            text = row_text(data["row"])
            self.counts[text] = self.counts.get(text, 0) + data["diff"]
        elif name == "reset":
            self.counts.clear()
        elif name == "progress":
            self.rows = [json.loads(text) for text, count in self.counts.items() for _ in range(count)]
            self.lsn = data["lsn"]


def refusal(function, *arguments, **more):
    """Returns the error of a call that must fail, such as `refusal(app.sql, "SELECT * FROM pay", user="eve")`. The error has a `sqlstate`."""
    try:
        answer = function(*arguments, **more)
    except (psycopg.Error, Refused) as error:
        return error
    raise AssertionError(f"{str(arguments)[-500:]} was not refused, and returned {str(answer)[:500]}")


def authorization(user):
    if isinstance(user, Token):
        return f"Bearer {user}"
    return "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()


def row_text(row):
    return json.dumps(row, sort_keys=True)
