"""An index for search changes no answer: a server with such indexes agrees with one that has no column cache."""

import contextlib
import random

from deployment import Deployment
from harness import long_tier, wait_until
from three_members import running_cluster, sql

SCHEMA = [
    "CREATE TABLE notes (id int PRIMARY KEY, tenant int, body text, words tsvector, tags text[], numbers int[], meta jsonb, place vector(3))",
    """INSERT INTO notes SELECT n, n % 4, body, setweight(to_tsvector(body), (ARRAY['A', 'D'])[n % 2 + 1]),
            CASE WHEN n % 19 > 0 THEN ARRAY['t' || n % 7, nullif('u' || n % 5, 'u0')] END, ARRAY[n % 9, n % 11],
            CASE n % 6 WHEN 0 THEN '[1, "a"]' WHEN 1 THEN NULL ELSE jsonb_build_object('size', n % 5 * 1.0, 'to', jsonb_build_object('in', ARRAY[n % 3])) END,
            CASE WHEN n % 23 > 0 THEN ARRAY[sin(n), cos(n * 3), n / 300.0]::vector END
        FROM (SELECT n, (ARRAY['Printers jam', 'jammed the printer', 'Größere HÄUSER', '100% toner_ink', '', NULL])[n % 6 + 1] || ' w' || n % 40 AS body
            FROM generate_series(1, 300) n) texts""",
    "CREATE MATERIALIZED VIEW pairs AS SELECT a.id, a.body || ' ' || b.body AS body FROM notes a JOIN notes b ON b.id = a.id + 1",
]
INDEXES = [
    "notes USING gin (to_tsvector('english', body))", "notes USING gin (words, tags)", "notes USING gin (body gin_trgm_ops)",
    "notes USING gin (numbers)", "notes USING gin (meta jsonb_path_ops)", "notes USING hnsw (place vector_l2_ops) WITH (m = 16)",
    "pairs USING gin (to_tsvector('simple', body))",
]
WORDS = ["jam", "print:* & !w1", "printer <-> jam", "w7 | größere", "!jam", "jam:A", "jam <2> printer & w3:*"]
SEARCHES = [
    *(f"SELECT id, ts_rank(words, '{query}') FROM notes WHERE words @@ '{query}'" for query in WORDS),
    """SELECT id, ts_rank(words, 'jam', 1), ts_rank(words, 'printer | w7'), ts_rank_cd(words, 'jam & printer', 4), ts_rank_cd(words, 'jam', 8), words
        FROM notes WHERE words @@ 'jam' OR tenant = 1""",
    "SELECT a.id, b.words @@ '!jam', ts_rank(b.words, 'jam') FROM notes a LEFT JOIN notes b ON b.id = a.id + 1 AND NOT b.words @@ 'w7' WHERE a.id < 9",
    "SELECT id FROM notes, websearch_to_tsquery('english', 'printers -w1') AS wanted WHERE to_tsvector('english', body) @@ wanted",
    "SELECT tenant, count(*) FROM notes WHERE to_tsvector('english', body) @@ plainto_tsquery('toner') AND id > 50 GROUP BY 1",
    *(f"SELECT id FROM notes WHERE {condition}" for condition in [
        "body LIKE '%inter%'", "body ILIKE '%häuser w2%'", r"body LIKE '100\% t_ner\_%'", "body % 'printr jamm w7'", "'prnter' <% body OR body LIKE '%w33'",
        "'jammd' <% body", "tags @> ARRAY['t1', 'u2']", "tags && ARRAY['t1', 'u3']", "numbers @> ARRAY[3] AND tags && '{t2}'",
        """meta @> '{"size": 2}'""", """meta @> '{"to": {"in": [1]}}'""", """meta @> '"a"'""", "meta @> '{}'", "tags @> '{}'",
    ]),
    "SELECT id FROM pairs WHERE to_tsvector('simple', body) @@ 'w7 & w8'",
]
NEAREST = [
    "SELECT id, place <-> '[0,1,0.5]' FROM notes ORDER BY 2 LIMIT 5",
    "SELECT id FROM notes WHERE tenant = 1 AND id % 25 = 0 ORDER BY place <-> '[0,1,0.5]' LIMIT 3",
    "SELECT notes.id FROM notes JOIN pairs USING (id) WHERE pairs.body LIKE '%toner%' ORDER BY place <-> '[1,0,0]' LIMIT 4 OFFSET 2",
    "SELECT id FROM notes ORDER BY place <=> '[1,1,1]' LIMIT 5",
    "SELECT id FROM notes WHERE id IN (22, 23, 24) ORDER BY place <-> '[1,1,1]' LIMIT 5",
]
REFUSED = {
    "CREATE INDEX ON notes USING gin (body)": "a text with gin_trgm_ops",
    "CREATE INDEX ON places USING hnsw (place vector_l2_ops)": "has no key",
    "INSERT INTO notes (id, place) VALUES (0, '[1,2]')": "expected 3 dimensions, not 2",
    "ALTER TABLE notes ALTER place TYPE vector(4)": "may not fit",
    "ALTER TABLE notes ALTER body TYPE tsvector": "may not fit",
    "SELECT ts_rank(body, 'jam') FROM notes": "needs a tsvector",
    "SET hnsw.ef_search = 0": "from 1 to 1000",
}
CHANGES = [
    ["UPDATE notes SET body = 'new printer w7', words = 'jam:1A printer:3', tags = '{t1,u2}', place = ARRAY[0, 1, id / 500.0] WHERE id % 70 = 2",
     "DELETE FROM notes WHERE id % 31 = 6"],
    ["ALTER TABLE notes ADD country text DEFAULT 'DE'"],
    ["ERASE FROM notes WHERE id = 2"],
]


