"""A captured table that is renamed keeps its topic and its dependents. One that takes the name of another replaces it."""

from databases import MariaDbDatabase, MySqlDatabase, PostgresDatabase
from deployment import ADMINISTRATOR, PASSWORD, Deployment
from harness import long_tier, run, wait_until


def test_a_renamed_table_continues():
    check_renames(PostgresDatabase)


@long_tier
def test_a_renamed_table_continues_in_mariadb():
    check_renames(MariaDbDatabase)


def test_a_table_replaces_another():
    check_replacements(PostgresDatabase)


@long_tier
def test_a_table_replaces_another_in_mariadb():
    check_replacements(MariaDbDatabase)


@long_tier
def test_tables_are_renamed_and_replaced_in_mysql():
    check_renames(MySqlDatabase)
    check_replacements(MySqlDatabase)


def check_renames(database):
    with Deployment(database) as app:
        app.upstream.sql(*create("orders", 10), *create("refunds", 500))
        app.capture()
        app.replicate()
        app.sql("CREATE MATERIALIZED VIEW revenue AS SELECT sum(amount) FROM orders")
        topic = topic_of(app, "orders")

        app.migrate(rename(app, "orders sales"), "INSERT INTO sales VALUES (2, 1)")
        app.expect_equal("sales")
        with app.paused():
            app.upstream.sql(rename(app, "sales interim"), "INSERT INTO interim VALUES (3, 1)", rename(app, "interim sales"))
            app.upstream.sql(rename(app, "sales x", "refunds sales", "x refunds"), "INSERT INTO refunds VALUES (4, 1)")
        app.migrate(*create("orders", 7000))

        app.expect_equal("orders", "sales", "refunds")
        app.expect("SELECT * FROM revenue", [(13,)])
        assert topic_of(app, "refunds") == topic != topic_of(app, "orders")
        app.expect(f"SELECT count(*) FROM records('{topic}')", [(4,)])
        assert "comparing the table" not in app.log.read_text()


def check_replacements(database):
    with Deployment(database) as app:
        app.upstream.sql(*create("orders", 10))
        app.capture()
        app.create_user("ann")
        app.sql("CREATE MATERIALIZED VIEW revenue AS SELECT sum(amount) FROM orders", "GRANT SELECT ON orders TO ann",
                f"GRANT USAGE ON SCHEMA {schema_of(app)} TO ann",
                "CREATE POLICY first ON orders USING (id = 1)", "ALTER TABLE orders ENABLE ROW LEVEL SECURITY")
        topic = topic_of(app, "orders")

        def in_one_step():
            app.upstream.sql(rename(app, "orders orders_old", "orders_new orders"))

        def after_a_drop():
            app.migrate("DROP TABLE orders")
            app.upstream.sql(rename(app, "orders_new orders"))

        def while_paused():
            with app.paused():
                app.upstream.sql(rename(app, "orders orders_old"), rename(app, "orders_new orders"))

        for amount, replace in enumerate([in_one_step, after_a_drop, while_paused], 20):
            app.migrate(*create("orders_new", amount), "INSERT INTO orders_new VALUES (2, 987654321)")
            replace()
            app.wait()
            app.migrate("DROP TABLE IF EXISTS orders_old")
            app.expect("SELECT * FROM revenue", [(amount + 987654321,)])
            app.expect("SELECT * FROM orders", [(1, amount)], user="ann")
            assert topic_of(app, "orders") == topic

        app.migrate("DELETE FROM orders WHERE id = 2")
        assert len(topics_with(app, '"amount":987654321')) == 3
        app.run("erase", "--topic", topic, "--key", '{"id":2}')
        assert topics_with(app, '"amount":987654321') == []


@long_tier
def test_a_replacement_can_have_two_steps():
    for database in (PostgresDatabase, MariaDbDatabase):
        with Deployment(database) as app:
            app.upstream.sql(*create("orders", 10), *create("orders_new", 20))
            app.capture(tables=f"{schema_of(app)}.orders", heartbeat_interval_ms=100)
            app.sql("CREATE MATERIALIZED VIEW revenue AS SELECT sum(amount) FROM orders")

            app.upstream.sql(rename(app, "orders orders_old"))
            app.wait_for_rows("SELECT count(*) FROM daybook.tables WHERE name LIKE '%orders_old'", [(1,)])
            app.migrate(rename(app, "orders_new orders"))
            app.expect_equal("orders")
            app.expect("SELECT * FROM revenue", [(20,)])
            app.expect('SELECT "table" FROM daybook.source_tables', [("orders",)])


