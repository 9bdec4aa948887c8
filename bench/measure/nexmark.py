"""Nexmark's events, and the clients that write them and read views."""

import collections
import random
import time

from measure import script

kafka, psycopg = script.client("confluent_kafka"), script.client("psycopg")

STATES = ["AZ", "CA", "ID", "OR", "WA", "WY"]
CHANNELS = ["Google", "Facebook", "Baidu", "Apple"]


class Sql:
    """A connection to the SQL listener."""

    def __init__(self, server):
        self.connection = psycopg.connect(server.url, autocommit=True)
        self.rows("SET daybook.wait_ms = '20min'")

    def rows(self, text, *parameters):
        cursor = self.connection.execute(text, parameters or None)
        return cursor.fetchall() if cursor.description else []


def events(count, seed=1):
    """(topic, key, value) in time order, at 10,000 events per second of event time."""
    rng = random.Random(seed)
    persons, auctions = 1, 1
    for number in range(count):
        at = time.strftime("2026-01-01T%H:%M:", time.gmtime(number // 10_000))
        at += f"{(number / 10_000) % 60:09.6f}"
        place = number % 50
        if place == 0:
            persons += 1
            yield "person", persons, (f'{{"id":{persons},"name":"person {persons}","emailaddress":"p{persons}@example.org","city":"Bern",'
                                      f'"state":"{rng.choice(STATES)}","datetime":"{at}"}}')
        elif place < 4:
            auctions += 1
            seller = rng.randint(max(1, persons - 1000), persons)
            yield "auction", auctions, (f'{{"id":{auctions},"itemname":"item {auctions}","category":{10 + rng.randrange(5)},"seller":{seller},'
                                        f'"initialbid":{rng.randint(1, 1000)},"datetime":"{at}","expires":"2026-01-01T23:59:59"}}')
        else:
            auction = rng.randint(max(1, auctions - 100), auctions)
            yield "bid", auction, (f'{{"auction":{auction},"bidder":{rng.randint(1, persons)},"price":{rng.randint(1, 10_000)},'
                                   f'"channel":"{rng.choice(CHANNELS)}","url":"https://example.org/item/{auction}","datetime":"{at}"}}')


def new_producer(server, settings=None):
    return kafka.Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 20, "partitioner": "murmur2", "queue.buffering.max.messages": 200_000} | (settings or {}))


def write(server, records, producer=None):
    """Writes (topic, key, value) records to new topics; returns how many each topic has."""
    producer = new_producer(server) if producer is None else producer
    counts = collections.Counter()
    for topic, key, value in records:
        if topic not in counts:
            server.create_topic(topic, 2)
        counts[topic] += 1
        while True:
            try:
                producer.produce(topic, value, str(key))
                break
            except BufferError:
                producer.poll(0.1)
        if counts[topic] % 1000 == 0:
            producer.poll(0)
    producer.flush(120)
    return counts


def until_live(sql, name):
    """A query waits for its views. Polling would take processor time from them."""
    sql.rows(f"SELECT 1 FROM {name} LIMIT 0")
