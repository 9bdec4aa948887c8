"""`daybook apply` makes the server equal to a folder of SQL files, and `daybook test` tests that folder."""

import concurrent.futures
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import threading

import psycopg
from databases import PASSWORD
from deployment import ADMINISTRATOR, WAIT_MS_MAX, Deployment
from harness import PROGRAM, ROOT, WAIT_SECONDS_MAX, long_tier, wait_until
from three_members import running_cluster, session_of, sql
from webhooks import SECRET, Receiver

SHOP = ROOT / "examples" / "shop"
# No statement is in the order in which it can run.
DEFINITIONS = """
    GRANT SELECT ON best, orders TO clerks;
    COMMENT ON MATERIALIZED VIEW best IS 'The best customer';
    CREATE SINK feed FROM reports.spend INTO TOPIC;
    CREATE MATERIALIZED VIEW best AS SELECT * FROM reports.spend ORDER BY total DESC LIMIT 1;
    CREATE INDEX by_total ON reports.spend (total);
    CREATE MATERIALIZED VIEW reports.spend AS SELECT customer, sum(gross(amount)) AS total FROM paid GROUP BY customer;
    CREATE VIEW paid AS SELECT * FROM orders WHERE amount > 0;
    CREATE POLICY own ON orders USING (customer = current_user);
    ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
    CREATE TABLE orders (id int PRIMARY KEY, customer text NOT NULL, amount int CHECK (amount < 1000), code text UNIQUE);
    CREATE FUNCTION gross(net int) RETURNS int RETURN net * 2;
    CREATE SCHEMA reports;
    CREATE ROLE clerks"""


class SignedIn(Deployment):
    """Its commands that use SQL sign in as the administrator."""

    def run(self, *words, **more):
        return super().run(*words if words[0] == "topic" else ["--user", ADMINISTRATOR, "--password", PASSWORD, *words], **more)


class Project:
    def __init__(self, server, text, name="test"):
        self.server = server
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-project-")
        self.path = pathlib.Path(self.temporary.name)
        self.write("project.toml", f'name = "{name}"')
        self.write("all.sql", text)

    def write(self, name, text):
        (self.path / name).parent.mkdir(exist_ok=True)
        (self.path / name).write_text(text)

    def edit(self, old, new, name="all.sql"):
        text = (self.path / name).read_text()
        assert old in text, old
        self.write(name, text.replace(old, new))

    def changes(self, command, *flags):
        listed = json.loads(self.server.run("--json", command, self.path, *flags).stdout)
        return [" ".join(filter(None, [each["action"], each["kind"], each["name"], each["loss"] and "LOSS"])) for each in listed]

    def apply(self, *flags):
        """Returns the changes. They must be those of the plan, and a second run must have none."""
        planned = self.changes("plan")
        made = self.changes("apply", *flags)
        assert sorted(made) == sorted(planned), (made, planned)
        assert (remaining := self.changes("plan")) == [], remaining
        return made

    def refusal(self, command="apply"):
        return self.server.run(command, self.path, status=1).stderr


def versions(app):
    return app.sql("SELECT name, altered_lsn FROM daybook.definitions ORDER BY name")


def test_a_project_is_created_changed_and_removed():
    with SignedIn() as app:
        app.sql("CREATE TABLE by_hand (id int)")
        project = Project(app, DEFINITIONS)
        assert "create materialized view best" in project.changes("plan")
        assert [name for name, _ in versions(app)] == ["by_hand"]
        project.apply()
        app.sql("INSERT INTO orders VALUES (1, 'ann', 5, 'a'), (2, 'bob', 7, 'b')", "CREATE INDEX mine ON best (total)", "GRANT SELECT ON paid TO clerks")
        app.expect("SELECT * FROM best", [("bob", 14)])

        before = versions(app)
        project.edit("CREATE VIEW paid AS", "-- A comment.\ncreate view   paid\n as")
        assert project.changes("apply") == [] and versions(app) == before

        project.edit("net * 2", "net * 3")
        assert project.apply() == ["replace function gross()", "rebuild materialized view reports.spend"]
        app.expect("SELECT * FROM best", [("bob", 21)])

        project.edit("code text UNIQUE", "code text, note text DEFAULT 'none'")
        project.edit("ON best, orders TO", "ON best TO")
        project.edit("(total);", "(total, customer);")
        project.edit("create view   paid", "CREATE MATERIALIZED VIEW paid")
        made = project.apply()
        assert {"alter table orders", "drop index orders_code_key", "replace index reports.by_total", "replace materialized view paid"} <= set(made), made
        app.sql("INSERT INTO orders (id, customer, amount, code) VALUES (3, 'ann', 9, 'a')")
        app.expect("SELECT * FROM best", [("ann", 42)])
        app.expect("SELECT has_table_privilege('clerks', 'orders', 'SELECT'), has_table_privilege('clerks', 'best', 'SELECT')", [(False, True)])
        app.expect("SELECT indexname FROM pg_indexes WHERE indexname = 'mine'", [("mine",)])

        project.write("all.sql", "")
        assert "drop table orders LOSS" in project.changes("plan")
        before = versions(app)
        assert "--accept-loss" in project.refusal() and versions(app) == before
        project.apply("--accept-loss")
        assert [name for name, _ in versions(app)] == ["by_hand"]


