"""An erasure by key removes its rows from a table and its history, and leaves everything else."""

import concurrent.futures
import contextlib
import json

import psycopg
from deployment import Deployment
from harness import long_tier, wait_until

SECRET = "Xq7secret"
DISCARDED = "the earlier versions of all rows"
SEARCH = "searching all keys of a table"
# It waits for the table, so that its history has the later changes.
READ = "SELECT * FROM t"
# Columns of a subscription.
IS_PROGRESS = 2
IS_RESET = 3


def is_in_tables(app):
    return app.run("log", "search", SECRET, "--data", app.data / "shard-0" / "views", status=None).returncode != 0


def restart_with_secret(app):
    app.stop()
    assert is_in_tables(app)
    app.start()


def position(app, table):
    [(lsn,)] = app.sql(f"SELECT count(*) FROM {table}", "SHOW daybook.lsn")
    return lsn


def produce(app, topic, records):
    lines = "".join(f"{key} {json.dumps(value)}\n" for key, value in records)
    app.run("produce", topic, "--key-separator", " ", input=lines)


def test_an_erasure_by_key_keeps_the_history_of_other_rows():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, name text, note text) WITH (retain = '30 days')", "CREATE INDEX ON t (name)", READ,
                f"INSERT INTO t VALUES (1, '{SECRET}', 'a'), (2, '{SECRET}', 'b'), (3, 'old', 'c')")
        earlier = position(app, "t")
        app.sql(f"UPDATE t SET note = '{SECRET}' WHERE id = 1", "DELETE FROM t WHERE id = 2", "UPDATE t SET name = 'new' WHERE id = 3", READ,
                "ALTER TABLE t DROP note", READ)
        restart_with_secret(app)

        report = app.run("erase", "--topic", "t", "--key", "1", "--key", "2", "--key", "404", "--wait").stdout
        assert DISCARDED not in report and SEARCH not in app.log.read_text(), report
        app.kill()
        assert not is_in_tables(app)

        app.start()
        app.sql("INSERT INTO t VALUES (1, 'again')")
        app.expect("SELECT id, name FROM row_versions(t)", [(1, "again"), (3, "old"), (3, "new")])
        app.expect(f"SELECT * FROM t AS OF LSN {earlier}", [(3, "old")])
        app.expect(f"SELECT id FROM t WHERE name = '{SECRET}'", [])

        # No change removes the erased rows, so a subscriber that continued from there would keep them.
        with app.connect() as session, contextlib.suppress(psycopg.errors.InvalidParameterValue):
            session.execute(f"BEGIN; DECLARE c CURSOR FOR SUBSCRIBE (SELECT * FROM t) AS OF LSN {earlier}")
            raise AssertionError(session.execute("FETCH 1 FROM c").fetchall())

        fields = ["erase", "--topic", "t", "--key", "3", "--fields", "$.name"]
        assert f"{DISCARDED} are discarded" in app.run(*fields, "--dry-run").stdout
        assert f"{DISCARDED} were discarded" in app.run(*fields, "--wait").stdout
        app.expect("SELECT id, name FROM row_versions(t)", [(1, "again"), (3, None)])


def test_an_erasure_finds_rows_whose_primary_key_is_not_their_record_key():
    with Deployment() as app:
        app.run("topic", "create", "people")
        app.sql("CREATE TABLE t (id int PRIMARY KEY, name text, age int) FROM TOPIC people ENVELOPE UPSERT WITH (retain = '1 day')", READ)
        produce(app, "people", [(SECRET, {"id": 1, "name": SECRET}), ("bob", {"id": 2, "name": "old"})])
        produce(app, "people", [(SECRET, {"id": 3, "name": SECRET, "age": SECRET}), ("bob", {"id": 2, "name": "new"})])
        app.expect("SELECT id FROM row_versions(t)", [(1,), (2,), (2,), (3,)])
        restart_with_secret(app)

        app.run("erase", "--topic", "people", "--key", SECRET, "--wait")
        app.expect("SELECT name FROM row_versions(t)", [("old",), ("new",)])
        app.expect(READ, [(2, "new", None)])
        app.kill()
        assert not is_in_tables(app)


