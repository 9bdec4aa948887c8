"""A sink with `load = 'false'` never sends all rows by itself. It continues without a load, or reports that it cannot."""

from deployment import WAIT_MS_MAX, Deployment
from harness import wait_until
from harness.files import files_with
from three_members import running_cluster, sql
from timelines import back_up, restore
from webhooks import Receiver

PERSON = "Xq7person"
TOTALS = "CREATE MATERIALIZED VIEW totals AS SELECT c.id, max(email) AS email, sum(amount)::int AS total FROM customers c JOIN orders ON customer = c.id GROUP BY c.id"


def capture_shop(app):
    app.upstream.sql("CREATE TABLE customers (id int PRIMARY KEY, email text)", "CREATE TABLE orders (id int PRIMARY KEY, customer int, amount int)",
                     f"INSERT INTO customers VALUES (7, 'ann'), (8, '{PERSON}'), (9, 'bob')", "INSERT INTO orders VALUES (1, 7, 10), (2, 8, 20)")
    app.capture()
    app.sql(TOTALS)


def send_changes(app, sink, source, options=""):
    receiver = Receiver()
    app.sql(f"CREATE SINK {sink} FROM {source} INTO " + receiver.target("load = 'false'" + options))
    assert delivered(app, sink, receiver) == []
    return receiver


def delivered(app, sink, receiver):
    app.sql(f"WAIT FOR SINK {sink} TIMEOUT {WAIT_MS_MAX}")
    return receiver.take()


def versions(receiver, event_type):
    return [event["version"] for event in receiver.events if event["type"] == event_type]


def erase_email(app):
    fields = "$.before.email,$.after.email"
    app.run("erase", "--topic", "app.public.customers", "--key", '{"id":8}', "--fields", fields)
    app.wait_for_rows("SELECT count(*) > 0, count(*) FILTER (WHERE state = 'waiting') FROM daybook.erasures", [(True, 0)])


def test_sinks_that_have_caught_up_continue_after_an_erasure_of_fields():
    with Deployment() as app:
        capture_shop(app)
        of_view = send_changes(app, "of_view", "totals")
        of_table = send_changes(app, "of_table", "customers")
        app.migrate("UPDATE customers SET email = NULL WHERE id = 8")
        assert delivered(app, "of_view", of_view) == [("upserted", 8, None, 20)]
        assert delivered(app, "of_table", of_table) == [("upserted", 8, None)]

        erase_email(app)
        app.migrate("UPDATE customers SET email = 'new' WHERE id = 7")
        assert delivered(app, "of_view", of_view) == [("upserted", 7, "new", 10)]
        assert delivered(app, "of_table", of_table) == [("upserted", 7, "new")]
        app.kill()
        assert not files_with(PERSON, app.data)


def test_paused_sinks_get_their_unsent_changes_and_the_erased_keys_but_no_erased_value():
    with Deployment() as app:
        app.sql("CREATE TABLE people (id int PRIMARY KEY, name text)", "INSERT INTO people SELECT i, 'name ' || i FROM generate_series(1, 9) i",
                "CREATE MATERIALIZED VIEW names AS SELECT id, name FROM people", "CREATE MATERIALIZED VIEW copied AS SELECT id, name FROM names")
        receivers = {f"of_{source}": send_changes(app, f"of_{source}", source, ", changes = 'all'") for source in ["people", "names", "copied"]}
        app.sql(*(f"ALTER SINK {sink} PAUSE" for sink in receivers))
        with app.connect() as session:
            session.execute("UPDATE people SET name = %s WHERE id = 1", [PERSON])
        app.sql("UPDATE people SET name = 'before' WHERE id = 2", "SELECT * FROM copied", "ERASE FROM people WHERE id = 1",
                "UPDATE people SET name = 'between' WHERE id = 3", "ERASE FROM people WHERE id = 4", "UPDATE people SET name = 'after' WHERE id = 5")
        kept = "SELECT DISTINCT place FROM daybook.erasures WHERE state = 'waiting' AND place LIKE 'unsent changes%'"
        app.wait_for_rows(kept, [(f"unsent changes of sink {sink}",) for sink in receivers])

        app.sql(*(f"ALTER SINK {sink} RESUME" for sink in receivers))
        app.wait_for_rows("SELECT place FROM daybook.erasures WHERE state = 'waiting'", [])
        expected = {("deleted", 1), ("deleted", 4), ("upserted", 2, "before"), ("upserted", 3, "between"), ("upserted", 5, "after")}
        for sink, receiver in receivers.items():
            # The replacement of a view can interrupt its sink, which then repeats a request.
            assert set(delivered(app, sink, receiver)) == expected, sink
        app.kill()
        assert not files_with(PERSON, app.data)


