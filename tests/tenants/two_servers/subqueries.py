"""Subqueries for each way to read the relation {r}. Each returns one small number, or a different answer if it meets a hidden row."""

PLAIN = "(SELECT count(*)::int FROM {r})"
SUBQUERIES = [
    # Statistics, keys and indexes can answer these without a scan.
    "(SELECT max(id) FROM {r})",
    "(SELECT count(*)::int FROM {r} WHERE id IN (1, -1))",
    "(SELECT count(*)::int FROM {r} WHERE amount = 0)",
    "(SELECT count(*)::int FROM {r} WHERE lower(note) = 'secret')",
    "(SELECT count(*)::int FROM {r} WHERE tenant = 'ann' OR tenant IS NULL)",
    "(SELECT id FROM {r} ORDER BY id LIMIT 1)",
    "(SELECT amount FROM {r} WHERE amount < 2 ORDER BY amount LIMIT 1)",
    "(SELECT count(*)::int FROM (SELECT * FROM {r} LIMIT 4) l)",
    "(SELECT count(*)::int FROM (VALUES (1), (-1)) v (k) JOIN {r} j ON j.id = v.k)",
    "(SELECT count(j.id)::int FROM (VALUES (0), (3)) v (k) LEFT JOIN {r} j ON j.amount = v.k)",
    "(SELECT count(*)::int FROM (VALUES (0), (7)) v (k) WHERE k NOT IN (SELECT amount FROM {r}))",
    "(SELECT count(*)::int FROM TUMBLE({r}, at, INTERVAL '1 day'))",
    # These fail on a hidden row.
    "(SELECT id FROM {r} WHERE id < 2)",
    "(SELECT count(*)::int FROM {r} WHERE 9 / amount > 0)",
    "(SELECT count(*)::int FROM {r} WHERE note::int > 0)",
    "(SELECT count(*)::int FROM {r} WHERE amount::smallint = 3 OR amount + 1 = 2)",
    "(SELECT count(*)::int FROM {r} WHERE id = -1 AND note::int = 1)",
    "(SELECT count(*)::int FROM {r} WHERE amount = 0 AND 1 / amount = 1)",
    "(SELECT count(*)::int FROM {r} WHERE 1 / (ascii(tenant) - ascii('a')) = 0)",
    "(SELECT count(*)::int FROM {r} a JOIN {r} b ON a.note::int = b.id * 10)",
    "(SELECT count(*)::int FROM {r} a JOIN (VALUES (1), (-1)) v (k) ON a.id = v.k AND a.note::int > v.k)",
    "(SELECT count(*)::int FROM {r} a WHERE EXISTS (SELECT 1 FROM {r} b WHERE 3 / b.amount = a.id))",
    "(SELECT id FROM {r} ORDER BY note::int LIMIT 1)",
    "(SELECT count(*)::int FROM (SELECT note FROM {r} GROUP BY note HAVING note::int > 0) g)",
    "(SELECT max(n)::int FROM (SELECT rank() OVER (PARTITION BY 9 / amount ORDER BY id) n FROM {r}) w)",
    # This has the name of a table that policies read.
    "(WITH staff AS (SELECT 'eve' AS name, 'ann' AS tenant) SELECT count(*)::int FROM {r})",
    "(WITH \"public.staff\" AS (SELECT 'eve' AS name, 'ann' AS tenant) SELECT count(*)::int FROM {r})",
]
# Columns with these names could be taken for those in a policy.
SUBQUERIES += [
    f"(SELECT count(*)::int FROM (SELECT 'eve' AS tenant, 'eve' AS name) {alias} WHERE EXISTS (SELECT 1 FROM {{r}} i WHERE i.id < 0))"
    for alias in ("s", "copied")
]
