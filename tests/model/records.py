"""Computes the rows of a table from the records of its topic, as the documents tell a consumer to do."""

import collections
import json

from schema import KEYED, SECRET
from steps import Failure


class Versions:
    """The schema versions of a captured topic. A record has the names of its version, so a consumer keeps values by column id."""

    def __init__(self):
        # For each version, the ids by name.
        self.ids = collections.defaultdict(dict)
        self.current_ids = {}
        self.missing_values = {}


def read_versions(node):
    topics = collections.defaultdict(Versions)
    query = "SELECT topic, version, column_id, name, missing_value::text, is_current FROM daybook.schema_versions"
    for topic, version, column_id, name, missing_value, is_current in node.sql(query):
        versions = topics[topic]
        versions.ids[version][name] = column_id
        if is_current:
            versions.current_ids[name] = column_id
            versions.missing_values[column_id] = json.loads(missing_value or "null")
    return topics


def expect_no_secret(topic, records):
    for record in records:
        if SECRET in repr(record):
            raise Failure("a topic has a masked value", f"{topic}, key {record[0]}")


def to_rows(world, table, records, versions):
    if table.is_captured:
        objects = [from_ids(table, versions, row) for row in apply_changes(world, versions, records)]
    elif table.id in KEYED:
        latest = {key.split(b":")[-1].strip(b" }"): value for key, value, _ in records}
        objects = [from_fields(table, json.loads(value)) for value in latest.values() if value]
    else:
        objects = [json.loads(value) for _, value, _ in records]

    # PostgreSQL converts the fields to the types of the columns.
    query = f"SELECT {', '.join(table.column_names)} FROM json_populate_recordset(NULL::{table.name}, %s)"
    return world.database.sql(query, [json.dumps(objects)])


def apply_changes(world, versions, records):
    """Applies records in Debezium's format."""
    rows = {}
    for key, value, headers in records:
        change = json.loads(value) if value else {"op": "d"}
        match change["op"]:
            case "t":
                rows.clear()
            case "d":
                rows.pop(key, None)
            case _:
                ids = versions.ids[int(headers.get("daybook-schema-version", 1))]
                unchanged = json.loads(headers.get("daybook-partial", "[]"))
                kept = {column_id: earlier for column_id, earlier in rows.get(key, {}).items() if column_id in unchanged}
                rows[key] = kept | {ids[name]: field for name, field in change["after"].items()}
                world.reached["an update without its large value"] += bool(unchanged)
                world.reached["a record with earlier names"] += not ids.items() <= versions.current_ids.items()
    return list(rows.values())


def from_ids(table, versions, row):
    """A record has a jsonb value as a string."""
    row = versions.missing_values | row
    values = {name: row[column_id] for name, column_id in versions.current_ids.items()}
    names = [column.name for column in table.columns.values() if column.type == "jsonb"]
    return values | {name: json.loads(values[name]) for name in names if values.get(name)}


def from_fields(table, fields):
    return {column.name: fields.get(column.field, column.missing_value) for column in table.columns.values()}
