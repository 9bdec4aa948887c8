"""A materialized view with the option `refresh` equals its query at its last refresh, and its readers get only the difference."""

import collections
import concurrent.futures
import json

import confluent_kafka as ck
import psycopg
from deployment import Deployment, expect_rows
from harness import WAIT_SECONDS_MAX, long_tier, wait_until
from harness.files import files_with
from three_members import running_cluster, session_of, sql

# With this interval, only statements and erasures refresh a view.
RARELY = "WITH (refresh = '1 day')"
OFTEN = "WITH (refresh = '1 second')"
PERSON = "Xq7person"


def status(app, view, columns="state"):
    [row] = app.sql(f"SELECT {columns} FROM daybook.views WHERE name = '{view}'")
    return row


def records(app, view):
    """The number of records that all refreshes have written, if no transaction was large."""
    [(count,)] = app.sql(f"SELECT count(*) FROM records('{status(app, view, 'topic')[0]}')")
    return count


def expect_refusals(app, refusals, **user):
    for statement, sqlstate in refusals.items():
        error = app.refusal(statement, **user)
        assert error.sqlstate == sqlstate, (statement, error.sqlstate, error)


class Subscriber:
    def __init__(self, app, view):
        self.app = app
        self.session = app.connect()
        self.session.execute("BEGIN")
        self.session.execute(f"DECLARE changes CURSOR FOR SUBSCRIBE (SELECT * FROM {view}) WITH (RESUME NULL)")

    def changes(self, view):
        """Returns the sum of the changes up to the present, and the LSNs at which they have happened."""
        [(present,)] = self.app.sql(f"SELECT count(*) FROM {view}", "SHOW daybook.lsn")
        changes = collections.Counter()
        lsns = set()

        def has_all():
            progress = 0
            for lsn, diff, is_progress, is_reset, _, *row in self.session.execute("FETCH 1000 FROM changes").fetchall():
                if is_progress:
                    progress = lsn
                elif not is_reset:
                    changes[tuple(row)] += diff
                    lsns.add(lsn)
            return progress >= int(present)

        wait_until(f"LSN {present} in the subscription", has_all, pause_seconds=0)
        return {row: diff for row, diff in changes.items() if diff}, lsns


