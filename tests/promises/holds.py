"""Everything that removes records waits for the sinks and views that need them. A reader that is passed says so."""

import concurrent.futures
import contextlib
import itertools
import json
import signal

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from deployment import PASSWORD, WAIT_MS_MAX, Deployment
from harness import WAIT_SECONDS_MAX, long_tier, process_tree, send_signal, wait_until
from harness.later_clock import restart_after

SETTINGS = {
    "checkpoint.interval_ms": 100,
    "cleaner.compaction_interval_ms": 50,
    "cleaner.retention_interval_ms": 100,
    "sql.view_checkpoint_interval_ms": 100,
    "distance.interval_ms": 100,
    "distance.stall_ms": 1000,
}
WEEK_MS = 7 * 24 * 60 * 60 * 1000
COMPACTED = ("cleanup.policy=compact", "segment.ms=1", "delete.retention.ms=0", "min.cleanable.dirty.ratio=0")
WAIT = f"WAIT FOR SINK out TIMEOUT {WAIT_MS_MAX}"
IS_LOST = "SELECT status = 'lost' FROM daybook.readers WHERE name = '{}'"
DAYS_UNTIL_LOSS = "SELECT name, loss_cause, round(until_loss_seconds / 86400)::int FROM daybook.readers WHERE kind = 'sink'"
HEALTHY = [("running", 0, None)]
STATUS = "SELECT state, parked_rows, last_error FROM daybook.sinks"


def test_compaction_waits_for_a_paused_sink():
    with Deployment(settings=SETTINGS) as app:
        people = paused_copy(app)
        people.send(("ann", None), ("bob", 2), ("bob", 3))
        pass_tombstone_of_control(app, people)

        app.sql("ALTER SINK out RESUME", WAIT)
        assert copied(app) == [("ann", 1), ("bob", 1), ("ann", None), ("bob", 2), ("bob", 3)]
        app.expect(STATUS, HEALTHY)
        people.expire_tombstone("ann")


def test_a_sink_that_compaction_passes_is_lost_until_a_user_accepts_that():
    with Deployment(settings=SETTINGS) as app:
        people = paused_copy(app)
        people.send(("ann", None))
        people.configure("daybook.sink.hold.ms=0")
        people.expire_tombstone("ann")
        people.configure("daybook.sink.hold.ms=-1")
        app.wait_for_rows(IS_LOST.format("out"), [(True,)])

        app.sql("ALTER SINK out RESUME", WAIT, "ALTER SINK out RETRY", WAIT)
        app.restart()
        app.sql(WAIT)
        [(state, _, error)] = app.sql(STATUS)
        assert state == "running" and "removed before the sink had read them" in error, error
        app.wait_for_rows(IS_LOST.format("out"), [(True,)])
        reasons = [reason for (reason,) in app.sql("SELECT reason FROM daybook.parked_rows ORDER BY id")]
        assert "from offset 2 to" in reasons[0] and all("compacted" in reason for reason in reasons), reasons

        # The entry itself holds no records.
        people.send(("bob", None))
        people.expire_tombstone("bob")
        app.sql("ALTER SINK out SKIP ALL", WAIT)
        app.wait_for_rows(STATUS, HEALTHY)
        app.wait_for_rows(IS_LOST.format("out"), [(False,)])


def test_a_sink_reports_the_undelivered_records_of_a_deleted_topic():
    def recreate(key):
        app.run("topic", "delete", "--force", "people")
        people = Topic(app, "people")
        people.send((key, 1))
        return people

    with Deployment(settings=SETTINGS) as app:
        paused_copy(app)
        people = recreate("cyd")
        app.sql("ALTER SINK out RESUME", WAIT)
        app.expect(STATUS, HEALTHY)

        pause(app)
        people.send(("lost", 1), ("lost", 2))
        recreate("dan")
        app.wait_for_rows(IS_LOST.format("out"), [(True,)])

        app.sql("ALTER SINK out RESUME", WAIT, "ALTER SINK out RETRY", WAIT)
        app.restart()
        app.sql(WAIT)
        [(reason,)] = app.sql("SELECT reason FROM daybook.parked_rows")
        assert "up to 2 of its records" in reason, reason
        assert [key for key, _ in copied(app)] == ["ann", "bob", "cyd", "dan"]

        app.sql("ALTER SINK out SKIP ALL", "ALTER SINK out PAUSE", "ALTER SINK out RESUME", WAIT)
        app.wait_for_rows(STATUS, HEALTHY)


