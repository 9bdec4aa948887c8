"""Statements that ORMs, analysts and schema tools write give PostgreSQL's answers, as queries and as materialized views."""

import re

import psycopg
from deployment import Deployment, expect_rows

TABLES = (
    "CREATE TABLE customers (id int PRIMARY KEY, name text, code uuid, profile json, tags jsonb, credit numeric)",
    """INSERT INTO customers VALUES (1, 'ann', md5('a')::uuid, '{"n":  9}', '{"n": 9}', 1.0),
       (2, 'ann', md5('b')::uuid, '[]', '{"n": 10}', 1.00), (3, NULL, NULL, NULL, NULL, NULL), (4, 'dan', NULL, '1', '1', 2)""",
    "CREATE TABLE orders (id int PRIMARY KEY, customer int, amount int, took interval)",
    """INSERT INTO orders VALUES (1, 1, 10, '1 day'), (2, 1, 5, '2 hours'), (3, 2, 10, '1 month 3 days'), (4, 1, 5, NULL),
       (5, 4, NULL, NULL), (6, 2, 7, '-00:00:01.000001')""",
    "CREATE TABLE lines (order_id int, number int, product text, PRIMARY KEY (order_id, number))",
    "INSERT INTO lines VALUES (1, 1, 'tea'), (1, 2, 'cup'), (2, 1, 'tea')",
)
CHANGES = """UPDATE customers SET name = 'cy', tags = '{"n": 2}' WHERE id = 1; DELETE FROM orders WHERE id = 3;
    INSERT INTO orders VALUES (7, 3, 7, '36 hours'), (8, 1, 10, '5 days'); UPDATE lines SET product = 'pot' WHERE number = 2"""

