"""The batches of the log are compressed, merged and compacted early, and their readers lose nothing by that."""

import collections
import contextlib
import struct
import tempfile

import psycopg
from confluent_kafka import Consumer, Producer, TopicPartition
from databases import run_all
from deployment import ADMINISTRATOR, PASSWORD, WAIT_MS_MAX, Deployment
from harness import WAIT_SECONDS_MAX, Cluster, long_tier, wait_until
from harness.files import files_of, files_with

SETTINGS = {"checkpoint.interval_ms": 200, "cleaner.compaction_interval_ms": 100, "sql.view_checkpoint_interval_ms": 100}
CODECS = ("uncompressed", "gzip", "snappy", "lz4", "zstd")
# Daybook rewrites a partition only for 4 MiB, which are 210 of these rows.
LARGE = "repeat('x', 20000)"
EARLY = """"compression.type" = 'uncompressed', "daybook.compaction.delay.ms" = '0'"""

Batch = collections.namedtuple("Batch", "codec records")


def test_sources_sql_and_sinks_write_gzip():
    with Deployment(settings=SETTINGS) as app:
        app.upstream.sql("CREATE TABLE captured (id int PRIMARY KEY, name text)", "INSERT INTO captured SELECT i, 'person-' || i FROM generate_series(1, 200) i")
        app.capture()
        app.sql(
            "CREATE TABLE own (id int PRIMARY KEY, name text)",
            "INSERT INTO own SELECT * FROM captured",
            "CREATE SINK sent FROM own INTO TOPIC (topic = 'sent', partitions = 1)",
        )

        for topic in ("app.public.captured", "own", "sent"):
            assert {batch.codec for batch in stored_batches(app, topic, 200)} == {"gzip"}, topic
            assert any(b"person-177" in record.value() for record in consume(app, topic, 0, 200))
            assert files_with("person-177", directory_of(app, topic)), "the search for erased values must decompress"


def test_a_topic_converts_the_batches_of_producers():
    with Deployment(settings=SETTINGS) as app:
        for codec in (*CODECS, "producer"):
            app.sql(f"""CREATE TOPIC '{codec}' WITH (partitions = 1, "compression.type" = '{codec}', "max.message.bytes" = '5000')""")

        errors = {}
        producer = Producer({"bootstrap.servers": app.addresses["kafka"], "compression.type": "lz4", "enable.idempotence": True, "log_level": 0})
        for topic in (*CODECS, "producer"):
            producer.produce(topic, b"x" * 1000)
        producer.flush(WAIT_SECONDS_MAX)
        producer.produce("uncompressed", b"x" * 6000, on_delivery=lambda error, _: errors.update(large=error))
        producer.flush(WAIT_SECONDS_MAX)
        assert errors["large"].name() == "MSG_SIZE_TOO_LARGE"

        for topic, codec in [*zip(CODECS, CODECS), ("producer", "lz4")]:
            assert stored_batches(app, topic, 1) == [Batch(codec, 1)]
            assert consume(app, topic, 0, 1)[0].value() == b"x" * 1000


def test_early_compaction_waits_for_a_consumer_group():
    with Deployment(settings=SETTINGS) as app, contextlib.closing(new_consumer(app)) as group:
        def commit(offset):
            group.commit(offsets=[TopicPartition("t", 0, offset)], asynchronous=False)

        app.sql(f"CREATE TABLE t (id int PRIMARY KEY, n int, text text) WITH ({EARLY})")
        commit(0)
        app.sql(f"INSERT INTO t SELECT i, 0, {LARGE} FROM generate_series(1, 100) i", *["UPDATE t SET n = n + 1"] * 4)

        # This offset is inside a batch.
        commit(253)
        stored_batches(app, "t", 347)
        assert [record.offset() for record in consume(app, "t", 253, 247)] == list(range(253, 500))

        commit(500)
        stored_batches(app, "t", 100)
        app.kill()
        app.start()
        app.sql("UPDATE t SET n = 0 WHERE id = 1")
        app.expect("SELECT count(*), sum(n) FROM t", [(100, 396)])
        assert [record.offset() for record in consume(app, "t", 0, 101)] == list(range(400, 501))


