"""The operations that fail today. This is the only place that avoids a fault of Daybook.

Each function describes a fault, and returns whether the step could cause it. Such a step is skipped, unless the run has
`--enable NAME`. When you fix a fault, delete its function, and its entry in docs/known-problems.md.
"""

FAULTS = {}


def fault(function):
    FAULTS[function.__name__] = function
    return function
