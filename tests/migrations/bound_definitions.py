"""Plain views, policies and the queries of sinks keep the meaning that they had at CREATE, also in a dump."""

import psycopg
from deployment import WAIT_MS_MAX, Deployment, expect_rows
from harness import long_tier, wait_until

TABLES = (
    "CREATE TABLE docs (id int PRIMARY KEY, tenant text, team int, tags text[], at timestamptz, price numeric)",
    """INSERT INTO docs VALUES (1, 'acme', 1, '{ann}', '2100-01-01 00:00Z', 1.5), (2, 'globex', 2, '{bob}', '2100-01-02 00:00Z', 2),
       (3, 'acme', 3, '{}', '2100-01-03 00:00Z', 3)""",
    "CREATE TABLE members (name text PRIMARY KEY, unused int, org text, team int)",
    "INSERT INTO members VALUES ('ann', 0, 'acme', 1), ('bob', 0, 'globex', 2)",
)
# Each step gives a name in the texts below another meaning, or none.
MIGRATIONS = (
    "ALTER TABLE members ADD tenant text; UPDATE members SET tenant = org; ALTER TABLE docs ADD name text",
    "ALTER TABLE members DROP unused",
    "ALTER TABLE members RENAME team TO squad; ALTER TABLE docs RENAME tags TO labels; ALTER TABLE docs RENAME at TO created",
    "ALTER TABLE docs RENAME tenant TO org; ALTER TABLE docs RENAME name TO tenant",
    "ALTER TABLE docs RENAME id TO old; ALTER TABLE docs RENAME team TO id; ALTER TABLE docs RENAME old TO team",
    "ALTER TABLE members RENAME TO people",
)
QUERIES = (
    "SELECT * FROM docs",
    "SELECT name, tenant FROM docs d JOIN members m ON m.team = d.team",
    "SELECT id, name FROM docs NATURAL JOIN members",
    "SELECT team, id, org FROM docs FULL JOIN members USING (team)",
    "SELECT to_jsonb(docs) AS whole FROM docs",
    "SELECT public.docs.tenant, sum(price * 2) FROM public.docs GROUP BY 1",
    "SELECT docs.tenant, count(*) FROM docs JOIN members m ON m.team <= docs.team GROUP BY docs.id",
    "SELECT c FROM members m (a, b, c)",
    "SELECT id FROM docs WHERE EXISTS (SELECT * FROM members WHERE org = tenant AND name = 'bob')",
    "WITH docs AS (SELECT * FROM docs WHERE team > 1) SELECT id FROM docs UNION ALL SELECT team FROM members",
    "SELECT id, x.name FROM docs, LATERAL (SELECT name FROM members WHERE org = tenant) x",
    "SELECT docs.id, window_start FROM TUMBLE(TABLE docs, at, INTERVAL '1 day')",
    "SELECT d.id, m.team FROM docs d JOIN members FOR SYSTEM_TIME AS OF d.at AS m ON m.name = d.tags[1]",
    "SELECT id, tenant FROM row_versions(docs) WHERE version_end IS NULL",
    "SELECT * FROM v0 WHERE team = 2",
)
CONDITIONS = (
    "tenant = 'acme' AND docs.id > 1",
    "current_user = 'ANONYMOUS' OR 'ann' = ANY (tags)",
    "team IN (SELECT team FROM members WHERE name = 'bob')",
    "EXISTS (SELECT * FROM members m WHERE name = 'ann' AND m.org = tenant)",
    "NOT EXISTS (SELECT 1 FROM members WHERE members.team = docs.team)",
    "(SELECT count(*) FROM members WHERE org = tenant AND team <> id) > 0",
    "EXISTS (SELECT 1 FROM unnest(tags) AS tag WHERE tag = 'bob' AND team = 2)",
)


def define_all(app):
    for number, query in enumerate(QUERIES):
        app.sql(f"CREATE VIEW v{number} AS {query}")
    app.sql("ALTER TABLE docs ENABLE ROW LEVEL SECURITY", "GRANT SELECT ON docs, members TO PUBLIC")
    for number, condition in enumerate(CONDITIONS):
        app.sql(f"CREATE ROLE r{number}", f"CREATE POLICY p{number} ON docs TO r{number} USING ({condition})")


def results_of_all(app):
    results = {}
    with app.connect() as session:
        for number, query in enumerate(QUERIES):
            cursor = session.execute(f"SELECT * FROM v{number}")
            results[query] = [[column.name for column in cursor.description], *cursor.fetchall()]
        for number, condition in enumerate(CONDITIONS):
            session.execute(f"SET ROLE r{number}")
            results[condition] = session.execute("SELECT price FROM docs").fetchall()
            assert 0 < len(results[condition]) < 3, f"{condition} allows {results[condition]}"
    return results


def expect_results(app, expected, moment):
    for text, rows in results_of_all(app).items():
        expect_rows(f"{text} after {moment}", rows, expected[text])


