"""A table with the option `history` keeps all versions of its rows, with their times, transactions and users."""

import random

from databases import MariaDbDatabase
from deployment import ADMINISTRATOR, Deployment
from erasure import PERSON, assert_gone, erase
from harness import long_tier
from three_members import running_cluster, session_of, sql

TICKETS = "CREATE TABLE tickets (id int PRIMARY KEY, status text) WITH (history = 'all', retain = '2 changes', partitions = 3)"
ORDER = "ORDER BY id, version_start_lsn NULLS FIRST, version_start NULLS FIRST"
PRICED = "SELECT s.id, p.cents FROM sales s JOIN prices FOR SYSTEM_TIME AS OF s.at p ON p.id = s.item"


def lsn_of(session):
    return int(session.execute("SHOW daybook.lsn").fetchone()[0])


def change_at_random(session, rng, steps):
    """Returns the rows of `tickets` for each LSN."""
    past = {}
    for step in range(steps):
        key, other = rng.randrange(6), rng.randrange(6)
        put = f"INSERT INTO tickets VALUES ({key}, 's{step}') ON CONFLICT (id) DO UPDATE SET status = excluded.status"
        statements = [put, f"DELETE FROM tickets WHERE id = {key}", f"UPDATE tickets SET status = 'a{step}' WHERE id < {key}",
                      f"BEGIN; {put}; UPDATE tickets SET status = 't{step}' WHERE id IN ({key}, {other}); COMMIT",
                      f"BEGIN; {put}; ROLLBACK", "TRUNCATE tickets",
                      f"UPDATE tickets SET id = {other} WHERE id = {key} AND {other} NOT IN (SELECT id FROM tickets)"]
        session.execute(rng.choices(statements, [8, 2, 2, 3, 1, 1, 2])[0])
        rows = session.execute("SELECT id, status FROM tickets ORDER BY id").fetchall()
        past[lsn_of(session)] = rows
    return past


def expect_past(session, past, status="status"):
    for lsn, rows in past.items():
        valid = f"coalesce(version_start_lsn <= {lsn}, true) AND coalesce(version_end_lsn > {lsn}, true)"
        assert session.execute(f"SELECT id, {status} FROM tickets AS OF LSN {lsn} ORDER BY id").fetchall() == rows, lsn
        assert session.execute(f"SELECT id, {status} FROM row_versions(tickets) WHERE {valid} ORDER BY id").fetchall() == rows, lsn
        found = session.execute(f"SELECT id, {status} FROM tickets AS OF LSN {lsn} WHERE id = %s", [lsn % 6]).fetchall()
        assert found == [row for row in rows if row[0] == lsn % 6], lsn


def test_every_past_state_remains_after_a_crash_and_a_migration():
    rng = random.Random(111)
    with Deployment() as app:
        with app.connect() as session:
            session.execute(TICKETS)
            past = change_at_random(session, rng, 40)
            expect_past(session, past)
            plan = session.execute(f"EXPLAIN SELECT * FROM tickets AS OF LSN {max(past)} WHERE id = 1").fetchall()
            assert "Key scan on the history of tickets" in str(plan), plan

        app.kill()
        app.start()
        with app.connect() as session:
            past |= change_at_random(session, rng, 10)
            session.execute("ALTER TABLE tickets RENAME status TO state; ALTER TABLE tickets ADD note text")
            expect_past(session, past, "state")
        assert "history = 'all'" in app.sql("SHOW CREATE TABLE tickets")[0][-1]


def test_a_version_names_its_user_and_its_transaction():
    with Deployment() as app:
        app.create_user("ann")
        app.sql(TICKETS, "GRANT ALL ON tickets TO ann", "INSERT INTO tickets VALUES (1, 'new'), (2, 'new')")
        app.sql("BEGIN", "UPDATE tickets SET status = 'unseen' WHERE id = 1", "UPDATE tickets SET status = 'open' WHERE id = 1",
                "DELETE FROM tickets WHERE id = 2", "COMMIT", user="ann")

        rows = app.sql(f"SELECT id, status, version_user, version_end_user, version_transaction, version_end_transaction FROM row_versions(tickets) {ORDER}")
        assert [row[:4] for row in rows] == [(1, "new", ADMINISTRATOR, "ann"), (1, "open", "ann", None), (2, "new", ADMINISTRATOR, "ann")], rows
        assert None is not rows[0][4] == rows[2][4] != rows[1][4] == rows[0][5] == rows[2][5], rows

        app.sql("CREATE POLICY first ON tickets TO ann USING (status = 'new' AND id = 1)", "ALTER TABLE tickets ENABLE ROW LEVEL SECURITY")
        app.expect("SELECT id, status FROM row_versions(tickets)", [(1, "new")], user="ann")
        assert app.refusal("ALTER TABLE tickets RESET (history)", user="ann").sqlstate == "42501"


