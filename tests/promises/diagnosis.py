"""An operator finds the cause of a delay in SQL: the costly operator, the first slow view, an error that has ended, a full disk."""

import subprocess

from databases import PostgresDatabase
from deployment import Deployment
from harness import wait_until
from three_members import running_cluster, sql

PERSON = "Xq7person"
# The work grows with the square of the number of rows.
PAIRS = "SELECT count(*) AS n FROM calls a JOIN calls b ON md5(a.id::text || b.id::text) < '0000'"


def create_chain(app):
    app.sql("CREATE TABLE calls (id int PRIMARY KEY)",
            "CREATE MATERIALIZED VIEW copied AS SELECT id FROM calls",
            f"CREATE MATERIALIZED VIEW pairs AS {PAIRS.replace('calls', 'copied')}",
            "CREATE MATERIALIZED VIEW report AS SELECT n + 1 AS n FROM pairs",
            "SELECT * FROM report")


def test_the_times_of_operators_add_up_and_need_the_rights_of_explain():
    with Deployment() as app:
        create_chain(app)
        app.sql("INSERT INTO calls SELECT generate_series(1, 400)", "SELECT * FROM report")
        app.expect("SELECT view, kind LIKE '%Join%' FROM daybook.view_operators ORDER BY cpu_seconds DESC NULLS LAST LIMIT 1", [("pairs", True)])

        # The view also works between these queries.
        total = "SELECT cpu_seconds FROM daybook.views WHERE name = 'pairs'"
        parts = "SELECT sum(cpu_seconds) FROM daybook.view_operators WHERE view = 'pairs'"
        before, summed, after = (app.sql(query)[0][0] for query in (total, parts, total))
        assert 0 < before - 1e-4 <= summed <= after + 1e-4, (before, summed, after)
        assert app.metric("daybook_view_cpu_microseconds_total") >= before * 1e6 - 1
        app.expect("SELECT cpu_seconds > 0 FROM daybook.tables", [(True,)])

        app.create_user("ann")
        listed = "SELECT DISTINCT view FROM daybook.view_operators"
        measured = "SELECT name, cpu_seconds > 0 FROM daybook.views"
        app.sql("GRANT SELECT ON pairs TO ann")
        app.expect(measured, [("pairs", True)], user="ann")
        app.expect(listed, [], user="ann")
        app.sql("GRANT SELECT ON copied, calls TO ann")
        app.expect(listed, [("calls",), ("copied",), ("pairs",)], user="ann")

        app.sql("ALTER MATERIALIZED VIEW pairs ENABLE ROW LEVEL SECURITY")
        app.expect(measured, [("copied", True), ("pairs", None)], user="ann")
        app.expect(listed, [("calls",), ("copied",)], user="ann")


def test_a_time_out_and_the_list_of_stuck_things_name_the_first_slow_view():
    with Deployment() as app:
        create_chain(app)
        app.sql("CREATE SINK reports FROM report INTO TOPIC (topic = 'reports')", "WAIT FOR SINK reports")
        app.create_user("ann")
        app.sql("GRANT SELECT ON report TO ann", "INSERT INTO calls SELECT generate_series(1, 100000)", "SELECT count(*) FROM copied")

        app.wait_for_rows("SELECT kind, name FROM daybook.stuck", [("slow_reader", "pairs")])
        app.expect("SELECT name FROM daybook.views WHERE lag_seconds >= 10", [("pairs",), ("report",)])
        assert "view_operators" in app.sql("SELECT command FROM daybook.stuck")[0][0]

        waits = [("SET daybook.wait_ms = 500", "SELECT * FROM report"), ("SET statement_timeout = 500", "SELECT * FROM report"),
                 ("WAIT FOR SINK reports TIMEOUT 500",)]
        for statements in waits:
            error = app.refusal(*statements)
            detail = error.diag.message_detail
            assert error.sqlstate == "57014" and 'first slow input: view "pairs"' in detail and "Join" in detail, (statements, error)
        assert 'because view "pairs"' in app.refusal(*waits[0]).diag.message_primary

        assert "pairs" not in str(app.refusal(*waits[0], user="ann"))
        app.sql("GRANT SELECT ON pairs TO ann")
        error = str(app.refusal(*waits[0], user="ann"))
        assert "pairs" in error and "Join" not in error, error


def refuse_writes(database):
    """The error is a temporary one, and quotes the row."""
    database.sql("CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not %', NEW.name USING ERRCODE = '55P03'; END $$",
                 "CREATE TRIGGER refuse BEFORE INSERT ON people FOR EACH ROW EXECUTE FUNCTION refuse()",
                 "ALTER TABLE people ENABLE ALWAYS TRIGGER refuse")


