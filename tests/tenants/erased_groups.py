"""A view stores the group of each failing row. That group can name a person, so an erasure must remove it too."""

from application import Application, refusal
from harness.files import files_with

PERSON = "Zq7xVw3K"


def test_an_erasure_removes_the_group_of_a_failing_row():
    with Application() as app:
        app.sql(
            "CREATE TABLE lines (id int PRIMARY KEY, customer text, quantity int)",
            "CREATE MATERIALIZED VIEW prices AS SELECT customer, sum(8 / quantity) AS price FROM lines GROUP BY customer",
            "CREATE MATERIALIZED VIEW doubled AS SELECT customer, 2 * price AS price FROM prices",
            f"INSERT INTO lines VALUES (1, 'ann', 2), (2, '{PERSON}', 0)",
        )
        assert refusal(app.sql, "SELECT * FROM doubled").sqlstate == "58000"
        app.stop()
        assert any("doubled" in name for name in files_with_person(app)), files_with_person(app)

        app.start()
        app.run("erase", "--topic", "lines", "--key", "2", "--wait")
        assert app.sql("SELECT * FROM doubled") == [("ann", 8)]
        app.stop()
        assert not files_with_person(app), files_with_person(app)


def files_with_person(app):
    return files_with(PERSON, app.directory / "data")
