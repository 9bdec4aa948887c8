"""Enums, ranges, hstore, network addresses, vectors and char(n) must give PostgreSQL's answers, or be refused."""

import datetime
import decimal
import ipaddress
import math

import psycopg
from databases import VectorDatabase
from deployment import Deployment
from harness import long_tier
from psycopg.types.range import DateRange, Int4Range, NumericRange, TimestamptzRange

TABLE = """
CREATE EXTENSION hstore; CREATE TYPE state AS ENUM ('open', 'paid', 'closed');
CREATE TABLE t (id int PRIMARY KEY, state state, states state[], code char(4), ints int4range, bigs int8range, amounts numrange, days daterange,
    shift tsrange, period tstzrange, tags hstore, ip inet, net cidr, ips inet[], mac macaddr, words tsvector, bits bit(3), area box, price money);
INSERT INTO t VALUES
    (1, 'paid', '{closed,open}', 'en', '[1,5]', '[5000000000,)', '[1.0,2.50)', '[2026-01-01,2026-01-31]', '[2026-01-01 08:00,2026-01-01 16:00)',
        '[2026-01-01,)', 'plan=>gold, "a b"=>"x\\"y"', '10.0.0.9', '10.0.0.0/8', '{10.0.0.9,::1}', '08:00:2b:01:02:03', 'a b', '101', '(0,0),(1,4)', 5),
    (2, 'open', '{}', 'de', '[6,9)', '(,7]', '[1.00,2.5)', '(2025-12-24,infinity]', '(2026-01-01 16:00,2026-01-02 00:00:00.5]',
        '[2026-01-01,2026-02-01)', 'plan=>free, trial=>NULL', '9.255.0.1/16', '9.255.0.1/32', '{}', '00:00:00:00:00:ff', 'c', '010', '(0,0),(2,2)', 7),
    (3, 'closed', '{paid}', 'en ', 'empty', '[-3,3)', '(-0.5,10]', 'empty', '[-infinity,2026-01-01)', '(2000-01-01,2999-01-01]', '', '::1.2.3.4',
        '2001:db8::/32', '{9.0.0.0/8}', 'ff:00:00:00:00:00', '', '000', NULL, NULL),
    (4, 'paid', NULL, NULL, '(,)', 'empty', '(,-10)', '[0044-03-15 BC,2026-01-01)', 'empty', '[2990-01-01,)', 'trial=>yes', '10.0.0.9/8', '10.1.0.0/16',
        NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO t (id) VALUES (5)
"""
CHANGES = """UPDATE t SET state = 'closed', ints = '[2,3)', tags = 'plan=>gold', ip = '8.8.8.8', period = 'empty' WHERE id = 2; DELETE FROM t WHERE id = 3;
    INSERT INTO t (id, state, ints, period, ip) VALUES (6, 'open', '[0,100)', '[2020-01-01,2990-01-01)', '::ffff:1.2.3.4')"""

RANGE_TESTS = ["@>", "<@", "&&", "<<", ">>", "&<", "&>", "-|-", "=", "<", "*"]
RANGES = {"ints": "'(0,5]'", "bigs": "'[3,5000000000)'", "amounts": "'[1,2.500)'", "days": "'[2026-02-01,)'", "shift": "'[2026-01-01 16:00,)'",
          "period": "'[2026-01-01 00:00+00, 2026-02-01 01:00+01)'"}