def test_only_an_erasure_removes_a_version():
    with Deployment() as app:
        app.sql(TICKETS, f"INSERT INTO tickets VALUES (1, '{PERSON}'), (2, 'first')", "UPDATE tickets SET status = 'second'")
        app.sql("ALTER TOPIC OF TABLE tickets SET (retention.ms = 1, min.compaction.lag.ms = 0)")
        app.expect("SELECT count(*) FROM row_versions(tickets)", [(4,)])

        report = app.run("erase", "--topic", "tickets", "--key", "1", "--fields", "$.status", "--wait").stdout
        assert "discarded" not in report, report
        app.expect("SELECT status FROM row_versions(tickets)", [(None,), (None,), ("first",), ("second",)])
        erase(app, "ERASE FROM tickets WHERE id = 1")
        assert_gone(app)
        app.restart()
        app.expect("SELECT id, status FROM row_versions(tickets)", [(2, "first"), (2, "second")])
        assert "PRIMARY KEY" in str(app.refusal("CREATE TABLE log (line text) WITH (history = 'all')"))


def test_a_captured_version_has_the_commit_of_the_database_and_the_user_of_the_application():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE tickets (id int PRIMARY KEY, status text)", "INSERT INTO tickets VALUES (1, 'copied')")
        app.capture()
        app.sql("ALTER TABLE tickets SET (history = 'all')")

        # The source writes these transactions at one LSN.
        commits = []
        with app.paused(), app.upstream.connect() as database:
            database.execute("ALTER TABLE tickets ADD note text")
            for user, status in ("ann", "open"), (None, "stuck"), ("bob", "done"):
                with database.transaction():
                    if user:
                        database.execute("SELECT pg_logical_emit_message(true, 'daybook.user', %s::text)", [user])
                    database.execute("UPDATE tickets SET status = 'unseen'")
                    database.execute("UPDATE tickets SET status = %s", [status])
                    transaction, before = database.execute("SELECT txid_current()::text, clock_timestamp()").fetchone()
                commits.append((status, user, transaction, before, database.execute("SELECT clock_timestamp()").fetchone()[0]))
            database.execute("SELECT pg_logical_emit_message(false, 'other', 'ignored')")

        app.restart()
        app.wait()
        copied, *rows = app.sql(f"SELECT status, version_user, version_transaction, version_start FROM row_versions(tickets) WHERE id = 1 {ORDER}")
        assert (copied[0], copied[3]) == ("copied", None), copied
        assert [row[:3] for row in rows] == [commit[:3] for commit in commits], (rows, commits)
        assert all(before <= row[3] <= after for row, (*_, before, after) in zip(rows, commits, strict=True)), (rows, commits)
        assert "daybook-user" not in str(app.sql("SELECT headers FROM records('app-tables')"))
        app.expect("SELECT state, warnings FROM daybook.sources", [("streaming", None)])


@long_tier
def test_a_table_of_mariadb_keeps_its_versions():
    with Deployment(MariaDbDatabase) as app:
        app.upstream.sql("CREATE TABLE tickets (id int PRIMARY KEY, status text)", "INSERT INTO tickets VALUES (1, 'copied')")
        app.capture()
        app.sql("ALTER TABLE tickets SET (history = 'all')")
        with app.paused():
            app.upstream.sql("UPDATE tickets SET status = 'open'", "UPDATE tickets SET status = 'done'", "DELETE FROM tickets")
        versions = "SELECT status, version_end IS NOT NULL AND version_end_transaction IS NOT NULL FROM row_versions(tickets)"
        app.expect(versions, [("copied", True), ("open", True), ("done", True)])


def test_a_join_on_values_from_before_the_capture_fails_until_an_option_decides():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE prices (id int PRIMARY KEY, cents int)", "CREATE TABLE sales (id int PRIMARY KEY, item int, at timestamptz)",
                         "INSERT INTO prices VALUES (1, 100)", "INSERT INTO sales VALUES (1, 1, now() - INTERVAL '1 day')")
        app.capture()
        app.sql("ALTER TABLE prices SET (history = 'all')")
        app.migrate("UPDATE prices SET cents = 120", "INSERT INTO sales VALUES (2, 1, now() + INTERVAL '1 day')")

        assert "before_capture" in str(app.refusal(PRICED))
        app.expect(f"{PRICED} WHERE s.id = 2", [(2, 120)])
        app.sql(f"CREATE MATERIALIZED VIEW priced AS {PRICED}")
        assert "before_capture" in str(app.refusal("SELECT * FROM priced"))
        for choice, rows in ("no_match", [(2, 120)]), ("first_copy", [(1, 100), (2, 120)]):
            app.sql(f"ALTER TABLE prices SET (before_capture = '{choice}')")
            app.expect(PRICED, rows)
            app.wait_for_rows("SELECT * FROM priced", rows)

        app.restart()
        app.migrate("INSERT INTO sales VALUES (3, 1, now() - INTERVAL '2 days')")
        app.expect("SELECT id FROM priced", [(1,), (2,), (3,)])


@long_tier
def test_each_member_has_the_whole_history():
    with running_cluster() as cluster:
        sql(cluster.members[0], TICKETS)
        with session_of(cluster.members[0]) as session:
            past = change_at_random(session, random.Random(3), 30)
        cluster.add()
        cluster.settle()
        for member in cluster.members:
            with session_of(member) as session:
                expect_past(session, past)
