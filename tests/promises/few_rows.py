"""The executor for few rows runs the statements of an application, and gives PostgreSQL's answers."""

import random

import psycopg
from deployment import PASSWORD, Deployment
from harness import wait_until

# `orders` and `customers` are too large to be read completely. `placed` has ties and NULLs.
SHOP = (
    "CREATE TABLE customers (id int PRIMARY KEY, name text, city text)",
    "CREATE TABLE orders (id int PRIMARY KEY, customer int, status text, total numeric(8, 2), placed timestamp, tags text[])",
    "CREATE TABLE regions (id int PRIMARY KEY, city text, parent int)",
    "INSERT INTO customers SELECT i, 'person ' || i, 'city ' || i % 40 FROM generate_series(1, 4200) i",
    """INSERT INTO orders SELECT i, nullif(i * 7 % 900, 0), CASE WHEN i % 50 = 7 THEN 'open' ELSE 'paid' END, i % 97 / 4.0,
       timestamp '2027-01-01' + nullif(i * 13 % 1700, 5) * interval '1 minute', ARRAY['t' || i % 3, 'all'] FROM generate_series(1, 5000) i""",
    "INSERT INTO regions SELECT i, 'city ' || i, i / 3 FROM generate_series(1, 30) i",
    "CREATE INDEX ON orders (customer)",
    "CREATE INDEX ON orders (placed, id)",
    "CREATE INDEX ON orders (status, id)",
)
CHANGES = ("DELETE FROM orders WHERE id % 11 = 0", "UPDATE orders SET placed = placed + interval '9 hours', customer = customer + 1 WHERE id % 13 = 0")
NEWEST = "ORDER BY o.placed DESC, o.id DESC LIMIT 20"

