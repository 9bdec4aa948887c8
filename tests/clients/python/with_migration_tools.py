"""Flyway, Alembic and dbmate apply the same migrations. The first argument names the tool."""

import concurrent.futures
import pathlib
import subprocess
import sys
import tempfile

import psycopg

import scenario
from harness import ROOT, Cluster, Daybook
from harness.install import CLIENTS
from scenario import equal, that

TOTALS = "MATERIALIZED VIEW totals AS SELECT customer, sum(cents) AS cents FROM orders {} GROUP BY customer"
# The statements of each migration, and those that undo it.
MIGRATIONS = [
    (["CREATE TABLE orders (id serial PRIMARY KEY, customer text NOT NULL, cents int)",
      "INSERT INTO orders (customer, cents) VALUES ('ann', 5), ('ann', 70), ('bob', 20)"], ["DROP TABLE orders"]),
    ([f"CREATE {TOTALS.format('')}", "CREATE INDEX by_customer ON orders (customer)"], ["DROP INDEX by_customer", "DROP MATERIALIZED VIEW totals"]),
    (["GRANT SELECT ON totals TO reader"], ["REVOKE SELECT ON totals FROM reader"]),
    ([f"CREATE OR REPLACE {TOTALS.format('WHERE cents > 10')}"], [f"CREATE OR REPLACE {TOTALS.format('')}"]),
]
BAD = ["CREATE TABLE half (id int PRIMARY KEY)", "CREATE MATERIALIZED VIEW wrong AS SELECT missing FROM orders"]
OUTSIDE_TRANSACTION = ["CREATE ROLE writer"]


class Project:
    """A folder of migrations, and a server of its own."""

    lacks = {}

    def __init__(self, _address, name):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-migrations-")
        self.directory = pathlib.Path(self.temporary.name)
        if name == "concurrent_runs":
            self.servers = Cluster(self.directory, {}).members
        else:
            self.servers = [Daybook(self.directory / "data").start()]
        self.db = psycopg.connect(f"postgresql://deploy@{self.servers[0].addresses['sql']}/daybook", autocommit=True)
        self.db.execute("CREATE ROLE reader")

        self.tool = TOOL(self.directory, self.servers[0].addresses["sql"])
        for number, (up, down) in enumerate(MIGRATIONS, 1):
            self.tool.write(number, up, down)

    def close(self):
        self.db.close()
        for server in self.servers:
            server.stop()
        self.temporary.cleanup()

    def rows(self, query):
        return self.db.execute(query).fetchall()

    def relations(self):
        return sorted(name for name, in self.rows("SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'm')"))

    def check_migrated(self):
        equal([("ann", 70), ("bob", 20)], self.rows("SELECT * FROM totals ORDER BY 1"), "the rows of the replaced view")
        equal([(3,)], self.rows("SELECT count(*) FROM orders"), "the inserted rows")
        equal([("orders",)], self.rows("SELECT tablename FROM pg_indexes WHERE indexname = 'by_customer'"), "the index")
        equal([("totals",)], self.rows("SELECT table_name FROM information_schema.role_table_grants WHERE grantee = 'reader'"), "the grant")


