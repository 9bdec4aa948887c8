"""The queries of an application. Both systems have the same indexes."""

import json
from collections.abc import Callable

from breadth_parts.method.rows import PREPARED, TEXT, Rows, label, no_values
from breadth_parts.method.systems import Values
from breadth_parts.shop import customer_count, define_shop

SMALL_ORDER_COUNT = 2000
COUNT_ALL = "SELECT count(*) FROM orders"
MAX_OF_KEY = "SELECT max(id) FROM orders"
KEYSET_OF_TWO_COLUMNS = """SELECT * FROM orders WHERE (created, id) < (timestamptz '2026-01-02 00:00:00+00', %s)
    ORDER BY created DESC, id DESC LIMIT 20"""
THREE_JOINS = """SELECT o.id, o.total, o.created, c.name, p.name, g.name FROM orders o JOIN customers c ON c.id = o.customer_id
    JOIN products p ON p.id = o.product_id LEFT JOIN categories g ON g.id = p.category_id"""
PAGE_WITH_COUNTS = """SELECT c.id, c.name, (SELECT count(*) FROM orders o WHERE o.customer_id = c.id) FROM customers c
    WHERE c.id > %s ORDER BY c.id LIMIT 20"""
PAGE_WITH_EXISTS = """SELECT * FROM customers c WHERE EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id AND o.status = 'open')
    ORDER BY c.id LIMIT 5"""
NESTED_JSON = """SELECT c.id, c.name, o.list FROM customers c LEFT JOIN LATERAL (
        SELECT coalesce(json_agg(json_build_array(id, total)), '[]') AS list
        FROM (SELECT * FROM orders WHERE customer_id = c.id ORDER BY created DESC LIMIT 5) latest
    ) o ON true WHERE c.id = %s"""
RECURSIVE_TREE = """WITH RECURSIVE up AS (
        SELECT * FROM categories WHERE id = %s UNION ALL SELECT g.* FROM categories g JOIN up ON g.id = up.parent
    ) SELECT * FROM up"""
REPORT_OF_ONE_DAY = """SELECT status, count(*), sum(total) FROM orders
    WHERE created >= %s::timestamptz AND created < '2026-01-02 00:00:00+00' GROUP BY 1"""


def reads(rows: Rows) -> None:
    """Pages, lookups, joins and reports."""
    rows.start_servers()
    for count in rows.small_and_large(SMALL_ORDER_COUNT, 200_000):
        with rows.section():
            define_shop(rows, count)
            rows.define("CREATE INDEX ON orders (customer_id)", "CREATE INDEX ON orders (created, id)", "CREATE INDEX ON customers (email)")
            rows.warm_up("orders", "customers", "products", "categories")

            shop = Shop(rows, count)
            pages(shop)
            lookups(shop)
            joins_and_reports(shop)
            after_changes(shop, "count_all", COUNT_ALL)
            after_changes(shop, "max_of_key", MAX_OF_KEY)


class Shop:
    """The tables at one size. Its methods make the parameters of step `n`."""

    def __init__(self, rows: Rows, order_count: int) -> None:
        self.rows = rows
        self.order_count = order_count
        self.customer_count = customer_count(order_count)

    def query(self, name: str, text: str, values: Callable[[int], Values] = no_values, also_prepared: bool = False) -> None:
        """`also_prepared` adds a second row, but only for the large tables."""
        modes = TEXT + PREPARED if also_prepared and self.order_count > SMALL_ORDER_COUNT else TEXT
        self.rows.query(f"{name}_{label(self.order_count)}", text, values, modes)

    def customer(self, n: int) -> list[int]:
        return [n * 7 % self.customer_count + 1]

    def customers(self, n: int, count: int) -> list[int]:
        return [(n + index * 3) % self.customer_count + 1 for index in range(count)]

    def orders(self, n: int, count: int) -> list[int]:
        return [(n * 1009 + index * 97) % self.order_count + 1 for index in range(count)]