def test_a_sink_keeps_the_code_of_its_error_but_no_value():
    with Deployment() as app:
        app.sql("CREATE TABLE people (name text PRIMARY KEY)",
                f"CREATE SINK mirror FROM people INTO POSTGRES (connection = '{app.replica.url}', table = 'people', allow_triggers = 'true')",
                "WAIT FOR SINK mirror")
        refuse_writes(app.replica)
        app.sql(f"INSERT INTO people VALUES ('{PERSON}')")
        # The sink also connects again because of the new trigger.
        errors = "SELECT kind, name, code, has_ended FROM daybook.recent_errors WHERE code IS NOT NULL"
        app.wait_for_rows(errors, [("sink", "mirror", "SQLSTATE 55P03", False)])
        app.wait_for_rows(f"SELECT last_error LIKE '%{PERSON}%' FROM daybook.sinks", [(True,)])

        app.replica.sql("DROP TRIGGER refuse ON people")
        app.sql("WAIT FOR SINK mirror")
        app.restart()
        app.wait_for_rows(errors, [("sink", "mirror", "SQLSTATE 55P03", True)])
        assert PERSON not in str(app.sql("SELECT * FROM daybook.recent_errors"))
        assert "55P03" in app.log.read_text() and PERSON not in app.log.read_text()

        app.create_user("ann")
        app.expect("SELECT * FROM daybook.recent_errors", [], user="ann")
        app.sql("GRANT DESCRIBE ON SINK mirror TO ann")
        app.expect("SELECT DISTINCT name, code, message FROM daybook.recent_errors", [("mirror", None, None)], user="ann")


def test_a_view_and_a_source_keep_their_errors():
    with Deployment() as app:
        app.upstream.sql("CREATE TABLE people (name text PRIMARY KEY)")
        app.capture()
        app.sql("CREATE MATERIALIZED VIEW numbers AS SELECT name::int AS n FROM people")
        app.migrate(f"INSERT INTO people VALUES ('{PERSON}')")
        of_view = "SELECT name, code, has_ended FROM daybook.recent_errors WHERE kind = 'view'"
        app.wait_for_rows(of_view, [("numbers", "SQLSTATE 22P02", False)])
        app.migrate("DELETE FROM people")
        app.wait_for_rows(of_view, [("numbers", "SQLSTATE 22P02", True)])

        app.upstream.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE database = current_database()")
        app.wait_for_rows("SELECT name, bool_and(has_ended) FROM daybook.recent_errors WHERE kind = 'source' GROUP BY 1", [("app", True)])
        assert PERSON not in str(app.sql("SELECT * FROM daybook.recent_errors"))


def test_each_member_shows_the_errors_of_sinks_and_sources():
    database = PostgresDatabase("errors")
    try:
        with running_cluster() as cluster:
            first = cluster.members[0]
            database.sql("CREATE TABLE captured (id int PRIMARY KEY)")
            options = f"connection = '{database.url}', exclude_tables = 'public.people, public.daybook_sinks'"
            sql(first, f"CREATE SOURCE app FROM POSTGRES ({options}) FOR ALL TABLES")
            sql(first, "WAIT FOR SOURCE app")
            sql(first, "CREATE TABLE people (name text PRIMARY KEY)")
            sql(first, f"CREATE SINK mirror FROM people INTO POSTGRES (connection = '{database.url}', table = 'people', allow_triggers = 'true')")
            sql(first, "WAIT FOR SINK mirror")

            refuse_writes(database)
            sql(first, "INSERT INTO people VALUES ('ann')")
            database.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE database = current_database()")
            for member in cluster.members:
                listed = "SELECT DISTINCT name FROM daybook.recent_errors ORDER BY 1"
                wait_until(f"both errors on {member}", lambda: sql(member, listed) == [("app",), ("mirror",)])
    finally:
        database.drop()


def test_the_parts_of_the_disk_add_up_to_the_data_directory():
    with Deployment() as app:
        app.sql("CREATE TABLE notes (id int PRIMARY KEY, note text)", "CREATE INDEX by_note ON notes (note)",
                "CREATE MATERIALIZED VIEW copied AS SELECT * FROM notes",
                "INSERT INTO notes SELECT i, md5(i::text) FROM generate_series(1, 20000) i", "SELECT count(*) FROM copied")
        # An orderly stop writes the records to their files.
        app.stop()
        app.start()
        expected = {("wal", "shard-0"), ("index_store", "shard-0"), ("table", "notes"), ("index", "by_note"), ("view", "copied")}
        large = "SELECT kind, name FROM daybook.disk_usage WHERE bytes > 100000 OR kind = 'index_store'"
        wait_until(lambda: f"{expected} in {app.sql(large)}", lambda: expected <= set(app.sql(large)))
        app.expect("SELECT count(*) FROM daybook.disk_usage WHERE kind = 'topic' AND name = 'notes'", [(1,)])

        def adds_up():
            measured = subprocess.run(["du", "-sk", app.data], capture_output=True, text=True, check=False).stdout.split()[0]
            [(listed,)] = app.sql("SELECT sum(bytes) FROM daybook.disk_usage")
            # The directories that only contain the parts belong to none of them.
            return 0 <= int(measured) * 1024 - listed <= 65536

        wait_until("the sum that du reports", adds_up)
        app.create_user("ann")
        app.expect("SELECT * FROM daybook.disk_usage", [], user="ann")
