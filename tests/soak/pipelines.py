"""The SQL workloads of the production run: a captured database, transactions in Daybook, their views, and the targets of sinks."""

import collections
import itertools
import logging
import random
import secrets
import threading
import time

import psycopg

from application import TOPICS
from harness import WAIT_SECONDS_MAX, Postgres, wait_until
from hosted_cluster import POSTGRES_ADDRESS
from judges import Promise, Write, lost_suffix, require, same
from workloads import sql

ACCOUNTS = 2000
# The text of an account makes the table large enough for the size of the bucket to show whether restore points repeat it.
TEXT_OF_1_KB = "(SELECT string_agg(md5(id || '/' || part), '') FROM generate_series(1, 32) AS part)"
# By default, the history of a table or a view would grow during the whole run.
RETAIN = "retain = '1 minute'"
VIEWS = {
    "classes": "SELECT id % 7 AS class, count(*) AS records, sum(amount) AS total FROM accounts GROUP BY 1",
    "turnover": "SELECT id % 5 AS class, count(*) AS records, sum(n) AS total FROM journal JOIN accounts ON id = account GROUP BY 1",
    "balances": "SELECT wallet, count(*) AS records, sum(amount) AS total FROM payments GROUP BY 1",
}
# A comparison scans the tables, so it is less frequent than a write.
VIEW_PAUSE_SECONDS = 2
WAIT_MS_MAX = WAIT_SECONDS_MAX * 1000


class Database(Postgres):
    """Has the databases `bank` and `target`. Daybook needs a password for them, so its sources and sinks depend on `secrets.key`."""

    def __init__(self, directory):
        super().__init__(directory, "wal_level=logical", "fsync=off", "listen_addresses=*", user="postgres", locale="C")
        self.password = secrets.token_hex(12)
        self.initialize()
        with (self.data / "pg_hba.conf").open("a") as rules:
            rules.write("host all daybook samenet scram-sha-256\n")

        self.start()
        for statement in (f"CREATE ROLE daybook SUPERUSER LOGIN PASSWORD '{self.password}'", "CREATE DATABASE bank", "CREATE DATABASE target"):
            self.sql(statement)

    def connect(self, name):
        return psycopg.connect(f"postgresql://{self.user}@127.0.0.1:{self.port}/{name}", autocommit=True)

    def option(self, name):
        return f"connection = 'postgresql://daybook:{self.password}@{POSTGRES_ADDRESS}:{self.port}/{name}?sslmode=disable'"


def connect_to_any(members, credentials):
    address = random.choice(members).addresses["sql"]
    return psycopg.connect(credentials.sql_url(address), autocommit=True, connect_timeout=5)


def note_outage(what, error):
    """Fails unless a fault explains the error. A member that is not ready must not say that the password is wrong."""
    require(isinstance(error, psycopg.OperationalError) and "password" not in str(error), f"{what}: {error!r}")
    logging.info("%s: %r", what, error)


class Bank:
    """Each PostgreSQL transaction moves an amount between two accounts, and adds a numbered row to a journal."""

    def __init__(self, database, member):
        self.db = database.connect("bank")
        self.written = 0
        # Holding the lock pauses the load.
        self.writing = threading.Lock()
        self.db.execute("CREATE TABLE accounts (id int PRIMARY KEY, amount int, text text); CREATE TABLE journal (n int PRIMARY KEY, account int);"
                        f"INSERT INTO accounts SELECT id, 0, {TEXT_OF_1_KB} FROM generate_series(1, {ACCOUNTS}) AS id")
        self.step()
        sql(member, f"CREATE SOURCE bank FROM POSTGRES ({database.option('bank')}) FOR ALL TABLES", f"WAIT FOR SOURCE bank TIMEOUT {WAIT_MS_MAX}",
            *(f"ALTER TABLE {table} SET ({RETAIN})" for table in ("accounts", "journal")))

    def step(self):
        with self.writing:
            self.written += 1
            payer, payee = random.sample(range(1, ACCOUNTS + 1), 2)
            self.db.execute(f"UPDATE accounts SET amount = amount - {self.written} WHERE id = {payer};"
                            f"UPDATE accounts SET amount = amount + {self.written} WHERE id = {payee};"
                            f"INSERT INTO journal VALUES ({self.written}, {payer})")

    def rows(self, query):
        return self.db.execute(query).fetchall()