def test_a_sink_continues_if_an_erasure_comes_while_it_is_switched_to_that_table():
    with Deployment() as app:
        app.sql("CREATE TABLE people (id int PRIMARY KEY, name text)", f"INSERT INTO people VALUES (1, 'ann'), (2, '{PERSON}')",
                "CREATE TABLE numbers (n int PRIMARY KEY, id int)", "INSERT INTO numbers VALUES (0, 2)",
                "CREATE MATERIALIZED VIEW slow AS SELECT a.id, max(md5(a.n::text || b.n::text)) AS name FROM numbers a JOIN numbers b ON a.id = b.id GROUP BY a.id")
        receiver = send_changes(app, "feed", "slow")
        app.sql("ALTER SINK feed PAUSE")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("paused",)])

        # The switch needs the last rows of the view, which is still joining the new numbers when the erasure comes.
        target = receiver.target("load = 'false', paused = 'true'")
        app.sql("INSERT INTO numbers SELECT n, 2 FROM generate_series(1, 400) n", f"CREATE OR REPLACE SINK feed FROM people INTO {target}",
                "ERASE FROM people WHERE id = 2")
        app.expect("SELECT id FROM people", [(1,)])
        kept = "SELECT DISTINCT place FROM daybook.erasures WHERE state = 'waiting' AND place LIKE 'unsent changes%'"
        app.wait_for_rows(kept, [("unsent changes of sink feed",)])

        app.sql("ALTER SINK feed RESUME")
        app.wait_for_rows("SELECT place FROM daybook.erasures WHERE state = 'waiting'", [])
        assert set(delivered(app, "feed", receiver)) == {("upserted", 1, "ann"), ("deleted", 2)}
        app.kill()
        assert not files_with(PERSON, app.data)


def test_a_restored_webhook_reports_that_its_receiver_can_have_lost_changes():
    with Deployment() as app:
        capture_shop(app)
        receivers = {sink: send_changes(app, sink, "totals") for sink in ["reloaded", "skipped"]}
        back_up(app)
        app.migrate("INSERT INTO orders VALUES (3, 9, 30)")
        app.sql(f"WAIT FOR SINK reloaded TIMEOUT {WAIT_MS_MAX}")
        lost_version = max(versions(receivers["reloaded"], "row.upserted"))
        for sink, receiver in receivers.items():
            assert delivered(app, sink, receiver) == [("upserted", 9, "bob", 30)]

        # If the slot still had the order, the source would read it again, and the sinks could send its deletion.
        [(end,)] = app.upstream.sql("SELECT pg_current_wal_lsn()::text")
        passed = f"SELECT 1 FROM pg_replication_slots WHERE database = current_database() AND confirmed_flush_lsn >= '{end}'"
        wait_until("the slot passes the order", lambda: app.upstream.sql(passed))
        app.kill()
        app.upstream.sql("DELETE FROM orders WHERE id = 3")
        restore(app)
        reported = "SELECT name FROM daybook.sinks WHERE parked_rows = 1 AND last_error LIKE '%lost entries in a restore%'"
        app.wait_for_rows(reported, [("reloaded",), ("skipped",)])

        app.restart()
        app.migrate("UPDATE orders SET amount = 11 WHERE id = 1")
        for sink, receiver in receivers.items():
            assert delivered(app, sink, receiver) == [("upserted", 7, "ann", 11)]
        app.wait_for_rows(reported, [("reloaded",), ("skipped",)])

        app.sql("ALTER SINK reloaded RELOAD", "ALTER SINK skipped SKIP ALL")
        app.wait_for_rows("SELECT state, parked_rows, last_error FROM daybook.sinks", [("running", 0, None)] * 2)
        app.sql(f"WAIT FOR SINK reloaded TIMEOUT {WAIT_MS_MAX}")
        # The receiver deletes the rows that are older than the load, which is only the row of the lost change.
        load_version = max(versions(receivers["reloaded"], "load.completed"))
        assert lost_version < load_version <= min(versions(receivers["reloaded"], "row.upserted"))
        assert delivered(app, "reloaded", receivers["reloaded"]) == [("upserted", 7, "ann", 11), ("upserted", 8, PERSON, 20)]
        assert delivered(app, "skipped", receivers["skipped"]) == []


