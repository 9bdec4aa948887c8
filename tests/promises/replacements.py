"""When the query of a view or a sink is replaced, the sink keeps its position and sends only what differs."""

import concurrent.futures
import json
import threading

import psycopg
from deployment import WAIT_MS_MAX, Deployment
from harness import wait_until
from webhooks import Receiver

ITEMS = ("CREATE TABLE items (id int PRIMARY KEY, label text, n int)",
         "INSERT INTO items SELECT i, 'item ' || i, i FROM generate_series(1, 200) i",
         "CREATE MATERIALIZED VIEW listed AS SELECT id, label FROM items")


def wait(app, sink="feed"):
    app.sql(f"WAIT FOR SINK {sink} TIMEOUT {WAIT_MS_MAX}")


def start(app, definition, options=""):
    receiver = Receiver()
    app.sql(*ITEMS, f"CREATE SINK feed FROM {definition} INTO {receiver.target(options)}")
    wait(app)
    receiver.take()
    return receiver


def delivered(app, receiver):
    wait(app)
    return receiver.take()


def replace(query):
    return f"CREATE OR REPLACE MATERIALIZED VIEW listed AS {query}"


def test_a_webhook_gets_the_difference_between_the_two_results():
    for options in "", "load = 'false'", "load = 'false', changes = 'all'":
        with Deployment() as app:
            receiver = start(app, "listed", options)
            app.sql(replace("SELECT id, CASE id WHEN 7 THEN 'seven' ELSE label END AS label FROM items WHERE id <> 9"))
            assert delivered(app, receiver) == [("deleted", 9), ("upserted", 7, "seven")], options

            app.sql("UPDATE items SET label = 'new' WHERE id = 1")
            assert delivered(app, receiver) == [("upserted", 1, "new")], options


def test_a_paused_sink_gets_its_unsent_changes_after_two_replacements_and_a_crash():
    with Deployment() as app:
        receiver = start(app, "listed", "load = 'false', changes = 'all'")
        app.sql("ALTER SINK feed PAUSE", "UPDATE items SET label = 'a' WHERE id = 1", "UPDATE items SET label = 'b' WHERE id = 1",
                replace("SELECT id, label FROM items WHERE id <> 2"), "UPDATE items SET label = 'c' WHERE id = 3",
                replace("SELECT id, label FROM items WHERE id NOT IN (2, 4)"), "UPDATE items SET label = 'd' WHERE id = 5")
        app.kill()
        app.start()

        app.sql("ALTER SINK feed RESUME")
        assert delivered(app, receiver) == [("deleted", 2), ("deleted", 4), ("upserted", 1, "a"), ("upserted", 1, "b"), ("upserted", 3, "c"),
                                            ("upserted", 5, "d")]


def test_a_new_column_is_a_change_of_every_row_unless_the_sink_omits_existing_rows():
    with Deployment() as app:
        receiver = start(app, "listed", "load = 'false'")
        app.sql(f"CREATE SINK copy FROM listed INTO POSTGRES (connection = '{app.replica.url}', table = 'listed')")
        app.sql(replace("SELECT id, nullif(label, 'item 7') AS label, n FROM items"))
        assert delivered(app, receiver) == [("upserted", 7, None, 7)]

        wait(app, "copy")
        assert app.replica.sql("SELECT count(n), count(label) FROM listed") == [(200, 199)]

        error = app.refusal(replace("SELECT label, count(*) FROM items GROUP BY label"))
        assert 'sink "feed" another key' in str(error), error


