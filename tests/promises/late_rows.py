"""SQL refuses a row that its table would omit as late."""

import psycopg
from deployment import Deployment


def insert(*days):
    return "INSERT INTO t VALUES " + ", ".join(f"('2020-01-{day}')" for day in days)


def test_a_late_row_is_refused():
    with Deployment() as app, app.connect() as session, app.connect() as undone:
        def advance(day):
            app.sql(insert(day + 1))
            app.wait_for_rows("SELECT extract(day FROM watermark)::int FROM daybook.watermarks", [(day,)])

        def refusal(action):
            try:
                action()
            except psycopg.errors.CheckViolation as error:
                return str(error)
            raise AssertionError("a late row was accepted")

        def copy():
            with session.cursor().copy("COPY t FROM STDIN") as rows:
                rows.write("2020-01-11\n2020-01-09\n")

        app.sql("CREATE TABLE t (at timestamptz, WATERMARK FOR at AS at - INTERVAL '1 day')")
        advance(10)
        assert "2020-01-09 00:00:00 UTC is before the watermark 2020-01-10" in refusal(lambda: session.execute(insert(11, 9)))
        assert "line 2" in refusal(copy)
        app.sql(insert(10), "INSERT INTO t VALUES (NULL)")

        # These rows become late while their transactions are open.
        session.execute(f"BEGIN; {insert(25)}; {insert(12)}")
        undone.execute(f"BEGIN; {insert(20)}; SAVEPOINT s; {insert(12)}; ROLLBACK TO s")
        advance(20)
        assert "2020-01-12" in refusal(lambda: session.execute("COMMIT"))
        undone.execute("COMMIT")

        app.expect("SELECT extract(day FROM at)::int FROM t", [(11,), (10,), (None,), (21,), (20,)])
        app.expect("SELECT * FROM late_rows(t)", [])
