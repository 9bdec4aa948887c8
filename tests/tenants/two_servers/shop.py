"""A server whose tenants share tables and views. The tenant `eve` has the same rows on each such server."""

from application import Application
from harness import WAIT_SECONDS_MAX, wait_until

# `orders` has a key and indexes, `visits` has no key, and the policy of `tickets` reads `staff`.
TABLES = ("orders", "visits", "tickets")
# These have the same columns as the tables.
VIEWS = ("as_invoker", "with_barrier", "copied", "totals")
COLUMNS = "tenant text DEFAULT 'eve', amount int, note text, at timestamptz"
DEFINITIONS = f"""
    CREATE ROLE customers
    ALTER ROLE customers SET daybook.temporary_bytes_max = '64MB'
    ALTER ROLE customers SET daybook.statements_per_minute = -1
    ALTER ROLE customers SET daybook.processor_time_per_minute = -1
    ALTER ROLE customers SET statement_timeout = '{WAIT_SECONDS_MAX}s'
    CREATE TABLE orders (id int PRIMARY KEY, {COLUMNS})
    CREATE INDEX by_amount ON orders (amount)
    CREATE INDEX by_note ON orders (lower(note))
    CREATE TABLE visits (id int, {COLUMNS}) ENVELOPE CHANGES
    CREATE TABLE tickets (id int PRIMARY KEY, {COLUMNS})
    CREATE UNIQUE INDEX one_time ON tickets (at)
    CREATE TABLE staff (name text PRIMARY KEY, tenant text)
    CREATE VIEW as_invoker WITH (security_invoker) AS SELECT * FROM tickets
    CREATE VIEW with_barrier WITH (security_barrier) AS SELECT * FROM orders WHERE tenant = current_user
    CREATE MATERIALIZED VIEW copied AS SELECT * FROM orders
    CREATE INDEX copied_by_amount ON copied (amount)
    CREATE MATERIALIZED VIEW totals AS SELECT min(id) id, tenant, min(amount) amount, max(note) note, max(at) AS at FROM visits GROUP BY tenant
    CREATE FUNCTION me() RETURNS text RETURN current_user
    CREATE POLICY own ON orders USING (tenant = current_user)
    CREATE POLICY own ON visits USING (lower(tenant) = me())
    CREATE POLICY own ON tickets USING (tenant IN (SELECT s.tenant FROM staff s))
    CREATE POLICY own ON staff USING (name = current_user)
    CREATE POLICY own ON copied USING (EXISTS (SELECT 1 FROM staff s WHERE s.tenant = copied.tenant))
    CREATE POLICY own ON totals USING (tenant = current_user)
    ALTER TABLE orders ENABLE ROW LEVEL SECURITY
    ALTER TABLE visits ENABLE ROW LEVEL SECURITY
    ALTER TABLE tickets ENABLE ROW LEVEL SECURITY
    ALTER TABLE staff ENABLE ROW LEVEL SECURITY
    ALTER MATERIALIZED VIEW copied ENABLE ROW LEVEL SECURITY
    ALTER MATERIALIZED VIEW totals ENABLE ROW LEVEL SECURITY
    GRANT SELECT ON ALL TABLES IN SCHEMA public TO customers
    GRANT INSERT, UPDATE, DELETE, TRUNCATE ON orders, visits, tickets TO customers
    GRANT EXECUTE ON FUNCTION me TO customers
    INSERT INTO staff VALUES ('eve', 'eve')
"""
OWN_ROWS = "VALUES (1, 'eve', 1, '10', '2026-01-01Z'), (2, 'eve', 3, '20', '2026-01-02Z'), (3, 'eve', 3, '30', '2026-01-03Z')"
# The keys are on both sides of those that the tenant uses. Only these rows make `1 / amount`, `amount + 1` and `note::int` fail.
HIDDEN_ROWS = """VALUES (-1, 'ann', 0, 'secret', '2025-01-01Z'), (101, 'ann', 3, '20', NULL), (102, 'zoe', 2147483647, 'secret', '2027-01-01Z'),
    (103, 'zoe', NULL, NULL, NULL), (104, NULL, -5, 'secret', NULL)"""
SESSION_OPTIONS = f"-c daybook.wait_ms={WAIT_SECONDS_MAX * 1000}"
IS_HIDDEN = "tenant IS DISTINCT FROM 'eve'"


class Shop(Application):
    """`tenant` is a stored user with a schema, or else an end user with a JWT."""

    def __init__(self, has_others, has_schema, has_fast_path):
        super().__init__()
        self.has_others = has_others
        self.has_schema = has_schema
        self.has_fast_path = has_fast_path
        self.tenant = "eve" if has_schema else self.token("eve")

    def fill(self):
        self.administrator = self.connect(options=SESSION_OPTIONS)
        self.sql(*DEFINITIONS.strip().splitlines())
        if self.has_schema:
            self.create_user("eve")
            self.sql("GRANT customers TO eve", "CREATE SCHEMA eve AUTHORIZATION eve")
        self.session = self.connect(self.tenant, options=f"{SESSION_OPTIONS} -c daybook.fast_path={self.has_fast_path}")

        if self.has_others:
            self.sql("INSERT INTO staff VALUES ('ann', 'ann'), ('zoe', 'zoe')", *(f"INSERT INTO {table} {HIDDEN_ROWS}" for table in TABLES))
        for table in TABLES:
            self.reset_own_rows(table)
        self.sql(*(f"SELECT * FROM {view}" for view in VIEWS))
        wait_until("the indexes", lambda: not self.sql("SELECT 1 FROM daybook.indexes WHERE NOT ready"))

    def reset_own_rows(self, table):
        self.administrator.execute(f"DELETE FROM {table} WHERE tenant = 'eve'; INSERT INTO {table} {OWN_ROWS}")

    def rewrite_hidden_rows(self, table):
        if self.has_others:
            self.sql(f"DELETE FROM {table} WHERE {IS_HIDDEN}", f"INSERT INTO {table} {HIDDEN_ROWS}")

    def hidden_rows(self, table):
        return self.administrator.execute(f"SELECT * FROM {table} WHERE {IS_HIDDEN} ORDER BY 1").fetchall()

    def lsn(self):
        return self.http("POST", "/sql", json={"query": "SELECT count(*) FROM orders"}).json()["lsn"]