def test_a_replaced_sink_keeps_its_position_with_each_kind_of_input():
    with Deployment() as app:
        receiver = start(app, "listed")
        for statements, expected in [
            (["listed"], []),
            (["(SELECT id, label FROM listed WHERE id > 1)"], [("deleted", 1)]),
            (["(SELECT id, label FROM listed WHERE id > 2)"], [("deleted", 2)]),
            (["listed"], [("upserted", 1, "item 1"), ("upserted", 2, "item 2")]),
        ]:
            app.sql(*(f"CREATE OR REPLACE SINK feed FROM {source} INTO {receiver.target()}" for source in statements))
            assert delivered(app, receiver) == expected, statements

        app.sql("BEGIN", "CREATE MATERIALIZED VIEW next AS SELECT id, label FROM items WHERE id <> 5",
                f"CREATE OR REPLACE SINK feed FROM next INTO {receiver.target()}", "DROP MATERIALIZED VIEW listed", "COMMIT")
        assert delivered(app, receiver) == [("deleted", 5)]

        app.sql("BEGIN", "DROP SINK feed", f"CREATE SINK other FROM next INTO POSTGRES (connection = '{app.replica.url}')", "ROLLBACK")
        assert app.sql("SELECT name FROM daybook.sinks") == [("feed",)]
        assert app.replica.sql("SELECT to_regclass('other')") == [(None,)]
        assert "cannot change its kind" in str(app.refusal("CREATE OR REPLACE SINK feed FROM next INTO TOPIC"))


def test_a_sink_follows_an_exchange_of_names_with_the_difference():
    with Deployment() as app:
        receiver = start(app, "listed", "load = 'false'")
        app.sql("CREATE MATERIALIZED VIEW next AS SELECT id, label FROM items WHERE id <> 5", "BEGIN",
                "ALTER MATERIALIZED VIEW listed RENAME TO old", "ALTER MATERIALIZED VIEW next RENAME TO listed", "COMMIT")
        assert delivered(app, receiver) == [("deleted", 5)]


def test_a_sink_that_appends_continues_with_new_input():
    with Deployment() as app:
        receiver = Receiver()
        pairs = "SELECT a.id, b.n {} AS n FROM clicks a JOIN clicks b USING (id)"
        app.sql("CREATE TABLE clicks (id int, n int) ENVELOPE APPEND", "INSERT INTO clicks VALUES (1, 1)",
                f"CREATE MATERIALIZED VIEW pairs AS {pairs.format('')}",
                f"CREATE SINK feed FROM pairs INTO {receiver.target('''mode = 'append' ''')}")
        assert delivered(app, receiver) == [("appended", 1, 1)]

        app.sql(f"CREATE OR REPLACE MATERIALIZED VIEW pairs AS {pairs.format('* 10')}", "INSERT INTO clicks VALUES (2, 2)")
        assert delivered(app, receiver) == [("appended", 2, 20)]

        app.sql(f"CREATE OR REPLACE SINK feed FROM (SELECT id, -n AS n FROM pairs) INTO {receiver.target('''mode = 'append' ''')}",
                "INSERT INTO clicks VALUES (3, 3)")
        assert delivered(app, receiver) == [("appended", 3, -30)]


def test_a_sink_of_records_continues_at_its_offsets():
    with Deployment() as app:
        receiver = Receiver()
        app.sql("CREATE TABLE clicks (id int) ENVELOPE APPEND", "CREATE TABLE others (id int) ENVELOPE APPEND",
                "INSERT INTO clicks VALUES (1)", f"CREATE SINK feed FROM (SELECT id FROM clicks) INTO {receiver.target()}")
        assert delivered(app, receiver) == [("appended", 1)]

        app.sql(f"CREATE OR REPLACE SINK feed FROM (SELECT id * 10 AS id FROM clicks) INTO {receiver.target()}", "INSERT INTO clicks VALUES (2)")
        assert delivered(app, receiver) == [("appended", 20)]
        error = app.refusal(f"CREATE OR REPLACE SINK feed FROM (SELECT id FROM others) INTO {receiver.target()}")
        assert "could not keep its position" in str(error), error


