"""A sink with `load = 'false'` never sends all rows by itself. It continues without a load, or reports that it cannot."""

from deployment import WAIT_MS_MAX, Deployment
from timelines import back_up, restore
from webhooks import Receiver

PERSON = "Xq7person"
TOTALS = "CREATE MATERIALIZED VIEW totals AS SELECT c.id, c.email, sum(amount)::int AS total FROM customers c JOIN orders ON customer = c.id GROUP BY c.id, c.email"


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


def test_a_restored_webhook_reports_that_its_receiver_can_have_lost_changes():
    with Deployment() as app:
        capture_shop(app)
        receivers = {sink: send_changes(app, sink, "totals") for sink in ["reloaded", "skipped"]}
        back_up(app)
        app.migrate("INSERT INTO orders VALUES (3, 9, 30)")
        for sink, receiver in receivers.items():
            assert delivered(app, sink, receiver) == [("upserted", 9, "bob", 30)]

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
        assert delivered(app, "reloaded", receivers["reloaded"]) == [("upserted", 7, "ann", 11), ("upserted", 8, PERSON, 20)]
        assert delivered(app, "skipped", receivers["skipped"]) == []
