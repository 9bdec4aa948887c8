"""Both servers, and what the test remembers between steps.

Invariant: after each step, PostgreSQL has the rows and rights that Daybook must show when its source has caught up.
"""

import collections
import contextlib

import health
import psycopg
import topics
from database import Database
from harness import PROGRAM
from mechanisms import FREQUENT_METRICS
from mysql import MySql
from node import SETTINGS, Node
from schema import VIEWS, Schema, Writer
from steps import Skip, require


class World:
    # True in tests/upgrade, from the start of the old program until the upgrade is complete. A step must then use only what that release has.
    is_before_upgrade = False
    # False if the old program has created the source, which then lacks the option `unmasked`.
    publishes_new_columns = True

    def __init__(self, directory, options, avoided_faults, program=PROGRAM, settings=SETTINGS):
        self.directory = directory
        self.avoided_faults = avoided_faults
        self.database = Database(directory / "postgres")
        self.mysql = MySql(directory / "mysql") if options.database == "mysql" else None
        self.node = Node(directory, options.members, program, settings)
        self.schema = Schema()
        self.reached = collections.Counter()

        self.is_source_paused = False
        # The steps since the last wait for the source. It may or may not have read their changes.
        self.unawaited = []
        # The tables and views that operations have changed or migrated since the reader `changes` ran.
        self.changed = set()
        self.migrated = set()
        # The id of the table and the key, for each key that a row has left or taken in an update.
        self.moved_keys = set()
        self.backup = None
        # The ids that the webhook source has stored.
        self.deliveries = []
        self.subscribers = {}
        # The views whose owner lacks a right.
        self.stopped_views = set()
        # For each table and view, pairs of an LSN and the rows of the model at that time.
        self.snapshots = collections.defaultdict(list)

    @property
    def tables(self):
        return self.schema.tables

    def perform(self, step):
        for causes_fault in self.avoided_faults:
            if causes_fault(self, step):
                raise Skip(f"known fault {causes_fault.__name__}")

        arguments = dict(step.arguments)
        if step.table:
            arguments["table"] = self.tables[step.table]
        is_reader = step.action.kind == "reader"
        if is_reader and self.unawaited:
            self.catch_up()

        step.action.function(self, **arguments)
        self.reached[step.name] += 1
        if not is_reader:
            self.unawaited.append(step)
        if step.action.kind == "migration":
            self.changed.add(step.table)
            self.migrated.add(step.table)

    def catch_up(self):
        if self.is_source_paused:
            self.node.sql("ALTER SOURCE shop RESUME")
            self.is_source_paused = False
        health.wait_for_source(self.node)
        self.node.check()
        if not all(self.node.metrics[name] for name in FREQUENT_METRICS):
            self.node.read_metrics()

        # After a restore, the source must read the changes since the backup again.
        if self.backup:
            self.backup.unawaited += self.unawaited
        else:
            for table in self.tables.values():
                table.unread_change = None
        self.unawaited.clear()

    def wait_for_names(self, text):
        """A statement can use the new names of a captured table only when the source has read the migration."""
        self.backup = None
        if any(table.unread_change and f"{{{table.id}}}" in text for table in self.tables.values()):
            self.catch_up()

    def separate(self, table, change):
        """Lets the source catch up between a rename and a replacement in one table.

        A successor is recognized by its name, and PostgreSQL does not log the names that a source has missed. If `a` is
        replaced and then renamed to `b`, a source that is behind sees only that `a` is gone and that `b` is new.
        After two replacements, it cannot know that the last column was filled from the first, and a policy denies.
        """
        if not table.is_captured:
            return
        if table.unread_change not in (None, change) or table.unread_change == "replacement":
            require(not self.is_in_transaction())
            self.wait_for_names(table.query)
        table.unread_change = change

    def is_in_transaction(self):
        return self.database.session.info.transaction_status != psycopg.pq.TransactionStatus.IDLE

    def in_database(self, table, statement):
        """Changes a table in the model, and in MySQL if Daybook captures it from there."""
        self.in_model(statement)
        if self.mysql and table.is_captured:
            self.mysql.sql(self.schema.for_model(statement))
        self.changed.add(table.id)

    def in_model(self, text, parameters=None):
        return self.database.sql(self.schema.for_model(text), parameters)

    def in_daybook(self, text, parameters=None):
        return self.node.sql(self.schema.for_daybook(text), parameters)

    def define(self, statement):
        """Changes a definition in both systems."""
        self.wait_for_names(statement)
        self.in_model(statement)
        self.in_daybook(statement)
        self.backup = None

    def require_new_column(self, table):
        """Beside a mask, a new column would wait for a decision."""
        require(self.publishes_new_columns or table.id != "customers")

    def alter(self, table, change):
        statement = f"ALTER TABLE {{{table.id}}} {change}"
        if table.is_captured:
            self.in_database(table, statement)
        else:
            self.define(statement)
        for relation in (table.id, *VIEWS):
            self.snapshots.pop(relation, None)
        self.reached[f"a migration of {table.writer.value}"] += 1

    def write(self, table, statements, ending="autocommit"):
        """Changes rows in the model and through the writer of the table. With `commit` or `rollback`, it uses a transaction."""
        if table.writer is Writer.KAFKA:
            self.produce(table, statements, ending)
            return
        with self.transaction(table, ending):
            for statement in statements:
                self.in_database(table, statement)
                if table.writer is Writer.SQL:
                    self.in_daybook(statement)

    def produce(self, table, statements, ending, codec="none", spelling="%s"):
        """Makes a record of each row that the statements change in the model."""
        fields = ", ".join(f"'{column.field}', {column.name}" for column in table.columns.values())
        records = []
        with transaction(self.database.session, ending):
            for statement in statements:
                for key, row in self.in_model(f"{statement} RETURNING {table.key}::text, json_build_object({fields})::text"):
                    records.append((key, None if statement.startswith("DELETE") else row))
                    if table.id == "clicks":
                        self.in_model("INSERT INTO click_events (key, value, bonus) VALUES (%s, %s, bonus(%s))", [key, row, key])
        topics.produce(self.node, table.id, records, ending, codec, spelling)
        self.changed.add(table.id)

    @contextlib.contextmanager
    def transaction(self, table, ending):
        with contextlib.ExitStack() as stack:
            stack.enter_context(transaction(self.database.session, ending))
            if not table.is_captured:
                stack.enter_context(transaction(self.node.session(), ending))
            elif self.mysql:
                stack.enter_context(transaction(self.mysql, ending))
            yield

    def has_expired_clicks(self):
        """Whether the view `visits` has lost input, so that it cannot be computed again."""
        return bool(self.database.sql("SELECT 1 FROM expired_clicks LIMIT 1"))

    def close(self):
        for subscriber in self.subscribers.values():
            subscriber.disconnect()
        self.node.kill()
        self.database.kill()
        if self.mysql:
            self.mysql.kill()


def transaction(session, ending):
    if ending == "autocommit":
        return contextlib.nullcontext()
    return session.transaction(force_rollback=ending == "rollback")
