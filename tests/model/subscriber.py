"""A client that keeps a copy of a result with SUBSCRIBE, and resumes at its position when the subscription has ended."""

import collections

import psycopg
from database import execute
from harness import wait_until
from statements import quote
from steps import Failure


class Subscriber:
    def __init__(self, query):
        self.query = query
        # The query with the names that the subscription uses.
        self.text = None
        self.session = None
        self.position = None
        self.rows = collections.Counter()
        # The rows with the changes since the last progress row.
        self.pending = collections.Counter()

    def current_rows(self, world):
        world.in_daybook(self.query)
        [(lsn,)] = world.node.sql("SHOW daybook.lsn")
        # After a migration, the server plans the text of a resumable subscription again. So a client must use the new names.
        if self.text != world.schema.for_daybook(self.query):
            self.text = world.schema.for_daybook(self.query)
            self.disconnect()
        if self.session:
            try:
                return self.read_until(world, int(lsn))
            except psycopg.OperationalError as error:
                # A restart or a changed definition ends a subscription. The new one must succeed.
                if not self.session.closed and not isinstance(error, psycopg.errors.ObjectNotInPrerequisiteState):
                    raise
                self.disconnect()
        self.subscribe(world)
        return self.read_until(world, int(lsn))

    def subscribe(self, world):
        position = quote(self.position) if self.position else "NULL"
        self.session = world.node.connect()
        self.session.execute("BEGIN")
        self.session.execute(f"DECLARE changes CURSOR FOR SUBSCRIBE ({self.text}) WITH (RESUME {position})")
        self.pending = self.rows.copy()
        world.reached["a resumed subscription"] += bool(self.position)

    def read_until(self, world, lsn):
        wait_until(f"LSN {lsn} in the subscription to {self.query}", lambda: self.fetch(world) >= lsn, pause_seconds=0)
        return list(self.rows.elements())

    def fetch(self, world):
        """Returns the LSN of the last progress row that it has received, or 0."""
        progress_lsn = 0
        for lsn, diff, is_progress, is_reset, position, *row in execute(self.session, "FETCH 50 FROM changes"):
            if is_reset:
                self.pending.clear()
                world.reached["a reset of a subscription"] += bool(self.position)
            elif is_progress:
                if negative := -self.pending:
                    raise Failure("a subscription removed rows that it had not sent", f"{self.query}: {negative}")
                self.rows = +self.pending
                self.position = position
                progress_lsn = lsn
            else:
                self.pending[tuple(row)] += diff
        return progress_lsn

    def disconnect(self):
        if self.session:
            self.session.close()
            self.session = None
