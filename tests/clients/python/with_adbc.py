"""ADBC with its defaults. It reads results with binary COPY, sends Arrow values in binary, and begins a transaction itself."""

import concurrent.futures
import datetime
import decimal
import uuid

import adbc_driver_postgresql.dbapi as adbc
import pyarrow

from scenario import Wrong, equal, eventually, main, scenario, that
from sql_orders import Orders, array_type

MOMENT = datetime.datetime(2024, 2, 29, 1, 2, 3, 4)
# The types that the driver maps to an Arrow type in both directions.
ARROW_VALUES = {
    "boolean": pyarrow.scalar(True), "smallint": pyarrow.scalar(-7, "int16"), "integer": pyarrow.scalar(2**31 - 1, "int32"),
    "bigint": pyarrow.scalar(-2**63), "real": pyarrow.scalar(0.5, "float32"), "double precision": pyarrow.scalar(1e300),
    "text": pyarrow.scalar("çelik"), "varchar(9)": pyarrow.scalar("a b"), "char(3)": pyarrow.scalar("abc"), "bytea": pyarrow.scalar(b"\0\xff"),
    "date": pyarrow.scalar(MOMENT.date()), "time": pyarrow.scalar(MOMENT.time()), "timestamp": pyarrow.scalar(MOMENT),
    "timestamptz": pyarrow.scalar(MOMENT.replace(tzinfo=datetime.UTC)), "interval": pyarrow.scalar(pyarrow.MonthDayNano([14, -3, 5000])),
}
# For the other types: the parameter, and the result.
OTHER_VALUES = {
    "numeric": (decimal.Decimal("-12345678901234567890.123456789012"), "-12345678901234567890.123456789012"),
    "numeric(8, 2)": (decimal.Decimal("1.50"), "1.50"), "uuid": (str(uuid.UUID(int=7)), uuid.UUID(int=7)),
    "json": ('{"a":  1}', '{"a":  1}'), "jsonb": ('{"a":  1}', '{"a": 1}'),
}


class Store(Orders):
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.db = self.connect()
        self.cursor = self.db.cursor()

    def connect(self):
        return adbc.connect(f"postgresql://ann@{self.sql}/daybook")

    def rows(self, query, *parameters):
        return self.cursor.execute(query, parameters or None).fetchall()

    def committed(self, query):
        """The rows that another connection gets."""
        with self.connect() as other, other.cursor() as cursor:
            return cursor.execute(query).fetchall()

    def refused(self, sqlstate, action, *arguments):
        """Also ends the failed transaction."""
        try:
            action(*arguments)
        except adbc.Error as error:
            equal(sqlstate, error.sqlstate, str(error))
        else:
            raise Wrong(f"want {sqlstate}, but it succeeded")
        self.db.rollback()

    def close(self):
        self.cursor.close()
        self.db.close()


@scenario
def types(store):
    values = {kind: (value, value.as_py()) for kind, value in ARROW_VALUES.items()} | OTHER_VALUES
    for number, (kind, (value, result)) in enumerate(values.items()):
        table = f"{store.name}_{number}"
        column = pyarrow.array([value, None])
        parameters = pyarrow.table({"one": column, "many": pyarrow.ListArray.from_arrays([0, 2, 2], column)})
        want = [(result, [result, None]), (None, [])]
        array = array_type(kind)
        equal(want, store.cursor.execute(f"SELECT $1::{kind}, $2::{array}", parameters).fetchall(), f"parameters of {kind}")

        store.cursor.execute(f"CREATE TABLE {table} (one {kind}, many {array})")
        store.cursor.executemany(f"INSERT INTO {table} VALUES ($1::{kind}, $2::{array})", parameters)
        store.db.commit()
        equal(want, store.rows(f"SELECT * FROM {table} ORDER BY one IS NULL"), f"columns of {kind}")


