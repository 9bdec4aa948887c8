"""What the suites `leases` and `following` share: SQL, waits, and a PostgreSQL server for sources and sinks."""

import contextlib
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import Postgres, end_all, install, wait_until


def url_of(server):
    if isinstance(server, Postgres):
        return f"postgresql://{server.user}@127.0.0.1:{server.port}/postgres"
    return f"postgresql://daybook@{server.addresses['sql']}/daybook"


def sql(server, statement):
    import psycopg
    with psycopg.connect(url_of(server), autocommit=True) as connection:
        result = connection.execute(statement)
        return result.fetchall() if result.description else None


def rows_or_error(server, statement):
    import psycopg
    try:
        return sql(server, statement)
    except psycopg.Error as error:
        return str(error)


def equal(found, expected):
    assert found == expected, f"expected {expected}, found {found}"


def eventually(server, query, expected):
    wait_until(lambda: f"{query} = {expected}, but found {rows_or_error(server, query)}",
               lambda: rows_or_error(server, query) == expected, pause_seconds=0.2)


@contextlib.contextmanager
def repeatedly(work):
    """Calls `work` on another thread for the duration of a `with` block."""
    done = threading.Event()

    def repeat():
        while not done.wait(0.1):
            work()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        running.result()


def start_postgres(directory):
    return Postgres(directory / "postgres", "wal_level=logical", "fsync=off", locale="C").start()


class Pipeline:
    """A source that captures the table `stock`, a sink that copies it back, and a sink that its user has paused."""

    def __init__(self, postgres, daybook):
        self.postgres = postgres
        connection = f"connection = '{url_of(postgres)}'"
        sql(postgres, "CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 1), (2, 2), (3, 3)")
        # By default, the slot would wait for the replica, and could not get ahead of it.
        sql(daybook, f"CREATE SOURCE shop FROM POSTGRES ({connection}, tables = 'public.stock', wal_retained_warning_bytes = '1') FOR ALL TABLES")
        sql(daybook, f"CREATE SINK stock_out FROM stock INTO POSTGRES ({connection}, table = 'stock_copy')")
        sql(daybook, "CREATE TABLE notes (id int PRIMARY KEY)")
        sql(daybook, "INSERT INTO notes VALUES (1)")
        sql(daybook, f"CREATE SINK notes_out FROM notes INTO POSTGRES ({connection}, table = 'notes_copy')")
        sql(daybook, f"CREATE SINK unused FROM notes INTO POSTGRES ({connection}, table = 'unused', paused = true)")
        self.wait_for_copy()

    def wait_for_copy(self):
        eventually(self.postgres, "SELECT id, n FROM stock_copy ORDER BY id", sql(self.postgres, "SELECT id, n FROM stock ORDER BY id"))

    def wait_for(self, replica):
        eventually(replica, "SELECT count(*) FROM stock", [(3,)])
        eventually(replica, "SELECT count(*) FROM daybook.sinks WHERE name = 'unused'", [(1,)])

    def get_ahead(self, daybook):
        """Moves the slot and the targets past what the replica has. The caller must have cut it off."""
        sql(self.postgres, "DELETE FROM stock WHERE id = 1; UPDATE stock SET n = 20 WHERE id = 2; INSERT INTO stock VALUES (4, 4)")
        [(position,)] = sql(self.postgres, "SELECT pg_current_wal_lsn()::text")
        sql(daybook, "INSERT INTO notes VALUES (2)")
        self.wait_for_copy()
        eventually(self.postgres, "SELECT id FROM notes_copy ORDER BY id", [(1,), (2,)])
        eventually(self.postgres, f"SELECT confirmed_flush_lsn >= '{position}' FROM pg_replication_slots", [(True,)])

    def check_repair(self, promoted):
        sql(self.postgres, "INSERT INTO stock VALUES (5, 5)")
        sql(promoted, "INSERT INTO notes VALUES (3)")
        sql(promoted, "ALTER SOURCE shop SET (tables = 'public.stock')")
        promoted.restart()

        eventually(promoted, "SELECT state, paused_by FROM daybook.sources", [("paused", "promotion")])
        equal(sql(promoted, "SELECT DISTINCT state FROM daybook.sinks"), [("paused",)])
        equal(sql(promoted, "SELECT id, n FROM stock ORDER BY id"), [(1, 1), (2, 2), (3, 3)])
        equal(sql(self.postgres, "SELECT id FROM notes_copy ORDER BY id"), [(1,), (2,)])

        resumed = promoted.run("cluster", "resume").stdout.splitlines()
        equal(resumed, ["resumed source shop", "resumed sink notes_out", "resumed sink stock_out"])
        eventually(promoted, "SELECT id, n FROM stock ORDER BY id", [(2, 20), (3, 3), (4, 4), (5, 5)])
        self.wait_for_copy()

        # Only the target has the lost note, so the sink deletes it only when the operator says so.
        eventually(promoted, "SELECT state FROM daybook.sinks WHERE name = 'notes_out'", [("failed",)])
        sql(promoted, "ALTER SINK notes_out RELOAD")
        eventually(self.postgres, "SELECT id FROM notes_copy ORDER BY id", [(1,), (3,)])
        equal(sql(promoted, "SELECT state, paused_by FROM daybook.sinks WHERE name = 'unused'"), [("paused", "user")])


def main(scenarios, description):
    """Runs the methods `test_*` of the class `scenarios` that the arguments name, in the order of the class."""
    known = [name.removeprefix("test_") for name in vars(scenarios) if name.startswith("test_")]
    if not set(sys.argv[1:]) <= set(known):
        print(f"{description}\nThe scenarios are {', '.join(known)}. By default all run. A failed run keeps its data and logs.")
        sys.exit(0 if "--help" in sys.argv else 2)

    install.import_from("venv-sql")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-connectors-"))
    # PostgreSQL can run as another user.
    os.chmod(directory, 0o755)
    print(f"data and logs are in {directory}", flush=True)

    running = scenarios(directory)
    for name in [name for name in known if name in (sys.argv[1:] or known)]:
        begin = time.monotonic()
        getattr(running, f"test_{name}")()
        running.check()
        print(f"{name}: passed, {time.monotonic() - begin:.0f} s", flush=True)
    end_all()
    shutil.rmtree(directory)
