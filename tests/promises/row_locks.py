"""FOR UPDATE and FOR SHARE: of two concurrent transactions that use a row in conflicting modes, only the first commits."""

import contextlib
import itertools
import tempfile
from concurrent.futures import ThreadPoolExecutor

import confluent_kafka
import psycopg
from deployment import Deployment
from harness import Cluster, long_tier

TABLES = """CREATE TABLE shows (id int PRIMARY KEY, seats int); INSERT INTO shows VALUES (1, 20), (2, 20), (3, 20);
            CREATE TABLE tickets (id serial PRIMARY KEY, show_id int)"""
LOCK = "SELECT seats FROM shows WHERE id = 1 FOR UPDATE"
SHARE = "SELECT seats FROM shows WHERE id = 1 FOR SHARE"
UPDATE = "UPDATE shows SET seats = seats + 1 WHERE id = 1"


def begin(session, *statements):
    session.execute("BEGIN")
    for statement in statements:
        session.execute(statement)


def commits(session):
    try:
        session.execute("COMMIT")
    except psycopg.errors.SerializationFailure:
        return False
    return True


def both_commit(first, second, of_first, of_second):
    begin(first, of_first)
    begin(second, of_second)
    assert commits(first), f"{of_first} must commit before {of_second}"
    return commits(second)


def locked_shows(locker, rival, statement, parameters=None, prepare=None):
    """The shows that `statement` locks, which are those that a concurrent transaction cannot lock."""
    def is_locked(show):
        begin(rival, f"SELECT FROM shows WHERE id = {show} FOR UPDATE")
        with locker.transaction():
            locker.execute(statement, parameters, prepare=prepare)
        return not commits(rival)

    return [show for show in (1, 2, 3) if is_locked(show)]


def test_locks_conflict_in_both_orders_and_write_no_record():
    with Deployment() as app, app.connect() as first, app.connect() as second:
        app.sql(TABLES)
        shared = [SHARE, SHARE.replace("SHARE", "KEY SHARE")]
        for one, other in itertools.product([LOCK, LOCK.replace("UPDATE", "NO KEY UPDATE"), *shared], repeat=2):
            assert both_commit(first, second, one, other) == (one in shared and other in shared), (one, other)
        app.expect("SELECT end_offset FROM daybook.partitions WHERE topic = 'shows'", [(3,)])

        for one, other in itertools.permutations([LOCK, SHARE, UPDATE], 2):
            assert not both_commit(first, second, one, other), (one, other)
            assert both_commit(first, second, one, other.replace("id = 1", "id = 2")), (one, other)

        # The commit of so many rows first omits their keys.
        many = "INSERT INTO shows SELECT n, 0 FROM generate_series({}, 1500) n ON CONFLICT (id) DO UPDATE SET seats = 5"
        assert both_commit(first, second, LOCK, many.format(2))
        assert not both_commit(first, second, LOCK, many.format(1))
        assert not both_commit(first, second, many.format(1), LOCK)

        assert not both_commit(first, second, SHARE, "DELETE FROM shows WHERE id = 1")
        assert not both_commit(first, second, "TRUNCATE shows", SHARE)


def test_a_lock_ends_with_its_savepoint_and_notices_a_producer():
    with Deployment() as app, app.connect() as first, app.connect() as second:
        app.sql(TABLES)
        assert both_commit(first, second, f"SAVEPOINT s; {LOCK}; ROLLBACK TO s", UPDATE)
        assert not both_commit(first, second, f"{LOCK}; SAVEPOINT s; {UPDATE}; ROLLBACK TO s", UPDATE)

        # Outside a transaction, the lock ends with the statement.
        begin(second, UPDATE)
        first.execute(LOCK)
        first.execute(f"{LOCK}; {LOCK}")
        assert commits(second)

        producer = confluent_kafka.Producer({"bootstrap.servers": app.addresses["kafka"]})
        for key, is_same_row in [("2", False), ("1", True), ('{"id": 1}', True)]:
            begin(first, LOCK)
            producer.produce("shows", key=key, value=f'{{"id": {1 if is_same_row else 2}, "seats": 0}}')
            assert producer.flush(60) == 0
            assert commits(first) != is_same_row, key


