"""An erasure follows a row through its earlier keys and versions, spares other rows, and says what it cannot know."""

import json
import shutil

from databases import MariaDbDatabase
from deployment import Deployment
from erasure import PERSON, assert_gone, erase
from harness import long_tier, wait_until

USERS = "CREATE TABLE users (name varchar(20) PRIMARY KEY, mail varchar(40))"
# More than the passes of one search.
CHAIN = 30


def erase_key(app, topic, key, *options):
    answer = json.loads(app.run("--json", "erase", "--topic", topic, "--key", key, "--wait", *options).stdout)
    assert not any("no record matches" in warning for warning in answer["warnings"]), answer
    return answer["erasure"]


def topic_has(app, topic, text):
    return bool(app.sql(f"SELECT 1 FROM records('{topic}') WHERE value LIKE '%{text}%'"))


def rename(old, new):
    return f"UPDATE users SET name = '{new}' WHERE name = '{old}'"


def reused_names():
    """One person has had `ada` before, and another one has it now. The person to erase ends as `last`."""
    return ["INSERT INTO users VALUES ('ada', 'before'), ('bob', 'bob')", "DELETE FROM users WHERE name = 'ada'",
            f"INSERT INTO users VALUES ('ada', '{PERSON}')", rename("ada", "n0"), "INSERT INTO users VALUES ('ada', 'after')",
            *(rename(f"n{n}", f"n{n + 1}") for n in range(CHAIN)), rename(f"n{CHAIN}", "last"), "UPDATE users SET mail = 'new' WHERE name = 'last'"]


def expect_only_others(app, topic, report):
    assert report["remains"] == [], report
    app.expect("SELECT * FROM users", [("ada", "after"), ("bob", "bob")])
    assert topic_has(app, topic, "before") and topic_has(app, topic, "after")
    assert_gone(app)


def test_an_own_row_is_erased_under_all_its_keys():
    for partitions, by_key in (1, False), (3, True):
        with Deployment() as app:
            app.sql(f"{USERS} WITH (partitions = {partitions})", *reused_names())
            report = erase_key(app, "users", "last") if by_key else erase(app, "ERASE FROM users WHERE name = 'last'")[1]
            expect_only_others(app, "users", report)


def test_an_earlier_version_selects_the_row_under_its_later_key():
    with Deployment() as app:
        app.sql(USERS, *reused_names())
        expect_only_others(app, "users", erase(app, f"ERASE FROM users WHERE mail = '{PERSON}' AND name = 'ada'")[1])


def test_a_key_does_not_mean_the_row_that_has_left_it():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, name text)", f"INSERT INTO t VALUES (1, '{PERSON}'), (2, 'second'), (5, 'fifth')",
                "UPDATE t SET id = 3 WHERE id = 2", "UPDATE t SET id = 2 WHERE id = 1", "UPDATE t SET id = 6 WHERE id = 5")
        erase_key(app, "t", "2")
        app.expect("SELECT * FROM t", [(3, "second"), (6, "fifth")])
        # Consumers learn of the deletion.
        app.expect("""SELECT value FROM records('t') WHERE key = '2' ORDER BY "offset" DESC LIMIT 1""", [(None,)])
        app.expect("SELECT count(*) FROM records('t') WHERE value LIKE '%second%'", [(2,)])

        erase_key(app, "t", "6", "--fields", "$.name")
        assert not topic_has(app, "t", "fifth")
        app.expect("SELECT * FROM t", [(3, "second"), (6, None)])
        assert_gone(app)


def test_a_changed_key_keeps_the_history_of_other_rows():
    with Deployment() as app:
        app.sql(f"{USERS} WITH (retain = '1 day')", "SELECT * FROM users", f"INSERT INTO users VALUES ('ada', '{PERSON}'), ('bob', 'old')",
                rename("ada", "last"), "UPDATE users SET mail = 'new'")
        assert erase(app, "ERASE FROM users WHERE name = 'last'")[1]["remains"] == []
        app.expect("SELECT name, mail FROM row_versions(users)", [("bob", "old"), ("bob", "new")])
        assert_gone(app)


def check_captured(app, topic, by_key, **options):
    app.upstream.sql(USERS)
    app.capture(**options)
    app.migrate(*reused_names())
    assert "still has the data" in str(app.refusal(f"ERASE FROM users WHERE mail = '{PERSON}'"))

    app.migrate("DELETE FROM users WHERE name = 'last'")
    report = erase_key(app, topic, "last") if by_key else erase(app, "ERASE FROM users WHERE name = 'last'")[1]
    assert report["remains"] == [], report
    app.expect("SELECT * FROM users", [("ada", "after"), ("bob", "bob")])
    assert options.get("format") or topic_has(app, topic, '"mail":"before"')

    # A deletion and an insertion in one transaction are two rows.
    app.migrate("BEGIN; DELETE FROM users WHERE name = 'bob'; INSERT INTO users VALUES ('eve', 'eve'); COMMIT")
    report = erase(app, "ERASE FROM users WHERE name = 'bob'")[1]
    app.expect_equal("users")
    assert_gone(app)
    return report


def test_a_row_of_postgresql_is_erased_under_all_its_keys():
    for by_key, options in (False, {"partitions": 3}), (True, {"format": "avro"}):
        with Deployment() as app:
            assert check_captured(app, "app.public.users", by_key, **options)["remains"] == []


