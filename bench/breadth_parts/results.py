"""Queries whose cost is mostly the size of their result."""

import functools
import time
from collections.abc import Callable
from pathlib import Path

import duckdb
from measure.servers import VERSIONS

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import System
from breadth_parts.shop import COLUMNS_WITHOUT_KEY, CSV_HEADER, define_orders, select_orders

COPY_BIG = "COPY big TO STDOUT (FORMAT csv)"


def results(rows: Rows) -> None:
    """Large results over SQL and HTTP, and in files."""
    count = rows.scaled(1_000_000)
    order_count = rows.fixed(20_000, smoke=1000)
    csv = functools.cache(lambda: rows.theirs.psql(COPY_BIG))
    rows.start_servers()
    rows.define(f"CREATE TABLE big ({COLUMNS_WITHOUT_KEY})")
    define_orders(rows, order_count)
    rows.prepare(rows.theirs.run, f"INSERT INTO big {select_orders(count)}")
    rows.prepare(lambda: rows.ours.copy("COPY big FROM STDIN (FORMAT csv)", csv()))
    rows.warm_up("big", "orders")

    rows.once(f"select_{label(count)}_text", lambda system: receive(system, "SELECT * FROM big"))
    rows.once(f"select_{label(count)}_binary", lambda system: receive(system, "SELECT * FROM big", binary=True))
    rows.once(f"copy_to_{label(count)}", lambda system: system.psql(COPY_BIG))

    half = order_count // 2
    for size in (100, 1000, half):
        rows.each(f"select_{label(size)}_by_key_range",
                  lambda system, n: receive(system, f"SELECT * FROM orders WHERE id BETWEEN {n + 1} AND {n + size}"))
    rows.each(f"cursor_{label(order_count)}_by_100", read_with_cursor)
    rows.each(f"json_agg_{label(half)}", lambda system, n: receive(system, f"SELECT json_agg(o) FROM orders o WHERE id <= {half}"))
    over_http(rows, "SELECT * FROM orders WHERE id = 7", 1)
    over_http(rows, f"SELECT * FROM orders WHERE id <= {half}", half)
    files(rows, count // 5, csv)


def receive(system: System, query: str, binary: bool = False) -> None:
    """Receives the rows, but makes no Python objects of them."""
    if system.session.execute(query, binary=binary).rowcount <= 0:
        raise RuntimeError(f"{query} has returned no rows")


def read_with_cursor(system: System, n: int) -> None:
    system.run("BEGIN", "DECLARE walk CURSOR FOR SELECT * FROM orders")
    while system.session.execute("FETCH 100 FROM walk").rowcount:
        pass
    system.run("COMMIT")


def over_http(rows: Rows, query: str, count: int) -> None:
    def request(n: int) -> None:
        rows.ours.http("POST", "/sql", {"query": query, "limit": count})

    def aggregate(n: int) -> None:
        receive(rows.theirs, f"SELECT json_agg(o) FROM ({query}) o")

    rows.compare(f"http_{label(count)}", lambda: rows.ours.each(request), lambda: rows.theirs.each(aggregate), "PostgreSQL with json_agg")


def files(rows: Rows, count: int, csv: Callable[[], bytes]) -> None:
    ours = rows.ours
    csv_file = ours.files / "big.csv"

    def write_csv() -> None:
        lines = csv().split(b"\n", count)[:count]
        csv_file.write_bytes(CSV_HEADER + b"\n".join(lines) + b"\n")

    def with_duckdb(name: str, statement: str, is_needed: bool = False) -> None:
        """Each system has its own file in place of {parquet}."""
        name = f"{name}_{label(count)}"
        in_daybook = functools.partial(ours.run, statement.replace("{parquet}", f"{ours.files}/ours.parquet"))
        in_duckdb = functools.partial(measure_duckdb, csv_file, statement.replace("{parquet}", f"{ours.files}/theirs.parquet"))
        rows.compare(name, lambda: ours.once(in_daybook), in_duckdb, "DuckDB")
        if is_needed:
            rows.unless_selected(name, in_daybook)
            rows.unless_selected(name, in_duckdb)

    rows.prepare(write_csv)
    with_duckdb("parquet_write", f"COPY (SELECT * FROM big WHERE id <= {count}) TO '{{parquet}}'", is_needed=True)
    with_duckdb("parquet_read", "SELECT status, sum(total) FROM read_parquet('{parquet}') GROUP BY 1")
    with_duckdb("csv_read", f"SELECT status, sum(total) FROM read_csv('{csv_file}') GROUP BY 1")


def measure_duckdb(csv_file: Path, statement: str) -> Cost:
    """DuckDB runs inside this process. Its table `big` has the rows of the file."""
    VERSIONS["DuckDB"] = duckdb.__version__
    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        database.execute(f"CREATE TABLE big AS FROM read_csv('{csv_file}')")
        before_s = time.process_time()
        begin = time.monotonic()
        database.execute(statement).fetchall()
        return Cost(time.process_time() - before_s, time.monotonic() - begin)
