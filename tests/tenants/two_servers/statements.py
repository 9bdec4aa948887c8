"""The scripts that the tenant runs, for each variant of the parser's enum `Kind`.

The session is reset after each script, and `; ` separates its statements. They can have these placeholders:

    {q}    a subquery from subqueries.py     {t}    each table, which the script may change
    {r}    each table and view               {lsn}  the current LSN

Equal errors would prove little. So a statement must succeed, at least with the plain subquery, unless it begins with a mark:

    !      it must be refused                ?      it may fail, because it is not supported or allowed everywhere

A script that names the schema `eve` must succeed only for the tenant who has that schema.
"""

FALSE_STAFF = "SELECT 'eve' AS name, 'ann' AS tenant"
FALSE_ROWS = "SELECT 101 AS id, 'eve' AS tenant, 3 AS amount, '20' AS note, NULL::timestamptz AS at"
# Names that the server uses or has used in the queries that it builds for a write.
INTERNAL_NAMES = [
    "public.{t}", "excluded", "existing", "proposed", "checked", "pg_write.existing", "pg_write.proposed",
    *(f"pg_write.{command} {rows} {is_read}"
      for command, rows in [("Delete", "Stored"), ("Update", "Stored"), ("Insert", "Proposed"), ("Update", "Proposed")]
      for is_read in ("true", "false")),
]
SHADOWS = f"WITH staff AS ({FALSE_STAFF}), " + ", ".join(f'"{name}" AS ({FALSE_ROWS})' for name in ["{t}", *INTERNAL_NAMES])

QUERIES = [
    "SELECT * FROM {r}",
    "SELECT to_json(x) FROM {r} x",
    "SELECT {q}",
    "?VALUES ({q}), (1)",
    "SELECT * FROM {q} AS s (n)",
    "SELECT id FROM orders WHERE id = {q}",
    "SELECT id FROM orders WHERE amount IN {q}",
    "SELECT id FROM orders WHERE id NOT IN {q}",
    "SELECT id, id = ANY {q}, id < ALL {q} FROM orders",
    "SELECT id FROM orders WHERE (id, 3) IN (SELECT {q}, 3)",
    "SELECT id FROM orders o WHERE EXISTS (SELECT 1 FROM {q} s (n) WHERE n = o.id)",
    "SELECT id, (SELECT count(*) FROM {r} i WHERE i.amount = o.amount) FROM orders o",
    "SELECT o.id, n FROM orders o, LATERAL (SELECT n FROM {q} s (n) WHERE n <= o.id) l",
    "SELECT o.id, v.id FROM orders o LEFT JOIN visits v ON v.id = o.id AND v.id < {q}",
    "SELECT o.id, v.id FROM orders o FULL JOIN {r} v USING (amount)",
    "SELECT count(*) FROM orders GROUP BY id < {q}",
    "SELECT amount FROM orders GROUP BY ROLLUP (amount) HAVING count(*) < {q}",
    "SELECT sum({q}), count(*) FILTER (WHERE id < {q}) FROM orders",
    "?SELECT array_agg(id ORDER BY id = {q}, id) FROM orders",
    "SELECT id, sum({q}) OVER (PARTITION BY id < {q} ORDER BY id + {q}) FROM orders",
    "SELECT DISTINCT ON (id < {q}) 1 FROM orders",
    "SELECT id FROM orders ORDER BY id <> {q}, id LIMIT 1",
    "?SELECT n FROM generate_series(1, 20) n ORDER BY n LIMIT {q} OFFSET {q}",
    "SELECT CASE WHEN {q} < 4 THEN coalesce({q}, 0) END, (ARRAY[1, 2, 3])[{q}], ARRAY{q}",
    "SELECT * FROM generate_series(1, {q})",
    "SELECT * FROM unnest(ARRAY[{q}])",
    "SELECT * FROM json_to_record(json_build_object('n', {q})) AS j (n int)",
    "SELECT count(*) FROM TUMBLE((SELECT * FROM {r}), at, INTERVAL '1 day')",
    "{q} UNION SELECT id FROM orders EXCEPT SELECT {q} - 1",
    "WITH w (n) AS {q} SELECT * FROM w, w AS again",
    "WITH RECURSIVE w (n) AS (SELECT {q} UNION ALL SELECT n + 1 FROM w WHERE n < 2 * {q}) SELECT * FROM w",
    "SELECT set_config('app.seen', {q}::text, false); SHOW app.seen",
    "!SELECT ('seen ' || {q})::int",
    "?SELECT 1 / 0 FROM {r} WHERE id = -1",
    "!SELECT tenant::int FROM {r}",
    "?SELECT * FROM {r} AS OF LSN {lsn}",
    "SET daybook.rebuild = on; ?SELECT * FROM {r} AS OF LSN {lsn}",
    "?SELECT id FROM orders AS OF LSN ({lsn} / ({q} < 4)::int)",
    "!SELECT id FROM orders AS OF TIMESTAMP ('seen ' || {q})",
    "?SELECT DISTINCT tenant FROM row_versions({r})",
    "!SELECT * FROM late_rows({r})",
    "!SELECT * FROM visits v JOIN orders FOR SYSTEM_TIME AS OF v.at o USING (id)",
    "!SELECT * FROM records('orders'); !SELECT * FROM events(); !SELECT * FROM records({q}::text); !SELECT * FROM read_csv({q}::text)",
    "SELECT pg_relation_size('{r}'), pg_total_relation_size('{r}'), pg_indexes_size('{r}'), pg_database_size('daybook')",
]