@long_tier
def test_a_compaction_before_a_sink_or_a_view_is_created_is_not_a_loss():
    with Deployment(settings=SETTINGS) as app:
        people = Topic(app, "people", *COMPACTED)
        people.send(("ann", 1), ("bob", 1), ("ann", None))
        people.expire_tombstone("ann")
        # A compaction that has begun must end first.
        people.configure("cleanup.policy=delete")
        app.restart()

        app.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM records('people')", "SELECT * FROM total")
        app.sql("CREATE SINK out FROM TOPIC people INTO TOPIC (topic = 'copy', partitions = 1)", WAIT)
        assert copied(app) == [("bob", 1)]
        app.expect(STATUS, HEALTHY)
        app.expect("SELECT rejected FROM daybook.views", [(0,)])


@long_tier
def test_retention_waits_for_sinks_that_have_never_run():
    inputs = {"whole": "TOPIC whole", "tabled": "(SELECT n FROM numbers)", "called": "(SELECT key FROM records('called'))"}
    settings = SETTINGS | {"cluster.secret": 2 * PASSWORD}
    with Deployment(settings=settings | {"node.run_sinks": "false"}) as app, Deployment(settings=settings | {"cluster.join": app.addresses["cluster"]}) as other:
        topics = {name: Topic(app, name, "segment.ms=1") for name in (*inputs, "control", "trimmed")}
        app.sql("CREATE TABLE numbers (n int) FROM TOPIC tabled")
        for topic in topics.values():
            topic.send(("ann", 1))

        # Only the leader could run them.
        for name, relation in (inputs | {"trimmed": "TOPIC trimmed"}).items():
            other.sql(f"CREATE SINK {name} FROM {relation} INTO TOPIC (topic = '{name}_copy')")
        topics["trimmed"].configure("daybook.sink.hold.ms=0")
        for name in inputs:
            topics[name].configure("daybook.sink.hold.ms=-1")
        for name in (*inputs, "trimmed", "control"):
            topics[name].configure("retention.ms=1")
        app.wait_for_rows("SELECT topic FROM daybook.partitions WHERE start_offset > 0", [("control",), ("trimmed",)])
        other.expect("SELECT name FROM daybook.sinks WHERE lsn IS NOT NULL", [])

        app.settings["node.run_sinks"] = "true"
        app.restart()
        for name in (*inputs, "trimmed"):
            app.sql(f"WAIT FOR SINK {name} TIMEOUT {WAIT_MS_MAX}")
        app.expect("SELECT name, rows_written, parked_rows FROM daybook.sinks", [*((name, 1, 0) for name in inputs), ("trimmed", 0, 1)])
        app.wait_for_rows(IS_LOST.format("trimmed"), [(True,)])


def test_compaction_keeps_the_versions_that_a_waiting_join_needs():
    with waiting_join() as (app, rates):
        pass_tombstone_of_control(app, rates)
        app.sql("ALTER SINK out RESUME", WAIT)
        joined = sorted(rate for _, rate in copied(app))
        assert joined[:1003] == [*500 * [0], *500 * [1], 2, 3, 4], joined[995:]
        app.expect(STATUS, HEALTHY)