def test_a_sink_can_begin_without_the_existing_rows_unless_an_erasure_needs_them():
    with Deployment() as app:
        app.sql(*ITEMS, "CREATE TABLE log (n int); INSERT INTO log VALUES (1)", "CREATE SINK feed FROM log INTO TOPIC (load = 'false')",
                f"CREATE SINK copy FROM items INTO POSTGRES (connection = '{app.replica.url}', load = 'false', check_interval = '1 second')",
                "UPDATE items SET label = 'new' WHERE id = 1", "DELETE FROM items WHERE id = 2", "INSERT INTO log VALUES (2)")
        wait(app)
        wait(app, "copy")

        assert [json.loads(value) for (value,) in app.sql("SELECT value FROM records('feed')")] == [{"n": 2}]
        assert "an erasure" in str(app.refusal("CREATE SINK upserts FROM listed INTO TOPIC (load = 'false')"))
        assert app.replica.sql("SELECT id, label FROM copy") == [(1, "new")]


def test_dropping_and_creating_a_view_keeps_its_sink_or_fails():
    with Deployment() as app:
        receiver = start(app, "listed")
        app.create_user("ann")
        app.sql("GRANT SELECT ON listed TO ann", "CREATE INDEX by_label ON listed (label)")
        app.sql("BEGIN", "DROP MATERIALIZED VIEW IF EXISTS listed CASCADE",
                "CREATE MATERIALIZED VIEW IF NOT EXISTS listed AS SELECT id, label FROM items WHERE id <> 3", "CREATE INDEX by_label ON listed (label)", "COMMIT")
        assert delivered(app, receiver) == [("deleted", 3)]
        assert app.refusal("SELECT * FROM listed", user="ann").sqlstate == "42501"

        error = app.refusal("BEGIN", "DROP TABLE items CASCADE", "COMMIT")
        assert 'sink "feed"' in str(error), error


def test_dbt_replaces_a_view_that_it_believes_to_be_dropped():
    with Deployment() as app:
        receiver = start(app, "listed")
        create = "CREATE MATERIALIZED VIEW IF NOT EXISTS listed AS SELECT id, label FROM items WHERE id <> 9"
        app.sql("BEGIN", create, "COMMIT")
        assert delivered(app, receiver) == []

        app.sql("SET application_name = dbt", "BEGIN", create, "COMMIT")
        assert delivered(app, receiver) == [("deleted", 9)]


def test_dbt_replaces_a_plain_view_that_it_believes_to_be_dropped():
    with Deployment() as app:
        app.sql("CREATE TABLE items (id int PRIMARY KEY)", "INSERT INTO items VALUES (1), (2), (3)",
                "CREATE VIEW chosen AS SELECT id FROM items", "CREATE MATERIALIZED VIEW total AS SELECT sum(id) FROM chosen")
        model = ["BEGIN", "CREATE VIEW chosen__dbt_tmp AS SELECT id FROM items WHERE id < 3", "ALTER TABLE chosen__dbt_tmp RENAME TO chosen"]
        assert app.refusal(*model).sqlstate == "42P07"

        app.create_user("ann")
        app.sql("GRANT SELECT ON items TO ann", "GRANT CREATE ON SCHEMA public TO ann")
        assert app.refusal("SET application_name = dbt", *model, "COMMIT", user="ann").sqlstate == "42501"
        assert app.sql("SELECT * FROM total") == [(6,)]

        app.sql("SET application_name = dbt", *model, "COMMIT")
        assert app.sql("SELECT * FROM total") == [(3,)]
        assert app.sql("SELECT viewname FROM pg_views WHERE viewname LIKE 'chosen%'") == [("chosen",)]


def capture_orders(app):
    app.upstream.sql("CREATE TABLE orders (id int PRIMARY KEY, amount int)", "INSERT INTO orders VALUES (1, 1), (2, 2), (3, 3), (4, 4)")
    app.capture()


def send_only_changes(app, sink, source):
    receiver = Receiver()
    app.sql(f"CREATE SINK {sink} FROM {source} INTO " + receiver.target("load = 'false'"))
    wait(app, sink)
    return receiver


