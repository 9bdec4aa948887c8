"""Daybook and PostgreSQL behind one interface: a server, its meter and one SQL session. Nothing runs before `start`."""

import http.client
import json
import signal
import time
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import psycopg
from harness import run
from measure import servers

from breadth_parts.method.meter import Meter

# Detects a hang.
WAIT_MS_MAX = 200_000
# With this threshold, psycopg prepares only the statements for which it is asked to. With None it would prepare none.
PREPARE_ON_REQUEST = 2**30
COPY_PIECE_BYTES = 2**16
# Daybook has no column cache for a smaller table.
CACHED_ROWS_MIN = 8192
CACHE_SECONDS_MAX = 45
# Compilation and parallel workers would only add processor time. `warm_up` does the work of autovacuum.
POSTGRES_PARAMETERS = (
    "fsync=on", "wal_level=logical", "jit=off", "max_parallel_workers_per_gather=0", "max_parallel_maintenance_workers=0",
    "shared_buffers=256MB", "work_mem=64MB", "max_connections=560", "timezone=UTC", "max_wal_size=2GB", "autovacuum=off",
    "random_page_cost=1.1",
)

type Values = Sequence[object] | None
# The rows of a statement. It is empty if the statement returns none.
type Answer = list[tuple[Any, ...]]


class System(Meter):
    url: str
    session: psycopg.Connection

    def __init__(self, options: Namespace, directory: Path) -> None:
        super().__init__(options)
        self.directory = directory
        self.is_started = False

    def stop(self, is_crash: bool) -> None:
        raise NotImplementedError

    def start_again(self) -> None:
        raise NotImplementedError

    def warm_up(self, table: str) -> None:
        """Brings a table into the state in which it is read fastest."""
        raise NotImplementedError

    def connect(self) -> None:
        if self.is_started:
            self.session.close()
        self.session = psycopg.connect(self.url, autocommit=True, prepare_threshold=PREPARE_ON_REQUEST)
        self.is_started = True

    def recover(self) -> None:
        """Makes the session usable after a row has failed."""
        if not self.is_started:
            return
        if self.session.closed:
            self.connect()
        self.session.rollback()

    def run(self, *statements: str) -> Answer:
        """Returns the answer of the last statement."""
        cursors = [self.session.execute(statement) for statement in statements]
        return answer_of(cursors[-1])

    def prepared(self, statement: str, values: Values = None) -> Answer:
        return answer_of(self.session.execute(statement, values, prepare=True))

    def text(self, statement: str, values: Values = None) -> Answer:
        """Sends the values inside the text, as Django, psycopg2 and Rails behind a pooler do."""
        return answer_of(psycopg.ClientCursor(self.session).execute(statement, values))

    def execute_many(self, statement: str, batch: Sequence[Values]) -> None:
        self.session.prepare_threshold = 0
        try:
            self.session.cursor().executemany(statement, batch)
        finally:
            self.session.prepare_threshold = PREPARE_ON_REQUEST

    def copy(self, statement: str, data: bytes) -> None:
        with self.session.cursor().copy(statement) as copy:
            for offset in range(0, len(data), COPY_PIECE_BYTES):
                copy.write(data[offset:offset + COPY_PIECE_BYTES])

    def psql(self, command: str) -> bytes:
        return run(servers.Postgres.program("psql"), "-X", self.url, "-c", command).encode()


class Daybook(System):
    server: servers.Daybook

    @property
    def files(self) -> Path:
        """The directory in which the server can read and write files."""
        return self.directory / "files"

    def start(self, *settings: str, user: str = "bench") -> None:
        """A setting has the form KEY=VALUE. `user` has the form NAME or NAME:PASSWORD."""
        self.files.mkdir(parents=True, exist_ok=True)
        self.server = servers.Daybook(self.options, self.directory / "data", f"sinks.directory={self.files}", *settings)
        self.url = f"postgresql://{user}@{self.server.sql}/daybook"
        self.connect()

    def stop(self, is_crash: bool) -> None:
        if is_crash:
            self.server.kill()
        else:
            self.server.stop()

    def start_again(self) -> None:
        self.server.start()
        self.connect()

    def connect(self) -> None:
        super().connect()
        self.run("SET daybook.wait_ms = '280s'")
        self.pid = self.server.pid
        self.http_connection = http.client.HTTPConnection(self.server.http, timeout=WAIT_MS_MAX / 1000)

    def recover(self) -> None:
        super().recover()
        if self.is_started:
            self.http_connection.close()

    def warm_up(self, table: str) -> None:
        if self.run(f"SELECT count(*) FROM {table}")[0][0] < CACHED_ROWS_MIN:
            return
        deadline = time.monotonic() + CACHE_SECONDS_MAX
        while time.monotonic() < deadline:
            if self.run(f"SELECT cache_coverage > 0.95 FROM daybook.tables WHERE name = '{table}'") == [(True,)]:
                return
            time.sleep(0.5)
        print(f"  the column cache of {table} is not complete", flush=True)

    def http(self, method: str, path: str, body: object = None) -> bytes:
        """Sends a request over a connection that stays open."""
        if body is None:
            self.http_connection.request(method, path)
        else:
            self.http_connection.request(method, path, json.dumps(body), {"content-type": "application/json"})

        response = self.http_connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise RuntimeError(f"{method} {path} has the status {response.status}: {content[:300]!r}")
        return content

    def cli(self, *words: object, text: str = "") -> None:
        """Runs `daybook WORDS` with the input `text`."""
        self.server.run(*words, input=text)


class Postgres(System):
    server: servers.Postgres

    def start(self, server_type: type[servers.Postgres] = servers.Postgres) -> None:
        self.server = server_type(self.directory, *POSTGRES_PARAMETERS, user="postgres", locale="C")
        self.url = f"postgresql://postgres@127.0.0.1:{self.server.port}/postgres"
        self.connect()

    def stop(self, is_crash: bool) -> None:
        self.server.stop(signal.SIGQUIT if is_crash else signal.SIGINT)

    def start_again(self) -> None:
        self.server.start()
        self.connect()

    def connect(self) -> None:
        super().connect()
        self.pid = self.server.processes[0].pid

    def warm_up(self, table: str) -> None:
        self.run(f"VACUUM ANALYZE {table}")


def answer_of(cursor: psycopg.Cursor) -> Answer:
    return cursor.fetchall() if cursor.description else []
