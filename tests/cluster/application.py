"""An application in the primary region. It is a process of its own, so that it can be killed together with that region.

    application.py NAME KAFKA_ADDRESSES HTTP_ADDRESSES STEPS_PER_SECOND

It signs in with the same environment variables as the command line.
It prints a line of JSON before each write and after its answer. `ledger.py` judges these lines.
"""

import contextlib
import http.client
import itertools
import json
import logging
import os
import random
import re
import sys
import threading
import time

import confluent_kafka as ck

from harness.credentials import Credentials

PARTITIONS = 3
# The topic that each writer uses.
TOPICS = {"record": "entries", "transaction": "bookings", "event": "note"}
COPIES = "copies"
GROUP = "copier"
REQUEST_SECONDS_MAX = 10


def report(**fields):
    """The monotonic clock is the same in all processes. One system call writes the line, so threads do not mix theirs."""
    os.write(sys.stdout.fileno(), json.dumps(fields).encode() + b"\n")


def retry(call, *arguments):
    while True:
        try:
            return call(*arguments, REQUEST_SECONDS_MAX)
        except ck.KafkaException as error:
            if not error.args[0].retriable():
                raise


def end_transaction(producer, commits, *offsets):
    """Returns whether the transaction was committed."""
    try:
        if offsets:
            retry(producer.send_offsets_to_transaction, *offsets)
        if commits:
            retry(producer.commit_transaction)
            return True
    except ck.KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
    retry(producer.abort_transaction)
    return False


class Application:
    def __init__(self, name, kafka, http_addresses, rate):
        self.name = name
        self.http_addresses = itertools.cycle(http_addresses.split(","))
        self.credentials = Credentials.from_variables()
        self.rate = float(rate)
        self.config = {"bootstrap.servers": kafka, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "metadata.recovery.strategy": "none"}
        self.config |= self.credentials.kafka_config()

    def writes(self, kind):
        """Announces one write after the other, and yields its name."""
        for number in itertools.count():
            time.sleep(random.expovariate(self.rate))
            name = f"{self.name}-{kind}-{number}"
            report(name=name, kind=kind, begin=time.monotonic())
            yield name

    def transactional_producer(self, name):
        producer = ck.Producer(self.config | {"transactional.id": name, "transaction.timeout.ms": 600_000})
        retry(producer.init_transactions)
        return producer

    def write_records(self):
        producer = ck.Producer(self.config | {"enable.idempotence": True, "message.timeout.ms": 0})
        for name in self.writes("record"):
            def delivered(error, message):
                assert not error, error
                report(name=name, end=time.monotonic(), offset=message.offset())

            producer.produce(TOPICS["record"], json.dumps({"name": name}), partition=random.randrange(PARTITIONS), on_delivery=delivered)
            producer.flush()

    def write_transactions(self):
        """A transaction stays open for a moment, so that a fault can separate its records from its commit."""
        producer = self.transactional_producer("bookings")
        for name in self.writes("transaction"):
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(TOPICS["transaction"], json.dumps({"name": name}), partition=partition)
            producer.flush()
            time.sleep(random.expovariate(self.rate))

            is_committed = end_transaction(producer, random.random() < 0.8)
            report(name=name, **({"end": time.monotonic()} if is_committed else {"is_aborted": True}))

    def write_events(self):
        address = next(self.http_addresses)
        for name in self.writes("event"):
            body = json.dumps([{"type": "noted", "data": {"name": name}}]).encode()
            try:
                answer = self.credentials.open_http("POST", address, f"/streams/{TOPICS['event']}-1", body, REQUEST_SECONDS_MAX)
            except (OSError, http.client.HTTPException) as error:
                # Without an answer, the outcome remains unknown. No fault explains a refusal of the user.
                if getattr(error, "code", None) in (401, 403):
                    raise
                address = next(self.http_addresses)
            else:
                report(name=name, lsn=int(re.match(r"0:(\d+)", answer.headers["Daybook-Token"])[1]), end=time.monotonic())

    def copy_records(self):
        """Copies each record once, as a member of a group. It fails unless the offsets of that group are valid."""
        producer = self.transactional_producer(GROUP)
        config = {"group.id": GROUP, "group.instance.id": GROUP, "enable.auto.commit": False, "auto.offset.reset": "error"}
        while True:
            # After an abort, a new consumer returns to the committed offsets.
            with contextlib.closing(ck.Consumer(self.config | config)) as consumer:
                consumer.subscribe([TOPICS["record"]])
                while self.copy_batch(consumer, producer):
                    pass

    def copy_batch(self, consumer, producer):
        if not (messages := consumer.consume(1000, 1 / self.rate)):
            return True

        producer.begin_transaction()
        ends = {}
        for message in messages:
            assert not message.error(), message.error()
            producer.produce(COPIES, message.value(), partition=message.partition())
            ends[message.partition()] = ck.TopicPartition(message.topic(), message.partition(), message.offset() + 1)
        return end_transaction(producer, True, list(ends.values()), consumer.consumer_group_metadata())


def fail(failure):
    logging.error("a client has failed", exc_info=failure.exc_value)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = fail
    application = Application(*sys.argv[1:])
    for client in (application.write_records, application.write_transactions, application.write_events, application.copy_records):
        threading.Thread(target=client).start()