def dump_of(app):
    return [line for (line,) in app.sql("SHOW DUMP")]


def protect(app, *policies):
    app.create_user("ann")
    app.sql("ALTER TABLE docs ENABLE ROW LEVEL SECURITY", "GRANT SELECT ON docs, members TO ann", *policies)


def test_views_and_policies_keep_their_meaning_in_the_server_and_in_a_dump():
    with Deployment() as app, Deployment() as restored:
        app.sql(*TABLES)
        define_all(app)
        expected = results_of_all(app)
        for migration in MIGRATIONS:
            app.sql(*migration.split(";"))
        expect_results(app, expected, "the migrations")

        restored.sql(*(line for line in dump_of(app) if not line.startswith("--")))
        with restored.connect() as session:
            for table in ("docs", "people"):
                for row in app.sql(f"SELECT * FROM {table}"):
                    session.execute(f"INSERT INTO {table} VALUES ({', '.join(psycopg.sql.quote(value) for value in row)})")
        expect_results(restored, expected, "the restore")


@long_tier
def test_views_and_policies_of_captured_tables_keep_their_meaning():
    with Deployment() as app:
        app.upstream.sql(*TABLES)
        app.capture()
        define_all(app)
        expected = results_of_all(app)
        for migration in MIGRATIONS:
            app.migrate(migration)
            expect_results(app, expected, migration)
        app.restart()
        expect_results(app, expected, "a restart")


def test_only_a_column_that_is_read_cannot_be_removed():
    with Deployment() as app:
        app.sql(*TABLES, "CREATE VIEW teams AS SELECT name, team, org FROM members", "CREATE VIEW orgs AS SELECT org, current_user FROM teams")
        protect(app, "CREATE POLICY own ON docs USING (current_user = 'ANONYMOUS' OR price > 2 OR id IN (SELECT team FROM teams))")

        for change in (
            "ALTER TABLE docs DROP price",
            "ALTER TABLE members DROP name",
            "CREATE OR REPLACE VIEW teams AS SELECT name, team AS squad, org FROM members",
            "CREATE OR REPLACE VIEW teams AS SELECT name, team FROM members",
        ):
            assert app.refusal(change).sqlstate == "2BP01", change

        # The policy has this word, but means another column.
        app.sql("ALTER TABLE docs DROP team", "CREATE OR REPLACE VIEW teams AS SELECT org, team FROM members")
        app.sql("ALTER TABLE docs DROP price CASCADE")
        app.expect("SELECT policyname FROM pg_policies", [])


def test_a_policy_denies_until_its_dropped_column_has_a_successor():
    with Deployment() as app:
        app.upstream.sql(*TABLES)
        app.capture()
        protect(app, "CREATE POLICY everyone ON docs USING (true)",
                "CREATE POLICY outside ON docs AS RESTRICTIVE USING (NOT EXISTS (SELECT 1 FROM members m WHERE m.team = docs.team))")
        app.sql("CREATE VIEW teams AS SELECT team FROM members")
        app.expect("SELECT id FROM docs", [(3,)], user="ann")

        app.migrate("ALTER TABLE members ADD next bigint; UPDATE members SET next = team + 1", "ALTER TABLE members DROP team")
        app.expect("SELECT id FROM docs", [], user="ann")
        cause = 'column "team" of "members" no longer exists'
        assert cause in app.sql("SELECT qual FROM pg_policies WHERE policyname = 'outside'")[0][0]
        assert cause in str(app.refusal("SELECT * FROM teams"))
        assert f"-- teams is omitted, because {cause}" in "\n".join(dump_of(app))

        app.migrate("ALTER TABLE members RENAME next TO team")
        app.expect("SELECT id FROM docs", [(1,)], user="ann")
        app.expect("SELECT * FROM teams", [(2,), (3,)])

        app.migrate("ALTER TABLE members ALTER team TYPE text")
        app.expect("SELECT id FROM docs", [], user="ann")
        app.expect("SELECT * FROM teams", [("2",), ("3",)])


@long_tier
def test_a_policy_never_reads_a_successor_before_it_has_its_values():
    with Deployment() as app:
        app.upstream.sql(*TABLES)
        app.capture()
        protect(app, "CREATE POLICY others ON docs USING (tenant IS DISTINCT FROM 'acme')")
        with app.connect("ann") as ann:
            for _ in range(5):
                [(before,)] = app.sql("SELECT max(altered_lsn) FROM daybook.definitions")
                app.upstream.sql("""ALTER TABLE docs ADD next text; UPDATE docs SET next = tenant, price = price + 1;
                                    ALTER TABLE docs DROP tenant; ALTER TABLE docs RENAME next TO tenant""")
                expected = app.upstream.sql("SELECT id, price FROM docs WHERE id = 2")

                def has_arrived(expected=expected):
                    try:
                        rows = ann.execute("SELECT id, price FROM docs", prepare=True).fetchall()
                    except psycopg.errors.SerializationFailure:
                        return False
                    assert [row[0] for row in rows] == [2], rows
                    return rows == expected

                wait_until("the migration arrives", has_arrived)
                app.wait()
        assert "since a migration" in str(app.refusal(f"SELECT id FROM docs AS OF LSN {before}", user="ann"))


