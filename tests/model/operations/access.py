"""Grants and row policies for the user `ann`. PostgreSQL gets the same statements, and so decides what she may read."""

from schema import KEYED
from steps import operation, require

POLICIES = {
    "tenant": "tenant = 'acme'",
    "user": "current_user = 'ann' AND tenant <> 'globex'",
    "subquery": "tenant IN (SELECT p.tenant FROM {products} p WHERE p.id < 2)",
}


@operation(weight=2, table=KEYED)
def grant(world, table):
    world.define(f"GRANT SELECT ON {{{table.id}}} TO ann")


@operation(table=KEYED)
def revoke(world, table):
    world.define(f"REVOKE SELECT ON {{{table.id}}} FROM ann")


@operation(weight=2, table=KEYED, policy=tuple(POLICIES))
def set_policy(world, table, policy):
    # A policy cannot read its own table.
    require(table.id not in POLICIES[policy])
    drop_policy(world, table)
    world.define(f"CREATE POLICY visible ON {{{table.id}}} USING ({POLICIES[policy]})")
    world.define(f"ALTER TABLE {{{table.id}}} ENABLE ROW LEVEL SECURITY")


@operation(table=KEYED)
def drop_policy(world, table):
    world.define(f"DROP POLICY IF EXISTS visible ON {{{table.id}}}")


@operation(table=KEYED)
def disable_row_security(world, table):
    world.define(f"ALTER TABLE {{{table.id}}} DISABLE ROW LEVEL SECURITY")
