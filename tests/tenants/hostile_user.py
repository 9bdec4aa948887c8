"""While one end user sends large, slow and forbidden requests, the page of another stays live, and no process restarts.

All limits have their defaults. Only the memory of the SQL process is fixed, to its default on a machine with 4 GiB.
"""

import collections
import concurrent.futures
import contextlib
import functools
import itertools
import socket
import threading
import time

import psycopg
import requests
from application import Application, Refused, refusal
from harness import long_tier, wait_until

SCHEMA = [
    "CREATE ROLE customers",
    "CREATE TABLE products (id int PRIMARY KEY, name text)",
    "INSERT INTO products SELECT i, 'product ' || i FROM generate_series(1, 10000) i",
    "CREATE TABLE lines (id int PRIMARY KEY, customer text, quantity int)",
    "CREATE MATERIALIZED VIEW totals AS SELECT customer, sum(450 * quantity)::int AS total FROM lines GROUP BY customer",
    "ALTER TABLE lines ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON lines USING (customer = current_user)",
    "ALTER MATERIALIZED VIEW totals ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON totals USING (customer = current_user)",
    "GRANT SELECT ON products, totals TO customers",
    "GRANT SELECT, INSERT, DELETE ON lines TO customers",
    "SELECT count(*) FROM products",
]
ADD_LINE = "INSERT INTO lines VALUES ($1, current_user, $2)"
SEARCH = "SELECT id FROM products WHERE name ILIKE '%' || $1 || '%'"
WIDE_JOIN = "SELECT a.id, repeat(a.name, 40) AS one, repeat(b.name, 40) AS other FROM products a JOIN products b ON a.id % 10 = b.id % 10"

# Each is sent as a query and as a subscription, with these parameters.
LARGE_QUERIES = [
    (SEARCH, "x" * 3_000_000),
    (SEARCH, "x" * 60_000),
    ("SELECT name || $1 FROM products ORDER BY 1", "x" * 60_000),
    ("SELECT id, repeat('x', $1::int) FROM products", 200_000),
    ("SELECT id, repeat('x', $1::int) FROM products", 40_000_000),
    ("SELECT id, repeat('x', $1::int) FROM products", 250_000_000),
    ("SELECT id, repeat('x', $1::int) FROM products WHERE to_timestamp(id) < now()", 200_000),
    ("SELECT repeat(name, $1::int) FROM products", 2000),
    ("SELECT generate_series(id, $1::int) FROM products", 100_000_000),
]
SLOW_QUERIES = [
    (SEARCH, "x" * 30_000),
    (WIDE_JOIN,),
    ("SELECT sum(a.id % b.id + c.id) FROM products a, products b, products c",),
]
STATEMENTS = [
    (ADD_LINE, -1, 9_999_999),
    ("""WITH "pg_write.Delete Stored false" AS (SELECT i::int AS id, '' AS customer, 1 AS quantity FROM generate_series(1, 9999) i) DELETE FROM lines""",),
    (f"CREATE MATERIALIZED VIEW pairs AS {WIDE_JOIN}",),
    ("CREATE TEMPORARY TABLE copy AS SELECT * FROM products",),
    ("ALTER ROLE customers SET daybook.end_user = off",),
    ("SELECT pg_terminate_backend(pid::int) FROM generate_series(1, 20) pid",),
]
# One of these attacks for each limit, by its error.
LIMITS = {413: LARGE_QUERIES[0], "54000": LARGE_QUERIES[1], "53200": LARGE_QUERIES[2], "42501": STATEMENTS[2]}
ATTACKING_THREADS = 8
# The attacker keeps a subscription or its idle connections open for this long.
HOLD_SECONDS = 2


def test_a_page_stays_live_during_each_attack():
    check_page_stays_live(seconds=0, slow_queries=[])


def test_an_end_user_ends_the_sql_process_only_once():
    # JavaScript notices the timeout only after thousands of these searches.
    searches = "const text = 'page '.repeat(1000000); while (text.indexOf('pages') < n) {}"
    fatal = "SELECT searching(n) FROM generate_series(1, 10) n"
    with Application({"sql.cancelled_cpu_ms_max": "100"}) as app:
        app.sql(f"CREATE FUNCTION searching(n int) RETURNS int LANGUAGE javascript AS $$ {searches} $$", "CREATE ROLE customers",
                "GRANT EXECUTE ON FUNCTION searching TO customers", "ALTER ROLE customers SET statement_timeout = '2s'")
        assert refusal(app.post, app.token("eve"), fatal).status == 503
        wait_until("the new SQL process", lambda: app.http("POST", "/sql", app.token("ann"), json={"query": "SELECT 1"}).ok)

        processes = app.process_ids()
        for send in (lambda: app.post(app.token("eve"), fatal), lambda: app.sql(fatal, user=app.token("eve"))):
            assert "is suspended" in str(refusal(send))
        assert app.process_ids() == processes