JOINED = "FROM customers c LEFT JOIN orders o ON o.customer = c.id"
CASTS = (
    "SELECT id, code::text, profile::text, tags::varchar FROM customers",
    "SELECT coalesce(code::text) AS code, CASE WHEN true THEN tags::text END AS tags FROM customers",
    "SELECT code::text, count(*) FROM customers GROUP BY 1",
    "SELECT tags::text FROM customers WHERE code::text <> 'guest' ORDER BY 1 LIMIT 1",
    "SELECT * FROM (SELECT code::text FROM customers UNION ALL SELECT tags::text FROM customers) s",
)
GROUPED = (
    f"SELECT c.*, sum(o.amount) {JOINED} GROUP BY c.id",
    """SELECT "customers"."id", "customers"."name", COUNT("orders"."id") AS "n" FROM "customers"
       LEFT OUTER JOIN "orders" ON ("customers"."id" = "orders"."customer") GROUP BY "customers"."id" ORDER BY 3 DESC, 1 LIMIT 2""",
    f"SELECT c.id AS customer_id, upper(name), count(o) {JOINED} GROUP BY 1",
    f"SELECT c.id AS customer_id, count(*) {JOINED} GROUP BY customer_id HAVING credit < count(*) ORDER BY name, c.id LIMIT 1",
    f"SELECT name, o.amount, count(*) {JOINED} GROUP BY c.id, o.id",
    f"SELECT to_jsonb(o), count(*) {JOINED} WHERE o.took IS NULL GROUP BY o.id",
    f"SELECT c.id, rank() OVER (PARTITION BY name ORDER BY count(*)) {JOINED} GROUP BY c.id",
    f"SELECT (SELECT count(*) FROM lines WHERE number < credit) AS n, max(amount) {JOINED} GROUP BY c.id",
    "SELECT product, count(*) FROM lines JOIN orders ON id >= order_id GROUP BY number, order_id",
    "SELECT id, name, count(*) FROM customers JOIN orders USING (id) GROUP BY id",
    "SELECT b, count(*) FROM customers AS c (a, b) GROUP BY a",
)
UNGROUPED = (
    f"SELECT c.name {JOINED} GROUP BY o.id",
    f"SELECT c.id {JOINED} GROUP BY c.id HAVING o.amount > 1",
    f"SELECT c.id {JOINED} GROUP BY c.id ORDER BY o.amount",
    "SELECT product FROM lines GROUP BY order_id",
    "SELECT name FROM customers GROUP BY id + 0",
    "SELECT name FROM customers GROUP BY ROLLUP (id)",
    "SELECT name FROM (SELECT * FROM customers) s GROUP BY id",
    "WITH customers AS (SELECT customer AS id, amount FROM orders) SELECT amount FROM customers GROUP BY id",
)
TIES = (
    "SELECT id FROM orders ORDER BY amount FETCH FIRST 1 ROW WITH TIES",
    "SELECT id, amount FROM orders ORDER BY amount DESC NULLS LAST, customer FETCH FIRST 2 ROWS WITH TIES",
    "SELECT amount FROM orders ORDER BY amount OFFSET 1 FETCH FIRST 3 ROWS WITH TIES",
    "SELECT amount FROM orders ORDER BY amount OFFSET 1 FETCH FIRST 0 ROWS WITH TIES",
    "SELECT id, credit FROM customers ORDER BY credit FETCH FIRST ROW WITH TIES",
    "SELECT customer, count(*) FROM orders GROUP BY 1 ORDER BY count(*) FETCH FIRST 1 ROW WITH TIES",
    "SELECT amount FROM orders UNION ALL SELECT id FROM orders ORDER BY 1 FETCH FIRST 5 ROWS WITH TIES",
    """SELECT c.id, o.id AS cheapest FROM customers c,
       LATERAL (SELECT id FROM orders WHERE customer = c.id ORDER BY amount FETCH FIRST 1 ROW WITH TIES) o""",
)
AGGREGATES = (
    f"SELECT count(c) AS customers, count(o) AS orders {JOINED}",
    "SELECT count(amount) FROM orders amount",
    "SELECT customer, percentile_cont(ARRAY[0.75, NULL, 0.1]) WITHIN GROUP (ORDER BY amount) FROM orders GROUP BY 1",
    "SELECT customer, percentile_disc(ARRAY[0, 0.5, 1]) WITHIN GROUP (ORDER BY amount DESC) FROM orders GROUP BY 1",
    "SELECT percentile_disc('{0.3, 1}'::float8[]) WITHIN GROUP (ORDER BY credit + id) FROM customers",
    "SELECT customer, (percentile_cont(0.3) WITHIN GROUP (ORDER BY took))::text FROM orders GROUP BY 1",
    "SELECT (percentile_cont(ARRAY[0.5, 0.9]) WITHIN GROUP (ORDER BY took))::text FROM orders",
    "SELECT (percentile_disc(ARRAY[0.5, 0.9]) WITHIN GROUP (ORDER BY took))::text FROM orders",
)
ROWS_AS_JSON = (
    "SELECT array_to_json(array_agg(o ORDER BY id))::text FROM (SELECT id, amount FROM orders) o",
    "SELECT id, row_to_json((SELECT r FROM (SELECT c.name, c.credit) r))::text AS document FROM customers c",
    "SELECT id, (SELECT name FROM (SELECT customers.*) AS copy) top FROM customers",
)
INVALID = (
    "SELECT id FROM orders FETCH FIRST 1 ROW WITH TIES",
    "SELECT percentile_cont(ARRAY[0.5, 2]) WITHIN GROUP (ORDER BY amount) FROM orders",
)
CATALOG = (
    "SELECT pg_get_functiondef(f.oid) FROM pg_proc f JOIN pg_namespace s ON s.oid = pronamespace WHERE nspname = 'public'",
    """SELECT sequence_name, data_type, start_value, minimum_value, maximum_value, increment, cycle_option
       FROM information_schema.sequences""",
    "SELECT schemaname, sequencename, start_value, min_value, max_value, increment_by, cycle, cache_size FROM pg_sequences",
    """SELECT column_name, identity_maximum, identity_minimum, identity_cycle FROM information_schema.columns
       WHERE table_name = 'things'""",
    "SELECT indexrelname, conname FROM pg_stat_user_indexes LEFT JOIN pg_constraint ON conindid = indexrelid",
    """SELECT attname, pg_get_serial_sequence('things', attname)::regclass, 'things'::regclass::text,
              'nextval ' || pg_get_serial_sequence('things', attname)::regclass
       FROM pg_attribute WHERE attrelid = 'things'::regclass AND attnum > 0 AND atttypid = ANY ('{int,int2}'::regtype[])""",
    "SELECT relname FROM pg_class WHERE relkind OPERATOR(pg_catalog.=) ANY (array['r', 'S']) AND relname OPERATOR(pg_catalog.~) '^things'",
    "SELECT n.tableoid, nspname FROM pg_namespace n WHERE nspname = 'public'",
    "SELECT indkey::text, indkey[0], indkey[1], array_upper(indkey, 1) FROM pg_index WHERE indrelid = 'things'::regclass",
    "SELECT k, indkey[k] FROM pg_index, generate_subscripts(indkey, 1) k WHERE indrelid = 'things'::regclass",
    "SELECT relname, relkind, 'public'::regnamespace FROM pg_class WHERE relnamespace = 'public'::regnamespace",
)
PARAMETERS = (
    ("SELECT id FROM orders ORDER BY id OFFSET (%s::integer) ROWS FETCH FIRST (%s::integer + 1) ROWS ONLY", (1, 1)),
    ("SELECT amount FROM orders ORDER BY amount FETCH FIRST (%s) ROWS WITH TIES", ("1",)),
    ("SELECT sum(amount) OVER (ORDER BY id ROWS BETWEEN %s::integer PRECEDING AND %s FOLLOWING) FROM orders", (2, "1")),
    ("SELECT lag(amount, %s::integer, %s::integer) OVER (ORDER BY id), ntile(%s::integer) OVER (ORDER BY id) FROM orders", (2, 0, 3)),
    ("SELECT id FROM orders WHERE ARRAY[id, amount] && %s AND ARRAY[customer] <@ %s", ("{5}", "{1,2}")),
    ("SELECT CASE WHEN id > %s THEN ARRAY[amount] ELSE '{1,2}' END FROM orders", (3,)),
    # Optional conditions. The first use of a parameter decides its type.
    ("SELECT id FROM orders WHERE %(id)s = 0 OR id = %(id)s", {"id": "2"}),
    ("SELECT id FROM customers WHERE %(name)s = '' OR name = %(name)s", {"name": "ann"}),
    ("SELECT id FROM customers WHERE CASE WHEN %(code)s <> '' THEN code = %(code)s::uuid ELSE true END", {"code": ""}),
    ("SELECT id FROM customers WHERE id = 1 OR %(code)s = '' OR code = %(code)s::uuid", {"code": ""}),
    ("SELECT id FROM orders ORDER BY id LIMIT (CASE WHEN %(count)s < 1 THEN NULL ELSE %(count)s END)", {"count": "2"}),
    ("SELECT id FROM orders ORDER BY id LIMIT (CASE WHEN %(count)s < 1 THEN NULL ELSE %(count)s END)", {"count": "0"}),
)
# Each with a part of its message.
MISTAKES = (
    ("SELECT name + 1 FROM customers", "text + bigint"),
    ("SELECT 'Utf8'::int", "'Utf8' to value of integer"),
    ("SELECT avg(now())", "avg(timestamptz)"),
    ("SELECT ARRAY[name]::int FROM customers", "text[] to integer"),
    ("SELECT substr(name) FROM customers", "is not valid"),
    ("SELECT sum(max(length(id::text))) FROM customers", "cannot be nested"),
    ("SELECT regclas(1)", "does not exist"),
    ("CREATE MATERIALIZED VIEW m AS SELECT id::regclass FROM customers", "a cast to regclass"),
)