def test_readers_get_the_difference_with_duplicates_and_nulls():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, team text, n int)",
                "INSERT INTO t VALUES (1, 'a', 1), (2, 'a', 1), (3, 'a', 1), (4, NULL, NULL), (5, NULL, NULL), (6, 'b', 2)")
        query = "SELECT team, n, extract(year FROM now()) > 2000 AS recent FROM t"
        hint = app.refusal(f"CREATE MATERIALIZED VIEW v AS {query}").diag.message_hint
        assert "refresh = '5 minutes'" in hint and "retained input" in hint and "rewrites every row" in hint, hint
        assert "refresh" not in app.refusal("CREATE MATERIALIZED VIEW v AS SELECT * FROM daybook.topics").diag.message_hint

        app.sql(f"CREATE MATERIALIZED VIEW v {RARELY} AS {query}", "CREATE INDEX ON v (n)",
                f"CREATE MATERIALIZED VIEW teams {RARELY} AS SELECT team, sum(n) AS total FROM v WHERE team IS NOT NULL GROUP BY team",
                "CREATE MATERIALIZED VIEW counted AS SELECT team, count(*) FROM v GROUP BY team",
                f"CREATE SINK out FROM teams INTO POSTGRES (connection = '{app.replica.url}', table = 'teams', key = 'team')")
        first = app.sql(query)
        subscriber = Subscriber(app, "v")
        assert subscriber.changes("v")[0] == collections.Counter(first)

        app.sql("DELETE FROM t WHERE id IN (1, 4, 6)", "INSERT INTO t VALUES (7, 'c', NULL)")
        app.expect("SELECT * FROM v", first)
        app.sql("REFRESH MATERIALIZED VIEW CONCURRENTLY v", "REFRESH MATERIALIZED VIEW teams", "REFRESH MATERIALIZED VIEW v")
        app.expect("SELECT * FROM v", app.sql(query))
        app.expect("SELECT team FROM v WHERE n = 1", [("a",), ("a",)])
        app.expect("SELECT * FROM counted", [("a", 2), (None, 1), ("c", 1)])
        changes, lsns = subscriber.changes("v")
        assert changes == {("a", 1, True): -1, (None, None, True): -1, ("b", 2, True): -1, ("c", None, True): 1} and len(lsns) == 1, (changes, lsns)
        assert records(app, "v") == 6 + 4
        app.sql("WAIT FOR SINK out")
        expect_rows("the target", app.replica.sql("SELECT team, total FROM teams"), [("a", 2), ("c", None)])

        # A transaction sees its own refresh, and a rollback undoes it.
        assert app.sql("BEGIN", "DELETE FROM t", "REFRESH MATERIALIZED VIEW v", "INSERT INTO t VALUES (1, 'x', 1)", "REFRESH MATERIALIZED VIEW v",
                       "CREATE TEMPORARY TABLE seen AS SELECT team FROM v", "SELECT * FROM seen") == [("x",)]
        app.sql("BEGIN", "DELETE FROM t", "REFRESH MATERIALIZED VIEW v", "ROLLBACK")
        app.expect("SELECT team FROM v", [("x",)])

        # The session of the caller does not affect the result.
        app.sql("SET TIME ZONE 'Asia/Tokyo'", f"CREATE MATERIALIZED VIEW day {RARELY} AS SELECT timestamptz '2020-01-01 20:00Z'::date::text AS d, team FROM t")
        app.sql("SET TIME ZONE 'UTC'", "CREATE TEMPORARY TABLE t (team text)", "REFRESH MATERIALIZED VIEW day")
        app.expect("SELECT * FROM day", [("2020-01-02", "x")])

        types = """SELECT 1.50 AS a, 0.1::float8 AS b, 'NaN'::real AS c, '{"b": null}'::jsonb AS d, 'null'::jsonb AS e, NULL::jsonb AS f, ARRAY[1, NULL] AS g,
            '\\x00'::bytea AS h, interval '1 mon 2 sec' AS i, timestamptz '2020-01-01 20:00:00.5Z' AS j, '00000000-0000-0000-0000-000000000001'::uuid AS k,
            ''::text AS l, NULL AS m, 10::numeric / 3 AS n, '{"a":  1}'::json AS o, ARRAY['a', NULL] AS p, time '10:00' AS q"""
        app.sql(f"CREATE MATERIALIZED VIEW types {RARELY} AS {types}", "REFRESH MATERIALIZED VIEW types")
        assert repr(app.sql("SELECT * FROM types")) == repr(app.sql(types)) and records(app, "types") == 1

        topic = status(app, "v", "topic")[0]
        app.sql(f"CREATE TABLE other (n int) FROM TOPIC '{topic}'")
        expect_refusals(app, {
            "INSERT INTO v VALUES ('z', 1, true)": "42809", "UPDATE v SET n = 1": "42809", "DELETE FROM v": "42809", "TRUNCATE v": "42809",
            "ALTER TABLE v ADD x int": "42809", "CREATE UNIQUE INDEX ON v (n)": "42809", "ERASE FROM v WHERE n = 1": "42809", "DROP TABLE v": "42809",
            "INSERT INTO other VALUES (1)": "55000", "TRUNCATE other": "0A000",
        })
        errors = []
        producer = ck.Producer({"bootstrap.servers": app.addresses["kafka"], "log_level": 0})
        producer.produce(topic, "{}", "key", on_delivery=lambda error, _: errors.append(error))
        producer.flush(WAIT_SECONDS_MAX)
        assert errors and errors[0], errors


