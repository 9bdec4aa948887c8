"""A table keeps only what its rows lack of their records. That is enough after the log has removed those records."""

import json

from deployment import Deployment
from harness import long_tier

LARGE_TEXT = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 200) n)"


def remove_records(app, topic):
    """Afterwards the table has its rows only on disk."""
    app.run("topic", "trim", topic, "--all")
    app.stop()
    app.start()


def test_updates_erasures_and_new_columns_find_what_a_producer_has_written():
    with Deployment() as app:
        app.run("topic", "create", "people", "--partitions=1")
        for key in (1, 2, 3):
            value = {"id": key, "mail": f"mail-{key}", "balance": "1.50", "city": f"city-{key}"}
            app.run("produce", "people", "--key-separator", " ", "--header", f"tenant={key}", input=f"{key} {json.dumps(value)}\n")
        app.sql("CREATE TABLE people (id int PRIMARY KEY, mail text, balance numeric(5,2)) FROM TOPIC people ENVELOPE UPSERT", "SELECT * FROM people")
        remove_records(app, "people")

        app.sql("UPDATE people SET mail = 'new' WHERE id = 1")
        updated = '{"id": 1, "mail": "new", "balance": "1.50", "city": "city-1"}'
        app.expect("SELECT value, headers ->> 'tenant' FROM records('people')", [(updated, "1")])

        app.run("erase", "--topic", "people", "--header", "tenant=2", "--fields", "$.mail,$.city")
        app.sql("ALTER TABLE people ADD city text")
        app.expect("SELECT id, mail, city FROM people", [(1, "new", "city-1"), (2, None, None), (3, "mail-3", "city-3")])


@long_tier
def test_a_captured_row_keeps_a_large_value_that_updates_omit():
    topic = "app.public.people"
    with Deployment() as app:
        app.upstream.sql(
            "CREATE TABLE people (id int PRIMARY KEY, visits int, mail text, biography text, seen timestamptz, photo bytea, settings jsonb)",
            f"""INSERT INTO people SELECT id, 0, 'mail-' || id, {LARGE_TEXT}, now(), 'none', '{{"a": 1}}' FROM generate_series(1, 3) id""",
        )
        app.capture()
        app.migrate("UPDATE people SET visits = 1", "ALTER TABLE people RENAME biography TO story")
        app.expect_equal("people")
        app.run("topic", "alter", topic, "--config", "cleanup.policy=compact,delete")
        remove_records(app, topic)

        app.migrate("UPDATE people SET visits = 2 WHERE id > 1")
        app.expect_equal("people")
        erase = ["erase", "--topic", topic, "--key", '{"id":1}', "--fields", "$.before.mail,$.after.mail", "--wait"]
        assert "still has the data" in app.run(*erase, status=1).stderr
        app.migrate("UPDATE people SET mail = NULL WHERE id = 1")
        app.run(*erase)
        app.expect("SELECT id, visits, mail, length(story) FROM people", [(1, 1, None, 6400), (2, 2, "mail-2", 6400), (3, 2, "mail-3", 6400)])