def answer(database, query, parameters=None):
    """The types of the columns, followed by the rows. An error gives its code and its message."""
    with database.connect() as session:
        try:
            cursor = session.execute(query, parameters)
        except psycopg.Error as error:
            return [(error.sqlstate, error.diag.message_primary)]
        # Daybook reports varchar as text.
        types = [column.type_display.replace("varchar", "text").split("(")[0] for column in cursor.description]
        return [tuple(types), *(repr(row) for row in cursor.fetchall())]


def expect_queries_and_views(app, queries):
    for number, query in enumerate(queries):
        app.sql(f"CREATE MATERIALIZED VIEW v{number} AS {query}")

    for changes in ("SELECT 1", CHANGES):
        app.migrate(changes)
        for number, query in enumerate(queries):
            expected = answer(app.upstream, query)
            expect_rows(query, answer(app, query), expected)
            expect_rows(f"the view of {query}", answer(app, f"SELECT * FROM v{number}"), expected)


def capture_tables(app):
    app.upstream.sql(*TABLES)
    app.capture()


def test_queries_and_views_have_the_types_and_rows_of_postgres():
    with Deployment() as app:
        capture_tables(app)
        expect_queries_and_views(app, CASTS + GROUPED + TIES + AGGREGATES + ROWS_AS_JSON)

        for query in UNGROUPED + INVALID:
            assert answer(app, query) == answer(app.upstream, query), f"{query} gives {answer(app, query)}"
        app.expect("SELECT DISTINCT pg_typeof(code::text), pg_typeof(code) FROM customers", [("text", "uuid")])

        for query, parameters in PARAMETERS:
            expect_rows(query, answer(app, query, parameters), answer(app.upstream, query, parameters))
        app.expect("SELECT JSON_OBJECT('a' VALUE 1, 'b' VALUE JSON_ARRAY(2, NULL NULL ON NULL RETURNING json) RETURNING jsonb)", [({"a": 1, "b": [2, None]},)])

        for statement, part in MISTAKES:
            shown = app.refusal(statement).diag
            assert part in shown.message_primary, f"{statement} fails with {shown.message_primary}"
            assert not re.search(r"daybook_|Int\d|Span", f"{shown.message_primary} {shown.message_hint}"), f"{statement} shows an internal name"