def test_answers_are_equal_after_changes_a_migration_an_erasure_and_a_kill():
    with Deployment(settings={"sql.column_cache_bytes_max": 0}) as plain, indexed() as app:
        plain.sql(*SCHEMA)
        for statements in [["SELECT 1"], *CHANGES, None]:
            if statements:
                plain.sql(*statements)
                app.sql(*statements)
            else:
                app.kill()
                app.start()
            with plain.connect() as scanning, app.connect() as searching:
                for query in SEARCHES + NEAREST:
                    order = list if query in NEAREST else sorted
                    expected = order(scanning.execute(query))
                    assert expected and order(searching.execute(query)) == expected, query
            wait_for_indexes(app)


def test_an_index_reads_few_rows_and_mistakes_are_refused():
    with indexed() as app:
        plan = explained(app, "ANALYZE SELECT id FROM notes, to_tsquery('jam & w7') wanted WHERE words @@ wanted")
        assert "Search index on notes (words)" in plan and "rows_from_chunks=3," in plan and "Join" not in plan, plan

        [(definition,)] = app.sql("SELECT indexdef FROM pg_indexes WHERE indexdef LIKE '%trgm%'")
        assert definition.endswith("USING gin (body gin_trgm_ops)")
        app.sql("CREATE MATERIALIZED VIEW places AS SELECT a.place FROM notes a JOIN notes b ON a.id = b.tenant")
        for statement, message in REFUSED.items():
            assert message in str(app.refusal(statement)), statement


def test_a_user_under_a_policy_searches_exactly_and_finds_only_own_rows():
    query = "SELECT id FROM notes {} ORDER BY place <-> '[0,1,0.5]' LIMIT 5"
    with indexed() as app:
        assert "Search index on notes (place)" in explained(app, query.format(""))
        app.sql(
            "CREATE ROLE reader", "GRANT SELECT ON notes TO reader", "ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY own_notes ON notes USING (tenant = 1)",
        )
        assert "Exact search on notes" in explained(app, query.format(""))
        assert app.sql("SET ROLE reader", query.format("")) == app.sql(query.format("WHERE tenant = 1"))
        assert app.sql("SET ROLE reader", "SELECT DISTINCT tenant FROM notes WHERE words @@ 'jam'") == [(1,)]