@long_tier
def test_a_join_that_compaction_passes_is_lost():
    with waiting_join() as (app, rates):
        rates.configure("daybook.sink.hold.ms=0")
        rates.send(("unused", None))
        rates.expire_tombstone("unused")

        app.sql("ALTER SINK out RESUME")
        app.wait_for_rows("SELECT last_error IS NOT NULL FROM daybook.sinks", [(True,)])
        app.wait_for_rows(IS_LOST.format("out"), [(True,)])


def test_a_view_that_compaction_passes_fails_its_readers():
    with Deployment(settings=SETTINGS) as app:
        rates = Topic(app, "rates", *COMPACTED, "min.cleanable.dirty.ratio=1")
        payments = Topic(app, "payments")
        app.sql(
            "CREATE TABLE rates (currency text FROM KEY PRIMARY KEY, n int, at timestamp, WATERMARK FOR at AS at) FROM TOPIC rates ENVELOPE UPSERT",
            "CREATE TABLE payments (currency text FROM KEY, at timestamp, WATERMARK FOR at AS at) FROM TOPIC payments",
            "CREATE MATERIALIZED VIEW paid AS SELECT r.n FROM payments p JOIN rates FOR SYSTEM_TIME AS OF p.at r USING (currency)",
            "SELECT * FROM paid",
        )
        # The view stalls before this record, and so falls behind.
        payments.producer.produce("payments", "{broken")
        payments.send(("eur", 1))
        rates.send(("eur", 1), ("eur", 2), ("unused", None))
        rates.configure("daybook.sink.hold.ms=0")
        rates.configure("min.cleanable.dirty.ratio=0")
        wait_until("compaction", lambda: rates.fill() and app.sql("SELECT count(*) FROM records('rates') WHERE key = 'eur'") == [(1,)])

        app.sql("ALTER TABLE payments SKIP INVALID RECORDS")
        assert "compacted" in str(app.refusal("SELECT * FROM paid"))


def test_a_view_has_stored_its_input_when_a_trim_returns():
    with Deployment(settings={"sql.view_checkpoint_interval_ms": 3_600_000}) as app:
        app.sql("CREATE TABLE clicks (n int)", "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM clicks", "INSERT INTO clicks VALUES (1), (2)")
        app.run("topic", "trim", "clicks", "--all")
        app.restart()
        app.expect("SELECT * FROM total", [(2,)])


@long_tier
def test_a_trim_waits_for_a_view_that_is_behind():
    with Deployment() as app:
        clicks = Topic(app, "clicks")
        app.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM records('clicks')", "SELECT * FROM total")
        admin = AdminClient(client_settings(app))
        admin.list_topics(timeout=WAIT_SECONDS_MAX)

        sql_process = process_tree(app.process.pid)[1:]
        send_signal(sql_process, signal.SIGSTOP)
        clicks.send(("ann", 1), ("bob", 2))
        [trim] = admin.delete_records([TopicPartition("clicks", 0, 2)]).values()
        # A request that does not wait ends in this time.
        concurrent.futures.wait([trim], timeout=0.5)
        send_signal(sql_process, signal.SIGCONT)

        assert trim.result().low_watermark == 2
        app.restart()
        app.expect("SELECT * FROM total", [(2,)])


@long_tier
def test_a_scavenge_keeps_the_events_that_a_sink_has_not_read():
    def append(name):
        app.run("stream", "append", "user-1", "--type", "renamed", "--data", json.dumps({"n": name}))

    def scavenge():
        return json.loads(app.run("stream", "scavenge", "--json").stdout)

    with Deployment(settings={"sql.view_checkpoint_interval_ms": 3_600_000}) as app:
        append(1)
        app.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM records('user')")
        app.sql("CREATE SINK out FROM TOPIC 'user' INTO TOPIC (topic = 'copy', partitions = 1)", WAIT)
        pause(app)
        append(2)
        app.run("stream", "delete", "user-1", "--tombstone")

        report = scavenge()
        assert report["events_removed"] == 1 and "has not read" in str(report["still_stored"]), report
        app.sql("ALTER SINK out RESUME", WAIT)
        app.expect("SELECT count(*) FROM records('copy')", [(3,)])

        # The server can be repeating the first run by itself.
        wait_until("another scavenge", lambda: app.run("stream", "scavenge", status=None).returncode == 0)
        app.expect("SELECT count(*) FROM records('user')", [(1,)])


