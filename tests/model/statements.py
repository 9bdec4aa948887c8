"""Random values, and the statements that write them. Daybook and PostgreSQL receive the same text."""

import json

from schema import KEYED, KEYS, MASKED_COLUMN, PARTITIONS, SECRET, TENANTS

LABELS = ("new", "regular", "O'Neill", "größer", "")
# PostgreSQL stores a random text of this size outside its row (TOAST), and does not send it with an update of other columns.
LARGE_BYTES = 6000
FOREIGN_KEY = """
    ALTER TABLE {orders} ADD CONSTRAINT ordered_by FOREIGN KEY (customer) REFERENCES {customers} ({customers.id})
    ON DELETE CASCADE ON UPDATE CASCADE"""


def change(rng, table):
    if table.id not in KEYED:
        return insert(rng, table, rng.sample(KEYS, 3))

    first = rng.choice(KEYS)
    match rng.choice(["insert", "insert", "update", "update", "delete"]):
        case "insert":
            return insert(rng, table, rng.sample(KEYS, 3))
        case "update":
            column = rng.choice([column for column in table.columns.values() if column.id != "id"])
            return f"UPDATE {{{table.id}}} SET {column.name} = {value(rng, column)} WHERE {table.key} BETWEEN {first} AND {first + 5}"
        case "delete":
            return f"DELETE FROM {{{table.id}}} WHERE {table.key} BETWEEN {first} AND {first + 2}"


def insert(rng, table, keys):
    """Inserts the rows, or replaces those that exist."""
    _, *columns = table.columns.values()
    rows = [f"({key}, {', '.join(value(rng, column) for column in columns)})" for key in keys]
    statement = f"INSERT INTO {{{table.id}}} ({', '.join(table.column_names)}) VALUES {', '.join(rows)}"
    if table.id not in KEYED:
        return statement
    assignments = ", ".join(f"{column.name} = excluded.{column.name}" for column in columns)
    return f"{statement} ON CONFLICT ({table.key}) DO UPDATE SET {assignments}"


def value(rng, column):
    if column.id == "tenant":
        return quote(rng.choice(TENANTS))
    if rng.random() < 0.15:
        return "NULL"
    if column.id == "customer":
        return f"(SELECT max(c.{{customers.id}}) FROM {{customers}} c WHERE c.{{customers.id}} <= {rng.choice(KEYS)})"
    if column.id == MASKED_COLUMN:
        return quote(f"{rng.choice(KEYS)}{SECRET}")
    if column.id == "document" and rng.random() < 0.5:
        return quote(rng.randbytes(LARGE_BYTES // 2).hex())
    return constant(rng, column.type)


def constant(rng, type):
    match type:
        case "int" | "bigint":
            return str(rng.choice(KEYS))
        case "numeric(12,2)":
            return f"{rng.randint(-20, 500)}.{rng.randrange(100):02}"
        case "text":
            return quote(rng.choice(LABELS))
        case "date":
            return quote(f"{rng.randint(1950, 2010)}-02-28")
        case "timestamptz":
            return quote(f"2026-03-29 {rng.randrange(24):02}:30:00.25+02:00")
        case "jsonb":
            return quote(json.dumps({"tags": rng.sample(LABELS, 2), "level": rng.choice([1, None])}))
    raise ValueError(f"the type {type} has no random values")


def quote(text):
    return "'" + text.replace("'", "''") + "'"


def create_partition(parent, partition):
    keys = PARTITIONS[partition]
    return f"CREATE TABLE {partition} PARTITION OF {parent} FOR VALUES FROM ({keys.start}) TO ({keys.stop})"
