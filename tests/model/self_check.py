"""Shows at the end of a run that each reader, and the check of health, can fail."""

import random

import health
import readers
import statements
from harness import wait_until
from operations.access import disable_row_security, grant
from schema import KEYS
from steps import Failure, actions


def run(world):
    rng = random.Random(0)
    grant(world, world.tables["orders"])
    disable_row_security(world, world.tables["orders"])
    readers.scans(world)

    # Only the session of the model sees uncommitted rows. To the readers, Daybook appears to have lost these writes.
    with world.database.session.transaction(force_rollback=True):
        for table in world.tables.values():
            world.in_model(statements.insert(rng, table, KEYS))
        readers.remember(world, "orders")
        for reader in actions("reader"):
            expect_failure(reader.name, "differs", lambda: world.perform(reader.random_step(rng)))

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
