"""Grants and row policies for the user `ann`. PostgreSQL gets the same statements, and so decides what she may read and write.

The role `bob` owns a view, and exists only in Daybook.
"""

import random

import psycopg
import statements
from schema import KEYED, VIEW_OF_BOB
from steps import SEEDS, Failure, operation, require

STATEMENTS_OF_TENANT = 5
DENIED = "permission denied"
REFUSED_BY_POLICY = "refused by a policy"
# THIS is the table of the policy.
POLICIES = {
    "tenant": "{THIS.tenant} = 'acme'",
    "user": "current_user = 'ann' AND {THIS.tenant} <> 'globex'",
    "subquery": "{THIS.tenant} IN (SELECT p.{products.tenant} FROM {products} p WHERE p.{products.id} < 2)",
    # `amount` is a column of the outer table, and must remain so when `customers` gets a column with this name.
    "correlated": "EXISTS (SELECT 1 FROM {customers} c WHERE c.{customers.tenant} = {THIS}.{THIS.tenant} AND amount > 200)",
}


@operation(weight=2, table=KEYED)
def grant(world, table):
    world.define(f"GRANT SELECT ON {{{table.id}}} TO ann")


@operation(table=KEYED)
def revoke(world, table):
    world.define(f"REVOKE SELECT ON {{{table.id}}} FROM ann")


@operation(weight=3, table=KEYED, policy=tuple(POLICIES))
def set_policy(world, table, policy):
    # A policy cannot read its own table.
    require(table.id not in POLICIES[policy])
    if policy == "correlated":
        require(table.id in ("orders", "payments") and "amount" not in world.tables["customers"].columns)
        # If the source had not yet read the drop of `customers.amount`, the new policy would mean that column.
        world.catch_up()
    drop_policy(world, table)
    world.define(f"CREATE POLICY visible ON {{{table.id}}} USING ({POLICIES[policy].replace('THIS', table.id)})")
    world.define(f"ALTER TABLE {{{table.id}}} ENABLE ROW LEVEL SECURITY")


@operation(table=KEYED)
def drop_policy(world, table):
    world.define(f"DROP POLICY IF EXISTS visible ON {{{table.id}}}")


@operation(table=KEYED)
def disable_row_security(world, table):
    world.define(f"ALTER TABLE {{{table.id}}} DISABLE ROW LEVEL SECURITY")


@operation(weight=2, seed=SEEDS)
def write_as_tenant(world, seed):
    """Both systems must change the same number of rows, or refuse the statement. The readers compare the rows later."""
    rng = random.Random(seed)
    world.changed.add("products")
    products = world.tables["products"]
    changes = [statements.change(rng, products) for _ in range(STATEMENTS_OF_TENANT)]
    # Most random writes are denied or change no row, so a short run might never see the other results.
    if not world.reached["a write of a tenant"]:
        grant(world, products)
        set_policy(world, products, "tenant")
        changes[:2] = [f"UPDATE {{products}} SET {{products.tenant}} = '{tenant}'" for tenant in ("acme", "globex")]

    for statement in changes:
        world.in_model("SET ROLE ann")
        expected = tag_or_denial(world.database.session, world.schema.for_model(statement))
        world.in_model("RESET ROLE")

        actual = tag_or_denial(world.node.session("ann"), world.schema.for_daybook(statement))
        if actual != expected:
            raise Failure("the result of a write of ann differs", f"{actual} instead of {expected} for {statement[:300]}")
        world.reached["a write that a policy refuses"] += actual == REFUSED_BY_POLICY
        world.reached["a write of a tenant"] += actual not in (REFUSED_BY_POLICY, DENIED) and not actual.endswith(" 0")


@operation(weight=2)
def revoke_from_owner(world):
    """Stops the view of `bob`. It must miss none of the changes until the next grant."""
    world.node.sql("REVOKE SELECT ON spend FROM bob")
    world.changed.add(VIEW_OF_BOB)
    world.stopped_views.add(VIEW_OF_BOB)
    world.backup = None


@operation(weight=2)
def grant_to_owner(world):
    world.node.sql("GRANT SELECT ON spend TO bob")
    world.reached["a view that continues after a grant"] += VIEW_OF_BOB in world.stopped_views
    world.changed.add(VIEW_OF_BOB)
    world.stopped_views.clear()
    world.backup = None


def tag_or_denial(session, statement):
    try:
        return session.execute(statement).statusmessage
    except psycopg.errors.InsufficientPrivilege as error:
        return REFUSED_BY_POLICY if "row-level security" in str(error) else DENIED
