"""The holder of a JWT cannot become another user by the choice of its subject, its groups or its issuer."""

import time

import confluent_kafka
from application import AUDIENCE, Application, Issuer, refusal
from harness import WAIT_SECONDS_MAX

NOTES = [
    "CREATE ROLE customers",
    "CREATE TABLE notes (id int PRIMARY KEY, author text)",
    "ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON notes USING (author = current_user)",
    "GRANT SELECT, INSERT ON notes TO customers",
]


def test_a_subject_gives_no_rights():
    with Application({"security.administrators": "root"}) as app:
        app.sql(*NOTES, "CREATE TABLE pay (id int PRIMARY KEY)", "GRANT customers TO scanner")
        for taken in "admin", "root", "customers", "scanner":
            assert refusal(app.post, app.token(taken), "SELECT 1").status == 401
            assert "security.jwt_stored_users" in str(refusal(app.connect, app.token(taken)))

        # These names are not stored, as those in client certificates.
        app.sql("GRANT SELECT ON pay TO grantee, proprietor", "ALTER TABLE pay OWNER TO proprietor")
        app.run("acl", "allow", "principal", "all", "--topic", "*", "--view", "*")
        for name in "grantee", "proprietor", "principal":
            assert app.post(app.token(name), "SELECT current_user, session_user") == [[name, name]]
            assert refusal(app.post, app.token(name), "SELECT * FROM pay").sqlstate == "42501"
        assert "pay" not in kafka_topics(app, app.token("principal"))

        app.run("acl", "allow", "jwt::principal", "all", "--topic", "*", "--view", "*")
        assert app.post(app.token("principal"), "SELECT * FROM pay") == []
        assert "pay" in kafka_topics(app, app.token("principal"))

        app.sql("CREATE ACL DENY ALL ON VIEW '*' TO eve")
        assert app.sql("SELECT has_table_privilege(current_user, 'notes', 'select')", user=app.token("ann")) == [(True,)]
        for role in "NONE", "customers":
            assert refusal(app.sql, f"SET ROLE {role}", "SELECT * FROM notes", user=app.token("eve")).sqlstate == "42501"

        app.settings["security.jwt_stored_users"] = "true"
        app.restart()
        assert app.http("GET", "/session", app.token("admin")).json()["administrator"]
        assert app.post(app.token("grantee"), "SELECT * FROM pay") == []


def test_a_later_user_shares_nothing_with_an_end_user():
    with Application() as app:
        app.sql(*NOTES, "INSERT INTO notes VALUES (1, 'ann')", "GRANT CREATE ON SCHEMA public TO customers", 'GRANT customers TO "jwt::eve"')
        eve = app.token("eve")
        app.sql("CREATE VIEW trap AS SELECT * FROM notes", "GRANT SELECT ON trap TO PUBLIC", user=eve)

        with app.connect(eve) as connection, app.page(eve, "SELECT id FROM notes") as page:
            app.sql("CREATE USER eve SUPERUSER")
            page.wait("the end of the subscription", lambda: page.errors or not page.is_open)
            assert "subject of the token" in str(refusal(connection.execute, "SELECT * FROM notes"))

        assert app.post(app.token("bob"), "SELECT * FROM trap") == [], "the view must not run as the new administrator"
        for statement in 'CREATE USER "jwt::eve"', 'CREATE ROLE "shop::ann"':
            assert "holders of tokens" in str(refusal(app.sql, statement))


def test_a_dump_restores_what_the_holder_of_a_token_owns():
    with Application() as original, Application() as copy:
        original.sql("CREATE ROLE customers", "GRANT CREATE ON SCHEMA public TO customers")
        original.sql("CREATE TABLE drafts (id int PRIMARY KEY)", "CREATE VIEW ids AS SELECT id FROM drafts", user=original.token("ann"))
        dump = copy.directory / "dump.sql"
        dump.write_text(original.run("dump").stdout)
        copy.run("sql", "-f", dump)

        assert copy.post(copy.token("ann"), "SELECT * FROM ids") == []
        assert refusal(copy.post, copy.token("eve"), "SELECT * FROM ids").sqlstate == "42501"


def test_issuers_have_their_own_keys_users_and_roles():
    app = Application()
    shop = add_issuer(app, "shop", groups_claim="roles", roles="customers, shop_*")
    services = add_issuer(app, "services", stored_users="true")

    with app:
        app.sql(*NOTES, "CREATE ROLE shop_gold", "CREATE ROLE operators", "CREATE ACL ALLOW ALL ON CLUSTER TO operators")
        for forged in shop.token("ann", iss=app.issuer.name), app.token("admin", iss=services.name), app.token("shop::ann"), services.token("ann"):
            assert refusal(app.post, forged, "SELECT 1").status == 401
        assert app.post(services.token(app.create_user("billing")), "SELECT current_user") == [["billing"]]

        claimed = ["admin", "billing", "operators", "shop_gold"]
        roles = "SELECT name FROM unnest(ARRAY['admin', 'billing', 'operators', 'shop_gold']) AS name WHERE pg_has_role(name, 'member') ORDER BY 1"
        assert app.post(shop.token("admin", claimed), roles) == [["shop_gold"]]
        assert app.post(app.token("eve", claimed), roles) == [["operators"], ["shop_gold"]]
        for role in "NONE", "operators", "admin":
            assert refusal(app.sql, f"SET ROLE {role}", "CREATE USER mine", user=app.token("eve", claimed)).sqlstate == "42501"

        with app.connect(app.token("ann")) as ann, app.connect(shop.token("ann")) as other:
            ann.execute("INSERT INTO notes VALUES (1, current_user)")
            other.execute("INSERT INTO notes VALUES (2, current_user)")
            assert ann.execute("SELECT * FROM notes").fetchall() == [(1, "ann")]
            assert other.execute("SELECT * FROM notes").fetchall() == [(2, "shop::ann")]

            assert other.execute("SELECT usename FROM pg_stat_activity").fetchall() == [("shop::ann",)]
            assert refusal(other.execute, f"SELECT pg_terminate_backend({ann.info.backend_pid})").sqlstate == "42501"


def add_issuer(app, name, **options):
    issuer = Issuer(f"https://{name}.example")
    issuer.key_id = app.issuer.key_id
    options |= {"jwks": issuer.write_jwks(app.directory / f"{name}.json"), "issuer": issuer.name, "audience": AUDIENCE}
    app.settings |= {f"issuer.{name}.{key}": value for key, value in options.items()}
    return issuer


def kafka_topics(app, token):
    client = confluent_kafka.Producer({
        "bootstrap.servers": app.addresses["kafka"],
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "oauth_cb": lambda _: (token, time.time() + 3600),
    })
    client.poll(0)
    return client.list_topics(timeout=WAIT_SECONDS_MAX).topics
