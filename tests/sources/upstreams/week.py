"""A week of operations on a database under load, in the order of the seed. After each, Daybook must again equal the database."""

import collections
import contextlib
import decimal
import itertools
import json
import time

from harness import WAIT_SECONDS_MAX, Postgres, install, wait_until
from harness.files import files_with
from mysql_server import MariaDbServer, MySqlServer
from node import Daybook
from upstream import Upstream
from week.application import HIDDEN, SHOWN, TABLES, TOTALS, Application, first_payments, schema
from week.databases import MariaDbDatabase, MySqlDatabase, Postgres17Database, PostgresDatabase

# How often the long form runs each operation.
LONG_ROUNDS = 3
LOG_LINES = 25


class WeekOfOperations(Upstream):
    database_type = None
    long_scenarios = ("three_members",)

    def check_one_node(self):
        Week(self, self.daybook, "one-node").run()

    def check_three_members(self):
        self.daybook.cluster.stop()
        self.daybook = Daybook(self.directory / "cluster", {}, 3)
        Week(self, self.daybook, "three-members").run()


class Week:
    """Each method `operate_NAME` is an operation."""

    def __init__(self, upstream, daybook, name):
        self.daybook, self.random, self.is_long = daybook, upstream.random, upstream.long
        directory = upstream.directory / name
        directory.mkdir()
        self.database = upstream.database_type(directory)
        self.application = Application(self.database, self.random.random())

        self.numbers, self.types = itertools.count(2), itertools.cycle(["BIGINT", "DECIMAL(20, 2)", "INT"])
        # The application does not use these columns.
        self.spare_columns = [("customers", "fax")]
        self.done = []

    def run(self):
        names = [name.removeprefix("operate_") for name in vars(Week) if name.startswith("operate_")]
        # The tools are installed only for the long form.
        plan = names * LONG_ROUNDS if self.is_long else [name for name in names if name != "rewrite_online"]
        self.random.shuffle(plan)

        with contextlib.closing(self.database), self.application_and_source():
            for name in plan:
                with self.step(name):
                    getattr(self, f"operate_{name}")()
                    # The source is probably still reacting to the operation.
                    if self.is_long and (kill := self.random.choice([None, None, self.operate_kill_daybook, self.operate_kill_database])):
                        self.done.append(f"with {kill.__name__.removeprefix('operate_')}")
                        kill()
                    self.compare()

            with self.step("the end"):
                self.verify()
                self.search_files()

    @contextlib.contextmanager
    def application_and_source(self):
        self.database.create(schema(self.database.partitioning))
        options = {"connection": self.database.url(), "mask": "shop.customers.email, shop.payments.card", "heartbeat_interval_ms": 200,
                   "snapshot_chunk_rows": 16} | self.database.options
        listed = ", ".join(f"{name} = '{value}'" for name, value in options.items())

        with self.application.running():
            with self.step("the first copy"):
                self.application.work()
                self.daybook.sql(f"CREATE SOURCE shop FROM {self.database.kind} ({listed}) FOR ALL TABLES")
                self.catch_up()
                for name, (query, _) in TOTALS.items():
                    self.daybook.sql(f"CREATE MATERIALIZED VIEW {name} WITH (topic = '{name}') AS {query}")
                self.compare()
            yield

    @contextlib.contextmanager
    def step(self, name):
        """Adds what is needed to understand a failure."""
        begin = time.monotonic()
        self.done.append(name)
        try:
            yield
        except Exception as error:
            error.add_note(f"The operations so far: {', '.join(self.done)}")
            for query in ("SELECT * FROM daybook.sources", "SELECT * FROM daybook.source_tables"):
                with contextlib.suppress(Exception):
                    error.add_note("\n  ".join([query, *map(str, self.daybook.sql(query))]))
            for log in (*(member.log for member in self.daybook.cluster.members), self.database.primary.log):
                error.add_note("\n  ".join([f"The end of {log}", *log.read_text(errors="replace").splitlines()[-LOG_LINES:]]))
            raise
        self.done[-1] += f" ({time.monotonic() - begin:.0f} s)"

    def operate_fail_over(self):
        self.database.start_standby()
        self.application.work()
        self.database.cut_off_standby()
        self.lose_transactions(self.database.fail_over)

    def operate_restore(self):
        self.database.copy_disk(backup := self.database.directory / "backup")
        self.lose_transactions(lambda: self.database.restore_disk(backup))

    def lose_transactions(self, go_back):
        """The source has captured transactions that the database lacks after `go_back`."""
        self.application.work()
        self.catch_up()
        if self.is_long and self.random.random() < 0.5:
            return go_back()

        # The database passes the position of the source before the source connects, so the position alone looks valid.
        with self.source_paused():
            go_back()
            self.application.work(36)

    def operate_lose_slot(self):
        with self.source_paused():
            self.application.work()
            self.database.discard_changes()

    def operate_add_partition(self):
        self.database.add_partition(month := next(self.numbers))
        self.database.sql(f"INSERT INTO payments {first_payments(month)}")
        self.use_month(month)

    def operate_attach_partition(self):
        month = next(self.numbers)
        self.database.attach_partition(month, first_payments(month))
        self.use_month(month)

    def operate_detach_partition(self):
        self.database.detach_partition(self.close_month())

    def operate_drop_partition(self):
        self.database.drop_partition(self.close_month())

    def use_month(self, month):
        with self.application.paused():
            self.application.months.append(month)

    def close_month(self):
        if len(self.application.months) == 1:
            self.operate_add_partition()
        with self.application.paused():
            return self.application.months.pop(0)

    def operate_add_column(self):
        table, column = self.random.choice(TABLES), f"added_{next(self.numbers)}"
        self.database.sql(f"ALTER TABLE {table} ADD {column} INT DEFAULT 7")
        self.spare_columns.append((table, column))

    def operate_drop_column(self):
        if not self.spare_columns:
            self.operate_add_column()
        self.database.sql("ALTER TABLE {} DROP COLUMN {}".format(*self.spare_columns.pop(0)))

    def operate_rename_masked_column(self):
        name = f"address_{next(self.numbers)}"
        with self.application.paused():
            self.database.sql(f"ALTER TABLE customers RENAME COLUMN {self.application.email_column} TO {name}")
            self.application.email_column = name

    def operate_change_type(self):
        self.database.change_type("accounts", "balance", next(self.types))

    def operate_rewrite_online(self):
        for table in ("payments", "order_lines"):
            self.database.rewrite_online(table)

    def operate_create_without_grant(self):
        self.database.create_without_grant(f"scratch_{next(self.numbers)}", f"SELECT 1 AS id, '{HIDDEN}' AS salary")

    def operate_kill_daybook(self):
        leader, *_ = self.daybook.cluster.settle()
        leader.kill()
        self.daybook.cluster.settle()

    def operate_kill_database(self):
        self.database.crash(self.database.primary)
        self.database.start(self.database.primary)

    @contextlib.contextmanager
    def source_paused(self):
        self.daybook.sql("ALTER SOURCE shop PAUSE")
        wait_until("the source is paused", lambda: self.daybook.sql("SELECT 1 FROM daybook.sources WHERE state = 'paused'"))
        yield
        self.daybook.sql("ALTER SOURCE shop RESUME")

    def catch_up(self):
        self.daybook.sql(f"WAIT FOR SOURCE shop TIMEOUT {WAIT_SECONDS_MAX * 1000}")

    def compare(self):
        """A later copy would repair the tables, so they are compared after each operation."""
        self.application.work()
        self.catch_up()
        with self.application.paused():
            self.catch_up()
            for table in TABLES:
                masked = self.application.email_column, "card"
                expected = counted({name: "****" if name in masked and value else value for name, value in row.items()}
                                   for row in self.database.sql(f"SELECT * FROM {table}"))
                found = counted(self.daybook.sql(f"SELECT * FROM shop.{table}"))
                assert expected == found, f"{table} lacks {str(expected - found):.600} and has {str(found - expected):.600}"

        for name, (_, total) in TOTALS.items():
            self.check_changelog(name, total)

    def check_changelog(self, name, total):
        """Only a month that has left the table may be deleted."""
        def read():
            records = self.daybook.sql(f"SELECT key, value FROM records('{name}') ORDER BY \"offset\"")
            for record in records:
                row = json.loads(record["value"] or record["key"], parse_float=decimal.Decimal)
                is_true = row["total"] == total(row) if record["value"] else row.get("month") not in (None, *self.application.months)
                assert is_true, f"the changelog of {name} has {record}, which never existed, among {str(records):.1000}"
            return sum(map(bool, {record["key"]: record["value"] for record in records}.values()))

        # A changelog is written shortly after its view.
        rows = len(self.application.months) if name == "months" else 1
        wait_until(f"the changelog of {name} has {rows} rows", lambda: self.daybook.sql(f"SELECT 1 FROM daybook.partitions WHERE topic = '{name}'") and read() == rows)

    def verify(self):
        """The application continues meanwhile."""
        rows = {row["table"]: row for row in self.daybook.sql("VERIFY SOURCE shop")}
        for row in (rows[f"shop.{table}"] for table in TABLES):
            assert int(row["rows"]) > 0 and not row["problem"], row
            assert all(row[count] == "0" for count in ("missing", "different", "extra", "rejected")), row

    def search_files(self):
        for member in self.daybook.cluster.members:
            member.check()
            assert HIDDEN.encode() not in member.log.read_bytes(), f"masked values are in {member.log}"
            assert files_with(SHOWN, member.data), f"the search does not find captured values in {member.data}"
            leaks = files_with(HIDDEN, member.data)
            assert not leaks, f"masked values are in {member.data}: {leaks}"


def counted(rows):
    return collections.Counter(tuple(sorted(row.items())) for row in rows)


class PostgresWeek(WeekOfOperations):
    name, database_type, install = "week-postgres", PostgresDatabase, Postgres.install


class Postgres17Week(WeekOfOperations):
    name, database_type, long_only = "week-postgres-17", Postgres17Database, True

    @classmethod
    def install(cls):
        install.conda("postgresql=17")


class MariaDbWeek(WeekOfOperations):
    name, database_type, install = "week-mariadb", MariaDbDatabase, MariaDbServer.install


class MySqlWeek(WeekOfOperations):
    name, database_type, install, long_only = "week-mysql", MySqlDatabase, MySqlServer.install, True
