"""psycopg 3 against the SQL listener: both protocols, text and binary, cursors on both sides, COPY, cancelling."""

import contextlib
import datetime
import decimal
import threading
import uuid

import psycopg
from psycopg import errors
from psycopg.rows import dict_row
from psycopg.types.json import Json, Jsonb

from scenario import Wrong, equal, main, scenario, that
from sql_orders import ORDERS, Orders, array_type

UTC = datetime.timezone.utc
VALUES = [
    ("true", True), ("7::smallint", 7), ("'-2147483648'::int", -(2**31)), ("9223372036854775807::bigint", 2**63 - 1),
    ("1.5::real", 1.5), ("0.1::float8", 0.1), ("'Infinity'::float8", float("inf")),
    ("12345678901234567890.12::numeric(38,2)", decimal.Decimal("12345678901234567890.12")),
    ("-0.05::numeric(10,2)", decimal.Decimal("-0.05")), ("'ünï \"q\"'", "ünï \"q\""), ("NULL::text", None),
    ("'2024-02-29'::date", datetime.date(2024, 2, 29)), ("'12:34:56.789'::time", datetime.time(12, 34, 56, 789000)),
    ("'2024-02-29 12:00:00.5'::timestamp", datetime.datetime(2024, 2, 29, 12, 0, 0, 500000)),
    ("'2024-02-29 12:00:00+02'::timestamptz", datetime.datetime(2024, 2, 29, 10, 0, tzinfo=UTC)),
    ("INTERVAL '1 day 02:03:04'", datetime.timedelta(days=1, seconds=7384)),
    ("'123e4567-e89b-12d3-a456-426614174000'::uuid", uuid.UUID("123e4567-e89b-12d3-a456-426614174000")),
    ("'{\"a\": [1, null]}'::jsonb", {"a": [1, None]}), ("ARRAY[1, 2, 3]::bigint[]", [1, 2, 3]), ("ARRAY['a', 'b c']", ["a", "b c"]),
]
# One value of each type.
TYPED_VALUES = {
    "boolean": True, "smallint": -7, "integer": 2**31 - 1, "bigint": -2**63, "real": 0.5, "double precision": 1e300,
    "numeric": decimal.Decimal("-12345678901234567890.123456789012"), "numeric(8, 2)": decimal.Decimal("1.50"), "text": 'çelik, "q"',
    "varchar(9)": "a b", "char(3)": "abc", "bytea": b"\0\xff", "uuid": uuid.UUID(int=7), "json": {"a": [1, None]}, "jsonb": {"a": [1, None]},
    "date": datetime.date(2024, 2, 29), "time": datetime.time(1, 2, 3, 4), "timestamp": datetime.datetime(2024, 2, 29, 1, 2, 3, 4),
    "timestamptz": datetime.datetime(2024, 2, 29, tzinfo=UTC), "interval": datetime.timedelta(days=3, microseconds=5),
}


class Store(Orders):
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.db = self.connect()

    def connect(self, **more):
        return psycopg.connect(host=self.host(), port=self.port(), user="ann", dbname="daybook", autocommit=True, **more)

    def close(self):
        self.db.close()


@scenario
def connect(store):
    info = store.db.info
    that(info.server_version >= 160000, f"version {info.server_version}")
    equal("utf-8", info.encoding, "encoding")
    equal("on", info.parameter_status("integer_datetimes"), "integer_datetimes")
    with store.connect(application_name="me", options="-c TimeZone=Europe/Berlin") as other:
        equal(("Europe/Berlin",), other.execute("SHOW TimeZone").fetchone(), "a setting to begin with")
        equal("Europe/Berlin", other.info.parameter_status("TimeZone"), "which is reported")
        other.execute("SET TIME ZONE 'UTC'")
        equal("UTC", other.info.parameter_status("TimeZone"), "and so is a change")


@scenario
def types(store):
    for binary in [False, True]:
        cursor = store.db.cursor(binary=binary)
        for text, expected in VALUES:
            equal(expected, cursor.execute(f"SELECT {text}").fetchone()[0], f"{text}, binary {binary}")
        many = cursor.execute("SELECT " + ", ".join(text for text, _ in VALUES)).fetchone()
        equal([expected for _, expected in VALUES], list(many), f"all, binary {binary}")


