"""Collects all limits, and writes the page of the reference that states them. `docs/generate` calls it."""

import re
from collections.abc import Iterator

import request_limits
import sql_limits

SECTIONS = (sql_limits.query, sql_limits.definition, sql_limits.transaction, sql_limits.value, request_limits.topic, request_limits.event, request_limits.other)
LIMITS = [limit for section in SECTIONS for limit in section.limits]

INTRODUCTION = """\
# Limits

This page lists the limits on what a client can send or create. Input past a limit is refused with an error that names it, and nothing is truncated.
The values come from the program, and [a test](../../tests/limits/README.md) tries each just below and just above.

Work within these limits can still fail because it needs too much [memory](sql/sessions.md#limits-on-memory), or exceeds a [limit of its role](sql/limits.md).
The plans of [nested views](sql/sessions.md#limits-on-functions-and-plans) and [correlated subqueries](sql/limitations.md#very-large-statements) have a limited size.
[Kafka requests](kafka.md#connections-and-limits), [JavaScript](sql/javascript.md#errors-and-limits) and each kind of source and sink have further limits.
"""


def page(settings: list[dict[str, str]]) -> Iterator[str]:
    """The blocks of the page. `settings` is the output of `daybook config --keys --json`."""
    yield INTRODUCTION
    for section in SECTIONS:
        yield f"## {section.title}"
        yield "\n".join(["| What | At most |", "|---|---|", *(f"| {limit.text} | {limit.shown()} |" for limit in section.limits)])

    limiting = [each for each in settings if re.search(r"(_max|_percent)$", each["key"])]
    rows = [f"| [`{each['key']}`](settings.md#{each['key'].replace('.', '')}) | {each['default'] or 'See the setting'} |" for each in limiting]
    yield "## Limits that you can change"
    yield "\n".join(["| Setting | Default |", "|---|---|", *rows])
