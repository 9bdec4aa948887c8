"""The tables and views of a shop with several tenants, as the migrations have left them.

Steps refer to a table or a column by its id, which is its first name. So a step keeps its meaning after a rename.
"""

import enum
import re
from dataclasses import dataclass, field

TENANTS = ("acme", "globex", "initech")
# The labels of these tables have an index for search.
SEARCHED = ("orders", "products")
# Few keys, so that writes often meet an existing row.
KEYS = range(30)
PARTITIONS = {"payments_1": range(0, 10), "payments_2": range(10, 20), "payments_3": range(20, 30)}


class Writer(enum.Enum):
    DATABASE = "a captured table"
    SQL = "a table that SQL writes"
    KAFKA = "a table that a producer writes"


@dataclass
class Column:
    id: str
    name: str
    type: str
    # The value in the rows that are older than the column.
    missing_value: int | None = None
    earlier_names: set = field(default_factory=set)

    def __post_init__(self):
        # In the records of Daybook's own tables, a column keeps its first name.
        self.field = self.name


@dataclass
class Table:
    id: str
    name: str
    writer: Writer
    columns: dict
    indexed_column: str | None = None
    dropped_columns: int = 0
    # "rename" or "replacement", if the source may still have to read one; see `World.separate`.
    unread_change: str | None = None

    @property
    def is_captured(self):
        return self.writer is Writer.DATABASE

    @property
    def key(self):
        return self.columns["id"].name

    @property
    def column_names(self):
        return [column.name for column in self.columns.values()]

    @property
    def query(self):
        return f"SELECT {{{self.id}.*}} FROM {{{self.id}}}"


def first_tables():
    tables = [
        new_table("customers", Writer.DATABASE, label="text", score="int", born="date", profile="jsonb", email="text"),
        new_table("orders", Writer.DATABASE, label="text", score="int", customer="int", amount="numeric(12,2)"),
        new_table("payments", Writer.DATABASE, label="text", score="int", amount="numeric(12,2)", paid="timestamptz"),
        new_table("products", Writer.SQL, label="text", score="int", amount="numeric(12,2)"),
        new_table("stock", Writer.KAFKA, label="text", score="int"),
        new_table("clicks", Writer.KAFKA, visitor="int"),
    ]
    return {table.id: table for table in tables}


def new_table(name, writer, **types):
    """Each table has a key, a tenant, a document that can be large, and two columns that no view reads."""
    types = {"id": "int", "tenant": "text", **types, "document": "text", "note": "text", "legacy": "int"}
    return Table(name, name, writer, {column: Column(column, column, type) for column, type in types.items()})


TABLES = tuple(first_tables())
CAPTURED = tuple(table.id for table in first_tables().values() if table.is_captured)
KEYED = tuple(table for table in TABLES if table != "clicks")
# No view or policy reads these, so it is legitimate to drop them.
UNUSED_COLUMNS = ("note", "legacy", "extra")
# The source masks this column of `customers`. Each of its values contains the secret.
MASKED_COLUMN = "email"
SECRET = "@secret.example"

