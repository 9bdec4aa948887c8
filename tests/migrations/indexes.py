"""The indexes and comments of a captured table stay with their columns."""

from deployment import ADMINISTRATOR, Deployment

INDEXES = "SELECT name, columns, ready, error FROM daybook.indexes"


def capture_users(app):
    app.upstream.sql("CREATE TABLE users (id int PRIMARY KEY, mail text, city text)",
                     "INSERT INTO users SELECT n, 'M' || n, 'C' || n FROM generate_series(1, 100) n")
    app.capture()
    app.sql("CREATE INDEX by_mail ON users (mail)", "CREATE INDEX folded ON users (lower(mail))", "COMMENT ON COLUMN users.mail IS 'Verified'")
    app.wait_for_rows(INDEXES, [("by_mail", "mail", True, None), ("folded", "lower(mail)", True, None)])


def expect_search(app, condition, rows, uses_index):
    query = f"SELECT id FROM users WHERE {condition}"
    app.expect(query, rows)
    plan = str(app.sql(f"EXPLAIN {query}"))
    assert ("Index scan" in plan) == uses_index, plan


def test_indexes_follow_two_columns_that_exchange_their_names():
    with Deployment() as app:
        capture_users(app)
        app.migrate("ALTER TABLE users RENAME mail TO x; ALTER TABLE users RENAME city TO mail; ALTER TABLE users RENAME x TO city",
                    "INSERT INTO users VALUES (101, 'M7', 'C101')")

        expect_search(app, "city = 'M7'", [(7,), (101,)], uses_index=True)
        expect_search(app, "lower(city) = 'm7'", [(7,), (101,)], uses_index=True)
        expect_search(app, "mail = 'C7'", [(7,)], uses_index=False)
        app.expect(INDEXES, [("by_mail", "city", True, None), ("folded", "lower(city)", True, None)])

        dump = app.run("--user", ADMINISTRATOR, "dump").stdout
        assert "(lower(city))" in dump and '''"city" IS 'Verified\'''' in dump, dump


def test_an_index_without_its_column_waits_for_a_successor():
    with Deployment() as app:
        capture_users(app)
        app.migrate("ALTER TABLE users ADD address text", "UPDATE users SET address = 'A' || id", "ALTER TABLE users DROP mail")

        error = 'column "mail" was dropped'
        app.expect(INDEXES, [("by_mail", "mail", False, error), ("folded", "lower(mail)", False, error)])
        expect_search(app, "city = 'C7'", [(7,)], uses_index=False)
        dump = app.run("--user", ADMINISTRATOR, "dump").stdout
        assert "CREATE INDEX" not in dump and "Verified" not in dump and error in dump, dump

        app.migrate("ALTER TABLE users RENAME address TO mail")
        app.wait_for_rows(INDEXES, [("by_mail", "mail", True, None), ("folded", "lower(mail)", True, None)])
        expect_search(app, "lower(mail) = 'a7'", [(7,)], uses_index=True)
        app.expect("SELECT description FROM pg_description", [("Verified",)])

        app.migrate("ALTER TABLE users ALTER mail TYPE int USING id + 1")
        app.wait_for_rows("SELECT name, ready, error IS NULL FROM daybook.indexes", [("by_mail", True, True), ("folded", False, False)])
        expect_search(app, "mail = 8", [(7,)], uses_index=True)