def test_early_compaction_spares_the_versions_that_relations_read():
    with Deployment(settings=SETTINGS) as app:
        tables = ("joined", "listed", "plain")
        policy = """"cleanup.policy" = 'compact,delete', "retention.ms" = '-1'"""
        app.sql(
            *(f"CREATE TABLE {table} (id int PRIMARY KEY, n int, text text) WITH ({EARLY}, {policy})" for table in tables),
            "CREATE TABLE payments (id int, at timestamptz)",
            "CREATE MATERIALIZED VIEW paid AS SELECT p.id, j.n FROM payments p JOIN joined FOR SYSTEM_TIME AS OF p.at j USING (id)",
            "CREATE TABLE versions (n int) FROM TOPIC listed",
        )
        for table in tables:
            app.sql(f"INSERT INTO {table} SELECT i, 0, {LARGE} FROM generate_series(1, 110) i", f"UPDATE {table} SET n = 1")

        # The segments also have 110 records before the UPDATE reaches them, so they do not show that compaction has run.
        wait_until("the compaction", lambda: app.sql("SELECT count(*) FROM records('plain')") == [(110,)])
        stored_batches(app, "joined", 220)
        app.expect("SELECT count(*) FROM versions", [(220,)])

        join = "SELECT count(*) FROM payments p JOIN {} FOR SYSTEM_TIME AS OF p.at j USING (id)"
        app.sql("INSERT INTO payments VALUES (1, '2200-01-01')")
        app.expect(join.format("joined"), [(1,)])
        app.sql(f"CREATE VIEW inner_query AS {join.format('joined')}", "CREATE MATERIALIZED VIEW dependent AS SELECT * FROM inner_query")

        incomplete = join.format("plain")
        for statement in (
            incomplete,
            f"SUBSCRIBE ({incomplete})",
            f"CREATE MATERIALIZED VIEW late AS {incomplete}",
            f"CREATE OR REPLACE MATERIALIZED VIEW dependent AS {incomplete}",
            f"CREATE OR REPLACE VIEW inner_query AS {incomplete}",
            f"CREATE SINK sent FROM ({incomplete.replace('count(*)', 'p.id, count(*)')} GROUP BY p.id) INTO TOPIC (topic = 'sent')",
        ):
            assert "compaction" in str(app.refusal(statement)), statement

        app.sql("BEGIN", "SET LOCAL daybook.partial_history = on", f"CREATE MATERIALIZED VIEW late AS {incomplete}", "COMMIT")
        # The replacement lacks no version that the view has, so it needs no setting.
        app.sql(f"CREATE OR REPLACE MATERIALIZED VIEW late AS {incomplete} WHERE j.n = 1")
        app.expect("SELECT * FROM late", [(1,)])
        assert app.sql("SET daybook.partial_history = on", incomplete) == [(1,)]


@long_tier
def test_a_read_before_an_early_compaction_is_refused():
    with Deployment(settings=SETTINGS) as app:
        app.sql(f"CREATE TABLE t (id int PRIMARY KEY, n int, text text) WITH ({EARLY}, retain = '1 changes')",
                f"INSERT INTO t SELECT i, 0, {LARGE} FROM generate_series(1, 80) i")
        [(lsn,)] = app.sql("SELECT count(*) FROM t", "SHOW daybook.lsn")
        app.sql("UPDATE t SET n = 1", "UPDATE t SET n = 2")
        wait_until("the compaction", lambda: app.sql("SELECT count(*) FROM records('t')") < [(240,)])
        wait_until("the end of the history", lambda: app.sql("SELECT oldest_lsn FROM daybook.tables") > [(int(lsn),)])

        refusal = app.refusal(f"SELECT sum(n) FROM t AS OF LSN {lsn}")
        assert isinstance(refusal, psycopg.errors.InvalidParameterValue) and "was compacted" in str(refusal), refusal