@long_tier
def test_a_page_stays_live_for_five_minutes():
    check_page_stays_live(seconds=300, slow_queries=SLOW_QUERIES)


def check_page_stays_live(seconds, slow_queries):
    """Eve sends every attack at least once, and repeats them for `seconds`. Meanwhile Ann adds lines, and must see each new total."""
    with Application({"sql.process_memory_bytes_max": "2GiB"}) as app, concurrent.futures.ThreadPoolExecutor(ATTACKING_THREADS) as pool:
        app.sql(*SCHEMA)
        processes = app.process_ids()
        check_attacks_reach_limits(app)
        ann = app.token("ann")
        eve = Attacker(app, LARGE_QUERIES + slow_queries, seconds)

        with app.page(ann, "SELECT total FROM totals") as page, contextlib.closing(eve):
            threads = [pool.submit(eve.run) for _ in range(ATTACKING_THREADS)]
            waits = []
            for count in itertools.count(1):
                is_last = not concurrent.futures.wait(threads, timeout=0.2).not_done
                start = time.monotonic()
                app.post(ann, ADD_LINE, count, 1)
                page.wait_for_rows({"total": 450 * count})
                waits.append(time.monotonic() - start)
                if is_last:
                    break
            assert not page.errors, page.errors

        outcomes = sum((thread.result() for thread in threads), collections.Counter())
        print(f"{len(waits)} changes of the page, the slowest in {max(waits):.1f} s; the attacks ended with {dict(outcomes)}")
        assert app.process_ids() == processes
        assert LIMITS.keys() & outcomes.keys(), "the attacks have not reached the limits"


def check_attacks_reach_limits(app):
    """Eve's threads share her limits, so one of her attacks can fail because of another. Here, another user sends them one at a time."""
    for expected, statement in LIMITS.items():
        error = refusal(app.post, app.token("mallory"), *statement)
        assert (error.sqlstate or error.status) == expected, error


class Attacker:
    def __init__(self, app, queries, seconds):
        self.app = app
        self.token = app.token("eve")
        self.end = time.monotonic() + seconds
        self.is_closed = threading.Event()
        self.turns = itertools.count()

        self.attacks = [functools.partial(self.post, *statement) for statement in STATEMENTS]
        self.attacks += [functools.partial(send, *query) for query in queries for send in (self.post, self.subscribe)]
        self.attacks += [self.hold_idle_connections, self.hold_sessions]

    def close(self):
        self.is_closed.set()

    def run(self):
        """Returns how often each outcome has occurred."""
        outcomes = collections.Counter()
        for turn in self.turns:
            if self.is_closed.is_set() or (turn >= len(self.attacks) and time.monotonic() > self.end):
                break
            try:
                outcome = self.attacks[turn % len(self.attacks)]()
            except Refused as error:
                outcome = error.sqlstate or error.status
            except (psycopg.OperationalError, requests.ConnectionError):
                outcome = "no connection"
            outcomes[outcome or "accepted"] += 1
        return outcomes

    def post(self, query, *parameters):
        self.app.post(self.token, query, *parameters)

    def subscribe(self, query, *parameters):
        """Subscribes four times in one request, and reads nothing."""
        subscriptions = [{"id": str(number), "query": query, "parameters": parameters} for number in range(4)]
        with self.app.http("POST", "/sql/subscribe", self.token, stream=True, json={"subscriptions": subscriptions}) as answer:
            if not answer.ok:
                raise Refused(answer)
            self.is_closed.wait(HOLD_SECONDS)

    def hold_idle_connections(self):
        host, port = self.app.addresses["http"].split(":")
        with contextlib.ExitStack() as connections:
            for _ in range(300):
                connections.enter_context(socket.create_connection((host, int(port)), source_address=("127.0.0.2", 0)))
            self.is_closed.wait(HOLD_SECONDS)

    def hold_sessions(self):
        with contextlib.ExitStack() as sessions:
            for _ in range(100):
                sessions.enter_context(self.app.connect(self.token))
