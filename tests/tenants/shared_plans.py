"""End users of one role run the same plan, in which their claims are parameters."""

from application import Application, refusal

USERS = 20
PAGE = "SELECT id FROM notes WHERE id > $1 ORDER BY id LIMIT 20"


def test_a_shared_plan_has_the_claims_and_the_rights_of_each_request():
    with Application() as app:
        app.sql(
            "CREATE ROLE customers",
            "CREATE ROLE guests",
            "CREATE TABLE notes (team int, id int, PRIMARY KEY (team, id))",
            f"INSERT INTO notes SELECT n / 2, n FROM generate_series(0, {2 * USERS - 1}) n",
            "CREATE POLICY own ON notes USING (team = (current_setting('request.jwt.claims')::jsonb ->> 'team')::int)",
            "ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
            "GRANT SELECT ON notes TO customers",
        )
        tokens = [app.token(f"user-{team}", team=team) for team in range(USERS)]
        for team, token in enumerate(tokens):
            assert app.post(token, PAGE, -1) == [[str(2 * team)], [str(2 * team + 1)]]
            assert app.post(token, PAGE.replace("$1", str(2 * team))) == [[str(2 * team + 1)]]

        assert app.post(app.token("without-team"), PAGE, -1) == []
        assert refusal(app.post, app.token("guest", roles=["guests"], team=1), PAGE, -1).sqlstate == "42501"
        app.sql("REVOKE SELECT ON notes FROM customers")
        assert refusal(app.post, tokens[0], PAGE, -1).sqlstate == "42501"
