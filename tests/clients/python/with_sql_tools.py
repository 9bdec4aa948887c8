"""Tools that are built on PostgreSQL's drivers, each with its own scenarios. The first argument names the tool."""

import contextlib
import decimal
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import psycopg

import scenario
from harness import Postgres
from scenario import equal, that
from sql_orders import ORDERS, Orders

NAMES = ["id", "customer", "amount", "paid", "at"]
ROWS = [(order["id"], order["customer"], decimal.Decimal(order["amount"]), order["paid"]) for order in ORDERS]


class Store(Orders):
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.uri = f"postgresql://ann@{self.sql}/daybook"
        self.db = psycopg.connect(self.uri, autocommit=True)
        self.create(self.db.execute)
        self.select = f"SELECT * FROM {self.name} ORDER BY id"
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-tool-")
        self.directory = pathlib.Path(self.temporary.name)

    def close(self):
        self.db.close()
        self.temporary.cleanup()

    def run(self, program, *words):
        ran = subprocess.run([pathlib.Path(sys.executable).with_name(program), *words], cwd=self.directory, text=True,
                             stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        that(ran.returncode == 0, f"{program} {' '.join(words)} failed:\n{ran.stdout[-3000:]}")
        return ran.stdout


def same_orders(rows, what):
    equal(ROWS, [(row[0], row[1], decimal.Decimal(row[2]), row[3]) for row in rows], what)


def data_frames(store):
    import adbc_driver_postgresql.dbapi
    import pandas
    import sqlalchemy

    engine = sqlalchemy.create_engine(store.uri.replace("postgresql", "postgresql+psycopg"))
    same_orders(pandas.read_sql_table(store.name, engine).sort_values("id").values, "a reflected table")
    with engine.connect().execution_options(stream_results=True) as db:
        chunks = pandas.read_sql(sqlalchemy.text(f"SELECT id FROM {store.name} WHERE id > :id"), db, params={"id": 300}, chunksize=300)
        equal([300, 300, 100], [len(chunk) for chunk in chunks], "chunks from a cursor with a parameter")
    with adbc_driver_postgresql.dbapi.connect(store.uri) as db:
        same_orders(pandas.read_sql(store.select, db).values, "ADBC")

    frame, written = pandas.read_sql(store.select, engine), f"written_{store.name}"
    frame.loc[3, ["customer", "amount"]] = None
    frame.to_sql(written, engine)
    frame[:700].to_sql(written, engine, if_exists="replace", index=False, method="multi")
    frame[700:].to_sql(written, engine, if_exists="append", index=False)
    pandas.testing.assert_frame_equal(frame, pandas.read_sql(f"SELECT * FROM {written} ORDER BY id", engine))


def binary_copy(store):
    import polars

    for engine in ["connectorx", "adbc"]:
        frame = polars.read_database_uri(store.select, store.uri, engine=engine)
        same_orders(frame.rows(), engine)
        that(frame.schema["at"] == polars.Datetime, f"the type of a timestamp with {engine}")
    parts = polars.read_database_uri(store.select, store.uri, partition_on="id", partition_num=3)
    same_orders(parts.sort("id").rows(), "in three parts")


def attached(store):
    import duckdb
    import duckdb_extension_postgres_scanner as scanner

    db = duckdb.connect()
    db.load_extension(str(next(pathlib.Path(scanner.__path__[0]).rglob("*.duckdb_extension"))))
    db.execute(f"ATTACH '{store.uri}' AS daybook (TYPE postgres, READ_ONLY)")
    table = f"daybook.public.{store.name}"
    equal(NAMES, [row[0] for row in db.execute(f"DESCRIBE {table}").fetchall()], "columns")
    same_orders(db.execute(f"SELECT id, customer, amount, paid FROM {table} ORDER BY id").fetchall(), "all rows")
    equal((1000,), db.execute(f"SELECT count(*) FROM {table}").fetchone(), "no columns")
    filtered = f"""SELECT id FROM {table} WHERE paid AND customer = 'ann' AND amount < 13 AND "at" > '2020-01-01' ORDER BY id"""
    equal([(6,), (12,)], db.execute(filtered).fetchall(), "filters")
    equal((1000,), db.execute(f"FROM postgres_query('daybook', 'SELECT max(id) FROM {store.name}')").fetchone(), "postgres_query")


def completion(store):
    from pgcli.completion_refresher import CompletionRefresher
    from pgcli.pgcompleter import PGCompleter
    from pgcli.pgexecute import PGExecute
    from pgspecial.main import PGSpecial
    from prompt_toolkit.document import Document

    db, special = PGExecute("daybook", "ann", "", store.host(), store.port()), PGSpecial()
    completer = PGCompleter(pgspecial=special)
    for refresh in CompletionRefresher.refreshers.values():
        refresh(completer, db)
    offered = completer.get_completions(Document(f"SELECT * FROM {store.name} WHERE custo"), None)
    that("customer" in [each.text for each in offered], "a column is completed")

    def rows(text):
        return list(next(db.run(text, special))[1])

    same_orders(rows(store.select), "a query")
    that(store.name in [row[1] for row in rows(r"\dt")], r"\dt")
    equal(NAMES, [row[0] for row in rows(rf"\d {store.name}")], r"\d")


def driver_catalog(store):
    import pyodbc

    for options in ["", "UseDeclareFetch=1;Fetch=300"]:
        db = pyodbc.connect(f"Driver=PostgreSQL Unicode;Server={store.host()};Port={store.port()};Database=daybook;Uid=ann;BoolsAsChar=0;{options}")
        same_orders(db.execute(store.select), "all rows")
        equal(2, db.execute(f"SELECT count(*) FROM {store.name} WHERE id < ? AND customer = ? AND paid = ?", 13, "ann", True).fetchval(), "parameters")
        that(store.name in [row.table_name for row in db.cursor().tables()], "SQLTables")
        equal(NAMES, [row.column_name for row in db.cursor().columns(store.name)], "SQLColumns")
        equal([], db.cursor().primaryKeys(store.name).fetchall(), "SQLPrimaryKeys")
        db.close()


def inspected_models(store):
    keyed, view = f"keyed_{store.name}", f"view_{store.name}"
    store.db.execute(f"CREATE TABLE {keyed} (n int, shop varchar(9) DEFAULT 'main', price numeric(6, 2), PRIMARY KEY (shop, n))")
    store.db.execute(f"CREATE MATERIALIZED VIEW {view} AS SELECT n, count(*) FROM {keyed} GROUP BY n")
    store.db.execute(f"COMMENT ON TABLE {keyed} IS 'Prices'; COMMENT ON COLUMN {keyed}.price IS 'Net'")
    database = dict(ENGINE="django.db.backends.postgresql", NAME="daybook", USER="ann", HOST=store.host(), PORT=store.port())
    (store.directory / "settings.py").write_text(f"DATABASES = {dict(default=database)!r}")

    printed = store.run("django-admin", "inspectdb", "--include-views", "--settings=settings", "--pythonpath=.")
    that("Unable to inspect" not in printed, f"every table has a model:\n{printed}")
    expected = [f"db_table = '{name}'" for name in (store.name, keyed, view)]
    expected += ["CompositePrimaryKey('shop', 'n')", "n = models.IntegerField(primary_key=True)", "max_digits=6, decimal_places=2"]
    expected += ["db_table_comment = 'Prices'", "db_comment='Net'"]
    equal([], [line for line in expected if line not in printed], "missing parts of the models")


def models(store):
    paid, spend = f"paid_{store.name}", f"spend_{store.name}"
    output = dict(type="postgres", host=store.host(), port=store.port(), user="ann", password="", dbname="daybook", schema="public")
    files = {
        "profiles.yml": {"shop": {"target": "test", "outputs": {"test": output}}},
        "dbt_project.yml": {"name": "shop", "profile": "shop", "flags": {"send_anonymous_usage_stats": False}},
        "models/schema.yml": {"models": [{"name": spend, "columns": [{"name": "customer", "data_tests": ["unique", "not_null"]}]}]},
    }
    files["dbt_project.yml"].setdefault("models", {})["+persist_docs"] = {"relation": True, "columns": True}
    files["dbt_project.yml"]["seeds"] = {"+grants": {"select": ["{{ var('reader') }}"]}}
    files["dbt_project.yml"]["models"]["+grants"] = files["dbt_project.yml"]["seeds"]["+grants"]
    documented = {"name": paid, "description": "Paid orders", "columns": [{"name": "customer", "description": "The buyer's name"}]}
    given = {"input": f"ref('{paid}')", "rows": [{"id": 1, "customer": "ann"}, {"id": 2, "customer": "ann"}]}
    unit_test = {"name": "counts_orders", "model": spend, "given": [given], "expect": {"rows": [{"customer": "ann", "n": 2}]}}
    files["models/documented.yml"] = {"models": [documented], "unit_tests": [unit_test]}
    (store.directory / "models").mkdir()
    for name, content in files.items():
        (store.directory / name).write_text(json.dumps(content))
    (store.directory / "models" / f"{spend}.sql").write_text(
        "{{ config(materialized='materialized_view') }} SELECT customer, count(*) AS n FROM {{ ref('%s') }} GROUP BY 1" % paid)
    seed = f"seed_{store.name}"
    (store.directory / "seeds").mkdir()
    for kind in ["table", "materialized_view"]:
        (store.directory / "models" / f"{kind[0]}_{seed}.sql").write_text(
            "{{ config(materialized='%s') }} SELECT sum(n) AS n FROM {{ ref('%s') }}" % (kind, seed))

    # The second build replaces the view below the materialized view, and the rows of the seed.
    for condition, count in [("paid", 500), ("paid AND id <= 100", 50)]:
        (store.directory / "models" / f"{paid}.sql").write_text(f"SELECT * FROM {store.name} WHERE {condition}")
        (store.directory / "seeds" / f"{seed}.csv").write_text(f"name,n,day,rate\nO'Neil,{count},2024-02-29,0.5\n,,,\n")
        store.run("dbt", "build", "--vars", f"reader: reader{count}")
        granted = store.db.execute("SELECT table_name, grantee FROM information_schema.role_table_grants WHERE grantee LIKE 'reader%'")
        built = [paid, spend, seed, f"t_{seed}", f"m_{seed}"]
        # dbt revokes nothing from a materialized view that it refreshes.
        granted = [(name, reader) for name, reader in granted if name in built and (reader == f"reader{count}" or name not in (spend, f"m_{seed}"))]
        equal(sorted((name, f"reader{count}") for name in built), sorted(granted), "the grants")
        equal([(count, count)], store.db.execute(f"SELECT * FROM t_{seed}, m_{seed}").fetchall(), "the models of the seed")
        equal((count,), store.db.execute(f"SELECT sum(n) FROM {spend}").fetchone(), f"the models with {condition}")
    results = json.loads((store.directory / "target" / "run_results.json").read_text())["results"]
    equal(["pass"], [each["status"] for each in results if each["unique_id"].startswith("unit_test.")], "the unit test")

    store.run("dbt", "docs", "generate", "--vars", f"reader: reader{count}")
    catalog = json.loads((store.directory / "target" / "catalog.json").read_text())
    equal(NAMES, list(catalog["nodes"][f"model.shop.{paid}"]["columns"]), "the documented columns")
    node = catalog["nodes"][f"model.shop.{paid}"]
    equal(["Paid orders", "The buyer's name"], [node["metadata"]["comment"], node["columns"]["customer"]["comment"]], "the comments")


def write_seeds(directory, build):
    """Each build has new, changed and removed rows."""
    orders = ["id,customer,cents,state,updated_at"]
    for number in range(5 * build, 40 + 20 * build):
        changed = max(each for each in range(1, build + 1) if number % each == 0 or number >= 20 + 20 * each)
        orders.append(f"{number},{number % 7},{number * 25 + changed},{['open', 'paid', 'sent'][(number + changed) % 3]},2024-01-0{changed} 12:00:00")
    customers = ["id,city", *(f"{number},{['Oslo', 'Lima', ''][number * build % 3]}" for number in range(8) if number != build)]

    directory.mkdir(exist_ok=True)
    (directory / "orders.csv").write_text("\n".join(orders))
    (directory / "customers.csv").write_text("\n".join(customers))


def warehouse(store):
    project, schema = pathlib.Path(__file__).parent.parent / "dbt", f"warehouse_{store.name}"
    shutil.copytree(project, store.directory, dirs_exist_ok=True)
    # The times of the other snapshots are those of the builds.
    relations = [(path.stem, "*") for path in (project / "models").glob("*.sql")] + [("order_history", "*")]
    relations += [("customer_history", "id, city, dbt_is_deleted, dbt_valid_to IS NULL"), ("city_history", "customer, city, dbt_valid_to IS NULL")]

    with tempfile.TemporaryDirectory(prefix="daybook-dbt-") as data, contextlib.ExitStack() as stack:
        postgres = Postgres(data, "fsync=off").start()
        stack.callback(postgres.stop)
        common = dict(type="postgres", password="", schema=schema)
        outputs = {"daybook": dict(common, host=store.host(), port=store.port(), user="ann", dbname="daybook", threads=4),
                   "postgres": dict(common, host="127.0.0.1", port=postgres.port, user=postgres.user, dbname="postgres", threads=1)}
        (store.directory / "profiles.yml").write_text(json.dumps({"warehouse": {"target": "daybook", "outputs": outputs}}))

        for build in [1, 2, 3, 4]:
            write_seeds(store.directory / "seeds", build)
            refresh = ["--full-refresh"] if build == 4 else []
            for target in outputs:
                store.run("dbt", "build", "--target", target, "--vars", f"build: {build}", *refresh)

            with psycopg.connect(host="127.0.0.1", port=postgres.port, user=postgres.user, dbname="postgres") as oracle:
                for name, columns in relations:
                    want, got = (sorted(db.execute(f"SELECT {columns} FROM {schema}.{name}"), key=repr) for db in (oracle, store.db))
                    that(want, f"{name} has rows in build {build}")
                    equal(want, got, f"{name} after build {build}")


def chart(store):
    config = store.directory / "config.py"
    config.write_text(f"SECRET_KEY = '{os.urandom(32).hex()}'\nWTF_CSRF_ENABLED = False\nTALISMAN_ENABLED = False\n")
    os.environ.update(SUPERSET_HOME=str(store.directory), SUPERSET_CONFIG_PATH=str(config))
    from superset.app import create_app

    app = create_app()
    with app.app_context():
        from flask_appbuilder import Model
        from superset import appbuilder, db, security_manager

        Model.metadata.create_all(db.engine)
        appbuilder.add_permissions(update_perms=True)
        security_manager.sync_role_definitions()
        security_manager.add_user("ann", "Ann", "Lee", "ann@example.com", security_manager.find_role("Admin"), "secret")
        db.session.commit()
    web, headers = app.test_client(), {}

    def call(path, **body):
        response = web.open(f"/api/v1/{path}", method="POST" if body else "GET", json=body or None, headers=headers)
        that(response.status_code < 300, f"{path}: {response.text[:1000]}")
        return response.json

    headers["Authorization"] = "Bearer " + call("security/login", username="ann", password="secret", provider="db")["access_token"]
    database = call("database/", database_name="daybook", sqlalchemy_uri=store.uri)["id"]
    that(store.name in [table["value"] for table in call(f"database/{database}/tables/?q=(schema_name:public)")["result"]], "tables")
    equal(NAMES, [column["name"] for column in call(f"database/{database}/table_metadata/?name={store.name}&schema=public")["columns"]], "columns")
    dataset = call("dataset/", database=database, schema="public", table_name=store.name)["id"]
    day = {"columnType": "BASE_AXIS", "sqlExpression": "at", "label": "at", "timeGrain": "P1D", "expressionType": "SQL"}
    filters = [{"col": "at", "op": "TEMPORAL_RANGE", "val": "2020-01-01 : 2200-01-01"}, {"col": "paid", "op": "==", "val": True}]
    data = call("chart/data", datasource={"id": dataset, "type": "table"}, queries=[{"columns": [day], "metrics": ["count"], "filters": filters}])
    equal([500], [row["count"] for row in data["result"][0]["data"]], "a time series")
    equal([{"n": 1000}], call("sqllab/execute/", database_id=database, schema="public", sql=f"SELECT count(*) AS n FROM {store.name}")["data"], "SQL Lab")


TOOLS = {"pandas": [data_frames], "polars": [binary_copy], "duckdb": [attached], "pgcli": [completion], "odbc": [driver_catalog],
         "dbt": [models, warehouse], "django": [inspected_models], "superset": [chart]}

for function in TOOLS[sys.argv.pop(1)]:
    scenario.scenario(function)
scenario.main(Store)
