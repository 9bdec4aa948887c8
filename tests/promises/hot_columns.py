"""Hot columns and compact forms change no answer: a server with them agrees with one that has no column cache."""

import collections
import contextlib

from deployment import Deployment
from harness import long_tier

CACHED = {"sql.column_cache_test_rows": 200}
SCHEMA = [
    """CREATE TABLE events (id int PRIMARY KEY, person uuid, name text, url text, at timestamptz, day date, small smallint, wide bigint,
        price numeric(12, 2), huge numeric(38, 0), amount numeric, ratio float8, props jsonb)""",
    "CREATE TABLE persons (id uuid PRIMARY KEY, number int, plan text, spelled text)",
    """INSERT INTO persons SELECT md5(n::text)::uuid, n, (ARRAY['free', 'team', NULL])[n % 3 + 1],
        CASE WHEN n % 2 = 0 THEN upper(md5(n::text)::uuid::text) ELSE md5(n::text)::uuid::text END FROM generate_series(1, 40) n""",
    """INSERT INTO events SELECT n, CASE WHEN n % 17 > 0 THEN md5((n % 45)::text)::uuid END,
        (ARRAY['view', 'click', 'a name of more than twelve bytes', '', NULL])[n % 5 + 1], 'https://example.org/' || n * 7919 % 1000,
        timestamptz '2026-01-01' + n * interval '37 minutes', CASE WHEN n % 11 > 0 THEN date '2026-01-01' + n % 300 END, n % 7 - 3,
        (n % 3 - 1) * 9223372036854775807, n * 13 % 1000 * 0.25, (n % 4)::numeric(38, 0) * 100000000000000000000,
        CASE n % 50 WHEN 0 THEN NULL WHEN 1 THEN 1e40 WHEN 2 THEN 0.000 WHEN 3 THEN -2.5 ELSE round(n / 7.0, n % 4) END, n / 8.0,
        CASE WHEN n % 9 = 0 THEN '[1]' WHEN n % 9 > 1 THEN jsonb_build_object('os', (ARRAY['iOS', 'Linux', NULL])[n % 3 + 1], 'width', n % 20,
            'utm', jsonb_build_object('source', 's"' || n % 4)) END FROM generate_series(1, 1500) n""",
]
QUERIES = [
    "SELECT * FROM events",
    "SELECT count(*), min(id), max(at), min(day), max(price), min(wide) FROM events",
    "SELECT min(name), max(ratio), count(*) FROM events",
    "SELECT name, count(*), count(DISTINCT person), count(url), sum(price), sum(huge) FROM events GROUP BY 1",
    "SELECT person, name, count(*) FROM events GROUP BY ROLLUP (1, 2)",
    "SELECT person, pg_typeof(person)::text, count(DISTINCT name) FROM events GROUP BY 1 HAVING person > '80000000-0000-0000-0000-000000000000'",
    "SELECT id FROM events WHERE name IN ('view', '') AND small BETWEEN -1 AND 1 AND day >= '2026-03-01'",
    "SELECT id FROM events WHERE name <> 'view' AND price < 20.25 OR wide = -9223372036854775807 AND day IS NULL",
    "SELECT id FROM events WHERE small IN (-3, 3) OR name = 'click'",
    "SELECT id, url FROM events WHERE price IN (0, 0.25, 3.25, 6.5, 13, 26, 39.001) AND huge > 0",
    "SELECT id, person FROM events WHERE person = md5('7')::uuid OR person IS NULL",
    "SELECT plan, count(*), sum(amount) FROM events JOIN persons ON persons.id = person WHERE number < 9 GROUP BY 1",
    "SELECT number, events.id FROM persons LEFT JOIN events ON person::text = spelled AND small = 0",
    "SELECT id FROM events WHERE person NOT IN (SELECT id FROM persons WHERE number < 30)",
    "SELECT number FROM persons WHERE NOT EXISTS (SELECT FROM events WHERE person = persons.id AND name = 'view' AND props->>'os' = 'iOS')",
    "SELECT a.id, b.id FROM events a JOIN events b ON a.url = b.url AND a.name = b.name WHERE a.id < 60",
    "SELECT events.id, plan FROM events JOIN persons ON number = events.id % 100 AND number = small WHERE plan = 'team'",
    "SELECT props->>'os', props->'utm'->>'source', props->'utm', props->>'missing', count(*) FROM events GROUP BY 1, 2, 3, 4",
    "SELECT name, avg((props->>'width')::int) FROM events WHERE props->>'os' = 'Linux' AND props->'utm' IS NOT NULL GROUP BY 1",
    "SELECT number, props->>'os', props FROM persons LEFT JOIN events ON person = persons.id AND events.id < 30",
    "SELECT sum(amount)::text, avg(amount)::text, sum(amount * price - small)::text, sum(round(amount / 3, 1))::text FROM events",
    "SELECT small, sum(amount)::text, sum(CASE WHEN name = 'view' THEN -amount ELSE 0 END)::text, max(amount)::text FROM events GROUP BY 1",
    "SELECT id, (amount * 2)::text, amount::float8 FROM events WHERE amount >= 100.5 AND amount <> 1e40 OR amount < 0 OR amount = 0",
    "SELECT count(DISTINCT amount), count(amount), stddev(amount)::text FROM events WHERE amount < 1e30",
    "SELECT id, price * (1 - price) + small, price - 1.001 FROM events",
    "SELECT DISTINCT ON (person) person, props->>'width' FROM events ORDER BY person, at DESC",
    "SELECT id, lag(name) OVER own, lead(id, 2, -1) OVER own FROM events WINDOW own AS (PARTITION BY person ORDER BY at)",
    "SELECT id, person, props->>'os' FROM events WHERE name = 'click' ORDER BY price DESC, id LIMIT 7",
    "SELECT name FROM events WHERE id < 9 UNION ALL SELECT plan FROM persons",
    "WITH own AS (SELECT person, count(*) AS n FROM events GROUP BY 1) SELECT person FROM own WHERE n = (SELECT max(n) FROM own)",
]
CHANGES = [
    ["UPDATE events SET name = 'changed', amount = amount + 0.5, props = '{\"os\": \"BSD\"}' WHERE id % 40 = 0", "DELETE FROM events WHERE id % 97 = 1"],
    ["INSERT INTO events (id, person, amount) VALUES (0, md5('7')::uuid, 3)"],
    ["ALTER TABLE events ALTER small TYPE bigint", "ALTER TABLE events ADD country text DEFAULT 'DE'"],
    ["ERASE FROM events WHERE id = 1500"],
]


