"""Captured text sorts as in its database. PostgreSQL, with a real locale of glibc or ICU, has the expected results."""

import random

from databases import PostgresDatabase, run_all
from deployment import Deployment, expect_rows
from harness import long_tier
from harness.postgres import SWEDISH

SCHEMA = """
    CREATE EXTENSION citext; CREATE TYPE stage AS ENUM ('in_progress', 'inactive', 'Open');
    CREATE TABLE people (id int PRIMARY KEY, team int, name text, code varchar(20) COLLATE "C", mail citext, initials char(4), tags text[],
                         profile jsonb, stage stage);
    CREATE TABLE cities (name text PRIMARY KEY);
    CREATE TABLE visits (id int PRIMARY KEY, day date);
    INSERT INTO visits SELECT id, date '2024-01-01' + 40 * id FROM generate_series(1, 8) AS id;
    INSERT INTO people SELECT id, id % 3, name, name, name || id, left(name, 3), ARRAY[name, 'Zoo', 'ant'], jsonb_build_object('city', name),
                              (enum_range(NULL::stage))[id % 3 + 1]
        FROM unnest(ARRAY['adams', 'Baker', 'de Vries', 'Dean', 'Évrard', 'Miller', 'miller', 'Young', '_zed', 'O''Neil', 'Olsen', '', NULL, 'Baker', '10', '9'])
        WITH ORDINALITY AS names(name, id);
    INSERT INTO cities VALUES ('aachen'), ('Bern'), ('Évry'), ('oslo'), ('Zug')"""
