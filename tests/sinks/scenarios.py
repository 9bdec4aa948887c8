"""The scenarios that every target must pass. Each ends with a comparison of the target and the view, row by row."""

import contextlib
import random
import re
import signal
import threading
import time

from control import refuses
from harness import process_tree, send_signal, wait_until
from node import Daybook
from values import COLUMNS, EXTREMES, differences

SCENARIOS = {}


def scenario(needs=None, members=1, long_only=False):
    """Registers a scenario for the targets whose attribute `needs` is true."""
    return lambda function: SCENARIOS.setdefault(function.__name__, (function, needs, members, long_only))


@scenario()
def types(test):
    """Every value arrives unchanged or is parked, in the first load and as a change."""
    tables = [test.table(COLUMNS), test.table(COLUMNS, upserts=False)]
    rows = {"ordinary": {column: value for column, (_, value) in COLUMNS.items() if column != "id"}} | EXTREMES

    for first in (100, 200):
        for table in tables:
            for id, row in enumerate(rows.values(), first):
                table.put(id, **row)
            if first == 100:
                test.sinks_of(table)
        for sink in test.sinks:
            sink.parked_ids |= {id for id, name in enumerate(rows, first) if name in sink.target.parks}
        test.compare()

    assert len(test.daybook.sql(f"SELECT id FROM {tables[0].view}")) == 2 * len(rows), "no value is rejected"


@scenario("upserts")
def changes(test):
    """Several changes of a key in one batch, a NULL after a value, and a delete that nothing follows."""
    table = test.table()
    table.fill(range(10))
    test.sinks_of(table)
    test.compare()

    with paused(test):
        for id, steps in {1: [5, 6], 2: [None, 7], 3: [8, None], 20: [9, None], 21: [1, None, 2]}.items():
            for n in steps:
                table.delete(id) if n is None else table.put(id, n=n)
                test.daybook.flush()
    test.compare()

    table.delete(4)
    test.daybook.flush()
    test.each(lambda sink: wait_until("a delete arrives without WAIT FOR SINK", lambda: not sink.differences()))


@scenario("upserts")
def changed_keys(test):
    """A key of two columns changes, and moves to a row of another partition. Separators in keys do not make them equal."""
    table = test.table(["id", "n", "note"])
    for id, note in enumerate(["a", "a:1", "a\\", "a%3A1", "", "{a}", "a/b c*", "null"]):
        table.put(id, n=1, note=note)
    test.sinks_of(table, key=["note", "n"])
    test.compare()

    for id in range(4):
        table.put(id, n=id + 2, note="moved")
        test.daybook.flush()
        table.put(id + 1, n=1, note="a")
    test.compare()


@scenario("appends")
def equal_rows(test):
    """Equal rows are all appended, and a restart of the sink repeats none."""
    table = test.table(upserts=False)
    test.sinks_of(table)
    for _ in range(2):
        with paused(test):
            table.put(1, n=1)
            table.put(1, n=1)
        test.compare()


@scenario("upserts")
def added_column(test):
    """The column also reaches earlier rows, and producers can still omit it."""
    table = test.table()
    table.put(1, n=1, price="1.50")
    test.sinks_of(table)
    test.compare()

    test.daybook.sql(f"ALTER TABLE {table.name} ADD COLUMN price {COLUMNS['price'][0]}")
    test.daybook.sql(f"CREATE OR REPLACE MATERIALIZED VIEW {table.view} AS SELECT * FROM {table.name}")
    table.columns.append("price")
    table.put(2, n=2, price="2.50")
    table.put(3, n=3)
    test.compare()


