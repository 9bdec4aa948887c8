"""A sink notices what its target has lost, and keeps the order behind a refused row. ../sinks/lost_rows.py has more targets."""

import shutil
import tempfile

from deployment import WAIT_MS_MAX, Deployment
from harness import long_tier, wait_until

WAIT = f"WAIT FOR SINK out TIMEOUT {WAIT_MS_MAX}"
OFTEN = "check_interval = '50 ms'"


def test_a_row_that_disappears_after_each_write_makes_the_sink_fail():
    with Deployment() as app:
        app.replica.sql("""CREATE TABLE t (id int PRIMARY KEY);
            CREATE FUNCTION discard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM t WHERE id = 2; RETURN NULL; END';
            CREATE TRIGGER discard AFTER INSERT ON t EXECUTE FUNCTION discard()""")
        app.sql("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)")
        replicate(app, f"{OFTEN}, constraints = 'enforce', allow_triggers = 'true'")
        app.wait_for_rows("SELECT state, last_error LIKE '%again after 3 repairs%' FROM daybook.sinks", [("failed", True)])


@long_tier
def test_a_skipped_row_is_not_a_loss():
    with Deployment() as app:
        app.replica.sql("CREATE SEQUENCE tries; CREATE TABLE t (id int PRIMARY KEY CHECK (id <> 2 OR nextval('tries') < 0))")
        app.sql("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)")
        replicate(app, "check_interval = 'off'")
        app.sql("ALTER SINK out SKIP ALL", WAIT)

        tries = app.replica.sql("SELECT last_value FROM tries")
        app.sql(f"ALTER SINK out SET ({OFTEN})")
        wait_until("a check writes the row", lambda: app.replica.sql("SELECT last_value FROM tries") > tries)
        app.sql("INSERT INTO t VALUES (3)", WAIT)
        app.expect("SELECT state, parked_rows FROM daybook.sinks", [("running", 0)])
        assert "has lost rows" not in app.log.read_text()


@long_tier
def test_checks_reach_the_end_of_a_table_across_short_connections():
    def rows_read():
        return app.replica.sql("SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_user_tables WHERE relname = 't'")[0][0]

    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t SELECT generate_series(1, 6000)")
        replicate(app, "check_interval = '1 second'")
        app.replica.sql("DELETE FROM t WHERE id = 5001")

        for attempt in range(15):
            before = rows_read()
            wait_until("a check", lambda before=before: rows_read() >= before + 900)
            if "has lost rows" in app.log.read_text():
                break
            if attempt % 2:
                app.restart()
            else:
                app.sql("ALTER SINK out RESUME")
        else:
            raise AssertionError("no check has reached the lost row")
        wait_until("the repair", lambda: app.replica.sql("TABLE t OFFSET 5999"))


def test_a_sink_notices_deleted_files():
    def data_files(sink):
        return list((app.directory / "lake" / sink).glob("*.jsonl"))

    app = Deployment()
    app.settings["sinks.directory"] = app.directory / "lake"
    with app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE log (id int)", "INSERT INTO t VALUES (7)", "INSERT INTO log VALUES (7)")
        for sink, table in [("upserts", "t"), ("out", "log")]:
            options = f"path = '{sink}', format = 'json', commit_interval = '50 ms', {OFTEN}"
            app.sql(f"CREATE SINK {sink} FROM {table} INTO FILES ({options})", f"WAIT FOR SINK {sink}")

        for file in data_files("upserts"):
            file.unlink()
        shutil.rmtree(app.directory / "lake" / "out" / "_daybook")
        wait_until("a load", lambda: any('"id":7' in file.read_text() for file in data_files("upserts")))
        app.wait_for_rows("SELECT sink, reason LIKE '%_daybook/commits/% was deleted%' FROM daybook.parked_rows", [("out", True)])

        # The sink has stored its position again, and does not report the accepted loss a second time.
        app.sql("ALTER SINK out SKIP ALL", WAIT, "ALTER SINK out RESUME", "INSERT INTO log VALUES (8)", WAIT)
        assert sorted(file.read_text() for file in data_files("out")) == ['{"id":7}\n', '{"id":8}\n']
        app.expect("SELECT reason FROM daybook.parked_rows", [])