# Each text is a select list over `t`.
VALUES = [
    "state = 'paid'::state, state > CAST('open'::text AS \"public\".\"state\"), state BETWEEN 'paid' AND 'closed', greatest(state, 'paid'), least(state, NULL)",
    "state = ANY (ARRAY['open'::state, 'paid'::state]), state = ANY ('{open,closed}'::state[]), states @> ARRAY['open']::state[], states[1] > state",
    "state::text < 'p', state || '!', concat(state, 1), (CASE WHEN id > 2 THEN 'open' ELSE 'closed' END)::state < state, to_json(state)",
    "rank() OVER (ORDER BY state), max(state) OVER (ORDER BY id), rank() OVER (ORDER BY ip), rank() OVER (ORDER BY net), rank() OVER (ORDER BY mac)",
    "code = 'en '::bpchar, code IN ('en'::bpchar, 'x'::bpchar), code::bpchar, nullif(code, 'en'), greatest(code, 'dz') || '.', ARRAY[code]::text",
    "code = 'en '::varchar, code <> 'en '::text, code IN ('de  '::varchar, 'x'::varchar), code BETWEEN 'en '::varchar AND 'f'::varchar, code::text = 'en '::varchar",
    "ints @> 5, 6 <@ ints, bigs @> id::bigint, amounts @> 2.5, days @> date '2026-01-31', shift @> timestamp '2026-01-01 16:00', period @> timestamptz '2026-01-15'",
    "int4range(id, 4 + id, '(]'), int8range(NULL, id), numrange(0.50, id), daterange('2026-01-01', upper(shift)::date + 1, '[]'), '(1,2)'::int4range",
    "tstzrange('2026-01-10', NULL) && period, upper(ints) - lower(ints), upper(amounts) * 2, upper(period) - lower(period), upper(coalesce(ints, '[7,7]'))",
    "coalesce(period, 'empty') @> timestamptz '2026-01-15', ints IN ('[1,6)', '(5,8]'), nullif(amounts, '[1,2.5)'), upper('a' || id), lower(state::text)",
    "tags -> 'plan', tags -> 'a b', tags['trial'], tags -> ARRAY['trial', 'plan'], tags ? 'trial', tags ?| ARRAY['x', 'plan'], tags ?& '{plan,trial}'",
    "tags @> 'plan=>gold', tags <@ 'trial => yes, x => 1', tags @> hstore('trial', NULL), exist(tags, 'trial'), defined(tags, 'trial'), akeys(tags), avals(tags)",
    "coalesce(tags, 'plan=>none') -> 'plan', tags = 'trial=>NULL,plan=>free', tags::jsonb, hstore_to_json(tags), to_jsonb(tags), json_build_object('t', tags)",
    "ip < '10.0.0.10', ip = '10.0.0.9/32', ip = net, ip << '10/8'::cidr, ip <<= net, net >> ip, net >>= inet '10.1.2.3', ip && '9.255.7.7', ip::cidr, net::inet",
    "ip::text, ip || '.', concat(ip), ips::text, host(ip), family(ip), masklen(ip), network(ip), set_masklen(ip, 4), set_masklen(net, 4), greatest(ip, '9.255.9.9')",
    "'10.0.0.9/32' = ANY (ips), ip = ANY (ips), ip IN ('::0.1.2.3', '0:0::102:304'), mac = '0800.2B01.0203', bits = '101', words::text, price::numeric",
    *(f"lower({name}), upper({name}), isempty({name}), lower_inc({name}), upper_inc({name}), lower_inf({name}), upper_inf({name}), "
      f"rank() OVER (ORDER BY {name}), " + ", ".join(f"{name} {test} {constant}" for test in RANGE_TESTS) for name, constant in RANGES.items()),
]
QUERIES = [
    "SELECT state, count(*) AS n, min(ip) AS first, max(ip) AS last FROM t GROUP BY state",
    "SELECT min(state) AS first, max(state) AS last, count(DISTINCT amounts) AS amounts, count(DISTINCT tags) AS tags FROM t",
    "SELECT array_agg(DISTINCT state) AS states, jsonb_agg(DISTINCT state ORDER BY state DESC) AS back, array_agg(DISTINCT ip) AS ips, array_agg(DISTINCT code) AS codes FROM t",
    "SELECT id FROM t WHERE id = 1 AND (CASE WHEN id = 1 THEN '10.0.0.9' ELSE 'unknown' END)::inet = ip",
    "SELECT id FROM t ORDER BY state DESC, id LIMIT 3",
    "SELECT id FROM t ORDER BY ip, id LIMIT 2",
    "SELECT id FROM t WHERE period @> now()",
    "SELECT id FROM t WHERE NOT current_date <@ days OR upper(period) < now()",
    "SELECT a.id AS a, b.id AS b FROM t a JOIN t b ON a.ints && b.ints AND a.state <= b.state",
    "SELECT a.id AS a, b.id AS b FROM t a JOIN t b ON a.ip <<= b.net",
    "SELECT tags -> 'plan' AS plan, count(*) AS n FROM t GROUP BY 1",
    "SELECT ints FROM t UNION SELECT '[1,5]'",
    "SELECT id FROM t WHERE '[1,5]' IN (SELECT ints FROM t)",
    "SELECT key, count(*) AS n FROM t, unnest(akeys(tags)) AS key GROUP BY key",
    "SELECT row_to_json(r)::jsonb AS document FROM (SELECT id, state, tags, ip FROM t) r",
]
WITH_PARAMETERS = [
    ("state = %s::state, state > %s, state = ANY (%s::state[])", ["paid", "open", "{open,closed}"]),
    ("ints @> %s::int, ints && %s, ints = %s, bigs && int8range(%s, %s), upper(ints) > %s", [5, "[5,6]", "[1,5]", 0, 4, 6]),
    ("period @> %s::timestamptz, period && %s::tstzrange, lower(period) < %s", ["2026-01-15", "(,2026-01-01]", "2026-01-01 00:30"]),
    ("tags -> %s::text, tags ? %s, tags @> %s, tags ?| %s", ["plan", "trial", "plan=>gold", "{x,trial}"]),
    ("ip = %s, ip << %s, ip > %s::inet, ip = ANY (%s), code = %s", ["10.0.0.9/32", "10.0.0.0/7", "9.255.0.2", "{10.0.0.9/32}", "en "]),
    ("code = %s::varchar, code::char(6) = %s::varchar, code = %s::text", ["en  ", "en ", "en  "]),
    ("(SELECT count(*) FROM t WHERE %(state)s = '' OR state = %(state)s::state)", {"state": ""}),
    # In the binary format.
    ("ip = %b, ip << %b, ip > %b", [ipaddress.ip_address("10.0.0.9"), ipaddress.ip_network("10.0.0.0/7"), ipaddress.ip_address("::1")]),
    ("ints = %b, ints @> %b, amounts && %b, days && %b, period <@ %b", [
        Int4Range(1, 5, "[]"), Int4Range(empty=True), NumericRange(decimal.Decimal("2.5"), None), DateRange(None, datetime.date(2026, 1, 1)),
        TimestamptzRange(datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC), None)]),
]
# PostgreSQL refuses these too, or gives them a meaning that Daybook does not have.
REFUSED = """upper(state); length(ip); state LIKE 'p%'; ip::text LIKE state; state ~ 'a'; string_agg(state, ',') OVER (); state::int; 'nope'::state; state > 'nope';
    state::jsonb; ints + ints; ints = days; ints = code; ints @> now(); '[3,1]'::int4range; tags || 'a=>b'; tags || tags; tags - 'plan'::text; tags ->> 'plan';
    tags < tags; coalesce(tags, '') ->> 'plan'; ip + 1; ip = 'localhost'; '10.0.0.1/8'::cidr; upper(words); words < words;
    bits::int; bits & bits; area = area; lower(price); id <=> id; state::text <=> 'a'; ip::uuid; to_json(ARRAY[tags])"""