@long_tier
def test_answers_are_equal_after_changes_a_migration_and_an_erasure():
    with servers(CACHED, CACHED | {"sql.column_memory_bytes_max": "8KiB"}) as (plain, *cached):
        for statements in [["SELECT 1"], *CHANGES]:
            for app in (plain, *cached):
                app.sql(*statements)
            for query in QUERIES:
                expected = rows(plain, query)
                assert expected, query
                assert [rows(app, query) for app in cached] == [expected] * len(cached), query

        query = "SELECT country, count(*) FROM events WHERE country = 'DE' GROUP BY 1"
        assert rows(cached[0], query) == rows(plain, query)
        assert memory_bytes(cached[1]) <= 8 * 1024 < memory_bytes(cached[0])


def test_a_scan_returns_compact_forms_and_an_erasure_ends_its_hot_columns():
    with servers(CACHED) as (_, app):
        query = "SELECT person, props->>'os', sum(amount) FROM events GROUP BY 1, 2"
        app.sql(query)
        plan = "\n".join(line for (line,) in app.sql(f"EXPLAIN ANALYZE {query}"))
        assert 'projection=[person·uuid, amount·number, props·->>"os"·view]' in plan, plan
        assert memory_bytes(app) > 0

        app.sql("ERASE FROM events WHERE id = 1")
        app.wait_for_rows("SELECT count(*) FROM daybook.erasures WHERE state = 'waiting'", [(0,)])
        assert memory_bytes(app) == 0


def test_a_summary_answers_only_for_rows_that_the_reader_sees():
    query = "SELECT count(*), min(id), max(id) FROM events"
    with servers(CACHED) as (_, app):
        assert app.sql(query) == app.sql(query) == [(1500, 1, 1500)]
        app.sql("DELETE FROM events WHERE id IN (1, 1500)")
        assert app.sql(query) == [(1498, 2, 1499)]

        app.sql(
            "CREATE ROLE reader", "GRANT SELECT ON events TO reader", "ALTER TABLE events ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY some_events ON events USING (id % 100 = 50)",
        )
        assert app.sql("SET ROLE reader", query) == [(15, 50, 1450)]


def test_row_windows_agree_with_the_general_operator_across_batches():
    calls = "row_number() OVER own, rank() OVER peers, dense_rank() OVER peers, lag(n, 3) OVER own, lead(n::text, 200, 'none') OVER own"
    with Deployment() as app:
        for partition in ["PARTITION BY n % 5000", "PARTITION BY nullif(n % 2, 0)", ""]:
            windows = f"FROM generate_series(1, 20000) n WINDOW own AS ({partition} ORDER BY n), peers AS ({partition} ORDER BY n / 9000)"
            # An aggregate in each window requires the general operator.
            general = app.sql(f"SELECT n, {calls}, min(n) OVER own, min(n) OVER peers {windows} ORDER BY n")
            assert app.sql(f"SELECT n, {calls} {windows} ORDER BY n") == [row[:-2] for row in general], partition


def test_a_repeated_text_sees_new_definitions_parameters_and_times():
    with Deployment() as app, app.connect() as session:
        app.sql("CREATE TABLE numbers (n int)", "INSERT INTO numbers SELECT generate_series(1, 5)", "CREATE VIEW some_numbers AS SELECT n FROM numbers")
        query = "SELECT sum(n) OVER (ORDER BY n ROWS %s PRECEDING), now() FROM some_numbers ORDER BY n DESC LIMIT 1"
        answers = [session.execute(query, [rows], prepare=False).fetchone() for rows in (0, 1, 2)]
        assert [total for total, _ in answers] == [5, 9, 12]
        assert answers[0][1] < answers[2][1]

        app.sql("CREATE OR REPLACE VIEW some_numbers AS SELECT n FROM numbers WHERE n < 3")
        assert session.execute(query, [1], prepare=False).fetchone()[0] == 3


@contextlib.contextmanager
def servers(*settings):
    """A server without a column cache, and one with each of the `settings`. All have the same rows."""
    with contextlib.ExitStack() as stack:
        apps = [stack.enter_context(Deployment(settings=own)) for own in [{"sql.column_cache_bytes_max": 0}, *settings]]
        for app in apps:
            app.sql(*SCHEMA)
        yield apps


def rows(app, query):
    with app.connect() as session:
        session.execute("SET daybook.fast_path = off")
        return collections.Counter(map(repr, session.execute(query).fetchall()))


def memory_bytes(app):
    return app.metric("daybook_column_cache_memory_bytes")
