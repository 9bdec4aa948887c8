"""Shows at the end of a run that each reader, and the check of health, can fail."""

import random

import health
import readers
import statements
from harness import wait_until
from operations.access import disable_row_security, grant
from schema import KEYS, SECRET
from steps import Failure, actions


def run(world):
    rng = random.Random(0)
    grant(world, world.tables["orders"])
    disable_row_security(world, world.tables["orders"])
    world.changed.add("orders")
    readers.scans(world)

    # Only the session of the model sees uncommitted rows. To the readers, Daybook appears to have lost these writes.
    with world.database.session.transaction(force_rollback=True):
        for table in world.tables.values():
            world.in_model(statements.insert(rng, table, KEYS))
        world.in_model("INSERT INTO click_events (key) VALUES (0)")
        readers.remember(world, "orders")
        for reader in actions("reader"):
            if reader.function is not readers.verification:
                expect_failure(reader.name, "differs", lambda: world.perform(reader.random_step(rng)))

    # VERIFY SOURCE would wait for that transaction. A temporary table also hides the real one only from the model.
    world.in_model("CREATE TEMPORARY TABLE {orders} AS SELECT generate_series(1, 100)")
    expect_failure("verification", "differs", lambda: readers.verification(world))
    world.in_model("DROP TABLE pg_temp.{orders}")

    world.write(world.tables["stock"], [statements.insert(rng, world.tables["stock"], [0]), f"UPDATE {{stock}} SET {{stock.label}} = '{SECRET}'"])
    expect_failure("the search for masked values", "has a masked value", lambda: readers.consumers(world))

    world.node.sql("CREATE TABLE divisors AS SELECT 0 AS divisor")
    world.node.sql("CREATE MATERIALIZED VIEW quotients AS SELECT 1 / divisor AS quotient FROM divisors")
    wait_until("a failing view", lambda: world.node.sql(health.PROBLEMS))
    expect_failure("the check of health", "is failing", lambda: health.check(world.node))


def expect_failure(name, summary_ending, check):
    try:
        check()
    except Failure as failure:
        if not failure.summary.endswith(summary_ending):
            raise
    else:
        raise AssertionError(f"{name} did not notice a deliberate fault")
