"""A restored dump has the present configs and partitions of the topics that tables, views and sinks have created."""

from deployment import ADMINISTRATOR, Deployment
from harness import long_tier

TOPICS = "SELECT name, partitions, configs FROM daybook.topics WHERE name IN ('orders', 'totals') ORDER BY name"


def test_a_dump_has_later_changes_of_topics():
    with Deployment() as app, Deployment() as copy:
        app.sql("CREATE TABLE orders (id int PRIMARY KEY) WITH (segment.ms = 3600000, max.message.bytes = 5000)", "CREATE TABLE plain (id int)",
                "CREATE MATERIALIZED VIEW counted WITH (topic = 'totals', key = 'id') AS SELECT id, count(*) FROM orders GROUP BY id")
        app.wait_for_rows("SELECT count(*) FROM daybook.topics WHERE name = 'totals'", [(1,)])
        for topic in ("orders", "totals"):
            app.run("--user", ADMINISTRATOR, "topic", "alter", topic, "--config", "delete.retention.ms=1234")
        app.sql("ALTER TOPIC orders SET (partitions = 3, max.message.bytes = 6000) RESET (segment.ms, daybook.compaction.delay.ms)",
                "CREATE SCHEMA shop", "ALTER TABLE orders SET SCHEMA shop")

        [(_, partitions, configs), _] = app.sql(TOPICS)
        assert partitions == 3 and "=6000" in configs and "segment.ms" not in configs, configs
        statements = restore(app, copy)
        assert sum(statement.startswith("ALTER TOPIC") for statement in statements) == 1, statements
        assert copy.sql(TOPICS) == app.sql(TOPICS)

        app.create_user("ann")
        assert app.refusal("ALTER TOPIC orders RESET (retention.ms)", user="ann").sqlstate == "42501"
        for statement, sqlstate in {
            "ALTER TOPIC missing SET (retention.ms = 1)": "42704",
            "ALTER TOPIC OF TABLE counted SET (retention.ms = 1)": "42P01",
            "ALTER TOPIC orders SET (retention.ms = 'long')": "22023",
            "ALTER TOPIC orders SET (retention.ms = 1, partitions = 2)": "22023",
            "ALTER TOPIC orders": "42601",
        }.items():
            assert app.refusal(statement).sqlstate == sqlstate, statement
        assert copy.sql(TOPICS) == app.sql(TOPICS)


@long_tier
def test_a_dump_has_the_configs_of_a_captured_table_whose_topic_gets_another_name():
    with Deployment() as app, Deployment() as copy:
        app.upstream.sql("CREATE TABLE orders (id int PRIMARY KEY)")
        app.capture()
        app.sql("ALTER TOPIC OF TABLE orders SET (delete.retention.ms = 1234)")
        app.migrate("ALTER TABLE orders RENAME TO sales", "INSERT INTO sales VALUES (1)")
        app.wait_for_rows("SELECT count(*) FROM sales", [(1,)])

        restore(app, copy, before="DROP SOURCE app")
        [(configs,)] = copy.sql("SELECT configs FROM daybook.topics WHERE name LIKE '%sales'")
        assert "delete.retention.ms=1234" in configs, configs


def restore(app, copy, before=None):
    statements = [line for (line,) in app.sql("SHOW DUMP WITH SECRETS") if not line.startswith("--")]
    if before:
        app.sql(before)
    copy.sql(*statements)
    return statements