@scenario("parks")
def refused_row(test):
    """A parked row survives a kill and does not delay other keys. A newer change replaces it, and it can be skipped."""
    for target in test.targets:
        row = EXTREMES[next(iter(target.parks))]
        table = test.table(dict.fromkeys(["id", "n", "note", *row]), target.upserts)
        for id in (1, 2, 3):
            table.put(id, **row)
        table.fill([4, 5])
        test.sink(target, table).parked_ids = {1, 2, 3}
    test.compare()

    test.daybook.member.kill()
    test.daybook.cluster.settle()

    def resolve(sink):
        sink.table.fill([6])
        sink.compare()
        assert all(row["reason"] for row in sink.parked())

        if sink.key:
            sink.table.fill([1])
            sink.table.delete(2)
            sink.parked_ids = {3}
        sink.compare()

        sink.alter("SKIP ALL")
        assert not sink.parked() and not sink.differences()

    test.each(resolve)


@scenario("parks")
def load_with_parked_row(test):
    """A load removes a stale row, but keeps the earlier version of a parked one. That row can still be replaced."""
    for target in test.targets:
        if target.upserts:
            table = test.table(dict.fromkeys(["id", "n", "note", *EXTREMES[next(iter(target.parks))]]))
            table.fill([1, 2, 3])
            test.sink(target, table, key=["id"])
    test.compare()

    def reload(sink):
        sink.table.fill([1])
        sink.compare()
        earlier = test.daybook.sql(f"SELECT * FROM {sink.table.view} WHERE id <> 3")

        sink.alter("PAUSE")
        sink.table.put(1, **EXTREMES[next(iter(sink.target.parks))])
        sink.table.delete(3)
        test.daybook.flush()
        for action in ("RELOAD; ALTER SINK {} RESUME", "RELOAD"):
            sink.alter(action.format(sink.name))
            sink.wait()
            found = differences(earlier, sink.target.rows(sink.name, sink.key), sink.columns())
            assert not found and len(sink.parked()) == 1, (found, sink.parked())
        assert not sink.target.verifies or not sink.verify(), "a parked row is a difference"

        sink.table.fill([1])
        sink.compare()

    test.each(reload)


@scenario("verifies")
def verify(test):
    """A missing, a changed and an extra row are found and repaired. No type causes a false report."""
    table = test.table(COLUMNS)
    table.fill(range(1, 2500))
    table.put(**{column: value for column, (_, value) in COLUMNS.items()} | {"id": 3})
    for id, (name, row) in enumerate(EXTREMES.items(), 10):
        if not any(name in target.parks for target in test.targets):
            table.put(id, **row)
    test.sinks_of(table)

    def repair(sink):
        sink.stop_checks()
        sink.wait()
        assert sink.verify(), test.daybook.sql(f"VERIFY SINK {sink.name}")

        sink.target.damage(sink.name)
        assert not sink.verify()
        sink.verify("--repair")
        sink.compare()
        assert sink.verify()

    test.each(repair)


@scenario("verifies")
def ownership(test):
    """A sink deletes the rows of another writer only on request, and notices when its own rows are gone."""
    table = test.table()
    table.fill(range(20))
    test.sinks_of(table)
    test.compare()

    def take_over(sink):
        target = sink.target
        for overwrite in (None, "true"):
            test.refused("belongs to", target, table, name="second", overwrite=overwrite, **target.options(sink.name), **target.options_of_mode(sink.name, sink.key))

        test.daybook.sql(f"DROP SINK {sink.name}")
        target.damage(sink.name)
        target.disown(sink.name)
        test.refused("would delete", target, table)
        sink.create(overwrite="true")
        sink.compare()

        target.erase(sink.name)
        sink.wait_for_repair()

    test.each(take_over)


@scenario("upserts")
def recreated(test):
    """A new sink takes over the target of a dropped one only on request, and can load it again."""
    def recreate(sink):
        # The receiver of a webhook has no owner.
        if sink.target.kind == "webhook":
            return sink.create()
        test.refused("would delete", sink.target, table)
        return sink.create(overwrite="true")

    table = test.table()
    table.fill(range(10))
    test.sinks_of(table)
    test.compare()

    test.each(lambda sink: test.daybook.sql(f"DROP SINK {sink.name}"))
    table.fill(range(5, 15))
    test.each(recreate)
    test.compare()

    test.each(lambda sink: sink.alter("RELOAD"))
    table.fill(range(10, 20))
    test.compare()


