"""Test data for the SQL clients: orders written as events over HTTP, and a table over them."""

import itertools
import json
import time
import urllib.request

ORDERS = [
    {"id": number, "customer": ["ann", "bob", "çelik"][number % 3], "amount": f"{number}.50", "paid": number % 2 == 0}
    for number in range(1, 1001)
]
COLUMNS = "id BIGINT, customer TEXT, amount DECIMAL(18,2), paid BOOLEAN, at TIMESTAMPTZ FROM TIMESTAMP"


def array_type(kind):
    """Daybook's own tables cannot have an array of char(n)."""
    return "text[]" if kind.startswith("char(") else f"{kind}[]"


class Orders:
    """A topic of orders with a unique name."""

    numbers = itertools.count()

    def __init__(self, address, scenario):
        self.http, self.sql = address.split(",")
        self.name = f"{scenario.replace('_', '')}{next(self.numbers)}{time.time_ns():x}"
        self.token = None

    def host(self):
        return self.sql.rpartition(":")[0]

    def port(self):
        return int(self.sql.rpartition(":")[2])

    def write(self, orders):
        """All in one append. Keeps the token by which a reader sees them."""
        events = [{"type": "placed", "data": order} for order in orders]
        request = urllib.request.Request(
            f"http://{self.http}/streams/{self.name}-1", json.dumps(events).encode(), {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=30) as answer:
            self.token = json.load(answer)["daybook-token"]

    def create(self, execute, orders=ORDERS):
        """Writes orders and makes a table over them, of the topic's name."""
        self.write(orders)
        execute(f"CREATE TABLE {self.name} ({COLUMNS}) FROM TOPIC {self.name} FORMAT JSON ENVELOPE NONE")
        execute(f"SET daybook.token = '{self.token}'")
        return self.name