@long_tier
def test_the_dependents_of_a_replacing_table_continue():
    with Deployment() as app:
        app.upstream.sql(*create("orders", 10), *create("drafts", 20))
        app.capture()
        app.sql("CREATE MATERIALIZED VIEW planned AS SELECT sum(amount) FROM drafts")
        app.migrate("DROP TABLE orders; ALTER TABLE drafts RENAME TO orders", "INSERT INTO orders VALUES (2, 1)")
        app.expect_equal("orders")
        app.wait_for_rows("SELECT * FROM planned", [(21,)])


@long_tier
def test_statements_and_dumps_have_the_present_names():
    for database in (PostgresDatabase, MariaDbDatabase):
        with Deployment(database) as app, Deployment(database) as other:
            schema = schema_of(app)
            app.upstream.sql("CREATE TABLE users (id int PRIMARY KEY, name text, email text, pin text)", *create("orders", 10),
                             "INSERT INTO users VALUES (1, 'Ann', 'hidden', 'hidden')")
            app.capture(tables=f"{schema}.users (name, email), {schema}.orders", mask=f"{schema}.users.email")
            with app.paused():
                app.upstream.sql("ALTER TABLE users RENAME COLUMN name TO title", "ALTER TABLE users RENAME COLUMN email TO mail",
                                 rename(app, "users people", "orders sales"), "INSERT INTO people VALUES (2, 'Bob', 'hidden', 'hidden')")
            people = [(1, "Ann", "****"), (2, "Bob", "****")]
            app.restart()
            app.expect("SELECT id, title, mail FROM people", people)

            app.sql(f"ALTER SOURCE app COPY TABLE {schema}.people", f"CREATE TABLE second FROM SOURCE app TABLE {schema}.people",
                    f"ALTER SOURCE app DROP TABLE {schema}.sales", "DROP TABLE sales")
            app.wait()
            app.expect("SELECT * FROM second", people)
            app.expect('SELECT "table" FROM daybook.source_tables', [("people",)])

            script = dump(app)
            app.sql("DROP SOURCE app")
            run("psql", "-v", "ON_ERROR_STOP=1", f"postgresql://{ADMINISTRATOR}:{PASSWORD}@{other.addresses['sql']}/daybook", input=script, stdin=None)
            other.wait()
            other.expect("SELECT * FROM people", people)


def test_a_table_keeps_its_name_while_the_new_one_is_taken_or_has_other_rules():
    with Deployment() as app:
        app.upstream.sql(*create("orders", 10))
        app.capture(tables="public.*")
        app.create_user("ann")
        app.sql("CREATE TABLE sales (id int)", "CREATE ACL ALLOW READ ON VIEW 'sales' TO ann", "CREATE TABLE own FROM SOURCE app TABLE orders")

        app.migrate("ALTER TABLE orders RENAME TO sales", "UPDATE sales SET amount = 11")
        assert 'the table "sales" exists' in warnings(app)
        app.sql("DROP TABLE sales")
        wait_until("the warning names the rule", lambda: "access rule for User:ann" in warnings(app))
        app.expect("SELECT * FROM orders", [(1, 11)])

        app.sql("GRANT SELECT ON orders TO ann")
        app.migrate("CREATE SCHEMA crm; ALTER TABLE sales SET SCHEMA crm; UPDATE crm.sales SET amount = 12")
        app.expect("SELECT * FROM crm.sales", [(1, 12)], user="ann")
        app.expect("SELECT * FROM own", [(1, 12)])
        assert not warnings(app)
        assert "tables = 'crm.sales'" in dump(app)


def create(table, amount):
    return f"CREATE TABLE {table} (id int PRIMARY KEY, amount int)", f"INSERT INTO {table} VALUES (1, {amount})"


def rename(app, *pairs):
    """One transaction. Each pair has the old name and the new one."""
    if app.upstream.kind == "MYSQL":
        return "RENAME TABLE " + ", ".join(pair.replace(" ", " TO ") for pair in pairs)
    return "; ".join("ALTER TABLE " + pair.replace(" ", " RENAME TO ") for pair in pairs)


def schema_of(app):
    return "app" if app.upstream.kind == "MYSQL" else "public"


def topic_of(app, table):
    (topic,), = app.sql(f"SELECT topic FROM daybook.tables WHERE name IN ('{table}', 'app.{table}')")
    return topic


def topics_with(app, text):
    topics = [name for name, in app.sql("SELECT name FROM daybook.topics WHERE name LIKE 'app.%'")]
    return [topic for topic in topics if app.sql(f"SELECT 1 FROM records('{topic}') WHERE strpos(lower(concat(key, value)), '{text}') > 0")]


def dump(app):
    return "\n".join(text for text, in app.sql("SHOW DUMP WITH SECRETS"))


def warnings(app):
    return app.sql("SELECT warnings FROM daybook.sources")[0][0] or ""