@long_tier
def test_a_row_of_mariadb_is_erased_under_all_its_keys():
    with Deployment(MariaDbDatabase) as app:
        # Earlier releases have written a change of the key like these two statements.
        assert check_captured(app, "app.app.users", by_key=True)["remains"] == ["versions in topic app.app.users"]


def test_a_row_without_a_key_is_erased_with_all_its_versions():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int, mail text, visits int)", f"INSERT INTO t VALUES (1, '{PERSON}', 0), (2, 'other', 0)",
                "UPDATE t SET mail = 'new' WHERE id = 1", "UPDATE t SET visits = visits", *["UPDATE t SET visits = visits + 1"] * CHAIN)
        assert erase(app, f"ERASE FROM t WHERE mail = 'new' AND visits = {CHAIN}")[1]["complete"]
        app.expect("SELECT * FROM t", [(2, "other", CHAIN)])

        app.run("produce", "t", "--key-separator", " ", input=f'three {{"id":3,"mail":"{PERSON}","visits":0}}\n')
        app.sql("UPDATE t SET visits = 1 WHERE id = 3")
        assert erase_key(app, "t", "three")["complete"]
        app.expect("SELECT id FROM t", [(2,)])
        assert_gone(app)


def test_equal_rows_do_not_lead_an_erasure_to_other_people():
    with Deployment() as app:
        app.sql("CREATE TABLE t (mail text)", f"INSERT INTO t VALUES ('{PERSON}'), ('other')", "UPDATE t SET mail = 'hidden'")
        assert erase(app, f"ERASE FROM t WHERE mail = '{PERSON}'")[1]["remains"] == ["versions in topic t"]
        app.expect("SELECT * FROM t", [("hidden",)] * 2)
        assert topic_has(app, "t", "other")
        assert_gone(app)


@long_tier
def test_a_lost_link_is_reported_only_if_it_can_hide_a_version():
    with Deployment() as app:
        app.sql(f"{USERS} WITH (retain = '1 day')", "SELECT * FROM users", f"INSERT INTO users VALUES ('ada', '{PERSON}'), ('bob', 'bob')",
                rename("ada", "last"), "UPDATE users SET mail = 'new'", "SELECT * FROM users")
        app.run("topic", "alter", "users", "--config", "segment.ms=100", "--config", "min.cleanable.dirty.ratio=0", "--config", "delete.retention.ms=0")

        def is_compacted():
            app.sql("INSERT INTO users VALUES ('eve', '') ON CONFLICT (name) DO UPDATE SET mail = ''")
            return not app.sql("SELECT 1 FROM records('users') WHERE key = 'ada'")

        wait_until("the removal of the tombstone", is_compacted, pause_seconds=0.3)
        assert erase_key(app, "users", "bob")["remains"] == []
        assert erase_key(app, "users", "last")["remains"] == ["versions in topic users"]
        erase(app, f"ERASE FROM users WHERE mail = '{PERSON}'")
        assert_gone(app)


def test_a_key_finds_every_spelling_of_its_row():
    with Deployment() as app:
        app.run("topic", "create", "events", "--partitions=1")
        app.sql("CREATE TABLE t (at timestamptz, ok boolean, s text, PRIMARY KEY (at, ok)) FROM TOPIC events ENVELOPE UPSERT")
        keys = [{"at": "2026-01-01T01:00:00+01:00", "ok": "t"}, {"at": "2026-01-01T00:00:00Z", "ok": True, "version": 2}]
        app.run("produce", "events", "--key-separator", "|", input="".join(f"{json.dumps(key)}|{json.dumps(key | {'s': PERSON})}\n" for key in keys))
        app.expect("SELECT count(*) FROM t", [(1,)])
        erase_key(app, "events", json.dumps(keys[1]))
        assert_gone(app)


def test_a_restore_refuses_rows_that_an_erasure_has_not_searched():
    with Deployment() as app:
        tables = "kept", "truncated", "dropped"
        backup, erasures = app.directory / "backup", app.directory / "erasures"
        create = "CREATE TABLE {} (id int, mail text)".format
        load = f"INSERT INTO {{}} VALUES (7, '{PERSON}'), (8, 'other')".format
        app.sql(*map(create, tables), *map(load, tables))
        app.run("backup", backup)

        app.sql("TRUNCATE truncated", load("truncated"))
        app.sql("DROP TABLE dropped", create("dropped"), load("dropped"))
        for table in tables:
            erase(app, f"ERASE FROM {table} WHERE mail = '{PERSON}'")
        app.run("erasure", "export", erasures)
        assert_gone(app)
        shutil.rmtree(app.data)

        restore = ["restore", backup, "--data", app.data, "--replace", "--erasures", erasures]
        assert 'in table "dropped", table "truncated":' in app.run(*restore, status=1).stderr
        app.run(*restore, "--allow-unsearched-rows")
        app.start()
        app.expect("SELECT id FROM kept", [(8,)])
        app.expect("SELECT place FROM daybook.erasures WHERE place LIKE 'versions%'", [("versions in topic dropped",), ("versions in topic truncated",)])
        for table in tables[1:]:
            erase(app, f"ERASE FROM {table} WHERE mail = '{PERSON}'")
        assert_gone(app)