@scenario()
def outage(test):
    """The target is down until the view's history no longer has the sink's position, and Daybook restarts meanwhile."""
    tables = both_modes(test, retain="10 changes")
    status = f"SELECT lsn, oldest_lsn FROM daybook.views WHERE name = '{tables[0].view}'"

    def history_has_passed(lsn):
        for table in tables:
            table.change(100)
        test.daybook.flush()
        return int(test.daybook.sql(status)[0]["oldest_lsn"]) > lsn

    with killed(test, test.targets):
        lsn = int(test.daybook.sql(status)[0]["lsn"])
        wait_until("the end of the view's history", lambda: history_has_passed(lsn))
        test.daybook.member.stop()
        test.daybook.cluster.settle()
    test.compare()


@scenario("upserts")
def restore(test):
    """The target is ahead of a restored Daybook, whose new changes reuse LSNs."""
    table, backup = test.table(), test.directory / "backup"
    table.fill(range(20))
    test.sinks_of(table)
    test.compare()
    test.daybook.command("backup", backup)

    table.delete(1)
    for id in range(10, 30):
        table.fill([id])
    test.compare()

    test.daybook.restore(backup)
    table.fill([2, 15, 40])
    for sink in test.sinks:
        # A topic of Daybook was restored together with the table.
        if sink.target.kind.upper() != "TOPIC":
            wait_until(sink.status, lambda sink=sink: "writes that Daybook has lost" in (sink.status()["last_error"] or ""))
            sink.alter("RELOAD")
    test.each(lambda sink: sink.compare() if sink.target.removes_stale_rows else sink.wait())
    table.fill(range(20, 30))
    test.compare()


@scenario("verifies")
def other_clusters(test):
    """An unrelated cluster is refused. A restored copy stops the original, which can take its targets back."""
    table, backup = test.table(), test.directory / "backup-for-copy"
    table.fill(range(5))
    test.sinks_of(table)
    test.compare()
    test.daybook.command("backup", backup)

    def create_in_other(sink):
        twin = type(sink)(test, sink.target, table, sink.key, sink.name)
        twin.daybook = other
        assert "of another cluster" in refuses(lambda _: twin.create(overwrite="true"), None, "set take_over")

    def take_back(sink):
        def refusal():
            table.fill([1])
            return re.search(r"take_over = '\d+'", sink.status()["last_error"] or "")

        sink.alter(f"SET ({wait_until(sink.status, refusal)[0]})")
        sink.compare()
        status = f"SELECT last_error FROM daybook.sinks WHERE name = '{sink.name}'"
        other.sql(f"INSERT INTO {table.name} (id) VALUES ({next(table.versions) + 100})")
        wait_until(lambda: other.sql(status), lambda: "take_over" in str(other.sql(status)))
        sink.compare()

    other = Daybook(test.directory / "other-cluster", test.daybook.cluster.settings, 1)
    try:
        other.sql(f"CREATE TABLE {table.view} (id bigint PRIMARY KEY, n int, note text)")
        test.each(create_in_other)

        other.restore(backup, test.daybook)
        test.each(lambda sink: other.sql(f"WAIT FOR SINK {sink.name} TIMEOUT 60000"))
        test.each(take_back)
    finally:
        other.cluster.stop()


@scenario("parks")
def restore_with_parked_row(test):
    """A record is in the backup, but the entry that parks its row is not. The row is parked again, and none is repeated."""
    backup = test.directory / "backup-before-parking"
    for target in test.targets:
        # The others store their position in the log, so a restore takes it back too.
        if target.appends and target.kind.upper() not in ("TOPIC", "WEBHOOK"):
            table = test.table(dict.fromkeys(["id", "n", "note", *EXTREMES[next(iter(target.parks))]]), upserts=False)
            table.fill([1])
            test.sink(target, table)
    test.compare()

    with paused(test):
        for sink in test.sinks:
            sink.table.put(2, **EXTREMES[next(iter(sink.target.parks))])
            sink.table.fill([3])
            sink.parked_ids = {2}
        test.daybook.command("backup", backup)
    test.compare()

    test.daybook.restore(backup)
    test.each(lambda sink: sink.alter("RESUME"))
    test.compare()


