"""The event store, queues and Kafka transactions. The peer is a table of events, or a table of jobs with SKIP LOCKED."""

import functools
import itertools
import json
from collections.abc import Callable

import confluent_kafka
from harness import WAIT_SECONDS_MAX, wait_until
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.persistent import AbstractPersistentSubscription

from breadth_parts.method.meter import Cost
from breadth_parts.method.rows import Rows
from breadth_parts.method.systems import Daybook, System

DATA = {"order": 12345, "note": "x" * 200}
DATA_TEXT = json.dumps(DATA)
EVENT = {"type": "placed", "data": DATA}
EVENTS_TABLE = """CREATE TABLE events (position bigserial PRIMARY KEY, stream text, version int, id uuid DEFAULT gen_random_uuid(),
    type text, data json, at timestamptz DEFAULT now(), UNIQUE (stream, version))"""
INSERT_EVENTS = """INSERT INTO events (stream, version, type, data)
    SELECT %s, v, 'placed', d::json FROM unnest(%s::text[]) WITH ORDINALITY e (d, v)"""
TAKE_JOBS = "DELETE FROM jobs WHERE id = ANY(ARRAY(SELECT id FROM jobs ORDER BY id LIMIT %s FOR UPDATE SKIP LOCKED)) RETURNING *"
JOBS_PER_BATCH = 100

type Connect = Callable[[], KurrentDBClient]


def events(rows: Rows) -> None:
    """Streams, queues and Kafka transactions, compared with tables."""
    @functools.cache
    def client() -> KurrentDBClient:
        return rows.resources.enter_context(KurrentDBClient(f"kurrentdb://{rows.ours.server.http}?tls=false"))

    rows.start_servers()
    rows.prepare(client)
    rows.prepare(rows.theirs.run, EVENTS_TABLE, "CREATE TABLE jobs (id bigserial PRIMARY KEY, data json)")
    streams(rows, client)
    persistent_subscriptions(rows, client)

    rows.prepare(rows.ours.cli, "topic", "create", "tasks", "ledger", "--partitions", 4)
    with rows.section():
        share_groups(rows)
    kafka_transactions(rows)


def streams(rows: Rows, client: Connect) -> None:
    ours, theirs = rows.systems

    def append_with_grpc(stream: str, count: int) -> None:
        batch = [NewEvent("placed", DATA_TEXT.encode()) for _ in range(count)]
        client().append_to_stream(stream, current_version=StreamState.NO_STREAM, events=batch)

    def insert(stream: str, count: int) -> None:
        theirs.prepared(INSERT_EVENTS, [stream, [DATA_TEXT] * count])

    def appends(way: str, append: Callable[[str, int], object], count: int, count_max: int) -> None:
        rows.compare(f"{way}_append_{count}", lambda: ours.each(lambda n: append(f"order-{way}{count}-{n}", count), count_max),
                     lambda: theirs.each(lambda n: insert(f"order-{way}{count}-{n}", count), count_max))

    def reads(way: str, read: Callable[[str], object], count: int, count_max: int) -> None:
        stream = f"read-{count}"
        rows.compare(f"{way}_read_{count}", lambda: ours.each(lambda n: read(stream), count_max),
                     lambda: theirs.each(lambda n: select_events(theirs, "events", stream), count_max))

    def interface(way: str, append: Callable[[str, int], object], read: Callable[[str], object]) -> None:
        appends(way, append, 1, count_max=60)
        appends(way, append, 100, count_max=10)
        reads(way, read, 10, count_max=60)
        reads(way, read, 1000, count_max=3)

    for count in (10, 1000):
        rows.prepare(append_with_http, ours, f"read-{count}", count)
        rows.prepare(insert, f"read-{count}", count)
    interface("grpc", append_with_grpc, lambda stream: client().get_stream(stream))
    interface("http", functools.partial(append_with_http, ours), lambda stream: ours.http("GET", f"/streams/{stream}?limit=1000"))
    reads("sql", lambda stream: select_events(ours, "events()", stream), 10, count_max=120)


def append_with_http(daybook: Daybook, stream: str, count: int) -> None:
    daybook.http("POST", f"/streams/{stream}?expected=none", [EVENT] * count)


def select_events(system: System, table: str, stream: str) -> None:
    system.prepared(f"SELECT * FROM {table} WHERE stream = %s ORDER BY version", [stream])


