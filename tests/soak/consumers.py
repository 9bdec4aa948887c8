"""Readers that are created once, and keep running through all faults, the promotion and the restore. Each has:

- `step`, which a thread calls repeatedly;
- `kind`: the kind of the application's writes that it reads;
- `received()`: (partition, name) for each record, in the order of arrival;
- `progress()`: a number that grows while it receives records;
- `promise`: what it may expect, which `judges.delivered` checks.
"""

import logging

import confluent_kafka as ck
from kurrentdbclient import KurrentDBClient, exceptions

from application import PARTITIONS, TOPICS
from judges import Promise, require
from ledger import name_of
from workloads import Appends, kafka_config

GROUP = "readers"


class Consumer:
    promise = Promise.ONCE_IN_ORDER

    def __init__(self, name, kind):
        self.name = name
        self.kind = kind
        self.records = []

    def received(self):
        return list(self.records)

    def progress(self):
        return len(self.records)


class KafkaConsumer(Consumer):
    """A read_committed consumer of librdkafka. If the server makes it reset its position, it skips records, and the judge notices that."""

    def __init__(self, name, kind, cluster, credentials):
        super().__init__(name, kind)
        # When a region is lost, so are all brokers that the consumer knows.
        config = {"metadata.recovery.strategy": "rebootstrap", "auto.offset.reset": "latest", "fetch.error.backoff.ms": 100,
                  "client.id": name.replace(" ", "-"), "group.id": GROUP, "session.timeout.ms": 10_000,
                  "enable.auto.commit": self.promise is Promise.AT_LEAST_ONCE}
        self.consumer = ck.Consumer(kafka_config(cluster) | credentials.kafka_config() | config)
        self.begin([ck.TopicPartition(TOPICS[kind], partition, 0) for partition in range(PARTITIONS)])

    def begin(self, partitions):
        self.consumer.assign(partitions)

    def step(self):
        for message in self.consumer.consume(10_000, 0.1):
            require(not message.error(), f"the {self.name} got {message.error()}")
            self.records.append((message.partition(), name_of(message.value())))


class GroupConsumer(KafkaConsumer):
    """After a rebalance, it continues at its committed offsets."""

    promise = Promise.AT_LEAST_ONCE

    def begin(self, partitions):
        self.consumer.commit(offsets=partitions, asynchronous=False)
        self.consumer.subscribe([partitions[0].topic])


class Subscriber(Consumer):
    """Follows `$all` with KurrentDB's client. After an error, it subscribes again at the position of its last event."""

    def __init__(self, cluster, credentials, is_over):
        super().__init__("subscriber of $all", "event")
        self.client = KurrentDBClient(credentials.kurrentdb_url(cluster.addresses("http")) + "&GossipTimeout=2")
        self.is_over = is_over
        self.position = None

    def step(self):
        try:
            with self.client.subscribe_to_all(commit_position=self.position) as subscription:
                for event in subscription:
                    self.records.append((0, name_of(event.data)))
                    self.position = event.commit_position
                    if self.is_over.is_set():
                        return
        except (*Appends.EXPLAINED, exceptions.SubscriptionConfirmationError) as error:
            logging.info("%s: %r", self.name, error)
