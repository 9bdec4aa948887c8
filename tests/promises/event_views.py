"""A materialized view of events stays equal to its query when streams are deleted or truncated."""

import contextlib
import json
import random
import time

from deployment import expect_rows
from event_store import ANY, append, event_store, produce, url_of
from harness import long_tier, wait_until
from kurrentdbclient import KurrentDBClient
from kurrentdbclient.exceptions import NotFoundError, StreamIsDeletedError
from row_locks import connect, three_members

FOLD = """CREATE FUNCTION joined(a text, b text) RETURNS text RETURN concat(a, ' ', b);
          CREATE AGGREGATE spell(text) (SFUNC = joined, STYPE = text)"""
VIEWS = {
    "everything": "SELECT stream, version, type, data #>> '{}' AS label FROM events()",
    "totals": "SELECT stream, count(*), min(version), max(data #>> '{}') FROM events('cart') GROUP BY stream",
    "folded": "SELECT stream, spell(data #>> '{}' ORDER BY version) FROM events('cart') GROUP BY stream",
    "oldest": "SELECT position FROM events('cart') ORDER BY position LIMIT 3",
    "pairs": "SELECT a.stream, count(*) FROM events('cart') a JOIN events() b USING (version) WHERE a.version < 30 GROUP BY 1",
}
LABELS = "SELECT data #>> '{}' AS label FROM events('cart') WHERE type = 'Noted'"
# Only a scavenge or a clean stop stores the views.
RARE_CHECKPOINTS = {"sql.view_checkpoint_interval_ms": 3_600_000}


def create_views(session):
    session.execute(FOLD)
    for name, query in VIEWS.items():
        session.execute(f"CREATE MATERIALIZED VIEW {name} AS {query}")


def compare_views(session):
    for name, query in VIEWS.items():
        expect_rows(name, session.execute(f"SELECT * FROM {name}").fetchall(), session.execute(query).fetchall())
    assert not session.execute("SELECT * FROM daybook.errors").fetchall()


def change_streams(store, rng, count):
    for _ in range(count):
        stream = f"cart-{rng.randrange(8)}"
        limit = rng.choice([{}, {"$tb": rng.randrange(12)}, {"$maxCount": rng.randrange(1, 5)}, {"$maxAge": 3600}])
        choice = rng.randrange(100)
        with contextlib.suppress(NotFoundError, StreamIsDeletedError):
            if choice < 60:
                append(store, stream, *(rng.randrange(1000) for _ in range(rng.randrange(1, 4))))
            elif choice < 88:
                store.set_stream_metadata(stream, metadata=limit)
            elif choice < 98:
                store.delete_stream(stream, **ANY)
            else:
                store.tombstone_stream(stream, **ANY)


def next_change(session):
    cursor = session.execute("FETCH 1 changes")
    row = dict(zip([column.name for column in cursor.description], cursor.fetchone(), strict=True))
    return row["daybook_diff"], row["label"]


def scavenge(server):
    # The server can be repeating an earlier run by itself.
    return json.loads(wait_until("a scavenge", lambda: server.run("stream", "scavenge", "--json", status=None).stdout))


def run_random_changes(seed, rounds):
    rng = random.Random(seed)
    with event_store(RARE_CHECKPOINTS) as (app, _):
        app.run("topic", "create", "cart", "--partitions", 2, "--config", "daybook.streams=true")
        for number in range(rounds):
            with KurrentDBClient(url_of(app)) as store, app.connect() as session:
                change_streams(store, rng, 10)
                if number == 0:
                    create_views(session)
                for _ in range(4):
                    change_streams(store, rng, 5)
                    compare_views(session)

                if number % 2 == 1:
                    change_streams(store, rng, 5)
                    scavenge(app)
                    compare_views(session)
                change_streams(store, rng, 5)

            if number + 1 < rounds:
                app.kill()
                app.start()


def test_views_follow_random_deletions():
    run_random_changes(seed=1, rounds=2)


@long_tier
def test_views_follow_many_random_deletions():
    for seed in range(2, 5):
        run_random_changes(seed, rounds=6)


