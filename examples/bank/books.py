"""Accounting: read models built by a plain Kafka consumer that uses no event store API.

The topic is the category of the account streams. The key of a record is the account, and the value is the event data.
The headers contain the event id, the type and the time from which the event is valid.
"""

import json
import time
import uuid
from collections import defaultdict
from datetime import datetime

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from account import change

TOPIC = "account"
PATIENCE_S = 30
MINUTE_MS = 60_000
# The bank's own accounts: its cash, and money in transit between two accounts.
CASH, IN_TRANSIT = "cash", "in transit"


def read_topic(bootstrap):
    """All records up to the ends of the topic's partitions as of now."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": f"books-{uuid.uuid4()}", "enable.auto.commit": False})
    try:
        partitions = consumer.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions
        ends = {p: consumer.get_watermark_offsets(TopicPartition(TOPIC, p), timeout=10)[1] for p in partitions}
        consumer.assign([TopicPartition(TOPIC, p, OFFSET_BEGINNING) for p in partitions])
        done = {p: 0 for p in partitions}
        deadline = time.monotonic() + PATIENCE_S
        while any(done[p] < end for p, end in ends.items()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"read {done} of {ends} in {PATIENCE_S} s")
            for record in consumer.consume(1000, 0.5):
                if record.error():
                    raise RuntimeError(record.error())
                done[record.partition()] = record.offset() + 1
                yield record
    finally:
        consumer.close()


class Books:
    def __init__(self):
        self.balances = defaultdict(int)
        # The lowest balance and the number of records of each account.
        self.lowest = defaultdict(int)
        self.records = defaultdict(int)
        # Double entry: every posting takes from one account (debit) what it gives to another (credit).
        self.debits = defaultdict(int)
        self.credits = defaultdict(int)
        self.transfers = defaultdict(list)
        self.ids = defaultdict(int)
        # By account, in their order: (when it was recorded, change, number) of each transfer.
        self.moved = defaultdict(list)
        # By account: (when it was true, when it was recorded, change).
        self.history = defaultdict(list)

    @classmethod
    def of_topic(cls, bootstrap):
        books = cls()
        for record in read_topic(bootstrap):
            books.post(record)
        return books

    def post(self, record):
        headers = {name: value.decode() for name, value in record.headers()}
        name = record.key().decode()
        event = {"type": headers["ce_type"], "data": json.loads(record.value())}
        self.ids[headers["ce_id"]] += 1
        self.records[name] += 1
        amount = change(event)
        self.balances[name] += amount
        self.lowest[name] = min(self.lowest[name], self.balances[name])
        recorded = record.timestamp()[1]
        # An event without its own valid time is valid from the time it was recorded.
        true = milliseconds(headers["ce_time"]) if "ce_time" in headers else recorded
        self.history[name].append((true, recorded, amount))
        if "transfer" in event["data"]:
            self.transfers[event["data"]["transfer"]].append(amount)
            self.moved[name].append((recorded, amount, event["data"]["transfer"]))
        other = IN_TRANSIT if "transfer" in event["data"] else CASH
        giver, taker = (other, name) if amount > 0 else (name, other)
        self.debits[giver] += abs(amount)
        self.credits[taker] += abs(amount)

    def passed_on(self):
        """Transfers after which at least as much was sent on within a minute: (account, received, sent)."""
        return {
            (name, received, sent)
            for name, moves in self.moved.items()
            for at, (got_at, got, received) in enumerate(moves)
            for sent_at, change, sent in moves[at + 1:]
            if got > 0 and -change >= got and sent_at <= got_at + MINUTE_MS
        }

    def balance_at(self, name, true_at, known_at=None):
        """The balance of an account at a time, using only events recorded up to `known_at`. Times are in milliseconds."""
        return sum(
            amount
            for true, recorded, amount in self.history[name]
            if true <= true_at and (known_at is None or recorded <= known_at)
        )


def milliseconds(time_text):
    return int(datetime.fromisoformat(time_text).timestamp() * 1000)
