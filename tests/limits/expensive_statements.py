"""Generates statements that are as large, deep and expensive as the limits allow, or just beyond them.

Each function in `SHAPES` gets a random generator, and returns the text of one query over the tables of `SETUP`.
"""

import random
from collections.abc import Callable

from limit import listed, nested

SETUP = (
    "CREATE TABLE pair (id int PRIMARY KEY, name text)",
    "INSERT INTO pair VALUES (1, 'a'), (2, 'b')",
    f"CREATE TABLE wide ({listed('c# int', 1600)})",
    "CREATE TABLE numbers (id int PRIMARY KEY, part int, name text)",
    "INSERT INTO numbers SELECT i, i % 3, md5(i::text) FROM generate_series(1, 20000) i",
    "CREATE TABLE documents (id int PRIMARY KEY, part int, body text, bytes bytea, tree jsonb, items int[])",
    "INSERT INTO documents SELECT i, i % 3, 'x', 'x', '[1]', '{1}' FROM generate_series(1, 10000) i",
    """INSERT INTO documents SELECT 10001, 1, repeat('word ', 40000), convert_to(repeat('b', 150000), 'UTF8'), jsonb_agg(i), array_agg(i)
       FROM generate_series(1, 25000) i""",
)
# One large value of each kind, as an expression.
LARGE_VALUES = (
    "repeat(md5(random()::text), 100000)",
    "convert_to(repeat(md5(random()::text), 30000), 'UTF8')",
    "(SELECT array_agg(i) FROM generate_series(1, 300000) i)",
    "(SELECT jsonb_agg(i) FROM generate_series(1, 200000) i)",
    "(SELECT array_agg(name) FROM numbers)",
    "(SELECT body FROM documents WHERE id = 10001)",
)
LARGE_COLUMNS = ("body", "bytes", "tree", "items")
# Each uses the value `v` in every row, which also has the number `id`.
CONSUMERS = (
    "SELECT max(length(v::text || id)) FROM ({}) rows",
    "SELECT count(DISTINCT v::text || id) FROM ({}) rows",
    "SELECT count(*) FROM (SELECT v FROM ({}) rows GROUP BY v, id) groups",
    "SELECT id, v FROM ({}) rows ORDER BY md5(id::text)",
    "SELECT id, v FROM ({}) rows ORDER BY md5(id::text) LIMIT 5000",
    "SELECT id, v FROM ({}) rows WHERE id % 3 = 0",
    "SELECT length(string_agg(v::text, ',')) FROM ({}) rows",
    "SELECT length(jsonb_agg(v)::text) FROM ({}) rows",
    "SELECT id, lag(v) OVER (ORDER BY id) FROM ({}) rows",
    "SELECT length(to_jsonb(rows)::text) FROM ({}) rows",
)

Shape = Callable[[random.Random], str]
SHAPES: list[Shape] = []


def shape(function: Shape) -> Shape:
    SHAPES.append(function)
    return function


