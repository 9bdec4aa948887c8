"""Tools that read a schema find the same definitions in Daybook as in PostgreSQL, and find the captured tables."""

import contextlib
import difflib
import json
import re

import sqlalchemy
from deployment import Deployment
from harness import Postgres, install
from harness.process import run
from library import HERE, captured_library, node_project, url_of

CAPTURED = ["authors", "books", "placements", "reviews", "shelves"]


@contextlib.contextmanager
def same_definitions():
    with Deployment() as app:
        for database in (app, app.upstream):
            database.sql((HERE / "own_tables.sql").read_text())
        yield app


def expect_same_text(actual, expected):
    difference = difflib.unified_diff(expected.splitlines(), actual.splitlines(), "PostgreSQL", "Daybook", lineterm="")
    assert actual == expected, "\n".join(difference)


def dump(url, *options):
    # pg_dump refuses a server with a later version than its own.
    script = run(install.conda("postgresql=17") / "bin" / "pg_dump", "--schema-only", "--no-owner", *options, url)
    # These lines have a random key, or a setting that earlier servers lack.
    script = re.sub(r"^(\\(un)?restrict|SET transaction_timeout).*\n", "", script, flags=re.MULTILINE)
    # PostgreSQL 15.20 gives each column this option, with a number that differs between two databases.
    return re.sub(r"^ALTER TABLE .* SET \(pg_attver=\d+\);\n", "", script, flags=re.MULTILINE)


def restore(script, database):
    run(Postgres.program("psql"), "--no-psqlrc", "--set=ON_ERROR_STOP=1", database.url, stdin=None, input=script)


def test_pg_dump_prints_a_script_that_creates_the_same_schema():
    with same_definitions() as app:
        for database in (app, app.upstream):
            database.sql(
                "CREATE ROLE clerk",
                "GRANT USAGE ON SCHEMA stock TO clerk",
                "GRANT SELECT, INSERT ON stock.items TO clerk",
                "ALTER TABLE stock.items ENABLE ROW LEVEL SECURITY",
                "CREATE POLICY priced ON stock.items FOR SELECT TO clerk USING (price IS NOT NULL)",
            )
        # Daybook's schema `public` has no comment.
        app.upstream.sql("COMMENT ON SCHEMA public IS NULL")

        restore(dump(url_of(app)), app.replica)
        expect_same_text(dump(app.replica.url), dump(app.upstream.url))


def test_pg_dump_prints_captured_tables():
    with captured_library() as app:
        restore(dump(url_of(app)), app.replica)

        keys = "SELECT conrelid::regclass::text, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'p' AND connamespace = 2200 ORDER BY 1"
        columns = "SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = 'public' ORDER BY 1, ordinal_position"
        for query in (keys, columns):
            assert app.replica.sql(query) == app.upstream.sql(query), f"{query} returns {app.replica.sql(query)}"


def prisma_models(project, url, *schemas):
    source = f'datasource db {{\n  provider = "postgresql"\n  url = env("DATABASE_URL")\n  schemas = {json.dumps(schemas)}\n}}\n'
    (project.directory / "schema.prisma").write_text(source)
    project.run("prisma", "db", "pull", url=url)
    return (project.directory / "schema.prisma").read_text()


def test_prisma_db_pull():
    with node_project() as project:
        with same_definitions() as app:
            actual, expected = (prisma_models(project, url, "public", "stock") for url in (url_of(app), app.upstream.url))
            assert "model items" in expected, expected
            expect_same_text(actual, expected)

        with captured_library() as app:
            models = prisma_models(project, url_of(app), "public")
            assert re.findall(r"^model (\w+)", models, re.MULTILINE) == CAPTURED and "@@ignore" not in models, models


def drizzle_schema(project, url, output):
    """The tables and views in Drizzle's snapshot. PostgreSQL rewrites conditions and queries, so these are omitted."""
    config = {"dialect": "postgresql", "out": output, "schemaFilter": ["public", "stock"], "dbCredentials": {"url": url}}
    (project.directory / "drizzle.config.json").write_text(json.dumps(config))
    project.run("drizzle-kit", "pull", "--config=drizzle.config.json")

    snapshot = json.loads((project.directory / output / "meta" / "0000_snapshot.json").read_text())
    for table in snapshot["tables"].values():
        table["checkConstraints"] = sorted(table["checkConstraints"])
    # In a view, Daybook reports a varchar as text, and knows which columns cannot be NULL. So only the names are compared.
    return {"tables": snapshot["tables"], "views": {name: list(view["columns"]) for name, view in snapshot["views"].items()}}


def test_drizzle_kit_pull():
    with node_project() as project:
        with same_definitions() as app:
            actual = drizzle_schema(project, url_of(app), "daybook")
            expected = drizzle_schema(project, app.upstream.url, "postgres")
            assert "stock.items" in expected["tables"], expected
            expect_same_text(*(json.dumps(found, indent=1, sort_keys=True) for found in (actual, expected)))

        with captured_library() as app:
            assert sorted(drizzle_schema(project, url_of(app), "captured")["tables"]) == [f"public.{name}" for name in CAPTURED]


def inspected(url):
    engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"), poolclass=sqlalchemy.NullPool)
    inspector = sqlalchemy.inspect(engine)
    found = [sorted(inspector.get_sequence_names("stock")), inspector.get_pk_constraint("OrderLine")]
    found += [inspector.get_indexes("items", "stock"), inspector.get_unique_constraints("items", "stock")]
    return found + [(column["name"], str(column["type"]), column.get("identity")) for column in inspector.get_columns("items", "stock")]


def test_sqlalchemy_inspects_indexes_and_identity_columns():
    with same_definitions() as app:
        expect_same_text(*("\n".join(map(repr, inspected(url))) for url in (url_of(app), app.upstream.url)))
