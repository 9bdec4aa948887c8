"""The tables of a shop and their rows, which most parts use."""

from breadth_parts.method.rows import Rows
from breadth_parts.method.systems import System

COLUMNS = "id bigint PRIMARY KEY, customer_id int, product_id int, status text, total numeric(10,2), note text, created timestamptz"
COLUMNS_WITHOUT_KEY = COLUMNS.replace(" PRIMARY KEY", "")
CSV_HEADER = b"id,customer_id,product_id,status,total,note,created\n"
# The parameters for the values of `order`.
ORDER_PARAMETERS = "(%s, %s, %s, %s, %s, %s, %s)"
SPENDING = "SELECT customer_id, count(*) AS n, sum(total) AS total, max(created) AS latest FROM orders GROUP BY 1"


def define_shop(rows: Rows, order_count: int) -> None:
    """Replaces the tables `orders`, `customers`, `products` and `categories`."""
    customers = customer_count(order_count)
    rows.define(*(f"DROP TABLE IF EXISTS {table} CASCADE" for table in ("orders", "customers", "products", "categories")))
    define_orders(rows, order_count, customers)
    rows.define(
        "CREATE TABLE customers (id int PRIMARY KEY, email text, name text, city text, profile jsonb, deleted timestamptz)",
        f"""INSERT INTO customers SELECT i, 'person' || i || '@example.org', 'Person ' || md5(i::text), 'city ' || i % 100,
            jsonb_build_object('plan', 'plan ' || i % 7, 'seats', i % 13), NULL FROM generate_series(1, {customers}) i""",
        "CREATE TABLE products (id int PRIMARY KEY, name text, price numeric(10,2), category_id int)",
        "INSERT INTO products SELECT i, 'product ' || i, i, i % 100 + 1 FROM generate_series(1, 500) i",
        "CREATE TABLE categories (id int PRIMARY KEY, name text, parent int)",
        "INSERT INTO categories SELECT i, 'category ' || i, i / 3 FROM generate_series(1, 100) i",
    )


def define_orders(rows: Rows, count: int, customers: int = 10_000, table: str = "orders") -> None:
    rows.define(f"CREATE TABLE {table} ({COLUMNS})", f"INSERT INTO {table} {select_orders(count, customers)}")


def customer_count(order_count: int) -> int:
    return max(10, order_count // 20)


def select_orders(count: int, customers: int = 10_000) -> str:
    """A query that generates the orders with the ids from 1 to `count`."""
    return f"""SELECT i::bigint, (i::bigint * 7919 % {customers} + 1)::int, (i::bigint * 31 % 500 + 1)::int,
        CASE WHEN i % 50 = 7 THEN 'open' WHEN i % 5 = 0 THEN 'paid' ELSE 'shipped' END, (i::bigint * 37 % 10000)::numeric(10,2),
        md5(i::text), timestamptz '2026-01-01 00:00:00+00' + i * interval '1 minute' FROM generate_series(1, {count}) i"""


def orders_as_csv(system: System, count: int) -> bytes:
    return system.psql(f"COPY ({select_orders(count)}) TO STDOUT (FORMAT csv)")


def order(key: int) -> list[object]:
    return [key, key % 1000, key % 500, "open", key % 100, f"a note about order {key}", "2026-03-01 10:00:00+00"]