@scenario
def ingested_types(store):
    """The driver creates the table from the Arrow schema, and fills it with binary COPY."""
    columns = {"id": [1, 2]}
    for kind, value in ARROW_VALUES.items():
        columns[kind] = pyarrow.array([value, None])
        columns[f"{kind} array"] = pyarrow.ListArray.from_arrays([0, 2, 2], columns[kind])
    data = pyarrow.table(columns)
    equal(2, store.cursor.adbc_ingest(store.name, data.append_column("price", [[decimal.Decimal("-1.25"), None]])), "the number of rows")
    store.db.commit()

    read = store.cursor.execute(f"SELECT * FROM {store.name} ORDER BY id").fetch_arrow_table()
    equal(["-1.25", None], read["price"].to_pylist(), "decimals")
    for name in data.column_names:
        equal((data[name].type, data[name].to_pylist()), (read[name].type, read[name].to_pylist()), name)
    equal(read.schema.types, store.db.adbc_get_table_schema(store.name).types, "the types in the catalog")


@scenario
def ingest_modes(store):
    def ingest(mode, ids):
        equal(len(ids), store.cursor.adbc_ingest(store.name, pyarrow.table({"id": ids}).to_reader(max_chunksize=300), mode), f"the count of {mode}")

    def expect(ids, what):
        equal([(id,) for id in ids], store.committed(f"SELECT id FROM {store.name} ORDER BY id"), what)

    for mode, ids, stored in [("create", range(1000), range(1000)), ("append", range(1000, 2000), range(2000)),
                              ("create_append", range(2000, 2010), range(2010)), ("replace", range(5), range(5))]:
        ingest(mode, ids)
        store.db.commit()
        expect(stored, f"after {mode}")

    ingest("append", [5])
    expect(range(5), "before the commit")
    store.db.rollback()
    expect(range(5), "after the rollback")


@scenario
def batches(store):
    store.cursor.execute(f"CREATE TABLE {store.name} (id bigint PRIMARY KEY, name text)")
    insert = f"INSERT INTO {store.name} VALUES ($1, $2)"
    rows = [(id, f"name {id}" if id % 7 else None) for id in range(100)]
    store.cursor.executemany(insert, rows)
    equal(100, store.cursor.rowcount, "inserted rows")
    store.cursor.executemany(f"DELETE FROM {store.name} WHERE id = $1", [(98,), (99,), (100,)])
    equal(2, store.cursor.rowcount, "deleted rows")
    store.db.commit()

    store.refused("23505", store.cursor.executemany, insert, [(100, "new"), (0, "again")])
    store.refused("23505", store.cursor.adbc_ingest, store.name, pyarrow.table({"id": [100, 0]}), "append")
    equal(rows[:98], store.committed(f"SELECT * FROM {store.name} ORDER BY id"), "the rows of the successful batches")


@scenario
def streaming(store):
    store.cursor.adbc_statement.set_options(**{"adbc.postgresql.batch_size_hint_bytes": "65536"})
    parts = list(store.cursor.execute("SELECT n FROM generate_series(1, 100000) n ORDER BY n").fetch_record_batch())
    that(len(parts) > 1, "the result has several batches")
    equal(list(range(1, 100001)), pyarrow.Table.from_batches(parts)["n"].to_pylist(), "all rows")


@scenario
def cancel(store):
    [(pid,)] = store.rows("SELECT pg_backend_pid()")
    active = f"SELECT 1 FROM pg_stat_activity WHERE pid = {pid} AND state = 'active' AND query LIKE 'COPY%generate_series%'"

    def cancel_the_query():
        eventually("the query", lambda: store.committed(active))
        store.cursor.adbc_cancel()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        cancelling = threads.submit(cancel_the_query)
        store.refused("57014", store.rows, "SELECT sum(n % 7) FROM generate_series(1, 100000) n, generate_series(1, 100000) m WHERE n + m > 0")
        cancelling.result()
    equal([(1,)], store.rows("SELECT 1"), "the next statement")


@scenario
def refusals(store):
    store.cursor.execute(f"CREATE TABLE {store.name} (id bigint NOT NULL CHECK (id > 0))")
    store.db.commit()
    store.refused("42601", store.rows, "SELEC 1")
    store.refused("42P01", store.rows, "SELECT * FROM nowhere_at_all")
    store.refused("22012", store.rows, "SELECT 1 / $1", 0)
    store.refused("22P02", store.rows, "SELECT $1::int", "x")
    for sqlstate, columns in [("23502", {"id": [1, None]}), ("23514", {"id": [1, 0]})]:
        store.refused(sqlstate, store.cursor.adbc_ingest, store.name, pyarrow.table(columns), "append")
    equal([], store.rows(f"SELECT * FROM {store.name}"), "the rows after the failed writes")


main(Store)