def test_each_form_locks_its_rows():
    with Deployment() as app, app.connect() as locker, app.connect() as rival:
        app.sql(TABLES, "INSERT INTO tickets VALUES (100, 2), (101, NULL)", "CREATE INDEX ON shows (seats)", "CREATE TABLE copies (id int)")
        locker.execute("PREPARE by_key AS SELECT seats FROM shows WHERE id = $1 FOR UPDATE")
        for statement, shows in {
            "EXECUTE by_key(3)": [3],
            "SELECT * FROM public.shows WHERE seats = 20 AND id IN (1, 3) FOR SHARE": [1, 3],
            "SELECT seats FROM shows ORDER BY id DESC LIMIT 1 OFFSET 1 FOR UPDATE": [2],
            "SELECT FROM shows s (number, size) WHERE number = 1 FOR UPDATE": [1],
            "SELECT * FROM tickets t JOIN shows s ON s.id = t.show_id FOR UPDATE": [2],
            "SELECT * FROM tickets t JOIN shows s ON s.id = t.show_id FOR UPDATE OF t": [],
            "SELECT * FROM tickets t LEFT JOIN shows s ON s.id = t.show_id FOR NO KEY UPDATE OF t, s": [2],
            "SELECT * FROM shows a, shows b WHERE a.id = 1 AND b.id = 3 FOR SHARE OF a FOR UPDATE OF b": [1, 3],
            "SELECT * FROM tickets WHERE show_id IN (SELECT id FROM shows) FOR UPDATE": [],
            "SELECT count(*) FROM (SELECT seats FROM shows WHERE id > 1 FOR UPDATE) s": [2, 3],
            "SELECT * FROM (SELECT seats FROM shows ORDER BY seats LIMIT 1) s FOR UPDATE": [1],
            "WITH wanted AS (SELECT 3 AS id), s AS (SELECT * FROM shows JOIN wanted USING (id) FOR UPDATE) SELECT * FROM s": [3],
            "INSERT INTO copies SELECT id FROM shows WHERE id = 2 FOR SHARE": [2],
            "UPDATE tickets SET show_id = (SELECT id FROM shows WHERE id < 3 ORDER BY id DESC LIMIT 1 FOR UPDATE) WHERE id = 100": [2],
            "DECLARE c CURSOR FOR SELECT * FROM shows WHERE id = 1 FOR UPDATE": [1],
        }.items():
            assert locked_shows(locker, rival, statement) == shows, statement

        rival.prepare_threshold = locker.prepare_threshold = 0
        for show in (1, 2):
            assert locked_shows(locker, rival, "SELECT seats FROM shows WHERE id = %s FOR UPDATE", [show], prepare=True) == [show]
        cursor = locker.execute("SELECT seats, id, seats FROM shows WHERE id = %s FOR UPDATE", [2], binary=True)
        assert ([column.name for column in cursor.description], cursor.fetchall()) == (["seats", "id", "seats"], [(20, 2, 20)])

        # The row that is returned is the row that is locked.
        for _ in range(5):
            begin(locker)
            [(show,)] = locker.execute("SELECT id FROM shows ORDER BY random() LIMIT 1 FOR UPDATE")
            app.sql(f"UPDATE shows SET seats = 0 WHERE id = {show}")
            assert not commits(locker)


def test_keys_of_all_types_are_locked():
    with Deployment() as app, app.connect() as first, app.connect() as second:
        app.sql("CREATE SCHEMA s; CREATE TABLE s.t (a numeric, b timestamptz, c uuid, d varchar(9), e numeric(5, 2), n int, PRIMARY KEY (e, d, c, b, a))",
                "INSERT INTO s.t VALUES (1.50, now(), gen_random_uuid(), 'x', 2, 0)")
        first.execute("SET TIME ZONE 'Asia/Tokyo'")
        assert not both_commit(first, second, "SELECT n FROM s.t FOR SHARE", "UPDATE s.t SET n = 1")


def test_what_cannot_be_locked_is_refused():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE captured (id int PRIMARY KEY)")
        app.capture()
        app.sql(TABLES, "CREATE TABLE keyless (n int); CREATE VIEW plain AS SELECT * FROM shows; CREATE MATERIALIZED VIEW stored AS SELECT * FROM shows")
        for statement, cause in {
            "SELECT * FROM captured FOR UPDATE": "follows a source",
            "SELECT * FROM stored FOR SHARE": "is not a table",
            "SELECT * FROM shows JOIN plain USING (id) FOR UPDATE": "is not a table",
            "SELECT * FROM pg_class FOR UPDATE": "is not a table",
            "SELECT * FROM keyless FOR UPDATE": "no primary key",
            "SELECT * FROM records('shows') FOR UPDATE": "records()",
            f"{LOCK} NOWAIT": "NOWAIT",
            f"DELETE FROM tickets WHERE id IN ({SHARE} SKIP LOCKED)": "SKIP LOCKED",
            "SELECT count(*) FROM shows FOR UPDATE": "aggregates",
            "SELECT DISTINCT seats FROM shows FOR UPDATE": "DISTINCT",
            "SELECT id FROM shows UNION SELECT id FROM tickets FOR UPDATE": "UNION",
            "SELECT * FROM tickets t WHERE EXISTS (SELECT FROM shows WHERE id = t.show_id FOR UPDATE)": "outer query",
            "SELECT * FROM (SELECT * FROM shows ORDER BY random() LIMIT 1 FOR UPDATE) s": "random()",
            f"{LOCK} AS OF LSN 1": "AS OF",
            f"CREATE VIEW v AS {LOCK}": "in a view",
            f"CREATE MATERIALIZED VIEW v AS {LOCK}": "in a view",
            f"CREATE POLICY p ON tickets USING (show_id = ({LOCK}))": "a policy",
            f"SUBSCRIBE ({LOCK})": "a subscription",
            f"EXPLAIN ANALYZE {LOCK}": "EXPLAIN ANALYZE",
        }.items():
            error = app.refusal(statement)
            assert error.sqlstate == "0A000" and cause in error.diag.message_primary, (statement, error)

        assert app.refusal("BEGIN READ ONLY", LOCK).sqlstate == "25006"
        assert app.refusal(f"{LOCK} OF tickets").sqlstate == "42P01"
        app.sql(f"EXPLAIN {LOCK}", "SELECT * FROM shows JOIN stored USING (id) FOR UPDATE OF shows")
        app.sql("BEGIN; CREATE TEMPORARY TABLE own (n int); CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (1)",
                "SELECT * FROM new LEFT JOIN own ON true FOR UPDATE", "COMMIT")


