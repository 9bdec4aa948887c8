"""What a migration does to sinks and their targets. The scenario `migrated_source` of ../sinks covers each kind of target."""

import base64
import contextlib
import http.server
import json
import threading

from deployment import ADMINISTRATOR, WAIT_MS_MAX, Deployment
from harness import long_tier, wait_until

ORDERS = "CREATE TABLE orders (id int PRIMARY KEY, a int, b int, c text); INSERT INTO orders VALUES (1, 10, 20, 'x'), (2, 11, 21, 'y')"
SWAP = "ALTER TABLE orders RENAME a TO t; ALTER TABLE orders RENAME b TO a; ALTER TABLE orders RENAME t TO b"


def test_a_replica_renames_columns_and_tables_without_a_load():
    with replicated_orders() as app:
        # A load would remove this row.
        app.replica.sql("CREATE INDEX own ON orders (a)", "INSERT INTO orders (id) VALUES (-1)")
        app.migrate(SWAP)
        assert indexed_column(app) == "b"

        with paused_sink(app, "replica"):
            app.upstream.sql("UPDATE orders SET a = 5 WHERE id = 1")
            for former, name in [("c", "d"), ("b", "c"), ("id", "number"), ("a", "gone"), ("gone", "a")]:
                migrate_source(app, f"ALTER TABLE orders RENAME {former} TO {name}")
            migrate_source(app, "ALTER TABLE orders RENAME TO sales; DELETE FROM sales WHERE number = 2")

        assert indexed_column(app) == "c"
        assert app.replica.sql("DELETE FROM sales WHERE number = -1 RETURNING number") == [(-1,)]
        app.expect_equal("sales")