@long_tier
def test_a_scavenge_passes_a_sink_at_the_limit_of_its_hold():
    with Deployment(settings=SETTINGS) as app:
        app.run("stream", "append", "user-1", "--type", "created", "--data", "{}")
        app.sql("CREATE SINK out FROM TOPIC 'user' INTO TOPIC (topic = 'copy', partitions = 1)", WAIT)
        pause(app)
        app.run("stream", "append", "user-1", "--type", "renamed", "--data", "{}")
        app.run("stream", "delete", "user-1", "--tombstone")
        assert "has not read" in app.run("stream", "scavenge").stdout
        app.wait_for_rows(DAYS_UNTIL_LOSS, [("out", "daybook.sink.hold.ms", 7)])

        # The server repeats the incomplete scavenge by itself.
        restart_after(app, days=8)
        app.wait_for_rows("SELECT count(*) FROM records('user')", [(1,)])
        app.wait_for_rows(IS_LOST.format("out"), [(True,)])
        app.sql("ALTER SINK out RESUME", WAIT)
        app.expect("SELECT reason LIKE '%from offset 1 to %scavenged%' FROM daybook.parked_rows", [(True,)])

        # A new sink begins with the remaining events.
        app.sql("CREATE SINK later FROM TOPIC 'user' INTO TOPIC (topic = 'later')", "WAIT FOR SINK later")
        app.expect("SELECT parked_rows, last_error FROM daybook.sinks WHERE name = 'later'", [(0, None)])


@long_tier
def test_holds_end_by_default_a_week_after_the_write():
    with Deployment(settings=SETTINGS) as app:
        people = paused_copy(app)
        clicks = Topic(app, "clicks", "segment.ms=1", f"retention.ms={WEEK_MS // 2}")
        app.sql("CREATE SINK archive FROM TOPIC clicks INTO TOPIC (topic = 'archive')", "WAIT FOR SINK archive", "ALTER SINK archive PAUSE")
        # The hold doubles the retention, and an old timestamp does not shorten it.
        for topic in (people, clicks):
            topic.producer.produce(topic.name, None, "ann", timestamp=1000)
            topic.fill()
        app.wait_for_rows(DAYS_UNTIL_LOSS, [(sink, "daybook.sink.hold.ms", 7) for sink in ("out", "archive")])

        restart_after(app, days=6)
        pass_tombstone_of_control(app, people)
        app.expect("SELECT count(*) FROM records('people') WHERE key = 'ann'", [(2,)])
        app.expect("SELECT count(*) FROM records('clicks')", [(2,)])
        app.wait_for_rows(DAYS_UNTIL_LOSS, [(sink, "daybook.sink.hold.ms", 1) for sink in ("out", "archive")])

        restart_after(app, days=8)
        app.wait_for_rows("SELECT name FROM daybook.readers WHERE status = 'lost'", [("out",), ("archive",)])


def test_a_table_lifts_the_default_retention_once_its_owner_may_alter_the_topic():
    with Deployment(settings=SETTINGS) as app:
        kept, expiring = Topic(app, "kept"), Topic(app, "expiring")
        app.create_user("ann")
        app.sql("GRANT CREATE ON SCHEMA public TO ann", "GRANT READ ON TOPIC kept TO ann", "GRANT READ ON TOPIC expiring TO ann")
        app.sql("CREATE TABLE kept (n int) FROM TOPIC kept", "CREATE TABLE expiring (n int) FROM TOPIC expiring", user="ann")

        for change in ("GRANT ALTER_CONFIGS ON TOPIC kept TO ann", "REVOKE ALTER_CONFIGS ON TOPIC kept FROM ann"):
            app.sql(change)
            for topic in (kept, expiring):
                topic.producer.produce(topic.name, '{"n": 1}', timestamp=1000)
                assert topic.producer.flush(WAIT_SECONDS_MAX) == 0
            app.wait_for_rows("SELECT count(*) FROM expiring", [(0,)])
        app.expect("SELECT count(*) FROM kept", [(2,)])


