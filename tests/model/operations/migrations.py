"""Changes of tables, in the captured database and in Daybook. None of them waits for the source.

Names and types alternate between two values, so a repeated migration is the rollback of a deployment.
"""

import contextlib
import copy
import random

import statements
from schema import CAPTURED, KEYED, PARTITIONS, UNUSED_COLUMNS, Column
from steps import ACTIONS, SEEDS, Skip, actions, migration, operation, require


@migration(weight=3, table=KEYED, type=("int", "text"))
def add_column(world, table, type, default=""):
    """A captured table reuses dropped names. In the other tables, the records still have the fields with those names."""
    free = [column for column in UNUSED_COLUMNS if column not in table.columns]
    require(free)
    name = free[0] if table.is_captured else f"{free[0]}_{table.dropped_columns}"
    world.alter(table, f"ADD COLUMN {name} {type} {default}")
    table.columns[free[0]] = Column(name, type)


@migration(weight=2, table=KEYED)
def add_column_with_default(world, table):
    add_column(world, table, "int", "DEFAULT 7")


@migration(weight=3, table=KEYED, column=UNUSED_COLUMNS)
def drop_column(world, table, column):
    require(column in table.columns)
    world.alter(table, f"DROP COLUMN {table.columns[column].name}")
    del table.columns[column]
    table.dropped_columns += 1


@migration(weight=2, table=KEYED, column=("label", "score", "document", "note"))
def rename_column(world, table, column):
    require(column in table.columns)
    renamed = table.columns[column]
    world.alter(table, f"RENAME COLUMN {renamed.name} TO {other_name(renamed.name)}")
    renamed.name = other_name(renamed.name)


@migration(weight=2, table=KEYED)
def change_type(world, table):
    column = table.columns["score"]
    column.type = "bigint" if column.type == "int" else "int"
    world.alter(table, f"ALTER COLUMN {column.name} TYPE {column.type}")


@migration(table=CAPTURED)
def rewrite_column(world, table):
    """Changes the values, although the type stays and PostgreSQL sends no changes."""
    column = table.columns["score"]
    world.alter(table, f"ALTER COLUMN {column.name} TYPE {column.type} USING {column.name} + 1")


@migration(table=CAPTURED)
def replace_column(world, table):
    """Fills another column from `score`, drops `score`, and gives its name to that column."""
    old = table.columns["score"]
    require("legacy" in table.columns and table.columns["legacy"].type == old.type)
    successor = table.columns.pop("legacy")
    world.write(table, [f"UPDATE {table.name} SET {successor.name} = {old.name}"])
    with world.transaction(table, "commit"):
        world.alter(table, f"DROP COLUMN {old.name}")
        world.alter(table, f"RENAME COLUMN {successor.name} TO {old.name}")


@migration(weight=2, table=KEYED)
def rename_table(world, table):
    world.alter(table, f"RENAME TO {other_name(table.name)}")
    table.name = other_name(table.name)


@migration(table=("payments",), partition=tuple(PARTITIONS))
def replace_partition(world, table, partition):
    world.in_model(f"DROP TABLE {partition}")
    world.in_model(statements.create_partition(table.name, partition))


@operation(weight=3, table=(*CAPTURED, "products"), seed=SEEDS, ending=("commit", "rollback"))
def migrate_in_transaction(world, table, seed, ending):
    rng = random.Random(seed)
    chosen = rng.choices([action for action in actions("migration") if action.accepts(table.id)], k=2)
    if table.is_captured:
        chosen.insert(1, ACTIONS["write"])

    before = copy.deepcopy((world.schema, world.unawaited))
    with world.transaction(table, ending):
        for action in chosen:
            with contextlib.suppress(Skip):
                world.perform(action.random_step(rng, table.id))
    if ending == "rollback":
        world.schema, world.unawaited = before
        world.reached["a migration that is rolled back"] += 1


def other_name(name):
    return name.removesuffix("_v2") if name.endswith("_v2") else f"{name}_v2"
