"""A row over which a view fails affects only the reads that need its group or key."""

import psycopg
from application import Application, refusal
from harness import wait_until

FAILING = "58000"
OWN = "customer = current_user"
TOTALS = "SELECT customer, sum(cents / quantity) AS total FROM lines GROUP BY customer"
PRICES = "SELECT id, customer, cents, cents / quantity AS price FROM lines"
BREAK = "UPDATE lines SET quantity = 0 WHERE id = 4"
CORRECT = "UPDATE lines SET quantity = 1 WHERE quantity = 0"

# In these views, the failing line of Eve cannot change a row of Ann.
SEPARATE = [
    PRICES,
    "SELECT customer, id FROM lines WHERE cents / quantity > 5",
    "SELECT lower(customer) AS customer, cents / quantity AS price, count(*) FROM lines GROUP BY 1, 2",
    "SELECT customer, day, sum(cents / quantity) FROM lines GROUP BY ROLLUP (customer, day)",
    "SELECT customer, array_agg(cents / quantity ORDER BY id) FROM lines GROUP BY customer",
    "SELECT customer, sum(9.9e35::numeric(38, 2)) FILTER (WHERE id = 3 OR quantity = 0) FROM lines GROUP BY customer",
    "SELECT p.name AS customer, sum(cents / quantity) FROM lines JOIN people p ON p.name = customer GROUP BY 1",
    "SELECT p.name AS customer, id FROM people p LEFT JOIN lines ON p.name = customer AND p.age / quantity > 1",
    "SELECT name AS customer, total FROM people LEFT JOIN totals ON name = customer",
    "SELECT name AS customer FROM people WHERE NOT EXISTS (SELECT FROM totals WHERE name = customer AND total > 50)",
    "SELECT DISTINCT ON (customer) customer, id FROM lines ORDER BY customer, cents / quantity DESC",
    "SELECT customer, sum(cents / quantity) OVER (PARTITION BY customer ORDER BY id) FROM lines",
    "SELECT unnest(ARRAY[total, 1]) AS n, customer FROM totals UNION ALL SELECT age, name FROM people",
]
# In these it can.
CONNECTED = [
    "SELECT customer FROM totals ORDER BY total DESC LIMIT 1",
    "SELECT customer, rank() OVER (ORDER BY total) FROM totals",
    "SELECT customer, total / (SELECT sum(total) FROM totals) AS share FROM totals",
    "SELECT name AS customer FROM people WHERE age NOT IN (SELECT cents / quantity FROM lines)",
    "SELECT coalesce(customer, 'ann') AS customer FROM people LEFT JOIN totals ON name = customer AND total > 50",
    """WITH RECURSIVE r(customer, total) AS (SELECT * FROM totals UNION SELECT 'ann', total FROM r) SELECT * FROM r""",
]


def test_each_operator_fails_only_the_rows_that_can_differ():
    with Application() as app, app.connect() as admin:
        create_shop(app)
        views = {f"view_{number}": query for number, query in enumerate(SEPARATE + CONNECTED)}
        app.sql(*(f"CREATE MATERIALIZED VIEW {name} AS {query}" for name, query in views.items()))
        before = {name: read(admin, f"SELECT * FROM {name} WHERE customer = 'ann'") for name in views}

        app.sql(BREAK)
        for name, query in views.items():
            expected = before[name] if query in SEPARATE else FAILING
            assert read(admin, f"SELECT * FROM {name} WHERE customer = 'ann'") == expected, query
            assert read(admin, f"SELECT * FROM {name} WHERE customer = 'eve'") == FAILING, query
            assert read(admin, f"SELECT count(*) FROM {name}") == FAILING, query

        app.sql(CORRECT)
        for name, query in views.items():
            assert read(admin, f"SELECT * FROM {name}") == read(admin, query) != FAILING, query