def test_a_lock_needs_the_rights_of_an_update():
    with Deployment() as app:
        app.create_user("ann")
        app.sql(TABLES, "GRANT SELECT ON shows TO ann")
        assert app.refusal(SHARE, user="ann").sqlstate == app.refusal("BEGIN", LOCK, user="ann").sqlstate == "42501"

        app.sql("GRANT UPDATE ON shows TO ann; ALTER TABLE shows ENABLE ROW LEVEL SECURITY",
                "CREATE POLICY reads ON shows FOR SELECT USING (id < 3); CREATE POLICY updates ON shows FOR UPDATE USING (id > 1)")
        app.expect("SELECT shows.id FROM shows FOR UPDATE", [(2,)], user="ann")
        with app.connect("ann") as locker, app.connect() as rival:
            assert locked_shows(locker, rival, "SELECT * FROM shows s FOR UPDATE") == [2]
            assert locked_shows(rival, app.connect(), "SELECT * FROM shows FOR UPDATE") == [1, 2, 3]


def test_a_lock_is_remembered_after_many_other_writes_and_locks():
    with Deployment() as app, app.connect() as same, app.connect() as other, app.connect() as sharer:
        app.sql(TABLES, "INSERT INTO shows SELECT n, 0 FROM generate_series(10, 18009) n")
        begin(same, UPDATE)
        begin(other, UPDATE.replace("id = 1", "id = 2"))
        app.sql("BEGIN", LOCK, "COMMIT")
        for first in (10, 1010, 2010):
            app.sql(f"UPDATE shows SET seats = 1 WHERE id BETWEEN {first} AND {first + 999}")
            app.sql("BEGIN", f"SELECT FROM shows WHERE id BETWEEN {first} AND {first + 999} FOR UPDATE", "COMMIT")
        assert not commits(same) and commits(other)

        # These are more locks than apply remembers one by one.
        begin(same, UPDATE)
        begin(sharer, SHARE)
        app.sql("BEGIN", SHARE, "COMMIT")
        for first in (10, 6010, 12010):
            app.sql("BEGIN", f"SELECT FROM shows WHERE id BETWEEN {first} AND {first + 5999} FOR SHARE", "COMMIT")
        assert not commits(same) and commits(sharer)


def connect(member):
    return psycopg.connect(f"postgresql://ann@{member.addresses['sql']}/daybook", autocommit=True)


@contextlib.contextmanager
def three_members():
    with tempfile.TemporaryDirectory(prefix="daybook-locks-", ignore_cleanup_errors=True) as directory:
        cluster = Cluster(directory, {})
        try:
            yield cluster
        finally:
            for member in cluster.members:
                member.kill()


def buy_until_sold_out(member):
    # On a busy machine, the members can also elect another leader.
    repeated = (psycopg.errors.SerializationFailure, psycopg.errors.CannotConnectNow, psycopg.errors.TransactionResolutionUnknown)
    with connect(member) as session:
        while True:
            with contextlib.suppress(*repeated), session.transaction():
                [(seats,)] = session.execute(LOCK)
                [(sold,)] = session.execute("SELECT count(*) FROM tickets")
                if sold >= seats:
                    return
                session.execute("INSERT INTO tickets (show_id) VALUES (1)")


@long_tier
def test_locks_hold_on_three_members_after_restarts():
    with three_members() as cluster:
        leader, *followers = cluster.settle()
        with connect(leader) as session:
            session.execute(TABLES)
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(buy_until_sold_out, cluster.members * 2))
        for member in cluster.members:
            assert connect(member).execute("SELECT count(*) FROM tickets").fetchall() == [(20,)]

        for one, other in itertools.permutations([LOCK, SHARE, UPDATE], 2):
            for first, second in [(leader, followers[0]), (followers[0], leader), followers]:
                assert not both_commit(connect(first), connect(second), one, other), (one, other)

        # One member keeps its sessions. The others restart, so they know the lock only from their checkpoints.
        same, other = connect(followers[0]), connect(followers[0])
        begin(same, UPDATE)
        begin(other, UPDATE.replace("id = 1", "id = 2"))
        connect(leader).execute(f"BEGIN; {LOCK}; COMMIT")
        followers[1].stop()
        cluster.settle()
        leader.stop()
        cluster.settle()
        assert not commits(same) and commits(other)

        for member in cluster.members:
            assert connect(member).execute("SELECT sum(seats) FROM shows").fetchall() == [(67,)]
