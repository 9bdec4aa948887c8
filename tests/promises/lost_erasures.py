"""An erasure that a promotion has lost is repeated. It removes the erased data and its copies, but no new writes."""

import json

from confluent_kafka import Producer
from databases import PostgresDatabase
from harness import long_tier, wait_until
from harness.files import files_with
from three_members import sql
from timelines import PROMOTE, WAIT_FOR_SOURCE, wait_for_standby, with_standby

SECRET = "erased-secret"


def test_a_lost_erasure_keeps_the_writes_after_the_promotion():
    with with_standby() as (primary, standby):
        primary.run("topic", "create", "people", "--partitions=1", "--config", "cleanup.policy=compact")
        primary.run("topic", "create", "letters", "--partitions=1", "--config", "errors.deadletterqueue.group.enable=true")
        sql(primary, "CREATE TABLE profiles (id text PRIMARY KEY FROM KEY, note text) FROM TOPIC people ENVELOPE UPSERT")
        sql(primary, "CREATE TABLE accounts (id int PRIMARY KEY, note text, visits int)")
        sql(primary, f"INSERT INTO accounts SELECT generate_series(1, 3), '{SECRET}', 0")
        for key in "reused", "unused":
            produce(primary, "people", key, SECRET)
            append(primary, f"user-{key}", SECRET)
        produce(primary, "letters", "reused", SECRET, origin=0)
        wait_for_standby(primary)

        standby.stop()
        sql(primary, f"INSERT INTO accounts VALUES (4, '{SECRET}', 0)")
        primary.run("erase", "--topic", "people", "--key", "reused", "--key", "unused")
        primary.run("erase", "--topic", "user", "--key", "user-reused", "--key", "user-unused")
        sql(primary, "ERASE FROM accounts WHERE id > 0")
        primary.run("topic", "create", "again", "--partitions=1")
        produce(primary, "again", "reused", SECRET)
        primary.run("erase", "--topic", "again", "--key", "reused")
        primary.kill()

        standby.start().run(*PROMOTE)
        produce(standby, "people", "reused", "new")
        append(standby, "user-reused", "new")
        produce(standby, "letters", "unused", SECRET, origin=1)
        produce(standby, "letters", "reused", "new", origin=2)
        standby.run("topic", "create", "again", "--partitions=1")
        produce(standby, "again", "reused", "new")
        sql(standby, "UPDATE accounts SET visits = 1 WHERE id < 3")
        sql(standby, "DELETE FROM accounts WHERE id = 2")
        sql(standby, "INSERT INTO accounts VALUES (2, 'new', 0), (4, 'new', 0)")
        assert sql(standby, "SELECT count(*) FROM profiles") == [(2,)]

        primary.start()
        assert sql(standby, "SELECT * FROM profiles") == [("reused", "new")]
        assert (rows := sql(standby, "SELECT id, note FROM accounts ORDER BY id")) == [(2, "new"), (4, "new")], rows
        for topic in "people", "letters", "again":
            assert sql(standby, f"SELECT count(*) FROM records('{topic}') WHERE value IS NOT NULL") == [(1,)], topic

        append(standby, "user-reused", "newer")
        assert [event["data"] for event in json.loads(standby.get("/streams/user-reused"))["events"]] == ["new", "newer"]
        assert "permanently deleted" in standby.run("stream", "read", "user-unused", status=1).stderr
        expect_no_copy(standby)


@long_tier
def test_a_lost_erasure_reaches_the_changes_that_a_source_reads_again():
    database = PostgresDatabase("app")
    database.sql("CREATE TABLE people (id int PRIMARY KEY, note text, visits int)", "ALTER TABLE people REPLICA IDENTITY FULL",
                 f"INSERT INTO people SELECT generate_series(1, 2), '{SECRET}', 0")
    with with_standby() as (primary, standby):
        sql(primary, f"CREATE SOURCE app FROM POSTGRES (connection = '{database.url}', slot = '{database.name}') FOR ALL TABLES")
        sql(primary, WAIT_FOR_SOURCE)
        wait_for_standby(primary)

        standby.stop()
        database.sql("UPDATE people SET visits = 1", "DELETE FROM people")
        sql(primary, WAIT_FOR_SOURCE)
        primary.run("erase", "--topic", "app.public.people", "--key", '{"id":1}', "--key", '{"id":2}')
        primary.kill()

        standby.start().run(*PROMOTE)
        standby.run("cluster", "resume")
        database.sql("INSERT INTO people VALUES (2, 'new', 0)")
        sql(standby, WAIT_FOR_SOURCE)

        primary.start()
        assert sql(standby, "SELECT id, note FROM people") == [(2, "new")]
        expect_no_copy(standby)
    database.drop()


def expect_no_copy(member):
    waiting = "SELECT place, reason FROM daybook.erasures WHERE state = 'waiting'"
    wait_until(lambda: sql(member, waiting), lambda: not sql(member, waiting))
    assert files_with(SECRET, member.data) == []


def produce(member, topic, key, note, origin=None):
    """With `origin`, the record is a dead letter of that offset in the topic `people`."""
    headers = {} if origin is None else {"__dlq.errors.topic": "people", "__dlq.errors.partition": "0", "__dlq.errors.offset": str(origin)}
    producer = Producer({"bootstrap.servers": member.addresses["kafka"], "log_level": 0})
    producer.produce(topic, key=key, value=json.dumps({"note": note}), headers=headers)
    producer.flush()


def append(member, stream, text):
    member.run("stream", "append", stream, "--type", "noted", "--data", json.dumps(text))
