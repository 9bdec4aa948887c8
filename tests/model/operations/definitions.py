"""Changes of views and indexes. They name captured columns, so they first wait for the source, as a user must."""

from schema import KEYED, VIEWS
from steps import operation, require


@operation(weight=3, view=tuple(VIEWS))
def replace_view(world, view):
    require(view not in world.stopped_views)
    world.catch_up()
    world.schema.minimums[view] = (world.schema.minimums[view] + 3) % 10
    loses_input = view == "visits" and world.has_expired_clicks()
    if loses_input:
        world.node.sql("SET daybook.allow_data_loss = on")
        world.in_model("DELETE FROM expired_clicks")
    world.node.sql(f"CREATE OR REPLACE {world.schema.view_definition(view)}")
    world.node.sql("SET daybook.allow_data_loss = off")
    world.changed.add(view)
    world.snapshots.clear()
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