def test_truncate_is_refused_while_a_reader_would_not_notice_it():
    readers = {
        "SINK out": "CREATE SINK out FROM TOPIC log INTO TOPIC (topic = 'copy')",
        "SINK keys": "CREATE SINK keys FROM (SELECT value FROM records('log')) INTO TOPIC (topic = 'keys')",
        "MATERIALIZED VIEW total": "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM records('log')",
    }
    with Deployment() as app:
        app.sql("CREATE TABLE log (n int)", "INSERT INTO log VALUES (1)", "CREATE MATERIALIZED VIEW rebuilt AS SELECT count(*) FROM log")
        for reader, statement in readers.items():
            refusal = app.refusal(statement, "TRUNCATE log")
            assert refusal.sqlstate == "55000" and f'"{reader.split()[-1]}" reads its topic' in str(refusal), refusal
            app.sql(f"DROP {reader}")
        app.sql("TRUNCATE log", "INSERT INTO log VALUES (2)")

        with contextlib.closing(Consumer(client_settings(app) | {"group.id": "billing"})) as consumer:
            consumer.commit(offsets=[TopicPartition("log", 0, 1)], asynchronous=False)
        assert 'consumer group "billing"' in str(app.refusal("TRUNCATE log"))

        # The remedy in the hint.
        app.sql("ALTER TABLE log SET (append_only = false)", "TRUNCATE log")
        app.expect("SELECT count(*) FROM records('log') WHERE headers::text LIKE '%daybook-remove%'", [(1,)])
        app.expect("SELECT * FROM rebuilt", [(0,)])


def test_a_kafka_source_stops_if_it_can_have_missed_a_tombstone():
    def pause_source():
        app.sql("ALTER SOURCE old PAUSE")
        app.wait_for_rows(state, [("paused",)])

    def wait_for_copy():
        end = "SELECT end_offset FROM daybook.partitions WHERE topic = 'people'"
        app.wait_for_rows(end, old.sql(end))

    state = "SELECT state FROM daybook.sources"
    with Deployment(settings=SETTINGS) as old, Deployment() as app:
        people = Topic(old, "people", *COMPACTED, "delete.retention.ms=3600000")
        people.send(("ann", 1), ("bob", 1))
        app.sql(f"CREATE SOURCE old FROM KAFKA (brokers = '{old.addresses['kafka']}', topics = 'people')")
        wait_for_copy()

        # Within delete.retention.ms, a missing offset can only be a replaced record.
        pause_source()
        people.send(("bob", 2), ("bob", 3))
        wait_until("compaction", lambda: people.fill() and not old.sql("""SELECT 1 FROM records('people') WHERE "offset" = 2"""))
        app.sql("ALTER SOURCE old RESUME")
        wait_for_copy()

        pause_source()
        people.send(("ann", None))
        people.configure("delete.retention.ms=500")
        people.expire_tombstone("ann")
        app.restart()
        app.sql("ALTER SOURCE old RESUME")
        app.wait_for_rows(state, [("stopped",)])
        [(reason,)] = app.sql("SELECT reason FROM daybook.sources")
        assert "tombstones have expired" in reason, reason

        app.sql("ALTER SOURCE old SET (skip_lost_records = true)")
        wait_for_copy()


