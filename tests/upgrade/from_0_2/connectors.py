"""Sources and sinks continue at their positions, although the other system has changed while Daybook was stopped."""

from databases import MariaDbDatabase
from deployment import Deployment
from harness import PROGRAM, wait_until

POSTGRES_SCHEMA = """
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE users (id int PRIMARY KEY, name text, cents int, old text, mood mood, tags text[], token uuid, seen timestamptz, price numeric(10,2));
    CREATE TABLE posts (id bigint PRIMARY KEY, title text, body text);
    ALTER TABLE posts ALTER body SET STORAGE EXTERNAL;
    CREATE TABLE visits (page text, seconds int);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    CREATE TABLE cards (id int PRIMARY KEY, number text);
    INSERT INTO users SELECT n, 'user ' || n, n * 100, 'x', 'glad', '{a,b}', gen_random_uuid(), now(), n / 3.0 FROM generate_series(1, 50) n;
    INSERT INTO posts SELECT n, 'draft', repeat(md5(n::text), 500) FROM generate_series(1, 3) n;
    INSERT INTO visits VALUES ('home', 1), ('home', 1), ('help', 2);
    INSERT INTO cards VALUES (1, '4242');
    CREATE TABLE lines (id int PRIMARY KEY, price numeric(10,2), doubled int GENERATED ALWAYS AS (2 * id) STORED);
    INSERT INTO lines VALUES (1, 1.25), (2, 2.75);
    CREATE TABLE members (id int PRIMARY KEY, mail text);
    INSERT INTO members VALUES (1, 'ann@example.com'), (2, 'bob@example.com'), (3, 'cy@example.com');
"""


def postgres(old_program):
    app = Deployment()
    app.program = old_program
    with app:
        app.upstream.sql(POSTGRES_SCHEMA)
        app.capture(mask="cards.number")
        app.replicate()
        app.sql("CREATE MATERIALIZED VIEW totals AS SELECT mood, sum(cents) AS cents FROM users GROUP BY mood", "CREATE VIEW rich AS SELECT id FROM users WHERE cents > 4900")
        app.sql(f"CREATE SINK totals_out FROM totals INTO POSTGRES (connection = '{app.replica.url}', table = 'totals')")
        app.migrate(
            "UPDATE posts SET title = 'final'",
            "ALTER TABLE users RENAME cents TO amount; ALTER TABLE users DROP old; ALTER TABLE users ADD region text DEFAULT 'north'",
            "UPDATE users SET amount = 1, mood = 'sad' WHERE id = 1",
            "DELETE FROM members WHERE id = 3",
            "ALTER TABLE members RENAME id TO member_id",
            "UPDATE members SET mail = 'ann@example.org' WHERE member_id = 1",
        )
        app.sql("WAIT FOR SINK totals_out")
        records = count_records(app, "app.public.users", "app.public.posts", "app.public.visits", "app.public.cards")
        untouched = "SELECT xmin::text FROM users WHERE id > 5 UNION ALL SELECT xmin::text FROM totals WHERE mood = 'sad' ORDER BY 1"
        versions = app.replica.sql(untouched)

        app.stop()
        app.upstream.sql("UPDATE users SET amount = 5000 WHERE id = 2", "UPDATE posts SET title = 'edited' WHERE id = 1", "INSERT INTO visits VALUES ('home', 1)")
        # This changes the rows without a change in the stream.
        app.upstream.sql("ALTER TABLE lines ALTER price TYPE numeric(10,1)")
        take_over(app)

        app.expect_equal("posts", "visits", "members", "lines")
        expect_users(app, "amount")
        app.expect("SELECT * FROM cards", [(1, "****")])
        app.expect("SELECT * FROM rich", [(2,), (50,)])
        assert count_records(app, *records) == {topic: count + (topic != "app.public.cards") for topic, count in records.items()}
        assert app.replica.sql(untouched) == versions, "a sink has written rows again"

        # These rows still have their values in records of 0.2.
        app.migrate("ALTER TABLE users RENAME amount TO balance", "UPDATE posts SET title = 'later'", "DELETE FROM visits WHERE page = 'help'", "DELETE FROM users WHERE id = 3")
        app.expect_equal("posts", "visits", "members", "lines")
        expect_users(app, "balance")

        # A new table decodes all records of 0.2.
        app.sql("CREATE TABLE users_again FROM SOURCE app TABLE public.users", "CREATE TABLE posts_again FROM SOURCE app TABLE public.posts")
        app.expect("SELECT id, balance, region FROM users_again", app.upstream.sql("SELECT id, balance, region FROM users"))
        app.expect("SELECT * FROM posts_again", app.upstream.sql("SELECT * FROM posts"))

        # The first records of this key have the earlier name of its column.
        app.migrate("DELETE FROM members WHERE member_id = 1")
        erased = app.run("erase", "--topic", "app.public.members", "--key", '{"member_id":1}')
        assert "options have named before" not in erased.stdout + erased.stderr, erased
        app.wait_for_rows("SELECT value FROM records('app.public.members') WHERE value LIKE '%ann@%'", [])
        app.expect("SELECT * FROM members", [(2, "bob@example.com")])