class Payments:
    """Each SQL transaction in Daybook inserts two rows whose amounts have the sum 0. One in five is rolled back."""

    WALLETS = 20

    def __init__(self, cluster, credentials):
        self.cluster = cluster
        self.credentials = credentials
        self.session = None
        self.numbers = itertools.count()
        self.acknowledged = 0
        # Holding the lock pauses the load.
        self.writing = threading.Lock()
        # The writes that are not judged yet, and whether each judged one was stored.
        self.writes = []
        self.judged = {}
        sql(cluster.primary[0], f"CREATE TABLE payments (name text, wallet int, amount int, PRIMARY KEY (name, wallet)) WITH ({RETAIN})",
            f"GRANT SELECT, INSERT ON payments TO {credentials.user}")

    def step(self):
        with self.writing:
            write = Write(f"payment-{next(self.numbers)}", "transaction", time.monotonic(), is_aborted=random.random() < 0.2)
            try:
                self.pay(write)
                if not write.is_aborted:
                    write = write._replace(end=time.monotonic())
                    self.acknowledged += 1
            except psycopg.Error as error:
                self.disconnect()
                note_outage(write.name, error)
            finally:
                self.writes.append(write)

    def pay(self, write):
        self.session = self.session or connect_to_any(self.cluster.primary, self.credentials)
        self.session.execute("BEGIN")
        for wallet, amount in zip(random.sample(range(self.WALLETS), 2), (5, -5)):
            self.session.execute("INSERT INTO payments VALUES (%s, %s, %s)", [write.name, wallet, amount])
        self.session.execute("ROLLBACK" if write.is_aborted else "COMMIT")

    def disconnect(self):
        if self.session:
            self.session.close()
        self.session = None

    def take_writes(self):
        """Returns the writes since the last call. The load must be paused."""
        writes = self.writes
        self.writes = []
        return writes

    def judge(self, member, writes):
        """Checks that a prefix of `writes` is stored, and that earlier writes have not changed. Returns the acknowledged writes that are lost."""
        rows = collections.defaultdict(list)
        for name, wallet in sql(member, "SELECT name, wallet FROM payments"):
            rows[name].append(wallet)

        for name, wallets in self.judged.items():
            same(f"the rows of the earlier write {name}", wallets, sorted(rows[name]))
        self.judged |= {write.name: sorted(rows[write.name]) for write in writes}
        return lost_suffix(writes, rows, 2)


class Views:
    """Compares a view with its query in one transaction, on any member."""

    def __init__(self, cluster, credentials):
        self.cluster = cluster
        self.credentials = credentials
        self.comparisons = 0
        sql(cluster.primary[0], *(f"CREATE MATERIALIZED VIEW {name} WITH ({RETAIN}) AS {query}" for name, query in VIEWS.items()),
            f"ALTER MATERIALIZED VIEW booked SET ({RETAIN})", f"GRANT SELECT ON ALL TABLES IN SCHEMA public TO {credentials.user}")

    def step(self):
        time.sleep(VIEW_PAUSE_SECONDS)
        name = random.choice(list(VIEWS))
        try:
            with connect_to_any(self.cluster.members, self.credentials) as session:
                self.compare(session, name)
        except psycopg.Error as error:
            note_outage(name, error)

    def compare(self, session, name):
        with session.transaction():
            rows = sorted(session.execute(f"SELECT * FROM {name}"))
            expected = sorted(session.execute(VIEWS[name]))

        what = f"the view {name} on {session.info.host}"
        same(what, expected, rows)
        require(name == "turnover" or sum(row[2] for row in rows) == 0, f"{what} shows a part of a transaction: {rows}")
        self.comparisons += 1


class Target:
    """A table in PostgreSQL with the names of writes. It is judged like a consumer."""

    def __init__(self, db, table, kind, promise):
        self.db = db
        self.table = table
        self.name = f"target {table}"
        self.kind = kind
        self.promise = promise

    def received(self):
        return self.db.execute(f"SELECT 0, name FROM {self.table}").fetchall()

    def progress(self):
        return self.db.execute(f"SELECT count(*) FROM {self.table}").fetchone()[0]


