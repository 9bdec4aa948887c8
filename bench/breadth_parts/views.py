"""Building, refreshing, reading and maintaining materialized views."""

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import System
from breadth_parts.shop import SPENDING, define_shop

VIEWS = {
    "filter": "SELECT id, customer_id, total FROM orders WHERE status <> 'open'",
    "aggregate": SPENDING,
    "join": """SELECT o.id, o.total, c.name, p.name AS product FROM orders o JOIN customers c ON c.id = o.customer_id
        JOIN products p ON p.id = o.product_id""",
    "top_3": """SELECT * FROM (
            SELECT id, customer_id, total, row_number() OVER (PARTITION BY customer_id ORDER BY total DESC, id) AS place FROM orders
        ) ranked WHERE place <= 3""",
    "window": "SELECT id, sum(total) OVER (PARTITION BY customer_id ORDER BY created) AS running FROM orders",
    "distinct": "SELECT product_id, count(DISTINCT customer_id) AS buyers FROM orders GROUP BY 1",
}
DROP_VIEW = "DROP MATERIALIZED VIEW IF EXISTS v"
# This waits until Daybook has built the view.
READ_VIEW = "SELECT * FROM v LIMIT 1"


def views(rows: Rows) -> None:
    """Materialized views, and a write under many of them."""
    rows.start_servers()
    for count in rows.small_and_large(2000, 100_000):
        with rows.section():
            one_view(rows, count)
    many_views(rows)


def one_view(rows: Rows, count: int) -> None:
    size = label(count)

    def build_scheduled(system: System) -> None:
        schedule = "WITH (refresh = '1 hour')" if system is rows.ours else ""
        system.run(f"CREATE MATERIALIZED VIEW v {schedule} AS {VIEWS['join']}", READ_VIEW)

    define_shop(rows, count)
    rows.warm_up("orders", "customers", "products")
    for name, query in VIEWS.items():
        rows.once(f"build_{name}_{size}", lambda system: system.run(f"CREATE MATERIALIZED VIEW v AS {query}", READ_VIEW))
        rows.define(DROP_VIEW)

    with rows.section():
        rows.once(f"build_scheduled_{size}", build_scheduled, is_needed=True)
        rows.define("UPDATE orders SET total = 1 WHERE id <= 100")
        rows.once(f"refresh_scheduled_{size}", lambda system: system.run("REFRESH MATERIALIZED VIEW v", READ_VIEW))

    rows.define(DROP_VIEW, f"CREATE MATERIALIZED VIEW v AS {SPENDING}")
    rows.warm_up()
    rows.query(f"read_top_10_{size}", "SELECT * FROM v ORDER BY total DESC, customer_id LIMIT 10")


def many_views(rows: Rows) -> None:
    """PostgreSQL keeps the same totals in tables, with one trigger."""
    define_shop(rows, 2000)
    created = 0
    for count in (0, 1, rows.fixed(10, smoke=2), rows.fixed(100, smoke=3)):
        for number in range(created, count):
            query = f"SELECT customer_id, sum(total * {number + 1}) AS total FROM orders GROUP BY 1"
            rows.prepare(rows.ours.run, f"CREATE MATERIALIZED VIEW v{number} AS {query}")
            rows.prepare(rows.theirs.run, f"CREATE TABLE v{number} AS {query}", f"ALTER TABLE v{number} ADD PRIMARY KEY (customer_id)")
        if count:
            rows.prepare(replace_trigger, rows.theirs, count)
        created = count
        rows.warm_up()
        rows.both(f"change_with_{count}_views", measure_changes, "PostgreSQL with a trigger")


def replace_trigger(postgres: System, table_count: int) -> None:
    updates = " ".join(
        f"UPDATE v{number} SET total = total + (new.total - old.total) * {number + 1} WHERE customer_id = new.customer_id;"
        for number in range(table_count)
    )
    postgres.run(f"CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {updates} RETURN NULL; END $$")
    postgres.run("CREATE OR REPLACE TRIGGER keep AFTER UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION keep()")


def measure_changes(system: System) -> Cost:
    def change(n: int) -> None:
        system.prepared("UPDATE orders SET total = total + 1 WHERE id = %s", [n + 1])

    # PostgreSQL plans the first executions of a statement again each time.
    for n in range(8):
        change(n)
    return system.paced(change, per_second=200, count=300)