# A text that is computed from no other text, in a table without any.
SIZE = "CASE id % 3 WHEN 0 THEN 'large' WHEN 1 THEN 'Medium' ELSE '_small' END"
# Each result is in a defined order.
QUERIES = [
    "SELECT name FROM people ORDER BY name LIMIT 5",
    "SELECT id FROM people ORDER BY name DESC NULLS LAST, id OFFSET 2",
    "SELECT code FROM people ORDER BY code",
    "SELECT id FROM people ORDER BY name COLLATE \"C\", id",
    "SELECT id FROM people ORDER BY code COLLATE \"en-x-icu\", id",
    "SELECT id FROM people ORDER BY mail",
    "SELECT id FROM people ORDER BY initials, id",
    "SELECT id FROM people ORDER BY tags, id",
    "SELECT id FROM people ORDER BY (name, id)",
    "SELECT id FROM people ORDER BY profile ->> 'city', id",
    "SELECT id FROM people ORDER BY profile ->> 'city' COLLATE \"C\", id",
    "SELECT id FROM people ORDER BY to_jsonb(people) ->> 'code', id",
    "SELECT id FROM people ORDER BY jsonb_build_object('name', name, 'code', code) ->> 'name', id",
    "SELECT id FROM people ORDER BY stage::text, id",
    "SELECT id FROM people ORDER BY stage, id",
    "SELECT id FROM people ORDER BY name || code, id",
    "SELECT id FROM people ORDER BY CASE WHEN code > 'N' THEN name ELSE 'Other' END, id",
    "SELECT coalesce(nullif(trim(name), ''), 'none') AS shown, count(*) FROM people GROUP BY 1 ORDER BY 1",
    "SELECT name, count(*) FROM people GROUP BY ROLLUP (name) ORDER BY name, 2",
    "SELECT DISTINCT name FROM people ORDER BY name",
    "SELECT DISTINCT ON (name) name, id FROM people ORDER BY name, id DESC",
    "SELECT name FROM people UNION SELECT 'carl' UNION SELECT name FROM cities ORDER BY 1",
    "SELECT tag FROM people, unnest(tags) AS tag WHERE id < 4 ORDER BY tag",
    "SELECT id FROM people WHERE name < ANY (ARRAY['b', 'D']) OR name > ALL ('{n,P}'::text[]) ORDER BY id",
    "SELECT id FROM people WHERE name > ALL (SELECT name FROM cities WHERE name < 'p') ORDER BY id",
    "SELECT (SELECT min(name) FROM cities WHERE cities.name > people.name) AS next FROM people ORDER BY next",
    "SELECT id, city FROM people, LATERAL (SELECT name AS city FROM cities WHERE name <= people.name ORDER BY 1 DESC LIMIT 1) AS last ORDER BY id",
    "WITH RECURSIVE path(name, step) AS (SELECT name || '', 0 FROM cities UNION ALL SELECT name || 'x', step + 1 FROM path WHERE name < 'c' AND step < 2)"
    " SELECT name FROM path ORDER BY name",
    "WITH RECURSIVE path(name, step) AS (SELECT name, 0 FROM cities UNION ALL SELECT name || 'x', step + 1 FROM path WHERE step < 1) SELECT name FROM path ORDER BY 1",
    f"SELECT {SIZE} AS size, count(*) FROM visits GROUP BY 1 ORDER BY 1",
    f"SELECT id FROM visits ORDER BY {SIZE} COLLATE \"C\", id",
    f"SELECT id FROM visits WHERE {SIZE} > ALL (SELECT to_char(day, 'Mon') FROM visits WHERE id = 5) ORDER BY id",
    "SELECT id FROM visits ORDER BY to_char(day, CASE WHEN id < 5 THEN 'month' ELSE 'Month' END), id",
    f"SELECT size FROM generate_series(1, 3) AS id LEFT JOIN visits USING (id), LATERAL (SELECT {SIZE} AS size) AS s ORDER BY 1",
    "SELECT ARRAY(SELECT name FROM cities ORDER BY name), 'a' < 'B' COLLATE \"en-x-icu\", 'a' < 'B' COLLATE \"C\"",
]
# These must hold both as queries and as materialized views. Their rows have no order.
VIEWS = [
    "SELECT id, name FROM people ORDER BY name, id LIMIT 4",
    "SELECT id FROM people WHERE name BETWEEN 'b' AND 'N' OR (name, id) > ('oa', 3) OR mail < 'B'",
    "SELECT team, min(name) AS low, max(upper(name)) AS high, max(code) AS code, max(mail)::text AS mail FROM people GROUP BY team HAVING max(name) > 'b'",
    "SELECT id, greatest(name, 'e') AS high, least(name, profile ->> 'city', 'M') AS low FROM people",
    "SELECT id, rank() OVER (ORDER BY name) AS place, max(name) OVER (PARTITION BY team) AS high, lag(id) OVER (ORDER BY name, id) AS before FROM people",
    "SELECT DISTINCT ON (team) team, name FROM people ORDER BY team, name",
    "SELECT DISTINCT ON (name) name, id FROM people ORDER BY name, id LIMIT 4",
    "SELECT string_agg(name, ',' ORDER BY name) AS every, string_agg(DISTINCT name, ',') AS once, array_agg(DISTINCT name ORDER BY name DESC) AS back,"
    " percentile_disc(0.3) WITHIN GROUP (ORDER BY name) AS third FROM people",
    "SELECT people.id, cities.name FROM people JOIN cities ON people.name > cities.name AND team = 0",
    f"SELECT id, day, {SIZE} AS size FROM visits WHERE {SIZE} > 'l' ORDER BY size, id LIMIT 6",
    f"SELECT min({SIZE}) AS low, max({SIZE}) AS high FROM visits",
]


class IcuDatabase(PostgresDatabase):
    def __init__(self, name):
        super().__init__(name, "TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'")


