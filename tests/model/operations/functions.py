"""A function in JavaScript that a view and a sink of events call. In the model, the same function is written in SQL.

The view `bonuses` must always have the results of the present function. The sink `announce` appends one event for each click, and an
event keeps the result of the function that existed at its click. The model has these events in the table `click_events`.
"""

import health
from compare import expect_rows
from steps import operation, reader

SINK = """
    CREATE SINK announce FROM (
        SELECT 'seen-' || key AS stream, 'Clicked' AS type, jsonb_build_object('click', md5(value), 'bonus', bonus(key::int)) AS data,
               key AS cause, "offset" AS cause_position
        FROM records('clicks')
    ) INTO EVENTS (category = 'seen')"""
EVENTS = "SELECT stream, version, data ->> 'click', data ->> 'bonus' FROM events('seen')"
# A stream has the clicks of one key in their order, so a lost, repeated or misplaced event changes the versions.
MODEL_EVENTS = "SELECT 'seen-' || key, row_number() OVER (PARTITION BY key ORDER BY number) - 1, md5(value), bonus FROM click_events"


def create_function(world):
    """Call it before the first click is written, and before the views are created."""
    world.database.sql("CREATE TABLE model.click_events (number serial, key int, value text, bonus int)")
    define_bonus(world, 1)


def define_bonus(world, factor):
    world.database.sql(f"CREATE OR REPLACE FUNCTION model.bonus(n int) RETURNS int RETURN {factor} * n + 1")
    world.node.sql(f"CREATE OR REPLACE FUNCTION bonus(n int) RETURNS int STRICT LANGUAGE javascript AS $$ return {factor} * n + 1 $$")


@operation()
def replace_function(world):
    """The query of the sink gets a new state. If clicks have expired, it is computed from the remaining ones, and loses no event."""
    world.catch_up()
    world.node.sql(f"SET daybook.allow_data_loss = {'on' if world.reached['expire_clicks'] else 'off'}")
    define_bonus(world, world.reached["replace_function"] + 2)
    world.node.sql("SET daybook.allow_data_loss = off")
    world.changed.add("bonuses")
    world.snapshots.clear()
    world.backup = None


@reader()
def derived_events(world):
    health.wait_for(world.node, "SINK announce")
    expect_rows("the category of derived events", world.node.sql(EVENTS), world.in_model(MODEL_EVENTS))
