"""A statement that changes many rows commits beside short transactions, and none of their changes is lost."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
from deployment import Deployment
from harness import long_tier, wait_until
from row_locks import connect, three_members


def backfill_beside_writers(session, writers, rows, mail_bytes):
    session.execute("CREATE TABLE users (id int PRIMARY KEY, logins int, mail text, email text)")
    session.execute(f"INSERT INTO users SELECT n, 0, repeat('m', {mail_bytes}) || n FROM generate_series(1, {rows}) n")
    is_done = threading.Event()
    logins = []

    def log_in(writer):
        """A single statement must never fail. A transaction can."""
        for is_transaction in itertools.cycle([False, True]):
            if is_done.is_set():
                return
            user = random.randint(1, rows)
            update = f"UPDATE users SET logins = logins + 1 WHERE id = {user}"
            try:
                writer.execute(f"BEGIN; SELECT FROM users WHERE id IN (1, {user}) FOR SHARE; {update}; COMMIT" if is_transaction else update)
                logins.append(user)
            except psycopg.errors.SerializationFailure:
                assert is_transaction
                writer.execute("ROLLBACK")

    with ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(log_in, writer) for writer in writers]
        try:
            wait_until("some logins", lambda: len(logins) > 5)
            # Without priority, the statement would now give up after four attempts.
            session.execute("SET daybook.wait_ms = '4s'")
            assert session.execute("UPDATE users SET email = mail").rowcount == rows
            before = len(logins)
            wait_until("further logins", lambda: len(logins) > before + 5)
        finally:
            is_done.set()
        for each in running:
            each.result()

    session.execute("SET daybook.wait_ms = '60s'")
    assert session.execute("SELECT count(*) FILTER (WHERE email = mail), sum(logins) FROM users").fetchall() == [(rows, len(logins))]


def test_a_backfill_commits_beside_small_updates():
    with Deployment() as app, app.connect() as session, app.connect() as first, app.connect() as second:
        backfill_beside_writers(session, [first, second], rows=10_000, mail_bytes=1)


@long_tier
def test_a_staged_backfill_commits_on_a_follower():
    with three_members() as cluster:
        _, follower, _ = cluster.settle()
        # The new records exceed 8 MiB, so they are written in a Kafka transaction.
        backfill_beside_writers(connect(follower), [connect(member) for member in cluster.members], rows=2500, mail_bytes=2000)