def test_queries_and_views_sort_as_the_database():
    with Deployment() as app:
        app.upstream.sql(SCHEMA)
        assert app.upstream.sql("SELECT 'de Vries' > 'Dean'") == [(True,)], "the database must ignore punctuation, as glibc does"
        app.capture()
        expect_same_order(app, *QUERIES)
        with app.connect() as ours, app.upstream.connect() as theirs:
            page = "SELECT id FROM people WHERE name > %s AND code > %s COLLATE \"C\" ORDER BY name, id LIMIT 3"
            assert ours.execute(page, ["c", "A"]).fetchall() == theirs.execute(page, ["c", "A"]).fetchall()

        app.sql(*(f"CREATE MATERIALIZED VIEW view_{number} AS {query}" for number, query in enumerate(VIEWS)))
        app.migrate("DELETE FROM people WHERE name IN ('adams', '_zed'); UPDATE people SET name = 'ábel' WHERE id = 8")
        for number, query in enumerate(VIEWS):
            expected = app.upstream.sql(query)
            app.expect(query, expected)
            app.expect(f"SELECT * FROM view_{number}", expected)

        # The columns of a view keep their collations.
        for order in ["high", "low", "code"]:
            assert app.sql(f"SELECT team FROM view_2 ORDER BY {order}") == app.upstream.sql(f"SELECT team FROM ({VIEWS[2]}) AS v ORDER BY {order}")
        assert app.sql("SELECT high FROM view_3 ORDER BY 1") == app.upstream.sql(f"SELECT high FROM ({VIEWS[3]}) AS v ORDER BY 1")

        # A view also keeps the default collation of its tables. With one of Daybook's own tables, none applies.
        for order in ["size", SIZE]:
            assert app.sql(f"SELECT id FROM view_9 ORDER BY {order}, id") == app.upstream.sql(f"SELECT id FROM ({VIEWS[9]}) AS v ORDER BY {order}, id")
        app.sql(f"CREATE MATERIALIZED VIEW of_view AS SELECT max({SIZE}) FROM view_9", "CREATE TABLE own (id int); INSERT INTO own VALUES (1), (3)")
        app.expect("SELECT * FROM of_view", [("_small",)])
        app.expect(f"SELECT max({SIZE}) FROM visits JOIN own USING (id)", [("large",)])


def test_a_varchar_is_compared_with_a_char_without_trailing_spaces():
    join = "SELECT a.id, b.id AS other, a.label = b.code AS as_text FROM codes a JOIN codes b ON a.name = b.code"
    with Deployment() as app:
        app.upstream.sql("""
            CREATE TABLE codes (id int PRIMARY KEY, code char(4), name varchar(6), label text);
            INSERT INTO codes VALUES (1, 'a', 'a ', 'a '), (2, 'B', 'a', 'a'), (3, 'c', 'B  ', 'B  ')""")
        app.capture()
        app.sql(f"CREATE MATERIALIZED VIEW joined AS {join}")
        app.migrate("INSERT INTO codes VALUES (4, 'd', 'c ', 'c')")
        app.expect("SELECT * FROM joined", app.upstream.sql(join))

        queries = [f"{join} ORDER BY 1", "SELECT name <= code, name IN (SELECT code FROM codes) FROM codes ORDER BY id"]
        expect_same_order(app, *queries)
        app.migrate("ALTER TABLE codes ALTER name TYPE text")
        expect_same_order(app, *queries)


def test_an_index_serves_both_orders_and_follows_a_new_collation():
    uses_index = ["WHERE name = 'Baker' ORDER BY id", "WHERE name LIKE 'M%'", "WHERE name >= 'B' AND name < 'e' ORDER BY id", "ORDER BY name, id LIMIT 4"]
    queries = [f"SELECT id FROM people {rest}" for rest in uses_index]
    first = "SELECT name FROM people ORDER BY name LIMIT 5"

    with Deployment() as app:
        app.upstream.sql(SCHEMA)
        app.capture()
        app.sql("CREATE INDEX ON people (name)", f"CREATE MATERIALIZED VIEW first AS {first}", "CREATE MATERIALIZED VIEW last AS SELECT max(name) AS name FROM first")
        # The primary key is stored in the order of its bytes.
        expect_same_order(app, "SELECT name FROM cities ORDER BY name LIMIT 2", "SELECT name FROM cities WHERE name > 'b' AND name < 'P' ORDER BY name")

        for collation in ["default", "C", "en-x-icu"]:
            app.migrate(f'ALTER TABLE people ALTER name TYPE text COLLATE "{collation}"', f"INSERT INTO people (id, name) VALUES ({100 + len(collation)}, 'carl')")
            app.wait_for_rows("SELECT * FROM first", app.upstream.sql(first))
            app.wait_for_rows("SELECT * FROM last", app.upstream.sql(f"SELECT max(name) FROM ({first}) AS first"))
            app.wait_for_rows("SELECT ready FROM daybook.indexes", [(True,)])
            expect_same_order(app, *queries)
            for query in queries:
                assert "Index scan" in str(app.sql(f"EXPLAIN {query}")), (collation, query)

        app.restart()
        expect_same_order(app, *queries)
        app.expect("SELECT * FROM first", app.upstream.sql(first))


