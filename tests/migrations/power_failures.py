"""After retention has removed the records of a table, its files have the only copy of its rows. A power failure must not lose them."""

import concurrent.futures
import contextlib
import itertools
import random

import psycopg
from deployment import Deployment
from harness import long_tier, wait_until
from harness.power import Power

SETTINGS = {"wal.sync": "always", "wal.segment_bytes": "1MiB", "checkpoint.interval_ms": 200, "cleaner.retention_interval_ms": 100,
            "sql.view_checkpoint_interval_ms": 50}
# With a few of these rows, the store writes sorted files and merges them.
LARGE_BYTES = 400_000
KEYS = 24


def test_a_table_whose_records_have_expired_survives_power_failures():
    survive(failures=2)


@long_tier
def test_a_table_whose_records_have_expired_survives_many_power_failures():
    survive(failures=30)


def survive(failures):
    rng = random.Random(failures)
    app = Deployment(settings=SETTINGS)
    power = Power(app, counted_paths="/views/")
    with app:
        app.run("topic", "create", "notes", "--partitions=1", "--config=retention.ms=1", "--config=segment.ms=1")
        app.sql("CREATE TABLE notes (id int PRIMARY KEY, version int, body text) FROM TOPIC notes FORMAT JSON ENVELOPE UPSERT",
                "CREATE MATERIALIZED VIEW total AS SELECT sum(version) FROM notes")
        writer = Writer(app)
        writer.write(KEYS)

        for failure in range(failures):
            # No later statement writes this row again.
            writer.write_row(KEYS + failure, 10)
            app.wait_for_rows("SELECT end_offset - start_offset FROM daybook.partitions WHERE topic = 'notes'", [(0,)])

            if failure % 3 == 0:
                power.cut(keeps_names=False)
            else:
                power.fail_after(rng.randrange(30))
                cut_during_writes(power, writer, keeps_names=failure % 3 == 1)
            app.start()
            writer.check()

        assert list(app.data.glob("shard-0/views/table-*/*.sorted")), "the table is too small to have sorted files"


def cut_during_writes(power, writer, keeps_names):
    with concurrent.futures.ThreadPoolExecutor() as threads:
        writing = threads.submit(writer.write, 10_000)
        try:
            wait_until("the power fails", lambda: power.has_failed() or writing.done() and writing.result())
        finally:
            power.cut(keeps_names)
        with contextlib.suppress(psycopg.Error):
            writing.result()


class Writer:
    """Knows the version and the length of each row."""

    def __init__(self, app):
        self.app = app
        self.versions = itertools.count()
        self.keys = itertools.cycle(range(KEYS))
        self.acknowledged = {}
        self.attempted = {}

    def write(self, count):
        for key in itertools.islice(self.keys, count):
            self.write_row(key, LARGE_BYTES if key % 2 else 10)

    def write_row(self, key, length):
        version = next(self.versions)
        self.attempted = self.acknowledged | {key: (version, length)}
        self.app.sql(f"INSERT INTO notes VALUES ({key}, {version}, repeat('x', {length})) "
                     "ON CONFLICT (id) DO UPDATE SET version = excluded.version, body = excluded.body")
        self.acknowledged = self.attempted

    def check(self):
        """Only the statement that the failure has interrupted may be missing."""
        rows = {key: (version, length) for key, version, length in self.app.sql("SELECT id, version, length(body) FROM notes")}
        assert rows in (self.acknowledged, self.attempted), f"the table has {rows} instead of {self.acknowledged}"
        self.app.expect("SELECT * FROM total", [(sum(version for version, _ in rows.values()),)])
        self.acknowledged = rows
