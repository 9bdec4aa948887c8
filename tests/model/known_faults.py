"""The operations that fail today. This is the only place that avoids a fault of Daybook.

Each function describes a fault, and returns whether the step could cause it. Such a step is skipped, unless the run has
`--enable NAME`. When you fix a fault, delete its function, and its entry in docs/known-problems.md.
"""

FAULTS = {}
INSERTIONS = ("write", "write_in_transaction", "write_all_rows", "change_key", "compact")
PARTITION_CHANGES = ("replace_partition", "change_type", "rewrite_column", "truncate")


def fault(function):
    FAULTS[function.__name__] = function
    return function


@fault
def new_row_with_erased_key_is_lost(world, step):
    """The comparison after a change of partitions omits a new row if an earlier row with its key was erased."""
    if step.table != "payments" or not world.tables["payments"].has_erasure:
        return False
    if step.name in PARTITION_CHANGES:
        return unawaited(world, "payments", *INSERTIONS)
    return step.name in INSERTIONS and unawaited(world, "payments", *PARTITION_CHANGES)


def unawaited(world, table, *names):
    """The steps with these names that the source may not have read yet, or would read again after a restore."""
    steps = world.unawaited + (world.backup.unawaited if world.backup else [])
    return [step for step in steps if step.table == table and step.name in names]
