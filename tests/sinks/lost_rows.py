"""The scenarios in which a target loses rows, or in which one row or one table must not stop the others."""

import contextlib

from conformance import Sink
from control import refuses
from harness import wait_until
from scenarios import changing, scenario
from several_tables import GroupSink
from values import EXTREMES

OFTEN = "100 ms"
# More than one check reads.
MANY_ROWS = 1100
REPAIRS_MAX = 3


@scenario("finds_lost_rows")
def lost_rows(test):
    """A lost row returns while the sink is busy, and so does a whole table. Changes alone cause no repair."""
    table = test.table()
    table.fill(range(MANY_ROWS))
    for target in test.targets:
        test.sink(target, table, check_interval=OFTEN)
    test.compare()

    def has_last_row(sink):
        # A read can fail if a key is deleted meanwhile.
        with contextlib.suppress(TypeError, KeyError):
            return any(int(row["id"]) == MANY_ROWS - 1 for row in sink.target.rows(sink.name, sink.key))

    # The changes get low keys, and do not reach the lost row.
    table.versions = iter([number % 400 for number in range(100_000)])
    with changing([table]):
        test.each(lambda sink: sink.target.remove(sink.name, MANY_ROWS - 1))
        test.each(lambda sink: wait_until(sink.status, lambda: has_last_row(sink)))
    test.compare()
    test.each(lambda sink: wait_until("exactly one repair", lambda: count_losses(sink) == 1))

    test.each(lambda sink: sink.target.truncate(sink.name))
    test.each(lambda sink: sink.wait_for_repair())


def count_losses(sink):
    lines = sink.daybook.member.log.read_text().splitlines()
    return sum("has lost rows" in line and f'"{sink.name}"' in line for line in lines)


@scenario("finds_lost_rows")
def repeated_loss(test):
    """After some repairs, the sink fails but still sends changes. A restart does not hide that, and RELOAD ends it."""
    table = test.table()
    table.fill(range(5))
    for target in test.targets:
        test.sink(target, table, check_interval=OFTEN)
    test.compare()

    for count in range(1, REPAIRS_MAX + 2):
        test.each(lambda sink: sink.target.remove(sink.name, 1))
        test.each(lambda sink, count=count: wait_until(sink.status, lambda: count_losses(sink) == count))
        # This returns only after the repair.
        table.fill([0])
        test.compare()

    def continue_and_reload(sink):
        sink.target.remove(sink.name, 1)
        sink.alter("RESUME")
        table.fill([next(table.versions) + 10])
        sink.wait()
        assert sink.status()["state"] == "failed" and len(sink.differences()) == 1, (sink.status(), sink.differences())

        sink.alter("RELOAD")
        sink.compare()
        wait_until(sink.status, lambda: sink.status()["state"] == "running")

    test.each(continue_and_reload)


@scenario("finds_lost_rows")
def emptied_appends(test):
    """The target keeps its position and loses all rows. The sink says what is missing, and sends nothing by itself."""
    table = test.table(upserts=False)
    table.fill(range(3))
    for target in test.targets:
        test.sink(target, table, check_interval=OFTEN)
        growing = Sink(test, target, table, [], f"{test.sinks[-1].name}_growing")
        options = {"mode": "append", "check_interval": OFTEN} | target.options_of_mode(growing.name, []) | target.options(growing.name)
        growing.create_from(f"(SELECT DISTINCT * FROM {table.name})", options)
        test.sinks.append(growing)
    test.compare()

    def expect_report(sink):
        missing = "the first 3 rows" if sink.name.endswith("growing") else "before the offsets"
        wait_until(sink.status, lambda: missing in (sink.status()["last_error"] or ""))
        assert len(sink.parked()) == 1 and not sink.target.rows(sink.name, []), sink.parked()

    test.each(lambda sink: sink.target.truncate(sink.name))
    test.each(expect_report)

    def resolve(sink):
        sink.alter("RESUME")
        sink.wait()
        assert len(sink.parked()) == 1 and len(sink.target.rows(sink.name, [])) == 1
        sink.alter("SKIP ALL" if sink.name.endswith("growing") else "RELOAD")
        wait_until(sink.status, lambda: sink.status()["last_error"] is None and not sink.parked())

    table.fill([3])
    test.each(resolve)


