"""`pg_stat_statements` and the log of slow statements cover all ways in, and reveal no constant and no end user."""

from application import Application, refusal
from harness import wait_until

SUMS = "SELECT calls, rows, errors FROM pg_stat_statements WHERE query LIKE %s"


def test_end_users_are_grouped_and_nothing_identifies_them():
    with Application({"sql.log_min_duration_statement_ms": 0}) as app:
        app.sql("CREATE ROLE customers", "CREATE USER clerk PASSWORD 'confidential'")
        app.post(app.token("subject-ann"), "SELECT 'confidential' AS report -- confidential")
        app.sql("SELECT $$confidential$$ AS report", user=app.token("subject-bob"))
        refusal(app.sql, "SELECT 'confidential'::int AS mistake", user=app.token("subject-bob"))

        report = "SELECT usename, end_users, calls FROM pg_stat_statements WHERE query LIKE '%AS report'"
        assert app.sql(report) == [("customers", True, 2)]
        assert app.sql("SELECT * FROM pg_stat_statements", user=app.token("subject-ann")) == []

        def slow_lines():
            return "".join(line for line in app.log.read_text().splitlines() if "slow statement" in line)

        wait_until("the failed statement is logged", lambda: "AS mistake" in slow_lines())
        assert "22P02" in slow_lines()
        kept = slow_lines() + str(app.sql("SELECT * FROM pg_stat_statements"))
        assert "confidential" not in kept and "subject-" not in kept


def test_each_way_in_is_counted():
    with Application() as app, app.connect() as session:
        def sums(pattern):
            return session.execute(SUMS, [pattern]).fetchall()

        session.execute("CREATE TABLE numbers (n int PRIMARY KEY)")
        with session.cursor().copy("COPY numbers FROM STDIN") as copy:
            copy.write("1\n2\n3\n")
        with session.cursor() as cursor:
            refusal(lambda: write_copy(cursor, "4\tone field too many\n"))
        assert sums("COPY numbers FROM%") == [(2, 3, 1)]
        with session.cursor().copy("COPY numbers TO STDOUT") as copy:
            list(copy)
        assert sums("COPY numbers TO%") == [(1, 3, 0)]

        session.execute("SELECT n FROM numbers WHERE n = 1")
        session.execute("SELECT n FROM numbers WHERE n = %s", [2])
        app.post("admin", "SELECT n FROM numbers WHERE n = $1", 3)
        assert sums("SELECT n FROM numbers%") == [(3, 3, 0)]
        assert sums("SHOW%") == []

        session.execute("SET statement_timeout = 100")
        assert refusal(session.execute, "SELECT sum(g) FROM generate_series(1, 1000000000000) g").sqlstate == "57014"
        session.execute("RESET statement_timeout")
        assert sums("SELECT sum(g)%") == [(1, 0, 1)]
        assert 'daybook_sql_statement_seconds_count{kind="copy"} 3' in app.http("GET", "/metrics").text


def write_copy(cursor, data):
    with cursor.copy("COPY numbers FROM STDIN") as copy:
        copy.write(data)