def printed(session, query, parameters=None):
    """The sorted rows as the server has printed them, or the error."""
    try:
        result = session.execute(query, parameters).pgresult
    except psycopg.Error as error:
        return error
    return sorted(([result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples)), key=repr)


def expect_same(app, cases, setting="UTC"):
    """Each case has a query for Daybook, one for PostgreSQL, and parameters. `setting` is the time zone."""
    differences = []
    with app.connect() as here, app.upstream.connect() as there:
        for session in (here, there):
            session.execute(f"SET TIME ZONE '{setting}'")
        for own_query, query, parameters in cases:
            actual, expected = printed(here, own_query, parameters), printed(there, query, parameters)
            if actual != expected:
                differences.append(f"{query}\n  Daybook:    {actual}\n  PostgreSQL: {expected}")
    assert not differences, "\n".join(differences)


def as_queries(queries):
    return [(query, query, None) for query in queries]


def create_views(app, queries):
    """Returns the cases that compare each view with its query."""
    cases = []
    for number, query in enumerate(queries):
        with app.upstream.connect() as session:
            names = ", ".join(f"c{column}" for column in range(len(session.execute(query).description)))
        app.sql(f"CREATE MATERIALIZED VIEW v{number} ({names}) AS {query}")
        cases.append((f"SELECT * FROM v{number}", query, None))
    return cases