@scenario("parks")
def order_behind_a_refusal(test):
    """One batch has a refused row and a later row with its key. The later one waits until the first is skipped."""
    for target in test.targets:
        if target.appends:
            refused = EXTREMES[next(iter(target.parks))]
            table = test.table(dict.fromkeys(["id", "n", "note", *refused]), upserts=False)
            table.put(1, **refused)
            table.fill([1, 2, 1])
            sink = Sink(test, target, table, [], None)
            test.sinks.append(sink)
            sink.create(key="id")

    def stored_ids(sink):
        return sorted(int(row["id"]) for row in sink.target.rows(sink.name, []))

    def skip_first(sink):
        sink.wait()
        first, *later = sorted(sink.parked(), key=lambda row: int(row["id"]))
        assert stored_ids(sink) == [2] and ["waits" in row["reason"] for row in later] == [True, True], (stored_ids(sink), later)
        sink.alter(f"SKIP {first['id']}")
        wait_until(sink.status, lambda: not sink.parked() and stored_ids(sink) == [1, 1, 2])

    test.each(skip_first)


@scenario("finds_lost_rows")
def stopped_table(test):
    """A view with a failing row stops only its own table, which later gets the changes that it has missed."""
    sql = test.daybook.sql
    for statement in ["CREATE SCHEMA parts", "CREATE TABLE parts.sizes (id bigint PRIMARY KEY, n int)", "INSERT INTO parts.sizes VALUES (1, 1), (2, 2)",
                      "CREATE MATERIALIZED VIEW parts.shares AS SELECT id, max(6 / n) AS n FROM parts.sizes GROUP BY id"]:
        sql(statement)
    for target in test.targets:
        test.sinks.append(GroupSink(test, target, "SCHEMA parts", {"sizes": ["id"], "shares": ["id"]}, lambda table: sql(f"SELECT * FROM parts.{table}")))
    test.each(GroupSink.create)
    test.compare()

    sql("UPDATE parts.sizes SET n = n - 1")
    test.each(lambda sink: expect_other_table(sink, "sizes", "shares"))
    sql("DELETE FROM parts.sizes WHERE id = 1")
    test.compare()
    test.each(lambda sink: wait_until(sink.status, lambda: sink.status()["state"] == "running"))


def expect_other_table(sink, working, stopped):
    """The table `working` gets its changes. The sink has failed because of the other one, and does not claim to be complete."""
    def has_continued():
        return sorted(int(row["n"]) for row in sink.target.rows_in_group(sink.name, working, ["id"])) == sorted(int(row["n"]) for row in sink.read(working))

    def names_table():
        status = sink.status()
        return status["state"] == "failed" and stopped in status["last_error"].partition("continue without")[2]

    wait_until(sink.status, has_continued)
    wait_until(sink.status, names_table)
    refuses(sink.daybook.sql, f"WAIT FOR SINK {sink.name} TIMEOUT 100", "has not reached")


def refuse_one_table(test, target, refuse, accept):
    """`refuse` makes the target refuse the table `b` of a sink, and `accept` ends that. A consistent sink waits with `a` too."""
    def write(id):
        sql(f"BEGIN; INSERT INTO {schema}.a VALUES ({id}, {id}); INSERT INTO {schema}.b VALUES ({id}, {id}); COMMIT")

    sql, schema = test.daybook.sql, f"pair_{next(test.numbers)}"
    sql(f"CREATE SCHEMA {schema}")
    for table in "ab":
        sql(f"CREATE TABLE {schema}.{table} (id bigint PRIMARY KEY, n int)")
    write(1)
    sink = GroupSink(test, target, f"SCHEMA {schema}", {"a": ["id"], "b": ["id"]}, lambda table: sql(f"SELECT * FROM {schema}.{table}"))
    test.sinks.append(sink)
    sink.create()
    sink.compare()

    refuse(sink.name)
    for id in (2, 3):
        write(id)
        expect_other_table(sink, "a", "b")
    accept(sink.name)
    sink.compare()

    sink.alter("SET (consistent = 'true')")
    sink.wait()
    refuse(sink.name)
    write(4)
    wait_until(sink.status, lambda: sink.status()["state"] == "failed")
    write(5)
    refuses(sql, f"WAIT FOR SINK {sink.name} TIMEOUT 2500", "has not reached")
    assert all(int(row["id"]) < 5 for row in target.rows_in_group(sink.name, "a", ["id"]))