def test_the_schedule_survives_failures_and_a_restart():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 2)",
                f"CREATE MATERIALIZED VIEW v {OFTEN} AS SELECT 10 / n AS part, now() AS at FROM t",
                f"CREATE MATERIALIZED VIEW daily {RARELY} AS SELECT now() AS at")
        daily = app.sql("SELECT at FROM daily")
        assert [status(app, "daily", "refreshed_at")] == daily
        app.sql("UPDATE t SET n = 5")
        app.wait_for_rows("SELECT part FROM v", [(2,)])

        app.sql("UPDATE t SET n = 0")
        wait_until("the view is stale", lambda: status(app, "v") == ("stale",))
        reason, age, refreshed_at = status(app, "v", "reason, lag_seconds, refreshed_at")
        assert "22012" in reason and age >= 1, (reason, age)
        with app.connect() as session:
            notices = []
            session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
            session.execute("SELECT * FROM v, daily")
            assert notices == ['"v" can be out of date: a scheduled refresh has failed'], notices
        wait_until("the view is listed as stuck", lambda: "REFRESH" in str(app.sql("SELECT command FROM daybook.stuck WHERE name = 'v'")))
        expect_refusals(app, {"REFRESH MATERIALIZED VIEW v": "22012", f"CREATE MATERIALIZED VIEW w {OFTEN} AS SELECT 1 / n FROM t": "22012", "SELECT * FROM w": "42P01"})
        app.sql(f"CREATE MATERIALIZED VIEW w {RARELY} AS SELECT 10 / n AS part FROM t WITH NO DATA")

        app.kill()
        app.start()
        app.expect("SELECT * FROM v", [(2, refreshed_at)])
        assert status(app, "v") == ("stale",) and app.refusal("SELECT * FROM w").sqlstate == "55000"
        app.sql("UPDATE t SET n = 1")
        app.wait_for_rows("SELECT name, state FROM daybook.views", [("v", "live"), ("w", "live"), ("daily", "live")])
        app.expect("SELECT v.part, w.part FROM v, w", [(10, 10)])
        app.expect("SELECT at FROM daily", daily)

        # A refresh is not a change of the definition, so it does not conflict with this transaction.
        with app.connect() as session:
            session.execute("BEGIN")
            session.execute("ALTER TABLE t RENAME TO u")
            session.execute("CREATE MATERIALIZED VIEW reader AS SELECT part FROM v")
            before = status(app, "v", "lsn")
            wait_until("another refresh", lambda: status(app, "v", "lsn") > before)
            session.execute("COMMIT")

        app.sql("ALTER MATERIALIZED VIEW daily SET (refresh = '1 second')")
        wait_until("the new interval applies", lambda: app.sql("SELECT at FROM daily") > daily)


def test_of_two_overlapping_refreshes_only_one_commits():
    with Deployment() as app, app.connect() as early:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 1)", f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT n FROM t")
        # With 1, the later refresh writes no record. The earlier result must still not follow it.
        for later in (1, 3):
            app.sql("UPDATE t SET n = 2")
            early.execute("BEGIN")
            early.execute("REFRESH MATERIALIZED VIEW v")
            app.sql(f"UPDATE t SET n = {later}", "REFRESH MATERIALIZED VIEW v")
            try:
                early.execute("COMMIT")
                raise AssertionError("both refreshes have committed")
            except psycopg.errors.SerializationFailure:
                app.expect("SELECT * FROM v", [(later,)])

        def write_and_refresh(id):
            for n in range(5):
                rows = app.sql(f"INSERT INTO t VALUES ({id * 10 + n}, {id})", "REFRESH MATERIALIZED VIEW v", f"SELECT count(*) FROM v WHERE n = {id}")
                assert rows == [(n + 1,)], rows

        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(write_and_refresh, (4, 5, 6)))
        app.expect("SELECT * FROM v", app.sql("SELECT n FROM t"))