# Each query has the reads that its short plan must use. `{n}` is a number from 1 to 800.
SHORT = {
    "SELECT {n} + 1": [],
    "SELECT * FROM regions WHERE id <> {n} ORDER BY city": ["Full scan on regions"],
    "SELECT count(*) FROM (SELECT 1 FROM orders WHERE total <> {n} LIMIT 3) few": ["Key scan on orders (id)"],
    "SELECT count(*) FROM orders": ["Row count of orders"],
    "SELECT min(id), max(id), max(placed) FROM orders": ["Key scan on orders (id)", "Index scan on orders (placed, id)"],
    "SELECT max(id) FROM orders WHERE status = 'open' AND id < {n}": ["Index scan on orders (status, id)"],
    f"SELECT o.id, c.name FROM orders o JOIN customers c ON c.id = o.customer {NEWEST} OFFSET {{n}}":
        ["Index scan on orders (placed, id)", "Key scan on customers (id)"],
    f"SELECT o.id, r.id FROM customers c JOIN orders o ON c.id = o.customer LEFT JOIN regions r USING (city) WHERE c.name LIKE '%7' {NEWEST}":
        ["Index scan on orders (placed, id)", "Key scan on customers (id)", "Full scan on regions"],
    "SELECT id FROM orders WHERE total > 20 ORDER BY placed NULLS FIRST, total DESC, id LIMIT 7 OFFSET {n} / 50": ["Index scan on orders (placed, id)"],
    f"SELECT id FROM orders o WHERE (placed, id) < (timestamp '2027-01-01 10:00', {{n}} * 6) {NEWEST}": ["Index scan on orders (placed, id)"],
    "SELECT id FROM orders WHERE (status, id) >= ('paid', {n} * 6) ORDER BY status, id LIMIT 5": ["Index scan on orders (status, id)"],
    "SELECT id FROM orders WHERE status > 'open' OR status = 'open' AND id > {n} * 6 ORDER BY status, id LIMIT 30": ["Index scan on orders (status, id)"],
    "SELECT id FROM orders WHERE id = {n} OR customer = {n} * 7 % 900 OR id IN (3, 4) ORDER BY id":
        ["Key scan on orders (id)", "Index scan on orders (customer)"],
    """SELECT c.id, o.list::text FROM customers c LEFT JOIN LATERAL (SELECT coalesce(json_agg(id), '[]') AS list
       FROM (SELECT * FROM orders WHERE customer = c.id ORDER BY id DESC LIMIT 3) latest) o ON true WHERE c.id = {n} + 200""":
        ["Key scan on customers (id)", "Index scan on orders (customer)"],
    """SELECT c.id, o.id FROM customers c LEFT JOIN LATERAL (SELECT * FROM orders WHERE customer = c.id ORDER BY id LIMIT 2) o ON o.total > c.id % 20
       WHERE c.id BETWEEN {n} + 90 AND {n} + 110 ORDER BY 1, 2""": ["Index scan on orders (customer)"],
    """SELECT id, (SELECT sum(total) FROM orders o WHERE customer = c.id AND EXISTS (SELECT FROM regions r WHERE r.id = o.id % 40 AND r.city <> c.city))
       FROM customers c WHERE id > {n} ORDER BY id LIMIT 5""": ["Key scan on customers (id)", "Index scan on orders (customer)"],
    "SELECT id FROM customers c WHERE EXISTS (SELECT FROM orders WHERE customer = c.id AND total > 22) AND id > {n} / 2 ORDER BY id LIMIT 5":
        ["Key scan on customers (id)", "Index scan on orders (customer)"],
    "SELECT EXISTS (SELECT FROM orders WHERE customer = {n} + 500), NOT EXISTS (SELECT FROM orders)": ["Index scan on orders (customer)"],
    "SELECT id, sum(total) OVER (PARTITION BY status ORDER BY id), rank() OVER (ORDER BY total DESC) FROM orders WHERE customer = {n} ORDER BY id":
        ["Index scan on orders (customer)"],
    "SELECT id, tag FROM orders, unnest(tags) tag WHERE customer = {n} ORDER BY 1, 2": ["Index scan on orders (customer)"],
    "SELECT c.name FROM unnest(ARRAY[{n}, 5, NULL]) wanted JOIN customers c ON c.id = wanted ORDER BY 1": ["Key scan on customers (id)"],
    """WITH RECURSIVE up AS (SELECT id, parent FROM regions WHERE id = {n} % 30 UNION ALL SELECT r.id, r.parent FROM regions r JOIN up ON r.id = up.parent)
       SELECT * FROM up ORDER BY id""": ["Key scan on regions (id)"],
    "SELECT id FROM orders WHERE status = 'paid' AND customer = {n} ORDER BY id": ["Index scan on orders (customer)"],
    "SELECT id FROM orders WHERE customer < {n} + 800 AND status = 'open' ORDER BY id": ["Index scan on orders (status, id)"],
    f"SELECT id FROM orders o WHERE customer > {{n}} / 100 {NEWEST}": ["Index scan on orders (placed, id)"],
    f"SELECT id FROM orders o WHERE customer = {{n}} {NEWEST}": ["Index scan on orders (customer)"],
    "SELECT id FROM orders WHERE id = {n} OR customer IN (SELECT parent FROM regions WHERE id < {n} % 20) ORDER BY id":
        ["Key scan on orders (id)", "Index scan on orders (customer)"],
    """SELECT id, customer IN (SELECT nullif(id * 7, 70) FROM regions), customer NOT IN (SELECT id FROM regions WHERE id > 99),
       id IN (SELECT o.id FROM orders o WHERE o.customer = r.customer AND o.total > 3) FROM orders r WHERE id IN (1, 10, 900, {n}) ORDER BY id""": [],
    "SELECT id FROM orders WHERE id < {n} / 9 AND customer NOT IN (SELECT id * 7 FROM regions) ORDER BY id": ["Key scan on orders (id)"],
    "SELECT c.id, o.id FROM customers c LEFT JOIN orders o ON o.customer = c.id WHERE o.id IN ({n}, 2, 3, 4, NULL) ORDER BY 2": ["Key scan on orders (id)"],
    "SELECT id FROM customers WHERE name ILIKE '%SON _' || {n} % 10 || '%' ORDER BY id LIMIT 20": ["Key scan on customers (id)"],
}

# Each query begins as a short plan or never is one, with the reason that `EXPLAIN` gives.
PHYSICAL = {
    "SELECT sum(total) FROM orders WHERE total > {n} / 100": "no key or index",
    "SELECT count(*) FROM orders a JOIN orders b USING (status) WHERE a.id < 50 + {n} / 100": "too many rows",
    f"SELECT count(*) FROM (SELECT * FROM orders o {NEWEST}) newest JOIN customers c ON c.city = 'city ' || newest.id % {{n}}": "no key or index",
    "SELECT count(*) FROM regions WHERE random() < {n}": "volatile",
}


