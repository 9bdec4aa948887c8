"""MySQL and MariaDB have no ids for columns, so the source follows the statements in the binlog."""

import contextlib

from databases import MariaDbDatabase, MySqlDatabase
from deployment import Deployment
from harness import long_tier, wait_until
from psycopg.rows import dict_row

ORDERS = """CREATE TABLE orders (id INT PRIMARY KEY, amount INT, tax INT, note VARCHAR(9));
    INSERT INTO orders VALUES (1, 100, 1, 'a'), (2, 200, 2, 'b')"""
BLOCKED = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%'"


def test_mariadb_follows_columns_without_reading_rows():
    follows_columns(MariaDbDatabase, is_paused=True)


@long_tier
def test_mariadb_follows_columns_while_it_runs():
    follows_columns(MariaDbDatabase, is_paused=False)


@long_tier
def test_mysql_follows_columns_without_reading_rows():
    follows_columns(MySqlDatabase, is_paused=True)
    follows_columns(MySqlDatabase, is_paused=False)


@long_tier
def test_mariadb_and_mysql_have_the_added_defaults():
    definitions = ["INT NOT NULL DEFAULT -7", "BOOL DEFAULT b'1' NOT NULL", "BIGINT UNSIGNED DEFAULT '18446744073709551615'", "DECIMAL(6, 3) DEFAULT 0.5",
                   "VARCHAR(9) NOT NULL DEFAULT ''", """VARCHAR(9) DEFAULT 'a "b"'""", "ENUM('new', 'paid') DEFAULT 'paid'"]
    for database in (MariaDbDatabase, MySqlDatabase):
        with shop(database) as app:
            with no_rows_read(app):
                app.migrate(*(f"ALTER TABLE orders ADD c{number} {definition}" for number, definition in enumerate(definitions)))
            expect_verified(app, "orders")

            app.migrate("ALTER TABLE orders ADD rounded DECIMAL(4, 1) DEFAULT 1.55")
            expect_verified(app, "orders")


@long_tier
def test_mariadb_view_continues_over_an_online_schema_change():
    for is_paused in (False, True):
        with shop(MariaDbDatabase) as app:
            app.migrate("ALTER TABLE orders RENAME COLUMN id TO number")
            with migration(app, is_paused) as run:
                run("CREATE TABLE _orders_gho LIKE orders; ALTER TABLE _orders_gho DROP tax, ADD state INT DEFAULT 5 FIRST")
                run("INSERT INTO _orders_gho SELECT 6, number, amount * 2, note FROM orders")
                run("RENAME TABLE orders TO _orders_del, _orders_gho TO orders; DROP TABLE _orders_del")
                run("ALTER TABLE orders RENAME COLUMN amount TO net; UPDATE orders SET net = net + 1 WHERE number = 1")
            expect_verified(app, "orders")
            app.expect("SELECT * FROM total", [(601,)])


@long_tier
def test_mariadb_cascades_reach_rows_with_earlier_columns():
    items = """CREATE TABLE items (id INT PRIMARY KEY, order_id INT, a INT, b INT, FOREIGN KEY (order_id) REFERENCES orders (id) ON UPDATE CASCADE);
        INSERT INTO items VALUES (1, 1, 10, 11), (2, 2, 20, 21)"""
    with shop(MariaDbDatabase, items) as app:
        with no_rows_read(app), app.paused():
            app.upstream.sql("UPDATE orders SET id = 3 WHERE id = 1",
                             "ALTER TABLE items RENAME COLUMN a TO b, RENAME COLUMN b TO a, ADD c INT DEFAULT 5",
                             "UPDATE orders SET id = 4 WHERE id = 2")
        expect_verified(app, "items")

        with app.paused():
            app.upstream.sql("ALTER TABLE orders RENAME COLUMN id TO number", "UPDATE orders SET number = 5 WHERE number = 3",
                             "ALTER TABLE orders RENAME COLUMN number TO id")
        expect_verified(app, "items")


@long_tier
def test_mariadb_statement_that_is_not_logged_causes_a_comparison():
    with shop(MariaDbDatabase) as app:
        app.upstream.sql("SET sql_log_bin = 0", "ALTER TABLE orders DROP tax, ADD state INT DEFAULT 5 FIRST")
        app.migrate("UPDATE orders SET amount = 101 WHERE id = 1")
        expect_verified(app, "orders")
        app.expect("SELECT * FROM total", [(301,)])


@long_tier
def test_mariadb_columns_swapped_during_a_copy_keep_their_values():
    with Deployment(MariaDbDatabase) as app:
        app.upstream.sql(ORDERS)
        # The copy opens its snapshot, and then waits for the lock.
        with app.upstream.connect() as locker:
            locker.cursor().execute("LOCK TABLES orders WRITE")
            app.sql(f"CREATE SOURCE app FROM MYSQL (connection = '{app.upstream.url}') FOR ALL TABLES")
            wait_until("the copy waits for the lock", lambda: app.upstream.sql(BLOCKED))
            locker.cursor().execute("ALTER TABLE orders RENAME COLUMN amount TO tax, RENAME COLUMN tax TO amount")
        app.wait()
        expect_verified(app, "orders")