def test_captured_types_have_their_own_operations():
    queries = [f"SELECT id, {values} FROM t" for values in VALUES] + QUERIES
    with Deployment() as app:
        app.upstream.sql(TABLE)
        app.capture()
        with_parameters = [(f"SELECT id, {values} FROM t",) * 2 + (given,) for values, given in WITH_PARAMETERS]
        expect_same(app, as_queries(queries) + with_parameters)
        in_zone = "SELECT id, lower(period), upper(period)::date, period @> '[2026-01-01 00:30,2026-01-02)', period = '[2026-01-01 01:00,)' FROM t"
        expect_same(app, as_queries([in_zone]), "Europe/Berlin")

        with app.connect() as session:
            answers = {value: printed(session, f"SELECT {value} FROM t") for value in REFUSED.split(";")}
        wrong = {value: answer for value, answer in answers.items()
                 if not isinstance(answer, psycopg.Error) or answer.sqlstate == "XX000" or "daybook_" in str(answer)}
        assert not wrong, wrong

        views = create_views(app, queries)
        expect_same(app, views)
        app.migrate(CHANGES)
        expect_same(app, views)


def state_ids(app):
    """A view's journal begins with the id of its state, which a rebuild changes."""
    journals = (app.directory / "data/shard-0/views").glob("v*/journal")
    return {journal.parent.name.split("-")[0]: journal.read_bytes()[:8] for journal in journals}


