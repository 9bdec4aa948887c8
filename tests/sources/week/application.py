"""The schema of a shop, and the transactions that change it during the week.

Every transaction keeps every total of TOTALS, whichever earlier transactions the database has lost. So any other value of a total
has never existed. Each id comes from a small range, so the tables do not grow.
"""

import contextlib
import random
import threading

from harness import wait_until

# Each masked or withheld value contains the first text. The second is in captured values, and shows that the search can find a text.
HIDDEN, SHOWN = "hidden-q7Zx", "shown-q7Zx"
TABLES = ("customers", "accounts", "orders", "order_lines", "payments", "ledger")
# The customers with an account are never deleted. There are as many others.
ACCOUNTS = 20
IDS = 20
PAUSE_SECONDS = 0.03

# For each view, its query and the only value of `total`, as a function of its row.
TOTALS = {
    "balances": ("SELECT sum(balance) AS total FROM shop.accounts", lambda _: 1000 * ACCOUNTS),
    "months": ("SELECT month, sum(amount) AS total FROM shop.payments GROUP BY month", lambda row: 1000 * row["month"]),
    "entries": ("SELECT sum(amount) AS total FROM shop.ledger", lambda _: 1000),
    "unbilled": ("SELECT sum(amount) AS total FROM (SELECT amount FROM shop.orders UNION ALL SELECT -amount FROM shop.order_lines) both_tables", lambda _: 1000),
}


def schema(partitioning):
    customers = ", ".join(f"({id}, '{SHOWN}-{id}', '{HIDDEN}-{id}@example.com', {id % 3 or 'NULL'})" for id in range(ACCOUNTS))
    return [
        "CREATE TABLE customers (id INT PRIMARY KEY, name VARCHAR(40), email VARCHAR(60), fax INT)",
        "CREATE TABLE accounts (id INT PRIMARY KEY, balance INT NOT NULL, FOREIGN KEY (id) REFERENCES customers (id))",
        """CREATE TABLE orders (id INT PRIMARY KEY, customer INT, amount INT NOT NULL, placed DATE,
            FOREIGN KEY (customer) REFERENCES customers (id) ON DELETE SET NULL)""",
        """CREATE TABLE order_lines (order_id INT, line INT, amount INT NOT NULL, PRIMARY KEY (order_id, line),
            FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE)""",
        f"CREATE TABLE payments (id INT, month INT, amount DECIMAL(10, 2) NOT NULL, card VARCHAR(40), PRIMARY KEY (id, month)) {partitioning}",
        "CREATE TABLE ledger (entry INT, amount INT NOT NULL, remark VARCHAR(20))",
        f"INSERT INTO customers VALUES {customers}",
        "INSERT INTO accounts SELECT id, 1000 FROM customers",
        "INSERT INTO orders VALUES (-1, NULL, 1000, NULL)",
        f"INSERT INTO payments {first_payments(1)}",
        "INSERT INTO ledger VALUES (-1, 1000, NULL)",
    ]


def first_payments(month):
    """The part of an INSERT after the table. No transaction changes these rows."""
    return "(id, month, amount, card) VALUES " + ", ".join(f"({-id}, {month}, {100 * month}, '{HIDDEN}-{id}')" for id in range(1, 11))


class Application:
    """One session, which continues after a kill or a failover of the database."""

    def __init__(self, database, seed):
        self.database, self.random = database, random.Random(seed)
        # Change these only while the application is paused.
        self.months, self.email_column = [1], "email"
        self.commits, self.last_error, self.failure = 0, None, None
        self.turn, self.ends = threading.Lock(), threading.Event()

    @contextlib.contextmanager
    def running(self):
        thread = threading.Thread(target=self.run, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self.ends.set()
            thread.join()

    def paused(self):
        return self.turn

    def work(self, transactions=12):
        """Waits for this number of further commits."""
        def has_worked():
            assert not self.failure, f"a transaction of the application has failed: {self.failure!r}"
            return self.commits >= goal

        goal = self.commits + transactions
        wait_until(lambda: f"commits of the application; its last error is {self.last_error}", has_worked, pause_seconds=PAUSE_SECONDS)

    def run(self):
        kinds = [self.transfer, self.replace_customer, self.replace_order, self.cancel_order, self.replace_payments, self.replace_entry]
        while not self.ends.wait(PAUSE_SECONDS):
            try:
                with self.database.connect(self.database.primary) as connection:
                    while not self.ends.wait(PAUSE_SECONDS):
                        with self.turn:
                            statements = kinds[self.commits % len(kinds)](self.random.randrange(IDS), self.random.randrange(1, 500))
                            for statement in ("BEGIN", *statements, "COMMIT"):
                                self.database.execute(connection, statement)
                            self.commits += 1
            except self.database.error as error:
                self.last_error = error
                if not self.database.is_transient(error):
                    self.failure = error

    def transfer(self, _, amount):
        payer, payee = self.random.sample(range(ACCOUNTS), 2)
        return [f"UPDATE accounts SET balance = balance - {amount} WHERE id = {payer}", f"UPDATE accounts SET balance = balance + {amount} WHERE id = {payee}"]

    def replace_customer(self, id, number):
        return [f"DELETE FROM customers WHERE id = {ACCOUNTS + id % 3}",
                f"INSERT INTO customers (id, name, {self.email_column}) VALUES ({ACCOUNTS + id % 3}, NULL, '{HIDDEN}-{number}@example.com')",
                f"UPDATE customers SET name = '{SHOWN}-{number}' WHERE id = {id}"]

    def replace_order(self, id, amount):
        customer = f"(SELECT max(id) FROM customers WHERE id <= {ACCOUNTS + amount % 3})"
        return [*self.cancel_order(id, amount),
                f"INSERT INTO orders (id, customer, amount, placed) VALUES ({id}, {customer}, {3 * amount}, '2026-01-{1 + id:02}')",
                f"INSERT INTO order_lines (order_id, line, amount) VALUES ({id}, 1, {amount}), ({id}, 2, {2 * amount})"]

    def cancel_order(self, id, _):
        return [f"DELETE FROM orders WHERE id = {id}"]

    def replace_payments(self, id, amount):
        month = self.random.choice(self.months)
        return [f"DELETE FROM payments WHERE month = {month} AND id IN ({id}, {IDS + id})",
                f"INSERT INTO payments (id, month, amount, card) VALUES ({id}, {month}, {amount}.25, '{HIDDEN}-{amount}')",
                f"INSERT INTO payments (id, month, amount, card) VALUES ({IDS + id}, {month}, -{amount}.25, NULL)"]

    def replace_entry(self, id, amount):
        """Two of its rows are equal."""
        return [f"DELETE FROM ledger WHERE entry = {id}",
                f"INSERT INTO ledger (entry, amount) VALUES ({id}, {amount}), ({id}, {amount}), ({id}, {-2 * amount})",
                f"UPDATE ledger SET remark = 'checked {amount}' WHERE entry = {amount % IDS}"]
