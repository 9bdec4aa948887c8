"""A user without special rights sends the most expensive statements, while another user reads."""

import collections
import concurrent.futures
import contextlib
import itertools
import random
import threading
import time

import psycopg
from deployment import Deployment
from expensive_statements import SETUP, SHAPES
from harness import long_tier, process_tree, wait_until

SETTINGS = {"sql.process_memory_bytes_max": "1GiB"}
ROWS_READ_MAX = 200
READ_SECONDS_MAX = 10


def test_each_shape_of_statement():
    with beside_a_reader() as app:
        rng = random.Random(1)
        check_outcomes(outcome(app, shape(rng), timeout_ms=1000) for shape in SHAPES)


@long_tier
def test_ten_minutes_on_two_connections():
    def send(seed):
        rng = random.Random(seed)
        return [outcome(app, rng.choice(SHAPES)(rng), rng.choice((300, 1000, 3000))) for _ in iter(lambda: time.monotonic() < end, False)]

    with beside_a_reader() as app, concurrent.futures.ThreadPoolExecutor() as pool:
        end = time.monotonic() + 600
        check_outcomes(itertools.chain.from_iterable(pool.map(send, (1, 2))))


@contextlib.contextmanager
def beside_a_reader():
    with Deployment(settings=SETTINGS) as app, concurrent.futures.ThreadPoolExecutor() as pool:
        app.sql(*SETUP)
        for user in ("greedy", "reader"):
            app.create_user(user)
            app.sql(f"GRANT SELECT ON pair, numbers, documents, wide TO {user}")

        processes = process_tree(app.process.pid)
        ended = threading.Event()
        reading = pool.submit(read_until, app, ended)
        try:
            yield app
        finally:
            ended.set()
        seconds = reading.result()
        print(f"{len(seconds)} reads of the other user; the slowest took {max(seconds):.2f} s")
        assert max(seconds) < READ_SECONDS_MAX
        assert process_tree(app.process.pid) == processes


def read_until(app, ended):
    seconds = []
    with app.connect("reader") as session:
        while not ended.wait(0.05):
            started = time.monotonic()
            assert session.execute("SELECT name FROM pair WHERE id = 2").fetchall() == [("b",)]
            assert session.execute("SELECT count(*) FROM numbers WHERE id <= 500 AND part = 0").fetchall() == [(166,)]
            seconds.append(time.monotonic() - started)
    return seconds


def outcome(app, query, timeout_ms):
    """The SQLSTATE, or `ok`, and the query."""
    with contextlib.closing(app.connect("greedy")) as session:
        wait_until("the earlier statements to free their memory", lambda: is_admitted(session))
        try:
            session.execute(f"SET statement_timeout = {timeout_ms}")
            collections.deque(itertools.islice(session.cursor().stream(query.encode()), ROWS_READ_MAX), maxlen=0)
        except psycopg.Error as error:
            return error.sqlstate, query
    return "ok", query


def is_admitted(session):
    with contextlib.suppress(psycopg.errors.OutOfMemory):
        return session.execute("SELECT 1").fetchall()
    return False


def check_outcomes(outcomes):
    outcomes = list(outcomes)
    print(dict(collections.Counter(state for state, _ in outcomes)))
    # Besides results, there may be only limits (classes 53, 54 and 57), values that are out of range (22), and unsupported forms (0A).
    unexpected = [f"{state}: {query:.300}" for state, query in outcomes if (state or "")[:2] not in ("ok", "0A", "22", "53", "54", "57")]
    assert not unexpected, "\n".join(unexpected)