def test_a_new_label_rebuilds_no_view():
    queries = [
        "SELECT state, count(*) FROM orders GROUP BY state",
        "SELECT min(state), max(state) FROM orders",
        "SELECT id FROM orders WHERE state > 'open'",
        "SELECT id FROM orders ORDER BY state, id LIMIT 2",
    ]
    ranked = "SELECT {0}, rank() OVER (ORDER BY {0}) FROM {1}"
    of_groups = ranked.format("state", "(SELECT DISTINCT state FROM orders) s")
    with Deployment() as app:
        app.upstream.sql(
            "CREATE TYPE state AS ENUM ('open', 'paid', 'closed'); CREATE TABLE orders (id int PRIMARY KEY, state state)",
            "CREATE SCHEMA other; CREATE TYPE other.state AS ENUM ('paid', 'open'); CREATE TABLE other.orders (id int PRIMARY KEY, state other.state)",
            "INSERT INTO orders VALUES (1, 'paid'), (2, 'open'), (3, 'closed'); INSERT INTO other.orders VALUES (1, 'paid'), (2, 'open')",
        )
        # No heartbeat tells the source about a label during this test.
        app.capture(heartbeat_interval_ms=600_000)
        cases = create_views(app, [*queries, "SELECT state FROM other.orders"])
        app.sql(f"CREATE MATERIALIZED VIEW v_of_view (state, place) AS {ranked.format('c0', 'v0')}")
        cases += [("SELECT * FROM v_of_view", of_groups, None), (ranked.format("c0", "v0"), of_groups, None)]
        cases += [("SELECT min(c0) FROM v4 WHERE c0 >= 'paid'::other.state", "SELECT min(state) FROM other.orders", None)]
        cases += as_queries(["SELECT id FROM orders WHERE state = 'paid'::state"])
        expect_same(app, cases)
        before = state_ids(app)
        assert len(before) == 6, before

        app.upstream.sql("ALTER TYPE state ADD VALUE 'draft' BEFORE 'open'", "ALTER TYPE state ADD VALUE 'sent' AFTER 'paid'")
        app.upstream.sql("INSERT INTO orders VALUES (4, 'draft'), (5, 'sent')")
        app.wait_for_rows("SELECT * FROM v1", [("draft", "closed")])
        app.wait()
        expect_same(app, cases)

        app.restart()
        app.migrate("ALTER TYPE state ADD VALUE 'packed' BEFORE 'sent'", "UPDATE orders SET state = 'packed' WHERE id IN (3, 4)")
        expect_same(app, cases)
        assert state_ids(app) == before
        assert "view stalled" not in app.log.read_text()

        app.migrate("ALTER TYPE state RENAME VALUE 'sent' TO 'shipped'")
        expect_same(app, cases)

        # Prisma changes an enum in this way.
        app.migrate("""CREATE TYPE next AS ENUM ('shipped', 'packed', 'open', 'closed', 'paid', 'draft');
            ALTER TABLE orders ALTER state TYPE next USING state::text::next; DROP TYPE state; ALTER TYPE next RENAME TO state""")
        expect_same(app, cases)
        assert state_ids(app)["v1"] != before["v1"], "another order needs another state"


def test_an_own_table_has_char_columns():
    statements = [
        "CREATE TABLE codes (code char(3) PRIMARY KEY, flag character DEFAULT '', n int)",
        "INSERT INTO codes (code, n) VALUES ('a', 1), ('bé', 2), ('xyz   ', 3)",
        "INSERT INTO codes VALUES ('a ', 'y', 4) ON CONFLICT (code) DO UPDATE SET flag = excluded.flag",
        "UPDATE codes SET n = n + 10 WHERE code = 'bé'",
        "UPDATE codes SET n = 0 WHERE code = 'too long'",
        "DELETE FROM codes WHERE code = 'xyz  '",
        "ALTER TABLE codes ADD region char(2) DEFAULT 'e'",
    ]
    queries = [
        "SELECT code, flag, n, region, code || '.', length(code), code = 'a', code > 'a ' FROM codes",
        "SELECT n FROM codes WHERE code = 'a'",
        "SELECT flag, max(code) FROM codes GROUP BY flag",
    ]
    catalog = [
        "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'codes'::regclass AND attnum > 0",
        "SELECT data_type, character_maximum_length FROM information_schema.columns WHERE table_name = 'codes'",
    ]
    with Deployment() as app:
        app.sql(*statements)
        app.upstream.sql(*statements)
        expect_same(app, as_queries(queries + catalog) + create_views(app, queries))
        assert app.refusal("INSERT INTO codes VALUES ('abcd')").sqlstate == "22001"
        assert app.refusal("INSERT INTO codes VALUES ('a  ')").sqlstate == "23505"
        assert "padding" in str(app.refusal("CREATE TABLE other (code char(2))", "ALTER TABLE other ALTER code TYPE char(5)"))


