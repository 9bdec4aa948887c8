"""Consumers and share groups get their records as they do from Kafka."""

import contextlib

from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition
from deployment import ADMINISTRATOR, Deployment
from harness import WAIT_SECONDS_MAX, wait_until

# A fetch that waits for this long fails the test.
ENDLESS_WAIT = {"fetch.wait.max.ms": 290_000, "socket.timeout.ms": 300_000}
MIN_BYTES = 1 << 16


def test_min_bytes_does_not_delay_a_consumer_with_a_backlog():
    with Deployment() as app:
        fill(app, 1, [b"x" * 1000] * 1000, {"batch.size": 10_000})
        limits = {"fetch.min.bytes": MIN_BYTES, "max.partition.fetch.bytes": MIN_BYTES}
        with contextlib.closing(Consumer(client(app) | ENDLESS_WAIT | limits | {"group.id": "readers"})) as consumer:
            consumer.assign([TopicPartition("jobs", 0, 0)])
            assert len(consumer.consume(900, WAIT_SECONDS_MAX)) == 900


def test_min_bytes_does_not_delay_a_share_group_with_a_backlog():
    with Deployment() as app:
        fill(app, 1, [b"x"] * 1000, {"batch.num.messages": 10})
        with share_consumer(app, ENDLESS_WAIT | {"fetch.min.bytes": MIN_BYTES, "max.poll.records": 20}) as worker:
            assert wait_until("a delivery", lambda: list(worker.poll(0.1)))


def test_a_record_that_always_fails_is_the_only_one_that_a_share_group_gives_up():
    """Each partition has one batch. The jobs of the other partition can be in the same response as the bad job."""
    jobs, bad = {b"%d" % job for job in range(80)}, b"3"
    done, failed_sizes = set(), []

    def work():
        messages = list(worker.poll(0.1))
        received = {message.value() for message in messages}
        # A release has the same effect as a crash, without the wait for the lock.
        for message in messages:
            worker.acknowledge(message, AcknowledgeType.RELEASE if bad in received else AcknowledgeType.ACCEPT)
        if bad in received:
            failed_sizes.append(len(received))
        else:
            done.update(received)
        if messages:
            worker.commit_sync(WAIT_SECONDS_MAX)
        return done == jobs - {bad} and len(failed_sizes) == 5

    with Deployment() as app:
        fill(app, 2, sorted(jobs), {"linger.ms": 1000})
        with share_consumer(app, {"share.acknowledgement.mode": "explicit"}) as worker:
            wait_until(lambda: f"the jobs {jobs - done}, after failures of {failed_sizes} jobs", work, pause_seconds=0)
        assert failed_sizes[0] >= 40 and failed_sizes[-1] == 1, failed_sizes


def client(app):
    return {"bootstrap.servers": app.addresses["kafka"], "log_level": 0}


def fill(app, partitions, values, configs):
    app.sql(f"CREATE TOPIC jobs WITH (partitions = {partitions})")
    producer = Producer(client(app) | configs)
    producer.list_topics("jobs", WAIT_SECONDS_MAX)
    for index, value in enumerate(values):
        producer.produce("jobs", value, partition=index % partitions)
    assert producer.flush(WAIT_SECONDS_MAX) == 0


def share_consumer(app, configs):
    app.run("--user", ADMINISTRATOR, "group", "alter", "workers", "--config", "share.auto.offset.reset=earliest")
    worker = ShareConsumer(client(app) | configs | {"group.id": "workers"})
    worker.subscribe(["jobs"])
    return contextlib.closing(worker)