def near(rng: random.Random, limit: int) -> int:
    return rng.choice((limit // 2, limit - 1, limit, limit + 1))


@shape
def joined_value(rng: random.Random) -> str:
    one = f"(SELECT {rng.choice(LARGE_VALUES)} AS v, 1 AS part) one"
    join = rng.choice((", numbers", "JOIN numbers USING (part)", "JOIN numbers ON one.part <= numbers.part", "FULL JOIN numbers USING (part)"))
    return rng.choice(CONSUMERS).format(f"SELECT v, id FROM {one} {join}")


@shape
def joined_column(rng: random.Random) -> str:
    other = f"(SELECT id, part FROM numbers WHERE id <= {rng.choice((9000, 20000))}) n"
    join = rng.choice(("JOIN", "LEFT JOIN", "RIGHT JOIN"))
    condition = rng.choice(("d.id / 10001 = sign(n.id)", "d.id / 10001 >= sign(n.id)"))
    return rng.choice(CONSUMERS).format(f"SELECT {rng.choice(LARGE_COLUMNS)} AS v, n.id FROM documents d {join} {other} ON {condition}")


@shape
def scalar_subquery(rng: random.Random) -> str:
    return rng.choice(CONSUMERS).format(f"SELECT {rng.choice(LARGE_VALUES[2:])} AS v, id FROM numbers")


@shape
def correlated_value(rng: random.Random) -> str:
    value = f"(SELECT {rng.choice(LARGE_COLUMNS)} FROM documents d WHERE d.id = 10000 + sign(n.id)::int)"
    return rng.choice(CONSUMERS).format(f"SELECT {value} AS v, id FROM numbers n")


@shape
def repeated_by_elements(rng: random.Random) -> str:
    elements = rng.choice(("unnest(items)", "generate_series(1, 20000)", "jsonb_array_elements_text(tree)", "regexp_split_to_table(body, ' ')"))
    rows = f"SELECT {rng.choice(LARGE_COLUMNS)} AS v, length(e::text) + (random() * 1e6)::int AS id FROM documents, {elements} e WHERE id = 10001"
    return rng.choice(CONSUMERS).format(rows)


@shape
def repeated_by_window(rng: random.Random) -> str:
    column = rng.choice(LARGE_COLUMNS)
    call = rng.choice((f"first_value({column})", f"nth_value({column}, 1)", f"lead({column}, -1)", "max(body)", "array_agg(id)"))
    return rng.choice(CONSUMERS).format(f"SELECT {call} OVER (ORDER BY id DESC) AS v, id FROM documents")


@shape
def repeated_by_columns(rng: random.Random) -> str:
    count = rng.choice((90, 1600))
    value = rng.choice(("repeat(name, 500)", "name"))
    copies = rng.choice((", ".join(f"v || '{number}'" for number in range(count)), "concat(" + ", ".join(["v"] * count) + ")",
                         "ARRAY[" + ", ".join(["v"] * count) + "]", "jsonb_build_array(" + ", ".join(["v"] * count) + ")"))
    return f"SELECT {copies} FROM (SELECT {value} AS v FROM numbers OFFSET 0) rows"


@shape
def doubling(rng: random.Random) -> str:
    step = rng.choice(("v || v", "concat(v, v)", "replace(v, 'a', 'aa')", "to_json(v || '\"')::text", "encode(convert_to(v, 'UTF8'), 'hex')",
                       "ARRAY[v, v]::text", "format('%s%1$s', v)", "quote_literal(v)"))
    table = rng.choice(("pair", "numbers"))
    if rng.random() < 0.5:
        return f"WITH RECURSIVE r (v) AS (SELECT name FROM {table} UNION ALL SELECT {step} FROM r) SELECT max(length(v)) FROM r"
    return "SELECT max(length(v)) FROM (" + nested(f"SELECT {step} AS v FROM (@ OFFSET 0) s#", f"SELECT name AS v FROM {table}", 28) + ") rows"


@shape
def large_argument(rng: random.Random) -> str:
    count = rng.choice((10**5, 10**7, 2**31 - 1))
    call = rng.choice((
        f"repeat(name, {count})", f"lpad(name, {count})", f"array_repeat(name, {count})",
        f"format('%{count}s', name)", f"round(id::numeric, {count})", f"power(id::numeric, {count})", f"factorial(id % 30000 + {count} % 7)",
        f"array_resize(ARRAY[id], {count})", f"range(id, {count})", f"ntile({count}) OVER ()", f"approx_percentile_cont(id, 0.5, {count})",
        f"(SELECT count(*) FROM generate_series(id, {count}))", f"to_char(id, repeat('9', {count}))", f"string_to_array(repeat(name, {count // 100}), NULL)",
        f"regexp_replace(repeat(name, {count // 1000}), '(.*)(.*)(.*)\\1\\2x', '')", f"translate(repeat(name, 1000), repeat('z', {count // 100}), '')",
    ))
    return f"SELECT {call} FROM {rng.choice(('pair', 'numbers'))}"


@shape
def many_rows(rng: random.Random) -> str:
    return rng.choice(CONSUMERS).format("SELECT a.name || b.name AS v, a.id * 20000 + b.id AS id FROM numbers a, numbers b")


@shape
def deep_expression(rng: random.Random) -> str:
    template = rng.choice(("(@ + #)", "abs(@)", "coalesce(@, #)", "nullif(@, #)", "CASE WHEN @ > # THEN 1 END", "CASE @ WHEN 1 THEN 2 WHEN 2 THEN 3 ELSE 4 END",
                           "(SELECT @)", "(@ BETWEEN 1 AND #)::int", "greatest(@, id)", "(ARRAY[@])[1]", "(@ IN (1, id, #))::int", "((@, id) < (#, 2))::int"))
    return f"SELECT {nested(template, 'id', rng.choice((10, 15, 20, 28)))} FROM pair"


@shape
def deep_subqueries(rng: random.Random) -> str:
    template = rng.choice(("(SELECT max(p#.id) + @ FROM pair p# WHERE p#.id <= t.id)", "(SELECT count(*) FROM pair p# WHERE p#.id = t.id OR p#.id IN (@))",
                           "(SELECT 1 FROM pair p#, LATERAL (SELECT @ + p#.id) l# (x) WHERE x <> t.id LIMIT 1)"))
    return f"SELECT {nested(template, '(SELECT t.id)', rng.choice((4, 7, 10, 15, 20)))} FROM pair t"


@shape
def doubling_definitions(rng: random.Random) -> str:
    step = rng.choice(("SELECT a.id FROM c{0} a JOIN c{0} b USING (id)", "SELECT id FROM c{0} UNION ALL SELECT id FROM c{0}", "SELECT id + id AS id FROM c{0}",
                       "SELECT CASE WHEN id > 1 THEN id ELSE -id END AS id FROM c{0} WHERE id <> 7"))
    count = rng.choice((9, 20, 60, 500))
    steps = ", ".join(f"c{number + 1} AS ({step.format(number)})" for number in range(count))
    return f"WITH c0 AS (SELECT id FROM pair), {steps} SELECT * FROM c{count} WHERE id > 0"


@shape
def many_relations(rng: random.Random) -> str:
    join = rng.choice((", pair p{0}", " JOIN pair p{0} USING (id)", " FULL JOIN pair p{0} ON p{0}.id = p.id", " LEFT JOIN pair p{0} ON p{0}.id <= p.id"))
    return "SELECT count(*) FROM pair p" + "".join(join.format(number) for number in range(rng.choice((30, 64, 200, 999))))


@shape
def wide_relations(rng: random.Random) -> str:
    tables = listed("wide w#", rng.choice((2, 6, 999)))
    return rng.choice((f"SELECT * FROM {tables}", f"SELECT count(*) FROM {tables}", f"SELECT DISTINCT to_jsonb(w0) FROM {tables}"))


@shape
def long_list(rng: random.Random) -> str:
    start, item, separator, end, limit = rng.choice((
        ("SELECT ", "sum(id + {})", ", ", " FROM numbers GROUP BY name", 1664), ("SELECT ", "count(DISTINCT id + {})", ", ", " FROM numbers", 1664),
        ("SELECT ", "rank() OVER (ORDER BY id + {})", ", ", " FROM pair", 1664), ("SELECT ", "(SELECT max(id) + {} FROM pair)", ", ", "", 1000),
        ("SELECT * FROM numbers WHERE ", "(id = {0} AND part <> {0})", " OR ", "", 1000), ("SELECT * FROM numbers WHERE id IN (", "id + {}", ", ", ")", 60000),
        ("", "SELECT id + {} FROM pair", " UNION ", "", 200), ("VALUES ", "({}, now())", ", ", "", 50000),
        ("SELECT CASE ", "WHEN id = {0} THEN {0}", " ", " END FROM numbers", 20000), ("SELECT id FROM numbers ORDER BY ", "id + {}", ", ", "", 20000),
        ("SELECT count(*) FROM numbers GROUP BY CUBE (", "id + {}", ", ", ")", 12), ("SELECT count(*) FROM numbers GROUP BY ", "id + {}", ", ", "", 20000),
    ))
    return start + separator.join(item.format(number) for number in range(near(rng, limit))) + end