def test_a_refresh_has_the_rights_of_the_owner_and_no_policy_reads_it():
    with Deployment() as app:
        for user in ("ann", "bob"):
            app.create_user(user)
        app.sql("CREATE TABLE pay (name text PRIMARY KEY, amount int)", "INSERT INTO pay VALUES ('ann', 1), ('bob', 2)", "GRANT CREATE ON SCHEMA public TO ann")
        create = f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT name, amount, current_user::text AS author FROM pay"
        expect_refusals(app, {create: "42501"}, user="ann")
        app.sql("GRANT SELECT ON pay TO ann")
        app.sql(create, "GRANT ALL ON v TO bob", user="ann")

        app.sql("UPDATE pay SET amount = amount + 10", "REFRESH MATERIALIZED VIEW v")
        app.expect("SELECT * FROM v", [("ann", 11, "ann"), ("bob", 12, "ann")], user="bob")
        expect_refusals(app, {"REFRESH MATERIALIZED VIEW v": "42501", "ALTER MATERIALIZED VIEW v SET (refresh = '1 hour')": "42501", "DELETE FROM v": "42809",
                              "DROP MATERIALIZED VIEW v": "42501"}, user="bob")

        # The policies of the view limit its readers, but not the comparison with its old rows.
        app.sql("CREATE POLICY own ON v USING (name = current_user)", "ALTER MATERIALIZED VIEW v ENABLE ROW LEVEL SECURITY",
                "ALTER MATERIALIZED VIEW v FORCE ROW LEVEL SECURITY", user="ann")
        app.sql("UPDATE pay SET amount = amount + 10")
        app.sql("REFRESH MATERIALIZED VIEW v", user="ann")
        app.expect("SELECT amount FROM v", [(22,)], user="bob")

        for loss, repair in [("REVOKE SELECT ON pay FROM ann", "GRANT SELECT ON pay TO ann"),
                             ("ALTER TABLE pay ENABLE ROW LEVEL SECURITY", "ALTER TABLE pay DISABLE ROW LEVEL SECURITY")]:
            app.sql(loss)
            assert status(app, "v") == ("stopped",)
            expect_refusals(app, {"REFRESH MATERIALIZED VIEW v": "42501", "SELECT * FROM v": "42501"})
            app.sql(repair, "REFRESH MATERIALIZED VIEW v")

        app.sql("CREATE TABLE notes (name text)", "CREATE VIEW plain AS SELECT name FROM v", "CREATE MATERIALIZED VIEW kept AS SELECT name FROM v",
                "CREATE VIEW allowed AS SELECT name FROM pay", "CREATE POLICY p ON notes USING (name IN (SELECT name FROM allowed))",
                "CREATE POLICY p ON kept USING (name = current_user)")
        refused = [f"CREATE POLICY q ON notes USING (name IN (SELECT name FROM {input}))" for input in ("v", "plain", "kept")]
        expect_refusals(app, dict.fromkeys([*refused, "CREATE OR REPLACE VIEW allowed AS SELECT name FROM v"], "42P17"))


