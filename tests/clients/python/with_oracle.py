"""Compares Daybook with PostgreSQL: values of expressions, sort order and errors must be the same."""

import atexit
import functools
import tempfile

import psycopg

from harness import ROOT, Postgres
from scenario import SCENARIOS, Wrong, main, scenario

SETTINGS = "SET TIME ZONE 'Europe/Berlin'"


@functools.cache
def oracle():
    """One PostgreSQL for all scenarios."""
    data = tempfile.TemporaryDirectory(prefix="daybook-oracle-")
    atexit.register(data.cleanup)
    return Postgres(data.name, "fsync=off").start()


class Both:
    """Sends the same queries to both servers."""

    lacks = {}

    def __init__(self, address, _):
        theirs = oracle()
        host, port = address.rsplit(":", 1)
        self.theirs = psycopg.connect(host="127.0.0.1", port=theirs.port, user=theirs.user, dbname="postgres", autocommit=True)
        self.ours = psycopg.connect(host=host, port=int(port), user="ann", dbname="daybook", autocommit=True)
        for db in [self.theirs, self.ours]:
            db.execute(SETTINGS)

    def close(self):
        self.ours.close()
        self.theirs.close()

    def same(self, queries):
        """Each query must give the same result or error on both servers. `queries` maps each query to the reason for a
        known difference, or None."""
        wrong = []
        for query, reason in queries.items():
            want, got = (answer(db, query) for db in [self.theirs, self.ours])
            if reason is None and want != got:
                wrong.append(f"{query}\n    want {want}\n    got  {got}")
            elif reason is not None and want == got:
                wrong.append(f"{query}\n    no longer differs: {reason}")
        if wrong:
            raise Wrong("\n".join([f"{len(wrong)} of {len(queries)}:", *wrong]))


def answer(db, query):
    """The rows in text format, or the SQLSTATE of the error."""
    try:
        result = db.execute(query).pgresult
    except psycopg.Error as error:
        return error.sqlstate
    cells = range(result.nfields)
    return [[value and value.decode() for value in (result.get_value(row, cell) for cell in cells)] for row in range(result.ntuples)]


def expressions():
    """The expressions of the file by section, each with the reason for a known difference."""
    sections, lines = {}, (ROOT / "tests" / "clients" / "oracle.txt").read_text().splitlines()
    for line in lines:
        if line.startswith("["):
            section = sections.setdefault(line.strip("[]"), {})
        elif line and not line.startswith("#"):
            expression, _, reason = line.partition(" -- differs: ")
            section[f"SELECT {expression.strip()}"] = reason or None
    return sections


def holds(section):
    def run(both):
        both.same(section)

    return run


for name, section in expressions().items():
    SCENARIOS[name] = holds(section)


@scenario
def ordering(both):
    lists = {
        "float8": "'NaN', '-Infinity', '0', '1.5', NULL, 'Infinity'", "numeric(10,2)": "'1.10', '-1', NULL, '1.1', '10'",
        "text": "'a', 'B', 'ä', '', NULL, '_', 'Z', 'aa', 'a b', '日'", "date": "'2024-01-02', NULL, '1969-12-31', '0044-03-15'",
        "boolean": "'t', 'f', NULL", "interval": "'1 month', '30 days', '31 days', NULL, '-1 day'",
        "bytea": r"'\x00', '\xff', '\x', NULL, '\x0001'", "uuid": "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '00000000-0000-0000-0000-000000000001', NULL",
        "timestamptz": "'2024-10-27 02:30+01', '2024-10-27 02:30+02', NULL",
    }
    queries = {}
    for pg_type, values in lists.items():
        rows = ", ".join(f"({number}, {value.strip()}::{pg_type})" for number, value in enumerate(values.split(",")))
        for order in ["v", "v DESC", "v NULLS FIRST", "v DESC NULLS LAST"]:
            queries[f"SELECT v FROM (VALUES {rows}) AS t(n, v) ORDER BY {order}, n"] = None
        queries[f"SELECT count(DISTINCT v), count(v), count(*) FROM (VALUES {rows}) AS t(n, v)"] = None
        if pg_type not in ("boolean", "uuid", "bytea"):
            queries[f"SELECT min(v), max(v) FROM (VALUES {rows}) AS t(n, v)"] = None
    both.same(queries)


@scenario
def aggregates(both):
    rows = "(VALUES (1, 'a', 1.5), (2, 'b', 2.5), (3, 'a', NULL), (4, NULL, -1.0)) AS t(n, k, v)"
    both.same(dict.fromkeys([
        f"SELECT count(*), count(k), sum(n), avg(n)::float8, min(k), max(v), sum(v), avg(v)::float8 FROM {rows}",
        f"SELECT k, count(*), sum(v) FROM {rows} GROUP BY k ORDER BY k",
        f"SELECT string_agg(k, ',' ORDER BY n), array_agg(n ORDER BY n DESC), array_agg(k ORDER BY n) FROM {rows}",
        f"SELECT bool_and(n > 0), bool_or(n > 3), every(n > 1) FROM {rows}",
        f"SELECT sum(n) FILTER (WHERE k = 'a'), count(DISTINCT k) FROM {rows}",
        f"SELECT stddev(n)::real, variance(n)::real, stddev_pop(n)::real, var_pop(n)::real FROM {rows}",
        f"SELECT sum(v), max(k), avg(n), array_agg(n) FROM {rows} WHERE n > 9",
        f"SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY n) FROM {rows}",
        f"SELECT n, row_number() OVER (PARTITION BY k ORDER BY n), lag(n) OVER (ORDER BY n), sum(n) OVER (ORDER BY n) FROM {rows} ORDER BY n",
        f"SELECT k, sum(n) FROM {rows} GROUP BY ROLLUP (k) ORDER BY k NULLS LAST, 2",
        "SELECT sum(v) FROM (VALUES (0.1::float8), (0.2::float8), (0.3::float8)) AS t(v)",
        "SELECT sum(v) FROM (VALUES (9223372036854775807), (1)) AS t(v)",
    ]))


main(Both)
