"""Runs PostgreSQL and Daybook side by side and compares their answers, for `postgres`, `random-queries` and `constants`."""

import collections
import contextlib
import decimal
import json
import os
import re
import tempfile
import threading

from harness import Postgres, TemporaryDaybook, end_all, install

install.import_from("venv-sql")
import confluent_kafka  # noqa: E402
import confluent_kafka.admin  # noqa: E402
import psycopg  # noqa: E402

STATEMENT_SECONDS_MAX = 10
FLOAT4, FLOAT8, JSON = 700, 701, 114
SAME, BOTH_FAIL, NOTATION, ROW_ORDER, DIFFERS, ACCEPTED, REFUSED, SKIPPED = OUTCOMES = (
    "same", "both fail", "other notation", "other row order", "differs silently", "only PostgreSQL fails", "refused", "not compared")

Rows = collections.namedtuple("Rows", "rows types names")
Failure = collections.namedtuple("Failure", "sqlstate message")


def answer(db, statement, parameters=None):
    try:
        result = db.execute(statement, parameters, prepare=False).pgresult
    except psycopg.Error as error:
        return Failure(error.sqlstate, str(error).partition("\n")[0])
    columns = range(result.nfields)

    def text(value):
        return None if value is None else value.decode(errors="replace")

    rows = [tuple(text(result.get_value(row, column)) for column in columns) for row in range(result.ntuples)]
    return Rows(rows, [result.ftype(column) for column in columns], [text(result.fname(column)) for column in columns])


def sort_columns(query, names):
    """The indexes of the leading keys of the outermost ORDER BY that are result columns."""
    count = 1
    while count:
        query, count = re.subn(r"'[^']*'|\([^()']*\)", "?", query)
    order, columns = re.search(r"\border\s+by\s(.*?)(\b(limit|offset|fetch|for)\b|$)", query.lower(), re.S), []
    for key in order[1].split(",") if order else []:
        key = re.sub(r"\s(asc|desc|nulls|using)\b.*", "", key, flags=re.S).strip()
        if not key.isdigit() and names.count(key) != 1:
            break
        columns.append(int(key) - 1 if key.isdigit() else names.index(key))
    return columns


def without_notation(value, pg_type):
    try:
        if value is not None and pg_type in (FLOAT4, FLOAT8):
            return str(decimal.Context(prec=6 if pg_type == FLOAT4 else 14).normalize(decimal.Decimal(value)))
        if value is not None and pg_type == JSON:
            return repr(json.loads(value, object_pairs_hook=lambda pairs: tuple(sorted(pairs, key=lambda pair: pair[0]))))
    except (ValueError, ArithmeticError):
        pass
    return value


def compare(want, got, query=""):
    """The outcome for PostgreSQL's answer `want`. The order of rows is ignored without `query`."""
    if isinstance(want, Failure):
        return BOTH_FAIL if isinstance(got, Failure) else ACCEPTED
    if isinstance(got, Failure):
        return REFUSED
    if len(want.types) != len(got.types):
        return DIFFERS
    keys = sort_columns(query, want.names)

    def summary(rows):
        return (collections.Counter(rows), [[row[key] for key in keys] for row in rows])

    if summary(want.rows) == summary(got.rows):
        return SAME

    def plain(rows):
        return summary([tuple(map(without_notation, row, want.types)) for row in rows])

    return NOTATION if plain(want.rows) == plain(got.rows) else DIFFERS


def difference(one, other):
    """The part of an answer that the other answer lacks."""
    if isinstance(one, Rows) and isinstance(other, Rows):
        return list(collections.Counter(one.rows) - collections.Counter(other.rows))
    return one.rows if isinstance(one, Rows) else one


class Servers:
    """Both servers. `problems` has what Daybook logged, after it has stopped."""

    def __init__(self, directory):
        self.postgres = Postgres(f"{directory}/postgres", "fsync=off", "jit=off", "timezone=UTC", "max_parallel_workers_per_gather=0",
                                 f"statement_timeout={STATEMENT_SECONDS_MAX}s").start()
        self.postgres.sql("CREATE DATABASE regression TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'")
        self.server = TemporaryDaybook()
        kafka = {"bootstrap.servers": self.server.addresses["kafka"], "log_level": 0}
        self.admin, self.producer = confluent_kafka.admin.AdminClient(kafka), confluent_kafka.Producer(kafka)
        self.problems = []
        self.connect()

    def connect(self):
        host, port = self.server.addresses["sql"].rsplit(":", 1)
        self.ours = psycopg.connect(host=host, port=port, user="suite", dbname="daybook", autocommit=True)
        self.ours.execute(f"SET statement_timeout = {STATEMENT_SECONDS_MAX * 1000}")

    def ask(self, statement):
        """Daybook's answer. Restarts the server after a timeout, because a cancelled query can continue to run."""
        watchdog = threading.Timer(2 * STATEMENT_SECONDS_MAX, self.server.process.kill)
        watchdog.start()
        got = answer(self.ours, statement)
        watchdog.cancel()
        if self.ours.closed or got[0] == "57014":
            self.server.restart()
            self.connect()
        return got

    def connect_postgres(self):
        return psycopg.connect(host="127.0.0.1", port=self.postgres.port, user=self.postgres.user, dbname="regression", autocommit=True,
                               prepare_threshold=None)

    def create_topic(self, topic):
        self.admin.create_topics([confluent_kafka.admin.NewTopic(topic, 1, 1)])[topic].result()
        self.producer.list_topics(topic)

    @classmethod
    @contextlib.contextmanager
    def running(cls, *arguments):
        with tempfile.TemporaryDirectory(prefix="daybook-sql-") as directory:
            # PostgreSQL runs as another user.
            os.chmod(directory, 0o755)
            servers = None
            try:
                servers = cls(directory, *arguments)
                yield servers
            finally:
                if servers:
                    servers.problems = servers.server.close()
                end_all()
