"""The usual migrations write neither the stored rows of a table nor those of its replica."""

from deployment import Deployment, expect_rows
from harness import long_tier, wait_until

CREATE = "CREATE TABLE orders (id int {key}, note text, amount int, code text)"
FILL = "INSERT INTO orders SELECT n, 'note ' || n, n % 7, 'C' || n FROM generate_series(1, {rows}) AS s(n)"
READERS = ["CREATE INDEX by_amount ON orders (amount)", "CREATE INDEX by_code ON orders (lower(code))",
           "CREATE MATERIALIZED VIEW codes AS SELECT count(code) FROM orders"]
# Each migration is followed by a change of older rows.
MIGRATIONS = [
    ("ADD coupon text", "UPDATE orders SET coupon = 'x' WHERE id = 1"),
    ("ADD paid boolean NOT NULL DEFAULT false, ADD tag text DEFAULT 'it''s'", "UPDATE orders SET tag = NULL WHERE id = 2"),
    ("ALTER amount TYPE bigint", "UPDATE orders SET amount = 5000000000 WHERE id = 3"),
    ("DROP note", "DELETE FROM orders WHERE id = 10"),
    ("ALTER id TYPE bigint", "UPDATE orders SET id = 5000000000 WHERE id = 17"),
]
CONDITIONS = ["true", "amount = 3", "lower(code) IN ('c2', 'c10')", "id BETWEEN 9 AND 18"]


def rewrites(app):
    return app.log.read_text().count("writing a table again")


def create_readers(app):
    app.sql(*READERS)
    app.wait_for_rows("SELECT ready FROM daybook.indexes", [(True,), (True,)])


def expect_same_answers(app):
    for query in (f"SELECT * FROM orders WHERE {condition}" for condition in CONDITIONS):
        app.expect(query, app.upstream.sql(query))
    app.expect("SELECT * FROM codes", app.upstream.sql("SELECT count(code) FROM orders"))
    app.expect("SELECT ready FROM daybook.indexes", [(True,), (True,)])


def in_both(app, *statements):
    app.upstream.sql(*statements)
    app.sql(*statements)


def test_a_captured_table_and_its_replica_keep_their_rows():
    with Deployment() as app:
        app.upstream.sql(CREATE.format(key="PRIMARY KEY"), FILL.format(rows=100))
        app.capture()
        app.replicate()
        create_readers(app)
        # A load would remove this row.
        app.replica.sql("INSERT INTO orders (id) VALUES (-1)")

        for migration, change in MIGRATIONS:
            assert app.replica.sql("SELECT id FROM orders WHERE id < 0") == [(-1,)], f"a load came before {migration}"
            app.migrate(f"ALTER TABLE orders {migration}", change)
            expect_same_answers(app)
            names = app.upstream.sql("SELECT column_name FROM information_schema.columns WHERE table_name = 'orders'")
            query = f"SELECT {', '.join(name for (name,) in names)} FROM orders WHERE id > 0"
            expect_rows(query, app.replica.sql(query), app.upstream.sql(query))

        assert rewrites(app) == 0
        # PostgreSQL has rewritten the table twice, and the source has compared it.
        [(records,)] = app.sql("""SELECT max("offset") + 1 FROM records('app.public.orders')""")
        assert records < 110, records


def test_a_migration_during_an_outage_writes_no_rows():
    with Deployment(settings={"sql.view_checkpoint_interval_ms": 3_600_000}) as app:
        app.upstream.sql(CREATE.format(key="PRIMARY KEY"), FILL.format(rows=100))
        app.capture()
        app.replicate()
        # A load would remove this row.
        app.replica.sql("INSERT INTO orders (id) VALUES (-1)")

        with app.paused():
            app.upstream.sql("ALTER TABLE orders ADD channel text DEFAULT 'web'")

        # The replica gets this change, but the checkpoint of the table does not.
        app.migrate("UPDATE orders SET amount = 9 WHERE id = 1")
        app.kill()
        app.upstream.sql("ALTER TABLE orders ADD paid boolean DEFAULT false")
        app.start()
        app.wait()

        assert app.replica.sql("DELETE FROM orders WHERE id < 0 RETURNING id") == [(-1,)]
        app.expect_equal("orders")
        assert rewrites(app) == 0


