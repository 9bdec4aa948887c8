"""Makes a sequence of steps from a seed.

Most faults need several operations on one table with no wait in between, which independent choices rarely give. So a
sequence consists of episodes: some operations that prefer one table, followed by readers.
"""

import itertools
import random

from schema import CAPTURED, KEYED
from steps import ACTIONS, Step, actions

# This follows every episode, because a later operation could repair a wrong row.
REGULAR_READER = "changes"
# Costly operations take turns at this distance, which is more than the length of the short form.
COSTLY_INTERVAL_STEPS = 450
SEPARATE_INTERVAL_STEPS = 60
# The steps before and after a burst. The source follows it, reads it later, or loses it in a restore. A start costs as much as ten steps.
BURST_SURROUNDINGS = [
    *4 * [([], [])],
    *4 * [([Step("pause_source")], [])],
    ([Step("kill_server")], []),
    ([Step("back_up")], [Step("restore")]),
]


def generate(seed, is_enough):
    """Yields steps until `is_enough()`, and then each reader. A longer sequence with the same seed begins with the same steps."""
    rng = random.Random(seed)
    steps = with_operations(episodes(rng), "costly", COSTLY_INTERVAL_STEPS, random.Random(seed))
    yield from itertools.takewhile(lambda _: not is_enough(), with_operations(steps, "separate", SEPARATE_INTERVAL_STEPS, random.Random(seed)))
    # A short run seldom reaches these two by chance. A view reads that column, so the change must be refused.
    yield Step("change_type", {"table": "products", "column": "score"})
    yield Step("outrun_sql_process")
    for reader in actions("reader"):
        yield reader.random_step(rng)


def with_operations(steps, kind, interval, rng):
    for action in shuffled_cycle(rng, actions(kind)):
        yield from itertools.islice(steps, interval)
        yield action.random_step(rng)


def episodes(rng):
    operations = shuffled_cycle(rng, [action for action in actions("operation", "migration") for _ in range(action.weight)])
    readers = shuffled_cycle(rng, [action for action in actions("reader") if action.name != REGULAR_READER])
    tables = shuffled_cycle(rng, [*KEYED, *CAPTURED, "clicks"])
    while True:
        table = next(tables)
        if table in KEYED and rng.random() < 0.4:
            yield from burst(rng, table)
        else:
            for action in itertools.islice(operations, rng.randint(4, 12)):
                yield action.random_step(rng, table if rng.random() < 0.6 else None)

        yield Step(REGULAR_READER)
        for action in itertools.islice(readers, 2):
            yield action.random_step(rng)


def burst(rng, table):
    """Migrations with writes in between. Half of the bursts repeat them in reverse order, which restores names and types."""
    candidates = [action for action in actions("migration") if action.accepts(table)]
    # Many migrations make the source compare the table, which hides the faults of the others. So short bursts are frequent.
    count = rng.choice([1, 1, 2, 3])
    migrations = [action.random_step(rng, table) for action in rng.sample(candidates, count)]
    if rng.random() < 0.5:
        migrations += migrations[::-1]

    before, after = rng.choice(BURST_SURROUNDINGS)
    yield from before
    for migration in migrations:
        yield migration
        if rng.random() < 0.8:
            yield ACTIONS["write"].random_step(rng, table)
    yield from after


def shuffled_cycle(rng, items):
    """Yields all items before it repeats one, so that a short run has each of them."""
    while True:
        yield from rng.sample(items, len(items))