def persistent_subscriptions(rows: Rows, client: Connect) -> None:
    ours, theirs = rows.systems
    count = rows.fixed(2000, smoke=100)

    def subscribe(stream: str) -> AbstractPersistentSubscription:
        client().create_subscription_to_stream("workers", stream)
        return client().read_subscription_to_stream("workers", stream, max_ack_delay=0.005, timeout=WAIT_SECONDS_MAX)

    def acknowledge_backlog() -> None:
        with subscribe("jobs-many") as subscription:
            for event in itertools.islice(subscription, count):
                subscription.ack(event)

    def our_backlog() -> Cost:
        append_with_http(ours, "jobs-many", count)
        return ours.once(acknowledge_backlog, count)

    def take_backlog() -> None:
        for _ in range(count // JOBS_PER_BATCH):
            take_jobs(theirs, JOBS_PER_BATCH)

    def their_backlog() -> Cost:
        put_jobs(theirs, count)
        theirs.warm_up("jobs")
        return theirs.once(take_backlog, count)

    def our_single_jobs() -> Cost:
        with subscribe("jobs-single") as subscription:
            def step(n: int) -> None:
                ours.http("POST", "/streams/jobs-single", [EVENT])
                subscription.ack(next(subscription))

            return ours.each(step, count_max=40)

    rows.compare("persistent_subscription_backlog", our_backlog, their_backlog)
    rows.compare("persistent_subscription_one_job", our_single_jobs, lambda: measure_single_jobs(theirs))


def share_groups(rows: Rows) -> None:
    ours, theirs = rows.systems
    count = rows.fixed(10_000, smoke=100)
    producer = functools.cache(lambda: new_producer(rows))

    @functools.cache
    def worker() -> confluent_kafka.ShareConsumer:
        consumer = confluent_kafka.ShareConsumer({"bootstrap.servers": ours.server.bootstrap, "log_level": 0, "group.id": "workers"})
        consumer.subscribe(["tasks"])
        return consumer

    def send_and_consume(count: int) -> None:
        def has_received_all() -> bool:
            nonlocal count
            count -= len(list(worker().poll(0.2)))
            return count <= 0

        send(producer(), "tasks", count)
        wait_until(lambda: f"the last {count} records of the share group", has_received_all, pause_seconds=0)
        worker().commit_sync(30)

    def put_and_take_batches() -> None:
        for _ in range(count // JOBS_PER_BATCH):
            put_and_take(theirs, JOBS_PER_BATCH)

    rows.prepare(ours.cli, "group", "alter", "workers", "--config", "share.auto.offset.reset=earliest")
    rows.prepare(send_and_consume, 1)
    rows.at_end(lambda: worker().close())
    rows.compare("share_group_backlog", lambda: ours.once(lambda: send_and_consume(count), count),
                 lambda: theirs.once(put_and_take_batches, count))
    rows.compare("share_group_one_job", lambda: ours.each(lambda n: send_and_consume(1), count_max=8), lambda: measure_single_jobs(theirs))


def kafka_transactions(rows: Rows) -> None:
    ours, theirs = rows.systems
    writer = functools.cache(lambda: new_producer(rows, {"transactional.id": "writer"}))

    def produce(count: int) -> None:
        writer().begin_transaction()
        send(writer(), "ledger", count)
        writer().commit_transaction(WAIT_SECONDS_MAX)

    def insert(count: int) -> None:
        theirs.run("BEGIN")
        put_jobs(theirs, count)
        theirs.run("COMMIT")

    rows.prepare(lambda: writer().init_transactions(WAIT_SECONDS_MAX))
    for count in (1, 100):
        rows.compare(f"kafka_transaction_{count}", lambda: ours.each(lambda n: produce(count), count_max=30),
                     lambda: theirs.each(lambda n: insert(count), count_max=30))


def new_producer(rows: Rows, settings: dict[str, str] | None = None) -> confluent_kafka.Producer:
    producer = confluent_kafka.Producer({"bootstrap.servers": rows.ours.server.bootstrap, "log_level": 0, "linger.ms": 0, **(settings or {})})
    return rows.resources.enter_context(producer)


def send(producer: confluent_kafka.Producer, topic: str, count: int) -> None:
    for key in range(count):
        producer.produce(topic, DATA_TEXT, str(key))
    if unsent := producer.flush(WAIT_SECONDS_MAX):
        raise RuntimeError(f"{unsent} records for the topic {topic} were not acknowledged in time")


def measure_single_jobs(postgres: System) -> Cost:
    postgres.run("VACUUM jobs")
    return postgres.each(lambda n: put_and_take(postgres, 1), count_max=40)


def put_and_take(postgres: System, count: int) -> None:
    put_jobs(postgres, count)
    take_jobs(postgres, count)


def put_jobs(postgres: System, count: int) -> None:
    postgres.prepared("INSERT INTO jobs (data) SELECT d::json FROM unnest(%s::text[]) d", [[DATA_TEXT] * count])


def take_jobs(postgres: System, count: int) -> None:
    postgres.prepared(TAKE_JOBS, [count])