def test_our_own_table_keeps_its_rows_and_their_history():
    with Deployment() as app:
        in_both(app, CREATE.format(key="PRIMARY KEY"), FILL.format(rows=100), "UPDATE orders SET note = 'other' WHERE id = 1")
        create_readers(app)
        for migration, change in MIGRATIONS:
            in_both(app, f"ALTER TABLE orders {migration}", change)
            expect_same_answers(app)

        wait_until("the end of the pass", lambda: "removed the values of dropped columns" in app.log.read_text())
        app.restart()
        expect_same_answers(app)
        app.expect("SELECT coupon, paid FROM row_versions(orders) WHERE id = 1", [(None, False), ("x", False)])
        assert app.refusal("ALTER TABLE orders ADD note text PATH '$.note'").sqlstate == "0A000"
        assert rewrites(app) == 0


@long_tier
def test_a_table_without_a_key_is_written_again_only_for_a_dropped_column():
    with Deployment() as app:
        app.upstream.sql(CREATE.format(key=""), "ALTER TABLE orders REPLICA IDENTITY FULL", *[FILL.format(rows=20)] * 2)
        app.capture()
        create_readers(app)
        for migration, change in MIGRATIONS:
            app.migrate(f"ALTER TABLE orders {migration}", change)
            app.wait_for_rows("SELECT ready FROM daybook.indexes", [(True,), (True,)])
            expect_same_answers(app)
        assert rewrites(app) == 1


@long_tier
def test_cached_chunks_get_added_and_wider_columns():
    with Deployment() as app:
        in_both(app, CREATE.format(key="PRIMARY KEY"), FILL.format(rows=20000))
        wait_until("the chunks", lambda: app.sql("SELECT sum(amount) FROM orders") and any(app.data.rglob("*.chunk")))
        files = set(app.data.rglob("*.chunk"))

        for migration, change in MIGRATIONS[:3]:
            in_both(app, f"ALTER TABLE orders {migration}", change)
            app.expect_equal("orders")
        for condition in ["tag IS NULL", "tag = 'it''s'", "coupon IS NULL", "coupon = 'x'", "NOT paid", "amount > 5"]:
            query = f"SELECT count(*) FROM orders WHERE {condition}"
            app.expect(query, app.upstream.sql(query))
        assert files and all(file.exists() for file in files)


@long_tier
def test_a_field_that_a_producer_has_written_reaches_its_new_column_and_a_replica():
    with Deployment() as app:
        app.sql("CREATE TABLE orders (id int PRIMARY KEY, amount int)", "INSERT INTO orders VALUES (1, 1)")
        [(key,)] = app.sql("SELECT key FROM records('orders')")
        app.run("produce", "orders", "--key-separator", " ", input=key + ' {"id": 1, "amount": 2, "coupon": "early"}\n')
        app.sql(f"CREATE SINK copy FROM orders INTO POSTGRES (connection = '{app.replica.url}')", "WAIT FOR SINK copy")

        app.sql("ALTER TABLE orders ADD other text", "SELECT * FROM orders")
        assert rewrites(app) == 0
        app.sql("ALTER TABLE orders ADD coupon text", "INSERT INTO orders VALUES (2)", "WAIT FOR SINK copy")
        assert app.replica.sql("SELECT coupon FROM copy WHERE id = 1") == [("early",)]


def test_changes_of_consecutive_keys_find_their_rows_on_disk():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE accounts (id int PRIMARY KEY, balance int)",
                         "INSERT INTO accounts SELECT i, i FROM generate_series(-300, 600) i WHERE i % 7 <> 0")
        app.capture()
        app.expect_equal("accounts")
        app.stop()
        app.start()
        app.migrate("DELETE FROM accounts WHERE id > 0 AND id % 9 = 0",
                    "INSERT INTO accounts SELECT i, 0 FROM generate_series(-300, 700) i ON CONFLICT (id) DO UPDATE SET balance = accounts.balance + 1")
        app.expect_equal("accounts")


@long_tier
def test_migrations_that_overtake_a_rewrite_keep_the_stored_rows():
    with Deployment() as app:
        app.sql("CREATE TABLE written (id int PRIMARY KEY)", "INSERT INTO written SELECT n FROM generate_series(1, 20000) AS s(n)",
                "CREATE TABLE notes (id int PRIMARY KEY) FROM TOPIC written ENVELOPE UPSERT")
        for number in range(4):
            app.sql(f"ALTER TABLE notes ADD old_{number} int", "SELECT count(*) FROM notes")
            before = rewrites(app)
            # In a table over a topic, the drop writes the rows again.
            app.sql(f"ALTER TABLE notes DROP old_{number}")
            wait_until("a rewrite", lambda before=before: rewrites(app) > before, pause_seconds=0.002)
            # Each statement replaces a run that still waits.
            app.sql(*(f"ALTER TABLE notes ADD {name}_{number} int" for name in "abc"))
            app.expect("SELECT count(*) FROM notes", [(20000,)])

        assert [line for line in app.log.read_text().splitlines() if "already open" in line or "building the view again" in line] == []
