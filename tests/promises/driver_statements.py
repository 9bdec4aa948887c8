"""What drivers, pools and lock libraries send gives the same answers as in PostgreSQL."""

import concurrent.futures
import contextlib
import os
import socket
import tempfile
import time

import psycopg
from deployment import ADMINISTRATOR, PASSWORD, Deployment
from harness import end, free_port, install, long_tier, start, wait_until

ITEMS = ("CREATE TABLE items (id int PRIMARY KEY, name text, price numeric(8, 2), weight float8, is_sold boolean, tags text[], doc jsonb, day date, at timestamptz)",
         """INSERT INTO items VALUES (1, 'teapot', 5, 0.5, true, '{a,b}', '{"k": [1, 2]}', '2027-01-02', '2027-01-02 10:00+00'),
            (2, 'a "cup", \\ (red)', 5, 2, false, '{}', '[7, 8, 9]', NULL, NULL), (3, '', 4.25, NULL, NULL, NULL, NULL, NULL, NULL), (4, NULL, 6, 1, true, '{c}', '1', NULL, NULL)""")

# Each is the rest of a SELECT, with the texts of its parameters.
WITH_PARAMETERS = {
    "left(name, $1), right(name, $2), repeat(name, $3), chr($4) FROM items ORDER BY id": ("2", "-1", "2", "65"),
    "substr(name, $1), substr(name, $2, $3), substring(name, $4, 2), substring(name FROM 2 FOR $5) FROM items ORDER BY id": ("2", "1", "3", "2", "2"),
    "overlay(name PLACING 'x' FROM $1 FOR $2) FROM items WHERE id = 1": ("2", "2"),
    "lpad(name, $1, $2), rpad(name, $3), split_part(name, $4, $5) FROM items ORDER BY id": ("8", "0", "7", "a", "2"),
    "round(price, $1), trunc(price, $2), round($3, 1), round($4), ceil($5), floor($6), abs($7), sqrt($8) FROM items ORDER BY id":
        ("1", "0", "2.25", "2.5", "1.5", "1.5", "-3", "4"),
    "tags[$1], tags[$2:$3], array_length(tags, $4), (ARRAY[5, 6])[$5] FROM items ORDER BY id": ("2", "1", "1", "1", "2"),
    "doc[$1], doc -> $2, doc ->> $3 FROM items ORDER BY id": ("k", "k", "k"),
    "n FROM generate_series(1, $1) n": ("3",),
    "n FROM generate_series(11, 10 + $1) n": ("3",),
    "generate_series($1, 5, $2)": ("1", "2"),
    "d FROM generate_series('2027-01-01'::timestamp, $1, $2) d": ("2027-01-03", "1 day"),
    "lag(id, $1) OVER w, lead(id, $2, 0) OVER w, nth_value(id, $3) OVER w, ntile($4) OVER w FROM items WINDOW w AS (ORDER BY id) ORDER BY id": ("2", "1", "2", "2"),
    "sum(id) OVER (ORDER BY id ROWS $1 PRECEDING) FROM items ORDER BY id": ("1",),
    "percentile_cont($1) WITHIN GROUP (ORDER BY weight) FROM items": ("0.5",),
    "id FROM items ORDER BY id LIMIT $1 OFFSET $2": ("2", "1"),
    "id FROM items ORDER BY id FETCH FIRST $1 ROWS ONLY": ("2",),
    "id FROM items WHERE $1 ORDER BY id": ("true",),
    "id FROM items WHERE ($1 AND is_sold) OR NOT $2 ORDER BY id": ("true", "true"),
    "CASE WHEN $1 THEN id END, count(*) FILTER (WHERE $2) FROM items GROUP BY id ORDER BY id": ("true", "false"),
    "coalesce(price, $1), nullif(id, $2), greatest(id, $3), CASE WHEN is_sold THEN id ELSE $4 END FROM items ORDER BY id": ("1", "2", "3", "9"),
    "coalesce($1, day), coalesce($2, at), coalesce(doc, $3), coalesce(tags, $4), least($5, weight, id) FROM items ORDER BY id":
        ("2027-03-04", "2027-03-04 05:06+00", "{}", "{z}", "0.75"),
    "id FROM items WHERE price = ANY($1) OR md5(name)::uuid = ANY($2) ORDER BY id": ("{5.001,4.25}", "{D41D8CD9-8F00-B204-E980-0998ECF8427E}"),
    "a.id FROM items a JOIN items b ON b.id = ANY($1) AND a.id = b.id + 1 ORDER BY 1": ("{1,2}",),
    "array_append(ARRAY[id], $1), $2 = ANY(ARRAY[md5(name)::uuid]), array_position(ARRAY[weight], $3), array_remove(ARRAY[day], $4) FROM items ORDER BY id":
        ("7", "D41D8CD9-8F00-B204-E980-0998ECF8427E", "0.5", "2027-01-02"),
    "coalesce($1, price), $2, $1 FROM items ORDER BY id": ("0.123456789012345", "x"),
    "id + $1, weight * $2, id % $3, at + $4, day - $5 FROM items ORDER BY id": ("1", "1.5", "2", "1 day", "2027-01-01"),
    "id FROM items WHERE id = ANY($1) AND name <> ALL($2) AND price BETWEEN $3 AND $4 ORDER BY id": ("{1,3}", "{x}", "1", "9"),
    "id <> ALL($1), day <> ALL($2), lag(id, 1, $3) OVER (ORDER BY id) FROM items ORDER BY id": ("{1,NULL}", "{}", "7"),
    "id FROM items WHERE (price, id) > ($1, $2) ORDER BY id": ("5", "1"),
    "id FROM items WHERE doc @> $1 OR tags && $2 OR at > $3 ORDER BY id": ('{"k": [1]}', "{c}", "2028-01-01"),
    "to_timestamp($1), make_interval(days => $2), date_trunc($3, at) FROM items WHERE id = 1": ("86400", "3", "day"),
    "hashtext($1), hashtextextended($2, $3), set_config('app.x', $4, $5)": ("a", "b", "7", "v", "true"),
    "oid FROM pg_type WHERE oid = ANY($1::oid[]) OR oid = $2::oid ORDER BY 1": ("{16,23}", "25"),
}

