"""Changes of views, sinks and indexes. They name captured columns, so they first wait for the source, as a user must."""

from schema import KEYED, VIEWS, VIEWS_WITH_SINKS
from steps import operation, require


@operation(weight=3, view=tuple(VIEWS), by=("statement", "project"))
def replace_view(world, view, by):
    """A project declares one view, so the definitions that were made by hand must stay."""
    require(view not in world.stopped_views)
    world.catch_up()
    world.schema.minimums[view] = (world.schema.minimums[view] + 3) % 10
    loses_input = view == "visits" and world.has_expired_clicks()
    if loses_input:
        world.node.sql("SET daybook.allow_data_loss = on")
        world.in_model("DELETE FROM expired_clicks")
    definition = world.schema.view_definition(view)
    if by == "project":
        world.node.sql(f"APPLY PROJECT {view}_project AS $$CREATE {definition}$$")
    else:
        world.node.sql(f"CREATE OR REPLACE {definition}")
    world.node.sql("SET daybook.allow_data_loss = off")
    world.changed.add(view)
    world.snapshots.clear()
    world.backup = None


@operation(view=VIEWS_WITH_SINKS, check_seconds=(5, 10))
def replace_sink(world, view, check_seconds):
    """The first call creates the sink."""
    world.node.sql(f"""
        CREATE OR REPLACE SINK {view}_out FROM {view}
        INTO POSTGRES (connection = '{world.database.url('target')}', table = '{view}', check_interval = '{check_seconds} seconds')""")
    world.backup = None


@operation(table=KEYED, column=("tenant", "label", "score"))
def create_index(world, table, column):
    """Replaces the index of the table, if it has one."""
    world.wait_for_names(table.query)
    if table.indexed_column:
        world.node.sql(f"DROP INDEX {table.id}_index")
    world.node.sql(f"CREATE INDEX {table.id}_index ON {table.name} ({table.columns[column].name})")
    table.indexed_column = column
    world.backup = None
