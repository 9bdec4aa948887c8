"""The tables, queries and changes of TPC-H. The rows come from tpchgen-cli, and the queries from DuckDB's extension."""

import json

from harness import install, run

ENVIRONMENT = "venv-tpch"
PRINT_QUERIES = """import duckdb, duckdb_extension_tpch, json, pathlib
duckdb.load_extension(str(next(pathlib.Path(duckdb_extension_tpch.__path__[0]).rglob("*.duckdb_extension"))))
print(json.dumps(duckdb.execute("FROM tpch_queries()").fetchall()))"""
MONEY = "numeric(15, 2)"
# The largest table is the first, so that the others are loaded beside it. A column of Daybook cannot be a char(n).
TABLES = {
    "lineitem": f"""l_orderkey bigint, l_partkey int, l_suppkey int, l_linenumber int, l_quantity {MONEY}, l_extendedprice {MONEY},
        l_discount {MONEY}, l_tax {MONEY}, l_returnflag varchar(1), l_linestatus varchar(1), l_shipdate date, l_commitdate date, l_receiptdate date,
        l_shipinstruct varchar(25), l_shipmode varchar(10), l_comment varchar(44), PRIMARY KEY (l_orderkey, l_linenumber)""",
    "orders": f"""o_orderkey bigint PRIMARY KEY, o_custkey int, o_orderstatus varchar(1), o_totalprice {MONEY}, o_orderdate date,
        o_orderpriority varchar(15), o_clerk varchar(15), o_shippriority int, o_comment varchar(79)""",
    "partsupp": f"ps_partkey int, ps_suppkey int, ps_availqty int, ps_supplycost {MONEY}, ps_comment varchar(199), PRIMARY KEY (ps_partkey, ps_suppkey)",
    "part": f"""p_partkey int PRIMARY KEY, p_name varchar(55), p_mfgr varchar(25), p_brand varchar(10), p_type varchar(25), p_size int,
        p_container varchar(10), p_retailprice {MONEY}, p_comment varchar(23)""",
    "customer": f"""c_custkey int PRIMARY KEY, c_name varchar(25), c_address varchar(40), c_nationkey int, c_phone varchar(15), c_acctbal {MONEY},
        c_mktsegment varchar(10), c_comment varchar(117)""",
    "supplier": f"""s_suppkey int PRIMARY KEY, s_name varchar(25), s_address varchar(40), s_nationkey int, s_phone varchar(15), s_acctbal {MONEY},
        s_comment varchar(101)""",
    "nation": "n_nationkey int PRIMARY KEY, n_name varchar(25), n_regionkey int, n_comment varchar(152)",
    "region": "r_regionkey int PRIMARY KEY, r_name varchar(25), r_comment varchar(152)",
}
# Without this index, PostgreSQL needs hours for the queries 17 and 20.
POSTGRES_INDEX = "CREATE INDEX ON lineitem (l_partkey, l_suppkey)"

# In each of these tables, 1 is added to a column in the rows that have a key with this remainder. That is 5 % of them.
CHANGED = "% 20 = 1"
CHANGES = {
    "lineitem": ("l_orderkey", "l_quantity"),
    "orders": ("o_orderkey", "o_totalprice"),
    "partsupp": ("ps_partkey", "ps_availqty"),
    "part": ("p_partkey", "p_retailprice"),
    "customer": ("c_custkey", "c_acctbal"),
    "supplier": ("s_suppkey", "s_acctbal"),
}
# It changes about one row for each key in the range. No query reads this column.
STEADY_CHANGE = "UPDATE lineitem SET l_comment = %s WHERE l_orderkey >= %s AND l_orderkey < %s"


def generate(directory, scale, csv_parts):
    """Writes NAME.parquet for each table. Returns the CSV files with the same rows, by table."""
    program = install.venv(ENVIRONMENT).with_name("tpchgen-cli")
    run(program, "parquet", "--scale-factor", scale, "--output-dir", directory)
    run(program, "csv", "--scale-factor", scale, "--output-dir", directory, "--parts", csv_parts)
    return {table: sorted((directory / table).glob("*.csv"), key=lambda file: int(file.suffixes[0][1:])) for table in TABLES}


def queries():
    """The texts by their numbers."""
    return {number: text.strip().rstrip(";") for number, text in json.loads(run(install.venv(ENVIRONMENT), "-c", PRINT_QUERIES))}


def create_tables(duckdb, directory):
    for table in TABLES:
        duckdb.execute(f"CREATE TABLE {table} AS FROM '{directory / table}.parquet'")
    duckdb.execute("CHECKPOINT")
