"""The records of a captured table keep the columns of their time. Queries, verifications and erasures read them by id."""

import json

from deployment import Deployment
from harness import long_tier

TOPIC = "app.public.people"
LARGE_TEXT = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 200) n)"
MIGRATION = """ALTER TABLE {table} RENAME mail TO address; ALTER TABLE {table} DROP phone; ALTER TABLE {table} RENAME biography TO phone;
    ALTER TABLE {table} ADD plan text DEFAULT 'free', ADD photo bytea DEFAULT 'none'"""


def capture_people(app, **options):
    app.upstream.sql(
        "CREATE TABLE people (id int PRIMARY KEY, mail text, phone text, biography text)",
        f"INSERT INTO people SELECT id, 'mail-' || id, 'phone-' || id, {LARGE_TEXT} FROM generate_series(1, 3) id",
        "CREATE TABLE without_key AS TABLE people; ALTER TABLE without_key REPLICA IDENTITY FULL",
    )
    app.capture(**options)


def expect_verified(app):
    app.expect_equal("people", "without_key")
    for table, _rows, *counts, examples, problem in app.sql("VERIFY SOURCE app"):
        assert counts == [0] * 5 and not problem, (table, counts, examples, problem)


def records_with(app, text):
    return len(app.sql(f"SELECT 1 FROM records('{TOPIC}') WHERE value LIKE '%{text}%'"))


def migrate_and_write(app):
    for table in ("people", "without_key"):
        app.migrate(MIGRATION.format(table=table))
        app.migrate(f"UPDATE {table} SET plan = NULL WHERE id = 1", f"DELETE FROM {table} WHERE id = 2")


def test_a_migration_rewrites_no_record():
    with Deployment() as app:
        capture_people(app)
        migrate_and_write(app)
        expect_verified(app)
        assert records_with(app, "mail-3") == 1

        [(headers,)] = app.sql(f"""SELECT headers::text FROM records('{TOPIC}') WHERE value LIKE '%"op":"u"%'""")
        assert json.loads(headers) == {"daybook-partial": "[4]", "daybook-schema-version": "2"}
        app.expect(f"SELECT version, name FROM daybook.schema_versions WHERE topic = '{TOPIC}' AND column_id = 4", [(1, "biography"), (2, "phone")])

        app.restart()
        expect_verified(app)


@long_tier
def test_older_records_are_read_in_each_format():
    for options in ({"format": "avro"}, {"format": "protobuf"}, {"schemas": "true"}):
        with Deployment() as app:
            capture_people(app, **options)
            migrate_and_write(app)
            expect_verified(app)


@long_tier
def test_a_requested_copy_gives_consumers_the_present_columns():
    with Deployment() as app:
        capture_people(app)
        migrate_and_write(app)
        app.sql("ALTER SOURCE app COPY TABLE people", "ALTER SOURCE app COPY TABLE without_key")
        app.wait_for_rows(f"""SELECT count(*) FROM records('{TOPIC}') WHERE value LIKE '%"address":"mail-3"%"plan":"free"%'""", [(1,)])
        expect_verified(app)


def test_an_erasure_follows_renamed_columns():
    with Deployment() as app:
        capture_people(app)
        for old, new in (("id", "person"), ("mail", "former"), ("phone", "mail"), ("former", "phone")):
            app.migrate(f"ALTER TABLE people RENAME {old} TO {new}")
        app.migrate("UPDATE people SET phone = NULL WHERE person = 1")
        assert records_with(app, "mail-1") == 1

        app.run("erase", "--topic", TOPIC, "--key", '{"person":1}', "--fields", "$.before.phone,$.after.phone", "--wait")
        assert records_with(app, "mail-1") == 0
        app.expect("SELECT mail, phone FROM people WHERE person < 3", [("phone-1", None), ("phone-2", "mail-2")])


@long_tier
def test_an_erasure_finds_the_keys_of_an_earlier_source():
    with Deployment() as app:
        capture_people(app)
        app.migrate("ALTER TABLE people RENAME id TO person")
        app.sql("DROP SOURCE app")
        app.capture()
        app.migrate("DELETE FROM people WHERE person = 1")
        assert records_with(app, "mail-1") == 2

        app.run("erase", "--topic", TOPIC, "--key", '{"person":1}', "--wait")
        assert records_with(app, "mail-1") == 0


@long_tier
def test_an_erasure_follows_renamed_columns_of_an_own_table():
    with Deployment() as app:
        app.sql(
            "CREATE TABLE people (shop int, id int, mail text, PRIMARY KEY (shop, id))",
            "INSERT INTO people VALUES (1, 7, 'first')",
            "ALTER TABLE people RENAME id TO person",
            "ALTER TABLE people RENAME mail TO address",
            "ALTER TABLE people ADD mail text",
            "UPDATE people SET mail = 'second'",
        )
        app.run("erase", "--topic", "people", "--key", '{"shop":1,"person":7}', "--fields", "$.mail", "--wait")
        app.expect("SELECT address, mail FROM people", [("first", None)])


def test_more_partitions_need_new_topics():
    with Deployment() as app:
        capture_people(app)
        app.sql("CREATE MATERIALIZED VIEW lengths AS SELECT sum(length(biography)) FROM people")
        migrate_and_write(app)
        assert "ALTER SOURCE" in app.run("topic", "alter", TOPIC, "--partitions", 4, status=1).stderr

        app.sql("ALTER SOURCE app SET (topic = 'wide.{table}', partitions = 4)")
        app.migrate("UPDATE people SET plan = 'paid'", "DELETE FROM people WHERE id = 3")
        app.expect("SELECT partitions FROM daybook.topics WHERE name = 'wide.people'", [(4,)])
        app.expect("SELECT * FROM lengths", [(6400,)])
        expect_verified(app)


@long_tier
def test_the_last_record_of_a_row_loses_a_column_that_is_revoked():
    with Deployment() as app:
        app.upstream.sql(
            "CREATE TABLE people (id int PRIMARY KEY, mail text); INSERT INTO people VALUES (1, 'mail-1')",
            "CREATE USER reads_columns REPLICATION; GRANT SELECT (id, mail) ON people TO reads_columns",
            "CREATE PUBLICATION people FOR TABLE people",
        )
        app.capture(connection=app.upstream.url.replace(f"//{app.upstream.server.user}@", "//reads_columns@"), publication="people")
        app.migrate("REVOKE SELECT (mail) ON people FROM reads_columns")
        app.expect(f"""SELECT value LIKE '%mail-1%' FROM records('{TOPIC}') ORDER BY "offset" DESC LIMIT 1""", [(False,)])