@long_tier
def test_random_texts_have_the_order_of_icu():
    expect_order_of_random_texts(IcuDatabase, "aAbB  -_.'$19éÉèßsæøñ\u0301ийЙαΆلあア한中文😀")


@long_tier
def test_random_texts_have_the_order_of_glibc():
    # docs/known-problems.md has the characters that are missing here.
    expect_order_of_random_texts(PostgresDatabase, "aAbB  -_.'éÉèßsæøñийЙαΆلあア한😀")


def test_each_language_has_its_own_order():
    collations = ["swedish", "numbers", "phone_book", "sv-x-icu", "cs-x-icu", "es-x-icu", "da-x-icu", "tr-x-icu", "pl-x-icu"]
    words = "ära zon Åsa öl van der Berg Vanja chata hora cukr ñu nube oso Müller Muffe ılık İzmir iris aarhus Aarhus łąka lato 9 10".split()
    with Deployment() as app:
        app.upstream.sql(f"""
            CREATE COLLATION swedish (locale = '{SWEDISH}');
            CREATE COLLATION numbers (provider = icu, locale = 'en-u-kn');
            CREATE COLLATION phone_book (provider = icu, locale = 'de-u-co-phonebk');
            CREATE TABLE words (id int PRIMARY KEY, {", ".join(f'"{name}" text COLLATE "{name}"' for name in collations)});
            INSERT INTO words SELECT id, {", ".join("word" for _ in collations)}
                FROM unnest(ARRAY{[*words, "van der Berg", "van-der"]}) WITH ORDINALITY AS given(word, id)""")
        app.capture()

        expect_same_order(app, *(f'SELECT "{name}" FROM words ORDER BY 1' for name in collations))
        expect_same_order(app, 'SELECT numbers FROM words ORDER BY numbers COLLATE "cs-x-icu"')
        last = "SELECT max(swedish), min(numbers) FROM words"
        app.sql(f"CREATE MATERIALIZED VIEW last AS {last}")
        app.expect("SELECT * FROM last", app.upstream.sql(last))


def test_an_unknown_collation_has_a_notice():
    with Deployment() as app:
        app.upstream.sql("""
            CREATE COLLATION greek_first (provider = icu, locale = 'en-u-kr-grek-latn');
            CREATE TABLE greeks (name text COLLATE greek_first PRIMARY KEY); CREATE TABLE swedes (name text COLLATE "sv-x-icu" PRIMARY KEY)""")
        app.capture()
        for table, has_notice in [("greeks", True), ("swedes", False)]:
            with app.connect() as session:
                notices = []
                session.add_notice_handler(lambda notice, notices=notices: notices.append(notice.message_primary))
                session.execute(f"SELECT * FROM {table}")
                assert any("collation" in notice for notice in notices) == has_notice, (table, notices)
        assert '"en-u-kr-grek-latn-x-icu"' in str(app.sql("SELECT warnings FROM daybook.sources"))
        assert app.refusal("SELECT name FROM greeks ORDER BY name COLLATE greek_first").sqlstate == "0A000"

        app.sql("""CREATE TABLE own (name text COLLATE "en_US" PRIMARY KEY, plain text); INSERT INTO own VALUES ('a', 'a'), ('B', 'B')""")
        app.expect("SELECT min(name), min(plain) FROM own", [("a", "B")])


def expect_order_of_random_texts(database_type, characters):
    rng = random.Random(1)
    with Deployment(database_type) as app:
        with app.upstream.connect() as session:
            session.execute("CREATE TABLE words (word text PRIMARY KEY)")
            words = {"".join(rng.choices(characters, k=rng.randrange(5))) for _ in range(3000)}
            session.execute("INSERT INTO words SELECT unnest(%s::text[])", [sorted(words)])
        app.capture()
        expect_same_order(app, "SELECT word FROM words ORDER BY word")


def expect_same_order(app, *queries):
    with app.connect() as ours, app.upstream.connect() as theirs:
        for query in queries:
            actual, expected = (run_all(session, [query]) for session in (ours, theirs))
            expect_rows(query, actual, expected)
            assert actual == expected, (query, [pair for pair in zip(actual, expected) if pair[0] != pair[1]][:5])
