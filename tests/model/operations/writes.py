"""Writes by SQL, by a Kafka producer and in the captured database. The table determines which is used."""

import contextlib
import json
import random

import psycopg
import statements
import topics
from compare import expect_rows
from schema import CAPTURED, KEYED, KEYS, TABLES, Writer
from steps import SEEDS, Failure, operation, require
from world import transaction


@operation(weight=14, table=TABLES, seed=SEEDS)
def write(world, table, seed):
    world.write(table, random_changes(table, seed))
    world.reached[f"a write to {table.writer.value}"] += 1


@operation(weight=8, table=TABLES, seed=SEEDS, ending=("commit", "commit", "rollback"))
def write_in_transaction(world, table, seed, ending):
    if table.writer is Writer.SQL:
        lock_beside_rival(world, table, seed, ending)
    world.write(table, random_changes(table, seed), ending)


@operation(weight=3, table=KEYED, seed=SEEDS)
def write_all_rows(world, table, seed):
    is_pinned = table.writer is Writer.SQL and not world.is_before_upgrade
    with unchanged_in_snapshot(world, table) if is_pinned else contextlib.nullcontext():
        world.write(table, [statements.insert(random.Random(seed), table, KEYS)])


@operation(weight=3, table=("stock", "clicks"), seed=SEEDS, codec=("gzip", "snappy", "lz4", "zstd"))
def produce_compressed(world, table, seed, codec):
    world.produce(table, random_changes(table, seed), "autocommit", codec)


@operation(weight=2, table=("stock",), seed=SEEDS)
def produce_with_other_spelling(world, table, seed):
    """The keys are objects instead of numbers, and must still change the same rows."""
    field = next(column.field for column in table.columns.values() if column.name == table.key)
    world.produce(table, random_changes(table, seed), "autocommit", spelling=f'{{"{field}": %s}}')


@operation(weight=2, table=("stock",))
def produce_unfit_value(world, table):
    """No text can have the character U+0000. Only the readers of that value must fail, until the row is produced again."""
    fields = ", ".join(f"'{column.field}', {column.name}" for column in table.columns.values())
    rows = world.in_model(f"SELECT {table.key}::text, json_build_object({fields})::text FROM {table.name} ORDER BY 1 LIMIT 1")
    require(rows)
    [(key, row)] = rows
    unfit = json.loads(row, parse_float=str) | {table.columns["label"].field: "\0"}
    topics.produce(world.node, table.id, [(key, json.dumps(unfit))], "autocommit", "none")

    for query in ("SELECT {stock.id}, {stock.score} FROM {stock}", "SELECT {stock.label} FROM {stock} WHERE {stock.id} <> " + key):
        expect_rows("a table with an unfit value", world.in_daybook(query), world.in_model(query))
    try:
        raise Failure("an unfit value was read", str(world.in_daybook("SELECT {stock.label} FROM {stock}")))
    except psycopg.errors.SystemError:
        topics.produce(world.node, table.id, rows, "autocommit", "none")
    world.changed.add(table.id)


@operation(weight=2, table=(*CAPTURED, "products"), seed=SEEDS)
def change_key(world, table, seed):
    """In `customers`, the change cascades to the orders. In `payments`, the row can move to another partition."""
    used = [key for (key,) in world.in_model(f"SELECT {table.key} FROM {table.name} ORDER BY 1")]
    free = [key for key in KEYS if key not in used]
    require(used and free)
    rng = random.Random(seed)
    new, old = rng.choice(free), rng.choice(used)
    world.moved_keys |= {(table.id, new), (table.id, old)}
    world.write(table, [f"UPDATE {{{table.id}}} SET {table.key} = {new} WHERE {table.key} = {old}"])


@operation(table=("orders", "payments", "products"))
def truncate(world, table):
    world.write(table, [f"TRUNCATE {{{table.id}}}"])


def lock_beside_rival(world, table, seed, ending):
    """Two transactions lock some rows. The second must fail exactly if the first has committed a conflicting lock."""
    rng = random.Random(seed)
    modes = [rng.choice(["UPDATE", "SHARE"]) for _ in range(2)]
    first, second = [f"SELECT {table.key} FROM {{{table.id}}} WHERE {table.key} % {rng.randint(2, 5)} = 1 FOR {mode}" for mode in modes]
    must_conflict = ending == "commit" and "UPDATE" in modes and bool(set(world.in_model(first)) & set(world.in_model(second)))

    has_conflict = False
    try:
        with world.node.connect() as rival, rival.transaction():
            rival.execute(world.schema.for_daybook(second))
            with transaction(world.node.session(), ending):
                expect_rows("locked rows", world.in_daybook(first), world.in_model(first))
    except psycopg.errors.SerializationFailure:
        has_conflict = True
    if has_conflict != must_conflict:
        raise Failure("a wrong outcome of row locks", f"conflict: {has_conflict}, after {ending} of {first} beside {second}")


@contextlib.contextmanager
def unchanged_in_snapshot(world, table):
    """A transaction that has read the table must get the same rows after the block, whatever the table retains."""
    query = world.schema.for_daybook(table.query)
    expected = world.in_model(table.query)
    with world.node.connect() as reader, reader.transaction():
        reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        expect_rows("the snapshot of a transaction", reader.execute(query).fetchall(), expected)
        yield
        expect_rows("the table after a write", world.in_daybook(table.query), world.in_model(table.query))
        expect_rows("the snapshot after a write", reader.execute(query).fetchall(), expected)


def random_changes(table, seed):
    rng = random.Random(seed)
    return [statements.change(rng, table) for _ in range(rng.randint(1, 4))]
