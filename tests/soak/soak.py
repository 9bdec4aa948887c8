"""The load and the faults. A restart hides a leak, so members restart only in the first 40 percent of the run."""

import concurrent.futures
import os
import random
import threading
import time

import plot
import psycopg
import readers
import shop
import usage
from node import Daybook

# The live data has a fixed size, so that growth is a leak.
ORDERS, CUSTOMERS, PRODUCTS = 500, 100, ["sencha", "assam", "kettle"]
# Small limits, which a modest load reaches early in the run.
SETTINGS = {"wal.segment_bytes": "1MiB", "cluster.log_keep_bytes": "1MiB", "checkpoint.interval_ms": 5000, "cleaner.retention_interval_ms": 5000,
            "memory.cache_bytes_max": "16MiB", "sql.view_memory_bytes_max": "4MiB", "cluster.compare_interval_ms": 60_000}
RETENTION_MS, SEGMENT_MS = 60_000, 10_000
SAMPLE_SECONDS, DOWN_SECONDS = 2, 3
RESTARTS_SHARE = 0.4


class Soak:
    def __init__(self, options, directory, servers):
        self.options, self.servers, self.rng = options, servers, random.Random(options.seed)
        self.daybook = Daybook(directory / "daybook", SETTINGS | {"sinks.directory": servers.catalog.directory}, 3)
        self.cluster = self.daybook.cluster
        self.usage, self.faults, self.transactions = usage.Usage(self.cluster.members), [], 0
        # Holding the lock pauses the load.
        self.writing, self.ended = threading.Lock(), threading.Event()

        os.environ.update(servers.variables(), **self.daybook.member.variables(), DAYBOOK=str(self.daybook.member.program))
        self.postgres = psycopg.connect(os.environ["SHOP_POSTGRES"], autocommit=True)
        shop.set_up(self.postgres)
        self.compare()
        self.shorten_retention()
        # A refresh for each transaction would make OpenSearch the busiest process.
        self.daybook.sql("ALTER SINK search RESET (refresh)")

    def run(self):
        """Returns the resources that have grown."""
        self.begin = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            tasks = [pool.submit(self.repeat, self.write, 1 / self.options.rate),
                     pool.submit(self.repeat, lambda: self.usage.sample(self.seconds()), SAMPLE_SECONDS)]
            try:
                self.follow_schedule(tasks)
            finally:
                self.ended.set()
                title = f"The shop on three members: {self.transactions:,} transactions in {self.seconds() / 60:.0f} minutes"
                self.options.plot.write_text(plot.svg(title, self.usage.series, self.faults, self.seconds()))

        growing = self.usage.report(self.seconds() * RESTARTS_SHARE, self.seconds())
        self.check_removal()
        self.cluster.stop()
        return growing

    def follow_schedule(self, tasks):
        leader, follower = ("kill leader", lambda: self.kill_members(0)), ("kill follower", lambda: self.kill_members(1))
        # By percent of the run.
        schedule = {
            5: leader, 10: follower, 15: ("kill PostgreSQL", self.kill_postgres), 20: leader,
            25: ("kill all members", lambda: self.kill_members(0, 1, 2)), 30: leader, 35: ("rolling restart", self.restart_members),
            50: ("kill catalog", lambda: self.kill_server(self.servers.catalog)),
            75: ("kill Valkey", lambda: self.kill_server(self.servers.cache)),
            100: ("end", lambda: None),
        }
        for percent, (name, fault) in schedule.items():
            remaining = self.options.minutes * 60 * percent / 100 - self.seconds()
            for failed in concurrent.futures.wait(tasks, max(remaining, 0), concurrent.futures.FIRST_EXCEPTION).done:
                failed.result()

            self.faults.append((at := self.seconds(), name))
            fault()
            # Compare at once, because later changes could replace a wrong row.
            self.compare()
            print(f"{at:5.0f} s  {name:<18}all targets equal PostgreSQL {self.seconds() - at:.0f} s later, after {self.transactions:,} transactions", flush=True)

    def shorten_retention(self):
        compacted = ["cleanup.policy=compact", f"delete.retention.ms={RETENTION_MS}"]
        for topic, configs in {"order": [f"retention.ms={RETENTION_MS}"], "shop.public.orders": compacted, "shop.public.products": compacted}.items():
            self.daybook.command("topic", "alter", topic, *(f"--config={config}" for config in [*configs, f"segment.ms={SEGMENT_MS}"]))

        for view in ("listings", "accounts", "sales"):
            self.daybook.sql(f"ALTER MATERIALIZED VIEW {view} SET (retain = '30 seconds')")
        self.daybook.sql("ALTER SINK lake SET (commit_interval = '5 s', snapshot_retention = '1 minute')")

    def check_removal(self):
        for topic in ("order", "shop.public.orders"):
            (row,) = self.daybook.sql(f"""SELECT count(*) AS kept, (SELECT sum(end_offset) FROM daybook.partitions WHERE topic = '{topic}') AS written
                                          FROM records('{topic}')""")
            print(f"{topic} has {row['kept']} of {row['written']} records")
            assert int(row["kept"]) < int(row["written"]), f"no record of {topic} was removed; run for at least two minutes"

    def repeat(self, action, interval_seconds):
        due = time.monotonic()
        while not self.ended.wait(due - time.monotonic()):
            action()
            due = max(due + interval_seconds, time.monotonic())

    def write(self):
        with self.writing:
            if self.rng.random() < 0.05:
                self.postgres.execute("UPDATE products SET price = %s / 100.0 WHERE name = %s", [self.rng.randrange(100, 5000), self.rng.choice(PRODUCTS)])
                self.transactions += 1
            else:
                self.change_order()

    def change_order(self):
        order = self.rng.randrange(ORDERS)
        self.transactions += 1
        match self.postgres.execute("SELECT status FROM orders WHERE id = %s", [order]).fetchone():
            case None:
                shop.place(self.postgres, order, f"customer{self.rng.randrange(CUSTOMERS)}", self.rng.choice(PRODUCTS))
            case ("open",):
                shop.pay(self.postgres, order)
            case _:
                shop.cancel(self.postgres, order)

    def compare(self):
        with self.connect() as sql:
            # The source and the sinks first recover under load.
            with self.writing:
                self.change_order()
            self.wait_for_sinks(sql)

            with self.writing:
                self.change_order()
                self.wait_for_sinks(sql)
                self.servers.search.request("POST", "/listings/_refresh")
                readers.compare(self.postgres)

    def wait_for_sinks(self, sql):
        token = shop.last_token(sql)
        for sink in readers.TARGETS:
            shop.wait(sql, sink, token)

    def kill_members(self, *ranks):
        """The leader has rank 0."""
        members = self.cluster.settle()
        for rank in ranks:
            members[rank].kill()
        time.sleep(DOWN_SECONDS)

    def restart_members(self):
        for member in self.cluster.settle():
            member.stop()
            self.cluster.settle()

    def kill_postgres(self):
        with self.writing:
            self.kill_server(self.servers.postgres)
            self.postgres = psycopg.connect(os.environ["SHOP_POSTGRES"], autocommit=True)

    def kill_server(self, server):
        server.kill()
        time.sleep(DOWN_SECONDS)
        server.start()

    def connect(self):
        """Starts the stopped members, and connects to a follower."""
        follower = self.cluster.settle()[-1]
        return psycopg.connect(f"postgresql://shop@{follower.addresses['sql']}/daybook", autocommit=True)

    def seconds(self):
        return time.monotonic() - self.begin