def test_definitions_can_be_replaced_renamed_dumped_and_dropped():
    with Deployment() as app, Deployment() as copy:
        app.sql("CREATE SCHEMA shop", "CREATE TABLE t (id int PRIMARY KEY, n int, unused int)", "INSERT INTO t VALUES (1, 10, 0)",
                "CREATE VIEW plain AS SELECT id, n FROM t", "CREATE MATERIALIZED VIEW incremental AS SELECT id FROM t",
                "CREATE MATERIALIZED VIEW v WITH (refresh = '1 day', retain = '2 hours') AS SELECT id, n FROM plain",
                "CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM v", "COMMENT ON MATERIALIZED VIEW v IS 'daily'", "CREATE INDEX by_n ON v (n)",
                f"CREATE MATERIALIZED VIEW IF NOT EXISTS v {RARELY} AS SELECT 1", "CREATE MATERIALIZED VIEW IF NOT EXISTS v AS SELECT 1")
        app.expect("SELECT relkind::text FROM pg_class WHERE relname = 'v'", [("m",)])
        app.expect("SELECT kind FROM daybook.definitions WHERE name = 'v'", [("materialized view",)])
        assert [row[1] for row in app.sql("SHOW TABLES")] == ["t"] and ("public", "v", "materialized view") in app.sql("SHOW VIEWS")

        expect_refusals(app, {
            f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT 1": "42P07", f"CREATE MATERIALIZED VIEW t {RARELY} AS SELECT 1": "42P07",
            "CREATE MATERIALIZED VIEW w WITH (refresh = 'often') AS SELECT 1": "22023", "CREATE MATERIALIZED VIEW w WITH (refresh = '10 ms') AS SELECT 1": "22023",
            "CREATE MATERIALIZED VIEW w WITH (refresh = '1 day', topic = 'w') AS SELECT 1": "22023",
            f"CREATE OR REPLACE MATERIALIZED VIEW v {RARELY} AS SELECT n, id FROM t": "42P16",
            f"CREATE OR REPLACE MATERIALIZED VIEW v {RARELY} AS SELECT id, n FROM v": "42P17",
            "CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT id, n FROM t": "0A000", "ALTER MATERIALIZED VIEW v RESET (refresh)": "0A000",
            f"CREATE OR REPLACE MATERIALIZED VIEW incremental {RARELY} AS SELECT id FROM t": "0A000",
            "CREATE OR REPLACE VIEW plain AS SELECT id FROM t": "2BP01", "DROP VIEW plain": "2BP01", "DROP MATERIALIZED VIEW v": "2BP01",
        })

        app.sql(f"CREATE OR REPLACE MATERIALIZED VIEW v {RARELY} AS SELECT id, n * 2 AS n, 100 / count(*) OVER () AS share FROM t")
        app.expect("SELECT * FROM v", [(1, 20, 100)])
        app.expect("SELECT * FROM total", [(20,)])
        assert app.refusal("ALTER TABLE t DROP n").sqlstate == "2BP01"
        app.sql("ALTER TABLE t DROP unused", "ALTER TABLE t RENAME n TO amount", "ALTER TABLE t ADD n int", "ALTER TABLE t SET SCHEMA shop",
                "ALTER MATERIALIZED VIEW v RENAME TO w", "ALTER MATERIALIZED VIEW w SET SCHEMA shop", "ALTER MATERIALIZED VIEW shop.w SET (retain = '3 hours')",
                "INSERT INTO shop.t VALUES (2, 5, 0)", "REFRESH MATERIALIZED VIEW shop.w",
                "CREATE SINK out FROM shop.w INTO TOPIC (topic = 'out', key = 'id')", f"CREATE MATERIALIZED VIEW mean {RARELY} AS SELECT 1 / count(*) FROM shop.w")
        app.expect("SELECT * FROM shop.w", [(1, 20, 50), (2, 10, 50)])

        # The query of `mean` fails for the empty table of the copy.
        dump = app.sql("SHOW DUMP WITH SECRETS")
        copy.sql(*(line for (line,) in dump if not line.startswith("--")))
        assert [line for line in copy.sql("SHOW DUMP WITH SECRETS") if "PASSWORD" not in line[0]] == [line for line in dump if "PASSWORD" not in line[0]]
        copy.sql("INSERT INTO shop.t VALUES (3, 7, 0)", "REFRESH MATERIALIZED VIEW shop.w")
        copy.expect("SELECT * FROM total", [(14,)])

        # An exchange of names moves the readers to a view with other columns.
        app.sql("DROP SINK out", "BEGIN", f"CREATE MATERIALIZED VIEW shop.next {RARELY} AS SELECT amount AS n FROM shop.t",
                "ALTER MATERIALIZED VIEW shop.w RENAME TO old", "ALTER MATERIALIZED VIEW shop.next RENAME TO w", "DROP MATERIALIZED VIEW shop.old", "COMMIT")
        app.expect("SELECT * FROM total", [(15,)])

        app.sql("DROP MATERIALIZED VIEW mean", "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'",
                f"CREATE MATERIALIZED VIEW called {RARELY} AS SELECT one()", "DROP FUNCTION one CASCADE", "DROP TABLE shop.t CASCADE")
        app.expect("SELECT name FROM daybook.views UNION ALL SELECT name FROM daybook.topics WHERE name LIKE 'view.%'", [])


