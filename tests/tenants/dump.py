"""An administrator restores a dump. Nothing that a user has written may run as a command of psql, or as another statement."""

import subprocess

from application import Application, refusal
from harness import WAIT_SECONDS_MAX, Postgres

# If a client takes this for SQL, it creates a role. If it is psql, it also creates a file.
ATTACK = "); CREATE ROLE intruder;\n\\! touch intruder\n\\echo `touch intruder`\n"
# Expressions of the type text.
EXPRESSIONS = [
    f"'{ATTACK}'",
    f"'\\' || '{ATTACK}'",
    f"'\\''{ATTACK}'",
    f"E'\\'{ATTACK}'",
    f"$$'{ATTACK}$$",
    f"$ä1$ $$ $ä${ATTACK}$ä1$",
    f"/* /* */ ' */ '{ATTACK}'",
    f"-- comment\r'\n{ATTACK}'",
    "'a\r\n\n\\.\n:USER :''USER'' \x1a'",
    f"E'ぁ\\\\' || '{ATTACK}'",
    "(- -1)::text",
]
# PostgreSQL's tokenizer divides each of these differently than sqlparser does.
REFUSED_EXPRESSIONS = [f"$1${ATTACK}$1$", f"'\0'\n|| '{ATTACK}'", f"X'\\'{ATTACK}'", f"'a' ||--'\n{ATTACK}'", f"1 &>' '{ATTACK}'"]


def test_psql_and_our_client_restore_what_a_user_wrote():
    with Application() as original:
        create_tenant(original)
        original.sql(*definitions(), user="eve")
        dump = dump_of(original)
        expected = observe(original)

    for restore in (restore_with_psql, restore_with_our_client):
        with Application() as restored:
            script = restored.directory / "dump.sql"
            script.write_bytes(dump)
            restore(restored, script)

            assert not restored.sql("SELECT 1 FROM pg_roles WHERE rolname = 'intruder'")
            assert dump_of(restored) == dump
            assert observe(restored) == expected


def test_text_that_psql_reads_differently_is_refused():
    with Application() as app:
        create_tenant(app)
        for expression in REFUSED_EXPRESSIONS:
            error = refusal(app.post, "eve", f"CREATE VIEW eve.odd AS SELECT {expression} AS a")
            assert error.sqlstate == ("22021" if "\0" in expression else "42601"), (expression, error)

        # With these settings, psql would find other ends of strings.
        assert "client_encoding" in str(refusal(app.connect, client_encoding="SJIS"))
        assert "standard_conforming_strings" in str(refusal(app.connect, options="-c standard_conforming_strings=off"))


def create_tenant(app):
    app.create_user("eve")
    app.sql("CREATE SCHEMA eve AUTHORIZATION eve", "CREATE ROLE readers", "GRANT USAGE ON SCHEMA eve TO readers")


def definitions():
    """Has the expressions in each kind of stored text. After a rename, the server prints some of them from their syntax trees."""
    joined = " || ".join(EXPRESSIONS)
    name = f'"\\""{ATTACK}"'
    return [
        "SET search_path = eve",
        "CREATE FUNCTION starts(begin int) RETURNS int RETURN begin + 1",
        f"CREATE FUNCTION plain() RETURNS text RETURN {joined}",
        f"CREATE FUNCTION quoted() RETURNS text LANGUAGE sql AS $body$ SELECT plain() || {joined} $body$",
        "CREATE FUNCTION step(state text, next text) RETURNS text RETURN state || next",
        f"CREATE AGGREGATE chain(text) (SFUNC = step, STYPE = text, INITCOND = E'\\'{ATTACK}')",
        f"CREATE TABLE drafts (id int PRIMARY KEY, note text DEFAULT {joined} CHECK (note = {joined}), {name} int)",
        f"CREATE INDEX by_note ON drafts ((note = {joined}))",
        f"COMMENT ON COLUMN drafts.{name} IS E'\\\\\\'{ATTACK}'",
        f"CREATE POLICY own ON drafts USING (drafts.note = {joined} AND {name} IS NULL)",
        "ALTER TABLE drafts ENABLE ROW LEVEL SECURITY",
        "GRANT SELECT ON drafts TO readers",
        f"CREATE VIEW texts AS SELECT {joined} AS {name}, 1 AS €$$, '$${ATTACK}' AS b",
        # psql has a variable with this name.
        "CREATE VIEW slices AS SELECT (ARRAY[1, 2, 3])[1:PORT] AS slice FROM (SELECT 2 AS port) p",
        f"CREATE MATERIALIZED VIEW stored AS SELECT id, {joined} AS a FROM drafts",
        "ALTER TABLE drafts RENAME TO notes",
    ]


def observe(app):
    return [
        app.sql("INSERT INTO eve.notes (id) VALUES (1)", "SET ROLE readers", "SELECT * FROM eve.notes")[0],
        app.sql("SELECT eve.starts(1), eve.quoted(), col_description('eve.notes'::regclass, 3)"),
        app.sql("SELECT eve.chain(note ORDER BY id) FROM eve.notes"),
        app.sql("SELECT * FROM eve.texts, eve.slices, eve.stored"),
    ]


def dump_of(app):
    """Returns bytes, because Python's text mode would change carriage returns."""
    return subprocess.check_output([app.program, "dump"], env=app.environment | app.variables(), timeout=WAIT_SECONDS_MAX)


def restore_with_psql(app, script):
    sent = app.directory / "sent.log"
    words = [Postgres.program("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-L", sent, "-f", script, app.connection_string()]
    ran = subprocess.run(words, cwd=app.directory, capture_output=True, timeout=WAIT_SECONDS_MAX)
    assert not (app.directory / "intruder").exists(), "psql has run a command of the user"
    assert ran.returncode == 0, ran.stderr

    statements = [line for (line,) in app.sql("SHOW DUMP") if not line.startswith("--")]
    assert sent.read_bytes().count(b"* QUERY *") == len(statements), "psql has divided the script differently"


def restore_with_our_client(app, script):
    app.run("sql", "-f", script)
