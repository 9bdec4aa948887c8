"""A shop writes only to PostgreSQL. Daybook keeps its search index, its cache, its data lake and its courier up to date."""

import os
import pathlib
import subprocess

import psycopg
import readers

HERE = pathlib.Path(__file__).parent
WAIT_SECONDS_MAX = 120


def main():
    postgres = psycopg.connect(os.environ["SHOP_POSTGRES"], autocommit=True)
    daybook = psycopg.connect(f"postgresql://shop@{os.environ['DAYBOOK_SQL']}/daybook", autocommit=True)
    set_up(postgres)

    for order, product in enumerate(["sencha", "kettle", "sencha"], start=1):
        place(postgres, order, "ann", product)
        wait(daybook, "cache", "sources")
        account = readers.account("ann")
        print(f"Ann orders {product}. The cache has her new total: {account['spent']}")
        assert account["orders"] == order

    place(postgres, 4, "bob", "assam")
    postgres.execute("UPDATE products SET price = 9.00 WHERE name = 'sencha'")
    pay(postgres, 1)
    cancel(postgres, 4)
    token = last_token(daybook)
    for sink in readers.TARGETS:
        wait(daybook, sink, token)

    print("A price rises, Ann pays, and Bob orders and cancels.")
    print("  Search for 'green':", *(f"{hit['name']} at {hit['price']}, ordered {hit['orders']} times" for hit in readers.search("green")))
    print("  Iceberg:", ", ".join(sorted(f"order {sale['id']} is {sale['status']}" for sale in readers.sales())))
    print("  The courier got for order 4:", ", ".join(event["type"] for event in readers.deliveries() if event["stream"] == "order-4"))

    readers.compare(postgres)
    print("All four targets equal PostgreSQL.")


def set_up(postgres):
    postgres.execute((HERE / "postgres.sql").read_text())
    for command in "test", "apply":
        subprocess.run([os.environ.get("DAYBOOK", "daybook"), command, HERE / "project"], check=True)


def place(postgres, order, customer, product):
    change(postgres, "OrderPlaced", "INSERT INTO orders SELECT %s, %s, name, price, 'open' FROM products WHERE name = %s", order, customer, product)


def pay(postgres, order):
    change(postgres, "OrderPaid", "UPDATE orders SET status = 'paid' WHERE id = %s", order)


def cancel(postgres, order):
    change(postgres, "OrderCancelled", "DELETE FROM orders WHERE id = %s", order)


def change(postgres, event_type, statement, *values):
    """Changes an order and writes its event in one transaction."""
    postgres.execute(f"""
        WITH changed AS ({statement} RETURNING *)
        INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', id, %s, to_jsonb(changed) FROM changed""",
        [*values, event_type])


def last_token(daybook):
    """The token of everything that PostgreSQL has committed, including the events of its outbox."""
    return daybook.execute(f"WAIT FOR SOURCE shop TIMEOUT {WAIT_SECONDS_MAX * 1000}").fetchone()[1]


def wait(daybook, sink, token):
    _, parked_rows = daybook.execute(f"WAIT FOR SINK {sink} TOKEN %s TIMEOUT {WAIT_SECONDS_MAX * 1000}", [token]).fetchone()
    assert not parked_rows, f"the target has refused rows; see `daybook sink parked {sink}`"


if __name__ == "__main__":
    main()
