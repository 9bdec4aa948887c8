"""A PostgreSQL source neither waits for the locks of a migration, nor makes it fail."""

from deployment import Deployment
from harness import long_tier

ORDERS = "CREATE TABLE orders (id int PRIMARY KEY)"
EVENTS = """CREATE TABLE events (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
    CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1); INSERT INTO events VALUES (1, 1)"""


def full_tables(app):
    return {name for (name,) in app.upstream.sql("SELECT relname FROM pg_class WHERE relreplident = 'f'")}


def check_locked_table(**options):
    with Deployment() as app, app.upstream.connect() as migration:
        app.upstream.sql(ORDERS, EVENTS, "CREATE PUBLICATION own FOR TABLE orders, events WHERE (id > 0) WITH (publish_via_partition_root)")
        app.capture(**options)
        with migration.transaction():
            migration.execute("ALTER TABLE events ADD late int DEFAULT 1")
            # This needs both the catalog and a comparison.
            app.migrate("INSERT INTO orders VALUES (1); ALTER TABLE orders ADD n serial")
            app.expect_equal("orders")
        app.wait()
        app.expect_equal("events")


def test_a_locked_table_stops_no_other():
    check_locked_table()


@long_tier
def test_a_locked_table_with_a_filter_in_the_users_publication_stops_no_other():
    check_locked_table(publication="own")


@long_tier
def test_locked_tables_that_must_be_read_stop_no_other():
    with Deployment() as app, app.upstream.connect() as migration:
        app.upstream.sql(ORDERS, EVENTS)
        app.capture(replica_identity="full", heartbeat_interval_ms=500)
        app.sql("CREATE MATERIALIZED VIEW joined AS SELECT id, n FROM orders JOIN events USING (id)", "ALTER SOURCE app PAUSE")
        app.wait_for_rows("SELECT state FROM daybook.sources", [("paused",)])
        app.upstream.sql("ALTER TABLE events ALTER n TYPE int USING n * 100", "CREATE TABLE later AS SELECT 1 AS n")
        with migration.transaction():
            migration.execute("LOCK events, later")
            app.sql("ALTER SOURCE app RESUME")
            app.upstream.sql("INSERT INTO orders VALUES (1)")
            app.wait_for_rows("SELECT * FROM orders", [(1,)])

        app.wait_for_rows("SELECT * FROM joined", [(1, 100)])
        app.sql("CREATE TABLE later FROM SOURCE app TABLE later")
        app.wait_for_rows("SELECT * FROM later", [(1,)])


def test_the_full_identity_lets_a_migration_replace_a_key():
    with Deployment() as app:
        app.upstream.sql(EVENTS, "CREATE TABLE likes (id int PRIMARY KEY, post int); INSERT INTO likes VALUES (1, 7), (2, 7)",
                         "CREATE TABLE codes (code int NOT NULL UNIQUE); ALTER TABLE codes REPLICA IDENTITY USING INDEX codes_code_key")
        app.capture(replica_identity="full")
        app.migrate("ALTER TABLE likes DROP id; DELETE FROM likes WHERE ctid = '(0,2)'; ALTER TABLE likes ADD PRIMARY KEY (post)",
                    ORDERS, "CREATE TABLE events_2 PARTITION OF events DEFAULT; INSERT INTO events VALUES (2, 2); UPDATE events SET id = 3 WHERE id = 2")
        app.expect_equal("likes", "events")
        assert full_tables(app) == {"likes", "orders", "events", "events_1", "events_2"}


@long_tier
def test_the_automatic_identity_changes_only_the_tables_that_need_it():
    with Deployment() as app:
        app.upstream.sql(ORDERS, EVENTS, "CREATE TABLE keyless AS SELECT 1 AS n", "CREATE TABLE uncaptured (n int)")
        app.capture(replica_identity="auto", tables="orders WHERE (id > 0), events WHERE (n > 0), keyless")
        assert full_tables(app) == {"keyless", "events", "events_1"}
        app.migrate("UPDATE keyless SET n = 2; UPDATE events SET n = 2")
        app.expect_equal("keyless", "events")