def test_a_sink_without_loads_gets_the_rows_whose_old_values_do_not_fit_a_new_type():
    with Deployment() as app:
        capture_orders(app)
        app.migrate("UPDATE orders SET amount = 100000 WHERE id = 2")
        app.sql("CREATE MATERIALIZED VIEW amounts AS SELECT id, amount FROM orders")
        receiver = send_only_changes(app, "feed", "amounts")

        app.migrate("ALTER TABLE orders ALTER amount TYPE smallint USING least(amount, 9)")
        assert delivered(app, receiver) == [("upserted", 2, 9)]

        # The new value is NULL, which an old value that does not fit must not be taken for.
        app.migrate("ALTER TABLE orders ALTER amount TYPE date USING NULL")
        assert delivered(app, receiver) == [("upserted", id, None) for id in (1, 2, 3, 4)]


def test_a_sink_without_loads_names_an_old_key_that_does_not_fit_a_new_type():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE codes (id int PRIMARY KEY, code text); INSERT INTO codes VALUES (1, 'one')")
        app.capture()
        app.sql("CREATE MATERIALIZED VIEW used AS SELECT code, count(*) FROM codes GROUP BY code")
        receiver = send_only_changes(app, "feed", "used")

        app.migrate("ALTER TABLE codes ALTER code TYPE int USING 1")
        app.wait_for_rows("SELECT state, last_error LIKE '%key column \"code\"%RELOAD%' FROM daybook.sinks", [("failed", True)])
        app.sql("ALTER SINK feed RELOAD")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("running",)])
        assert delivered(app, receiver) == [("upserted", 1, 1)]


def test_a_column_that_becomes_required_does_not_stop_a_sink_without_loads():
    for input in "items", "listed":
        with Deployment() as app:
            receiver = start(app, input, "load = 'false'")
            app.sql("ALTER SINK feed PAUSE", "UPDATE items SET label = NULL WHERE id = 1", "UPDATE items SET label = 'a' WHERE id = 1",
                    "ALTER TABLE items ALTER label SET NOT NULL", "UPDATE items SET label = 'b' WHERE id = 2", "ALTER SINK feed RESUME")
            assert [event[:3] for event in delivered(app, receiver)] == [("upserted", 1, "a"), ("upserted", 2, "b")], input


def test_a_sink_without_loads_passes_an_erasure_a_migration_and_a_crash():
    for input in "items", "listed":
        with Deployment() as app:
            receiver = start(app, input, "load = 'false', changes = 'all'")
            app.sql("ALTER SINK feed PAUSE", "UPDATE items SET label = 'Xq7person' WHERE id = 1", "UPDATE items SET label = 'a' WHERE id = 2")
            erasure = app.sql("ERASE FROM items WHERE id = 1")[0][0]
            app.wait_for_rows("SELECT count(*) > 0 FROM daybook.erasures WHERE place = 'unsent changes of sink feed'", [(True,)])
            app.sql("ALTER TABLE items RENAME n TO number", "ALTER TABLE items ADD COLUMN note text")
            app.kill()
            app.start()

            app.sql("ALTER SINK feed RESUME")
            assert [event[:3] for event in delivered(app, receiver)] == [("deleted", 1), ("upserted", 2, "a")], input
            app.run("erasure", "describe", erasure, "--wait")


def test_a_view_continues_if_its_input_gets_another_key():
    with Deployment() as app:
        app.sql(*ITEMS, "CREATE MATERIALIZED VIEW totals AS SELECT n % 2 AS odd, sum(n) AS n FROM items GROUP BY 1",
                "CREATE MATERIALIZED VIEW summary AS SELECT count(*), max(odd), sum(n) FROM totals")
        app.expect("SELECT * FROM summary", [(2, 1, 20100)])
        app.sql("CREATE OR REPLACE MATERIALIZED VIEW totals AS SELECT n % 2 AS odd, sum(n) AS n, n % 5 AS fifth FROM items GROUP BY 1, 3")
        app.expect("SELECT * FROM summary", [(10, 1, 20100)])


def picks(data="name", verb="CREATE"):
    """An event for each part of an order. Those of one order have the same cause, stream and type."""
    return f"""{verb} SINK feed FROM (SELECT 'pick-' || id AS stream, 'ToPick' AS type, jsonb_build_object('name', {data}) AS data, id::text AS cause,
               id AS cause_position FROM orders JOIN parts ON of_order = id) INTO EVENTS (category = 'pick', cause_topic = 'orders')"""