@scenario
def parameters(store):
    now = datetime.datetime(2026, 1, 31, 12, 0, tzinfo=UTC)
    cases = [
        ("%s::bigint", 7), ("%s::text", "ünï'"), ("%s::numeric(10,2)", decimal.Decimal("3.25")), ("%s::boolean", False),
        ("%s::float8", 0.25), ("%s::timestamptz", now), ("%s::date", now.date()), ("%s::bytea", b"\0\xff"), ("%s::text", None),
        ("%s::bigint[]", [1, 2]), ("%s::text[]", ["a,b", 'q"']),
    ]
    for text, value in cases:
        for mark in ["%s", "%b", "%t"]:
            query = f"SELECT {text.replace('%s', mark)}"
            equal(value, store.db.execute(query, [value]).fetchone()[0], f"{query} of {value!r}")
    name = store.create(store.db.execute)
    count = f"SELECT count(*) FROM {name} WHERE "
    equal((2,), store.db.execute(count + "id IN (%s, %s)", [1, 1000]).fetchone(), "numbers")
    equal((334,), store.db.execute(count + "customer = %s", ["bob"]).fetchone(), "text")
    equal((3,), store.db.execute(count + "id = ANY(%s)", [[5, 6, 7]]).fetchone(), "an array")
    equal((501,), store.db.execute(count + "amount > %s", [decimal.Decimal("500.499")]).fetchone(), "digits beyond the column's")
    equal((500,), store.db.execute(count + "paid = %s", [True]).fetchone(), "truth")


@scenario
def columns_and_arrays(store):
    for number, (kind, value) in enumerate(TYPED_VALUES.items()):
        table = f"{store.name}_{number}"
        parameter = {"json": Json, "jsonb": Jsonb}[kind](value) if isinstance(value, dict) else value
        parameters, row = [parameter, None, [parameter, None]], (value, None, [value, None])
        store.db.execute(f"CREATE TABLE {table} (one {kind}, absent {kind}, many {array_type(kind)})")
        store.db.cursor().executemany(f"INSERT INTO {table} VALUES (%s, %s, %s)", [parameters] * 2)

        for binary in [False, True]:
            casts = store.db.execute(f"SELECT %s::{kind}, %s::{kind}, %s::{array_type(kind)}", parameters, binary=binary)
            equal([row], casts.fetchall(), f"parameters of {kind}, binary {binary}")
            equal([row] * 2, store.db.execute(f"SELECT * FROM {table}", binary=binary).fetchall(), f"columns of {kind}, binary {binary}")


@scenario
def prepared(store):
    name = store.create(store.db.execute)
    for number in range(1, 21):
        row = store.db.execute(f"SELECT customer, amount FROM {name} WHERE id = %s", [number], prepare=True).fetchone()
        equal((ORDERS[number - 1]["customer"], decimal.Decimal(ORDERS[number - 1]["amount"])), row, f"order {number}")
    with store.db.pipeline():
        cursors = [store.db.execute("SELECT %s::int", [number]) for number in range(100)]
    equal(list(range(100)), [cursor.fetchone()[0] for cursor in cursors], "a pipeline")


@scenario
def cursors(store):
    name = store.create(store.db.execute)
    ids = [order["id"] for order in ORDERS]
    rows = store.db.cursor(row_factory=dict_row).execute(f"SELECT id, paid FROM {name} ORDER BY id").fetchmany(2)
    equal([{"id": 1, "paid": False}, {"id": 2, "paid": True}], rows, "rows as dictionaries")
    with store.db.transaction(), store.db.cursor("held") as cursor:
        cursor.itersize = 64
        cursor.execute(f"SELECT id FROM {name} ORDER BY id")
        equal(ids, [row[0] for row in cursor], "a cursor of the server")
    equal(ids, [row[0] for row in store.db.cursor().stream(f"SELECT id FROM {name} ORDER BY id")], "row by row")


@scenario
def copy(store):
    name = store.create(store.db.execute, ORDERS[:3] + [{"id": None, "customer": "tab\tline\nback\\", "amount": None, "paid": None}])
    with store.db.cursor().copy(f"COPY (SELECT id, customer, amount FROM {name} ORDER BY id) TO STDOUT") as lines:
        text = b"".join(lines).decode()
    equal("1\tbob\t1.50\n2\tçelik\t2.50\n3\tann\t3.50\n\\N\ttab\\tline\\nback\\\\\t\\N\n", text, "text")
    with store.db.cursor().copy(f"COPY (SELECT id, customer FROM {name} ORDER BY id) TO STDOUT WITH (FORMAT csv, HEADER)") as lines:
        text = b"".join(lines).decode()
    equal('id,customer\n1,bob\n2,çelik\n3,ann\n,"tab\tline\nback\\"\n', text, "csv")