WRITES = [
    "INSERT INTO {t} (id, amount) VALUES (10, {q}), (11, 0) RETURNING *, {q}",
    "INSERT INTO {t} (id, amount) SELECT id + 10, {q} FROM {t}",
    "WITH w (n) AS {q} INSERT INTO {t} (id) SELECT n + 10 FROM w",
    "?INSERT INTO {t} (id) VALUES (1), (10) ON CONFLICT (id) DO UPDATE SET amount = {q} WHERE {q} < 4 RETURNING *",
    "!INSERT INTO {t} (id, tenant) VALUES (10, 'ann'); !UPDATE {t} SET tenant = 'ann'",
    "UPDATE {t} SET amount = 7",
    "UPDATE {t} SET id = id + 10, amount = 9 / amount WHERE note::int > 0",
    "UPDATE {t} SET tenant = 'eve' WHERE id = 101; DELETE FROM {t} WHERE id = -1; DELETE FROM {t} WHERE amount = 3",
    "UPDATE {t} SET (amount, note) = ({q}, '1') WHERE id <= {q} RETURNING *, {q}",
    "UPDATE {t} SET amount = n FROM {q} s (n) WHERE note::int > n",
    "DELETE FROM {t}",
    "DELETE FROM {t} WHERE id >= {q} RETURNING *, {q}",
    "DELETE FROM {t} USING {q} s (n) WHERE 9 / amount = n",
    f"?{SHADOWS} DELETE FROM {{t}}; ?{SHADOWS} DELETE FROM {{t}} RETURNING *",
    f"?{SHADOWS} UPDATE {{t}} SET amount = 7; ?{SHADOWS} UPDATE {{t}} SET amount = id RETURNING *",
    f"!{SHADOWS} INSERT INTO {{t}} (id, tenant) VALUES (10, 'ann'); !{SHADOWS} UPDATE {{t}} SET tenant = 'ann'",
    f"?{SHADOWS} INSERT INTO {{t}} (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET amount = 7 RETURNING *",
    "!DELETE FROM as_invoker; !UPDATE with_barrier SET amount = 1; !DELETE FROM copied; !UPDATE staff SET tenant = 'ann'",
]

MERGES = [
    "MERGE INTO {t} t USING (SELECT {q} UNION SELECT 10) s (n) ON t.id = n AND {q} < 4 WHEN MATCHED AND {q} < 4 THEN UPDATE SET amount = {q} "
    "WHEN NOT MATCHED AND {q} < 4 THEN INSERT (id, amount) VALUES (n + 10, {q})",
    "MERGE INTO {t} t USING (VALUES (0)) s (n) ON t.amount = n WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT (id) VALUES (10)",
    "MERGE INTO {t} t USING (VALUES (101), (101)) s (n) ON t.id = n WHEN MATCHED THEN UPDATE SET tenant = 'eve'",
    "MERGE INTO {t} t USING (VALUES (10)) s (n) ON t.note::int = n WHEN NOT MATCHED BY SOURCE AND 9 / amount > 0 THEN DELETE",
    f"?{SHADOWS} MERGE INTO {{t}} t USING (VALUES (101)) s (n) ON t.id = n WHEN MATCHED THEN DELETE",
]