def test_the_rest_of_a_reload_does_not_remove_the_report_of_lost_changes():
    with Deployment() as app:
        capture_shop(app)
        receiver = send_changes(app, "hook", "SOURCE app")
        # The backup is from after the load of customers, and before the end of the load of orders.
        receiver.down_tables = {"orders"}
        app.sql("ALTER SINK hook RELOAD")
        wait_until("the load of orders", lambda: receiver.has_refused)
        assert versions(receiver, "load.completed")
        back_up(app)

        app.kill()
        receiver.down_tables = set()
        restore(app)
        app.sql(f"WAIT FOR SINK hook TIMEOUT {WAIT_MS_MAX}")
        app.wait_for_rows("SELECT state, parked_rows FROM daybook.sinks", [("running", 1)])

        app.sql("ALTER SINK hook RELOAD")
        app.wait_for_rows("SELECT state, parked_rows FROM daybook.sinks", [("running", 0)])


def park_first_row(app, columns):
    """Returns the receiver, which refuses everything until the test changes that."""
    app.upstream.sql(f"CREATE TABLE items ({columns})", "ALTER TABLE items REPLICA IDENTITY FULL", "INSERT INTO items VALUES (1, 5), (2, 6)")
    app.capture()
    receiver = send_changes(app, "feed", "items")
    receiver.fails = lambda event: event["type"].startswith("row.")
    app.migrate("UPDATE items SET shop = 7 WHERE id = 1")
    app.wait_for_rows("SELECT count(*) > 0 FROM daybook.parked_rows", [(True,)])
    return receiver


def retried(app, receiver):
    receiver.fails = lambda _event: False
    app.sql("ALTER SINK feed RETRY")
    app.wait_for_rows("SELECT state, parked_rows FROM daybook.sinks", [("running", 0)])
    return set(delivered(app, "feed", receiver))


def test_a_parked_row_is_retried_after_its_key_has_got_another_type():
    with Deployment() as app:
        receiver = park_first_row(app, "id int PRIMARY KEY, shop int")
        app.sql("ALTER SINK feed PAUSE")
        app.migrate("ALTER TABLE items ALTER id TYPE numeric(12, 0)")
        app.restart()
        app.sql("ALTER SINK feed RESUME")
        assert {(kind, int(id), shop) for kind, id, shop in retried(app, receiver)} == {("upserted", 1, 7)}


def test_a_parked_row_is_retried_after_its_key_has_got_another_column():
    with Deployment() as app:
        receiver = park_first_row(app, "id int PRIMARY KEY, shop int NOT NULL")
        app.migrate("ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (shop, id)")
        assert ("upserted", 1, 7) in retried(app, receiver)


def test_a_parked_row_without_a_key_is_retried_after_a_column_was_added():
    with Deployment() as app:
        receiver = park_first_row(app, "id int, shop int")
        app.migrate("ALTER TABLE items ADD note text DEFAULT 'none'")
        deleted, upserted = sorted(retried(app, receiver))
        assert (deleted[0], upserted[:4]) == ("deleted", ("upserted", 1, 7, "none"))


def test_a_sink_leaves_a_member_that_has_missed_an_erasure():
    receiver = Receiver()
    with running_cluster() as cluster:
        leader, _, absent = cluster.settle()
        wait = f"WAIT FOR SINK feed TIMEOUT {WAIT_MS_MAX}"
        for statement in ("CREATE TABLE people (id int PRIMARY KEY, name text)", "INSERT INTO people VALUES (1, 'ann'), (2, 'bob'), (3, 'cy')",
                          "CREATE SINK feed FROM people INTO " + receiver.target("load = 'false'"), wait):
            sql(leader, statement)
        assert sql(absent, "SELECT count(*) FROM people") == [(3,)]
        absent.stop()

        for statement in ("UPDATE people SET name = 'sent' WHERE id = 1", wait, "ALTER SINK feed PAUSE", "UPDATE people SET name = 'ann' WHERE id = 1",
                          "ERASE FROM people WHERE id = 2"):
            sql(leader, statement)
        assert receiver.take() == [("upserted", 1, "sent")]
        cluster.settle()
        leader.run("cluster", "lead", absent.node)

        sql(absent, "ALTER SINK feed RESUME")
        wait_until("the unsent changes", lambda: versions(receiver, "row.deleted") and versions(receiver, "row.upserted"))
        assert set(receiver.take()) == {("deleted", 2), ("upserted", 1, "ann")}
        wait_until("the sink on the leader", lambda: sql(absent, "SELECT member, state FROM daybook.sinks") == [(absent.node, "running")])