def test_a_mistake_names_its_line_and_changes_nothing():
    with SignedIn() as app:
        project = Project(app, DEFINITIONS)
        project.apply()
        before = versions(app)

        for text, expected in {
            "CREATE TABLE more (id int);\nCREATE VIEW wrong AS\nSELECT missing FROM orders": "bad.sql:3: column",
            "CREATE TABLE more (a int PRIMARY KEY, b int PRIMARY KEY)": "bad.sql:1: a table can have only one PRIMARY KEY",
            "INSERT INTO orders VALUES (1)": "bad.sql:1: a project cannot contain this INSERT",
            "CREATE VIEW paid AS SELECT 1": 'declares "paid" twice',
            "CREATE SINK hook FROM best INTO WEBHOOK (url = '${NOT_SET}')": "bad.sql:1: the variable NOT_SET is not set",
            "CREATE SINK hook FROM best INTO TOPIC (colour = 'red')": 'no option "colour"',
        }.items():
            project.write("bad.sql", text)
            assert expected in (error := project.refusal()), (text, error)
        project.write("bad.sql", "")

        assert 'belongs to the project "test"' in Project(app, "CREATE VIEW paid AS SELECT 1", name="other").refusal()
        project.edit("id int PRIMARY KEY, customer text NOT NULL", "id int, customer text PRIMARY KEY")
        assert "primary key" in (error := project.refusal()), error
        project.edit("id int, customer text PRIMARY KEY", "id int PRIMARY KEY, customer text NOT NULL")
        project.edit(", code text UNIQUE", "")
        assert "used by view paid" in (error := project.refusal()), error
        project.edit("SELECT * FROM orders", "SELECT customer, amount FROM orders")
        assert 'the values of column "code"' in (error := project.refusal()), error
        assert versions(app) == before


def test_a_change_of_how_a_column_is_read_or_compared_is_not_overlooked():
    with SignedIn() as app:
        tables = """
            CREATE TOPIC 'clicks';
            CREATE TABLE clicks (at timestamptz UNIT SECONDS) FROM TOPIC clicks;
            CREATE TABLE countries (code varchar(2))"""
        project = Project(app, tables)
        project.apply()

        for old, new, expected in [
            ("UNIT SECONDS", "UNIT MILLISECONDS", 'column "at"'),
            ("varchar(2)", "char(2)", "code"),
        ]:
            project.write("all.sql", tables.replace(old, new))
            assert expected in (error := project.refusal()), (new, error)


def test_a_rebuild_that_would_lose_history_needs_the_flag():
    with SignedIn() as app:
        project = Project(app, "CREATE TOPIC 'clicks'; CREATE TABLE clicks (n int) FROM TOPIC clicks; CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM clicks")
        project.changes("apply")
        app.sql("INSERT INTO clicks VALUES (1), (2)")
        app.expect("SELECT * FROM total", [(3,)])
        app.run("topic", "trim", "clicks", "--all")
        app.sql("INSERT INTO clicks VALUES (2)")

        project.edit("sum(n)", "sum(n + 1)")
        assert project.changes("plan") == ["replace materialized view total LOSS"]
        assert "nothing was changed" in project.refusal()
        project.apply("--accept-loss")
        app.expect("SELECT * FROM total", [(3,)])