def test_a_correlated_subquery_takes_its_limit_and_offset_from_parameters():
    queries = (
        """SELECT c.id, o.id FROM customers c
           LEFT JOIN LATERAL (SELECT id FROM orders WHERE customer = c.id ORDER BY id DESC OFFSET %s LIMIT %s) o ON true""",
        """SELECT c.id, o.data FROM customers c LEFT JOIN LATERAL (
             SELECT coalesce(json_agg(json_build_array(id, amount) ORDER BY id), '[]'::json) AS data
             FROM (SELECT * FROM orders o WHERE o.customer = c.id ORDER BY o.id OFFSET %s LIMIT %s) o) o ON true""",
        "SELECT amount FROM orders ORDER BY amount OFFSET %s FETCH FIRST %s ROWS WITH TIES",
    )
    with Deployment() as app:
        capture_tables(app)
        for query in queries:
            # The driver sends a string without a type.
            for parameters in ((0, 2), ("1", "1"), (1, 0), (None, None), (1, 2**63 - 1), (0, -1)):
                if "TIES" in query and parameters == (1, 2**63 - 1):
                    continue
                expect_rows(f"{query} with {parameters}", answer(app, query, parameters), answer(app.upstream, query, parameters))


def test_schema_tools_find_sequences_and_indexes():
    with Deployment() as app:
        for database in (app, app.upstream):
            database.sql(
                "CREATE TABLE things (id serial PRIMARY KEY, number bigint GENERATED ALWAYS AS IDENTITY (START WITH 5 INCREMENT BY 2))",
                "CREATE INDEX by_number ON things (number)",
            )
        for query in CATALOG:
            app.expect(query, app.upstream.sql(query))


def test_a_view_keeps_its_groups_when_the_primary_key_changes():
    query = f"SELECT c.id, c.name, count(o.id) {JOINED} GROUP BY c.id"
    with Deployment() as app:
        capture_tables(app)
        app.sql(f"CREATE VIEW plain AS {query}", f"CREATE MATERIALIZED VIEW stored AS {query}")

        app.migrate(
            "ALTER TABLE customers RENAME name TO title",
            "UPDATE customers SET title = '' WHERE title IS NULL",
            "ALTER TABLE customers DROP CONSTRAINT customers_pkey, ADD PRIMARY KEY (id, title)",
            "INSERT INTO customers VALUES (1, 'eve')",
        )
        query = query.replace("c.name", "c.title")
        expected = app.upstream.sql(f"{query}, c.title")
        app.wait_for_rows("SELECT id, title FROM customers WHERE id = 1", [(1, "ann"), (1, "eve")])
        app.expect("SELECT * FROM plain", expected)
        app.wait_for_rows("SELECT * FROM stored", expected)
        assert app.refusal(query).sqlstate == "42803"

        app.restart()
        app.expect("SELECT * FROM plain", expected)
        app.expect("SELECT * FROM stored", expected)
