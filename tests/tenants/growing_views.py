"""A view with too much output is computed in parts, or stalls alone. No process ends, and other relations continue."""

import os

from application import Application, refusal
from harness import long_tier, wait_until
from harness.disk import Disk

LITTLE_MEMORY = {"sql.process_memory_bytes_max": "256MiB"}
NO_MEMORY = "needs more memory than is available"
SECONDS_MAX = 600
PAIRS = "SELECT a.id, b.id AS other, a.note, b.note AS second FROM orders a JOIN orders b ON a.shop = b.shop"

# Over 400 orders of one shop with notes of 2000 bytes, each has more intermediate rows than the memory of the process.
DIVISIBLE = {
    "joined": (f"SELECT sum(length(note || second)) FROM ({PAIRS}) p", 400 * 400 * 4000),
    "compared": ("SELECT count(*) FROM orders a JOIN orders b ON a.note < b.note", 400 * 399 // 2),
    "series": ("SELECT count(*) FROM orders, generate_series(id + 1, id + 400) g WHERE note <> g::text", 400 * 400),
    "repeated": ("SELECT sum(length(repeat(note, 400))) FROM orders", 400 * 400 * 2000),
}
# Over the same orders, a single row or group of each needs that much.
INDIVISIBLE = {
    "partners": "SELECT a.id, b.note FROM orders a, (SELECT repeat(max(note), count(*)::int) AS note FROM orders) b",
    "long_series": "SELECT g FROM (SELECT count(*) AS n FROM orders) o, generate_series(1, n * n * n) g",
    "long_text": "SELECT repeat(max(note), count(*)::int * 300) FROM orders",
    "collected": "SELECT string_agg(a.note, '' ORDER BY a.note) FROM orders a, orders b",
    "numbered": "SELECT a.note, row_number() OVER (ORDER BY a.note) FROM orders a, orders b",
    "whole_window": "SELECT id, array_agg(note) OVER (ORDER BY id) FROM orders",
    "paths": """WITH RECURSIVE r(id, path) AS (
        SELECT id, note FROM orders UNION ALL SELECT o.id, path || note FROM r JOIN orders o ON o.id > r.id) SELECT * FROM r""",
}


def test_a_step_with_large_output_is_divided():
    with Application(LITTLE_MEMORY) as app:
        create_orders(app)
        processes = app.process_ids()
        for name, (query, _) in DIVISIBLE.items():
            create_view(app, name, query, "live")

        add_orders(app, 400)
        create_view(app, "built_later", DIVISIBLE["joined"][0], "live")
        for name, (_, expected) in (DIVISIBLE | {"built_later": DIVISIBLE["joined"]}).items():
            assert app.sql(f"SELECT * FROM {name}") == [(expected,)], name
        assert app.process_ids() == processes


def test_a_step_that_cannot_be_divided_stalls_only_its_view():
    with Application(LITTLE_MEMORY) as app:
        create_orders(app)
        add_orders(app, 400)
        processes = app.process_ids()

        for name, query in INDIVISIBLE.items():
            reason = create_view(app, name, query, "stalled")
            assert NO_MEMORY in reason, (name, reason)
            app.sql(f"DROP MATERIALIZED VIEW {name}")

        assert NO_MEMORY in str(refusal(app.sql, f"CREATE OR REPLACE MATERIALIZED VIEW counted AS {INDIVISIBLE['partners']}"))
        assert "memory" in str(refusal(app.sql, f"SUBSCRIBE ({INDIVISIBLE['partners']})"))
        check_others(app)
        assert app.process_ids() == processes


@long_tier
def test_stalled_views_survive_a_restart_and_continue_with_corrected_data():
    with Application(LITTLE_MEMORY) as app:
        create_orders(app)
        for name, query in INDIVISIBLE.items():
            create_view(app, name, query, "live")
        add_orders(app, 400)
        for name in INDIVISIBLE:
            wait_for_state(app, name, "stalled")

        app.restart()
        for name in INDIVISIBLE:
            wait_for_state(app, name, "stalled")

        app.sql("DELETE FROM orders WHERE id > 1")
        for name, query in INDIVISIBLE.items():
            wait_for_state(app, name, "live")
            assert sorted(app.sql(f"SELECT * FROM {name}")) == sorted(app.sql(query)), name
        assert "the SQL process ended" not in app.log.read_text()


@long_tier
def test_several_large_views_share_the_memory():
    with Application({"sql.process_memory_bytes_max": "512MiB"}) as app:
        create_orders(app)
        add_orders(app, 200)
        processes = app.process_ids()

        names = [f"pairs_{number}" for number in range(8)]
        app.sql(*(f"CREATE MATERIALIZED VIEW {name} AS {PAIRS}" for name in names))
        for name in names:
            wait_for_state(app, name, "live")
            assert status(app, name, "rows") == (200 * 200,)
        assert app.process_ids() == processes


@long_tier
def test_a_divided_step_continues_after_a_crash():
    totals = "SELECT count(*), sum(id * 7 + other), sum(ascii(note) + ascii(second)) FROM"
    with Application(LITTLE_MEMORY) as app:
        create_orders(app)
        create_view(app, "pairs", PAIRS, "live")
        create_view(app, "totals", f"SELECT * FROM ({totals} pairs) t(a, b, c)", "live")
        add_orders(app, 200)

        wait_until("a part of the step", lambda: 5000 < status(app, "pairs", "rows")[0] < 200 * 200, SECONDS_MAX, 0.01)
        app.restart()
        app.sql("UPDATE orders SET note = 'x' || note WHERE id % 10 = 0")

        narrow = PAIRS.replace("orders", "(SELECT id, shop, left(note, 1) AS note FROM orders)")
        assert app.sql("SELECT * FROM totals") == app.sql(f"{totals} pairs") == app.sql(f"{totals} ({narrow}) p")
        assert "building the view again" not in app.log.read_text()


@long_tier
def test_a_view_stalls_before_the_disk_is_full_and_continues_when_there_is_space():
    app = Application()
    disk = Disk(app.data, 350)
    app.launcher = disk.launcher
    app.data /= "data"
    with app:
        create_orders(app)
        create_view(app, "pairs", PAIRS, "live")
        add_orders(app, 300)
        assert "drop or replace the view" in wait_for_state(app, "pairs", "stalled")
        assert "drop or replace the view" in create_view(app, "built_later", PAIRS, "stalled")
        check_others(app)

        app.restart()
        wait_for_state(app, "pairs", "stalled")
        check_others(app)
        assert "the disk is full" not in app.log.read_text()

        app.sql("DROP MATERIALIZED VIEW built_later")
        disk.resize(2000)
        wait_for_state(app, "pairs", "live")
        assert app.sql("SELECT count(*) FROM pairs") == [(300 * 300,)]

        free_bytes = disk.free_bytes()
        app.sql("DROP MATERIALIZED VIEW pairs")
        wait_until("the space of the view", lambda: disk.free_bytes() > free_bytes + (100 << 20))
    disk.destroy()


def create_orders(app):
    app.sql("CREATE TABLE orders (id int PRIMARY KEY, shop int, note text)", "CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM orders")


def add_orders(app, count):
    """Adds them in one transaction. The notes are random, so that the disk cannot compress them."""
    with app.connect() as connection, connection.cursor().copy("COPY orders FROM STDIN") as copy:
        for number in range(count):
            copy.write_row((number, 1, os.urandom(1000).hex()))


def check_others(app):
    """The table takes a write, and its small view shows it."""
    [(count,)] = app.sql("SELECT * FROM counted")
    assert app.sql(f"INSERT INTO orders VALUES ({count}, NULL, '')", "SELECT * FROM counted") == [(count + 1,)]


def create_view(app, name, query, state):
    app.sql(f"CREATE MATERIALIZED VIEW {name} AS {query}")
    return wait_for_state(app, name, state)


def wait_for_state(app, name, state):
    """Returns the reason."""
    def look():
        found = status(app, name)
        return found[0] == state and found

    return wait_until(lambda: f"{name} is {state}, and not {status(app, name)}", look, SECONDS_MAX)[1]


def status(app, name, columns="state, reason"):
    return app.sql(f"SELECT {columns} FROM daybook.views WHERE name = '{name}'")[0]