def test_a_view_of_another_kind_keeps_its_policies_and_grants():
    with SignedIn() as app:
        app.create_user("ann")
        project = Project(app, """
            CREATE TABLE notes (id int PRIMARY KEY, author text);
            CREATE MATERIALIZED VIEW listed AS SELECT id, author FROM notes;
            CREATE INDEX by_author ON listed (author);
            ALTER MATERIALIZED VIEW listed ENABLE ROW LEVEL SECURITY;
            CREATE POLICY own ON listed USING (author = current_user)""")
        project.apply()
        app.sql("INSERT INTO notes VALUES (1, 'ann'), (2, 'bob'), (3, 'ann')", "GRANT SELECT ON listed TO ann",
                "CREATE POLICY early ON listed AS RESTRICTIVE USING (id < 3)")

        for old, new in [("listed AS SELECT", "listed WITH (refresh = '1 hour') AS SELECT"), ("SELECT id, author", "SELECT id, 1 AS one, author"),
                         (" WITH (refresh = '1 hour')", "")]:
            project.edit(old, new)
            assert project.apply() == ["replace materialized view listed"], new
            assert app.sql("SELECT id FROM listed", user="ann") == [(1,)], new

        project.write("all.sql", "CREATE TABLE notes (id int PRIMARY KEY, author text); CREATE VIEW listed AS SELECT id, author FROM notes")
        assert "cannot keep its parts" in project.refusal()


def test_a_view_on_a_schedule_follows_its_inputs():
    with SignedIn() as app:
        project = Project(app, """
            CREATE TABLE items (id int PRIMARY KEY, n int);
            CREATE VIEW chosen AS SELECT id, n FROM items;
            CREATE MATERIALIZED VIEW doubled WITH (refresh = '1 day') AS SELECT n * 2 AS twice FROM chosen""")
        project.apply()
        app.sql("INSERT INTO items VALUES (1, 1), (2, 2)")

        project.edit("FROM items", "FROM items WHERE id = 2")
        assert project.apply() == ["replace view chosen", "rebuild materialized view doubled"]
        assert app.sql("SELECT * FROM doubled") == [(4,)]

        project.edit("id, n FROM", "id, n + 1 AS m FROM")
        project.edit("n * 2", "m * 2")
        assert project.apply() == ["replace view chosen", "replace materialized view doubled"]
        assert app.sql("SELECT * FROM doubled") == [(6,)]


def test_a_user_with_few_rights_deploys_in_its_own_schema():
    with SignedIn() as app:
        app.create_user("ann")
        app.sql("CREATE SCHEMA team AUTHORIZATION ann", "CREATE TABLE open (id int PRIMARY KEY)", "CREATE TABLE closed (id int PRIMARY KEY)",
                "GRANT SELECT ON open TO ann")
        apply = "APPLY PROJECT {} AS $$ {} $$".format
        app.sql(apply("core", "CREATE VIEW one AS SELECT 1; GRANT SELECT ON one TO ann"))

        assert app.sql(apply("team", "CREATE MATERIALIZED VIEW team.n AS SELECT count(*) FROM open"), user="ann")[0][0] == "create"
        for project, script in [("team", "CREATE VIEW team.leak AS SELECT * FROM closed"), ("team", "GRANT SELECT ON closed TO ann"), ("core", ""),
                                ("team", "CREATE CONNECTION c TO WEBHOOK (url = 'http://127.0.0.1:1')")]:
            assert app.refusal(apply(project, script), user="ann").sqlstate == "42501", script


def test_a_dumped_folder_is_adopted_and_deployed_elsewhere():
    with SignedIn() as app, SignedIn() as other:
        receiver = Receiver()
        app.upstream.sql("CREATE TABLE people (id uuid PRIMARY KEY, name varchar(20), tags text[], born timestamptz, score numeric(5, 2))")
        app.capture()
        for statement in reversed(DEFINITIONS.split(";")):
            app.sql(statement)
        app.sql("CREATE MATERIALIZED VIEW named AS SELECT name, count(*) FROM people GROUP BY name",
                "CREATE MATERIALIZED VIEW daily WITH (refresh = '1 day') AS SELECT count(*), now() FROM named",
                f"CREATE SINK hook FROM named INTO {receiver.target()}")

        project = Project(app, "")
        shutil.rmtree(project.path)
        printed = app.run("dump", "--folder", project.path).stdout
        assert "SINK_HOOK_SECRET" in printed and SECRET not in (project.path / "sinks" / "hook.sql").read_text(), printed
        for server in app, other:
            server.environment = server.environment | {"SINK_HOOK_SECRET": SECRET, "SINK_HOOK_URL": receiver.url, "SOURCE_APP_CONNECTION": app.upstream.url}

        before = versions(app)
        made = project.apply()
        assert {change.split()[0] for change in made} == {"adopt"} and versions(app) == before, made

        project.write("tests/named.sql", "INSERT INTO people (id, name) VALUES (gen_random_uuid(), 'ann'); EXPECT named VALUES ('ann', 1)")
        app.run("test", project.path)

        app.sql("DROP SOURCE app")
        project.server = other
        project.changes("apply")
        assert (remaining := project.changes("plan")) == [], remaining
        app.upstream.sql("INSERT INTO people VALUES (gen_random_uuid(), 'ann')")
        other.wait()
        other.expect("SELECT * FROM named", [("ann", 1)])


