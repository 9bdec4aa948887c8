"""Large work ends at its limit, with an error of its own, and the sessions of other users continue."""

import contextlib

from deployment import Deployment
from harness import process_tree, wait_until

# The SQL process ends if interrupted work computes for this long.
SETTINGS = {"sql.cancelled_cpu_ms_max": "2000", "sql.process_memory_bytes_max": "1GiB"}
MESSAGES = ("CREATE TABLE messages (id int PRIMARY KEY, body text)", "INSERT INTO messages SELECT i, repeat(md5(i::text), 32) FROM generate_series(1, 5000) i")


@contextlib.contextmanager
def beside_another_session():
    with Deployment(settings=SETTINGS) as app, app.connect() as other:
        processes = process_tree(app.process.pid)
        yield app
        assert other.execute("SELECT 1").fetchall() == [(1,)]
        assert process_tree(app.process.pid) == processes


def test_grouping_sets_have_the_limits_of_postgres():
    def columns(count):
        return ", ".join(f"c{number}" for number in range(count))

    with beside_another_session() as app:
        app.sql("CREATE TABLE facts (" + ", ".join(f"c{number} int" for number in range(26)) + ")", "INSERT INTO facts (c0) VALUES (1)")
        grouped = "SELECT count(*) FROM facts GROUP BY "
        assert len(app.sql(f"{grouped} CUBE ({columns(12)})")) == 4096
        assert app.refusal(f"{grouped} CUBE ({columns(13)})").sqlstate == "54011"
        assert app.refusal(f"{grouped} CUBE ({columns(12)}), ROLLUP (c20)").sqlstate == "54001"
        assert app.refusal(f"CREATE MATERIALIZED VIEW cubed AS {grouped} CUBE ({columns(26)})").sqlstate == "54011"


def test_windows_grouping_sets_and_javascript_end_at_the_timeout():
    rest = "OVER (ORDER BY i ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)"
    with beside_another_session() as app:
        app.sql("CREATE FUNCTION searching(n int) RETURNS int LANGUAGE javascript AS $$ return 'page '.repeat(1000000).toUpperCase().indexOf('x') + n $$")
        for query in (f"SELECT max(v) FROM (SELECT avg(i::float8) {rest} AS v FROM generate_series(1, 400000) i) s",
                      f"SELECT count(*) FROM generate_series(1, 20000) i GROUP BY CUBE ({', '.join(f'i + {n}' for n in range(12))})",
                      "SELECT sum(searching(n)) FROM generate_series(1, 8000) n"):
            assert app.refusal("SET statement_timeout = '2s'", query).sqlstate == "57014", query


def test_large_results_of_window_functions_fail_alone():
    with beside_another_session() as app:
        app.sql(*MESSAGES)
        assert app.refusal("SELECT array_agg(body) OVER () FROM messages").sqlstate == "54000"
        for name, frame in (("moving", "ROWS 1000 PRECEDING"), ("growing", ""), ("short", "ROWS 3 PRECEDING")):
            app.sql(f"CREATE MATERIALIZED VIEW {name} AS SELECT id, cardinality(array_agg(body) OVER (ORDER BY id {frame})) AS n FROM messages")
            state = "live" if name == "short" else "stalled"
            wait_until(f"{name} to be {state}", lambda: app.sql(f"SELECT state FROM daybook.views WHERE name = '{name}'") == [(state,)])


def test_unnest_repeats_a_large_value_in_pieces():
    exports = ("CREATE TABLE exports (id int PRIMARY KEY, note text, items int[], few int[])",
               """INSERT INTO exports SELECT id, repeat('x', size), (SELECT array_agg(i) FROM generate_series(1, 5000) i WHERE i <= count), few
                  FROM (VALUES (1, 500000, 5000, ARRAY[7, 8]), (2, 9, 3, NULL), (3, 400000, 0, NULL), (4, 500000, 41, NULL)) v (id, size, count, few)""")
    query = "SELECT id, unnest(items), unnest(few), note FROM exports"
    query = f"SELECT id, sum(a), sum(a * b), count(*), sum(octet_length(note)) FROM ({query}) e (id, a, b, note) GROUP BY id ORDER BY id"
    with beside_another_session() as app:
        app.sql(*exports)
        app.replica.sql(*exports)
        assert app.sql(query) == app.replica.sql(query)


def test_a_join_repeats_a_large_value_in_small_batches():
    rule = "(SELECT repeat(md5(random()::text), 10000) AS body, 0 AS part) rule"
    with beside_another_session() as app:
        app.sql(*MESSAGES)
        for join in (", messages", "JOIN messages ON id % 1 = part", "LEFT JOIN messages ON id > part"):
            assert app.sql(f"SELECT sum(octet_length(rule.body || id)) FROM {rule} {join}") == [(5000 * 320000 + 18893,)], join


def test_one_operation_far_above_the_memory_of_the_process_fails_alone():
    with beside_another_session() as app:
        app.sql(*MESSAGES, "UPDATE messages SET body = repeat('x', 300000) WHERE id = 1")
        assert app.refusal("SELECT max(body) OVER (ORDER BY id) FROM messages ORDER BY 1").sqlstate == "53200"


def test_a_sink_that_only_transforms_divides_its_batches():
    with Deployment(settings=SETTINGS) as app:
        app.sql("CREATE TABLE sizes (id int, size int)", "INSERT INTO sizes SELECT i, 250000 FROM generate_series(1, 1000) i")
        app.sql("CREATE SINK lengths FROM (SELECT id, octet_length(repeat('x', size)) AS n FROM sizes) INTO TOPIC (mode = 'append')")
        app.wait_for_rows("SELECT sum(end_offset) FROM daybook.partitions WHERE topic = 'lengths'", [(1000,)])
