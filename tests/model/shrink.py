"""Removes the steps that a failure does not need.

Each attempt starts new servers, so the removals that save the most come first.
"""

import time


class Shrinker:
    """`fails(steps)` runs a sequence. Every sequence keeps the last step, which shows the failure."""

    def __init__(self, steps, fails, seconds_max):
        *self.causes, self.last = steps
        self.fails = fails
        self.deadline = time.monotonic() + seconds_max
        self.tried = [self.causes]

    def shrink(self):
        self.remove_beginning()
        self.attempt([step for step in self.causes if step.action.kind != "reader"])
        for table in sorted({step.table for step in self.causes if step.table}):
            self.attempt([step for step in self.causes if step.table != table])

        length = len(self.causes)
        while length > 1:
            length = (length + 1) // 2
            self.remove_parts(length)
        return [*self.causes, self.last]

    def remove_beginning(self):
        length = 8
        while length < len(self.causes):
            self.attempt(self.causes[-length:])
            length *= 2

    def remove_parts(self, length):
        start = 0
        while start < len(self.causes):
            if not self.attempt(self.causes[:start] + self.causes[start + length:]):
                start += length

    def attempt(self, causes):
        """Continues with `causes` if they still fail, and returns whether they do."""
        if time.monotonic() >= self.deadline or causes in self.tried:
            return False
        self.tried.append(causes)
        if not self.fails([*causes, self.last]):
            return False
        self.causes = causes
        print(f"  also fails with {len(causes) + 1} steps")
        return True