class Sinks:
    """Five sinks into PostgreSQL, whose tables are read during the whole run."""

    # No source can bring back the lost rows of these inputs, so their sinks wait for the operator.
    OF_OWN_WRITES = ("booked", "payments")
    NAMES = ("replica", "classes_out", "booked_out", "payments_out", "entries_out")

    def __init__(self, database, member):
        self.db = database.connect("target")
        self.journal_rows = 0
        option = database.option("target")
        sql(member, f"CREATE TABLE entries (name TEXT) FROM TOPIC {TOPICS['record']} FORMAT JSON",
            f"CREATE SINK replica FROM SOURCE bank INTO POSTGRES ({option})",
            *(f"CREATE SINK {name}_out FROM {name} INTO POSTGRES ({option}, table = '{name}')" for name in ("classes", "entries", *self.OF_OWN_WRITES)))
        self.wait(member)

        self.entries = Target(self.db, "entries", "record", Promise.ONCE)
        self.booked = Target(self.db, "booked", "transaction", Promise.ONLY_STORED)
        self.payments = Target(self.db, "payments", "payment", Promise.ONLY_STORED)

    def step(self):
        """PostgreSQL has lost nothing, so its replica must never return to an earlier state."""
        rows, last, total = self.db.execute("SELECT count(*), max(n), (SELECT sum(amount) FROM accounts) FROM journal").fetchone()
        require(rows >= self.journal_rows, f"the replica had {self.journal_rows} rows of the journal, and now has {rows}")
        require(rows == last, f"the replica has only {rows} of the first {last} rows of the journal")
        require(total == 0, f"the replica shows a part of a transaction: the sum of its accounts is {total}")
        self.journal_rows = rows

    def wait(self, member):
        for name in self.NAMES:
            sql(member, f"WAIT FOR SINK {name} TOKEN 'sources' TIMEOUT {WAIT_MS_MAX}")

    def reload(self, member, lost_writes):
        """Does what the reference of sinks tells the operator. Until then, the targets must keep the names that `lost_writes` has for them."""
        def states():
            return {name: (state, error) for name, state, error in sql(member, "SELECT name, state, last_error FROM daybook.sinks")}

        for target in (self.booked, self.payments):
            sink = f"{target.table}_out"
            wait_until(lambda: f"{sink} waits for the operator: {states()}", lambda: states()[sink][0] == "failed", pause_seconds=0.5)
            error = states()[sink][1]
            logging.warning("%s: %s", sink, error)
            require("RELOAD" in error, f"{sink} has failed with {error}")
            require(lost_writes[target] <= {name for _, name in target.received()}, f"{sink} has deleted lost writes by itself")
            sql(member, f"ALTER SINK {sink} RELOAD")

    def judge(self, cluster, bank):
        """The bank and the payments must be paused."""
        def rows(query):
            return self.db.execute(query).fetchall()

        member = cluster.primary[0]
        self.wait(member)
        same("the parked rows", [], sql(member, "SELECT * FROM daybook.parked_rows"))
        payments = "SELECT name, wallet, amount FROM payments"
        same("the target payments", sorted(sql(member, payments)), sorted(rows(payments)))
        same("the target classes", sorted(bank.rows(VIEWS["classes"])), sorted(rows("SELECT class, records, total FROM classes")))

        queries = {table: f"SELECT * FROM {table}" for table in ("accounts", "journal")}
        for table, query in queries.items():
            same(f"the target {table}", sorted(bank.rows(query)), sorted(rows(query)))

        # PostgreSQL computes the expected rows of each view.
        expected = {name: bank.rows(query) for name, query in (queries | VIEWS).items() if name != "balances"}
        expected |= {"payments": rows(payments), "balances": rows(VIEWS["balances"])}
        (token,), = sql(member, "SELECT count(*) FROM payments", "SHOW daybook.last_token")
        for each in cluster.members:
            for name, wanted in expected.items():
                same(f"{name} on {each}", sorted(wanted), sorted(sql(each, f"SET daybook.token = '{token}'", f"SELECT * FROM {name}")))
