"""With many idle tables, the source and the sampler skip work. They must still notice each change."""

from deployment import Deployment
from harness import long_tier, wait_until

# Enough for both to skip.
TABLES = 100
LAST_QUERIES = "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle' AND state_change < now() - interval '100 ms'"
SOURCE_IS_IDLE = "SELECT status = 'idle' FROM daybook.readers WHERE name = 'app'"


@long_tier
def test_changes_are_noticed_after_an_idle_time():
    with Deployment(settings={"distance.interval_ms": "200"}) as app:
        app.upstream.sql(*(f"CREATE TABLE table_{number} (id int PRIMARY KEY)" for number in range(TABLES)))
        app.capture(heartbeat_interval_ms=300)
        wait_until("a check ends after its first query", lambda: ("SELECT pg_current_snapshot()",) in app.upstream.sql(LAST_QUERIES))

        # WAIT FOR SOURCE would cause a check.
        app.upstream.sql("CREATE TABLE later AS SELECT 1 AS id; ALTER TABLE later ADD PRIMARY KEY (id)")
        app.wait_for_rows("SELECT state FROM daybook.source_tables WHERE topic = 'app.public.later'", [("streaming",)])
        app.wait_for_rows(SOURCE_IS_IDLE, [(True,)])

        with app.paused():
            app.wait_for_rows(SOURCE_IS_IDLE, [(False,)])
        app.sql("ALTER SOURCE app CREATE TABLES")
        app.expect_equal("later")
