"""Writes to tables whose records have each format. The peer always has an ordinary table."""

import functools
from collections.abc import Callable

from breadth_parts.method.rows import PREPARED, Rows, label
from breadth_parts.method.systems import System
from breadth_parts.shop import COLUMNS, ORDER_PARAMETERS, order, orders_as_csv


def formats(rows: Rows) -> None:
    """Writes to tables in JSON, Avro and Protobuf."""
    count = rows.scaled(30_000)
    csv = functools.cache(lambda: orders_as_csv(rows.theirs, count))
    rows.start_servers()
    rows.prepare(csv)
    for name in ("json", "avro", "protobuf"):
        with rows.section():
            in_format(rows, name, count, csv)


def in_format(rows: Rows, name: str, count: int, csv: Callable[[], bytes]) -> None:
    table = f"in_{name}"
    # This waits until Daybook has applied a change to the table.
    read = f"SELECT * FROM {table} WHERE id = 1"

    def load(system: System) -> None:
        system.copy(f"COPY {table} FROM STDIN (FORMAT csv)", csv())
        system.run(read)

    rows.prepare(rows.ours.run, f"CREATE TABLE {table} ({COLUMNS}) FORMAT {name}")
    rows.prepare(rows.theirs.run, f"CREATE TABLE {table} ({COLUMNS})")
    rows.once(f"{name}_copy_from_{label(count)}", load, count, is_needed=True)
    rows.warm_up()
    rows.statement(f"{name}_insert", f"INSERT INTO {table} VALUES {ORDER_PARAMETERS}", lambda n: order(10_000_000 + n), PREPARED)
    rows.statement(f"{name}_update", f"UPDATE {table} SET total = %s WHERE id = %s", lambda n: [n, n + 1], PREPARED)
    rows.once(f"{name}_update_all_{label(count)}", lambda system: system.run(f"UPDATE {table} SET total = total + 1", read), count)
