"""Statements that write a whole table. Each figure is for one changed row."""

import functools
from collections.abc import Callable

from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import System
from breadth_parts.shop import COLUMNS, COLUMNS_WITHOUT_KEY, CSV_HEADER, orders_as_csv


def bulk(rows: Rows) -> None:
    """Loads and changes of whole tables, per row."""
    rows.start_servers()
    for count in rows.small_and_large(2000, 100_000):
        with rows.section():
            whole_tables(rows, count)


def whole_tables(rows: Rows, count: int) -> None:
    size = label(count)
    csv = functools.cache(lambda: orders_as_csv(rows.theirs, count))

    def change(name: str, work: Callable[[System], object], changed: int = count) -> None:
        def work_and_read(system: System) -> None:
            work(system)
            # These wait until Daybook has applied the change to its tables.
            system.run("SELECT * FROM a WHERE id = 1", "SELECT * FROM b WHERE id = 1")

        rows.once(f"{name}_{size}", work_and_read, changed, is_needed=True)

    def statements(name: str, *texts: str, changed: int = count) -> None:
        change(name, lambda system: system.run(*texts), changed)

    rows.define(*(f"DROP TABLE IF EXISTS {table}" for table in "abc"))
    rows.define(f"CREATE TABLE a ({COLUMNS})", f"CREATE TABLE b ({COLUMNS})", f"CREATE TABLE c ({COLUMNS_WITHOUT_KEY})")
    rows.prepare(csv)

    change("copy_from", lambda system: system.copy("COPY a FROM STDIN (FORMAT csv)", csv()))
    rows.once(f"copy_from_without_key_{size}", lambda system: system.copy("COPY c FROM STDIN (FORMAT csv)", csv()), count)
    statements("insert_select", "INSERT INTO b SELECT * FROM a")
    statements("update_all", "UPDATE b SET total = total + 1")
    statements("upsert_select", "INSERT INTO b SELECT * FROM a ON CONFLICT (id) DO UPDATE SET total = excluded.total")
    statements("delete_half", "DELETE FROM b WHERE id % 2 = 0", changed=count // 2)
    statements("truncate", "TRUNCATE b", changed=count // 2)
    rows.prepare(rows.theirs.warm_up, "a")
    statements("create_index", "CREATE INDEX ON a (customer_id)", "SELECT count(*) FROM a WHERE customer_id = 1")
    statements("add_column_with_default", "ALTER TABLE a ADD COLUMN flag boolean NOT NULL DEFAULT false")
    load_a_file(rows, count, csv)


def load_a_file(rows: Rows, count: int, csv: Callable[[], bytes]) -> None:
    file = rows.ours.files / f"orders{count}.csv"
    table = f"loaded{count}"

    def load() -> None:
        rows.ours.cli("load", file, "--table", table, "--key", "id")
        rows.ours.run(f"SELECT * FROM {table} WHERE id = 1")

    def copy() -> None:
        rows.theirs.psql(f"\\copy {table} FROM '{file}' CSV HEADER")

    rows.prepare(lambda: file.write_bytes(CSV_HEADER + csv()))
    rows.prepare(rows.theirs.run, f"CREATE TABLE {table} ({COLUMNS})")
    rows.compare(f"daybook_load_{label(count)}", lambda: rows.ours.once_with_commands(load, count),
                 lambda: rows.theirs.once_with_commands(copy, count), "psql's \\copy")