def start_picks(app):
    app.run("topic", "create", "orders")
    app.sql("CREATE TABLE orders (id int, key text FROM KEY) FROM TOPIC orders", "CREATE TABLE parts (of_order int, name text)",
            "INSERT INTO orders (id, key) VALUES (1, '1'), (2, '2')", "INSERT INTO parts VALUES (1, 'tea')", picks())
    wait(app)


def add_part(app, name):
    """Returns the names in all events."""
    app.sql(f"INSERT INTO parts VALUES (1, '{name}')")
    wait(app)
    return [name for name, in app.sql("SELECT data ->> 'name' FROM events('pick') ORDER BY position")]


def test_an_erasure_of_another_cause_does_not_hide_a_later_event():
    with Deployment() as app:
        start_picks(app)
        app.run("erase", "--topic", "orders", "--key", "2", "--wait", status=None)
        assert add_part(app, "cake") == ["tea", "cake"]


def test_a_cause_gets_its_later_events_after_its_query_was_replaced():
    with Deployment() as app:
        start_picks(app)
        app.sql(picks("upper(name)", "CREATE OR REPLACE"))
        assert add_part(app, "cake") == ["tea", "CAKE"]

        app.kill()
        app.start()
        assert add_part(app, "milk") == ["tea", "CAKE", "MILK"]

        app.sql("DROP SINK feed", picks())
        wait(app)
        assert add_part(app, "jam") == ["tea", "CAKE", "MILK", "jam"]


def test_a_new_type_does_not_stop_a_sink_of_the_table_or_behind_a_view_that_casts():
    with Deployment() as app:
        capture_orders(app)
        app.sql("CREATE MATERIALIZED VIEW typed AS SELECT id, amount::bigint AS amount FROM orders",
                "CREATE MATERIALIZED VIEW amounts AS SELECT id, amount FROM typed")
        receivers = {sink: send_only_changes(app, sink, source) for sink, source in [("of_table", "orders"), ("of_view", "amounts")]}

        app.sql(*(f"ALTER SINK {sink} PAUSE" for sink in receivers))
        app.wait_for_rows("SELECT DISTINCT state FROM daybook.sinks", [("paused",)])
        app.migrate("UPDATE orders SET amount = 10 WHERE id = 1",
                    "ALTER TABLE orders ALTER amount TYPE bigint USING CASE id WHEN 2 THEN 5000000000 ELSE amount END", "DELETE FROM orders WHERE id = 3")
        app.wait_for_rows("SELECT id, amount FROM amounts", [(1, 10), (2, 5000000000), (4, 4)])

        for sink, receiver in receivers.items():
            app.sql(f"ALTER SINK {sink} RESUME")
            wait(app, sink)
            assert receiver.take() == [("deleted", 3), ("upserted", 1, 10), ("upserted", 2, 5000000000)], sink


def test_an_erasure_removes_the_stored_difference():
    with Deployment() as app:
        start(app, "listed")
        app.sql("ALTER SINK feed PAUSE", "UPDATE items SET label = 'Xq7person' WHERE id = 1", replace("SELECT id, label FROM items WHERE id > 1"))
        handovers = app.directory / "data" / "shard-0" / "views" / "handovers"
        assert list(handovers.iterdir())

        app.sql("ERASE FROM items WHERE id = 1")
        wait_until("the erasure has removed the difference", lambda: not list(handovers.iterdir()))
        app.sql("ALTER SINK feed RESUME")
        wait(app)