@long_tier
def test_a_search_uses_the_stems_of_the_captured_database():
    texts = {
        "english": "added university lateral emergency organic past vying", "dutch": "lichamelijke kinderen gewerkt",
        "french": "l'amour jalouses bijoux héroïsme taïwanaise", "italian": "divano ragazzi", "spanish": "organizacion canciones", "swedish": "möjligheten förlöst",
        "norwegian": "bilers mulighetene", "danish": "bilerne 1000", "finnish": "talossa kirjoja renée", "hungarian": "házakban", "portuguese": "nações",
        "russian": "ёлками книгами", "turkish": "kitapları adın ları",
    }
    queries = ["SELECT language, to_tsvector(language::regconfig, body), words, words @@ plainto_tsquery(language::regconfig, body) FROM texts"]
    with Deployment(VectorDatabase) as app:
        app.upstream.sql("CREATE TABLE texts (language text PRIMARY KEY, body text, words tsvector)")
        with app.upstream.connect() as session:
            session.cursor().executemany("INSERT INTO texts VALUES (%s, %s)", texts.items())
            session.execute("UPDATE texts SET words = to_tsvector(language::regconfig, body)")
        app.capture()
        expect_same(app, as_queries(queries) + create_views(app, queries))
        app.sql("CREATE TABLE own (id int PRIMARY KEY, words tsvector)", "INSERT INTO own SELECT 1, to_tsvector(body) FROM texts WHERE language = 'english'")
        app.expect("SELECT id FROM own, texts WHERE own.words @@ to_tsquery('added') AND language = 'english'", [(1,)])
        assert "another release" in str(app.refusal("INSERT INTO own SELECT 2, words FROM texts LIMIT 1"))
        assert "cannot combine" in str(app.refusal("SELECT own.words || texts.words FROM own, texts"))
        assert "German stems" in str(app.refusal("SELECT words @@ plainto_tsquery('german', body) FROM texts"))


@long_tier
def test_the_distances_of_vectors_are_those_of_pgvector():
    distances = "v <-> '[1,2,3]', v <=> '[1,2,3]', v <#> '[1,2,3]'::vector(3), v <+> ARRAY[1, 2, 3]::vector, l2_distance(v, v), inner_product(v, v)"
    queries = [
        f"SELECT id, {distances}, 1 - (coalesce(v, '[1,0,0]') <=> '[0,1,0]'), v <=> '[1,2,3]' < 0.5, vector_dims(v), vector_norm(v) FROM items",
        "SELECT id, v, v = '[1.0, 2, 3e0]', rank() OVER (ORDER BY v), ' [1.50, 1e-7,100000000]'::vector FROM items",
        "SELECT id FROM items ORDER BY v <=> '[3,1,2]', id LIMIT 3",
    ]
    with Deployment(VectorDatabase) as app:
        app.upstream.sql(
            "CREATE EXTENSION vector; CREATE TABLE items (id int PRIMARY KEY, v vector(3)); CREATE TABLE texts (id int PRIMARY KEY, v vector(384))",
            "INSERT INTO items VALUES (1, '[1,2,3]'), (2, '[-4,0.5,8]'), (3, '[0,0,0]'), (4, NULL), (5, '[3,1,1]')",
            "INSERT INTO texts SELECT id, array_agg(sin(id * n))::vector FROM generate_series(1, 20) id, generate_series(1, 384) n GROUP BY id",
        )
        app.capture()
        nearest = "SELECT id FROM items ORDER BY v <-> %s, id LIMIT 2"
        cases = [*as_queries(queries), *create_views(app, queries), (nearest, nearest, ["[3,1,0]"])]
        expect_same(app, cases)
        app.migrate("UPDATE items SET v = '[3,1,2]' WHERE id = 2; DELETE FROM items WHERE id = 5")
        expect_same(app, cases)
        assert "different vector dimensions 3 and 2" in str(app.refusal("SELECT v <-> '[1,2]' FROM items"))

        # pgvector adds the terms of a long vector in another order.
        pairs = "SELECT a.v <-> b.v, a.v <=> b.v FROM texts a, texts b ORDER BY a.id, b.id"
        for actual, expected in zip(app.sql(pairs), app.upstream.sql(pairs), strict=True):
            assert all(math.isclose(one, other, rel_tol=1e-5, abs_tol=1e-6) for one, other in zip(actual, expected, strict=True)), (actual, expected)