def open_shop(app):
    app.sql(*SHOP)
    app.replica.sql(*SHOP)
    wait_until("the indexes", lambda: app.sql("SELECT bool_and(ready) FROM daybook.indexes") == [(True,)])


def plan_of(session, query):
    return [line for (line,) in session.execute(f"EXPLAIN {query}")]


def test_the_queries_of_an_application_are_short_and_right_at_every_position():
    numbers = random.Random(107).sample(range(1, 800), 3)
    with Deployment() as app, app.connect() as session:
        open_shop(app)
        queries = [form.format(n=n) for form in (*SHORT, *PHYSICAL) for n in numbers]
        before = {query: app.replica.sql(query) for query in queries}
        for query in queries:
            assert session.execute(query).fetchall() == before[query], query
        [(lsn,)] = session.execute("SHOW daybook.lsn")

        for form, reads in SHORT.items():
            plan = plan_of(session, form.format(n=numbers[0]))
            assert plan[0].startswith("Short plan") and set(reads) <= set(plan), (form, plan)
        for form, reason in PHYSICAL.items():
            plan = plan_of(session, form.format(n=numbers[0]))
            assert any(line.startswith("Physical plan") and reason in line for line in plan), (form, plan)

        # A read of the past gets the deleted rows in no order.
        app.sql(*CHANGES)
        app.replica.sql(*CHANGES)
        for query in queries[::len(numbers)]:
            assert session.execute(query).fetchall() == app.replica.sql(query), query
            assert session.execute(f"{query} AS OF LSN {lsn}").fetchall() == before[query], query


def test_a_short_query_sees_the_writes_of_its_transaction():
    writes = ("UPDATE orders SET customer = 9, placed = NULL WHERE id IN (1, 2)", "DELETE FROM customers WHERE id = 21", "DELETE FROM regions WHERE id = 3",
              "INSERT INTO orders (id, customer) VALUES (6000, 9), (6001, 9)", "DELETE FROM orders WHERE id IN (6001, 387, 4185)",
              "UPDATE orders SET total = 0 WHERE customer = 9")
    queries = ("SELECT id, customer FROM orders WHERE id IN (1, 2, 3, 9999) ORDER BY id", "SELECT count(*) FROM regions",
               "SELECT o.id, c.name FROM orders o JOIN customers c ON c.id = o.customer WHERE o.id IN (1, 3, 4) ORDER BY 1",
               "SELECT * FROM regions ORDER BY id", "SELECT id, total FROM orders WHERE customer = 9 ORDER BY id", f"SELECT id FROM orders o {NEWEST}")
    with Deployment() as app, app.connect() as session:
        open_shop(app)
        app.replica.sql(*writes)
        with session.transaction():
            for write in writes:
                session.execute(write)
            for query in queries * 3:
                assert session.execute(query).fetchall() == app.replica.sql(query), query
            for query in queries[2:]:
                assert plan_of(session, query)[0].startswith("Short plan"), query


def test_an_effect_happens_once_also_if_the_plan_gives_up_or_fails():
    with Deployment() as app, app.connect() as session:
        open_shop(app)
        session.execute("CREATE TABLE tickets (id serial PRIMARY KEY)")
        numbered = "SELECT nextval('tickets_id_seq') FROM orders a JOIN orders b USING (status) WHERE status = '{}' AND a.id < 30 AND (a.id + b.id) % {} = 14"

        drawn = []
        for status, divisor in [("open", 100), ("paid", 1000)] * 3:
            session.execute("EXPLAIN " + numbered.format(status, divisor))
            drawn += [number for (number,) in session.execute(numbered.format(status, divisor))]
        assert sorted(drawn) == list(range(1, len(drawn) + 1))

        for _ in range(3):
            try:
                session.execute("SELECT nextval('tickets_id_seq') / (id - 7) FROM orders WHERE id = 7")
            except psycopg.errors.DivisionByZero:
                drawn.append(len(drawn) + 1)
        assert session.execute("SELECT nextval('tickets_id_seq')").fetchall() == [(len(drawn) + 1,)]

        # The cached plan was made in a transaction that may write.
        for _ in range(3):
            session.execute("SELECT nextval('tickets_id_seq')")
        session.execute("BEGIN READ ONLY")
        try:
            session.execute("SELECT nextval('tickets_id_seq')")
        except psycopg.errors.ReadOnlySqlTransaction:
            return
        raise AssertionError("a read-only transaction has drawn a number")