NAMES = "FROM (SELECT left('größer als zwölf Zeichen, und noch mehr', n) AS name FROM generate_series(0, 39) n) names ORDER BY length(name)"
WITHOUT_PARAMETERS = (
    f"hashtext(name), hashtextextended(name, 0), hashtextextended(name, -987654321012) {NAMES}",
    f"('x' || md5(name))::bit(64)::bigint, ('x' || substr(md5(name), 1, 8))::bit(32)::int, ('x' || left(md5(name), 3))::bit(20)::bigint {NAMES}",
    "'101'::bit(4)::int, NULL::text::bit(8)::int",
    "'xg'::text::bit(8)::int",
    "i::text, md5(CAST(i AS text)) FROM items i ORDER BY id",
    "id FROM items WHERE items::text LIKE '%teapot%'",
    "b::text FROM items a LEFT JOIN items b ON b.id = a.id + 3 ORDER BY a.id",
    "id FROM items WHERE (price, id) > (SELECT price, id FROM items WHERE id = 1) ORDER BY price, id",
    "id, (price, id) <= (SELECT price, id FROM items ORDER BY price DESC LIMIT 1), (id, weight) = (SELECT 3, 1.0), (id, 1) <> (SELECT 1, 1 WHERE false) FROM items ORDER BY id",
    "id FROM items WHERE (price, id) > (SELECT price, id FROM items)",
    "id FROM items WHERE (price, id) > (SELECT price, id, name FROM items WHERE id = 1)",
    """'{1}'::pg_catalog._int4, '{a}'::"pg_catalog"."_text", '{D41D8CD9-8F00-B204-E980-0998ECF8427E}'::_uuid""",
    "id FROM items WHERE EXISTS (SELECT 1 FROM (SELECT id + 1 AS items FROM items) parts WHERE parts.items = items.id) ORDER BY id",
    "id, (SELECT * FROM (VALUES (2), (3)) v (name) WHERE name = name.id), (SELECT max(b.name) FROM items b WHERE b.id < name.id) FROM items name ORDER BY id",
    "left(name, '2'), right(name, '-1'), round(price, '1'), id + '1', '3' * weight, lag(id, '1') OVER (ORDER BY id) FROM items ORDER BY id",
    "n FROM generate_series('1', 3) n, generate_series(1, '2') m ORDER BY 1",
    "id + '1.5' FROM items",
    """'"public" . "items"'::regclass = ' ITEMS '::regclass, to_regclass('public . items') IS NULL, '{1,2}'::int ARRAY""",
    "pg_sleep(0.01), pg_sleep(-1), 7",
    "id, x FROM items, jsonb_array_elements(doc) x WHERE id = 2 ORDER BY 2",
    "x FROM (SELECT i.*, x FROM items i, jsonb_array_elements_text(doc) x) all_rows WHERE NOT is_sold ORDER BY 1",
    "id, x FROM items i LEFT JOIN LATERAL (SELECT x FROM jsonb_array_elements(doc) x ORDER BY 1 LIMIT 1) first ON true WHERE id IN (2, 3) ORDER BY id",
    "b.id, x FROM items a JOIN items b ON b.id = a.id + 1 JOIN LATERAL jsonb_array_elements(b.doc) x ON a.name = 'teapot' ORDER BY 2",
)


