"""The databases of a test. Their servers start when a test first needs them, and serve all later tests of the run."""

import atexit
import functools
import itertools
import pathlib
import shutil
import tempfile

import psycopg
import pymysql
from harness import WAIT_SECONDS_MAX, Postgres, functions, wait_until
from harness.postgres import ENGLISH, PostgresWithVectors
from sources.mysql_server import PASSWORD, MariaDbServer, MySqlServer, execute

NUMBERS = itertools.count(1)


class PostgresDatabase:
    kind = "POSTGRES"
    server_type = Postgres

    def __init__(self, name, options=""):
        """`options` are those of CREATE DATABASE."""
        self.server = shared_server(self.server_type, "wal_level=logical", "fsync=off", "timezone=UTC", locale=ENGLISH)
        self.name = f"{name}_{next(NUMBERS)}"
        self.url = f"postgresql://{self.server.user}@127.0.0.1:{self.server.port}/{self.name}?sslmode=disable"
        self.server.sql(f"CREATE DATABASE {self.name} {options}")

    def connect(self):
        return psycopg.connect(self.url, autocommit=True, prepare_threshold=None, options=f"-c lock_timeout={WAIT_SECONDS_MAX}s")

    def sql(self, *statements):
        """Runs each text as one transaction, and returns the rows of the last one."""
        with self.connect() as session:
            return run_all(session, statements)

    def drop(self):
        """This also removes its slots, whose names the next test needs."""
        end_streams = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active AND database = current_database()"
        wait_until("the end of the replication sessions", lambda: not self.sql(end_streams))
        self.server.sql(f"DROP DATABASE {self.name} WITH (FORCE)")


class VectorDatabase(PostgresDatabase):
    server_type = PostgresWithVectors


class MySqlDatabase:
    kind = "MYSQL"
    server_type = MySqlServer

    def __init__(self, name):
        self.server = shared_server(self.server_type)
        self.name = name
        self.url = f"mysql://capture:{PASSWORD}@127.0.0.1:{self.server.port}/{name}"
        self.server.sql(f"CREATE DATABASE {name}")

    def connect(self):
        return pymysql.connect(unix_socket=str(self.server.directory / "socket"), user="root", database=self.name, autocommit=True,
                               client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS)

    def sql(self, *statements):
        with self.connect() as session:
            return [execute(session, statement) for statement in statements][-1]

    def drop(self):
        self.server.sql(f"DROP DATABASE {self.name}")


class MariaDbDatabase(MySqlDatabase):
    server_type = MariaDbServer


@functools.cache
def shared_server(server_type, *arguments, **more):
    directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-database-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    server_type.install()
    server = server_type(directory, *arguments, **more)
    server.start()
    functions.SHARED_SERVERS.append(server)
    return server


def run_all(session, statements):
    for statement in statements:
        cursor = session.execute(statement)
    return cursor.fetchall() if cursor.description else []
