"""Creates the state with which every sequence begins: tables with rows, a source, views, sinks and a user."""

import random

import statements
from node import PASSWORD
from operations import functions
from operations.access import grant_to_owner, set_policy
from operations.definitions import create_index, replace_sink
from operations.scheduled import create_views
from schema import KEYED, KEYS, MASKED_COLUMN, PARTITIONS, PLAIN_VIEW, RATIOS, SEARCHED, VIEW_OF_BOB, VIEWS, VIEWS_WITH_SINKS, Writer



def create(world):
    for table in world.tables.values():
        create_table(world, table)
    world.in_database(world.tables["orders"], statements.FOREIGN_KEY)
    world.database.sql("CREATE TABLE model.expired_clicks (LIKE clicks)")
    functions.create_function(world)
    for partition in PARTITIONS:
        world.database.sql(statements.create_partition("payments", partition))

    rng = random.Random(0)
    for table in world.tables.values():
        world.write(table, [statements.insert(rng, table, rng.sample(KEYS, 20))])

    create_source(world)
    for view in VIEWS:
        world.node.sql(f"CREATE {world.schema.view_definition(view)}")
    world.in_daybook(f"CREATE MATERIALIZED VIEW ratios AS {RATIOS}")
    world.in_daybook(f"CREATE VIEW order_lines AS {PLAIN_VIEW.replace('o.amount', 'amount')}")
    create_views(world)
    create_index(world, world.tables["orders"], "score")
    for table in () if world.is_before_upgrade else SEARCHED:
        world.node.sql(f"CREATE INDEX {table}_search ON {table} USING gin (to_tsvector('english', label))")
    create_sinks(world)
    create_user(world)
    create_owner(world)


def create_table(world, table):
    columns = ", ".join(f"{column.name} {column.type}" for column in table.columns.values())
    key = ", PRIMARY KEY (id)" if table.id in KEYED else ""
    definition = f"{table.name} ({columns}{key})"
    if table.is_captured:
        partitioning = "PARTITION BY RANGE (id)" if table.id == "payments" else ""
        world.in_database(table, f"CREATE TABLE {definition} {partitioning}")
        return

    world.database.sql(f"CREATE TABLE model.{definition}")
    if table.writer is Writer.SQL:
        world.node.sql(f"CREATE TABLE {definition} WITH (retain = '50 changes')")
    else:
        world.node.command("topic", "create", table.id, "--partitions=2", f"--config=cleanup.policy={'compact' if key else 'delete'}")
        world.node.sql(f"CREATE TABLE {definition} FROM TOPIC {table.id} ENVELOPE {'UPSERT' if key else 'APPEND'}")


def create_source(world):
    url = world.mysql.server.url() if world.mysql else world.database.url("shop")
    world.publishes_new_columns = not world.is_before_upgrade
    unmasked = "unmasked = '*'," if world.publishes_new_columns else ""
    world.node.sql(f"""
        CREATE SOURCE shop FROM {"MYSQL" if world.mysql else "POSTGRES"} (
            connection = '{url}', tables = 'public.*', mask = 'public.customers.{MASKED_COLUMN}', {unmasked}
            snapshot_chunk_rows = 7, heartbeat_interval_ms = 500
        ) FOR ALL TABLES""")
    world.catch_up()


def create_sinks(world):
    world.node.sql(f"CREATE SINK replica FROM SOURCE shop INTO POSTGRES (connection = '{world.database.url('target')}')")
    for view in VIEWS_WITH_SINKS:
        replace_sink(world, view, check_seconds=10)
    world.node.sql(functions.SINK)


def create_user(world):
    world.define(f"CREATE USER ann PASSWORD '{PASSWORD}'")
    world.database.sql("GRANT USAGE ON SCHEMA model TO ann")
    world.define("GRANT SELECT ON customers, orders, payments, products TO ann")
    set_policy(world, world.tables["orders"], "tenant")
    set_policy(world, world.tables["payments"], "correlated")
    world.define("GRANT INSERT, UPDATE, DELETE ON products TO ann")
    set_policy(world, world.tables["products"], "user")


def create_owner(world):
    world.node.sql("CREATE ROLE bob")
    grant_to_owner(world)
    world.node.sql(f"ALTER MATERIALIZED VIEW {VIEW_OF_BOB} OWNER TO bob")
