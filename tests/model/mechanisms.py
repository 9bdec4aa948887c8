"""What a run must have reached. Without this check, a changed default or a skipped step could leave a part untested."""

from generate import COSTLY_INTERVAL_STEPS
from schema import Writer
from steps import ACTIONS, actions

# Without the prefix `daybook_`.
FREQUENT_METRICS = ("checkpoints_total", "checkpoint_bytes_total", "column_cache_read_chunks_total", "column_cache_written_bytes_total")
# The operations that cause the further ones read the metrics themselves.
METRICS = (*FREQUENT_METRICS, "retention_trims_total", "compaction_records_removed_total", "sql_process_restarts_total")
QUERIES = {
    "a checkpoint of a table": "SELECT count(*) FROM daybook.tables WHERE checkpoint_lsn > 0",
    "a finished erasure": "SELECT count(*) FROM daybook.erasures WHERE state = 'done'",
}
# These mechanisms have no metric.
LOG_MESSAGES = (
    "view resumes from its checkpoint",
    "view skips to the latest position",
    "comparing the table with the database",
)
# Operations and readers count these in `world.reached`.
OBSERVATIONS = (
    *(f"a write to {writer.value}" for writer in Writer),
    *(f"a migration of {writer.value}" for writer in Writer),
    "a migration that is rolled back",
    "a migration that a view prevents",
    "a record with earlier names",
    "an index scan",
    "a search with an index",
    "a readable group beside a failing one",
    "AS OF with rows that have changed",
    "a resumed subscription",
    "a reset of a subscription",
    "an update without its large value",
    "a denied query",
    "a policy that hides rows",
    "a write of a tenant",
    "a write that a policy refuses",
    "a query of a stopped view",
    "a view that continues after a grant",
)
ONLY_WITH_POSTGRES = ("rewrite_column", "an update without its large value")
ONLY_IN_CLUSTER = ("use_member",)


def count(world, steps):
    """Returns a number for each operation, reader and mechanism, which is 0 if it was never reached."""
    node = world.node
    node.read_metrics()
    log = "".join(member.log.read_text(errors="replace") for member in node.members)

    counts = {name: world.reached[name] for name in (*ACTIONS, *OBSERVATIONS)}
    counts |= {name: node.metrics[name] for name in METRICS}
    counts |= {name: node.sql(query)[0][0] for name, query in QUERIES.items()}
    counts |= {message: log.count(message) for message in LOG_MESSAGES}
    impossible = ONLY_WITH_POSTGRES if world.mysql else ()
    if len(node.members) == 1:
        impossible += ONLY_IN_CLUSTER
    costly = tuple(action.name for action in actions("costly"))
    if steps < len(costly) * (COSTLY_INTERVAL_STEPS + 1):
        impossible += costly
    return {name: count for name, count in counts.items() if name not in impossible}