def test_a_running_sink_does_not_inherit_the_target_of_a_dropped_one_with_its_name():
    with Deployment() as app:
        connection = f"connection = '{app.replica.url}'"
        app.sql(*ITEMS, "CREATE TABLE other (id int PRIMARY KEY)")
        for name, target, renamed in (("feed", "TOPIC (topic = '{}')", "topic = 'items_copy'"),
                                      ("replica", f"POSTGRES ({connection}, table = '{{}}')", f"{connection}, table = 'items_copy'")):
            app.sql(f"CREATE SINK {name} FROM items INTO {target.format('items_copy')}")
            wait(app, name)
            app.sql(f"DROP SINK {name}", f"CREATE SINK {name} FROM items INTO {target.format('second')}")
            wait(app, name)

            assert "would delete" in str(app.refusal(f"ALTER SINK {name} SET ({renamed})")), name
            app.sql(f"ALTER SINK {name} SET (load = 'true')", f"ALTER SINK {name} SET ({renamed}, overwrite = 'true')")
            wait(app, name)

        app.sql(f"CREATE SINK several FROM (items, other) INTO POSTGRES ({connection})")
        wait(app, "several")
        app.sql("DROP SINK several", f"CREATE SINK several FROM (other) INTO POSTGRES ({connection})")
        wait(app, "several")
        assert "would delete" in str(app.refusal(f"CREATE OR REPLACE SINK several FROM (items, other) INTO POSTGRES ({connection})"))


def test_a_column_that_comes_and_goes_fails_no_update_that_does_not_name_it():
    def migrate():
        for _ in range(15):
            app.sql("ALTER TABLE items ADD COLUMN extra int DEFAULT 3", "ALTER TABLE items DROP COLUMN extra")

    with Deployment() as app, app.connect() as session, concurrent.futures.ThreadPoolExecutor() as pool:
        app.sql(*ITEMS)
        migrating = pool.submit(migrate)
        updates = 0
        while not migrating.done():
            updates += 1
            assert session.execute("UPDATE items SET n = n + 1 WHERE id = 1 RETURNING n").fetchall() == [(1 + updates,)]
        migrating.result()


def test_a_column_of_a_busy_table_becomes_required_and_its_readers_continue():
    def write():
        with app.connect() as session:
            while not is_done.is_set():
                session.execute("UPDATE items SET n = n + 1 WHERE id = 1")

    is_done = threading.Event()
    with Deployment() as app, app.connect() as reader, app.connect() as subscriber, concurrent.futures.ThreadPoolExecutor() as pool:
        app.sql(*ITEMS)
        reader.execute("BEGIN")
        assert reader.execute("SELECT count(*) FROM listed").fetchall() == [(200,)]
        changes = subscriber.cursor().stream("SUBSCRIBE (SELECT id FROM items WHERE id >= 200)")
        assert next(changes)[-1] == 200

        writing = pool.submit(write)
        try:
            app.sql("ALTER TABLE items ADD CONSTRAINT labeled CHECK (label IS NOT NULL) NOT VALID", "ALTER TABLE items VALIDATE CONSTRAINT labeled",
                    "ALTER TABLE items ALTER label SET NOT NULL", "ALTER TABLE items DROP CONSTRAINT labeled")
        finally:
            is_done.set()
        writing.result()

        assert app.refusal("INSERT INTO items (id) VALUES (0)").sqlstate == "23502"
        app.sql("INSERT INTO items VALUES (201, 'new', 0)")
        assert next(changes)[-1] == 201
        assert reader.execute("SELECT count(*) FROM listed").fetchall() == [(200,)]
        app.expect("SELECT count(*) FROM listed", [(201,)])
        changes.close()


def test_readers_that_cannot_continue_get_the_cause():
    def error_of(read):
        try:
            read()
        except psycopg.Error as error:
            return error
        raise AssertionError("the reader has continued")

    with Deployment() as app, app.connect() as reader, app.connect() as subscriber:
        app.sql(*ITEMS)
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM listed")
        app.sql(replace("SELECT id, label, n FROM items"))
        assert error_of(lambda: reader.execute("SELECT count(*) FROM listed")).sqlstate == "40001"

        changes = subscriber.cursor().stream("SUBSCRIBE (SELECT id FROM items WHERE id >= 200)")
        next(changes)
        app.sql("ERASE FROM items WHERE id = 1")
        assert "an erasure has removed rows" in str(error_of(lambda: next(changes)))
