"""The PostgreSQL server, which is the captured database, the model and the target of the sinks.

In the database `shop`, Daybook captures the schema `public`. The schema `model` has the expected rows of Daybook's own
tables. The sinks write to the database `target`.
"""

import signal

import psycopg
from harness import WAIT_SECONDS_MAX, Postgres
from harness.postgres import ENGLISH


class Database:
    def __init__(self, directory):
        parameters = ["wal_level=logical", "fsync=off", "jit=off", "timezone=UTC", "search_path=public,model", f"lock_timeout={WAIT_SECONDS_MAX}s"]
        # After a rollback, WAIT FOR SOURCE waits for the WAL writer, which by default pauses for 200 ms.
        parameters.append("wal_writer_delay=10ms")
        self.server = Postgres(directory, *parameters, locale=ENGLISH).start()
        self.server.sql("CREATE DATABASE shop")
        self.server.sql("CREATE DATABASE target")
        self.connect()
        self.sql("CREATE SCHEMA model")

    def url(self, name):
        """PostgreSQL ignores the password. It makes the source and the sinks depend on the key of stored secrets."""
        return f"postgresql://{self.server.user}:unused-secret@127.0.0.1:{self.server.port}/{name}?sslmode=disable"

    def connect(self):
        self.session = connect(self.url("shop"))
        self.target = connect(self.url("target"))

    def sql(self, text, parameters=None):
        return execute(self.session, text, parameters)

    def kill(self):
        """After SIGQUIT, PostgreSQL writes no checkpoint, and must recover at its next start."""
        self.server.stop(signal.SIGQUIT)
        self.session.close()
        self.target.close()

    def restart(self):
        self.kill()
        self.server.start()
        self.connect()


def connect(url):
    # A prepared statement fails if a migration has changed the types of its result.
    return psycopg.connect(url, autocommit=True, prepare_threshold=None)


def execute(session, text, parameters=None):
    cursor = session.execute(text, parameters)
    return cursor.fetchall() if cursor.description else []
