"""Finds the states that need a person. All operations are legitimate, so each such state is a failure."""

import psycopg
from harness import wait_until
from schema import VIEW_OF_BOB, VIEWS
from steps import Failure

# The reader `views` checks that the view of bob is stopped only while he lacks a right.
PROBLEMS = f"""
    SELECT 'view', name, state, reason FROM daybook.views WHERE state IN ('stalled', 'stopped', 'failing')
        AND NOT (name = '{VIEW_OF_BOB}' AND state = 'stopped') AND NOT (name = 'ratios' AND state = 'failing')
    UNION ALL SELECT 'table', name, state, reason FROM daybook.tables WHERE state IN ('stalled', 'stopped')
    UNION ALL SELECT 'source', name, state, reason FROM daybook.sources WHERE state = 'stopped'
    UNION ALL SELECT 'sink', name, state, last_error FROM daybook.sinks WHERE state = 'failed'
    UNION ALL SELECT 'sink', name, 'parking rows', last_error FROM daybook.sinks WHERE parked_rows > 0"""
CHECK_INTERVAL_MS = 3000


def check(node, stalled_views=()):
    """`stalled_views` are those that may read a dropped column now."""
    node.check()
    if problems := [problem for problem in node.sql(PROBLEMS) if not is_expected(stalled_views, *problem)]:
        kind, name, state, reason = min(problems, key=str)
        raise Failure(f"{kind} {name} is {state}", reason)


def is_expected(stalled_views, kind, name, state, reason):
    # A sink reports its stalled view until its next attempt. The reader `sinks` checks that it then continues.
    if kind == "sink":
        return state == "failed" and "is stalled" in reason
    return kind == "view" and state == "stalled" and name in stalled_views


def wait_for_source(node):
    """WAIT FOR SOURCE ignores stopped tables. A migration during a copy can stop one, and it must continue by itself."""
    def has_all_tables():
        [(_lsn, _token, stopped_tables)] = wait_for(node, "SOURCE shop")
        return stopped_tables == 0

    wait_until(lambda: f"the source captures all tables: {node.sql('SELECT warnings FROM daybook.sources')}", has_all_tables)


def wait_for(node, subject):
    """Runs `WAIT FOR subject`, but ends early if a problem would make it wait without end."""
    timeouts = []

    def has_caught_up():
        try:
            return node.sql(f"WAIT FOR {subject} TIMEOUT {CHECK_INTERVAL_MS}")
        except psycopg.errors.QueryCanceled as timeout:
            timeouts.append(timeout)
        # The source can be between the removal of a column and its successor.
        check(node, [*VIEWS, "ratios"])
        return False

    return wait_until(lambda: f"WAIT FOR {subject}: {timeouts[-1]}", has_caught_up)