@scenario
def refusals(store):
    cases = [
        ("SELEC 1", errors.SyntaxError), ("SELECT * FROM nowhere_at_all", errors.UndefinedTable), ("SELECT nothing", errors.UndefinedColumn),
        ("SELECT no_function(1)", errors.UndefinedFunction), ("SELECT 1/0", errors.DivisionByZero), ("INSERT INTO t VALUES (1)", errors.UndefinedTable),
        ("SELECT 'x'::int", errors.InvalidTextRepresentation), ("SET TimeZone = 'Nowhere/At all'", errors.InvalidParameterValue),
        ("CREATE MATERIALIZED VIEW reserved WITH (topic = '__consumer_offsets') AS SELECT 1 AS n", errors.InvalidParameterValue),
    ]
    for query, kind in cases:
        try:
            store.db.execute(query)
        except psycopg.Error as error:
            equal(kind, type(error), query)
        else:
            raise Wrong(f"{query} succeeded")
    try:
        store.db.execute("SELECT 1,\n  nothing")
    except errors.UndefinedColumn as error:
        equal("13", error.diag.statement_position, "the place in the text")
    store.db.execute("BEGIN")
    try:
        store.db.execute("SELECT nothing")
    except errors.UndefinedColumn:
        pass
    equal(psycopg.pq.TransactionStatus.INERROR, store.db.info.transaction_status, "a transaction that failed")
    try:
        store.db.execute("SELECT 1")
    except errors.InFailedSqlTransaction:
        pass
    else:
        raise Wrong("a failed transaction goes on")
    store.db.execute("ROLLBACK")
    equal((1,), store.db.execute("SELECT 1").fetchone(), "after the rollback")


@scenario
def views(store):
    name = store.create(store.db.execute, ORDERS[:10])
    store.db.execute(f"CREATE MATERIALIZED VIEW spend_{name} AS SELECT customer, count(*) AS n, sum(amount) AS total FROM {name} GROUP BY customer")

    def read():
        return dict((row[0], row[1:]) for row in store.db.execute(f"SELECT * FROM spend_{name}"))

    equal((4, decimal.Decimal("24.00")), read()["bob"], "from the history")
    (lsn,) = store.db.execute("SHOW daybook.lsn").fetchone()
    store.write([{"id": 11, "customer": "bob", "amount": "100.00", "paid": True}])
    store.db.execute(f"SET daybook.token = '{store.token}'")
    equal((5, decimal.Decimal("124.00")), read()["bob"], "its own write")
    then = store.db.execute(f"SELECT n FROM spend_{name} AS OF LSN {lsn} WHERE customer = 'bob'").fetchone()
    equal((4,), then, "as it was")
    store.db.execute(f"DROP MATERIALIZED VIEW spend_{name}")


@scenario
def subscribe(store):
    name = store.create(store.db.execute, ORDERS[:2])
    changes = []
    for row in store.connect().cursor(row_factory=dict_row).stream(f"SUBSCRIBE (SELECT id, customer FROM {name})"):
        if row["daybook_progress"]:
            continue
        changes.append((row["daybook_diff"], row["id"], row["customer"]))
        if len(changes) == 2:
            store.write(ORDERS[2:3])
        if len(changes) == 3:
            break
    equal([(1, 1, "bob"), (1, 2, "çelik"), (1, 3, "ann")], sorted(changes, key=lambda change: change[1]), "changes")


@scenario
def cancel(store):
    name = store.create(store.db.execute, ORDERS[:1])
    for query in [f"SUBSCRIBE (SELECT id FROM {name})"]:
        timer = threading.Timer(0.3, store.db.cancel)
        timer.start()
        try:
            store.db.execute(query)
        except errors.QueryCanceled as error:
            that("user request" in str(error), f"says why: {error}")
        else:
            raise Wrong("a cancelled statement succeeded")
    equal((1,), store.db.execute("SELECT 1").fetchone(), "the connection goes on")


@scenario
def named_cursor(store):
    table = store.create(store.db.execute)
    with store.db.transaction(), store.db.cursor("page") as cursor:
        cursor.execute(f"SELECT id FROM {table} WHERE id > %s AND customer = %s ORDER BY id", [10, "ann"])
        equal([(12,), (15,)], cursor.fetchmany(2), "a cursor with parameters")
        equal([("page", False)], store.db.execute("SELECT name, is_holdable FROM pg_cursors").fetchall(), "pg_cursors")
    equal([], store.db.execute("SELECT name FROM pg_cursors").fetchall(), "after the transaction")