def test_each_form_of_policy_keeps_the_other_tenants_reading():
    team = "customer IN (SELECT name FROM people WHERE name = current_user)"
    policies = [OWN, "upper(customer) = upper(current_user)", team, f"customer = 'all' OR {team}", team.replace(" IN ", " = ")]
    daily = "SELECT day, customer, sum(cents / quantity) AS total FROM lines GROUP BY day, customer"
    with Application() as app:
        create_shop(app)
        ann = app.token("ann")
        eve = app.token("eve")
        for number, policy in enumerate(policies):
            create_view(app, f"daily_{number}", daily, policy)
            query = f"SELECT total FROM daily_{number}"
            with app.page(ann, query) as of_ann, app.page(eve, query) as of_eve:
                app.sql(BREAK, f"UPDATE lines SET cents = {number} WHERE id = 1")
                of_ann.wait_for_rows({"total": number}, {"total": 20})
                assert "reset" not in dict(of_ann.events), policy
                assert sorted(app.sql(query, user=ann)) == [(number,), (20,)], policy

                expect_temporary_error(of_eve, FAILING)
                assert sorted(row["total"] for row in of_eve.rows) == [30, 7777], "a page never shows a partial result"
                assert refusal(app.post, eve, query).sqlstate == FAILING, policy
                assert app.post(eve, f"{query} WHERE day = $1", 1) == [["30"]], policy

            with app.page(ann, query) as opened_later:
                opened_later.wait_for_rows({"total": number}, {"total": 20})
            app.sql(CORRECT)


def test_keys_indexes_and_the_past_after_a_restart():
    with Application() as app:
        create_shop(app)
        app.sql(
            "CREATE INDEX ON totals (total)",
            "CREATE MATERIALIZED VIEW doubled AS SELECT 2 * total AS total, customer FROM totals",
            "CREATE MATERIALIZED VIEW of_ann AS SELECT sum(total) FROM totals WHERE customer = 'ann'",
        )
        [(lsn,)] = app.sql(BREAK, "SELECT * FROM of_ann", "SHOW daybook.lsn")
        app.stop()
        app.start()

        def check(ending):
            assert app.sql(f"SELECT total FROM doubled WHERE customer < 'b' {ending}") == [(60,)]
            assert app.sql(f"SELECT * FROM of_ann {ending}") == [(30,)]
            assert app.sql(f"SELECT total FROM people JOIN totals ON name = customer WHERE age = 30 {ending}") == [(30,)]
            for needs_eve in (
                "doubled WHERE customer = 'eve'",
                "totals WHERE total = 30",
                "totals WHERE customer = 'ann' OR total > 100",
                "totals ORDER BY total LIMIT 1",
                "people LEFT JOIN totals ON name = customer WHERE customer IS NULL",
                "totals WHERE customer = 'ann' AND total = (SELECT max(total) FROM totals)",
            ):
                assert refusal(app.sql, f"SELECT total FROM {needs_eve} {ending}").sqlstate == FAILING

        check("")
        assert app.sql(CORRECT, "SELECT sum(total) FROM doubled") == [(15674,)]
        check(f"AS OF LSN {lsn}")


def test_many_failing_rows_of_one_tenant_stay_with_that_tenant():
    with Application() as app:
        create_shop(app)
        create_view(app, "prices", PRICES)
        ann = app.token("ann")
        with app.page(ann, "SELECT price FROM prices WHERE id = 1") as page:
            for count in (300, 1100):
                app.sql(f"INSERT INTO lines SELECT 10 + n, 'eve', 1, n, 0 FROM generate_series(1, {count}) n")
                assert app.sql("SELECT count(*) FROM prices", user=ann) == [(2,)]
                assert refusal(app.sql, f"SELECT * FROM prices WHERE id = {count}").sqlstate == FAILING
                assert app.sql("DELETE FROM lines WHERE id > 10", "SELECT count(*) FROM prices") == [(4,)]

            app.sql("UPDATE lines SET cents = 11 WHERE id = 1")
            page.wait_for_rows({"price": 11})


