"""Starts a private Daybook server, for tests and scripts.

    with Server() as server:
        server.sql("CREATE TABLE notes (id int PRIMARY KEY)")
        producer = Producer({"bootstrap.servers": server.bootstrap_servers})
"""

from __future__ import annotations

import base64
import http.client
import importlib.metadata
import json
import os
import re
import select
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import quote

__all__ = ["Server", "ServerError", "SqlError", "find_program"]

_LISTENERS = ("kafka", "http", "sql", "cluster")
# By default, a new consumer group waits three seconds for further members.
_SETTINGS = {"group.initial_rebalance_delay_ms": 0}
_ROWS_MAX = 10_000
_LOG_CHARACTERS_SHOWN = 4000


class ServerError(RuntimeError):
    """The server did not start, or did not stop normally. The message includes the end of its log."""


class SqlError(RuntimeError):
    """A statement failed. `sqlstate` is PostgreSQL's code for the error, if it has one."""

    def __init__(self, message: str, sqlstate: str | None = None):
        super().__init__(message)
        self.sqlstate = sqlstate


def find_program() -> Path:
    """Returns the `daybook` program that was installed with this module, even if it is not on PATH."""
    for file in importlib.metadata.files("daybook-server") or ():
        if file.name == "daybook":
            return Path(file.locate()).resolve()
    raise ServerError("the package daybook-server has no program; install its wheel again, or pass `program` to Server")


class Server:
    """A server on free loopback ports. It stops when this Python process ends, even if that is killed.

    `settings` has keys of `daybook config`. Without `data`, the data directory is temporary, and `close` deletes it.
    `timeout_seconds` limits a start, a stop and each call of `sql`.
    """

    def __init__(self, settings: Mapping[str, object] | None = None, *, data: str | os.PathLike | None = None,
                 program: str | os.PathLike | None = None, timeout_seconds: float = 60):
        self.settings = {**_SETTINGS, **(settings or {})}
        self.program = program or find_program()
        self.timeout_seconds = timeout_seconds
        self._directory = tempfile.TemporaryDirectory(prefix="daybook-")
        self.data = Path(data or Path(self._directory.name, "data")).resolve()
        self._log = Path(self._directory.name, "log")
        self._addresses: dict[str, str] = {}
        self._process: subprocess.Popen | None = None

    def __enter__(self) -> Server:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_) -> None:
        self.close()

    @property
    def bootstrap_servers(self) -> str:
        """The address for Kafka clients."""
        return self._address("kafka")

    @property
    def http_url(self) -> str:
        """The URL of the HTTP API and the console."""
        return f"http://{self._address('http')}"

    @property
    def postgres_url(self) -> str:
        """The URL for PostgreSQL clients. It signs in as the administrator if `security.admin_password` is set."""
        return f"postgresql://{self._user_info() or 'daybook@'}{self._address('sql')}/daybook"

    @property
    def kurrentdb_url(self) -> str:
        """The URL for KurrentDB clients."""
        return f"kurrentdb://{self._user_info()}{self._address('http')}?tls=false"

    def start(self) -> Server:
        """Starts the server, and waits until it accepts clients. After `stop` or `kill`, it has the same data and ports."""
        if self._process:
            raise ServerError("the server has already been started; call stop() or kill() first")

        # With --supervised, the server stops when its standard input is closed.
        command = [self.program, "serve", "--supervised", "--data", self.data]
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=self._environment())

        with self._process.stdout as output:
            readable = select.poll()
            readable.register(output, select.POLLIN)
            line = output.readline().decode() if readable.poll(self.timeout_seconds * 1000) else ""
        if not line.startswith("daybook ready "):
            self.kill()
            raise self._error("did not start")

        self._addresses = {name: re.search(rf" {name}=(\S+)", line)[1] for name in _LISTENERS}
        return self

    def stop(self) -> None:
        """Stops the server normally, and keeps its data. Raises ServerError if it has failed."""
        if status := self._end(signal.SIGTERM):
            raise self._error(f"ended with status {status}")

    def kill(self) -> None:
        """Ends the server as a crash would, and keeps its data."""
        self._end(signal.SIGKILL)

    def close(self) -> None:
        """Stops the server, and deletes its temporary files."""
        try:
            self.stop()
        finally:
            self._directory.cleanup()

    def log(self) -> str:
        """Returns all that the server has logged, or an empty text after `close`."""
        return self._log.read_text(errors="replace") if self._log.exists() else ""

    def sql(self, statements: str) -> list[tuple[str | None, ...]]:
        """Runs statements in a new session, and returns the rows of the last with their values as text.

        Raises SqlError if a statement fails, or if the result has more than 10,000 rows or about 8 MiB.
        """
        headers = {"Content-Type": "application/json"}
        if credentials := self._credentials():
            headers["Authorization"] = "Basic " + base64.b64encode(":".join(credentials).encode()).decode()

        connection = http.client.HTTPConnection(self._address("http"), timeout=self.timeout_seconds)
        try:
            connection.request("POST", "/sql", json.dumps({"query": statements, "limit": _ROWS_MAX}), headers)
            response = connection.getresponse()
            result = json.load(response)
        finally:
            connection.close()

        if response.status != http.client.OK:
            raise SqlError("; ".join(filter(None, [result.get("detail"), result.get("hint")])), result.get("sqlstate"))
        if result["truncated"]:
            raise SqlError("the result is too large for sql(); connect a PostgreSQL client to postgres_url")
        return [tuple(row) for row in result["rows"]]

    def _environment(self) -> dict[str, str]:
        """Passes the settings as variables, which other users cannot read. The caller's own could name a real cluster or bucket."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("DAYBOOK_")}
        listeners = {f"{name}.listen": self._addresses.get(name, "127.0.0.1:0") for name in _LISTENERS}
        for key, value in {**listeners, **self.settings}.items():
            environment["DAYBOOK_" + key.upper().replace(".", "_")] = str(value).lower() if isinstance(value, bool) else str(value)
        return environment

    def _address(self, listener: str) -> str:
        if not self._addresses:
            raise ServerError("the server has no address yet; call start(), or use it in a `with` statement")
        return self._addresses[listener]

    def _credentials(self) -> tuple[str, str] | None:
        password = self.settings.get("security.admin_password")
        return (str(self.settings.get("security.admin_user", "admin")), str(password)) if password else None

    def _user_info(self) -> str:
        credentials = self._credentials()
        return ":".join(quote(part, safe="") for part in credentials) + "@" if credentials else ""

    def _end(self, how: signal.Signals) -> int:
        """Returns the exit status, or 0 if the server was not running."""
        process = self._process
        if not process:
            return 0

        self._process = None
        with process:
            process.send_signal(how)
            try:
                process.wait(self.timeout_seconds)
            except subprocess.TimeoutExpired:
                process.kill()
        return process.returncode

    def _error(self, problem: str) -> ServerError:
        return ServerError(f"Daybook {problem}:\n{self.log()[-_LOG_CHARACTERS_SHOWN:]}")