def test_an_erasure_refuses_a_running_refresh_and_forces_a_new_one():
    with Deployment() as app, app.connect() as early:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, name text)", f"INSERT INTO t VALUES (1, '{PERSON}'), (2, 'other'), (3, 'other')",
                "CREATE MATERIALIZED VIEW incremental AS SELECT name FROM t", "BEGIN",
                f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT name FROM incremental",
                f"CREATE MATERIALIZED VIEW second {RARELY} AS SELECT min(name) FROM v", "COMMIT",
                f"CREATE MATERIALIZED VIEW direct {RARELY} AS SELECT id, name FROM t", "CREATE MATERIALIZED VIEW reader AS SELECT name FROM v",
                f"CREATE SINK out FROM direct INTO POSTGRES (connection = '{app.replica.url}', table = 'direct', key = 'id')", "WAIT FOR SINK out")
        for (topic,) in app.sql("SELECT name FROM daybook.topics WHERE name LIKE 'view.%'"):
            app.sql(f"ALTER TOPIC '{topic}' SET (delete.retention.ms = 0)")
        # Only the history of the view has this version.
        app.sql(f"UPDATE t SET name = '{PERSON} 2' WHERE id = 1", "REFRESH MATERIALIZED VIEW direct")
        early.execute("BEGIN")
        early.execute("REFRESH MATERIALIZED VIEW direct")

        assert "view second" in str(app.sql("ERASE FROM t WHERE id = 1 WITH (dry_run)"))
        (lsn, *_), *_ = app.sql("ERASE FROM t WHERE id = 1")
        try:
            early.execute("COMMIT")
            raise AssertionError("a refresh has committed erased data")
        except psycopg.errors.SerializationFailure:
            pass

        report = json.loads(app.run("--json", "erasure", "describe", lsn, "--wait").stdout)
        app.expect("SELECT place FROM daybook.erasures WHERE state NOT IN ('done', 'key remains')", [("outside Daybook",)])
        assert "view second" in str(report), report
        app.expect("SELECT * FROM v UNION ALL SELECT * FROM second UNION ALL SELECT * FROM reader", [("other",)] * 5)
        expect_rows("the target", app.replica.sql("SELECT id, name FROM direct"), [(2, "other"), (3, "other")])

        app.sql("DELETE FROM t WHERE id = 2", "REFRESH MATERIALIZED VIEW v")
        app.expect("SELECT * FROM reader", [("other",)])
        app.kill()
        assert not files_with(PERSON, app.data), files_with(PERSON, app.data)