def test_a_tenant_learns_no_value_of_a_hidden_failing_row():
    with Application() as app:
        create_shop(app)
        # This policy reads the value that fails, so it cannot exclude the row.
        create_view(app, "cheap", PRICES, "price = 10")
        app.sql(BREAK)
        ann = app.token("ann")

        for guess in (7777, 1):
            query = f"SELECT id FROM cheap WHERE cents = {guess}"
            error = refusal(app.post, ann, query)
            assert error.sqlstate == FAILING and "7777" not in str(error)
            with app.page(ann, query) as page:
                assert "7777" not in str(expect_temporary_error(page, FAILING))

        reports = "SELECT reason FROM daybook.views UNION ALL SELECT convert_from(value, 'UTF8') FROM daybook.errors"
        assert "7777" in str(app.sql(reports))
        assert set(app.sql(reports, user=ann)) == {(None,)}

        with app.connect(ann) as session:
            notices = []
            session.add_notice_handler(notices.append)
            assert read(session, "SELECT total FROM totals") == [(30,)] and not notices


def test_a_page_continues_from_its_position_after_the_correction():
    with Application() as app:
        create_shop(app)
        for query, sqlstate in (("SELECT * FROM totals", FAILING), (TOTALS, "22012")):
            with app.page("admin", query) as page:
                position = {"from": dict(page.events)["progress"]["position"]}
                app.sql(BREAK)
                expect_temporary_error(page, sqlstate)

            app.sql(CORRECT)
            with app.page("admin", query, **position) as page:
                page.wait_for_rows({"customer": "ann", "total": 30}, {"customer": "eve", "total": 7807})

        with app.page("admin", "SELECT * FROM lines WHERE id = $1", "not a number") as page:
            assert page.errors[0]["status"] == 400


def test_a_sink_writes_no_partial_total():
    with Application() as app:
        create_shop(app)
        app.sql(
            "CREATE MATERIALIZED VIEW published WITH (topic = 'published') AS SELECT * FROM totals",
            "CREATE TABLE written (customer text, total bigint) FROM TOPIC published ENVELOPE APPEND",
        )

        def totals_of_eve():
            return {total for (total,) in app.sql("SELECT total FROM written WHERE customer = 'eve'")}

        wait_until("the first total", totals_of_eve)
        assert app.sql(BREAK, "SELECT total FROM published WHERE customer = 'ann'") == [(30,)]
        app.sql("UPDATE lines SET quantity = 7 WHERE id = 4")
        wait_until("the corrected total", lambda: 1141 in totals_of_eve())
        assert totals_of_eve() == {7807, 1141}


def create_shop(app):
    app.sql(
        "CREATE ROLE customers",
        "CREATE TABLE people (name text PRIMARY KEY, age int)",
        "INSERT INTO people VALUES ('ann', 30), ('eve', 40)",
        "GRANT SELECT ON people TO customers",
        "CREATE TABLE lines (id int PRIMARY KEY, customer text, day int, cents int, quantity int)",
        "INSERT INTO lines VALUES (1, 'ann', 1, 10, 1), (2, 'ann', 2, 20, 1), (3, 'eve', 1, 30, 1), (4, 'eve', 2, 7777, 1)",
    )
    create_view(app, "totals", TOTALS)


def create_view(app, name, query, policy=OWN):
    app.sql(
        f"CREATE MATERIALIZED VIEW {name} AS {query}",
        f"ALTER MATERIALIZED VIEW {name} ENABLE ROW LEVEL SECURITY",
        f"CREATE POLICY own ON {name} USING ({policy})",
        f"GRANT SELECT ON {name} TO customers",
    )


def read(session, query):
    """Returns the sorted rows, or FAILING."""
    try:
        return sorted(session.execute(query), key=str)
    except psycopg.errors.SystemError:
        return FAILING


def expect_temporary_error(page, sqlstate):
    [error] = page.wait("an error", lambda: page.errors)
    assert error["status"] == 503 and error["sqlstate"] == sqlstate, error
    return error
