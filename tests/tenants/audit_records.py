"""When a client gets the answer to a successful change, the audit record of that change survives a crash."""

from application import Application

RECORDS = "SELECT value::jsonb ->> 'action', value::jsonb ->> 'resource' FROM records('_audit') WHERE value::jsonb ->> 'result' = 'ok'"


def test_an_acknowledged_change_has_its_audit_record_after_a_kill():
    with Application() as app:
        app.sql("CREATE TABLE people (id int PRIMARY KEY)", "INSERT INTO people VALUES (1)")

        def sql(*statements):
            return lambda session: [session.execute(statement) for statement in statements]

        def post(path, body):
            return lambda _session: app.http("POST", path, json=body).raise_for_status()

        changes = {
            ("create_user", "bob"): lambda _session: app.create_user("bob"),
            ("create_role", "clerks"): sql("CREATE ROLE clerks"),
            ("create_view", "one"): sql("CREATE VIEW one AS SELECT 1 AS n"),
            ("create_table", "pay"): sql("BEGIN", "CREATE TABLE pay (id int PRIMARY KEY)", "INSERT INTO pay VALUES (1)", "COMMIT"),
            ("create_topic", "by_sql"): sql("CREATE TOPIC by_sql"),
            ("create_topic", "by_http"): post("/topics", {"name": "by_http"}),
            ("register_schema", "names"): post("/subjects/names/versions", {"schema": '"string"'}),
            ("erase", "people"): sql("ERASE FROM people WHERE id = 1"),
        }
        for record, change in changes.items():
            with app.connect() as session:
                # After it has written this denial, the writer pauses. So it would not write the next record by itself before the kill.
                assert app.http("GET", "/users", user=None).status_code == 401
                change(session)
                app.kill()
            app.start()
            assert record in app.sql(RECORDS), record