@contextlib.contextmanager
def both_systems():
    with Deployment() as app, app.connect() as ours, app.upstream.connect() as theirs:
        for session in (ours, theirs):
            for statement in ("SET timezone = 'UTC'", *ITEMS):
                session.execute(statement)
        yield ours, theirs


def answer(session, query, parameters=()):
    """The types that the server gives to the parameters, and the rows as texts. After an error, its SQLSTATE."""
    connection = session.pgconn
    result = connection.prepare(b"", query.encode())
    if not result.error_message:
        described = connection.describe_prepared(b"")
        types = [described.param_type(at) for at in range(described.nparams)]
        result = connection.exec_prepared(b"", [each.encode() for each in parameters])
    if result.error_message:
        return result.error_field(psycopg.pq.DiagnosticField.SQLSTATE)
    return types, [[result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples)]


def assert_same_answers(queries):
    with both_systems() as sessions:
        answers = {query: [answer(session, f"SELECT {query}", parameters) for session in sessions] for query, parameters in queries.items()}
    different = [f"{query}\n  Daybook    {ours}\n  PostgreSQL {theirs}" for query, (ours, theirs) in answers.items() if ours != theirs]
    assert not different, "\n".join(different)


def test_parameters_get_the_types_of_postgres():
    assert_same_answers(WITH_PARAMETERS)


def test_hashes_whole_rows_and_lateral_calls_give_the_answers_of_postgres():
    assert_same_answers(dict.fromkeys(WITHOUT_PARAMETERS, ()))


def test_a_write_gives_its_parameters_the_types_of_their_columns():
    exact = "0.123456789012345"
    writes = {
        "INSERT INTO amounts SELECT $1, $2, $3, $4 WHERE NOT EXISTS (SELECT 1 FROM amounts WHERE id = $1) RETURNING *": ("1", exact, "1.25", '{"a":1}'),
        "INSERT INTO amounts (exact, id) SELECT $1, id + 1 FROM amounts RETURNING *": (exact,),
        "UPDATE amounts SET exact = coalesce($1, exact), price = coalesce($2, price), doc = coalesce($3, doc) WHERE id = $4 RETURNING *": (exact + "6", "2.5", "[1]", "1"),
    }
    with both_systems() as sessions:
        for session in sessions:
            session.execute("CREATE TABLE amounts (id int PRIMARY KEY, exact numeric, price numeric(8, 2), doc jsonb)")
        for write, parameters in writes.items():
            ours, theirs = (answer(session, write, parameters) for session in sessions)
            assert ours == theirs, (write, ours, theirs)


def test_a_violation_names_its_table_and_its_constraint_or_column():
    def names(session, values):
        try:
            session.execute(f"INSERT INTO shop.seats VALUES {values}")
        except psycopg.IntegrityError as error:
            return error.diag.schema_name, error.diag.table_name, error.diag.constraint_name, error.diag.column_name
        raise AssertionError(f"{values} was accepted")

    with both_systems() as sessions:
        for session in sessions:
            session.execute("CREATE SCHEMA shop")
            session.execute("CREATE TABLE shop.seats (id int PRIMARY KEY, code text UNIQUE, price int NOT NULL CHECK (price > 0))")
            session.execute("INSERT INTO shop.seats VALUES (1, 'a', 1)")
        for values in ("(1, 'b', 1)", "(2, 'a', 1)", "(2, 'b', NULL)", "(2, 'b', 0)"):
            ours, theirs = (names(session, values) for session in sessions)
            assert ours == theirs, (ours, theirs)


def test_deallocate_closes_a_statement_that_the_driver_has_prepared():
    with Deployment() as app, app.connect() as session:
        connection = session.pgconn
        for run in (connection.exec_, lambda text: connection.exec_params(text, [])):
            assert not connection.prepare(b"own", b"SELECT 1").error_message
            assert run(b"DEALLOCATE own").command_status == b"DEALLOCATE"
            assert b"does not exist" in connection.exec_prepared(b"own", []).error_message


def test_explain_takes_parameters():
    with Deployment() as app, app.connect() as session:
        app.sql(*ITEMS)
        for id in (1, "1"):
            plan = session.execute("EXPLAIN ANALYZE SELECT name FROM items WHERE id >= %s AND left(name, %s) = 'te'", [id, "2"]).fetchall()
            assert any(line.startswith("1 rows in") for (line,) in plan)