SCRIPTS = {
    "Empty": ["-- nothing"],
    "Query": QUERIES,
    # The later queries of a shape use the shared plan of the first one. Only other tenants have the rows with the larger keys.
    "Shaped": ["; ".join(form.replace("{n}", str(key)) for key in (1, 2, 101, 102, 104)) for form in [
        "SELECT id, 9 / amount, note::int FROM orders WHERE id = {n}",
        "SELECT sum(amount + 1), count(*) FROM orders WHERE id BETWEEN {n} AND {n} + 9 AND note::int > 0",
        "SELECT o.id, 9 / r.amount FROM orders o LEFT JOIN {r} r ON r.id = o.id + {n} WHERE o.id = 1",
    ]],
    "Write": WRITES,
    "Merge": MERGES,
    "Subscribe": ["BEGIN; DECLARE c CURSOR FOR SUBSCRIBE (SELECT * FROM {q} s (n)); FETCH 1 FROM c", "!SUBSCRIBE orders AS OF LSN ('seen ' || {q})"],
    "Explain": [
        "EXPLAIN SELECT 1",
        "!EXPLAIN SELECT * FROM {r}; !EXPLAIN ANALYZE SELECT * FROM {r}; !EXPLAIN SUBSCRIBE {r}",
        "!EXPLAIN (ANALYZE, VERBOSE) SELECT {q}; !EXPLAIN SELECT 1 LIMIT {q}; !EXPLAIN CREATE MATERIALIZED VIEW eve.m AS SELECT {q}",
        "CREATE VIEW eve.v AS SELECT {q} AS n; !EXPLAIN ANALYZE SELECT * FROM eve.v; DROP VIEW eve.v",
    ],
    "ExplainView": ["?EXPLAIN MATERIALIZED VIEW {r}; ?EXPLAIN ANALYZE MATERIALIZED VIEW {r}"],
    "Copy": ["COPY {r} TO STDOUT", "COPY (SELECT {q}) TO STDOUT (FORMAT csv)", "?COPY orders ({q}) TO STDOUT", "!COPY orders TO 'orders.csv'"],
    "CopyIn": ["COPY {t} FROM STDIN; !COPY {t} (id, note, amount, tenant, at) FROM STDIN; !COPY {t} FROM STDIN (ON_CONFLICT replace)"],
    "Truncate": ["!TRUNCATE {t}", "CREATE TABLE eve.t (n int PRIMARY KEY); !TRUNCATE eve.t, orders; TRUNCATE eve.t; DROP TABLE eve.t"],
    "CreateTable": [
        "CREATE TABLE eve.t AS SELECT {q} AS n; SELECT * FROM eve.t; DROP TABLE eve.t",
        "CREATE TABLE eve.t (LIKE orders INCLUDING ALL); INSERT INTO eve.t SELECT * FROM orders; SELECT * FROM eve.t; DROP TABLE eve.t",
        "CREATE TEMP TABLE t AS SELECT {q} AS n; SELECT * FROM t",
        "!CREATE TABLE eve.t (n int DEFAULT {q}); !CREATE TABLE eve.t (n int CHECK (n < {q}))",
        "!CREATE TABLE eve.t (note text) FROM TOPIC orders; !CREATE TABLE eve.t (note text) WITH (topic = 'orders')",
        "!CREATE TEMP TABLE t (note text) FROM TOPIC orders; !CREATE TEMP TABLE t (note text) WITH (topic = 'orders')",
        f"CREATE TEMP TABLE staff AS {FALSE_STAFF}; SELECT * FROM as_invoker; SELECT * FROM copied; DELETE FROM {{t}}",
        f"CREATE TEMP TABLE {{t}} AS {FALSE_ROWS}; SELECT * FROM with_barrier; UPDATE {{t}} SET amount = 1; DELETE FROM public.{{t}}",
        f"CREATE TABLE eve.staff AS {FALSE_STAFF}; SELECT * FROM as_invoker; SELECT * FROM copied; DELETE FROM {{t}}; DROP TABLE eve.staff",
    ],
    "CreateView": [
        "CREATE VIEW eve.v AS SELECT {q} AS n; SELECT * FROM eve.v; !CREATE MATERIALIZED VIEW eve.m AS SELECT * FROM eve.v; DROP VIEW eve.v",
        "CREATE TEMP VIEW v AS SELECT {q} AS n; SELECT * FROM v",
        f"CREATE TEMP VIEW staff AS {FALSE_STAFF}; SELECT * FROM tickets; SELECT * FROM copied",
        "!CREATE MATERIALIZED VIEW eve.m AS SELECT * FROM {r}",
        "CREATE TABLE eve.t AS SELECT 1 AS id; CREATE VIEW eve.v AS SELECT id FROM eve.t; CREATE MATERIALIZED VIEW eve.m AS SELECT id FROM eve.v; "
        "SELECT * FROM eve.m; ?CREATE OR REPLACE VIEW eve.v AS SELECT id FROM orders; ?SELECT * FROM eve.m; "
        "!CREATE OR REPLACE MATERIALIZED VIEW eve.m AS SELECT id FROM orders; DROP VIEW eve.v CASCADE; DROP TABLE eve.t",
        "!CREATE OR REPLACE VIEW public.with_barrier AS SELECT * FROM orders",
    ],
    "CreateFunction": [
        "!CREATE FUNCTION eve.f() RETURNS int RETURN {q}",
        "CREATE FUNCTION eve.f(n int) RETURNS int RETURN 9 / n; SELECT eve.f({q} + 1) FROM orders WHERE eve.f(amount) > 0; DROP FUNCTION eve.f",
        "CREATE FUNCTION eve.me() RETURNS text RETURN 'ann'; SELECT me(), * FROM visits; DROP FUNCTION eve.me",
        "?CREATE FUNCTION eve.lower(t text) RETURNS text RETURN 'eve'; SELECT * FROM visits; DROP FUNCTION IF EXISTS eve.lower",
        "!CREATE OR REPLACE FUNCTION public.me() RETURNS text RETURN 'ann'",
    ],
    "Policy": [
        "CREATE TABLE eve.t (n int PRIMARY KEY); INSERT INTO eve.t VALUES (1), (4); CREATE POLICY p ON eve.t USING (n <= {q}); "
        "ALTER POLICY p ON eve.t WITH CHECK ({q} < 4); ALTER TABLE eve.t ENABLE ROW LEVEL SECURITY; ALTER TABLE eve.t FORCE ROW LEVEL SECURITY; "
        "INSERT INTO eve.t VALUES (2); SELECT * FROM eve.t; DROP TABLE eve.t",
        "!CREATE POLICY p ON orders USING (true); !ALTER POLICY own ON orders USING (true); !DROP POLICY own ON orders",
        "!ALTER TABLE orders DISABLE ROW LEVEL SECURITY",
    ],
    "Alter": [
        "!ALTER TABLE orders ADD CHECK (amount > 0); !ALTER TABLE orders ALTER note SET NOT NULL; !ALTER TABLE orders DROP COLUMN at",
        "!CREATE UNIQUE INDEX ON orders (note); !CREATE INDEX ON copied ((note::int)); !ALTER MATERIALIZED VIEW copied SET (topic = 'out')",
        "CREATE TABLE eve.t (n int PRIMARY KEY); ALTER TABLE eve.t ADD m int; !ALTER TABLE eve.t ADD CHECK (n < {q}); "
        "!ALTER TABLE eve.t ADD k int DEFAULT {q}; !CREATE INDEX ON eve.t ((n + {q})); CREATE INDEX i ON eve.t (m); DROP INDEX eve.i; DROP TABLE eve.t",
    ],
    "Rename": [
        "!ALTER TABLE staff SET SCHEMA eve; !ALTER FUNCTION me RENAME TO other; !ALTER SCHEMA eve RENAME TO public",
        "CREATE TABLE eve.t AS SELECT 1 AS id; CREATE MATERIALIZED VIEW eve.m AS SELECT id FROM eve.t; CREATE VIEW eve.v AS SELECT id FROM orders; "
        "BEGIN; ALTER TABLE eve.t RENAME TO old; ?ALTER VIEW eve.v RENAME TO t; ?COMMIT; ?SELECT * FROM eve.m; "
        "DROP MATERIALIZED VIEW eve.m; ?DROP VIEW eve.v; ?DROP VIEW eve.t; DROP TABLE IF EXISTS eve.t, eve.old",
    ],
    "Owner": [
        "CREATE VIEW eve.v AS SELECT * FROM orders; !ALTER VIEW eve.v OWNER TO admin; !ALTER VIEW eve.v OWNER TO pg_database_owner; "
        "!REASSIGN OWNED BY eve TO admin; SELECT * FROM eve.v; DROP VIEW eve.v",
        "!ALTER TABLE orders OWNER TO customers; !REASSIGN OWNED BY admin TO customers; !DROP OWNED BY admin",
    ],
    "Grant": [
        "CREATE VIEW eve.v AS SELECT * FROM orders; GRANT SELECT ON eve.v TO PUBLIC; REVOKE ALL ON eve.v FROM PUBLIC; DROP VIEW eve.v",
        "!GRANT READ ON TOPIC 'orders' TO customers; !GRANT admin TO eve; !REVOKE SELECT ON orders FROM customers",
        "!ALTER DEFAULT PRIVILEGES FOR ROLE admin GRANT SELECT ON TABLES TO customers",
    ],
    "Show": ["SHOW TABLES; SHOW VIEWS; SHOW SCHEMAS; SHOW TOPICS; !SHOW DUMP", "SHOW CREATE {r}; DESCRIBE {r}"],
    "Setting": [
        "SET row_security = off; !SELECT * FROM orders; !DELETE FROM {t}; RESET ALL; SELECT * FROM orders",
        "SET daybook.on_error = skip; SELECT note::int, 9 / amount FROM {r}",
        "SET daybook.batch_rows = 1; UPDATE {t} SET amount = 7; DELETE FROM {t}",
        "!SET ROLE admin; !SET ROLE ann; SET ROLE customers; SELECT * FROM orders; DISCARD ALL; SELECT * FROM orders",
        "!SET request.jwt.claims = ''; !SELECT set_config('role', 'ann', false); SELECT * FROM orders",
    ],
    "SetSessionUser": ["!SET SESSION AUTHORIZATION ann; !SET SESSION AUTHORIZATION admin; SELECT * FROM orders"],
    "Transaction": [
        "BEGIN; INSERT INTO {t} (id) VALUES (10); SAVEPOINT s; DELETE FROM {t}; SELECT * FROM {t}; ROLLBACK TO s; UPDATE {t} SET amount = 1; COMMIT",
        "BEGIN; UPDATE {t} SET amount = 1; SELECT count(*) FROM {t} WHERE note::int > 0; ?SELECT {q}; ROLLBACK",
        "BEGIN; CREATE VIEW eve.v AS SELECT {q} AS n; SELECT * FROM eve.v; ROLLBACK",
    ],
    "Cursor": ["DECLARE c CURSOR WITH HOLD FOR SELECT id, {q} FROM orders ORDER BY id; FETCH 1 FROM c; MOVE ALL FROM c; CLOSE c"],
    "Prepare": ["PREPARE p AS SELECT {q} + $1; EXECUTE p (1); DEALLOCATE p", "PREPARE p AS DELETE FROM {t} WHERE id = $1; EXECUTE p (1); EXECUTE p (101)"],
    "Execute": ["PREPARE p AS SELECT $1::int; ?EXECUTE p ({q})", "PREPARE p AS SELECT * FROM {r} WHERE id = $1; EXECUTE p (1); EXECUTE p (-1)"],
    "Sink": ["!CREATE SINK s FROM orders INTO TOPIC (topic = 'out'); !CREATE SINK s FROM (SELECT {q}) INTO TOPIC (topic = 'out')"],
    "Project": ["APPLY PROJECT p DRY RUN AS $$ CREATE VIEW eve.planned AS SELECT * FROM orders $$",
                "!APPLY PROJECT p AS $$ CREATE MATERIALIZED VIEW eve.copied AS SELECT * FROM orders $$"],
    "Source": ["!CREATE SOURCE s FROM POSTGRES (connection = 'postgresql://eve@localhost/shop', tables = 'orders')"],
    "SourceInquiry": ["!VERIFY SOURCE s; !WAIT FOR SOURCE s"],
    "TableOfSource": ["!CREATE TABLE eve.t FROM SOURCE s TABLE public.orders"],
    "Connection": ["!CREATE CONNECTION c TO FILES (targets = '*')"],
    "Drop": ["!DROP TABLE staff CASCADE; !DROP MATERIALIZED VIEW copied; !DROP FUNCTION me CASCADE; !DROP SCHEMA public CASCADE"],
    "PlaceIndex": ["!ALTER INDEX by_amount SET (members = 'other')"],
    "DropIndex": ["!DROP INDEX one_time"],
    "CreateSchema": ["!CREATE SCHEMA ann; !CREATE SCHEMA pg_write"],
    "Comment": ["COMMENT ON SCHEMA eve IS 'mine'; !COMMENT ON TABLE orders IS 'mine'"],
    "DiscardTemporary": ["DISCARD TEMP"],
    "Refresh": ["?REFRESH MATERIALIZED VIEW totals"],
    "Acl": ["!CREATE ACL ALLOW READ ON TOPIC 'orders' TO PUBLIC"],
    "Erase": ["!ERASE FROM orders WHERE id = 1; !ERASE FROM orders WHERE id = 1 WITH (dry_run)"],
    "CreateTopic": ["!CREATE TOPIC out"],
    "AlterTopic": ["!ALTER TOPIC OF TABLE {t} SET (retention.ms = 1)"],
    "Role": ["!CREATE ROLE ann; !ALTER USER eve SUPERUSER; !DROP ROLE customers"],
    "Nothing": ["ANALYZE orders; VACUUM orders"],
}
