"""A definition that names a label of a captured enum must not get another meaning when that label is renamed."""

from deployment import Deployment

COUNT = "SELECT count(*) FROM posts WHERE state"


def test_the_definitions_that_name_a_renamed_label_stop():
    with Deployment() as app:
        app.upstream.sql(
            "CREATE TYPE state AS ENUM ('open', 'private'); CREATE TABLE posts (id int PRIMARY KEY, state state)",
            "INSERT INTO posts VALUES (1, 'open'), (2, 'private')",
        )
        app.capture()
        app.create_user("ann")
        app.sql(
            "GRANT SELECT ON posts TO ann",
            "ALTER TABLE posts ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY visible ON posts USING (state <> 'private')",
            f"CREATE VIEW plain AS {COUNT} = 'private'",
            f"CREATE MATERIALIZED VIEW total AS {COUNT} = 'private'",
            f"CREATE MATERIALIZED VIEW unrelated AS {COUNT} = 'open'",
            f"CREATE MATERIALIZED VIEW prepared AS {COUNT} IN ('private', 'hidden')",
        )
        with app.connect("ann") as session:
            assert session.execute("SELECT id FROM posts", prepare=True).fetchall() == [(1,)]
            app.migrate("ALTER TYPE state RENAME VALUE 'private' TO 'hidden'")
            assert session.execute("SELECT id FROM posts", prepare=True).fetchall() == []

        app.restart()
        for view in ("plain", "total"):
            assert "no longer has the label 'private'" in str(app.refusal(f"SELECT * FROM {view}"))
        app.expect("SELECT * FROM unrelated, prepared", [(1, 1)])

        app.sql("ALTER POLICY visible ON posts USING (state <> 'hidden')", f"CREATE OR REPLACE MATERIALIZED VIEW total AS {COUNT} = 'hidden'")
        app.expect("SELECT id FROM posts", [(1,)], user="ann")
        app.expect("SELECT * FROM total", [(1,)])

        app.migrate("ALTER TYPE state RENAME VALUE 'hidden' TO 'private'")
        app.expect("SELECT * FROM plain", [(1,)])
        app.expect("SELECT id FROM posts", [], user="ann")