def test_a_sleeping_session_keeps_its_lock_and_can_be_cancelled():
    with Deployment() as app, app.connect() as leader, concurrent.futures.ThreadPoolExecutor() as pool:
        leader.execute("SELECT pg_advisory_lock(hashtext('leader'))")
        began = time.monotonic()
        leader.execute("SELECT pg_sleep(0.2)")
        assert time.monotonic() - began >= 0.2

        sleeping = pool.submit(leader.execute, "SELECT pg_sleep(3600)")
        wait_until("the sleep", lambda: app.sql("SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query = 'SELECT pg_sleep(3600)'"))
        leader.cancel_safe()
        assert sleeping.exception().sqlstate == "57014"
        assert app.sql("SELECT pg_try_advisory_lock(hashtext('leader'))") == [(False,)]
        assert app.refusal("SET statement_timeout = 50", "SELECT pg_sleep(3600)").sqlstate == "57014"


@long_tier
def test_clients_share_a_connection_through_pgbouncer():
    program = "/usr/sbin/pgbouncer"
    install.need_program(program, "pgbouncer")
    for mode in ("session", "transaction"):
        with Deployment() as app, tempfile.NamedTemporaryFile("w", delete_on_close=False) as settings:
            port = free_port()
            host, target = app.addresses["sql"].split(":")
            settings.write(f"[databases]\ndaybook = host={host} port={target} user={ADMINISTRATOR} password={PASSWORD}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
                           f"listen_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = {mode}\ndefault_pool_size = 1\n")
            settings.close()
            # PgBouncer refuses to run as root.
            pooler = start([program, *(["--user=nobody"] if os.geteuid() == 0 else []), settings.name])
            app.sql(*ITEMS)

            def add_item(id, zone):
                with psycopg.connect(f"postgresql://app@127.0.0.1:{port}/daybook", prepare_threshold=None) as client:
                    client.execute(f"SET timezone = '{zone}'")
                    client.execute("INSERT INTO items (id, at) VALUES (%s, '2027-01-09 12:00')", [id])

            wait_until("the pooler", lambda: is_listening(port))
            add_item(5, "Asia/Tokyo")
            add_item(6, "UTC")
            app.expect("SELECT id, extract(hour FROM at)::int FROM items WHERE id > 4", [(5, 3), (6, 12)])
            end(pooler)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


MESSAGES = ("CREATE TABLE messages (id int PRIMARY KEY, kind text, body text)",
            "CREATE FUNCTION parts(body text) RETURNS TABLE (part text) LANGUAGE javascript AS $$ return JSON.parse(body).map((part) => ({part})) $$",
            """INSERT INTO messages VALUES (1, 'order', '["tea"]')""")
ORDERED = "SELECT part FROM messages, parts(body) WHERE kind = 'order'"
REMARK = "INSERT INTO messages VALUES (2, 'remark', 'ring twice')"


def test_a_function_in_a_view_gets_only_the_rows_that_pass_the_conditions():
    with Deployment() as app:
        app.sql(*MESSAGES, REMARK, f"CREATE MATERIALIZED VIEW ordered AS {ORDERED}", "CREATE VIEW all_parts AS SELECT kind, part FROM messages, parts(body)")
        for query in (ORDERED, "SELECT * FROM ordered", "SELECT part FROM all_parts WHERE kind = 'order'"):
            app.expect(query, [("tea",)])

        app.sql("""UPDATE messages SET kind = CASE id WHEN 1 THEN 'remark' ELSE 'order' END, body = CASE id WHEN 1 THEN 'thanks' ELSE '["cake"]' END""")
        app.restart()
        app.expect("SELECT * FROM ordered", [("cake",)])


def test_a_view_with_a_lateral_call_keeps_its_plan_and_its_state_after_the_upgrade():
    with Deployment(settings={"cluster.rules_max": 7}) as app:
        app.sql(MESSAGES[1])
        app.run("topic", "create", "notes", "--partitions=1")
        app.sql("CREATE TABLE notes (kind text FROM KEY, body text) FROM TOPIC notes")
        query = "SELECT part, count(*) FROM notes, parts(body) WHERE kind = 'order' GROUP BY part"
        order = """INSERT INTO notes VALUES ('order', '["tea"]')"""
        app.sql(order, f"CREATE MATERIALIZED VIEW earlier AS {query}")
        app.expect("SELECT * FROM earlier", [("tea", 1)])
        app.run("topic", "trim", "notes", "--all")

        del app.settings["cluster.rules_max"]
        app.restart()
        app.sql(f"CREATE OR REPLACE MATERIALIZED VIEW earlier AS {query}", order)
        app.expect("SELECT * FROM earlier", [("tea", 2)])
