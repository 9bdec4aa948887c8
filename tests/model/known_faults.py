"""The operations that fail today. This is the only place that avoids a fault of Daybook.

Each function describes a fault, and returns whether the step could cause it. Such a step is skipped, unless the run has
`--enable NAME`. When you fix a fault, delete its function, and its entry in docs/known-problems.md.
"""

from schema import CAPTURED

FAULTS = {}
# These operations fail in every state, so a run need not reach them.
ALWAYS_FAILING = ("replace_column",)
INSERTIONS = ("write", "write_in_transaction", "write_all_rows", "change_key", "compact")
PARTITION_CHANGES = ("replace_partition", "change_type", "rewrite_column", "truncate")


def fault(function):
    FAULTS[function.__name__] = function
    return function


@fault
def table_renamed_and_back(world, step):
    """A captured table is renamed and renamed back before the source notices. The writes in between are lost."""
    return step.name == "rename_table" and step.table in CAPTURED and step in world.unawaited


@fault
def column_renamed_and_back(world, step):
    """A captured column is renamed and renamed back before the source notices. The values written in between are lost."""
    return step.name == "rename_column" and step.table in CAPTURED and step in world.unawaited


@fault
def replaced_column_is_null(world, step):
    """A captured column that takes the name of a dropped one becomes NULL."""
    return step.name == "replace_column"


@fault
def new_row_with_erased_key_is_lost(world, step):
    """The comparison after a change of partitions omits a new row if an earlier row with its key was erased."""
    if step.table != "payments" or not world.tables["payments"].has_erasure:
        return False
    if step.name in PARTITION_CHANGES:
        return unawaited(world, "payments", *INSERTIONS)
    return step.name in INSERTIONS and unawaited(world, "payments", *PARTITION_CHANGES)


@fault
def dropped_column_stalls_view(world, step):
    """A view stalls if a captured column is dropped that it does not read, and its other input has expired."""
    return meets_expired_input(world, step, "drop_column")


@fault
def altered_table_stalls_view(world, step):
    """A view stalls after a rename or a new type in a captured table, if its other input has expired."""
    return meets_expired_input(world, step, "rename_table", "rename_column", "change_type", "replace_column")


@fault
def renamed_column_loses_index(world, step):
    """After a captured column is renamed, its index is never ready again."""
    return step.name == "rename_column" and step.arguments["column"] == world.tables[step.table].indexed_column


@fault
def own_table_refuses_migration(world, step):
    """Daybook's own tables cannot rename a column, change its type, or add one with a default."""
    return step.name in ("rename_column", "change_type", "add_column_with_default") and step.table not in CAPTURED


def unawaited(world, table, *names):
    """The steps with these names that the source may not have read yet."""
    return [step for step in world.unawaited if step.table == table and step.name in names]


def meets_expired_input(world, step, *migrations):
    """Whether the source could read one of these migrations of `customers` after the view `visits` has lost clicks."""
    if step.name == "expire_clicks":
        return unawaited(world, "customers", *migrations)
    return step.name in migrations and step.table == "customers" and world.has_expired_clicks()