class Topic:
    """A topic with one partition, whose values are objects with a number `n` and a time `at`."""

    def __init__(self, app, name, *configs):
        self.app = app
        self.name = name
        self.fillers = itertools.count()
        by_name = {config.split("=")[0]: config for config in configs}
        app.run("topic", "create", name, "--partitions=1", *(f"--config={config}" for config in by_name.values()))
        self.producer = Producer(client_settings(app) | {"linger.ms": 0, "reconnect.backoff.max.ms": 100})
        self.producer.list_topics(name, WAIT_SECONDS_MAX)

    def configure(self, config):
        self.app.run("topic", "alter", self.name, f"--config={config}")

    def send(self, *records):
        for key, number in records:
            self.producer.produce(self.name, None if number is None else json.dumps({"n": number, "at": time_of(number)}), key)
            assert self.producer.flush(WAIT_SECONDS_MAX) == 0

    def fill(self):
        """Closes the last segment, so that compaction can continue."""
        self.send(("filler", next(self.fillers)))
        return True

    def expire_tombstone(self, key):
        query = f"SELECT 1 FROM records('{self.name}') WHERE key = '{key}'"
        wait_until(f"the tombstone of {key} expires", lambda: self.fill() and not self.app.sql(query))


def time_of(minute):
    return f"2026-01-01 {minute // 60 % 24:02}:{minute % 60:02}:00"


def client_settings(app):
    return {"bootstrap.servers": app.addresses["kafka"], "log_level": 0}


def pause(app):
    """The sink writes no later record, because it checks its definition before each write."""
    app.sql("ALTER SINK out PAUSE")


def paused_copy(app):
    people = Topic(app, "people", *COMPACTED)
    people.send(("ann", 1), ("bob", 1))
    app.sql("CREATE SINK out FROM TOPIC people INTO TOPIC (topic = 'copy', partitions = 1)", WAIT)
    pause(app)
    return people


def copied(app):
    """The keys and the numbers in the target, in their order."""
    records = app.sql("""SELECT key, value::text FROM records('copy') ORDER BY "offset" """)
    return [(key, value and json.loads(value)["n"]) for key, value in records if key != "filler"]


def pass_tombstone_of_control(app, held):
    """Returns when compaction has done to a topic without readers what it must not do to the topic `held`."""
    control = Topic(app, "control", *COMPACTED)
    for key in ("first", "second"):
        held.fill()
        control.send((key, None))
        control.expire_tombstone(key)


@contextlib.contextmanager
def waiting_join():
    """The query of the sink waits, because too many rows are undelivered. Meanwhile three payments get the rates 2, 3 and 4."""
    def pay(minute, count=1):
        app.sql(f"INSERT INTO payments SELECT n, 'eur', '{time_of(minute)}' FROM generate_series(1, {count}) n")

    with Deployment(settings=SETTINGS | {"sql.held_changes_bytes_max": "1KiB"}) as app:
        rates = Topic(app, "rates", *COMPACTED, "min.cleanable.dirty.ratio=1")
        app.sql(
            "CREATE TABLE rates (currency text FROM KEY PRIMARY KEY, n int, at timestamp, WATERMARK FOR at AS at) FROM TOPIC rates ENVELOPE UPSERT",
            "CREATE TABLE payments (id int, currency text, at timestamp, WATERMARK FOR at AS at)",
            """CREATE SINK out FROM (
                SELECT p.id, r.n FROM payments p JOIN rates FOR SYSTEM_TIME AS OF p.at r USING (currency) EMIT ON WINDOW CLOSE
            ) INTO TOPIC (topic = 'copy', partitions = 1, mode = 'append')""",
            WAIT,
        )
        pause(app)
        # A payment is final when both tables have a later row.
        for minute in (0, 1):
            rates.send(("eur", minute))
            pay(minute, 500)
        wait_until("the query waits", lambda: "so its query waits" in app.log.read_text())

        for minute in (2, 3, 4, 5):
            rates.send(("eur", minute))
            pay(minute)
        rates.configure("min.cleanable.dirty.ratio=0")
        app.wait_for_rows("SELECT count(*) FROM daybook.watermarks WHERE watermark >= '2026-01-01 00:05'", [(2,)])
        yield app, rates
