"""Runs analytical queries in Daybook, DuckDB and PostgreSQL, measures their processor time, and compares their answers."""

import contextlib
import datetime
import decimal
import importlib
import math
import time

from harness import install, wait_until

from measure.servers import VERSIONS, Daybook, processor_s

# Detects a hang.
WAIT_SECONDS_MAX = 3600
# A server that uses less of one processor has finished its work in the background.
IDLE_SHARE = 0.05
COVERAGE_MIN = 0.9
UNCHANGED_SCANS_MAX = 10
# Parallel workers would only add processor time.
POSTGRES_PARAMETERS = ("shared_buffers=2GB", "work_mem=256MB", "maintenance_work_mem=512MB", "max_parallel_workers_per_gather=0", "jit=off",
                       "fsync=off", "wal_level=minimal", "max_wal_senders=0", "max_wal_size=8GB", "autovacuum=off", "timezone=UTC")


class Duckdb:
    name = "DuckDB"

    def __init__(self, directory):
        """Its tables are in a file, where they are compressed, as they are for its users."""
        module = client("duckdb")
        self.connection, VERSIONS[self.name] = module.connect(directory / "tables.duckdb"), module.__version__

    def measure(self, query):
        """Returns the rows, and the processor time in milliseconds."""
        before = time.process_time()
        rows = self.connection.execute(query).fetchall()
        return rows, (time.process_time() - before) * 1000


class Database:
    """A session of Daybook or PostgreSQL."""

    def __init__(self, server):
        self.server, self.name, self.is_ours = server, server.name, isinstance(server, Daybook)
        self.connection = self.connect()
        self.pid = server.pid if self.is_ours else self.value("SELECT pg_backend_pid()")

    def connect(self):
        if self.is_ours:
            url = f"{self.server.url}?options=-cdaybook.wait_ms%3D{WAIT_SECONDS_MAX * 1000}"
        else:
            url = f"postgresql://{self.server.user}@127.0.0.1:{self.server.port}/postgres"
        return client("psycopg").connect(url, autocommit=True, prepare_threshold=None)

    def rows(self, statement):
        with as_failure(f"{self.name}: {statement}"):
            result = self.connection.execute(statement)
            return result.fetchall() if result.description else []

    def value(self, query):
        return self.rows(query)[0][0]

    def measure(self, query):
        before = processor_s(self.pid)
        rows = self.rows(query)
        return rows, (processor_s(self.pid) - before) * 1000

    def copy(self, table, file, options=""):
        with as_failure(f"{self.name}: loading {file}"), self.connect() as connection, file.open("rb") as rows:
            with connection.cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv, HEADER{options})") as copy:
                while piece := rows.read(2**20):
                    copy.write(piece)

    def fill_cache(self, options, tables):
        """Scans the tables until the cache has the first one, and no longer grows. It gives up if the cache stays incomplete."""
        known, unchanged = None, 0
        while unchanged < (1 if self.cached(next(iter(tables)), "cache_coverage") >= COVERAGE_MIN else UNCHANGED_SCANS_MAX):
            for table in tables:
                self.rows(f"SELECT count(*) FROM {table}")
            wait_until("the server is idle", lambda: self.is_idle(options), WAIT_SECONDS_MAX)
            cached = self.value("SELECT sum(cache_rows) FROM daybook.tables")
            known, unchanged = cached, unchanged + 1 if cached == known else 0

    def is_idle(self, options):
        before, seconds = processor_s(self.pid), 1 if options.smoke else 3
        time.sleep(seconds)
        return options.smoke or processor_s(self.pid) - before < seconds * IDLE_SHARE

    def cached(self, table, column):
        return self.value(f"SELECT coalesce({column}, 0) FROM daybook.tables WHERE name = '{table}'")


def client(module):
    install.import_from("venv-scans")
    return importlib.import_module(module)


@contextlib.contextmanager
def as_failure(what):
    """Makes the error of a statement fail only its part."""
    try:
        yield
    except client("psycopg").Error as error:
        raise RuntimeError(f"{what}: {error}") from None


def check_answer(what, rows, expected):
    """Rows can be tied in their order. DuckDB divides in floating point."""
    def comparable(rows):
        return sorted(([in_common_form(value) for value in row] for row in rows), key=lambda row: [(value is None, value) for value in row])

    def is_equal(value, other):
        return math.isclose(value, other, rel_tol=1e-11) if isinstance(value, float) and other is not None else value == other

    if len(rows) != len(expected):
        raise RuntimeError(f"{what} has {len(rows)} rows, and {len(expected)} in DuckDB")
    for row, other in zip(comparable(rows), comparable(expected)):
        if not all(map(is_equal, row, other)):
            raise RuntimeError(f"{what} has the row {row}, and {other} in DuckDB")


def in_common_form(value):
    """DuckDB's tables have their times without a zone."""
    if isinstance(value, datetime.datetime) and value.tzinfo:
        return value.astimezone(datetime.timezone.utc).replace(tzinfo=None)
    return float(value) if isinstance(value, decimal.Decimal) else value