def test_an_erasure_removes_a_word_from_the_files_of_an_index():
    with indexed() as app:
        app.sql("INSERT INTO notes (id, body) SELECT n, 'QXZVWKJ' || n FROM generate_series(1001, 1100) n")

        def has_word():
            # The index has the word in lower case, unlike the log.
            with contextlib.suppress(FileNotFoundError):
                return any(b"qxzvwkj" in file.read_bytes() for file in app.directory.rglob("*") if file.is_file())

        wait_until("an index has the word", has_word)
        app.sql("ERASE FROM notes WHERE id > 1000")
        app.wait_for_rows("SELECT count(*) FROM daybook.erasures WHERE state = 'waiting'", [(0,)])
        wait_until("no file has the word", lambda: has_word() is False)


def test_the_breadth_applies_to_a_query_that_was_planned_earlier():
    with Deployment(settings={"sql.column_cache_test_rows": 1000}) as app, app.connect() as session:
        session.execute("CREATE TABLE points (id int PRIMARY KEY, place vector(24))")
        session.execute("INSERT INTO points SELECT n, array_agg(sin(n * n * d + d) ORDER BY d)::vector FROM generate_series(1, 1000) n, generate_series(1, 24) d GROUP BY n")
        session.execute("CREATE INDEX ON points USING hnsw (place vector_l2_ops)")
        wait_for_indexes(app)

        rng = random.Random(1)
        queries = [f"SELECT id FROM points ORDER BY place <-> '{[rng.uniform(-1, 1) for _ in range(24)]}' LIMIT 1" for _ in range(20)]
        answers = []
        for breadth in [1000, 1, 1000]:
            session.execute(f"SET hnsw.ef_search = {breadth}")
            answers.append([session.execute(query).fetchall() for query in queries])
        assert answers[0] != answers[1] and answers[0] == answers[2]


def test_an_index_is_refused_until_all_members_can_read_it():
    with Deployment(settings={"cluster.rules_max": 7}) as app:
        app.sql("CREATE TABLE notes (id int PRIMARY KEY, meta jsonb)")
        assert "upgrade" in str(app.refusal("CREATE INDEX ON notes USING gin (meta)"))


@long_tier
def test_each_member_answers_equally_after_changes_and_elections():
    settings = {"sql.column_cache_test_rows": 100, "cluster.election_timeout_ms": 1500}
    with Deployment(settings={"sql.column_cache_bytes_max": 0}) as plain, running_cluster(settings) as cluster:
        plain.sql(*SCHEMA)
        for statement in [*SCHEMA, *(f"CREATE INDEX ON {index}" for index in INDEXES)]:
            sql(cluster.settle()[0], statement)

        for statements in CHANGES:
            plain.sql(*statements)
            leader = cluster.settle()[0]
            for statement in statements:
                sql(leader, statement)
            leader.kill()
            cluster.settle()
            for member in cluster.members:
                wait_until(f"the indexes of {member}", lambda own=member: sql(own, "SELECT min(coverage) FROM daybook.indexes") == [(1.0,)])
                for query in SEARCHES + NEAREST:
                    order = list if query in NEAREST else sorted
                    assert order(sql(member, query)) == order(plain.sql(query)), (member, query)


@contextlib.contextmanager
def indexed():
    with Deployment(settings={"sql.column_cache_test_rows": 100}) as app:
        app.sql(*SCHEMA, *(f"CREATE INDEX ON {index}" for index in INDEXES))
        wait_for_indexes(app)
        yield app


def wait_for_indexes(app):
    app.wait_for_rows("SELECT min(coverage) FROM daybook.indexes", [(1.0,)])


def explained(app, query):
    return "\n".join(line for (line,) in app.sql(f"EXPLAIN {query}"))