def expect_users(app, amount):
    users = f"SELECT id, name, {amount}, mood::text, tags, token, seen, price, region FROM users"
    app.expect(users, app.upstream.sql(users))
    assert app.replica.sql(f"{users} ORDER BY id") == app.upstream.sql(f"{users} ORDER BY id")

    totals = app.upstream.sql(f"SELECT mood::text, sum({amount}) FROM users GROUP BY 1 ORDER BY 1")
    app.expect("SELECT mood::text, cents FROM totals", totals)
    app.sql("WAIT FOR SINK totals_out")
    assert app.replica.sql("SELECT mood::text, cents FROM totals ORDER BY 1") == totals


def mariadb(old_program):
    app = Deployment(MariaDbDatabase)
    app.program = old_program
    with app:
        app.upstream.sql("CREATE TABLE orders (id int PRIMARY KEY, total decimal(10,2), note text)", "INSERT INTO orders VALUES (1, 1.5, 'a'), (2, 2.5, NULL)")
        app.capture(tables="app.*")
        app.replicate()
        app.migrate("UPDATE orders SET note = 'b' WHERE id = 2")
        records = count_records(app, "app.app.orders")

        app.stop()
        app.upstream.sql("INSERT INTO orders VALUES (3, 3.5, 'c')")
        take_over(app)
        app.expect_equal("orders")
        assert count_records(app, *records) == {topic: count + 1 for topic, count in records.items()}

        app.migrate("ALTER TABLE orders RENAME COLUMN note TO remark", "DELETE FROM orders WHERE id = 1")
        app.expect_equal("orders")


def mirror(old_program):
    app = Deployment()
    app.program = old_program
    with Deployment() as kafka, app:
        kafka.run("topic", "create", "clicks", "--partitions", 1)
        kafka.run("produce", "clicks", input="a\nb\n")
        app.sql(f"CREATE SOURCE app FROM KAFKA (brokers = '{kafka.addresses['kafka']}', tls = false, topics = 'clicks')")
        app.wait_for_rows("SELECT count(*) FROM daybook.topics WHERE name = 'clicks'", [(1,)])
        app.wait_for_rows("SELECT count(*) FROM records('clicks')", [(2,)])

        app.stop()
        kafka.run("produce", "clicks", input="c\n")
        app.program = PROGRAM
        app.start()
        app.wait_for_rows("SELECT \"offset\", value FROM records('clicks')", [(0, "a"), (1, "b"), (2, "c")])


def take_over(app):
    """Returns when the source has compared its tables."""
    app.program = PROGRAM
    app.start()
    app.wait()
    unfinished = "SELECT * FROM daybook.source_tables WHERE state <> 'streaming'"
    wait_until(lambda: f"the end of the comparisons: {app.sql(unfinished)}", lambda: not app.sql(unfinished))
    app.wait()


def count_records(app, *topics):
    return {topic: app.sql(f"SELECT count(*) FROM records('{topic}')")[0][0] for topic in topics}