@long_tier
def test_writes_lookups_and_subscriptions_follow_a_policy_through_renames():
    with Deployment() as app:
        app.sql(*TABLES, "CREATE INDEX by_tenant ON docs (tenant)", "CREATE VIEW everything WITH (security_barrier) AS SELECT * FROM docs")
        protect(app, "GRANT INSERT ON docs TO ann", "CREATE POLICY own ON docs USING (tenant = 'acme') WITH CHECK (tenant = 'acme')")
        with app.connect("ann") as ann, ann.transaction():
            ann.execute("DECLARE changes CURSOR FOR SUBSCRIBE (SELECT id FROM docs WHERE id > 2)")
            assert ann.execute("FETCH 1 changes").fetchone()[-1] == 3
            app.sql("ALTER TABLE docs RENAME tenant TO org", "ALTER TABLE docs ADD tenant text")
            app.sql("INSERT INTO docs (id, org, tenant) VALUES (4, 'globex', 'acme')", "INSERT INTO docs (id, org) VALUES (5, 'acme')")
            assert ann.execute("FETCH 1 changes").fetchone()[-1] == 5

        assert "Index scan on docs (org)" in str(app.sql("EXPLAIN SELECT * FROM everything WHERE tenant = 'globex'"))
        app.sql("ALTER POLICY own ON docs USING (tenant = 'acme')")
        app.expect("SELECT qual, with_check FROM pg_policies", [("(tenant = 'acme')", "(\"org\" = 'acme')")])
        app.expect("SELECT id FROM docs", [(4,)], user="ann")
        app.sql("INSERT INTO docs (id, org) VALUES (6, 'acme')", user="ann")
        assert app.refusal("INSERT INTO docs (id, tenant) VALUES (7, 'acme')", user="ann").sqlstate == "42501"


@long_tier
def test_only_a_new_statement_binds_a_view_to_other_columns():
    with Deployment() as app:
        views = ("CREATE OR REPLACE VIEW plain AS SELECT a FROM t", "CREATE OR REPLACE MATERIALIZED VIEW stored AS SELECT a FROM t")
        both = "SELECT * FROM plain, stored"
        app.sql("CREATE TABLE t (a int, b int)", *views, "ALTER TABLE t ADD c int")
        app.expect("SHOW CREATE VIEW plain", [("plain", views[0])])

        app.sql("ALTER TABLE t RENAME a TO old", "ALTER TABLE t RENAME b TO a", "TRUNCATE t", "INSERT INTO t (old, a) VALUES (1, 2)")
        app.expect(both, [(1, 1)])
        app.sql("CREATE TABLE next AS SELECT 4 AS a, 3 AS old", "BEGIN; ALTER TABLE t RENAME TO former; ALTER TABLE next RENAME TO t; COMMIT")
        app.expect(both, [(3, 3)])
        app.sql(*views)
        app.expect(both, [(4, 4)])
        app.sql("ALTER TABLE t RENAME a TO b", "ALTER TABLE t RENAME old TO a", *views)
        app.expect(both, [(3, 3)])


@long_tier
def test_a_temporary_view_does_not_apply_its_column_ids_to_another_table():
    with Deployment() as app, app.connect() as session:
        app.sql("CREATE TABLE t AS SELECT 1 AS a, 2 AS b")
        session.execute("CREATE TEMPORARY VIEW own AS SELECT a FROM t")
        app.sql("ALTER TABLE t RENAME a TO c")
        assert session.execute("SELECT a FROM own").fetchall() == [(1,)]
        app.sql("DROP TABLE t", "CREATE TABLE t AS SELECT 4 AS b, 3 AS a")
        assert session.execute("SELECT a FROM own").fetchall() == [(3,)]


@long_tier
def test_the_query_of_a_sink_keeps_its_columns():
    with Deployment() as app:
        app.sql("CREATE TABLE clicks (page text)",
                f"CREATE SINK copied FROM (SELECT * FROM clicks) INTO POSTGRES (connection = '{app.replica.url}', table = 'pages')")
        app.sql("ALTER TABLE clicks RENAME page TO url", "ALTER TABLE clicks ADD page text", "ALTER SINK copied SET (table = 'pages')")
        app.restart()
        app.sql("INSERT INTO clicks (url, page) VALUES ('/home', 'other')", f"WAIT FOR SINK copied TIMEOUT {WAIT_MS_MAX}")
        assert app.replica.sql("SELECT page FROM pages") == [("/home",)]
        assert '"url" AS "page"' in app.sql("SHOW CREATE SINK copied")[0][1]
