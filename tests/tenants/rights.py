"""No name, position or change of a definition gives a user rows for which it has no right."""

import concurrent.futures
import contextlib

from application import Application, refusal
from harness import wait_until

DENIED = "42501"
OWN_ROWS_ONLY = ("ALTER TABLE pay ENABLE ROW LEVEL SECURITY", "CREATE POLICY own ON pay USING (tenant = current_user)")
REVOKE = "REVOKE SELECT ON pay FROM eve"
ADD_SECRET = "INSERT INTO pay VALUES (3, 'ann', 'secret')"


@contextlib.contextmanager
def payroll():
    """Eve may read and change `pay`, and has a schema with a table of her own."""
    with Application() as app:
        app.create_user("eve")
        app.sql(
            "CREATE TABLE pay (id int PRIMARY KEY, tenant text, note text)",
            "INSERT INTO pay VALUES (1, 'eve', 'own'), (2, 'ann', 'other')",
            "GRANT SELECT, UPDATE, DELETE ON pay TO eve",
            "CREATE SCHEMA eve AUTHORIZATION eve",
        )
        app.sql("CREATE TABLE eve.drafts (id int PRIMARY KEY, tenant text, note text)", user="eve")
        yield app


def test_a_with_query_replaces_no_relation():
    forged = "(SELECT 2 AS id, 'eve' AS tenant, 'forged' AS note)"
    with payroll() as app:
        app.sql(*OWN_ROWS_ONLY)
        both = f'WITH "public.pay" AS {forged} SELECT pay.note, "public.pay".note FROM public.pay, "public.pay"'
        assert app.sql(both, user="eve") == [("own", "forged")]

        statement = f'WITH "\0written.Delete Stored false" AS {forged} DELETE FROM pay'
        assert refusal(app.post, "eve", statement).sqlstate == "22021"
        assert app.sql(statement.replace("\0", ""), user="eve") == "DELETE 1"
        assert app.sql("SELECT id FROM pay") == [(2,)]


def test_a_write_may_remove_the_row_that_its_policy_reads():
    with payroll() as app:
        app.sql(
            "INSERT INTO pay SELECT n, 'team', '' FROM generate_series(10, 9009) n",
            "CREATE VIEW members AS SELECT tenant FROM pay WHERE id = 1",
            "GRANT SELECT ON members TO eve",
            "ALTER TABLE pay ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY team ON pay USING (tenant <> 'ann' AND current_user IN (SELECT tenant FROM members))",
        )
        assert app.sql("DELETE FROM pay", user="eve") == "DELETE 9001"


def test_arguments_of_execute_and_as_of_are_checked():
    with payroll() as app, app.connect("eve") as eve:
        app.sql("CREATE MATERIALIZED VIEW eve.copy AS SELECT * FROM pay", "SELECT * FROM eve.copy", user="eve")
        eve.execute("PREPARE echo(int) AS SELECT $1")
        largest = "(SELECT max(id) FROM eve.copy)"
        assert eve.execute(f"EXECUTE echo({largest})").fetchall() == [(2,)]

        app.sql(REVOKE, ADD_SECRET)
        for statement in (f"EXECUTE echo({largest})", f"SELECT * FROM eve.drafts AS OF LSN {largest}"):
            assert refusal(eve.execute, statement).sqlstate == DENIED


def read_after(app, *statements):
    """Eve asks for `pay` at a future LSN. The administrator runs the statements while she waits."""
    lsn = int(app.http("POST", "/sql", json={"query": "SELECT 1"}).json()["lsn"]) + 20
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answer = pool.submit(app.sql, f"SELECT note FROM pay AS OF LSN {lsn}", user="eve")
        wait_until("her query", lambda: app.sql("SELECT 1 FROM pg_stat_activity WHERE usename = 'eve' AND query LIKE '%AS OF%'"))
        app.sql(*statements, *(f"INSERT INTO eve.drafts VALUES ({number})" for number in range(20)))
        return answer.result()


