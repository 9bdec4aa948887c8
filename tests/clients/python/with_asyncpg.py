"""asyncpg with its defaults. It lets the server choose the types of parameters, and sends and reads all values in binary."""

import asyncio
import datetime
import decimal
import functools
import io
import uuid

import asyncpg

from scenario import Wrong, equal, main, scenario
from sql_orders import Orders

VALUES = {
    "boolean": True, "smallint": -7, "integer": 2**31 - 1, "bigint": -2**63, "real": 0.5, "double precision": 1e300,
    "numeric": decimal.Decimal("-12345678901234567890.123456789012"), "numeric(8, 2)": decimal.Decimal("1.50"), "text": "çelik", "varchar(9)": "a b",
    "bytea": b"\0\xff", "uuid": uuid.UUID(int=7), "json": '{"a":  1}', "jsonb": '{"a": 1}', "date": datetime.date(2027, 1, 9), "time": datetime.time(1, 2, 3, 4),
    "timestamp": datetime.datetime(2027, 1, 9, 1, 2, 3, 4), "timestamptz": datetime.datetime(2027, 1, 9, tzinfo=datetime.UTC),
    "interval": datetime.timedelta(days=3, microseconds=5),
}


class Store(Orders):
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.url = f"postgresql://ann@{self.sql}/daybook"

    def close(self):
        pass


def connected(run):
    """Makes a scenario from a coroutine that takes a connection and the store."""
    async def with_connection(store):
        db = await asyncpg.connect(store.url)
        try:
            await run(db, store)
        finally:
            await db.close()

    return scenario(functools.wraps(run)(lambda store: asyncio.run(with_connection(store))))


async def refused(kind, action):
    try:
        await action
    except kind:
        return
    raise Wrong(f"want {kind.__name__}, but it succeeded")


@connected
async def types(db, store):
    for number, (kind, value) in enumerate(VALUES.items()):
        table, array = f"{store.name}_{number}", [value, None]
        equal(value, await db.fetchval(f"SELECT $1::{kind}", value), kind)
        equal(None, await db.fetchval(f"SELECT $1::{kind}", None), f"NULL of {kind}")

        await db.execute(f"CREATE TABLE {table} (one {kind}, many {kind}[])")
        await db.execute(f"INSERT INTO {table} VALUES ($1, $2)", value, array)
        equal((value, array), tuple(await db.fetchrow(f"SELECT * FROM {table}")), f"columns of {kind}")
        if not kind.startswith("json"):
            equal(1, await db.fetchval(f"SELECT count(*) FROM {table} WHERE one = $1 AND one = ANY($2)", value, array), f"a condition on {kind}")


@connected
async def batches_and_copy(db, store):
    await db.execute(f"CREATE TABLE {store.name} (id int PRIMARY KEY, name text)")
    insert = f"INSERT INTO {store.name} VALUES ($1, $2)"
    await db.executemany(insert, [(id, f"name {id}") for id in range(100)])
    await refused(asyncpg.UniqueViolationError, db.executemany(insert, [(100, "new"), (0, "again")]))
    equal("COPY 100", await db.copy_records_to_table(store.name, records=[(id, None) for id in range(100, 200)]), "COPY FROM")

    output = io.BytesIO()
    await db.copy_from_query(f"SELECT * FROM {store.name} WHERE id = ANY($1) ORDER BY id", [99, 100], output=output, format="csv")
    equal(b"99,name 99\n100,\n", output.getvalue(), "COPY TO")


@connected
async def cursors_and_transactions(db, store):
    await db.execute(f"CREATE TABLE {store.name} (id int PRIMARY KEY); INSERT INTO {store.name} SELECT generate_series(1, 120)")
    async with db.transaction():
        equal(list(range(11, 121)), [row["id"] async for row in db.cursor(f"SELECT id FROM {store.name} WHERE id > $1 ORDER BY id", 10)], "all rows")
        cursor = await db.cursor(f"SELECT id FROM {store.name} ORDER BY id")
        await cursor.forward(5)
        equal([6, 7], [row["id"] for row in await cursor.fetch(2)], "after a move")

        async def nested():
            async with db.transaction():
                await db.execute(f"DELETE FROM {store.name} WHERE id > $1", 1)
                await db.execute(f"INSERT INTO {store.name} VALUES (1)")

        await refused(asyncpg.UniqueViolationError, nested())
    async with db.transaction():
        cursor = await db.cursor(f"SELECT id FROM {store.name}")
        await cursor.fetch(1)
        await refused(asyncpg.DivisionByZeroError, db.execute("SELECT 1 / 0"))
        await refused(asyncpg.InFailedSQLTransactionError, cursor.fetch(1))
    equal(120, await db.fetchval(f"SELECT count(*) FROM {store.name}"), "after the rollback to a savepoint")


@connected
async def timeouts_and_errors(db, store):
    await refused(TimeoutError, db.execute("SELECT pg_sleep($1)", 3600, timeout=0.2))
    await refused(asyncpg.UndefinedTableError, db.fetch("SELECT * FROM nowhere_at_all"))
    equal(1, await db.fetchval("SELECT 1"), "after the errors")


@connected
async def a_migration(db, store):
    await db.execute(f"CREATE TABLE {store.name} (id int PRIMARY KEY, n int); INSERT INTO {store.name} VALUES (1, 0)")
    update = f"UPDATE {store.name} SET n = n + 1 RETURNING *"
    await db.fetchrow(update)
    await db.execute(f"ALTER TABLE {store.name} ADD note text")
    equal((1, 2, None), tuple(await db.fetchrow(update)), "the driver prepares the statement again")

    select = f"SELECT * FROM {store.name}"
    await db.execute(f"ALTER TABLE {store.name} ADD phone text; UPDATE {store.name} SET note = 'a', phone = '555'")
    await db.fetchrow(select)
    await db.execute(f"ALTER TABLE {store.name} DROP note; ALTER TABLE {store.name} ADD note text")
    equal({"id": 1, "n": 2, "phone": "555", "note": None}, dict(await db.fetchrow(select)), "columns of one type have changed places")


@connected
async def indexes_in_the_catalog(db, store):
    await db.execute(f"CREATE TABLE {store.name} (a int, b int, PRIMARY KEY (b, a))")
    index = await db.fetchrow(f"SELECT indkey, indoption FROM pg_index WHERE indrelid = '{store.name}'::regclass")
    equal(([2, 1], [0, 0]), tuple(index), "the columns of the key")


@connected
async def a_pool(_db, store):
    async with asyncpg.create_pool(store.url, min_size=1, max_size=1) as pool:
        await pool.execute("SET application_name = 'first'; SELECT pg_advisory_lock(hashtext('pool'))")
        equal("", await pool.fetchval("SHOW application_name"), "a setting after the reset")
        equal(0, await pool.fetchval("SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()"), "locks after the reset")


main(Store)