def test_subscribers_and_sinks_get_a_deletion():
    with event_store() as (app, store):
        append(store, "cart-1", "one")
        append(store, "cart-2", "two")
        app.sql(f"CREATE MATERIALIZED VIEW labels AS {LABELS}",
                "CREATE SINK upserted FROM labels INTO TOPIC (topic = 'upserts', key = 'label')",
                f"CREATE SINK appended FROM ({LABELS} UNION SELECT 'constant') INTO TOPIC (topic = 'appends', mode = 'append')")
        assert "only grows" in str(app.refusal("CREATE SINK refused FROM labels INTO TOPIC (topic = 'other', mode = 'append')"))
        app.sql("WAIT FOR SINK upserted", "WAIT FOR SINK appended")

        with app.connect() as session, session.transaction():
            session.execute(f"DECLARE changes CURSOR FOR SUBSCRIBE ({LABELS} AND stream = 'cart-1')")
            assert next_change(session) == (1, "one")
            store.delete_stream("cart-1", **ANY)
            assert next_change(session) == (-1, "one")

        append(store, "cart-2", "three")
        app.wait_for_rows("SELECT key::jsonb ->> 'label' FROM records('upserts') WHERE value IS NULL", [("one",)])
        app.wait_for_rows("SELECT value::jsonb ->> 'label' FROM records('appends')", [("one",), ("two",), ("three",), ("constant",)])

        # The event expires without any further write.
        assert not produce(app, "cart", [("cart-3", '"aged"', "Noted", int(time.time() * 1000) - 3_599_000)])
        store.set_stream_metadata("cart-3", metadata={"$maxAge": 3600})
        app.wait_for_rows("SELECT * FROM labels", [("two",), ("three",)])


@long_tier
def test_a_scavenge_keeps_the_events_that_a_view_must_retract():
    with event_store() as (app, store):
        append(store, "cart-1", "deleted 0", "deleted 1")
        append(store, "cart-2", "counted 0")
        store.set_stream_metadata("cart-2", metadata={"$maxCount": 1})
        app.sql(f"CREATE MATERIALIZED VIEW labels AS {LABELS}")
        app.expect("SELECT count(*) FROM labels", [(3,)])

        # The view has read all events, but does not run while they are hidden.
        app.settings["node.run_views"] = "false"
        app.restart()
        app.run("stream", "delete", "cart-1", "--tombstone")
        app.run("stream", "append", "cart-2", "--type", "Noted", "--data", '"counted 1"')
        report = scavenge(app)
        assert report["events_removed"] == 0 and "a sink or a view" in str(report["still_stored"]), report

        app.settings["node.run_views"] = "true"
        app.restart()
        app.expect("SELECT * FROM labels", [("counted 1",)])
        scavenge(app)
        app.expect("SELECT count(*) FROM records('cart')", [(3,)])


@long_tier
def test_a_large_truncation_survives_a_crash():
    with event_store({"sql.view_memory_bytes_max": "1MiB", "sql.column_cache_test_rows": 4096}) as (app, store):
        append(store, "cart-1", 0)
        assert not produce(app, "cart", [("cart-1", str(number), "Noted", 0) for number in range(40_000)])
        queries = {"totals": VIEWS["totals"], "sums": "SELECT total((data #>> '{}')::int ORDER BY version) FROM events('cart') WHERE type = 'Noted' GROUP BY stream"}
        app.sql("CREATE FUNCTION added(a bigint, b int) RETURNS bigint RETURN a + b",
                "CREATE AGGREGATE total(int) (SFUNC = added, STYPE = bigint, INITCOND = '0')",
                *(f"CREATE MATERIALIZED VIEW {name} AS {query}" for name, query in queries.items()))

        store.set_stream_metadata("cart-1", metadata={"$tb": 30_000})
        app.sql("SELECT count(*) FROM events('cart')")
        app.kill()
        app.start()
        for name, query in queries.items():
            app.expect(f"SELECT * FROM {name}", app.sql(query))


@long_tier
def test_a_view_reports_the_expired_events_of_a_deleted_stream():
    with event_store() as (app, store):
        append(store, "cart-1", "expired")
        app.sql(f"CREATE MATERIALIZED VIEW labels AS {LABELS}")
        app.run("topic", "trim", "cart", "--all")
        append(store, "cart-1", "deleted")
        store.delete_stream("cart-1", **ANY)
        app.expect("SELECT * FROM labels", [("expired",)])
        assert "can still include them" in str(app.sql("SELECT * FROM daybook.errors"))


@long_tier
def test_three_members_retract_the_same_events():
    rng = random.Random(1)
    with three_members() as cluster:
        leader, _, absent = cluster.settle()
        with KurrentDBClient(url_of(leader)) as store:
            append(store, "cart-0", 0)
            with connect(leader) as session:
                create_views(session)
            change_streams(store, rng, 40)
            absent.kill()
            change_streams(store, rng, 40)
            scavenge(leader)
            change_streams(store, rng, 20)

        for member in cluster.settle():
            with connect(member) as session:
                session.execute("SET daybook.wait_ms = 60000")
                compare_views(session)
