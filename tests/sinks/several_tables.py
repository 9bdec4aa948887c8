"""The scenarios for a sink with several tables, and for a load that continues."""

import contextlib
import signal
import time

from conformance import Sink
from control import refuses
from harness import process_tree, send_signal, wait_until
from scenarios import scenario
from targets.postgres import Postgres
from values import differences

# It must not become a path, a pattern or a part of another table's prefix.
HOSTILE_NAME = "users:1/../*"
LOAD_COMMIT_SECONDS = 5
LOADED_ROWS = 50_000


class GroupSink(Sink):
    """`keys` has the key columns of each table, and `read` returns the rows that a table should have."""

    def __init__(self, test, target, source, keys, read):
        super().__init__(test, target, None, [], group_name(test, target))
        self.source = source
        self.keys = keys
        self.read = read

    def create(self):
        self.create_from(self.source, self.target.options_of_group(self.name))

    def differences(self):
        found = []
        for table, key in self.keys.items():
            expected = self.read(table)
            stored = self.target.rows_in_group(self.name, table, key or ["_daybook_row"])
            copies = [row for row in stored for _ in range(int(row.get("_daybook_count", 1)))]
            columns = list(expected[0]) if expected else []
            found += [f"{table}: {text}" for text in differences(expected, copies, columns)]
        return found


def group_name(test, target):
    return f"{test.scenario}_{target.name.replace('-', '_')}"


def create_groups(test, source, keys, read):
    test.sinks += [GroupSink(test, target, source, keys, read) for target in test.targets]
    test.each(GroupSink.create)


@scenario("upserts")
def several_tables(test):
    """Equal keys in two tables, a NULL key, equal rows without a key, a later table, TRUNCATE and a kill."""
    def run(*statements):
        for statement in statements:
            test.daybook.sql(statement)

    def verify(sink):
        assert not sink.target.verifies or sink.verify(), test.daybook.sql(f"VERIFY SINK {sink.name}")

    run("CREATE SCHEMA store",
        "CREATE TABLE store.users (id bigint PRIMARY KEY, n int, note text)",
        "CREATE MATERIALIZED VIEW store.totals AS SELECT n, count(*) AS big FROM store.users GROUP BY n",
        "CREATE MATERIALIZED VIEW store.notes AS SELECT n, note FROM store.users",
        "INSERT INTO store.users VALUES (1, 1, '1'), (2, 1, '1'), (3, 1, '1'), (4, 11, ''), (5, 11, NULL), (6, NULL, '11')")
    keys = {"users": ["id"], "totals": ["n"], "notes": []}
    create_groups(test, "SCHEMA store", keys, lambda table: test.daybook.sql(f'SELECT * FROM store."{table}"'))
    test.compare()

    run(f'CREATE MATERIALIZED VIEW store."{HOSTILE_NAME}" AS SELECT id, count(*) AS big FROM store.users GROUP BY id',
        "DELETE FROM store.users WHERE id IN (1, 4)",
        "INSERT INTO store.users VALUES (7, NULL, '11')")
    keys[HOSTILE_NAME] = ["id"]
    test.compare()
    test.each(verify)

    run("TRUNCATE store.users", "INSERT INTO store.users VALUES (2, 1, '1')")
    test.daybook.member.kill()
    test.daybook.cluster.settle()
    test.compare()

    if test.options.long:
        test.each(lambda sink: sink.alter("RELOAD"))
        test.compare()


@scenario("has_templates")
def name_without_table(test):
    """Two tables are not written to one place."""
    source = f"({test.table().view}, {test.table().view})"
    for target in test.targets:
        sink = GroupSink(test, target, source, {}, None)
        options = target.options("fixed") | target.options_of_mode("fixed", ["id"])
        refuses(lambda given, sink=sink: sink.create_from(source, given), options, "must contain {table}")


