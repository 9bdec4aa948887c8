"""The generated columns of PostgreSQL have the values of the database, or are listed as omissions."""

from deployment import Deployment
from harness import long_tier
from renamed_tables import topics_with

OMITTED = """SELECT "table", "column" FROM daybook.source_omissions WHERE omitted = 'column'"""
# It does not compress, so PostgreSQL stores it outside its row.
LARGE = "(SELECT string_agg(md5(n::text), ' ') FROM generate_series(1, {}) n)"


def stored(name, type, expression):
    return f"{name} {type} GENERATED ALWAYS AS ({expression}) STORED"


def test_generated_columns_have_the_values_of_the_database():
    lines = [
        stored("total", "numeric(8,1)", "price * quantity"), "id int PRIMARY KEY, price numeric, quantity int, data jsonb, \"it's\" text, mood mood",
        stored("unit", "int", "CASE WHEN quantity = 0 THEN -1 ELSE 100 / quantity END"), stored("city", "varchar(9)", "data ->> 'city'"),
        stored("words", "text[]", """string_to_array("it's", ' ')"""), stored("is_sad", "bool", "mood = 'sad'"), stored("constant", "date", "'2020-02-29'"),
    ]
    posts = ["id int PRIMARY KEY, title text, body text, views int", stored("size", "int", "length(body)"),
             stored("search", "tsvector", "to_tsvector('english', title || ' ' || body)")]
    fill = """INSERT INTO lines (id, price, quantity, data, "it's", mood) VALUES ({0}1, 1.25, 3, '{{"city": "Köln"}}', E'a\\\\b ''c''', 'sad'),
        ({0}2, NULL, 0, NULL, NULL, NULL); INSERT INTO posts VALUES ({0}1, 'Cats', {1}, 0), ({0}2, 'Dogs', {1}, 0); INSERT INTO visits VALUES ({0}), ({0})"""
    with Deployment() as app:
        app.upstream.sql(f"""CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TABLE lines ({", ".join(lines)}); CREATE TABLE posts ({", ".join(posts)});
            CREATE TABLE visits (page int, {stored("label", "text", "'page ' || page::text")})""", fill.format(1, LARGE.format(300)))
        app.capture(replica_identity="auto")
        app.replicate()
        app.sql("CREATE MATERIALIZED VIEW revenue AS SELECT sum(total) FROM lines")

        for change in [
            fill.format(2, LARGE.format(400)),
            "UPDATE lines SET quantity = 7, mood = 'glad'; UPDATE posts SET views = 1; UPDATE posts SET title = 'Mice' WHERE id = 11",
            "UPDATE posts SET id = 31 WHERE id = 21; DELETE FROM lines WHERE id = 12; DELETE FROM visits WHERE ctid = '(0,1)'; UPDATE visits SET page = page + 1",
            "INSERT INTO lines (id, price, quantity) SELECT n, n / 7.0, n % 5 FROM generate_series(100, 2500) n",
        ]:
            app.migrate(change)
            app.expect_equal("lines", "posts", "visits")
        app.expect("SELECT * FROM revenue", app.upstream.sql("SELECT sum(total) FROM lines"))
        app.expect(OMITTED, [])
        # A second copy would hide the faults of the computation.
        assert "comparing" not in app.log.read_text()


