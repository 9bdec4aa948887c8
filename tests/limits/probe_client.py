"""The sessions through which the probes of the limits reach a server."""

import contextlib
import http.client
import itertools
import json

import psycopg
from harness import WAIT_SECONDS_MAX, Daybook
from limit import Json, RefusedError

NUMBERS = itertools.count()


class ProbeClient:
    def __init__(self, app: Daybook, session: psycopg.Connection) -> None:
        self.app = app
        self.session = session
        self.name = f"probe{next(NUMBERS)}"
        self.sql(f"CREATE SCHEMA {self.name}", f"SET search_path = {self.name}")

    def sql(self, *statements: str) -> None:
        try:
            for statement in statements:
                self.session.execute(statement.encode())
        except psycopg.Error as error:
            raise RefusedError(f"{error.sqlstate} {error}") from None

    def http(self, method: str, path: str, body: Json | bytes = None) -> None:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        with contextlib.closing(http.client.HTTPConnection(self.app.addresses["http"], timeout=WAIT_SECONDS_MAX)) as connection:
            # The server refuses a large body without reading it.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, path, data, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= http.HTTPStatus.BAD_REQUEST:
            raise RefusedError(f"{response.status} {text}")