@long_tier
def test_merged_batches_keep_late_rows_and_the_position_of_a_mirror():
    with Deployment(settings=SETTINGS) as app, Deployment() as copy:
        def insert(n, day):
            return f"INSERT INTO t VALUES ({n}, '2020-01-{day}', {LARGE})"

        app.sql(
            f"CREATE TABLE t (n int, at timestamp, text text) WITH ({EARLY})",
            "CREATE TABLE timed (n int, at timestamp, WATERMARK FOR at AS at) FROM TOPIC t",
            "CREATE MATERIALIZED VIEW days AS SELECT count(*) FROM TUMBLE(timed, at, INTERVAL '1' DAY) GROUP BY window_start EMIT ON WINDOW CLOSE",
            insert(0, 10),
            insert(1, 20),
        )
        app.wait_for_rows("SELECT * FROM days", [(1,)])
        app.sql(insert(2, 15))

        copy.sql(f"CREATE SOURCE old FROM KAFKA (brokers = '{app.addresses['kafka']}', topics = 't')")
        copied = "SELECT end_offset FROM daybook.partitions WHERE topic = 't'"
        copy.wait_for_rows(copied, [(3,)])
        copy.stop()

        app.sql(*(insert(n, 21) for n in range(3, 220)))
        wait_until("merged batches", lambda: stored_batches(app, "t", 220)[0].records > 3)
        app.expect("SELECT n FROM late_rows(timed)", [(2,)])
        app.expect("SELECT n FROM t", [(n,) for n in range(220)])

        copy.start()
        copy.wait_for_rows(copied, [(220,)])
        original, mirrored = ([(record.offset(), record.timestamp(), record.value()) for record in consume(each, "t", 0, 220)] for each in (app, copy))
        assert original == mirrored


@long_tier
def test_every_member_compacts_early_also_after_an_outage():
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, contextlib.ExitStack() as cleanup:
        cluster = Cluster(directory, SETTINGS, prepare=lambda member: cleanup.callback(member.kill))
        first, _, last = cluster.members
        query(first, f"CREATE TABLE t (id int PRIMARY KEY, n int, text text) WITH ({EARLY})")
        query(first, "INSERT INTO t SELECT i, 0, '' FROM generate_series(1, 300) i")
        last.kill()
        query(first, "DELETE FROM t WHERE id > 250")
        query(first, f"UPDATE t SET n = 1, text = {LARGE}")

        # The last record of each key remains, which for 50 keys is a tombstone.
        wait_until("a rewrite", lambda: any(directory_of(first, "t").glob("*.*.seg")))
        stored_batches(first, "t", 300)
        last.start()
        for member in cluster.members:
            assert query(member, "SELECT count(*), sum(n) FROM t") == [(250, 250)]
            wait_until(f"compaction on {member}", lambda member=member: any(directory_of(member, "t").glob("*.*.seg")))
            stored_batches(member, "t", 300)
            member.check()


def query(server, statement):
    with psycopg.connect(f"postgresql://{ADMINISTRATOR}@{server.addresses['sql']}/daybook", password=PASSWORD, autocommit=True) as session:
        return run_all(session, [f"SET daybook.wait_ms = {WAIT_MS_MAX}", statement])


def directory_of(app, topic):
    [(topic_id,)] = wait_until(f"the topic {topic}", lambda: query(app, f"SELECT id FROM daybook.topics WHERE name = '{topic}'"))
    return app.data / "shard-0" / "partitions" / f"{topic_id}-0"


def stored_batches(app, topic, records):
    """Waits until the segments of the topic have exactly that many records, and returns their batches."""
    directory = directory_of(app, topic)
    batches = []

    def has_records():
        batches.clear()
        for name, content in sorted(files_of(directory)):
            at = 0
            while name.endswith(".seg") and at + 61 <= len(content):
                length, attributes, count = struct.unpack_from(">8xi9xh34xi", content, at)
                batches.append(Batch(CODECS[attributes & 7], count))
                at += 12 + length
        return sum(batch.records for batch in batches) == records

    wait_until(lambda: f"{records} records in the segments of {topic}, not {batches}", has_records)
    return batches


def new_consumer(app):
    settings = {"group.id": "readers", "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 10, "log_level": 0}
    return Consumer(settings | {"bootstrap.servers": app.addresses["kafka"]})


def consume(app, topic, offset, count):
    with contextlib.closing(new_consumer(app)) as consumer:
        consumer.assign([TopicPartition(topic, 0, offset)])
        records = consumer.consume(count, WAIT_SECONDS_MAX)
    assert len(records) == count and not any(record.error() for record in records)
    return records
