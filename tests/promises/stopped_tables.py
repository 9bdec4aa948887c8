"""One table does not stop the other tables of a sink. ../sinks/lost_rows.py has the faults of targets."""

from deployment import Deployment
from harness import long_tier, wait_until

STATUS = "SELECT state, last_error FROM daybook.sinks"


def test_an_append_only_table_does_not_stop_its_schema():
    with Deployment() as app:
        app.sql("CREATE SCHEMA shop", "CREATE TABLE shop.orders (id int PRIMARY KEY)")
        app.sql(f"CREATE SINK replica FROM SCHEMA shop INTO POSTGRES (connection = '{app.replica.url}')")
        app.sql("CREATE TABLE shop.log (n int)", "INSERT INTO shop.orders VALUES (1)")

        wait_until("the order", lambda: app.replica.sql("TABLE shop.orders"))
        app.wait_for_rows("SELECT state, last_error LIKE '%continue without shop.log' FROM daybook.sinks", [("failed", True)])
        app.sql("DROP TABLE shop.log", "WAIT FOR SINK replica")


def test_a_stopped_table_delays_only_its_own_erasures():
    def erase(table):
        return app.sql(f"ERASE FROM {table} WHERE id = 1")[0][0]

    with Deployment() as app:
        for table in ("people", "notes"):
            app.sql(f"CREATE TABLE {table} (id int PRIMARY KEY)", f"INSERT INTO {table} VALUES (1), (2)")
        app.sql(f"CREATE SINK replica FROM (people, notes) INTO POSTGRES (connection = '{app.replica.url}')", "WAIT FOR SINK replica")
        app.replica.sql("CREATE RULE keep AS ON DELETE TO notes DO INSTEAD NOTHING; ALTER TABLE notes ENABLE ALWAYS RULE keep")
        app.sql("ALTER SINK replica RESUME", "INSERT INTO notes VALUES (3)")
        app.wait_for_rows("SELECT last_error LIKE '%continue without public.notes' FROM daybook.sinks", [(True,)])

        of_notes = erase("notes")
        app.run("erasure", "describe", erase("people"), "--wait")
        assert app.replica.sql("TABLE people") == [(2,)]
        app.expect("SELECT DISTINCT place FROM daybook.erasures WHERE state = 'waiting' AND place LIKE 'sink%'", [("sink replica, table public.notes",)])

        app.replica.sql("DROP RULE keep ON notes")
        app.run("erasure", "describe", of_notes, "--wait")
        assert app.replica.sql("TABLE notes ORDER BY id") == [(2,), (3,)]


@long_tier
def test_a_source_names_a_table_without_columns():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE empty (n int); ALTER TABLE empty REPLICA IDENTITY FULL")
        app.capture()
        app.upstream.sql("ALTER TABLE empty DROP n; INSERT INTO empty DEFAULT VALUES")
        app.wait_for_rows("SELECT warnings LIKE '%public.empty has no columns%' FROM daybook.sources", [(True,)])


@long_tier
def test_a_table_that_its_source_cannot_read_delays_the_others_only_for_a_minute():
    with Deployment() as app, app.upstream.connect() as migration:
        app.upstream.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE events (id int PRIMARY KEY, n int); INSERT INTO events VALUES (1, 1)")
        app.capture(heartbeat_interval_ms=500)
        app.replicate()
        app.sql("ALTER SOURCE app PAUSE")
        app.wait_for_rows("SELECT state FROM daybook.sources", [("paused",)])
        app.upstream.sql("ALTER TABLE events ALTER n TYPE bigint USING n * 100")

        with migration.transaction():
            migration.execute("LOCK events")
            app.sql("ALTER SOURCE app RESUME")
            app.wait_for_rows("SELECT state FROM daybook.sinks", [("waiting",)])
            app.upstream.sql("INSERT INTO orders VALUES (1)")
            wait_until(lambda: app.sql(STATUS), lambda: app.replica.sql("TABLE orders"), seconds_max=300)
            assert "continue without public.events" in app.sql(STATUS)[0][1]

        # The source tries a stopped table again after a pause, and WAIT FOR SOURCE fails until then.
        app.wait_for_rows("SELECT count(*) FROM daybook.source_tables WHERE reason IS NOT NULL", [(0,)])
        app.wait()
        app.expect_equal("orders", "events")