def test_a_cached_plan_gets_the_time_and_the_settings_of_each_execution():
    with Deployment() as app:
        app.sql("CREATE TABLE notes (id int PRIMARY KEY, tenant text, at timestamptz DEFAULT now())", f"CREATE USER web PASSWORD '{PASSWORD}'",
                "GRANT SELECT, INSERT, UPDATE ON notes TO web", "ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
                "CREATE POLICY own ON notes USING (tenant = current_setting('app.tenant'))")
        with app.connect("web") as session:
            session.prepare_threshold = 0
            times = []
            for id in range(6):
                tenant = "ab"[id % 2]
                with session.transaction():
                    assert session.execute("SELECT set_config('app.tenant', %s, true)", [tenant]).fetchall() == [(tenant,)]
                    added = session.execute("INSERT INTO notes (id, tenant) VALUES (%s, current_setting('app.tenant')) RETURNING tenant, at", [id])
                    [(now,)] = session.execute("SELECT now()")
                    assert added.fetchall() == [(tenant, now)] and now not in times
                    times.append(now)
                    changed = session.execute("UPDATE notes SET at = now() WHERE id <= %s RETURNING id, at", [id])
                    assert sorted(changed) == [(own, now) for own in range(id % 2, id + 1, 2)]


def test_cached_catalogs_follow_definitions_rights_roles_and_temporary_tables():
    listed = "SELECT relname FROM pg_class WHERE relname LIKE 'own%' AND relkind <> 'i' AND pg_table_is_visible(oid) ORDER BY 1"
    columns = "SELECT column_name FROM information_schema.columns WHERE table_name = 'own_a' ORDER BY 1"
    with Deployment() as app:
        app.sql("CREATE TABLE own_a (id int PRIMARY KEY)", "CREATE TABLE own_b (id int PRIMARY KEY)", "CREATE ROLE readers",
                f"CREATE USER web PASSWORD '{PASSWORD}'", "GRANT SELECT ON own_b TO readers")
        with app.connect("web") as session, app.connect() as owner:
            def expect(reader, query, *names):
                for _ in range(3):
                    assert [name for (name,) in reader.execute(query)] == list(names)

            expect(session, listed)
            app.sql("GRANT SELECT ON own_a TO web")
            expect(session, listed, "own_a")
            app.sql("GRANT readers TO web")
            expect(session, listed, "own_a", "own_b")
            expect(session, columns, "id")
            app.sql("ALTER TABLE own_a ADD note text", "REVOKE readers FROM web")
            expect(session, columns, "id", "note")
            expect(session, listed, "own_a")

            expect(owner, listed, "own_a", "own_b")
            owner.execute("SET ROLE readers")
            expect(owner, listed, "own_b")
            owner.execute("RESET ROLE; CREATE TEMPORARY TABLE own_c (id int)")
            expect(owner, listed, "own_a", "own_b", "own_c")
            expect(session, listed, "own_a")


def test_explain_writes_types_and_constants_as_in_sql():
    query = "SELECT count(*) FROM orders WHERE status = 'it''s' AND total > 2.5 AND placed > '2027-01-02' AND id::bigint * 2 > customer"
    with Deployment() as app, app.connect() as session:
        session.execute(SHOP[1])
        for statement in (f"VERBOSE {query}", f"CREATE MATERIALIZED VIEW counted AS {query}"):
            plan = "\n".join(plan_of(session, statement))
            assert all(part in plan for part in ("count(1)", "= 'it''s'", "> 2.50", "> '2027-01-02 00:00:00'", "AS bigint")), plan
            assert not any(name in plan for name in ("Int32", "Int64", "Utf8", "Decimal", "Timestamp")), plan