@long_tier
def test_a_generated_column_is_omitted_if_it_is_not_safe():
    with Deployment() as app:
        app.upstream.sql(f"""CREATE FUNCTION own(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1; CREATE DOMAIN small AS int CHECK (VALUE < 9);
            CREATE TABLE users (id int PRIMARY KEY, email text, n small, {stored("lowered", "text", "lower(email)")}, {stored("next", "int", "id + 1")},
                {stored("by_function", "int", "own(id)")}, {stored("by_domain", "int", "n + 1")}); INSERT INTO users VALUES (1, 'Hidden', 1)""")
        refusal = app.refusal(f"CREATE SOURCE app FROM POSTGRES (connection = '{app.upstream.url}', mask = 'users.next')")
        assert "is a generated column" in str(refusal), refusal

        app.capture(mask="users.email")
        app.migrate("INSERT INTO users VALUES (2, 'Hidden', 2)", f"ALTER TABLE users ADD {stored('raised', 'text', 'upper(email)')}",
                    "INSERT INTO users VALUES (3, 'Hidden', 3)")
        app.expect("SELECT * FROM users", [(id, "****", id, id + 1) for id in (1, 2, 3)])
        app.expect(OMITTED, [("users", name) for name in ("lowered", "raised", "by_function", "by_domain")])
        assert topics_with(app, "hidden") == []

        app.sql("ALTER SOURCE app SET (mask = '')")
        app.wait_for_rows(OMITTED, [("users", "by_function"), ("users", "by_domain")])
        app.migrate("INSERT INTO users VALUES (4, 'Shown', 4)")
        app.expect("SELECT lowered, raised FROM users", app.upstream.sql("SELECT lowered, raised FROM users"))


@long_tier
def test_generated_columns_follow_migrations():
    migrations = [
        f"ALTER TABLE t ADD {stored('{name}', 'int', 'a * 10 + b')}",
        "ALTER TABLE t RENAME a TO swapped; ALTER TABLE t RENAME b TO a; ALTER TABLE t RENAME swapped TO b",
        "ALTER TABLE t RENAME {name} TO {name}_renamed",
        "CREATE TABLE t_{name} PARTITION OF t FOR VALUES FROM ({start}) TO ({start} + 100); INSERT INTO t (id, a, b) VALUES ({start}, 1, 2)",
        f"ALTER TABLE t ADD c_{{name}} int DEFAULT 5, ADD {stored('later', 'int', 'c_{name} + a')}",
        "ALTER TABLE t ALTER later TYPE numeric(9,2)",
        "ALTER TABLE t DROP later",
        "ALTER TABLE t ALTER {name}_renamed DROP EXPRESSION",
    ]
    change = "UPDATE t SET a = a + 1, b = b + 3 WHERE id <> 1"
    with Deployment() as app:
        app.upstream.sql("""CREATE TABLE t (id int PRIMARY KEY, dropped int, a int, b int) PARTITION BY RANGE (id);
            CREATE TABLE t_first PARTITION OF t FOR VALUES FROM (0) TO (100); ALTER TABLE t DROP dropped; INSERT INTO t VALUES (1, 1, 2), (2, 3, 4)""")
        app.capture()
        for migration in migrations:
            app.migrate(change, migration.format(name="live", start=100), change)
            app.expect_equal("t")
        for migration in migrations:
            with app.paused():
                app.upstream.sql(change, migration.format(name="paused", start=200), change)
            app.expect_equal("t")


@long_tier
def test_a_locked_table_with_a_generated_column_does_not_delay_the_others():
    with Deployment() as app:
        app.upstream.sql(f"CREATE TABLE t (id int PRIMARY KEY, {stored('twice', 'int', 'id * 2')}); CREATE TABLE other (id int PRIMARY KEY)")
        app.capture()
        app.sql("ALTER SOURCE app PAUSE")
        app.wait_for_rows("SELECT state FROM daybook.sources", [("paused",)])
        app.upstream.sql("INSERT INTO t VALUES (1)", "INSERT INTO other VALUES (1)")

        with app.upstream.connect() as session, session.transaction():
            session.execute("LOCK TABLE t")
            app.sql("ALTER SOURCE app RESUME")
            app.wait_for_rows("SELECT * FROM other", [(1,)])
        app.wait()
        app.expect_equal("t")


@long_tier
def test_generated_columns_of_unchanged_large_values_in_avro():
    with Deployment() as app:
        app.upstream.sql(f"""CREATE TABLE posts (id int PRIMARY KEY, body text, views int, {stored("size", "int", "length(body)")},
            {stored("hash", "text", "md5(body)")}); INSERT INTO posts VALUES (1, {LARGE.format(300)}, 0)""")
        app.capture(format="avro")
        app.migrate("UPDATE posts SET views = 1")
        app.expect_equal("posts")