@scenario("upserts", long_only=True)
def migrated_source(test):
    """Columns of a captured table are renamed, exchanged, widened, added with a default and replaced. Old rows follow."""
    def compare():
        def is_captured():
            return test.daybook.sql("SELECT * FROM goods ORDER BY 1") == upstream.sql("SELECT * FROM goods ORDER BY 1")

        wait_until("the captured rows", is_captured)
        test.compare()

    def check_former_name(sink):
        assert not any("small" in row for row in sink.target.rows_in_group(sink.name, "goods", ["id"]))

    with contextlib.ExitStack() as cleanup:
        (test.directory / "upstream").mkdir()
        upstream = Postgres(test.directory / "upstream", test.secrets)
        cleanup.callback(upstream.kill)
        upstream.start()
        upstream.sql("CREATE TABLE goods (id int PRIMARY KEY, small int, big int, price numeric(5, 2))")
        upstream.sql("INSERT INTO goods VALUES (1, 1, 1, 1.5)")

        address = f"postgresql://admin@127.0.0.1:{upstream.port}/postgres"
        test.daybook.sql(f"CREATE SOURCE depot FROM POSTGRES (connection = '{address}', tables = 'goods')")
        cleanup.callback(test.daybook.sql, "DROP SOURCE depot")
        test.daybook.sql("CREATE TABLE goods FROM SOURCE depot TABLE public.goods")
        for target in test.targets:
            cleanup.callback(test.daybook.sql, f"DROP SINK IF EXISTS {group_name(test, target)}")
        keys = {"goods": ["id"]}
        create_groups(test, "SOURCE depot", keys, lambda table: upstream.sql(f"SELECT * FROM {table}"))
        compare()

        upstream.sql("ALTER TABLE goods RENAME small TO n; INSERT INTO goods VALUES (2, 2, 2, 2)")
        compare()
        test.each(check_former_name)

        upstream.sql("ALTER TABLE goods ALTER big TYPE bigint, ALTER price TYPE numeric(12, 2)")
        upstream.sql("INSERT INTO goods VALUES (3, 3, 5000000000, 1234567.89)")
        compare()

        written = {sink.name: sink.status()["rows_written"] for sink in test.sinks if sink.target.renames_columns}
        upstream.sql("ALTER TABLE goods RENAME n TO t; ALTER TABLE goods RENAME big TO n; ALTER TABLE goods RENAME t TO big")
        compare()
        assert written == {sink.name: sink.status()["rows_written"] for sink in test.sinks if sink.target.renames_columns}

        upstream.sql("ALTER TABLE goods ADD small int DEFAULT 7")
        compare()
        upstream.sql("ALTER TABLE goods DROP small, ADD small int DEFAULT 8")
        compare()

        test.each(lambda sink: sink.alter("PAUSE"))
        upstream.sql("UPDATE goods SET small = -id WHERE id > 1; ALTER TABLE goods DROP big; ALTER TABLE goods RENAME small TO big")
        upstream.sql("ALTER TABLE goods RENAME id TO small; DELETE FROM goods WHERE small = 2")
        keys["goods"] = ["small"]
        test.daybook.sql("WAIT FOR SOURCE depot TIMEOUT 60000")
        test.each(lambda sink: sink.alter("RESUME"))
        compare()

        upstream.sql("ALTER TABLE goods RENAME small TO id; UPDATE goods SET n = 0 WHERE id = 1")
        keys["goods"] = ["id"]
        compare()


@scenario("continues_loads", long_only=True)
def continued_load(test):
    """Daybook is killed after the first commit of a load. A load that began again would count those rows twice."""
    # The first comparison queries the table, so the later loads begin from its cached chunks.
    table = test.table()
    table.fill(range(LOADED_ROWS))
    for target in test.targets:
        with test.blame(target):
            sink = test.sink(target, table)
            interrupt_load(test, sink)
            sink.compare()
            assert int(sink.status()["rows_written"]) <= LOADED_ROWS, sink.status()
            test.daybook.sql(f"DROP SINK {sink.name}")


def interrupt_load(test, sink):
    wait_until(sink.status, lambda: sink.status()["state"] in ("loading", "running"), pause_seconds=0.01)

    # The process is stopped until a commit is due, so that the table need not be large.
    processes = process_tree(test.daybook.member.process.pid)
    send_signal(processes, signal.SIGSTOP)
    time.sleep(LOAD_COMMIT_SECONDS)
    send_signal(processes, signal.SIGCONT)

    written = wait_until(sink.status, lambda: int(sink.status()["rows_written"]), pause_seconds=0.01)
    test.daybook.member.kill()
    print(f"  {sink.target.name}: killed after {written} of {LOADED_ROWS} rows")
    test.daybook.cluster.settle()
