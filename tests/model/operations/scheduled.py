"""A view with the option `refresh`. It has equal rows, and an incremental view counts them."""

from compare import expect_rows
from steps import operation, reader

QUERY = "SELECT {payments.tenant} AS tenant, {payments.score} >= 3 AS is_high, now() > '2000-01-01' AS is_recent FROM {payments}"
COUNTS = "SELECT tenant, is_high, count(*) FROM {} v GROUP BY 1, 2"


def create_views(world):
    world.in_daybook(f"CREATE MATERIALIZED VIEW ratings WITH (refresh = '1 day') AS {QUERY}")
    world.node.sql(f"CREATE MATERIALIZED VIEW rating_counts AS {COUNTS.format('ratings')}")
    # An erasure would otherwise wait a day for the consumers of the view's tombstones.
    [(topic,)] = world.node.sql("SELECT topic FROM daybook.views WHERE name = 'ratings'")
    world.node.sql(f"ALTER TOPIC '{topic}' SET (delete.retention.ms = 0)")


@operation(seconds=(1, 1, 86400))
def schedule_refreshes(world, seconds):
    """With a short interval, refreshes overlap the other steps."""
    world.node.sql(f"ALTER MATERIALIZED VIEW ratings SET (refresh = '{seconds} seconds')")


@reader()
def refreshed_view(world):
    world.node.sql("REFRESH MATERIALIZED VIEW ratings")
    expect_rows("the refreshed view", world.node.sql("SELECT * FROM ratings"), world.in_model(QUERY))
    expect_rows("the reader of the refreshed view", world.node.sql("SELECT * FROM rating_counts"), world.in_model(COUNTS.format(f"({QUERY})")))
