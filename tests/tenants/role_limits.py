"""The limits of roles: how they are set and shown, and that each of them holds in every protocol."""

import contextlib
import http.client

import psycopg
from application import Application, authorization, refusal
from harness import wait_until

ENDLESS = "SELECT sum(a % b) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b"
CONFIGS = "SELECT rolname, rolconnlimit, rolconfig FROM pg_roles WHERE rolconfig IS NOT NULL ORDER BY 1"
# A subscription with this condition needs a temporary view.
FOLLOWS_CLOCK = " WHERE to_timestamp(n) < now()"


def test_the_user_decides_before_its_largest_role_and_the_defaults():
    with Application({"sql.statements_per_user_max": 7}) as app:
        def limit(user, name="daybook.subscriptions_max"):
            return dict(app.post(user, "SELECT name, value FROM daybook.limits"))[name]

        ann = app.create_user("ann")
        eve = app.token("eve")
        app.sql("CREATE ROLE customers ROLE ann", "CREATE ROLE premium", "CREATE ROLE staff")
        assert [limit(user) for user in (eve, ann, "admin")] == ["50", "500", None]
        assert limit(eve, "daybook.statements_max") == "7"

        app.sql("ALTER ROLE staff SET daybook.end_user = off")
        assert limit(app.token("sam", ["staff"])) == "500"
        app.sql("ALTER ROLE customers SET daybook.subscriptions_max = 3", "ALTER ROLE premium SET daybook.subscriptions_max TO 900")
        assert [limit(eve), limit(ann)] == ["3", "3"]
        app.sql("GRANT premium TO customers", "ALTER USER ann SET daybook.subscriptions_max = 1")
        assert [limit(eve), limit(ann)] == ["900", "1"]
        app.sql("ALTER USER ann RESET ALL", "ALTER ROLE premium RESET daybook.subscriptions_max")
        assert [limit(eve), limit(ann)] == ["3", "3"]
        app.sql("DROP ROLE customers", "CREATE ROLE customers")
        assert limit(eve) == "50"

        assert refusal(app.sql, "ALTER ROLE staff SET search_path = a").sqlstate == "0A000"
        assert refusal(app.sql, "ALTER ROLE staff SET statement_timeout = '1MB'").sqlstate == "22023"
        assert refusal(app.sql, "ALTER ROLE unknown_role RESET ALL").sqlstate == "42704"


def test_limits_survive_a_restart_and_a_dump():
    expected = [("Shop", 4, ["daybook.end_user=off", "statement_timeout=-1", "daybook.memory_bytes_max=2GB"])]
    with Application() as app, Application() as copy:
        app.sql('CREATE ROLE "Shop" CONNECTION LIMIT 4')
        for setting in ["daybook.end_user = off", "statement_timeout = 0", "daybook.memory_bytes_max = '2048MiB'"]:
            app.sql(f'ALTER ROLE "Shop" SET {setting}')
        app.stop()
        app.start()
        assert app.sql(CONFIGS) == expected
        assert app.sql(CONFIGS, user=app.token("eve")) == []

        copy.run("sql", input=app.run("dump").stdout)
        assert copy.sql(CONFIGS) == expected


def test_a_user_cannot_raise_its_time_limit():
    with Application() as app:
        ann = app.create_user("ann")
        with app.connect(ann, options="-c statement_timeout=1h") as session:
            app.sql("CREATE ROLE patient ROLE ann", "ALTER ROLE patient SET statement_timeout = 0", "ALTER USER ann SET statement_timeout = '1s'")
            for attempt in ["SET statement_timeout = 0", "SELECT set_config('statement_timeout', '1h', false)", "RESET ALL", "SET ROLE patient"]:
                session.execute(attempt)
                assert session.execute("SHOW statement_timeout").fetchone() == ("1000",)
            assert refusal(session.execute, ENDLESS).sqlstate == "57014"

        for attempt in ["ALTER USER ann RESET ALL", "ALTER USER CURRENT_USER CONNECTION LIMIT -1", "ALTER ROLE patient RESET ALL"]:
            assert refusal(app.sql, attempt, user=ann).sqlstate == "42501"

        app.sql("ALTER USER ann SET statement_timeout = 200", "CREATE TABLE sums (n numeric(30))", "GRANT INSERT ON sums TO ann")
        for statement in [ENDLESS, f"INSERT INTO sums {ENDLESS}", f"EXPLAIN ANALYZE {ENDLESS}", f"PREPARE p(int) AS SELECT $1; EXECUTE p(({ENDLESS}))"]:
            assert refusal(app.post, ann, statement).sqlstate == "57014", statement

        call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "query", "arguments": {"sql": ENDLESS}}}
        answer = app.http("POST", "/mcp", ann, {"Accept": "application/json, text/event-stream"}, json=call)
        assert "statement timeout" in answer.text, answer.text


def test_limits_hold_on_the_member_that_answers_a_forwarded_query():
    cluster = {"cluster.secret": "secret-of-this-test", "cluster.election_timeout_ms": 5000}
    with Application(cluster | {"node.labels": "reports"}) as first:
        first.sql("CREATE ROLE customers", "CREATE TABLE sizes (n int PRIMARY KEY)", "INSERT INTO sizes VALUES (5000000)")
        first.sql("CREATE MATERIALIZED VIEW largest WITH (members = 'reports') AS SELECT max(n) AS n FROM sizes", "GRANT SELECT ON largest TO customers")

        with Application(cluster | {"cluster.join": first.addresses["cluster"], "node.role": "serving"}, first.issuer) as second:
            eve = second.token("eve")
            query = "SELECT length(repeat('x', n)) FROM largest"
            assert second.sql(query, user=eve) == [(5000000,)]
            assert "forward" in str(second.sql(f"EXPLAIN {query}")).lower()

            first.sql("ALTER ROLE customers SET daybook.memory_bytes_max = '4MB'")
            assert refusal(second.sql, "SET ROLE customers", query, user=eve).sqlstate == "53200"


