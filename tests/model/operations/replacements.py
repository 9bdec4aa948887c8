"""A captured column or table is dropped, and another one takes its name. Its views, policies, grants and index must move to that one."""

import contextlib
import random

import health
import psycopg
import readers
import statements
from operations.migrations import other_type
from schema import CAPTURED, KEYS, VIEWS, dependents
from steps import SEEDS, Failure, migration, operation, require


@migration(weight=3, table=CAPTURED, column=("score", "score", "label", "tenant"), type=("same", "other"), ending=("commit", "autocommit"))
def replace_column(world, table, column, type, ending):
    world.require_new_column(table)
    replaced = table.columns[column]
    # A policy denies unless the source has seen both columns together. It does not in an empty table, or if it compares the table.
    is_read_by_policy = column == "tenant" and world.database.sql("SELECT 1 FROM pg_policies")
    if is_read_by_policy:
        require(not world.is_in_transaction() and world.in_model(table.query))
        world.backup = None
        world.catch_up()
    # If the table is replaced too, the source continues the column by its name, and so keeps its earlier names.
    world.separate(table, "replacement after a swap" if has_successor(table, replaced) else "replacement")
    if type == "other":
        replaced.type = other_type(replaced.type)
    if has_successor(table, replaced):
        ending = "commit"

    with keeping_policies(world), world.transaction(table, ending):
        successor = fill_successor(world, table, replaced)
        changes = [f"DROP COLUMN {replaced.name}", f"RENAME COLUMN {successor} TO {replaced.name}"]
        for change in changes:
            world.in_model(f"ALTER TABLE {table.name} {change}")

    if world.mysql:
        # In MySQL, only a single statement is atomic.
        for change in [", ".join(changes)] if ending == "commit" else changes:
            world.mysql.sql(f"ALTER TABLE {table.name} {change}")
    if is_read_by_policy:
        world.catch_up()


@operation(column=("customers.label", "orders.score", "payments.document"), seed=SEEDS)
def drop_column_of_view(world, column, seed):
    """Until the column has a successor, exactly its readers fail. They must miss none of the writes in that time."""
    table_id, column_id = column.split(".")
    table = world.tables[table_id]
    world.require_new_column(table)
    dropped = table.columns[column_id]
    require(not has_successor(table, dropped))
    world.separate(table, "replacement")
    name = dropped.name
    dropped.name = fill_successor(world, table, dropped)
    world.alter(table, f"DROP COLUMN {name}")

    rng = random.Random(seed)
    world.write(table, [statements.insert(rng, table, rng.sample(KEYS, 5))])
    world.catch_up()
    health.check(world.node, dependents(column))
    for view in VIEWS:
        if f"{{{column}}}" in VIEWS[view]:
            expect_missing_column(world, view)
        elif view not in dependents(column):
            readers.read_view(world, view)

    world.separate(table, "replacement")
    world.alter(table, f"RENAME COLUMN {dropped.name} TO {name}")
    dropped.name = name


@migration(weight=2, table=("customers", "orders"), key=KEYS)
def replace_table(world, table, key):
    """Works like a tool for online schema changes. One row of the copy differs, so that a reader of the old rows is noticed."""
    require(not world.is_in_transaction())
    world.separate(table, "replacement")
    new = f"_{table.name}_new"
    old = f"_{table.name}_old"
    world.in_database(table, "ALTER TABLE {orders} DROP CONSTRAINT ordered_by")
    world.in_database(table, f"CREATE TABLE {new} (LIKE {table.name} INCLUDING ALL)")
    world.in_database(table, f"INSERT INTO {new} SELECT * FROM {table.name}")
    world.in_database(table, f"UPDATE {new} SET {table.columns['label'].name} = 'copied' WHERE {table.key} = {key}")

    copy_rights(world, table.name, new)
    with keeping_policies(world):
        world.in_model(f"ALTER TABLE {table.name} RENAME TO {old}; ALTER TABLE {new} RENAME TO {table.name}")
    if world.mysql:
        world.mysql.sql(f"RENAME TABLE {table.name} TO {old}, {new} TO {table.name}")
    world.in_database(table, f"DROP TABLE {old}")
    world.in_database(table, statements.FOREIGN_KEY)
    world.snapshots.clear()


def has_successor(table, column):
    """After a swap, another column has an earlier name of this one. If this one is only dropped, its readers move there."""
    return any(other.name in column.earlier_names for other in table.columns.values() if other is not column)


def fill_successor(world, table, column):
    """Returns the name of the new column. Some values differ, so that a reader of the old column is noticed."""
    table.dropped_columns += 1
    column.earlier_names.clear()
    name = f"successor_{table.dropped_columns}"
    other = "'acme'" if column.type == "text" else "5"
    world.alter(table, f"ADD COLUMN {name} {column.type}")
    world.write(table, [f"UPDATE {table.name} SET {name} = CASE WHEN {table.key} % 4 = 0 THEN {other} ELSE {column.name} END"])
    return name


def expect_missing_column(world, view):
    try:
        rows = world.in_daybook(world.schema.query(view))
    except psycopg.DatabaseError as error:
        if "column" not in str(error):
            raise
    else:
        raise Failure(f"view {view} has a result without its column", rows)


@contextlib.contextmanager
def keeping_policies(world):
    """PostgreSQL does not move policies to a successor, so the model creates them again. Daybook gets no such help."""
    policies = world.database.sql("SELECT tablename, qual FROM pg_policies")
    for table, _ in policies:
        world.database.sql(f"DROP POLICY visible ON {table}")
    yield
    for table, condition in policies:
        world.database.sql(f"CREATE POLICY visible ON {table} USING ({condition})")


def copy_rights(world, original, copy):
    query = "SELECT has_table_privilege('ann', oid, 'SELECT'), relrowsecurity FROM pg_class WHERE oid = %s::regclass"
    [(is_granted, has_row_security)] = world.database.sql(query, [original])
    if is_granted:
        world.database.sql(f"GRANT SELECT ON {copy} TO ann")
    if has_row_security:
        world.database.sql(f"ALTER TABLE {copy} ENABLE ROW LEVEL SECURITY")