@long_tier
def test_a_sink_notices_that_a_kafka_partition_has_lost_its_end():
    with Deployment() as app, Deployment() as target, tempfile.TemporaryDirectory() as copy:
        app.sql("CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE log (id int)")
        sinks = {"upserts": "t", "appends": "log"}
        for sink, table in sinks.items():
            options = f"brokers = '{target.addresses['kafka']}', topic = '{sink}', partitions = 1, {OFTEN}"
            app.sql(f"CREATE SINK {sink} FROM {table} INTO KAFKA ({options})")

        def write_and_pause(ids):
            for sink, table in sinks.items():
                app.sql(f"ALTER SINK {sink} RESUME", f"INSERT INTO {table} SELECT unnest(ARRAY{ids})", f"WAIT FOR SINK {sink}", f"ALTER SINK {sink} PAUSE")

        write_and_pause([1])
        target.stop()
        shutil.copytree(target.data, copy, dirs_exist_ok=True)
        target.start()
        write_and_pause([2, 3, 4])

        # The topics go back, but not their positions, as if those were on another broker.
        last = """SELECT value FROM records('{}-daybook-position') ORDER BY "offset" DESC LIMIT 1"""
        positions = {sink: target.sql(last.format(sink))[0][0] for sink in sinks}
        target.stop()
        shutil.rmtree(target.data)
        shutil.copytree(copy, target.data)
        target.start()
        for sink, position in positions.items():
            target.run("produce", f"{sink}-daybook-position", "--key-separator=|", input=f"{sink}|{position}")
            app.sql(f"ALTER SINK {sink} RESUME")

        target.wait_for_rows("SELECT count(*) FROM records('upserts')", [(4,)])
        app.wait_for_rows("SELECT sink, reason LIKE '%topic appends has lost the offsets 2 to 4%' FROM daybook.parked_rows", [("appends", True)])
        target.expect("SELECT count(*) FROM records('appends')", [(1,)])


def test_appends_to_a_topic_wait_behind_a_refused_row():
    with Deployment() as app:
        expect_order(app, app, "TOPIC (")


@long_tier
def test_appends_to_kafka_wait_behind_a_refused_row():
    with Deployment() as app, Deployment() as target:
        expect_order(app, target, f"KAFKA (brokers = '{target.addresses['kafka']}', compression = 'none', ")


@long_tier
def test_appends_to_postgres_wait_behind_a_refused_row_of_an_earlier_statement():
    with Deployment() as app:
        app.replica.sql("CREATE TABLE t (id int, n int CHECK (n <> 1), note text)")
        app.sql("CREATE TABLE log (id int, n int, note text)", "INSERT INTO log SELECT n % 2, n, 'x' FROM generate_series(1, 100) n")
        # The batch needs several statements.
        wide = "(SELECT id, n, repeat(note, 100000) AS note FROM log)"
        app.sql(f"CREATE SINK out FROM {wide} INTO POSTGRES (connection = '{app.replica.url}', table = 't', key = 'id')", WAIT)
        assert app.replica.sql("SELECT id, count(*) FROM t GROUP BY id") == [(0, 50)]
        app.expect("SELECT count(*) FROM daybook.parked_rows WHERE reason LIKE 'it waits%'", [(49,)])


def replicate(app, options):
    app.sql(f"CREATE SINK out FROM t INTO POSTGRES (connection = '{app.replica.url}', table = 't', {options})", WAIT)


def expect_order(app, target, into):
    """One batch has a row that is too large for the target, and later rows with its key."""
    def expect(numbers):
        query = """SELECT array_agg((value::jsonb ->> 'n')::int ORDER BY "offset") FROM records('copy')"""
        target.wait_for_rows(query, [(numbers,)])

    target.run("topic", "create", "copy", "--partitions=1", "--config=max.message.bytes=1000")
    app.sql("CREATE TABLE log (id int, n int, note text)", "INSERT INTO log VALUES (1, 1, ''), (1, 2, repeat('x', 2000)), (2, 3, ''), (1, 4, '')")
    app.sql(f"CREATE SINK out FROM log INTO {into}topic = 'copy', key = 'id')", "INSERT INTO log VALUES (1, 5, ''), (2, 6, '')", WAIT)
    expect([1, 3, 6])

    target.run("topic", "alter", "copy", "--config=max.message.bytes=10000")
    app.sql("ALTER SINK out RETRY")
    expect([1, 3, 6, 2, 4, 5])