# A replacement of a view changes {minimum}.
VIEWS = {
    "spend": """
        SELECT c.{customers.id} AS id, c.{customers.label} AS label, count(o.{orders.id}) AS orders, sum(o.amount) AS total
        FROM {customers} c LEFT JOIN {orders} o ON o.customer = c.{customers.id} AND o.{orders.score} >= {minimum} GROUP BY 1, 2""",
    "best_customers": """
        SELECT id, total FROM {spend} s WHERE total >= {minimum} ORDER BY total DESC, id LIMIT 5""",
    "revenue": """
        SELECT {payments.tenant} AS tenant, sum(amount) AS total, max(length({payments.document})) AS longest
        FROM {payments} WHERE {payments.score} >= {minimum} GROUP BY 1""",
    "inventory": """
        SELECT p.{products.label} AS label, count(*) AS products, sum(p.amount * s.{stock.score}) AS total
        FROM {products} p JOIN {stock} s ON s.{stock.id} = p.{products.id} WHERE p.{products.score} >= {minimum} GROUP BY 1""",
    "visits": """
        SELECT c.{customers.label} AS label, count(*) AS clicks
        FROM {counted_clicks} k JOIN {customers} c ON c.{customers.id} = k.visitor WHERE k.id >= {minimum} GROUP BY 1""",
    # Daybook chooses another order for these joins, because the first one would multiply rows.
    "offers": """
        SELECT c.{customers.id} AS customer, p.{products.id} AS product, o.amount FROM {customers} c, {products} p, {orders} o
        WHERE c.{customers.tenant} = p.{products.tenant} AND o.customer = c.{customers.id} AND o.{orders.id} = p.{products.id}
        AND o.{orders.score} >= {minimum}""",
    "large_orders": """
        SELECT {orders.id} AS id FROM {orders} WHERE amount > (SELECT avg(amount) FROM {orders} WHERE {orders.score} >= {minimum})""",
    # In Daybook, `bonus` is written in JavaScript.
    "bonuses": """
        SELECT {payments.id} AS id, bonus({payments.score}::int) AS bonus FROM {payments} WHERE {payments.score} >= {minimum}""",
}
# Each of these views has a sink into a table with its name.
VIEWS_WITH_SINKS = ("spend", "inventory")
# The view `ratios` has failing rows most of the time, so only single groups of it are read.
RATIOS = "SELECT {payments.tenant} AS tenant, {payments.id} % 2 AS parity, sum(100 / ({payments.score} % 7)) AS total FROM {payments} GROUP BY 1, 2"
# In Daybook, this view names `amount` without its table. A later column `customers.amount` must not change its meaning.
PLAIN_VIEW = """
    SELECT o.{orders.id} AS id, o.{orders.tenant} AS tenant, o.{orders.score} AS score, o.amount, c.{customers.label} AS label
    FROM {orders} o JOIN {customers} c ON c.{customers.id} = o.customer"""
# The administrator owns the other views.
VIEW_OF_BOB = "best_customers"


@dataclass
class Schema:
    """Translates a statement with {table}, {table.column}, {table.*} and {view} for each system."""

    tables: dict = field(default_factory=first_tables)
    minimums: dict = field(default_factory=lambda: dict.fromkeys(VIEWS, 0))

    def for_daybook(self, text):
        relations = {table.id: table.name for table in self.tables.values()}
        relations |= {view: view for view in VIEWS}
        relations["counted_clicks"] = "clicks"
        return self.substitute(text, relations, lambda column: column.name)

    def for_model(self, text):
        """A view becomes a subquery, because PostgreSQL refuses to change the type of a column that a view reads."""
        relations = {table.id: table.name for table in self.tables.values()}
        relations["counted_clicks"] = "(TABLE clicks UNION ALL TABLE expired_clicks)"
        for view in VIEWS:
            relations[view] = f"({self.substitute(self.view_query(view), relations, as_published)})"
        return self.substitute(text, relations, as_published)

    def substitute(self, text, relations, selected):
        def name(match):
            relation, column = match.groups()
            if column == "*":
                return ", ".join(map(selected, self.tables[relation].columns.values()))
            return self.tables[relation].columns[column].name if column else relations[relation]

        return re.sub(r"\{(\w+)(?:\.(\w+|\*))?\}", name, text)

    def view_query(self, view):
        return VIEWS[view].replace("{minimum}", str(self.minimums[view]))

    def view_definition(self, view):
        return f"MATERIALIZED VIEW {view} WITH (retain = '50 changes') AS {self.for_daybook(self.view_query(view))}"

    def query(self, relation):
        """Selects all rows of a table or a view."""
        return f"SELECT * FROM {{{relation}}} v" if relation in VIEWS else self.tables[relation].query


def as_published(column):
    return f"CASE WHEN {column.name} IS NOT NULL THEN '****' END" if column.id == MASKED_COLUMN else column.name


def dependents(relation):
    """The materialized views that read a table, a `table.column` or a view, directly or through other views."""
    direct = [view for view, query in VIEWS.items() if f"{{{relation}}}" in query.replace("counted_", "")]
    return direct + [view for each in direct for view in dependents(each)]
