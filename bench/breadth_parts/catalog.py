"""How tools read the catalog, and how the number of tables changes the cost of other work."""

import os
import subprocess
from collections.abc import Callable

import sqlalchemy
from harness import end, start
from measure import servers

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import PREPARED, Rows
from breadth_parts.method.systems import System
from breadth_parts.shop import COLUMNS

TABLES_PER_REQUEST = 10
COLUMNS_OF_ONE = "SELECT column_name, data_type, is_nullable FROM information_schema.columns WHERE table_name = %s"


def catalog(rows: Rows) -> None:
    """The catalog with few and with many tables."""
    rows.start_servers()
    created = 0
    for count in (10, rows.fixed(rows.scaled(200), smoke=12)):
        for first in range(created, count, TABLES_PER_REQUEST):
            numbers = range(first, min(first + TABLES_PER_REQUEST, count))
            rows.define("; ".join(f"CREATE TABLE t{n} ({COLUMNS}); CREATE INDEX ON t{n} (customer_id)" for n in numbers))
        created = count
        rows.prepare(rows.theirs.run, "ANALYZE")
        rows.warm_up()
        with_tables(rows, count)


def with_tables(rows: Rows, count: int) -> None:
    def create_table(system: System, n: int) -> None:
        system.run(f"CREATE TABLE u{count}_{n} ({COLUMNS})", f"SELECT * FROM u{count}_{n}")

    tables = f"{count}_tables"
    rows.both(f"psql_describe_{tables}", lambda system: measure_psql(system, r"\d t3"))
    rows.both(f"psql_list_{tables}", lambda system: measure_psql(system, r"\dt"))
    rows.query(f"columns_of_one_{tables}", COLUMNS_OF_ONE, lambda n: [f"t{n % 10}"])
    rows.query(f"type_by_oid_{tables}", "SELECT typname, typtype FROM pg_type WHERE oid = %s", lambda n: [23])
    rows.both(f"sqlalchemy_reflects_one_{tables}", lambda system: measure_sqlalchemy(system, reflect_one, count_max=3))
    rows.both(f"sqlalchemy_reflects_all_{tables}", lambda system: measure_sqlalchemy(system, reflect_all, count_max=1))
    rows.statement(f"insert_beside_{tables}", "INSERT INTO t1 (id) VALUES (%s)", lambda n: [count * 1000 + n], PREPARED)
    rows.each(f"create_table_beside_{tables}", create_table, count_max=2)
    rows.both(f"idle_second_{tables}", System.idle_second)


def measure_psql(system: System, command: str) -> Cost:
    """All steps use one psql, so the cost of connecting is not included."""
    words = [servers.Postgres.program("psql"), "-X", "-v", "ON_ERROR_STOP=1", "-o", os.devnull, system.url]
    psql = start(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def step(n: int) -> None:
        print(command, r"\echo done", sep="\n", file=psql.stdin, flush=True)
        if psql.stdout.readline() != "done\n":
            raise RuntimeError(f"psql failed at {command}: {psql.stderr.read()}")

    try:
        return system.each(step, count_max=10)
    finally:
        end(psql)


def measure_sqlalchemy(system: System, reflect: Callable[[sqlalchemy.Engine], None], count_max: int) -> Cost:
    engine = sqlalchemy.create_engine(system.url.replace("postgresql:", "postgresql+psycopg:"))
    try:
        return system.each(lambda n: reflect(engine), count_max)
    finally:
        engine.dispose()


def reflect_one(engine: sqlalchemy.Engine) -> None:
    sqlalchemy.Table("t3", sqlalchemy.MetaData(), autoload_with=engine)


def reflect_all(engine: sqlalchemy.Engine) -> None:
    sqlalchemy.MetaData().reflect(engine)