@long_tier
def test_mariadb_migration_is_read_again_after_a_restart():
    with shop(MariaDbDatabase, "CREATE TABLE visits (order_id INT, a INT); INSERT INTO visits VALUES (1, 1), (1, 2), (2, 3)") as app:
        app.replicate()
        # While the comparison of visits waits for the lock, no step is stored, because the replica reads both tables.
        with app.upstream.connect() as locker:
            app.sql("ALTER SOURCE app PAUSE")
            app.wait_for_rows("SELECT state FROM daybook.sources", [("paused",)])
            app.upstream.sql("ALTER TABLE visits DROP a, ADD b INT DEFAULT 5; DELETE FROM visits LIMIT 1; ALTER TABLE visits ADD c INT NOT NULL",
                             "ALTER TABLE orders ADD cents INT; UPDATE orders SET cents = amount * 100",
                             "ALTER TABLE orders DROP amount; ALTER TABLE orders RENAME COLUMN cents TO amount")
            locker.cursor().execute("LOCK TABLES visits WRITE")
            app.sql("ALTER SOURCE app RESUME")
            wait_until("the copy waits for the lock", lambda: app.upstream.sql(BLOCKED))
            app.restart()
        app.wait()
        for query in ("SELECT id, amount FROM app.orders ORDER BY id", "SELECT order_id, b, c FROM app.visits ORDER BY order_id"):
            results = [database.sql(query) for database in (app.upstream, app, app.replica)]
            assert results[0] == results[1] == results[2], results
        app.expect("SELECT * FROM total", [(30_000,)])


def follows_columns(database, is_paused):
    with shop(database) as app:
        with no_rows_read(app), migration(app, is_paused) as run:
            # A rename and its reversal.
            run("ALTER TABLE orders RENAME COLUMN amount TO net; INSERT INTO orders VALUES (3, 300, 3, 'c')")
            run("ALTER TABLE orders RENAME COLUMN net TO amount")
            # A replacement.
            run("ALTER TABLE orders ADD cents INT AFTER id; UPDATE orders SET cents = amount * 100")
            run("ALTER TABLE orders DROP amount; UPDATE orders SET tax = 9 WHERE id = 1")
            run("ALTER TABLE orders RENAME COLUMN cents TO amount")
            # A swap, a new name for the key, and a default that is dropped at once.
            run("ALTER TABLE orders CHANGE tax note INT, CHANGE note tax VARCHAR(9), RENAME COLUMN id TO number")
            run("ALTER TABLE orders ADD state INT DEFAULT 5 NOT NULL FIRST; ALTER TABLE orders ALTER state DROP DEFAULT")
            run("DELETE FROM orders WHERE number = 2")
        expect_verified(app, "orders")
        app.expect("SELECT * FROM total", [(40_000,)])

        app.restart()
        app.migrate("ALTER TABLE orders RENAME COLUMN amount TO net; UPDATE orders SET net = 1 WHERE number = 1")
        expect_verified(app, "orders")
        app.expect("SELECT * FROM total", [(30_001,)])


@contextlib.contextmanager
def shop(database, *more_tables):
    with Deployment(database) as app:
        app.upstream.sql(ORDERS, *more_tables)
        app.capture()
        app.sql("CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS amount FROM orders")
        app.expect("SELECT * FROM total", [(300,)])
        yield app


@contextlib.contextmanager
def migration(app, is_paused):
    """Gives the function that runs a step. The source reads each step at once, or all of them after the block."""
    with app.paused() if is_paused else contextlib.nullcontext():
        yield app.upstream.sql if is_paused else app.migrate


@contextlib.contextmanager
def no_rows_read(app):
    """Only the queries of a copy are prepared statements."""
    count = "SHOW GLOBAL STATUS LIKE 'Com_stmt_execute'"
    before = app.upstream.sql(count)
    yield
    assert app.upstream.sql(count) == before, "the source has read a table again"


def expect_verified(app, table):
    app.expect_equal(table)
    with app.connect() as session:
        for result in session.cursor(row_factory=dict_row).execute("VERIFY SOURCE app"):
            assert (result["missing"], result["extra"], result["different"]) == (0, 0, 0), result


@long_tier
def test_a_replica_causes_no_second_table_for_a_reversed_rename():
    with Deployment(MariaDbDatabase) as app:
        app.upstream.sql(ORDERS)
        app.capture()
        app.replicate()
        app.create_user("ann")
        app.sql("GRANT USAGE ON SCHEMA app TO ann", "GRANT SELECT ON orders TO ann")

        for tax in (3, 4, 5):
            with app.paused():
                app.upstream.sql("RENAME TABLE orders TO sales", f"UPDATE sales SET tax = {tax}", "RENAME TABLE sales TO orders")
            app.expect("SELECT count(*) FROM daybook.tables", [(1,)])
            app.expect("SELECT tax FROM orders", [(tax,), (tax,)], user="ann")

        app.migrate("CREATE TABLE notes (id INT PRIMARY KEY)", "INSERT INTO notes VALUES (1)")
        app.expect_equal("orders", "notes")


@long_tier
def test_mariadb_successor_of_unknown_type_comes_before_an_earlier_name():
    with shop(MariaDbDatabase) as app:
        app.migrate("ALTER TABLE orders RENAME COLUMN amount TO tax, RENAME COLUMN tax TO amount")
        # The catalog no longer has the name `cents`, so the source learns the type only after the last statement.
        with app.paused():
            app.upstream.sql("ALTER TABLE orders ADD cents INT", "UPDATE orders SET cents = 100 * tax",
                             "ALTER TABLE orders DROP tax, RENAME COLUMN cents TO tax", *20 * ["UPDATE orders SET tax = tax + 1"])
        app.expect("SELECT * FROM total", [(30040,)])
