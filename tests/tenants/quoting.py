"""The planner rewrites some subqueries as text. A value that an end user has chosen must remain a value there."""

from application import Application

VALUES = ["\\') OR true OR ('a' = $$a$$) --", "two '' quotes", "\\' IS NULL OR true OR \\'"]
QUERIES = [
    "SELECT {} IN (SELECT name FROM names)",
    "SELECT {} = ANY (SELECT name FROM names)",
    "SELECT true WHERE ({}, - -1) IN (SELECT name, 1 FROM names)",
    "SELECT EXISTS (SELECT name FROM names WHERE name = {} GROUP BY name)",
    "SELECT a IN (SELECT name FROM names) FROM json_to_record(json_build_object('a', {})) AS r (a text)",
]


def test_quotes_in_constants_and_user_names_stay_in_the_value():
    with Application() as app:
        app.sql(
            "CREATE ROLE customers",
            "CREATE TABLE names (name text PRIMARY KEY)",
            "GRANT SELECT ON names TO customers",
            "ALTER TABLE names ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY own ON names USING ((name, 1) IN (SELECT current_user, 1))",
        )
        for value in VALUES:
            constant = "'" + value.replace("'", "''") + "'"
            app.sql(f"INSERT INTO names VALUES ({constant})")

            assert app.post(app.token(value), "SELECT name FROM names") == [[value]]
            for query in QUERIES:
                assert app.sql(query.format(constant)) == [(True,)], (query, value)