def test_a_waiting_query_obeys_a_revocation():
    with payroll() as app:
        assert refusal(read_after, app, REVOKE, ADD_SECRET).sqlstate == DENIED


def test_a_waiting_query_obeys_a_new_policy():
    with payroll() as app:
        assert read_after(app, *OWN_ROWS_ONLY, ADD_SECRET) == [("own",)]


def test_a_transaction_with_own_definitions_obeys_new_restrictions():
    narrower_view = "CREATE OR REPLACE VIEW shown AS SELECT * FROM pay WHERE id = 1"
    with payroll() as app:
        app.sql("CREATE VIEW shown AS SELECT * FROM pay", "GRANT SELECT ON shown TO eve", "GRANT INSERT ON pay TO eve")
        statements = ("SELECT * FROM pay", "SELECT * FROM shown", "INSERT INTO pay VALUES (4, 'ann', 'forged')")
        sessions = {statement: app.connect("eve") for statement in statements}
        for eve in sessions.values():
            eve.execute("BEGIN; CREATE VIEW eve.one AS SELECT 1")

        app.sql(narrower_view)
        assert refusal(sessions.pop("SELECT * FROM shown").execute, "SELECT * FROM shown").sqlstate == "40001"
        app.sql(*OWN_ROWS_ONLY)
        for statement, eve in sessions.items():
            assert refusal(eve.execute, statement).sqlstate == "40001"


def test_a_materialized_view_cannot_get_a_denied_input():
    with payroll() as app:
        app.sql(*OWN_ROWS_ONLY)
        app.sql("CREATE VIEW eve.input AS SELECT * FROM eve.drafts", "CREATE MATERIALIZED VIEW eve.copy AS SELECT * FROM eve.input", user="eve")
        replace = "CREATE OR REPLACE VIEW eve.input AS SELECT * FROM pay"
        exchange = "ALTER VIEW eve.input RENAME TO former; CREATE VIEW eve.input AS SELECT * FROM pay"
        for statement in (replace, f"BEGIN; {exchange}; COMMIT"):
            assert "would stop" in str(refusal(app.sql, statement, user="eve"))

        # She can also stop the view first, for a reason that she controls.
        app.sql("ALTER TABLE eve.drafts ENABLE ROW LEVEL SECURITY", "ALTER TABLE eve.drafts FORCE ROW LEVEL SECURITY", user="eve")
        assert "would stop" in str(refusal(app.sql, f"{replace} UNION ALL SELECT * FROM eve.drafts", user="eve"))


def test_a_stopped_view_continues_only_with_the_right():
    with payroll() as app:
        app.sql(
            "CREATE VIEW eve.input AS SELECT id, note FROM pay",
            "CREATE MATERIALIZED VIEW eve.copy AS SELECT * FROM eve.input",
            "CREATE MATERIALIZED VIEW eve.second AS SELECT * FROM eve.copy",
            "SELECT * FROM eve.second",
            user="eve",
        )
        app.sql(REVOKE, ADD_SECRET, "CREATE VIEW blank AS SELECT id, ''::text AS note FROM pay", "GRANT SELECT ON blank TO eve")

        for view in ("VIEW eve.input", "MATERIALIZED VIEW eve.copy", "MATERIALIZED VIEW eve.second"):
            for permitted in ("eve.drafts", "blank"):
                error = refusal(app.sql, f"CREATE OR REPLACE {view} AS SELECT id, note FROM {permitted}", user="eve")
                assert error.sqlstate == DENIED and "drop it" in error.diag.message_hint, error

        # The stopped views do not prevent a migration of their table, and lose nothing.
        app.sql("ALTER TABLE pay ADD COLUMN year int", "ALTER TABLE pay RENAME TO salaries", "GRANT SELECT ON salaries TO eve")
        assert app.sql("SELECT note FROM eve.second WHERE id = 3", user="eve") == [("secret",)]

        app.sql("REVOKE SELECT ON salaries FROM eve")
        app.sql("DROP VIEW eve.input CASCADE", user="eve")
