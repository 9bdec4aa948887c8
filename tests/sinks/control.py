"""Scenarios for the statements, rights, settings and commands of sinks. They use the webhook target."""

import json
import urllib.error

import psycopg
from harness import wait_until
from node import Daybook


class ControlChecks:
    def into(self, name):
        """The INTO clause, with its secrets in the statement."""
        return "INTO WEBHOOK ({})".format(", ".join(f"{option} = '{value}'" for option, value in self.options(name).items()))

    def check_dependencies(self, test):
        """Sinks follow a rename, prevent a change that would break them, and are dropped with their own views."""
        sql, table = test.daybook.sql, test.table()
        table.fill([1, 2])
        sink = test.sink(self, table)
        for name in ("summed", "second"):
            sql(f"CREATE SINK {name} FROM (SELECT id, sum(n) AS n FROM {table.view} GROUP BY id) {self.into(name)}")

        sql("CREATE SINK IF NOT EXISTS summed FROM missing INTO WEBHOOK (); DROP SINK second; DROP SINK IF EXISTS second")
        assert not sql("SELECT name FROM daybook.definitions WHERE name LIKE '%second'")
        assert "(sink)" not in refuses(sql, f"DROP MATERIALIZED VIEW {table.view}", sink.name) + str(sql("SHOW VIEWS"))
        refuses(sql, f"CREATE SINK {table.view} FROM {table.view} INTO TOPIC", "its own name")
        refuses(sql, f"CREATE OR REPLACE MATERIALIZED VIEW {table.view} AS SELECT n FROM {table.name}", "invalid")
        refuses(sql, 'ALTER MATERIALIZED VIEW "(sink) summed" RENAME TO other', "reserved")
        refuses(sql, "ALTER SINK summed SET (key = 'n')", "cannot be changed")
        refuses(sql, "ALTER SINK summed SET (color = 'red')", "color")
        refuses(sql, "BEGIN; ALTER SINK summed PAUSE", "transaction")

        sql(f"ALTER MATERIALIZED VIEW {table.view} RENAME TO renamed")
        table.view = "renamed"
        table.put(1, n=10)
        sink.compare()
        assert all("renamed" in row["input"] for row in sql("SELECT input FROM daybook.sinks"))

        sql(f"CREATE OR REPLACE MATERIALIZED VIEW renamed AS SELECT * FROM {table.name} WHERE id = 1")
        sink.compare()
        sql("WAIT FOR SINK summed TIMEOUT 120000")
        assert self.rows("summed", ["id"]) == [{"id": 1, "n": 10}]

        sql(f"DROP TABLE {table.name} CASCADE")
        assert not sql("SELECT name FROM daybook.definitions WHERE name LIKE '%summed' OR kind = 'sink'")

    def check_commands(self, test):
        """Parked rows are listed, skipped and retried. All three ways to wait time out while the sink is paused."""
        def run(*words):
            return json.loads(daybook.command("--json", "sink", *words).stdout)

        daybook, table = test.daybook, test.table()
        table.fill([1, 2, 3])
        with self.answering(lambda id, event: 422 if event.get("key") in ({"id": 1}, {"id": 2}) else 200):
            sink = test.sink(self, table)
            assert run("wait", sink.name)["parked_rows"] == 2
            assert [(row["name"], row["parked_rows"]) for row in run("list")] == [(sink.name, 2)]
            assert "422" in daybook.command("sink", "parked", sink.name).stdout
            assert f'daybook_sink_parked_rows{{sink="{sink.name}"}} 2' in daybook.member.get("/metrics")

            ids = {json.loads(row["data"])["id"]: row["id"] for row in run("parked", sink.name)}
            assert run("skip", sink.name, str(ids[1])) == {"skipped": 1} and run("retry", sink.name) == {"retrying": 1}
        wait_until(sink.parked, lambda: not sink.parked())
        assert sorted(row["id"] for row in self.rows(sink.name, ["id"])) == [2, 3]

        sink.alter("PAUSE")
        wait_until(sink.status, lambda: sink.status()["state"] == "paused")
        table.fill([1])
        with psycopg.connect(f"postgresql://test@{daybook.member.addresses['sql']}/daybook", autocommit=True) as connection:
            connection.execute(f"SELECT * FROM {table.name}")
            token = connection.execute("SHOW daybook.last_token").fetchone()[0]
            path = f"/sinks/{sink.name}/wait?token={token}&timeout_ms="
            refuses(connection.execute, f"WAIT FOR SINK {sink.name} TOKEN '{token}' TIMEOUT 50", "paused")
            assert "paused" in daybook.command("sink", "wait", sink.name, "--token", token, "--timeout-ms=50", check=False).stderr
            assert [status_of(daybook, each) for each in (f"{path}50", f"{path}x", "/sinks/missing/wait")] == [408, 400, 404]

            sink.alter("RESUME")
            reached = json.loads(daybook.member.get(f"{path}120000"))
            assert not sink.differences()
            assert connection.execute(f"WAIT FOR SINK {sink.name} TOKEN %s", [token]).fetchall() == [(reached["lsn"], 0)]

    def check_status(self, test):
        """An input has its name as in other catalogs, and a failed sink has a lag even without new rows."""
        def status():
            return sql("SELECT * FROM daybook.sinks WHERE name = 'watched'")[0]

        sql, secret = test.daybook.sql, test.secrets / "watched"
        secret.write_text(self.secret)
        for statement in ("CREATE SCHEMA shop", "CREATE TABLE shop.notes (n INT)", "INSERT INTO shop.notes VALUES (1)",
                          f"CREATE SINK watched FROM shop.notes {self.into('watched')}", "ALTER SINK watched SET (secret_file = 'watched')",
                          "WAIT FOR SINK watched TIMEOUT 120000"):
            sql(statement)
        assert (status()["input"], status()["lag_ms"]) == ("shop.notes", "0"), status()

        secret.unlink()
        sql("ALTER SINK watched PAUSE; ALTER SINK watched RESUME")
        wait_until(status, lambda: status()["state"] == "failed" and status()["lag_ms"] != "0")

        secret.write_text(self.secret)
        wait_until(status, lambda: status()["lag_ms"] == "0")
        sql("DROP SINK watched")

    def check_settings(self, test):
        """Settings decide which secrets a sink can read, and whether it runs. Other options do not change its position."""
        def restart():
            member.stop()
            daybook.cluster.settle()

        daybook = Daybook(test.directory / "configured", {"secrets.directory": test.secrets, "secrets.environment": "HOOK_*"}, 1)
        member = daybook.member
        member.environment["HOOK_SECRET"] = self.secret
        restart()

        daybook.sql("CREATE TABLE notes (n INT); INSERT INTO notes VALUES (1)")
        daybook.sql(f"""CREATE SINK noted FROM notes INTO WEBHOOK (url = '{self.options("noted")["url"]}',
                            secret_env = 'HOOK_SECRET', authorization = 'Bearer sesame', tls_ca_file = 'ca.pem')""")
        daybook.sql("WAIT FOR SINK noted TIMEOUT 120000")
        daybook.sql("ALTER SINK noted SET (concurrency = 2)")
        daybook.sql("INSERT INTO notes VALUES (2)")
        daybook.sql("WAIT FOR SINK noted TIMEOUT 120000")
        assert self.rows("noted", []) == [{"n": 1}, {"n": 2}]

        refuses(daybook.sql, "ALTER SINK noted SET (authorization_env = 'PATH')", "secrets.environment")
        refuses(daybook.sql, "CREATE SOURCE s FROM POSTGRES (connection = 'port=1', password_file = '/etc/passwd')", "secrets.directory")
        shown = str(daybook.sql("SELECT definition FROM daybook.definitions")) + member.log.read_text()
        assert "authorization" in shown and "sesame" not in shown and self.secret not in shown

        member.environment["DAYBOOK_NODE_RUN_SINKS"] = "false"
        restart()
        assert daybook.sql("SELECT state FROM daybook.sinks") == [{"state": "disabled"}]
        daybook.sql("DROP SINK noted")
        daybook.cluster.stop()

    def check_rights(self, test):
        """Each statement is refused until the user has all of its rights."""
        daybook = Daybook(test.directory / "protected", {"secrets.directory": test.secrets, "sinks.require_connection": "false"}, 1)
        daybook.command("user", "create", "root", "--admin", "--password-stdin", input="root-password")
        daybook.command("--user=root", "--password=root-password", "user", "create", "ann", "--password-stdin", input="ann-password")
        address = daybook.member.addresses["sql"]
        root, ann = (psycopg.connect(f"postgresql://{user}:{user}-password@{address}/daybook", autocommit=True).execute for user in ("root", "ann"))

        def needs(statement, *rights):
            """Afterwards root owns what ann has created, because an owner needs no rule."""
            for missing in (*rights, None):
                granted = [right for right in rights if right != missing]
                for right in granted:
                    root(f"GRANT {right} TO ann")
                refuses(ann, statement, "permission denied") if missing else ann(statement)
                root("REASSIGN OWNED BY ann TO root")
                for right in granted:
                    root(f"REVOKE {right} FROM ann")

        root("CREATE TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1)")
        creating = ["CREATE ON SINK hook", "SELECT ON notes", "READ ON SECRET 'ca.pem'"]
        with self.answering(lambda id, event: 422):
            needs(f"CREATE SINK hook FROM notes {self.into('hook')}", *creating)
            needs("WAIT FOR SINK hook TIMEOUT 120000", "DESCRIBE ON SINK hook")
            needs("ALTER SINK hook PAUSE", "ALTER ON SINK hook")

        # New options would use the rights of the owner.
        for right in ("ALTER ON SINK hook", *creating):
            root(f"GRANT {right} TO ann")
        refuses(ann, "ALTER SINK hook SET (concurrency = 1)", "must be owner")
        root("ALTER SINK hook OWNER TO ann")
        ann("ALTER SINK hook SET (concurrency = 1)")
        for right in reversed(("ALTER ON SINK hook", *creating)):
            root(f"REVOKE {right} FROM ann")
            assert "its owner" in ann("SELECT last_error FROM daybook.sinks").fetchone()[0], right
        root("ALTER SINK hook OWNER TO root")

        needs("CREATE SINK copies FROM TOPIC notes INTO TOPIC (topic = 'copy')",
              "CREATE ON SINK copies", "READ ON TOPIC notes", "WRITE ON TOPIC copy", "CREATE ON TOPIC copy")

        for right, visible in {"ALL ON VIEW 'hook'": (0, 0), "DESCRIBE ON SINK hook": (1, 0), "READ ON SINK hook": (1, 1)}.items():
            root(f"GRANT {right} TO ann")
            assert (ann("SELECT * FROM daybook.sinks").rowcount, ann("SELECT * FROM daybook.parked_rows").rowcount) == visible, right

        # A row over which the query fails is parked with values that the view does not show.
        root("CREATE TABLE staff (pay TEXT); INSERT INTO staff VALUES ('private')")
        root("CREATE VIEW paid AS SELECT pay::int > 0 AS paid FROM staff")
        root("GRANT ALL ON SINK paid_out TO ann")
        root("GRANT SELECT ON paid TO ann")
        root(f"CREATE SINK paid_out FROM paid {self.into('paid_out')}")
        ann("WAIT FOR SINK paid_out TIMEOUT 120000")
        assert ["private" in str(user("SELECT * FROM daybook.parked_rows").fetchall()) for user in (root, ann)] == [True, False]

        root(f"CREATE CONNECTION hooks TO {self.into('hooks').removeprefix('INTO ')}")
        root("ALTER CONNECTION hooks SET (targets = 'team/*')")
        create = "CREATE SINK team FROM notes INTO WEBHOOK CONNECTION hooks (path = '{}')".format
        for path, words in {"other": "does not allow", "team/../other": "must consist", "team/%2e%2e/other": "must consist"}.items():
            refuses(root, create(path), words)
        needs(create("team/notes"), "CREATE ON SINK team", "SELECT ON notes", "USAGE ON CONNECTION hooks")
        assert "/hooks/team/notes" in self.accepted
        root("DROP CONNECTION hooks CASCADE")

        needs("DROP SINK copies", "DROP ON SINK copies")
        root("GRANT ALL ON TOPIC notes TO ann")
        needs("DROP TABLE notes CASCADE", "DROP ON notes", "DROP ON SINK hook")

        def audited():
            return str(root("SELECT value::jsonb ->> 'statement' FROM records('_audit') WHERE value::jsonb ->> 'user' = 'ann'").fetchall())

        wait_until(audited, lambda: "CREATE SINK hook FROM notes" in audited())
        assert f"https://127.0.0.1:{self.port}/****" in audited() and "/hook" not in audited() and "sesame" not in audited(), audited()
        daybook.member.stop()


def refuses(execute, statement, words):
    try:
        execute(statement)
    except psycopg.Error as error:
        assert words in str(error), f"{statement}: {error}"
        return str(error)
    else:
        raise AssertionError(f"{statement} has succeeded")


def status_of(daybook, path):
    try:
        daybook.member.get(path)
    except urllib.error.HTTPError as error:
        return error.code
    return 200