def pages(shop: Shop) -> None:
    shop.query("keyset_page", "SELECT * FROM orders WHERE id > %s ORDER BY id LIMIT 20",
               lambda n: [n * 13 % (shop.order_count - 20)], also_prepared=True)
    shop.query("keyset_page_two_columns", KEYSET_OF_TWO_COLUMNS, lambda n: [n], also_prepared=True)
    shop.query("offset_1500", "SELECT * FROM orders ORDER BY id LIMIT 20 OFFSET %s", lambda n: [1500 + n % 100])
    shop.query("newest_20", "SELECT * FROM orders ORDER BY created DESC LIMIT 20")
    shop.query("newest_20_with_filter", "SELECT * FROM orders WHERE status = %s ORDER BY created DESC LIMIT 20",
               lambda n: ["paid"], also_prepared=True)
    shop.query("count_all", COUNT_ALL)
    shop.query("count_by_index", "SELECT count(*) FROM orders WHERE customer_id = %s", shop.customer)
    shop.query("max_of_key", MAX_OF_KEY, also_prepared=True)
    shop.query("exists_any", "SELECT 1 FROM orders LIMIT 1")


def lookups(shop: Shop) -> None:
    shop.query("index_one_row", "SELECT * FROM customers WHERE email = %s", lambda n: [f"person{shop.customer(n)[0]}@example.org"])
    shop.query("index_20_rows", "SELECT * FROM orders WHERE customer_id = %s", shop.customer, also_prepared=True)
    for count in (20, 1000):
        shop.query(f"in_{count}_keys", f"SELECT * FROM orders WHERE id IN ({', '.join(['%s'] * count)})", lambda n: shop.orders(n, count))
    shop.query("any_100_by_index", "SELECT * FROM orders WHERE customer_id = ANY(%s::int[])",
               lambda n: [shop.customers(n, 100)], also_prepared=True)
    shop.query("or_of_two_indexes", "SELECT * FROM orders WHERE id = %s OR customer_id = %s",
               lambda n: [n + 1, *shop.customer(n)], also_prepared=True)
    shop.query("like_inside", "SELECT id FROM orders WHERE note LIKE %s", lambda n: [f"%{n + 4096:x}a%"])
    shop.query("ilike_first_20", "SELECT * FROM customers WHERE name ILIKE %s ORDER BY id LIMIT 20", lambda n: [f"%{n % 200 + 16:x}%"])
    shop.query("jsonb_contains", "SELECT count(*) FROM customers WHERE profile @> %s::jsonb",
               lambda n: [json.dumps({"plan": f"plan {n % 7}"})])
    shop.query("small_table", "SELECT * FROM categories ORDER BY name", also_prepared=True)


def joins_and_reports(shop: Shop) -> None:
    shop.query("three_joins_of_one_customer", f"{THREE_JOINS} WHERE o.customer_id = %s ORDER BY o.created DESC LIMIT 20",
               shop.customer, also_prepared=True)
    shop.query("three_joins_newest_20", f"{THREE_JOINS} ORDER BY o.created DESC LIMIT 20", also_prepared=True)
    shop.query("page_with_counts", PAGE_WITH_COUNTS, lambda n: [n % 50], also_prepared=True)
    shop.query("page_with_exists", PAGE_WITH_EXISTS)
    shop.query("nested_json", NESTED_JSON, shop.customer, also_prepared=True)
    shop.query("window_of_one_customer", "SELECT id, sum(total) OVER (ORDER BY created) FROM orders WHERE customer_id = %s",
               shop.customer, also_prepared=True)
    shop.query("recursive_tree", RECURSIVE_TREE, lambda n: [n % 50 + 50])
    shop.query("report_of_one_day", REPORT_OF_ONE_DAY, lambda n: [f"2026-01-01 00:{n % 60:02}:00+00"])
    shop.query("recent_by_now", "SELECT id FROM orders WHERE customer_id = %s AND created > now() - interval '20 years'",
               shop.customer, also_prepared=True)
    shop.query("report_of_all", "SELECT c.city, count(*), sum(total) FROM orders o JOIN customers c ON c.id = o.customer_id GROUP BY 1")


def after_changes(shop: Shop, name: str, text: str) -> None:
    with shop.rows.section():
        shop.rows.define("UPDATE orders SET total = total + 1 WHERE id % 200 = 0")
        shop.rows.warm_up()
        shop.query(f"{name}_after_changes", text)