@scenario
def binary_copy(store):
    for condition, rows in [("true", [(7, None, "ü")]), ("false", [])]:
        with store.db.cursor().copy(f"COPY (SELECT 7::int, NULL::date, 'ü' WHERE {condition}) TO STDOUT (FORMAT binary)") as copy:
            copy.set_types(["int4", "date", "text"])
            equal(rows, list(copy.rows()), f"rows where {condition}")


@scenario
def written_values(store):
    db, name = store.db, store.name
    numbers = [("0::numeric", decimal.Decimal("1" * 50 + ".50")), ("ARRAY[0.00]", [decimal.Decimal("1.25"), None])]
    columns, row = zip(*VALUES, *numbers, ("''::bytea", b"\0\\"), ("'a'", 'a\tb\r\n\\.,"'), ("'a'", ""))
    db.execute(f"CREATE TABLE {name} AS SELECT {', '.join(f'{text} AS c{at}' for at, text in enumerate(columns))} WITH NO DATA")
    parameters = [Jsonb(value) if isinstance(value, dict) else value for value in row]
    for placeholder in ["%t", "%b"]:
        inserted = db.execute(f"INSERT INTO {name} VALUES ({', '.join([placeholder] * len(row))}) RETURNING *", parameters)
        equal([row], inserted.fetchall(), f"parameters as {placeholder}")

    for options in ["FORMAT text", "FORMAT csv, HEADER, DELIMITER ';', NULL 'none'", "FORMAT binary"]:
        with db.cursor().copy(f"COPY {name} TO STDOUT ({options})") as copy:
            data = b"".join(map(bytes, copy))
        with db.cursor().copy(f"COPY {name} FROM STDIN ({options})") as copy:
            copy.write(data)
    equal([row] * 16, db.execute(f"SELECT * FROM {name}").fetchall(), "the rows after three copies")


@scenario
def failed_writes(store):
    db, name = store.db, store.name
    db.execute(f"CREATE TABLE {name} (id int PRIMARY KEY)")
    with contextlib.suppress(errors.UniqueViolation):
        db.execute(f"INSERT INTO {name} VALUES (1); INSERT INTO {name} VALUES (1)")
    with contextlib.suppress(InterruptedError, errors.QueryCanceled), db.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        copy.write("2\n")
        raise InterruptedError

    db.cursor().executemany(f"INSERT INTO {name} VALUES (%s)", [[3], [4]])
    with store.connect() as other:
        equal([(3,), (4,)], other.execute(f"SELECT id FROM {name} ORDER BY id").fetchall(), "only the last request")


@scenario
def requests(store):
    """A query string, and a pipeline up to its Sync, is one transaction, which includes its settings."""
    name = store.name
    with store.connect() as db:
        db.execute(f"CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES (1)")
        with contextlib.suppress(errors.InvalidTextRepresentation):
            db.execute(f"DELETE FROM {name}; SELECT * FROM {name}; INSERT INTO {name} VALUES ('x')")
        with contextlib.suppress(errors.UniqueViolation), db.pipeline():
            db.execute("SELECT set_config(%s, %s, %s)", ["TimeZone", "Asia/Tokyo", False])
            db.execute(f"INSERT INTO {name} VALUES (%s)", [2])
            db.execute(f"CREATE VIEW {name}_view AS SELECT * FROM {name}")
            db.execute(f"INSERT INTO {name} VALUES (%s)", [1])
        equal([(1, None)], db.execute(f"SELECT id, to_regclass('{name}_view') FROM {name}").fetchall(), "nothing remains")
        equal("UTC", db.info.parameter_status("TimeZone"), "the time zone after the rollback")

        db.execute("SELECT set_config(%s, %s, %s)", ["TimeZone", "Asia/Tokyo", False])
        equal("Asia/Tokyo", db.info.parameter_status("TimeZone"), "the reported time zone")

    with store.connect(options="-c default_transaction_read_only=on") as db:
        db.execute("DISCARD ALL")
        with contextlib.suppress(errors.ReadOnlySqlTransaction):
            db.execute(f"DROP TABLE {name}")
        equal([(1,)], db.execute(f"SELECT id FROM {name}").fetchall(), "a read-only connection drops nothing")


main(Store)