@scenario("verifies", members=3)
def verify_on_follower(test):
    """A follower passes the request to the leader."""
    table, test.daybook.member = test.table(), test.daybook.cluster.settle()[-1]
    table.fill(range(5))
    test.sinks_of(table)

    def repair(sink):
        sink.stop_checks()
        sink.wait()
        sink.target.damage(sink.name)
        assert not sink.verify() and sink.verify("--repair")

    test.each(repair)
    test.compare()


@scenario(members=3)
def kills(test):
    """Daybook's leader, its SQL process and the targets are killed while rows change."""
    tables, cluster = both_modes(test), test.daybook.cluster
    for number in range(30 if test.options.long else 2):
        leader = cluster.settle()[0]
        with changing(tables):
            if number % 3 == 1:
                send_signal(process_tree(leader.process.pid)[1:], signal.SIGKILL)
            else:
                leader.kill()
        cluster.settle()
        test.each(lambda sink: sink.wait())

        # In the short form, only the outage kills the servers whose start is expensive.
        victims = [target for target in test.targets if target.kills_max is None or test.options.long and number < target.kills_max]
        with changing(tables):
            for target in victims:
                target.kill()
        test.start(victims)
        for table in tables:
            table.change(1)
        test.compare()


@scenario(members=3)
def paused_leader(test):
    """A leader stops in the middle of its writes, and continues them after its successor has changed the same keys."""
    tables, daybook = both_modes(test), test.daybook
    old, daybook.member, _ = daybook.cluster.settle()
    processes = process_tree(old.process.pid)
    servers = [pid for target in test.targets for process in target.processes for pid in process_tree(process.pid)]

    try:
        send_signal(servers, signal.SIGSTOP)
        for table in tables * 3:
            table.fill(range(50))
            daybook.sql(f"SELECT count(*) FROM {table.view}")
        send_signal(processes, signal.SIGSTOP)
        send_signal(servers, signal.SIGCONT)

        wait_until("a new leader", lambda: daybook.member.status()["leader"] not in (None, old.node))
        daybook.connect_producer()
        for id in range(25):
            tables[0].delete(id)
        for table in tables:
            table.fill(range(25, 60))
        test.compare()

        # The sinks get time to do harm before their member can learn of the new term.
        send_signal(processes[1:], signal.SIGCONT)
        time.sleep(2)
    finally:
        send_signal(servers + processes, signal.SIGCONT)

    daybook.cluster.settle()
    for table in tables:
        table.fill([100])
    test.compare()


def both_modes(test, **more):
    """Returns a table for upserts and one for appends, whose sinks have delivered some rows."""
    tables = [test.table(**more), test.table(upserts=False)]
    for table in tables:
        table.fill(range(50))
        test.sinks_of(table)
    test.compare()
    return tables


@contextlib.contextmanager
def paused(test):
    test.each(lambda sink: sink.alter("PAUSE"))
    test.each(lambda sink: wait_until(sink.status, lambda: sink.status()["state"] == "paused"))
    yield
    test.daybook.flush()
    test.each(lambda sink: sink.alter("RESUME"))


@contextlib.contextmanager
def killed(test, targets):
    for target in targets:
        target.kill()
    try:
        yield
    finally:
        test.start(targets)


@contextlib.contextmanager
def changing(tables):
    """Runs the block at a random moment in a stream of changes."""
    done = threading.Event()

    def write():
        while not done.wait(0.02):
            for table in tables:
                table.change(3)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        time.sleep(random.uniform(0.1, 0.7))
        yield
    finally:
        done.set()
        writer.join()