class Tool:
    def __init__(self, directory, address):
        self.directory, self.address = directory, address
        self.folder = directory / "versions"
        self.folder.mkdir(exist_ok=True)

    def run(self, *words, fails=False):
        ran = subprocess.run(self.command(*words), cwd=self.directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        that((ran.returncode != 0) == fails, f"{' '.join(words)} ended with status {ran.returncode}:\n{ran.stdout[:3000]}")
        return ran.stdout


def script(statements):
    return "".join(f"{statement};\n" for statement in statements)


class Flyway(Tool):
    UP = ["migrate"]
    # Only its commercial editions undo a migration.
    DOWN = None

    def command(self, name, *settings):
        return ["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", f"{CLIENTS / 'flyway' / 'libs'}/*", ROOT / "tests/clients/flyway/Migrate.java",
                name, f"url=jdbc:postgresql://{self.address}/daybook", "user=deploy", f"locations=filesystem:{self.folder}", *settings]

    def write(self, number, up, _down, in_transaction=True):
        (self.folder / f"V{number}__step.sql").write_text(script(up))
        (self.folder / f"V{number}__step.sql.conf").write_text(f"executeInTransaction={str(in_transaction).lower()}\n")

    def applied(self):
        return self.run("info").count("SUCCESS")


class Alembic(Tool):
    UP = ["upgrade", "head"]
    DOWN = ["downgrade", "-1"]
    ENVIRONMENT = """
import sqlalchemy
from alembic import context

with sqlalchemy.create_engine("postgresql+psycopg://deploy@{}/daybook").connect() as connection:
    connection.execute(sqlalchemy.text("SELECT pg_advisory_lock(1)"))
    connection.commit()
    context.configure(connection=connection, transaction_per_migration=True)
    with context.begin_transaction():
        context.run_migrations()
"""

    def command(self, *words):
        (self.directory / "alembic.ini").write_text("[alembic]\nscript_location = .\n")
        (self.directory / "env.py").write_text(self.ENVIRONMENT.format(self.address))
        return [sys.executable, "-B", "-m", "alembic", *words]

    def write(self, number, up, down, in_transaction=True):
        block = "contextlib.nullcontext()" if in_transaction else "op.get_context().autocommit_block()"
        lines = ["import contextlib", "from alembic import op", f"revision = 'r{number}'", f"down_revision = {f'r{number - 1}' if number > 1 else None!r}"]
        for name, statements in [("upgrade", up), ("downgrade", down)]:
            lines += [f"def {name}():", f"    with {block}:", f"        for statement in {statements!r}:", "            op.execute(statement)"]
        (self.folder / f"r{number}.py").write_text("\n".join(lines))

    def applied(self):
        current = self.run("current").split()
        return int(current[0].removeprefix("r")) if current else 0


class Dbmate(Tool):
    UP = ["up"]
    DOWN = ["rollback"]

    def command(self, *words):
        program = next((CLIENTS / "dbmate").glob("node_modules/@dbmate/*/bin/dbmate"))
        url = f"postgres://deploy@{self.address}/daybook?sslmode=disable"
        return [program, "--url", url, "--migrations-dir", self.folder, "--no-dump-schema", *words]

    def write(self, number, up, down, in_transaction=True):
        option = "" if in_transaction else " transaction:false"
        (self.folder / f"{number}_step.sql").write_text(f"-- migrate:up{option}\n{script(up)}\n-- migrate:down{option}\n{script(down)}")

    def applied(self):
        return self.run("status").count("[X]")


def migrations(project):
    tool = project.tool
    equal(0, tool.applied(), "the status of an empty database")
    tool.run(*tool.UP)
    project.check_migrated()
    tool.run(*tool.UP)
    project.check_migrated()
    equal(4, tool.applied(), "the status")

    before = project.relations()
    tool.write(5, BAD, [])
    that("missing" in tool.run(*tool.UP, fails=True), "the error names the column")
    equal((4, before), (tool.applied(), project.relations()), "the status and the relations after a bad migration")

    tool.write(5, OUTSIDE_TRANSACTION, ["DROP ROLE writer"])
    that("transaction" in tool.run(*tool.UP, fails=True), "the error names the transaction")
    tool.write(5, OUTSIDE_TRANSACTION, ["DROP ROLE writer"], in_transaction=False)
    tool.run(*tool.UP)
    equal(5, tool.applied(), "the status after a migration without a transaction")

    if tool.DOWN:
        for _ in range(2):
            tool.run(*tool.DOWN)
        equal([("ann", 75), ("bob", 20)], project.rows("SELECT * FROM totals ORDER BY 1"), "the rows of the earlier view")
        for _ in range(3):
            tool.run(*tool.DOWN)
        equal((0, []), (tool.applied(), [name for name in project.relations() if name in ("orders", "totals")]), "all migrations are undone")


def concurrent_runs(project):
    """One run takes the lock in a transaction, which is the default, and the other one for its session."""
    numbers = range(len(MIGRATIONS) + 1, 31)
    for number in numbers:
        project.tool.write(number, [f"CREATE TABLE t{number} (id int PRIMARY KEY)"], [])

    tools = [TOOL(project.directory, server.addresses["sql"]) for server in project.servers[1:]]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        outputs = list(pool.map(lambda tool, mode: tool.run("migrate", f"postgresql.transactional.lock={mode}"), tools, ["true", "false"]))

    project.check_migrated()
    equal(numbers[-1], sum(int(output.rsplit("applied ", 1)[1]) for output in outputs), "the migrations that both runs have applied")
    history = project.rows("SELECT version, success FROM flyway_schema_history ORDER BY installed_rank")
    equal([(str(number), True) for number in range(1, numbers.stop)], history, "the history")


TOOL = {"flyway": Flyway, "alembic": Alembic, "dbmate": Dbmate}[sys.argv.pop(1)]
scenario.scenario(migrations)
if TOOL is Flyway:
    scenario.scenario(concurrent_runs)
scenario.main(Project)
