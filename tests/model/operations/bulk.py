"""Writes of several megabytes. Smaller ones cause neither a large step nor an early compaction."""

import contextlib
import random

import statements
import topics
from compare import expect_rows, multiset
from database import execute
from harness import wait_until
from schema import CAPTURED, KEYS
from steps import SEEDS, costly_operation

# If each row gets a document of each of these sizes, the topic exceeds the 4 MiB that an early compaction needs.
DOCUMENT_BYTES = range(20_000, 20_009)
WEEK_MS = 604_800_000
TABLE_WITH_VIEW = """
    SELECT p.{payments.id}, p.amount, length(p.{payments.document}), r.total, r.longest
    FROM {payments} p LEFT JOIN {revenue} r ON r.tenant = p.{payments.tenant}"""


@costly_operation(seed=SEEDS)
def read_during_large_transaction(world, seed):
    """A query that does not wait for the source must see all of the transaction or nothing, in both the table and its view."""
    rng = random.Random(seed)
    table = world.tables["payments"]
    with early_compaction(world, table, rng), world.node.connect() as session:
        session.execute("RESET daybook.source_lag_ms_max")

        def read():
            return execute(session, world.schema.for_daybook(TABLE_WITH_VIEW))

        def has_transaction():
            rows = read()
            if multiset(rows) == multiset(after):
                return True
            expect_rows("a result during a large transaction", rows, before)
            return False

        before = world.in_model(TABLE_WITH_VIEW)
        world.write(table, [*large_updates(table), statements.insert(rng, table, KEYS)], "commit")
        after = world.in_model(TABLE_WITH_VIEW)

        wait_until("the large transaction", has_transaction, pause_seconds=0.01)
        expect_rows("a result after a large transaction", read(), after)


@costly_operation(table=(*CAPTURED, "products"), seed=SEEDS)
def compact_early(world, table, seed):
    """Each row is written alone, so that the topic also has small batches to merge."""
    rng = random.Random(seed)
    with early_compaction(world, table, rng):
        world.write(table, [f"{update} WHERE {table.key} = {key}" for update in large_updates(table) for key in KEYS])
        world.write(table, [statements.insert(rng, table, KEYS)])


@contextlib.contextmanager
def early_compaction(world, table, rng):
    """Gives the table all its rows. After the block, it waits until compaction has removed the first records that the block has written."""
    world.node.start_all()
    world.catch_up()
    world.write(table, [statements.insert(rng, table, KEYS)])
    world.catch_up()
    world.backup = None

    # No segment becomes full, so Kafka's rule does not apply.
    topic = world.node.topic(table)
    topics.configure(world.node, topic, "compression.type=uncompressed", f"segment.ms={WEEK_MS}", "min.cleanable.dirty.ratio=0")
    [(first,)] = world.node.sql("SELECT end_offset FROM daybook.partitions WHERE topic = %s", [topic])
    yield

    world.catch_up()
    topics.configure(world.node, topic, "daybook.compaction.delay.ms=0")
    remaining = f"""SELECT 1 FROM records('{topic}') WHERE "offset" BETWEEN {first} AND {first + len(KEYS)} AND octet_length(value) > {DOCUMENT_BYTES[0]}"""
    wait_until(f"the early compaction of {topic}", lambda: not world.node.sql(remaining))
    topics.configure(world.node, topic, "compression.type=producer", "daybook.compaction.delay.ms=60000")


def large_updates(table):
    return [f"UPDATE {table.name} SET {table.columns['document'].name} = repeat('x', {size})" for size in DOCUMENT_BYTES]