def test_a_view_follows_the_migrations_of_a_captured_table():
    with Deployment() as app:
        app.upstream.sql("CREATE TYPE size AS ENUM ('small', 'large')", "CREATE TABLE orders (id int PRIMARY KEY, amt int, size size)",
                         "INSERT INTO orders VALUES (1, 10, 'large'), (2, 5, 'small')")
        app.capture()
        app.sql(f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT * FROM orders")
        refresh = ("SET daybook.token = 'sources'", "REFRESH MATERIALIZED VIEW v", "SELECT * FROM v ORDER BY size")

        app.migrate("ALTER TABLE orders RENAME amt TO amount", "ALTER TABLE orders ADD amt int", "ALTER TABLE orders ALTER amount TYPE bigint",
                    "ALTER TYPE size ADD VALUE 'medium' BEFORE 'large'")
        app.upstream.sql("INSERT INTO orders VALUES (3, 7, 'medium', 0)")
        rows = [(2, 5, "small"), (3, 7, "medium"), (1, 10, "large")]
        assert app.sql(*refresh) == rows

        app.migrate("UPDATE orders SET amount = 5000000000 WHERE id = 1")
        assert app.refusal(*refresh[:2]).sqlstate == "42804"
        app.migrate("ALTER TABLE orders DROP amount, DROP amt")
        assert app.refusal(*refresh[:2]).sqlstate == "42703"

        # A token does not wait for the source behind the view.
        app.sql("ALTER SOURCE app PAUSE")
        assert app.sql(refresh[0], refresh[2]) == rows


@long_tier
def test_a_large_difference_appears_at_once_and_an_erasure_cancels_a_long_refresh():
    rows = 60_000
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 1)",
                f"CREATE MATERIALIZED VIEW v {RARELY} AS SELECT n, i, repeat(md5(i::text), 8) AS padding FROM t, generate_series(1, {rows}) AS i",
                "CREATE MATERIALIZED VIEW counted AS SELECT n, count(*) FROM v GROUP BY n", "UPDATE t SET n = 2")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            refreshes = [pool.submit(app.sql, "REFRESH MATERIALIZED VIEW v") for _ in range(2)]
            while not all(refresh.done() for refresh in refreshes):
                assert app.sql("SELECT n, count(*) FROM v GROUP BY n") in ([(1, rows)], [(2, rows)])
            [refresh.result() for refresh in refreshes]
        app.expect("SELECT * FROM counted", [(2, rows)])
        app.sql("DROP MATERIALIZED VIEW v CASCADE")

        # With the row, this query would run for hours.
        slow = "SELECT count(*) AS n FROM t, generate_series(1, 500000) a, generate_series(1, 500000) b WHERE (a * t.n + b) % 7 = 0"
        app.sql(f"CREATE MATERIALIZED VIEW slow {RARELY} AS {slow} WITH NO DATA")
        running = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'refresh' AND state = 'active'"
        app.wait_for_rows(running, [(1,)])
        app.sql("DROP MATERIALIZED VIEW slow")
        app.wait_for_rows(running, [(0,)])

        app.sql(f"CREATE MATERIALIZED VIEW slow {RARELY} AS {slow} WITH NO DATA")
        app.wait_for_rows(running, [(1,)])
        app.sql("ERASE FROM t WHERE id = 1")
        wait_until("the view is computed again", lambda: status(app, "slow") == ("live",))
        app.expect("SELECT * FROM slow", [(0,)])


@long_tier
def test_another_member_continues_after_the_computing_one_is_killed():
    with running_cluster() as cluster:
        leader, *others = cluster.settle()
        with session_of(others[0]) as session:
            session.execute("CREATE TABLE t (id int PRIMARY KEY)")
            session.execute("INSERT INTO t SELECT generate_series(1, 2000)")
            session.execute(f"CREATE MATERIALIZED VIEW v {OFTEN} AS SELECT id % 1000 AS n, now() AS at FROM t")

        summary = "SELECT count(*), count(DISTINCT n), count(DISTINCT at) FROM v"
        wait_until("the leader computes", lambda: sql(leader, "SELECT 1 FROM pg_stat_activity WHERE application_name = 'refresh'"), pause_seconds=0)
        leader.kill()
        wait_until("a new leader", lambda: (others[0].status() or {}).get("leader") in [member.node for member in others])
        sql(others[0], "DELETE FROM t WHERE id > 1500")
        wait_until("the next refresh", lambda: sql(others[1], summary) == [(1500, 1000, 1)])

        members = cluster.settle()
        for count, member in enumerate(members, 1501):
            sql(member, f"INSERT INTO t VALUES ({count})")
            sql(member, "REFRESH MATERIALIZED VIEW v")
            assert [sql(reader, summary) for reader in members] == [[(count, 1000, 1)]] * 3
