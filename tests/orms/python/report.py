"""Runs the reads of an ORM, and prints their outcomes as JSON."""

import json


def report(reads, describe):
    """`reads` maps names to functions. `describe` converts their results to plain values, whose `repr` shows their types."""
    outcomes = {}
    for name, read in reads.items():
        try:
            result = describe(read())
            outcomes[name] = {"result": result and repr(result)}
        except Exception as error:
            outcomes[name] = {"error": str(error)}
    print(json.dumps(outcomes))
