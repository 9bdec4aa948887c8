"""All ways to read from Daybook. Each reader compares its result with that of PostgreSQL."""

import contextlib
import random
import re

import health
import psycopg
import records
import statements
import topics
from compare import expect_rows, multiset
from database import execute
from harness import wait_until
from schema import CAPTURED, KEYED, KEYS, PLAIN_VIEW, RATIOS, SEARCHED, TABLES, TENANTS, VIEWS, VIEWS_WITH_SINKS, dependents
from steps import SEEDS, Failure, reader, require
from subscriber import Subscriber

SNAPSHOTS_MAX = 2
SUBSCRIPTIONS = {
    "spend": "SELECT * FROM {spend} v",
    "inventory": "SELECT * FROM {inventory} v",
    "payments": "SELECT {payments.id} AS id, amount FROM {payments} WHERE {payments.tenant} = 'acme'",
}
DENIED = [("permission denied",)]
FAILING = [("division by zero",)]


@reader()
def changes(world):
    """Reads the tables that operations have changed since its last call, and their views."""
    affected = world.changed.union(*map(dependents, world.changed))
    for view in sorted(affected & set(VIEWS)):
        read_view(world, view)
    for table in sorted(world.changed & set(TABLES)):
        read_table(world, world.tables[table])
        if table in world.migrated:
            read_as_ann(world, world.tables[table])
    world.changed.clear()
    world.migrated.clear()


@reader()
def scans(world):
    for table in world.tables.values():
        read_table(world, table)


@reader()
def views(world):
    for view in VIEWS:
        read_view(world, view)
    expect_same_failing_groups(world)
    health.check(world.node)


@reader()
def plain_view(world):
    expect_rows("the plain view", world.node.sql("SELECT id, tenant, score, amount, label FROM order_lines"), world.in_model(PLAIN_VIEW))


@reader()
def verification(world):
    cursor = world.node.session().cursor(row_factory=psycopg.rows.namedtuple_row)
    actual = [(row.table, row.rows, row.missing, row.different, row.extra, row.rejected, row.problem) for row in cursor.execute("VERIFY SOURCE shop")]
    query = " UNION ALL ".join(f"SELECT 'public.{{{table}}}', count(*), 0, 0, 0, 0, NULL FROM {{{table}}}" for table in CAPTURED)
    expect_rows("the result of VERIFY SOURCE", actual, world.in_model(query))


@reader(key=KEYS)
def keys(world, key):
    for relation in (*KEYED, "spend"):
        query = world.schema.query(relation)
        column = "id" if relation in VIEWS else world.tables[relation].key
        expect_same(world, f"a key of {relation}", f"{query} WHERE {column} = %s", [key])
        expect_same(world, f"a range of {relation}", f"{query} WHERE {column} > %s ORDER BY {column} LIMIT 3", [key])


@reader(seed=SEEDS)
def indexes(world, seed):
    rng = random.Random(seed)
    wait_until("all indexes are ready", lambda: not world.node.sql("SELECT 1 FROM daybook.indexes WHERE NOT ready AND name NOT LIKE '%search'"))
    for table in world.tables.values():
        if not table.indexed_column:
            continue
        column = table.columns[table.indexed_column]
        value = statements.constant(rng, column.type)
        # The model has the locale en_US. Daybook sorts in that way only the texts that it has captured from there.
        has_locale = table.is_captured and not world.mysql
        collation = ' COLLATE "C"' if column.type == "text" and not has_locale else ""
        for operator in ("<", "=", ">"):
            query = f"{table.query} WHERE {column.name} {operator} {value}{collation}"
            expect_same(world, f"the index of {table.id}", query)
        world.reached["an index scan"] += "Index scan" in str(world.in_daybook(f"EXPLAIN {query}"))


@reader(seed=SEEDS)
def searches(world, seed):
    """Searches for any of three labels."""
    require(not world.is_before_upgrade)
    label = " or ".join(random.Random(seed).sample(statements.LABELS, 3))
    for table in SEARCHED:
        words, wanted = f"to_tsvector('english', {{{table}.label}})", "websearch_to_tsquery('english', %s)"
        query = f"SELECT {{{table}.id}}, ts_rank({words}, {wanted}) FROM {{{table}}} WHERE {words} @@ {wanted}"
        expect_same(world, f"a search for words in {table}", query, [label, label])
        world.reached["a search with an index"] += "Search index" in str(world.in_daybook(f"EXPLAIN {query}", [label, label]))


@reader()
def as_of(world):
    """Reads what other readers have seen earlier. Daybook may refuse only what is before its history, or inside a combined step.

    After a kill, a relation repeats its last steps. It can then combine those that a reader has seen separately.
    """
    for relation, snapshots in world.snapshots.items():
        for lsn, expected in snapshots:
            if relation in world.stopped_views:
                expect_stopped(world, relation, f"AS OF LSN {lsn}")
                continue
            try:
                actual = world.in_daybook(f"{world.schema.query(relation)} AS OF LSN {lsn}")
            except psycopg.errors.InvalidParameterValue as error:
                if lsn >= oldest_lsn(world, relation) and not is_in_combined_step(world, lsn, error):
                    raise
                continue
            expect_rows(f"the past of {relation}", actual, expected)
            world.reached["AS OF with rows that have changed"] += lsn < snapshots[-1][0]


@reader()
def subscribers(world):
    for name, query in SUBSCRIPTIONS.items():
        subscriber = world.subscribers.setdefault(name, Subscriber(query))
        expect_rows(f"the subscription to {name}", subscriber.current_rows(world), world.in_model(query))