def test_a_dumped_folder_has_the_tables_of_a_dropped_source():
    with SignedIn() as app:
        app.upstream.sql("CREATE TABLE people (id uuid PRIMARY KEY, name varchar(20), born timestamptz, score numeric(5, 2))")
        app.capture()
        app.sql("DROP SOURCE app")

        project = Project(app, "")
        shutil.rmtree(project.path)
        app.run("dump", "--folder", project.path)
        app.run("test", project.path)
        assert project.apply() == ["adopt table people"]


def test_tests_need_no_server_and_set_the_clock():
    project = Project(None, """
        CREATE SOURCE app FROM POSTGRES (connection = '${NOT_SET}') FOR ALL TABLES;
        CREATE SINK hook FROM recent INTO WEBHOOK (url = '${NOT_SET}', secret = '${NOT_SET}');
        CREATE TOPIC 'order' WITH ("daybook.streams" = 'true');
        CREATE MATERIALIZED VIEW recent AS SELECT id, at FROM visits WHERE at > now() - interval '1 hour';
        CREATE MATERIALIZED VIEW kinds AS SELECT type, count(*) FROM events('order') GROUP BY type""")
    project.write("tests/setup.sql", "CREATE TABLE visits (id int PRIMARY KEY, at timestamptz DEFAULT now())")
    project.write("tests/clock.sql", """
        SET CLOCK '2020-02-02 10:00';
        INSERT INTO visits (id) VALUES (1);
        SET CLOCK '2020-02-02 10:59:59';
        INSERT INTO visits (id) VALUES (2);
        EXPECT recent VALUES (1, '2020-02-02 10:00'), (2, '2020-02-02 10:59:59');
        SET CLOCK '2020-02-02 11:00';
        EXPECT (SELECT id, now() FROM recent) VALUES (2, '2020-02-02 11:00');
        SET CLOCK '2031-01-01';
        EXPECT recent EMPTY""")
    project.write("tests/events.sql", "APPEND TO 'order-1' TYPE 'Paid' DATA '{\"n\": 1}';\nEXPECT kinds VALUES ('Paid', 2), ('Sent', NULL)")

    ran = subprocess.run([PROGRAM, "test", project.path], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    lines = [" ".join(line.replace(f"{project.path}/", "").split()) for line in ran.stdout.splitlines() if line]
    assert lines == ["ok tests/clock.sql", "FAILED tests/events.sql", "tests/events.sql:2: kinds has other rows than expected",
                     "- missing Paid | 2", "- missing Sent | NULL", "+ unexpected Paid | 1"], (ran.stdout, ran.stderr)
    assert ran.returncode == 1 and ran.stderr == "error: 1 of 2 tests failed\n", ran.stderr


def test_the_tests_of_the_shop_pass():
    subprocess.run([PROGRAM, "test", SHOP / "project"], check=True, capture_output=True, timeout=WAIT_SECONDS_MAX)


class Readers:
    """Queries and an open page on each of `members`. The first error ends them, and `stop` raises it."""

    def __init__(self, members):
        self.has_ended = threading.Event()
        self.pool = concurrent.futures.ThreadPoolExecutor(2 * len(members))
        self.pages = [{} for _ in members]
        self.jobs = [self.pool.submit(self.query, member) for member in members]
        self.jobs += [self.pool.submit(self.follow, member, page) for member, page in zip(members, self.pages, strict=True)]

    def query(self, member):
        with session_of(member) as session:
            while not self.has_ended.wait(0.02):
                [(accounts, levels)] = session.execute("SELECT (SELECT count(*) FROM accounts), (SELECT sum(customers) FROM levels)")
                assert accounts == levels, "a view and its dependent switch at one LSN"

    def follow(self, member, page):
        with session_of(member) as session, session.transaction():
            session.execute("DECLARE page CURSOR FOR SUBSCRIBE (SELECT customer, orders FROM accounts WHERE customer LIKE 'c1%')")
            while not self.has_ended.wait(0.05):
                for _, diff, _, *row in filter(lambda change: not change[2], session.execute("FETCH 1000 FROM page").fetchall()):
                    page[tuple(row)] = page.get(tuple(row), 0) + diff

    def stop(self):
        self.has_ended.set()
        for job in self.jobs:
            job.result()


@long_tier
def test_the_shop_is_deployed_on_three_members_with_a_kill_in_the_middle():
    with Deployment() as databases, running_cluster({"cluster.election_timeout_ms": 2000}) as cluster:
        postgres = databases.upstream
        postgres.sql((SHOP / "postgres.sql").read_text(),
                     "INSERT INTO orders SELECT i, 'c' || i % 200, 'assam', 6, CASE WHEN i IN (10, 11) THEN 'void' ELSE 'paid' END FROM generate_series(1, 60000) i")
        receiver = Receiver()
        leader, *survivors = cluster.settle()
        for member in cluster.members:
            member.environment = member.environment | {"SHOP_POSTGRES": postgres.url}

        project = Project(leader, f"""
            CREATE MATERIALIZED VIEW levels AS SELECT orders, count(*) AS customers FROM accounts GROUP BY orders;
            CREATE SINK hook FROM accounts INTO {receiver.target("load = 'false'")}""")
        for name in "source.sql", "views.sql":
            shutil.copy(SHOP / "project" / name, project.path)
        project.changes("apply")
        sql(leader, f"WAIT FOR SINK hook TIMEOUT {WAIT_MS_MAX}")

        readers = Readers(survivors)

        def write():
            for order in range(100_000, 200_000):
                if readers.has_ended.wait(0.02):
                    return
                postgres.sql(f"INSERT INTO orders VALUES ({order}, 'busy', 'assam', 6, 'paid')")

        writer = threading.Thread(target=write)
        writer.start()
        try:
            project.edit("FROM orders GROUP BY customer", "FROM orders WHERE status <> 'void' GROUP BY customer", "views.sql")
            interrupted = subprocess.Popen([PROGRAM, "apply", project.path], env=os.environ | leader.environment | leader.variables(), stderr=subprocess.PIPE)
            wait_until("the build", lambda: sql(survivors[0], "SELECT 1 FROM daybook.views WHERE name = 'accounts (replacement)'"), pause_seconds=0.01)
            leader.kill()
            assert interrupted.wait(WAIT_SECONDS_MAX) == 1, "the kill comes before the switch"

            project.server = survivors[0]
            assert project.apply() == ["drop materialized view accounts (replacement)", "replace materialized view accounts"]
            for page in readers.pages:
                wait_until("the new rows on the page", lambda page=page: (page.get(("c10", 299)), page.get(("c10", 300))) == (1, 0))
        finally:
            readers.has_ended.set()
            writer.join()
        readers.stop()

        sql(survivors[1], f"WAIT FOR SINK hook TOKEN 'sources' TIMEOUT {WAIT_MS_MAX}")
        events = receiver.take()
        assert [event for event in events if event[1] != "busy"] == [("upserted", "c10", 299, 1794), ("upserted", "c11", 299, 1794)], events
        assert [(max(event[2] for event in events if event[1] == "busy"),)] == postgres.sql("SELECT count(*) FROM orders WHERE customer = 'busy'")

        cluster.settle()
        with psycopg.connect(f"postgresql://test@{leader.addresses['sql']}/daybook", autocommit=True) as returned:
            # This member has missed the build, and repeats it now.
            returned.execute(f"SET daybook.wait_ms = {WAIT_MS_MAX}")
            assert returned.execute("SELECT orders FROM accounts WHERE customer = 'c10'").fetchall() == [(299,)]


def test_a_plan_says_which_readers_cannot_continue_with_the_difference():
    def detail():
        return [each["detail"] for each in json.loads(app.run("--json", "plan", project.path).stdout)]

    receiver = Receiver()
    with SignedIn() as app:
        project = Project(app, f"""CREATE TABLE items (id int PRIMARY KEY, n int NOT NULL);
            CREATE MATERIALIZED VIEW listed AS SELECT id, n FROM items WHERE true;
            CREATE SINK feed FROM listed INTO {receiver.target()};""")
        project.apply()
        project.edit("WHERE true", "WHERE n > 0")
        assert detail() == ["is built"]
        project.edit("id, n FROM", "id, nullif(n, 1) AS n FROM")
        assert detail() == ["is built; its subscriptions end"]
        project.edit("AS n FROM", "AS n, -n AS negated FROM")
        assert detail() == ["is built; its subscriptions end; its sinks send all rows"]
