"""A table of orders in PostgreSQL that Daybook captures, with its views and its changes. `bench/stored` uses it too."""

import os
import re
import subprocess

from harness import run, wait_until

# Detects a hang. It is enough to copy 50 million rows with a development build.
WAIT_SECONDS_MAX = 6 * 3600
FILL_ROWS = 1_000_000
READ_BYTES = 1 << 18
ROWS_PER_TRANSACTION = 10
POSTGRES_PARAMETERS = ("wal_level=logical", "max_wal_size=8GB", "shared_buffers=512MB", "synchronous_commit=off", "wal_writer_delay=10ms", "timezone=UTC")

SCHEMA = """CREATE TABLE orders (id bigint, number bigint, customer bigint, region int, status text, quantity int,
                                 amount numeric(12, 2), placed timestamptz, note text)"""
# The factor is a prime, so `number` has each value below the number of rows once, and its order is not that of the key.
FILL = """INSERT INTO orders SELECT i, i * 1000003 % {rows}, i * 31 % 100000, i % 50, (ARRAY['new', 'paid', 'sent'])[1 + i % 3], 1 + i % 9,
          i % 100000 / 100.0, timestamptz '2026-01-01 00:00+00' + i % 365 * interval '1 day', md5(i::text) FROM generate_series({first}::bigint, {last}) i"""
INDEX = "CREATE INDEX orders_number ON orders (number)"

GROUPS = ["region", "status", "quantity", "region, status", "region, quantity", "status, quantity", "customer % 100", "customer % 1000",
          "number % 10", "placed"]
VIEWS = {f"totals_{number}": f"SELECT {group} AS last_group, count(*) AS n, sum(quantity) AS items, sum(amount) AS total FROM orders GROUP BY {group}"
         for number, group in enumerate(GROUPS)}

BY_KEY = "SELECT * FROM orders WHERE id = {}"
BY_INDEX = "SELECT * FROM orders WHERE number >= {} AND number < {}"
BY_SCAN = "SELECT status, count(*), sum(amount) FROM orders GROUP BY status"
CHANGE = "UPDATE orders SET amount = amount + 1, quantity = quantity % 9 + 1 WHERE id >= {} AND id < {}"
# For pgbench.
SMALL_CHANGE = f"""\\set first random(1, :rows - {ROWS_PER_TRANSACTION})
\\set end :first + {ROWS_PER_TRANSACTION}
{CHANGE.format(":first", ":end")};
"""


class Database:
    """Daybook or a database of PostgreSQL, through the programs of `postgres`."""

    def __init__(self, postgres, url):
        self.postgres, self.url = postgres, url

    @classmethod
    def of(cls, postgres):
        return cls(postgres, f"postgresql://{postgres.user}@127.0.0.1:{postgres.port}/postgres")

    def psql(self, *statements):
        return [self.postgres.program("psql"), self.url, "-XqAt", "-v", "ON_ERROR_STOP=1", *(f"--command={text}" for text in statements)]

    def sql(self, *statements):
        ran = subprocess.run(self.psql(*statements), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        if ran.returncode != 0:
            raise RuntimeError(f"{'; '.join(statements)}: {ran.stderr.strip()}")
        return ran.stdout.strip()

    def digest(self, query):
        """The number of rows, and a hash of them that does not depend on their order."""
        with subprocess.Popen(self.psql(f"COPY ({query}) TO STDOUT"), stdout=subprocess.PIPE, bufsize=READ_BYTES) as copy:
            count = total = 0
            while lines := copy.stdout.readlines(READ_BYTES):
                count += len(lines)
                total += sum(map(hash, lines))
        if copy.returncode != 0:
            raise RuntimeError(f"{query} has failed in {self.url}")
        return count, total

    def pgbench(self, script, rows, *flags):
        """The command line of pgbench with prepared statements."""
        path = self.postgres.directory / f"script-{abs(hash(script))}.sql"
        path.write_text(script)
        return [self.postgres.program("pgbench"), "-n", "-M", "prepared", "-D", f"rows={rows}", "-f", path, *flags, self.url]

    def rate(self, script, rows, *flags):
        """Transactions per second."""
        return float(re.search(r"tps = ([\d.]+)", run(*self.pgbench(script, rows, *flags)))[1])


class Orders:
    """Both servers must run. `source` is the captured database, and `daybook` has the copy."""

    def __init__(self, postgres, server, rows):
        self.postgres, self.rows = postgres, rows
        self.source = Database.of(postgres)
        self.daybook = Database(postgres, f"postgresql://orders@{server.addresses['sql']}/daybook?options=-cdaybook.wait_ms%3D{WAIT_SECONDS_MAX * 1000}")

    def fill(self, with_index=True):
        self.source.sql(SCHEMA)
        for first in range(1, self.rows + 1, FILL_ROWS):
            self.source.sql(FILL.format(rows=self.rows, first=first, last=min(first + FILL_ROWS - 1, self.rows)))
        self.source.sql("ALTER TABLE orders ADD PRIMARY KEY (id)")
        if with_index:
            self.source.sql(INDEX)
        self.source.sql("VACUUM ANALYZE orders")

    def capture(self, record_format="json"):
        self.daybook.sql(f"CREATE SOURCE shop FROM POSTGRES (connection = '{self.source.url}', format = '{record_format}') FOR ALL TABLES")
        self.wait_for("SELECT state FROM daybook.sources", "streaming")
        self.catch_up()

    def create_index(self):
        self.daybook.sql(INDEX)
        self.wait_for("SELECT ready FROM daybook.indexes", "t")

    def create_views(self, names):
        for name in names:
            self.daybook.sql(f"CREATE MATERIALIZED VIEW {name} AS {VIEWS[name]}")
        self.catch_up(names)

    def catch_up(self, views=()):
        """Waits until the table and these views have all changes that PostgreSQL has committed."""
        reads = [f"SELECT 1 FROM {name} LIMIT 1" for name in ["orders", *views]]
        self.daybook.sql(f"WAIT FOR SOURCE shop TIMEOUT {WAIT_SECONDS_MAX * 1000}", *reads)

    def wait_for(self, query, answer):
        wait_until(f"{query} returns {answer}", lambda: self.daybook.sql(query) == answer, WAIT_SECONDS_MAX, pause_seconds=0.25)


def disk_bytes(directory):
    """Counts the blocks that are in use, because journals are sparse files."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
            except FileNotFoundError:
                """A merge has removed it."""
    return total
