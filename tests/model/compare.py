"""Compares two results. The order of rows does not matter, but the number of equal rows does."""

import collections
import reprlib

from steps import Failure

ROWS_SHOWN_MAX = 3


def expect_rows(subject, actual, expected):
    actual_rows = multiset(actual)
    expected_rows = multiset(expected)
    if actual_rows != expected_rows:
        lines = [f"Daybook has {len(actual)} rows, and PostgreSQL {len(expected)}"]
        lines += describe("only in Daybook", actual_rows - expected_rows)
        lines += describe("only in PostgreSQL", expected_rows - actual_rows)
        raise Failure(f"{subject} differs", "\n  ".join(lines))


def multiset(rows):
    return collections.Counter(tuple(map(comparable, row)) for row in rows)


def comparable(value):
    """As text, the numbers 1.0 and 1.00 differ too."""
    return None if value is None else str(value)


def describe(place, rows):
    return [f"{place}: {', '.join(map(reprlib.repr, row))}" for row in sorted(rows, key=str)[:ROWS_SHOWN_MAX]]