@reader()
def sinks(world):
    health.wait_for(world.node, "SINK replica TOKEN 'sources'")
    for table in CAPTURED:
        query = world.schema.query(table)
        expect_rows(f"the replica of {table}", execute(world.database.target, world.schema.for_daybook(query)), world.in_model(query))
    for view in VIEWS_WITH_SINKS:
        health.wait_for(world.node, f"SINK {view}_out TOKEN 'sources'")
        expect_rows(f"the target of {view}", execute(world.database.target, f"TABLE {view}"), world.in_model(world.schema.query(view)))
    health.check(world.node)


@reader()
def consumers(world):
    versions = records.read_versions(world.node)
    table_topics = world.node.topics()
    consumed = topics.consume(world.node, {*table_topics.values(), *versions})
    for topic in consumed:
        records.expect_no_secret(topic, consumed[topic])
    for table in world.tables.values():
        topic = table_topics[table.name]
        expect_rows(f"the topic of {table.id}", records.to_rows(world, table, consumed[topic], versions[topic]), world.in_model(table.query))


@reader()
def restricted_user(world):
    for table in world.tables.values():
        read_as_ann(world, table)


def read_table(world, table):
    """Also compares the names. The order of the columns does not matter."""
    with explained(world, f"table {table.id}"):
        cursor = world.node.session().cursor(row_factory=psycopg.rows.dict_row).execute(f"SELECT * FROM {table.name}")
    expect_rows(f"the list of columns of {table.id}", [(column.name,) for column in cursor.description], [(name,) for name in table.column_names])
    expect_rows(f"table {table.id}", [[row[name] for name in table.column_names] for row in cursor], world.in_model(table.query))
    if table.id in KEYED:
        remember(world, table.id)


def read_view(world, view):
    if view in world.stopped_views:
        expect_stopped(world, view)
        return
    expect_same(world, f"view {view}", world.schema.query(view))
    remember(world, view)


def read_as_ann(world, table):
    with world.database.session.transaction(force_rollback=True):
        world.in_model("SET LOCAL ROLE ann")
        expected = rows_or_denial(world.database.session, world.schema.for_model(table.query))
    actual = rows_or_denial(world.node.session("ann"), world.schema.for_daybook(table.query))
    expect_rows(f"what ann reads from {table.id}", actual, expected)

    if actual == DENIED:
        world.reached["a denied query"] += 1
    elif 0 < len(actual) < len(world.in_model(table.query)):
        world.reached["a policy that hides rows"] += 1


def expect_same(world, subject, query, parameters=None):
    with explained(world, subject):
        actual = world.in_daybook(query, parameters)
    expect_rows(subject, actual, world.in_model(query, parameters))


@contextlib.contextmanager
def explained(world, subject):
    """If a query fails because something is stalled, the failure names that cause."""
    try:
        yield
    except psycopg.DatabaseError as error:
        health.check(world.node)
        raise Failure(f"{subject} cannot be read", error) from error


def expect_same_failing_groups(world):
    """PostgreSQL applies the condition before it divides, so it also fails only for the groups that have a failing row."""
    outcomes = set()
    for tenant in TENANTS:
        for condition in (f"tenant = '{tenant}'", f"tenant = '{tenant}' AND parity = 0"):
            expected = rows_or_failure(world.in_model, f"SELECT * FROM ({RATIOS}) v WHERE {condition}")
            actual = rows_or_failure(world.in_daybook, f"SELECT * FROM ratios WHERE {condition}")
            expect_rows("a group of ratios", actual, expected)
            outcomes.add(actual == FAILING)
    world.reached["a readable group beside a failing one"] += len(outcomes) == 2


def rows_or_failure(run, query):
    try:
        return run(query)
    except psycopg.DatabaseError as error:
        if "division by zero" not in str(error):
            raise
        return FAILING


def expect_stopped(world, view, clause=""):
    expect_rows(f"the stopped view {view}", rows_or_denial(world.node.session(), f"SELECT * FROM {view} {clause}"), DENIED)
    world.reached["a query of a stopped view"] += 1


def remember(world, relation):
    """Saves the rows of the model with the LSN of the last query, if they have changed."""
    rows = world.in_model(world.schema.query(relation))
    snapshots = world.snapshots[relation]
    if not snapshots or multiset(snapshots[-1][1]) != multiset(rows):
        [(lsn,)] = world.node.sql("SHOW daybook.lsn")
        snapshots.append((int(lsn), rows))
        del snapshots[:-SNAPSHOTS_MAX]


def is_in_combined_step(world, lsn, error):
    """The error of a view names that step. A table reads its topic instead, which can be compacted, so only the log names it."""
    steps = re.findall(r"skipped from LSN (\d+) to (\d+) in one step", str(error))
    if "was compacted" in str(error):
        for member in world.node.members:
            steps += re.findall(r"view skips to the latest position .* from=(\d+) to=(\d+)", member.log.read_text(errors="replace"))
    return any(int(before) < lsn < int(after) for before, after in steps)


def oldest_lsn(world, relation):
    catalog = "views" if relation in VIEWS else "tables"
    [(lsn,)] = world.in_daybook(f"SELECT oldest_lsn FROM daybook.{catalog} WHERE name = '{{{relation}}}'")
    return lsn


def rows_or_denial(session, query):
    try:
        return execute(session, query)
    except psycopg.errors.InsufficientPrivilege:
        return DENIED
