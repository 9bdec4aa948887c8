"""Functions in JavaScript have the same results in queries, in views and on all members, and harm no other view."""

import datetime
import decimal
import json
import random
import re

from deployment import Deployment, expect_rows
from event_store import ANY, event_store
from harness import ROOT, long_tier, wait_until
from kurrentdbclient import NewEvent
from projects import Project, SignedIn
from three_members import running_cluster, sql

RUNAWAYS = {
    "steps": "for (;;);",
    "memory": "const all = []; for (;;) all.push('a'.repeat(1000) + all.length);",
    "stack": "(function deeper() { deeper() })();",
}
TRAIL = "return { count: state.count + 1, mixed: Math.sin(state.mixed + n) }"


def function(signature, body):
    return f"CREATE OR REPLACE FUNCTION {signature} LANGUAGE javascript AS $$ {body} $$"


def examples(page):
    return re.findall(r"^```sql\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL)


def fold_definitions():
    return [
        "CREATE TABLE moves (id int PRIMARY KEY, player int, n int)",
        function("next_trail(state jsonb, n int) RETURNS jsonb", TRAIL),
        """CREATE AGGREGATE trail(int) (SFUNC = next_trail, STYPE = jsonb, INITCOND = '{"count": 0, "mixed": 0}')""",
        function("digits(n int) RETURNS SETOF int", "return [...`${n}`].map(Number)"),
    ]


FOLDS = {
    "grouped": "SELECT player, trail(n ORDER BY id)::text FROM moves GROUP BY player",
    "running": "SELECT id, (trail(n) OVER (PARTITION BY player ORDER BY id))::text FROM moves",
    "expanded": "SELECT id, digit FROM moves, digits(n) AS digit",
}


def random_change(rng):
    if rng.randrange(4) == 0:
        return f"DELETE FROM moves WHERE id = {rng.randrange(30)}"
    values = f"{rng.randrange(30)}, {rng.randrange(3)}, {rng.randrange(1000)}"
    return f"INSERT INTO moves VALUES ({values}) ON CONFLICT (id) DO UPDATE SET n = excluded.n"


def test_values_stay_exact():
    moment = datetime.datetime(2027, 1, 4, 10, 0, 0, 123456, datetime.UTC)
    cases = [
        ("bigint", "9223372036854775807", "bigint 9223372036854775807", 2**63 - 1),
        ("numeric", "0.10000000000000000001", "string 0.10000000000000000001", decimal.Decimal("0.10000000000000000001")),
        ("timestamptz", "'2027-01-04 10:00:00.123456Z'", "string 2027-01-04T10:00:00.123456Z", moment),
        ("boolean", "true", "boolean true", True),
        ("bytea", r"'\x00ff'", "object 0,255", b"\x00\xff"),
        ("text[]", "ARRAY['a b', NULL]", "object a b,", ["a b", None]),
        ("jsonb", "'[9007199254740993]'", "object 9007199254740993", [9007199254740993]),
        ("integer", "NULL", "object null", None),
    ]
    with Deployment() as app:
        for at, (kind, constant, seen, value) in enumerate(cases):
            app.sql(function(f"seen{at}(x {kind}) RETURNS text", "return `${typeof x} ${x}`"), function(f"same{at}({kind}) RETURNS {kind}", "return $1"))
            rows = app.sql("SET TIME ZONE 'Asia/Kolkata'", f"SELECT seen{at}({constant}), same{at}({constant})")
            assert rows == [(seen, value)], (kind, rows)


def test_the_examples_of_the_reference_run():
    with Deployment() as app:
        app.sql(*examples("reference/sql/javascript.md"))
        app.expect("SELECT initials('Ada Lovelace'), initials(NULL)", [("AL", None)])
        app.expect("SELECT * FROM words('to bee') WITH ORDINALITY", [("to", 2, 1), ("bee", 3, 2)])
        app.sql("CREATE SINK announced FROM announcements INTO TOPIC (topic = 'announced', mode = 'append')")

        steps = [("a", "paid"), ("b", "paid"), ("a", "packed"), ("a", "paid"), ("c", "placed")]
        for minute, (order, step) in enumerate(steps):
            app.sql(f"INSERT INTO steps VALUES ('{order}', '{step}', '2020-01-01 10:0{minute}Z')")
        app.wait_for_rows("SELECT order_id, announcement FROM announcements", [("a", "OrderReady")])
        app.wait_for_rows("SELECT value::jsonb ->> 'order_id' FROM records('announced')", [("a",)])


def test_the_ported_projections_run():
    with event_store() as (app, store):
        events = [("order-1", "paid", 70), ("order-2", "paid", 20), ("order-1", "paid", 50), ("order-1", "shipped", 0), ("order-1", "paid", 1)]
        for stream, kind, amount in events:
            store.append_to_stream(stream, events=[NewEvent(kind, json.dumps({"amount": amount, "customer": "ann"}).encode())], **ANY)

        app.sql(*(example for example in examples("guides/move-from-kurrentdb.md") if "AGGREGATE" in example or "order_state" in example))
        app.expect("SELECT stream, state ->> 'total', state ->> 'shipped' FROM order_states", [("order-1", "121", "true"), ("order-2", "20", None)])
        app.expect("SELECT customer, latest FROM latest_payments", [("ann", [20, 50, 1])])

        store.append_to_stream("order-2", events=[NewEvent("paid", b'{"amount": 90}')], **ANY)
        app.sql("WAIT FOR SINK large_orders")
        emitted = [(event.type, json.loads(event.data)["amount"], json.loads(event.metadata)["cause"]["key"]) for event in store.get_stream("large-orders")]
        assert emitted == [("BecameLarge", 50, "order-1"), ("BecameLarge", 90, "order-2")], emitted


def test_views_equal_their_queries():
    rng = random.Random(1)
    with Deployment() as app:
        app.sql(*fold_definitions(), *(f"CREATE MATERIALIZED VIEW {name} AS {query}" for name, query in FOLDS.items()))
        for number in range(4):
            app.sql(*(random_change(rng) for _ in range(15)))
            if number == 1:
                app.sql("ALTER FUNCTION digits RENAME TO figures", "ALTER FUNCTION next_trail RENAME TO longer_trail")
                app.restart()
            for name, query in FOLDS.items():
                app.expect(f"SELECT * FROM {name}", app.sql(query.replace("digits", "figures") if number else query))


def test_an_exception_makes_a_failing_row():
    with Deployment() as app:
        app.sql("CREATE TABLE numbers (n int PRIMARY KEY)", function("checked(n int) RETURNS int", "\nif (n < 0) throw new Error('negative');\nreturn n"))
        app.sql("CREATE MATERIALIZED VIEW v AS SELECT checked(n) FROM numbers", "INSERT INTO numbers VALUES (1), (-1)")
        assert app.refusal("SELECT checked(-1)").sqlstate == "38000"
        assert "negative, in line 2: if (n < 0)" in str(app.refusal("SELECT * FROM v"))

        app.sql("DELETE FROM numbers WHERE n < 0")
        app.expect("SELECT * FROM v", [(1,)])
        assert app.refusal(function("broken() RETURNS int", "return (")).sqlstate == "42P13"
        assert "built-in" in str(app.refusal(function("events(topic text) RETURNS SETOF int", "return []")))


def test_a_runaway_function_stops_only_its_view():
    with Deployment() as app:
        app.sql("CREATE TABLE numbers (n int PRIMARY KEY)", function("counter(n int) RETURNS int", "var count = (count ?? 0) + 1; return count"))
        app.sql("CREATE MATERIALIZED VIEW healthy AS SELECT n, counter(n) FROM numbers")
        for limit, code in RUNAWAYS.items():
            app.sql(function(f"use_{limit}(state int, n int) RETURNS int", f"try {{ if (n == 13) {{ {code} }} }} catch {{}} return n"))
            app.sql(f"CREATE MATERIALIZED VIEW {limit} AS SELECT use_{limit}(0, n) FROM numbers")
        app.sql("CREATE AGGREGATE fold_stack(int) (SFUNC = use_stack, STYPE = int, INITCOND = '0')")
        app.sql("CREATE MATERIALIZED VIEW folded AS SELECT fold_stack(n ORDER BY n) FROM numbers", "INSERT INTO numbers VALUES (1), (13)")

        app.wait_for_rows("SELECT name FROM daybook.views WHERE state = 'stalled'", [(name,) for name in [*RUNAWAYS, "folded"]])
        for name, reason in app.sql("SELECT name, reason FROM daybook.views WHERE state = 'stalled'"):
            assert re.search(rf"'13'\) has reached the limit of .*{name.replace('folded', 'stack')}", reason), reason
        assert app.refusal("SELECT use_stack(0, 13)").sqlstate == "53400"
        app.sql("INSERT INTO numbers VALUES (2)")
        app.expect("SELECT * FROM healthy", [(1, 1), (2, 1), (13, 1)])

        app.sql(function("use_steps(state int, n int) RETURNS int", "return -n"))
        app.wait_for_rows("SELECT name FROM daybook.views WHERE name = 'steps' AND state = 'stalled'", [])
        app.wait_for_rows("SELECT * FROM steps", [(-1,), (-2,), (-13,)])

        app.sql(function("global_counter() RETURNS int", "return (globalThis.count = (globalThis.count ?? 0) + 1)"))
        assert app.refusal("SELECT global_counter()").sqlstate == "38000"


def test_the_language_needs_a_right():
    create = function("one() RETURNS int", "return 1").replace(" OR REPLACE", "")
    with Deployment() as app:
        app.create_user("ann")
        app.sql("GRANT CREATE ON SCHEMA public TO ann")
        assert "language javascript" in str(app.refusal(create, user="ann"))
        app.sql("GRANT USAGE ON LANGUAGE javascript TO ann")
        assert app.sql(create, "SELECT one()", user="ann") == [(1,)]
        app.sql("REVOKE USAGE ON LANGUAGE javascript FROM ann")
        assert app.refusal(create.replace("one", "two"), user="ann").sqlstate == "42501"


def test_a_project_includes_a_bundle():
    with SignedIn() as app:
        project = Project(app, 'CREATE FUNCTION greet(name text) RETURNS text LANGUAGE javascript AS $js$\n  #include "dist/all.js"\n  return hello(name);\n$js$')
        project.write("dist/all.js", "const hello = (NAME) => `Hello, ${NAME}`; // $$")
        project.apply()
        app.expect("SELECT greet('Ann')", [("Hello, Ann",)])

        project.edit("Hello", "Welcome", "dist/all.js")
        assert project.apply() == ["replace function greet()"]
        project.edit("$$", "$js$", "dist/all.js")
        assert "use another quote" in project.refusal()


@long_tier
def test_three_members_have_equal_states():
    rng = random.Random(2)
    with running_cluster() as cluster:
        first, _, last = cluster.members
        for statement in [*fold_definitions(), *(f"CREATE MATERIALIZED VIEW {name} AS {query}" for name, query in FOLDS.items())]:
            sql(first, statement)
        for _ in range(100):
            sql(first, random_change(rng))

        expected = {name: sql(first, query) for name, query in FOLDS.items()}
        last.restart()
        for member in cluster.members:
            wait_until("the views", lambda: sql(member, "SELECT count(*) FROM daybook.views WHERE state = 'live'") == [(len(FOLDS),)])
            for name, rows in expected.items():
                expect_rows(f"{name} on {member}", sql(member, f"SELECT * FROM {name}"), rows)


def test_the_errors_of_folds_show_no_internal_names():
    calls = {
        "grouped": "total(n ORDER BY n) FILTER (WHERE name = 'a') FROM amounts GROUP BY name",
        "running": "total(n) OVER (PARTITION BY name ORDER BY n) FROM amounts",
        "built_in": "1 / (count(*) FILTER (WHERE name = 'a') - 1) AS share FROM amounts GROUP BY name",
    }
    with Deployment() as app:
        app.sql("CREATE TABLE amounts (name text, n int)", "INSERT INTO amounts VALUES ('a', 3)")
        app.sql(function("next_total(state int, n int) RETURNS int", "throw new Error('no')"), "CREATE AGGREGATE total(int) (SFUNC = next_total, STYPE = int)")
        for view, call in calls.items():
            message = str(app.refusal(f"CREATE MATERIALIZED VIEW {view} AS SELECT name, {call}", f"SELECT * FROM {view}"))
            assert '"name":"a"' in message and not re.search("daybook_|Utf8|Int64|__", message), message