def test_sizes_and_counts_are_limited_for_each_member():
    with Application() as app, contextlib.ExitStack() as kept:
        app.sql("CREATE ROLE customers")
        eve = app.token("eve")
        session = kept.enter_context(app.connect(eve))
        long_text = "x" * 70_000
        assert refusal(session.execute, "SELECT length(%s::text)", [long_text]).sqlstate == "54000"
        assert refusal(session.execute, f"SELECT '{long_text}'").sqlstate == "54000"
        assert refusal(app.post, eve, "SELECT length($1::text)", long_text).sqlstate == "54000"
        assert refusal(app.post, eve, "SELECT length($1::text)", long_text * 20).status == 413
        assert refusal(session.execute, "CREATE TEMPORARY TABLE t AS SELECT 1 AS n").sqlstate == "53400"
        app.sql("ALTER ROLE customers SET daybook.parameter_bytes_max = '1MB'")
        assert app.post(eve, "SELECT length($1::text)", long_text) == [["70000"]]

        app.sql("ALTER ROLE customers SET daybook.subscriptions_max = 1")
        pages = [kept.enter_context(app.page(user, "SELECT 1")) for user in (eve, eve, app.token("ann"))]
        assert [[error["sqlstate"] for error in page.errors] for page in pages] == [[], ["53400"], []]

        app.sql("ALTER ROLE customers SET daybook.statements_per_minute = 1")
        bob = app.token("bob")
        assert app.post(bob, "SELECT $1::int", 1) == [["1"]]
        assert refusal(app.post, bob, "SELECT 1").status == 429
        assert refusal(app.sql, "SELECT 1", user=bob).sqlstate == "53400"

        app.sql("ALTER ROLE customers CONNECTION LIMIT 1")
        assert "whose limit is 1" in str(refusal(app.connect, eve))
        for status in [200, 429]:
            connection = kept.enter_context(contextlib.closing(http.client.HTTPConnection(app.addresses["http"])))
            connection.request("GET", "/session", headers={"Authorization": authorization(app.token("kim"))})
            assert connection.getresponse().status == status


def test_a_subscription_that_becomes_expensive_ends_alone():
    slow = "md5(repeat('x', 2000000) || n)"
    large = "repeat('x', 100000) || n"
    cases = [("statement_timeout = '3s'", slow, "57014"), ("daybook.processor_time_per_minute = '2s'", slow, "53400"), ("daybook.memory_bytes_max = '32MB'", large, "53200")]

    with Application() as app, contextlib.ExitStack() as kept:
        app.sql("CREATE TABLE numbers (n int PRIMARY KEY)", "INSERT INTO numbers VALUES (0)", "GRANT SELECT ON numbers TO PUBLIC", "SELECT count(*) FROM numbers")
        pages = []
        for number, (setting, value, sqlstate) in enumerate(cases):
            app.sql(f"CREATE ROLE r{number}", f"ALTER ROLE r{number} SET {setting}")
            user = app.token(f"user{number}", [f"r{number}"])
            for condition in ["", FOLLOWS_CLOCK]:
                page = kept.enter_context(app.page(user, f"SELECT {value} AS value FROM numbers{condition}"))
                assert not page.errors, page.errors
                pages.append((page, sqlstate))
        cheap = kept.enter_context(app.page(user, "SELECT n FROM numbers WHERE n = 7"))

        app.sql("INSERT INTO numbers SELECT generate_series(1, 5000)")
        for page, sqlstate in pages:
            errors = page.wait("an error", lambda page=page: page.errors)
            assert errors[0]["sqlstate"] == sqlstate, errors
        cheap.wait_for_rows({"n": 7})


def test_prepared_statements_count_as_memory_until_they_are_closed():
    with Application() as app:
        app.sql("CREATE ROLE customers", "ALTER ROLE customers SET daybook.memory_bytes_max = '4MB'")
        eve = app.token("eve")
        statements = [f"PREPARE p{number} AS SELECT '{'x' * 60_000}'" for number in range(100)]
        assert refusal(app.sql, *statements, user=eve).sqlstate == "53200"

        def has_memory():
            with contextlib.suppress(psycopg.errors.OutOfMemory):
                return app.sql(*statements[:5], user=eve)

        wait_until("the memory of the closed session", has_memory)


def test_a_large_constant_is_not_copied_for_all_rows_at_once():
    query = "SELECT n FROM numbers WHERE octet_length($1::text || n) = 60001"
    with Application() as app:
        app.sql("CREATE TABLE numbers (n int PRIMARY KEY)", "INSERT INTO numbers SELECT generate_series(9, 4000)", "GRANT SELECT ON numbers TO PUBLIC", "SELECT count(*) FROM numbers")
        eve = app.token("eve")
        assert app.post(eve, query, "x" * 60_000) == [["9"]]
        for text in [query, f"{query} GROUP BY n"]:
            with app.page(eve, text, "x" * 60_000) as page:
                page.wait_for_rows({"n": 9})