def test_a_replica_gets_the_values_that_a_new_type_reads_from_the_same_records():
    changes = {
        "normalized": ("int PRIMARY KEY", "json", '{"a" : 1}', "jsonb"),
        "quoted": ("int PRIMARY KEY", "text", "EUR", "jsonb USING to_jsonb(c)"),
        "lower_case": ("int PRIMARY KEY", "varchar", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11", "uuid USING c::uuid"),
        "keyless": ("int", "json", '{"a":1}', "jsonb"),
    }
    with Deployment() as app:
        for table, (key, old_type, value, _) in changes.items():
            app.upstream.sql(f"CREATE TABLE {table} (id {key}, c {old_type})", f"ALTER TABLE {table} REPLICA IDENTITY FULL",
                             f"INSERT INTO {table} VALUES (1, '{value}'), (2, '{value}')")
        app.capture()
        app.replicate()

        app.migrate(*(f"ALTER TABLE {table} ALTER c TYPE {new_type}" for table, (*_, new_type) in changes.items()))
        app.migrate("DELETE FROM keyless WHERE id = 1")
        app.expect_equal(*changes)


def test_a_replica_moves_a_dropped_column_aside_and_fills_its_successor():
    with replicated_orders() as app:
        app.migrate("ALTER TABLE orders DROP a; ALTER TABLE orders RENAME b TO a")
        app.migrate("ALTER TABLE orders DROP a")
        app.migrate("ALTER TABLE orders ADD a text NOT NULL DEFAULT 'new'")
        assert app.replica.sql("SELECT a_dropped, a_dropped_2, a FROM orders ORDER BY id") == [(10, 20, "new"), (11, 21, "new")]


@long_tier
def test_a_replica_follows_a_replaced_key_column():
    with replicated_orders() as app:
        app.migrate("""ALTER TABLE orders ADD wide bigint; UPDATE orders SET wide = id + 1; ALTER TABLE orders DROP id;
            ALTER TABLE orders RENAME wide TO id; ALTER TABLE orders ADD PRIMARY KEY (id)""")
        app.migrate("UPDATE orders SET a = 0 WHERE id = 3")
        assert app.replica.sql("SELECT id, a FROM orders ORDER BY id") == [(2, 10), (3, 0)]


@long_tier
def test_a_table_that_the_sink_does_not_manage_is_loaded_after_a_swap():
    with replicated_orders() as app:
        with paused_sink(app, "replica"):
            app.replica.sql("COMMENT ON TABLE orders IS NULL")
        app.migrate(SWAP)
        app.expect_equal("orders")


@long_tier
def test_an_erasure_names_the_dropped_columns_of_a_replica_but_not_the_renamed_ones():
    with replicated_orders() as app:
        app.migrate("ALTER TABLE orders DROP a; ALTER TABLE orders RENAME b TO a", "DELETE FROM orders WHERE id = 1")
        [(topic,)] = app.sql("SELECT topic FROM daybook.source_tables")
        plan = app.run("erase", "--topic", topic, "--key", '{"id":1}', "--dry-run").stdout
        assert "a_dropped" in plan and plan.count("of its target") == 1, plan


@long_tier
def test_a_parked_row_is_delivered_after_a_rename_and_a_restart():
    with replicated_orders() as app:
        app.replica.sql("ALTER TABLE orders ADD CONSTRAINT small CHECK (a < 100)")
        app.migrate("UPDATE orders SET a = 100 WHERE id = 1")
        app.migrate(SWAP, "ALTER TABLE orders RENAME id TO number")
        app.restart()
        app.wait_for_rows("SELECT count(*) FROM daybook.parked_rows", [(1,)])

        app.replica.sql("ALTER TABLE orders DROP CONSTRAINT small")
        app.sql("ALTER SINK replica RETRY")
        app.wait()
        app.expect_equal("orders")


def test_an_excluded_table_stays_excluded_after_a_rename():
    with Deployment() as app:
        app.upstream.sql(ORDERS, "CREATE TABLE secrets (id int PRIMARY KEY)")
        app.capture()
        app.replicate(exclude_tables="secrets, later")
        # This one gets no table in Daybook.
        app.migrate("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)")

        app.migrate("ALTER TABLE secrets RENAME TO first; ALTER TABLE later RENAME TO second; INSERT INTO second VALUES (2)")
        tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' AND tablename <> 'daybook_sinks' ORDER BY 1"
        assert app.replica.sql(tables) == [("orders",)]
        wait_until("the present names", lambda: all(name in shown(app, "replica") for name in ("first", "second")))

        app.sql("ALTER SINK replica SET (exclude_tables = 'later')")
        app.wait()
        assert app.replica.sql(tables) == [("first",), ("orders",)]


@long_tier
def test_an_excluded_table_stays_excluded_when_another_takes_its_name():
    with captured_orders() as app:
        app.replicate(exclude_tables="orders")
        app.migrate("ALTER TABLE orders RENAME TO archive; CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE sent (id int PRIMARY KEY)")
        assert app.replica.sql("SELECT tablename FROM pg_tables WHERE tablename IN ('orders', 'archive', 'sent')") == [("sent",)]


@long_tier
def test_the_option_key_follows_its_column():
    with captured_orders() as app:
        app.sql(f"CREATE SINK by_a FROM orders INTO POSTGRES (connection = '{app.replica.url}', key = 'a')")
        wait_for_sink(app, "by_a")
        app.migrate(SWAP, "UPDATE orders SET a = 0")
        wait_for_sink(app, "by_a")

        assert app.replica.sql("SELECT a, b FROM by_a ORDER BY b") == [(0, 10), (0, 11)]
        assert "key = 'b'" in shown(app, "by_a")
        assert "key = 'b'" in app.run("--user", ADMINISTRATOR, "dump").stdout


@long_tier
def test_sinks_follow_the_renamed_columns_of_our_own_tables():
    for key, options in [("PRIMARY KEY", "key = 'a'"), ("", "mode = 'append', key = 'a'"), ("", "mode = 'upsert', key = 'a'")]:
        with Deployment() as app:
            app.sql(f"CREATE TABLE orders (id int {key}, a int, b int)", "INSERT INTO orders VALUES (1, 10, 20)")
            app.sql(f"CREATE SINK copy FROM orders INTO POSTGRES (connection = '{app.replica.url}', {options})")
            wait_for_sink(app, "copy")

            app.sql(*SWAP.split(";"), "INSERT INTO orders (id, a, b) VALUES (2, 20, 11)")
            wait_for_sink(app, "copy")
            assert app.replica.sql("SELECT id, a, b FROM copy ORDER BY id") == [(1, 20, 10), (2, 20, 11)], options

            app.sql("ALTER TABLE orders ADD c int", "INSERT INTO orders (id, a, b, c) VALUES (3, 20, 12, 7)")
            wait_for_sink(app, "copy")
            assert app.replica.sql("SELECT a, b, c FROM copy WHERE id = 3") == [(20, 12, 7)], options


@long_tier
def test_a_changelog_gets_the_values_of_a_new_column_and_never_null():
    with captured_orders() as app:
        app.sql("CREATE SINK log FROM orders INTO TOPIC (mode = 'changelog')")
        wait_for_sink(app, "log")
        app.sql("CREATE TABLE logged (value text) FROM TOPIC log FORMAT TEXT ENVELOPE APPEND")
        app.migrate("ALTER TABLE orders ADD d float8 DEFAULT random()")
        wait_for_sink(app, "log")

        rows = [json.loads(value) for (value,) in app.sql("SELECT value FROM logged")]
        assert sorted((row["id"], row["d"]) for row in rows if "d" in row) == app.upstream.sql("SELECT id, d FROM orders ORDER BY id"), rows


@long_tier
def test_a_webhook_without_a_load_gets_only_the_changes():
    migrations = ["DROP c", "RENAME b TO d", "ADD e int DEFAULT 7", "ALTER d TYPE bigint", "DROP e, ADD e int DEFAULT 7"]
    with captured_orders() as app, receiver() as (options, events):
        sinks = {"of_table": "orders", "of_query": "(SELECT id, a FROM orders)"}
        for name, input in sinks.items():
            app.sql(f"CREATE SINK {name} FROM {input} INTO WEBHOOK ({options}, load = 'false', changes = 'all')")
            wait_for_sink(app, name)

        for step, migration in enumerate(migrations):
            ids = [100 + 2 * step, 101 + 2 * step]
            with paused_sink(app, "of_table"):
                app.migrate(f"INSERT INTO orders VALUES ({ids[0]}, 1, 2)")
                app.migrate(f"ALTER TABLE orders {migration}", f"INSERT INTO orders VALUES ({ids[1]}, 1, 2)")
            wait_for_sink(app, "of_query")

            rows = [event["data"] for event in events if event["type"] == "row.upserted"]
            assert {(row["id"], len(row) == 2) for row in rows} == {(id, is_query) for id in ids for is_query in (False, True)}, (migration, rows)
            assert all(None not in row.values() for row in rows), (migration, rows)
            events.clear()


def test_a_webhook_without_a_load_continues_when_new_types_build_its_view_again():
    with captured_orders() as app, receiver() as (options, events):
        def delivered():
            wait_for_sink(app, "hook")
            rows = [(event["type"], event["key"]["id"], event.get("data", {}).get("a")) for event in events if event["type"].startswith("row.")]
            events.clear()
            # A migration restarts the sink, which can repeat a request.
            return sorted(dict.fromkeys(rows), key=lambda row: row[1])

        app.sql("CREATE MATERIALIZED VIEW listed AS SELECT id, a, c FROM orders",
                f"CREATE SINK hook FROM listed INTO WEBHOOK ({options}, key = 'id', load = 'false', changes = 'all')")
        assert delivered() == []

        app.migrate("ALTER TABLE orders ALTER id TYPE bigint", "INSERT INTO orders VALUES (3, 30), (4, 40)")
        assert delivered() == [("row.upserted", 3, 30), ("row.upserted", 4, 40)]

        # The second migration can arrive before the view has been built for the first.
        app.migrate("ALTER TABLE orders ALTER c TYPE varchar(50)", "ALTER TABLE orders ALTER a TYPE bigint USING CASE id WHEN 3 THEN 31 ELSE a END")
        assert delivered() == [("row.upserted", 3, 31)]

        with paused_sink(app, "hook"):
            for statement in ["UPDATE orders SET a = 5 WHERE id = 1", "UPDATE orders SET a = 6 WHERE id = 1", "ALTER TABLE orders ALTER c TYPE text",
                              "DELETE FROM orders WHERE id = 4", "ALTER TABLE orders ALTER a TYPE int"]:
                app.migrate(statement)
                app.sql("SELECT count(*) FROM listed")
        assert delivered() == [("row.upserted", 1, 5), ("row.upserted", 1, 6), ("row.deleted", 4, None)]


@contextlib.contextmanager
def captured_orders():
    with Deployment() as app:
        app.upstream.sql(ORDERS)
        app.capture()
        yield app


@contextlib.contextmanager
def replicated_orders():
    with captured_orders() as app:
        app.replicate()
        yield app


@contextlib.contextmanager
def paused_sink(app, name):
    app.sql(f"ALTER SINK {name} PAUSE")
    yield
    app.sql(f"ALTER SINK {name} RESUME")
    wait_for_sink(app, name)


@contextlib.contextmanager
def receiver():
    """Yields the options of a webhook, and the list of the events that it receives."""
    events = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            events.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
            self.send_response_only(204)
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"url = 'http://127.0.0.1:{server.server_port}/', secret = 'whsec_{base64.b64encode(bytes(32)).decode()}'", events
        finally:
            server.shutdown()


def migrate_source(app, statements):
    """Unlike `app.migrate`, this does not wait for the replica."""
    app.upstream.sql(statements)
    app.sql(f"WAIT FOR SOURCE app TIMEOUT {WAIT_MS_MAX}")


def wait_for_sink(app, name):
    app.sql(f"WAIT FOR SINK {name} TOKEN 'sources' TIMEOUT {WAIT_MS_MAX}")


def shown(app, sink):
    return app.sql(f"SHOW CREATE SINK {sink}")[0][1]


def indexed_column(app):
    return app.replica.sql("SELECT pg_get_indexdef('own'::regclass, 1, true)")[0][0]
