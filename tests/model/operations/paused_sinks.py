"""Compaction while sinks are paused. It must keep every record for a sink that appends, and upserts must catch up."""

import random

import health
import statements
import topics
from database import execute
from harness import wait_until
from schema import KEYS
from steps import SEEDS, Failure, costly_operation

from operations.removals import DAY_MS, offsets, record_key

SINKS = ("appended", "replica", "spend_out", "inventory_out")


@costly_operation(table=("orders", "products", "stock"), key=KEYS, seed=SEEDS)
def compact_behind_paused_sinks(world, table, key, seed):
    rng = random.Random(seed)
    world.node.start_all()
    world.catch_up()
    world.backup = None
    topic = world.node.topic(table)

    def replace_row():
        world.write(table, [statements.insert(rng, table, [key])])
        world.catch_up()

    # Each write gets its own segment. With this ratio, compaction is never due.
    topics.configure(world.node, topic, "segment.ms=1", "min.cleanable.dirty.ratio=1")
    replace_row()
    written_key = record_key(world, table, topic, key)
    earlier = max(offsets(world, topic, written_key))
    for _ in range(3):
        replace_row()

    world.node.sql(f"CREATE SINK appended FROM TOPIC '{topic}' INTO POSTGRES (connection = '{world.database.url('target')}', table = 'appended')")
    health.wait_for(world.node, "SINK appended")
    for sink in SINKS:
        world.node.sql(f"ALTER SINK {sink} PAUSE")

    replace_row()
    world.write(table, [f"DELETE FROM {{{table.id}}} WHERE {table.key} = {key}"])
    replace_row()
    expected = set(world.node.sql(f"""SELECT partition, "offset" FROM records('{topic}')"""))

    def is_compacted():
        replace_row()
        return earlier not in offsets(world, topic, written_key)

    topics.configure(world.node, topic, "min.cleanable.dirty.ratio=0", "delete.retention.ms=0")
    wait_until(f"the compaction of {topic} up to its sink", is_compacted, pause_seconds=0.3)
    topics.configure(world.node, topic, "segment.ms=100", f"delete.retention.ms={DAY_MS}")

    for sink in SINKS:
        world.node.sql(f"ALTER SINK {sink} RESUME")
    health.wait_for(world.node, "SINK appended")
    if missing := expected - set(execute(world.database.target, 'SELECT partition, "offset" FROM appended')):
        raise Failure("a paused sink has missed records", f"{sorted(missing)} of {topic}")
    if world.node.sql("SELECT 1 FROM daybook.parked_rows WHERE sink = 'appended'"):
        raise Failure("a paused sink reports a loss", topic)

    world.node.sql("DROP SINK appended")
    execute(world.database.target, "DROP TABLE appended")
