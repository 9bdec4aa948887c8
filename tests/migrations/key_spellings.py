"""All spellings of a primary key change the same row, and an erasure of one of them finds the others."""

import json

import psycopg
from deployment import Deployment
from harness import long_tier
from row_identity import Topic, register_key

SECRET = "Xq7secret"
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"


def produce(app, topic, keys, **row):
    app.run("produce", topic, "--key-separator", "|", input="".join(f"{key}|{json.dumps(row)}\n" for key in keys))


def erase(app, topic, key, *options):
    result = app.run("erase", "--topic", topic, "--key", key, *options)
    assert "no record matches" not in result.stdout + result.stderr, result
    app.expect(f"SELECT key FROM records('{topic}') WHERE value LIKE '%{SECRET}%'", [])


def commits_after_producer(app, table, condition, key, **row):
    with app.connect() as session:
        session.execute(f"BEGIN; UPDATE {table} SET s = s WHERE {condition}")
        produce(app, table, [key], **row)
        try:
            session.execute("COMMIT")
        except psycopg.errors.SerializationFailure:
            return False
    return True


def test_an_own_table_takes_each_spelling_for_one_row():
    with Deployment() as app:
        app.sql("CREATE TABLE t (id int PRIMARY KEY, s text)", "INSERT INTO t VALUES (7, 'old'), (70, 'other')")
        produce(app, "t", ["07", '"7"', " 7", "7.0", '{"id":7,"version":2}'], id=7, s=SECRET)
        app.expect("SELECT * FROM t", [(7, SECRET), (70, "other")])
        assert app.refusal("INSERT INTO t VALUES (7, '')").sqlstate == "23505"

        assert not commits_after_producer(app, "t", "id = 7", "007", id=7, s=SECRET)
        assert commits_after_producer(app, "t", "id = 70", '{"id":7}', id=7, s=SECRET)
        erase(app, "t", "7")
        app.expect("SELECT * FROM t", [(70, "other")])


@long_tier
def test_an_erasure_leaves_no_spelling_in_the_files():
    with Deployment() as app:
        app.sql("CREATE TABLE u (id uuid PRIMARY KEY, s text)", "CREATE TABLE copy (id uuid PRIMARY KEY, s text) FROM TOPIC u ENVELOPE UPSERT")
        produce(app, "u", [UUID, UUID.upper().replace("-", ""), f"{{{UUID}}}", f'"{UUID}"'], id=UUID, s=SECRET)
        erase(app, "u", UUID.upper(), "--fields", "$.s", "--wait")
        app.expect("SELECT s FROM u", [(None,)])

        app.sql("CREATE TABLE pairs (a int, b text, s text, PRIMARY KEY (b, a))", "INSERT INTO pairs VALUES (1, 'x', '')")
        assert not commits_after_producer(app, "pairs", "a = 1", '{"a": 1, "b": "x"}', a=1, b="x", s=SECRET)
        app.sql("DELETE FROM pairs")
        app.expect("SELECT * FROM pairs", [])
        erase(app, "pairs", '{"a":1,"b":"x"}', "--wait")

        app.sql("CREATE TABLE names (id text PRIMARY KEY, s text) WITH (daybook.constraint.validation = false)",
                """INSERT INTO names VALUES ('ann', ''), ('Ann', ''), ('"ann"', '')""")
        produce(app, "names", ['{"id":"ann"}'], id="ann", s=SECRET)
        assert "tombstone" in app.refusal("SELECT * FROM names").diag.message_hint
        erase(app, "names", "ann", "--wait")
        app.expect("SELECT id FROM names", [("Ann",), ('"ann"',)])

        app.stop()
        app.run("log", "search", SECRET, "--data", app.data)
        app.start()


def test_a_plain_value_erases_avro_keys_but_not_a_whole_region():
    with Deployment() as app:
        topic = Topic(app, "cleanup.policy=compact")
        avro = register_key(app, "first")
        topic.send(avro(7), {"id": 7, "s": SECRET})
        topic.send(avro(8), {"id": 8, "s": "other"})
        app.sql("CREATE TABLE t (id int PRIMARY KEY, s text) FROM TOPIC t KEY FORMAT AVRO ENVELOPE UPSERT")
        topic.send('{"id":7,"version":2}', {"id": 7, "s": SECRET})
        erase(app, "t", "7")
        app.expect("SELECT id FROM t", [(8,)])

        topic.send('{"id":9,"region":3}', {"id": 9, "region": 3})
        app.sql("CREATE TABLE regions (region int PRIMARY KEY) FROM TOPIC t ENVELOPE UPSERT")
        assert "name its field" in app.run("erase", "--topic", "t", "--key", "3", status=None).stderr
        app.expect("SELECT id FROM t", [(8,), (9,)])


@long_tier
def test_a_captured_key_can_be_given_in_another_spelling():
    with Deployment() as app:
        app.upstream.sql(f"""
            CREATE TABLE u (id uuid PRIMARY KEY, s text); INSERT INTO u VALUES ('{UUID}', '{SECRET}');
            CREATE TABLE n (id int PRIMARY KEY, s text); INSERT INTO n VALUES (7, '{SECRET}'), (8, '');
            CREATE TABLE p (a int, b numeric(4,1), s text, PRIMARY KEY (b, a)); INSERT INTO p VALUES (1, 2, '{SECRET}'), (2, 1, '')""")
        app.capture()
        app.migrate("ALTER TABLE n RENAME id TO number; UPDATE n SET s = s")
        app.migrate(*(f"DELETE FROM {table} WHERE s <> ''" for table in "unp"))

        for table, key, remaining in ("u", json.dumps({"id": UUID.upper()}), 0), ("n", "7", 1), ("p", '{"b": 2, "a": 1}', 1):
            erase(app, f"app.public.{table}", key)
            app.expect(f"SELECT s FROM {table}", [("",)] * remaining)
            app.expect(f"SELECT 1 FROM records('app.public.{table}') WHERE value LIKE '%{SECRET}%'", [])