@long_tier
def test_an_erasure_replaces_deleted_keys_by_hashes():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id text PRIMARY KEY) WITH (partitions = 2)", READ,
                f"INSERT INTO t SELECT '{SECRET}' || n FROM generate_series(1, 5000) AS s (n)", "INSERT INTO t VALUES ('other')", READ,
                "DELETE FROM t WHERE id <> 'other'", "ALTER TABLE t SET (retain = '1 change')", READ)
        restart_with_secret(app)
        # The keys are not erased, so they must first leave the history.
        app.sql("INSERT INTO t VALUES ('next')", READ, "INSERT INTO t VALUES ('last')", READ)

        app.run("erase", "--topic", "t", "--key", "other", "--wait")
        app.expect(READ, [("next",), ("last",)])
        app.kill()
        assert not is_in_tables(app)


@long_tier
def test_queries_continue_during_erasures_and_a_crash_resumes_them():
    with Deployment() as app, concurrent.futures.ThreadPoolExecutor() as pool:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, name text) WITH (retain = '1 day')", READ,
                f"INSERT INTO t SELECT n, CASE WHEN n <= 12 THEN '{SECRET}' ELSE 'old' END FROM generate_series(1, 20000) AS s (n)",
                "UPDATE t SET name = 'new' WHERE id = 100", "SELECT count(*) FROM t")
        restart_with_secret(app)

        with app.connect() as session:
            for key in range(1, 9):
                erasure = pool.submit(app.run, "erase", "--topic", "t", "--key", key)
                while not erasure.done():
                    assert session.execute("SELECT min(id) FROM t WHERE name <> ''").fetchone()[0] in (key, key + 1)
                erasure.result()
                app.expect("SELECT min(id) FROM row_versions(t)", [(key + 1,)])

        for key in range(9, 13):
            app.run("erase", "--topic", "t", "--key", key)
            if key % 2 == 0:
                app.expect(f"SELECT * FROM t WHERE id = {key}", [])
            app.restart()
            app.expect("SELECT min(id) FROM row_versions(t)", [(key + 1,)])

        app.wait_for_rows("SELECT count(*) FROM daybook.erasures WHERE state = 'waiting'", [(0,)])
        app.expect("SELECT name FROM row_versions(t) WHERE id = 100", [("old",), ("new",)])
        app.kill()
        assert not is_in_tables(app)


@long_tier
def test_the_readers_of_a_table_lose_an_erased_row_without_a_tombstone():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE t (id int PRIMARY KEY, name text)", "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')")
        # Only then can a row that the table still has be erased.
        app.capture(skip="delete")
        app.replicate()
        app.sql("CREATE MATERIALIZED VIEW names AS SELECT name FROM t", "SELECT * FROM names")
        erase = ["erase", "--assume-deleted", "--topic", "app.public.t", "--key"]

        with app.connect() as session:
            session.execute("BEGIN; DECLARE c CURSOR FOR SUBSCRIBE (SELECT * FROM t WHERE id = 1) WITH (RESUME)")
            while not session.execute("FETCH 1 FROM c").fetchone()[IS_PROGRESS]:
                pass
            app.run(*erase, '{"id":1}', "--wait")
            wait_until("a reset", lambda: session.execute("FETCH 1 FROM c").fetchone()[IS_RESET])
        assert app.replica.sql("SELECT id FROM t ORDER BY id") == [(2,), (3,)]

        app.sql("ALTER SINK replica PAUSE")
        app.run(*erase, '{"id":2}')
        app.expect(READ, [(3, "c")])
        app.restart()
        app.sql("ALTER SINK replica RESUME")
        app.wait_for_rows("SELECT count(*) FROM daybook.erasures WHERE state = 'waiting'", [(0,)])
        app.expect("SELECT * FROM names", [("c",)])
        assert app.replica.sql("SELECT id FROM t") == [(3,)]
