"""Computes the rows of a table from the records of its topic, as the documents tell a consumer to do."""

import json

from schema import KEYED


def to_rows(world, table, records):
    if table.is_captured:
        objects = apply_changes(world, table, records)
    elif table.id in KEYED:
        objects = [json.loads(value) for value in dict(records).values() if value]
    else:
        objects = [json.loads(value) for _, value in records]

    # PostgreSQL converts the fields to the types of the columns.
    query = f"SELECT {', '.join(table.column_names)} FROM json_populate_recordset(NULL::{table.name}, %s)"
    return world.database.sql(query, [json.dumps(objects)])


def apply_changes(world, table, records):
    """Applies records in Debezium's format."""
    rows = {}
    for key, value in records:
        change = json.loads(value) if value else {"op": "d"}
        match change["op"]:
            case "t":
                rows.clear()
            case "d":
                rows.pop(key, None)
            case "u":
                earlier = rows.get(key, {})
                rows[key] = earlier | decode(table, change["after"])
                is_partial = not any(name.startswith("document") for name in change["after"])
                world.reached["an update without its large value"] += is_partial
            case _:
                rows[key] = decode(table, change["after"])
    return list(rows.values())


def decode(table, fields):
    """A record has a jsonb value as a string."""
    names = [column.name for column in table.columns.values() if column.type == "jsonb"]
    return fields | {name: json.loads(fields[name]) for name in names if fields.get(name)}
