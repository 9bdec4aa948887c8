"""Writes the data of a few people to every kind of place, and knows what must remain when two of them are erased."""

import collections
import json
import logging
import os

import confluent_kafka as ck
import psycopg

from harness import WAIT_SECONDS_MAX, wait_until
from scanner import make_markers

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# The labels of values that are erased. Each has its own marker, so that a failure names the path by which it remained.
ERASED = [*CODECS, "committed", "aborted", "open", "last", "renamed", "customer", "parked", "payer", "trimmed", "visitor", "archived",
          "stream", "tagged", "captured", "updated"]
MARKERS = make_markers([*ERASED, "kept"])
PARTITIONS = 2
SOURCE_TOPIC = "crm.public.people"

# `matches` says independently of the server which records the `flags` of the command, or else the `statement`, select.
Erasure = collections.namedtuple("Erasure", "topic flags matches statement", defaults=[None])
Record = collections.namedtuple("Record", "key value headers timestamp")
ERASURES = [
    Erasure("visits", ["--key-base64=Nw==", "--rebuild=visitors"], lambda record: record.key == b"7"),
    Erasure("archive", ["--offset=0:1"], lambda record: record.key == b"7"),
    Erasure("patient", ["--key=patient-7"], lambda record: record.key == b"patient-7"),
    Erasure("booking", ["--tag=guest:7", "--fields=$.name"], lambda record: b"guest:7" in dict(record.headers).values()),
    Erasure("clicks", [], lambda record: record.key in (b"7", b"8"), "ERASE FROM clicks WHERE id IN (7, 8)"),
    Erasure("payments", ["--header=payer=7", "--fields=$.name"], lambda record: ("payer", b"7") in record.headers),
    # These conditions have markers, which must be stored nowhere. Each also matches a row that the table no longer has.
    Erasure("customers", [], lambda record: record.key in (b"7", b"8"), "ERASE FROM customers WHERE name IN ('{renamed}', '{parked}')".format_map(MARKERS)),
    Erasure(SOURCE_TOPIC, [], lambda record: record.key == b'{"id":7}', "ERASE FROM people WHERE name = '{captured}'".format_map(MARKERS)),
]

TABLES = {
    "clicks": "(id INT FROM KEY, name TEXT) FROM TOPIC clicks",
    "customers": "(id INT PRIMARY KEY FROM KEY, name TEXT) FROM TOPIC customers ENVELOPE UPSERT",
    "payments": "(name TEXT, amount INT) FROM TOPIC payments",
    "visits": "(name TEXT) FROM TOPIC visits",
    "people": "FROM SOURCE crm TABLE people",
    "payer_rows": "(name TEXT, total BIGINT) FROM TOPIC payer_changes ENVELOPE UPSERT",
}
VIEWS = {
    "joined": "SELECT c.name AS customer, k.name, count(*) AS n FROM clicks k JOIN customers c USING (id) GROUP BY 1, 2",
    "top_joined": "SELECT name, customer FROM joined ORDER BY name DESC, customer LIMIT 3",
    # Its input only appends, so it cannot retract a row.
    "visitors": "SELECT min(name) AS first, max(name) AS last, count(*) AS n FROM visits",
    # The name is the key of its changelog, and therefore also of the tombstone.
    "payers": "SELECT name, sum(amount) AS total FROM payments GROUP BY name",
    "of_changelog": "SELECT name, total FROM payer_rows",
    "addresses": "SELECT id, name FROM customers",
    "everyone": "SELECT name FROM people UNION ALL SELECT data->>'name' FROM events('patient') UNION ALL SELECT data->>'name' FROM events('booking')",
}
CHANGELOGS = {"payers": "payer_changes"}


def sql(member, *statements):
    """Returns the rows of the last statement, in a fixed order."""
    with psycopg.connect(f"postgresql://test@{member.addresses['sql']}/daybook", autocommit=True) as db:
        for statement in (f"SET daybook.wait_ms = '{WAIT_SECONDS_MAX}s'", "SET daybook.source_lag_ms_max = 0", *statements):
            cursor = db.execute(statement)
        return sorted(cursor.fetchall(), key=repr) if cursor.description else None


def erased_in(value):
    """The labels of the erased markers in any Python value."""
    text = repr(value)
    return {label for label in ERASED if MARKERS[label] in text}


def consume(member, topics):
    """All stored records by topic, partition and offset. Fails unless the consumer reaches each end offset."""
    consumer = ck.Consumer({"bootstrap.servers": member.addresses["kafka"], "logger": logging.getLogger(), "group.id": "proof", "check.crcs": True,
                            "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": "read_uncommitted", "fetch.wait.max.ms": 20})
    known = consumer.list_topics(timeout=WAIT_SECONDS_MAX).topics
    unfinished, records = {(topic, partition) for topic in topics for partition in known[topic].partitions}, {}
    consumer.assign([ck.TopicPartition(*partition, ck.OFFSET_BEGINNING) for partition in unfinished])

    def is_at_end():
        for message in consumer.consume(10_000, 0.05):
            partition = message.topic(), message.partition()
            if message.error():
                assert message.error().code() == ck.KafkaError._PARTITION_EOF, message.error()
                unfinished.discard(partition)
            else:
                records[*partition, message.offset()] = Record(message.key(), message.value(), message.headers() or [], message.timestamp())
        return not unfinished

    wait_until(lambda: f"the end of {unfinished}", is_at_end)
    consumer.close()
    return records


class Application:
    def __init__(self, cluster, postgres, daybook):
        self.cluster, self.daybook, self.member = cluster, daybook, cluster.members[0]
        self.connection = f"host=127.0.0.1 port={postgres.port} user={postgres.user} dbname=postgres"
        self.postgres = psycopg.connect(self.connection, autocommit=True)
        self.plain = self.producer()

    def producer(self, **config):
        return ck.Producer({"bootstrap.servers": self.cluster.addresses("kafka"), "logger": logging.getLogger(), "linger.ms": 1000, "reconnect.backoff.max.ms": 200}
                           | {name.replace("_", "."): value for name, value in config.items()})

    def write(self, topic, *people, producer=None, padding="-" * 200):
        """Each person is an id and a label or a name. Clients compress a batch only if that saves space, so values are padded."""
        producer, errors = self.plain if producer is None else producer, []
        for id, name in people:
            value = json.dumps({"name": MARKERS.get(name, name), "amount": id, "padding": padding})
            partition = 0 if topic in ("visits", "archive") else id % PARTITIONS
            producer.produce(topic, value, str(id), partition, headers={"payer": str(id)}, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(WAIT_SECONDS_MAX) == 0 and not any(errors), errors

    def create(self):
        self.daybook("topic", "create", "clicks", "visits", "archive", f"--partitions={PARTITIONS}", "--config=segment.bytes=1048576")
        self.daybook("topic", "create", "customers", f"--partitions={PARTITIONS}", "--config=cleanup.policy=compact")
        self.daybook("topic", "create", "payments", f"--partitions={PARTITIONS}", "--config=daybook.spread=false")
        self.daybook("topic", "create", "payer_changes", "--config=cleanup.policy=compact", "--config=delete.retention.ms=1000", "--config=daybook.spread=false")
        for stream, id, name in [("patient-1", 1, "ann"), ("patient-7", 7, "stream"), ("booking-1", 1, "ann"), ("booking-1", 7, "tagged")]:
            self.member.request("POST", f"/streams/{stream}", [{"type": "seen", "data": {"name": MARKERS.get(name, name), "amount": id}, "tags": [f"guest:{id}"]}])

        self.postgres.execute(f"CREATE TABLE people (id int PRIMARY KEY, name text); INSERT INTO people VALUES (1, 'ann'), (7, '{MARKERS['captured']}');"
                              "CREATE TABLE addresses (id int PRIMARY KEY, name text CHECK (id <> 8))")
        sql(self.member, f"CREATE SOURCE crm FROM POSTGRES (connection = '{self.connection}', tables = 'people')",
            *(f"CREATE TABLE {name} {definition}" for name, definition in TABLES.items()))
        wait_until("the first copy", lambda: sql(self.member, "SELECT state FROM daybook.sources") == [("streaming",)])

        options = collections.defaultdict(str, {view: f"WITH (topic = '{topic}')" for view, topic in CHANGELOGS.items()})
        sql(self.member, *(f"CREATE MATERIALIZED VIEW {name} {options[name]} AS {query}" for name, query in VIEWS.items()),
            f"CREATE SINK copied FROM addresses INTO POSTGRES (connection = '{self.connection}', table = 'addresses')")

    def fill(self):
        self.write("customers", (1, "kept"), (2, "bob"), (7, "renamed"), (8, "parked"))
        self.write("customers", (7, "customer"))
        self.write("visits", (7, "trimmed"), (1, "ann"), (7, "visitor"), (2, "bob"))
        self.write("archive", (1, "ann"), (7, "archived"))
        for _ in range(3):
            self.write("archive", (2, "bob"), padding=os.urandom(200_000).hex())
        for codec in CODECS:
            producer = self.producer(compression_type=codec)
            self.write("clicks", (1, "before"), (7, codec), (1, "after"), (8, codec), producer=producer)
            self.write("payments", (1, "ann"), (7, "payer"), (2, "bob"), producer=producer)

        self.transactional = self.producer(transactional_id="clicks", transaction_timeout_ms=900_000, compression_type="zstd")
        self.transactional.init_transactions(WAIT_SECONDS_MAX)
        for label, end in [("committed", self.transactional.commit_transaction), ("aborted", self.transactional.abort_transaction), ("open", None)]:
            self.transactional.begin_transaction()
            self.write("clicks", (7, label), (1, f"in {label}"), producer=self.transactional)
            if end:
                end(WAIT_SECONDS_MAX)
        self.write("clicks", (8, "last"))

        self.postgres.execute(f"UPDATE people SET name = '{MARKERS['updated']}' WHERE id = 7")
        wait_until("the captured update", lambda: "updated" in erased_in(sql(self.member, "SELECT * FROM everyone")))
        self.postgres.execute("DELETE FROM people WHERE id = 7")
        wait_until("the captured deletion", lambda: sql(self.member, "SELECT id FROM people") == [(1,)])
        wait_until("the changelog", lambda: erased_in(sql(self.member, "SELECT * FROM of_changelog")))
        wait_until("the sink", lambda: erased_in(self.in_sink(self.member)) == {"customer", "parked"})

        for member in self.cluster.members:
            assert sql(member, "SELECT n FROM visitors") == [(4,)]
        self.daybook("topic", "trim", "visits", "--partition=0", "--before=1")
        self.before = consume(self.member, [erasure.topic for erasure in ERASURES])

    def in_target(self):
        return self.postgres.execute("SELECT id, name FROM addresses ORDER BY id").fetchall()

    def in_sink(self, member):
        return self.in_target() + sql(member, "SELECT * FROM daybook.parked_rows")

    def matching(self, erasure):
        return {place for place, record in self.before.items() if place[0] == erasure.topic and erasure.matches(record)}

    def check_records(self, member):
        """The selected records are gone or changed, and all others are as they were."""
        after = consume(member, [erasure.topic for erasure in ERASURES])
        assert not erased_in(after), f"a consumer has read {erased_in(after)}"

        selected = {place: erasure for erasure in ERASURES for place in self.matching(erasure)}
        for place, old in self.before.items():
            new = after.pop(place, None)
            if place not in selected:
                assert new == old, f"{place} has changed to {new}"
            elif "--fields=$.name" in selected[place].flags:
                assert new and new._replace(value=json.loads(new.value)) == old._replace(value=json.loads(old.value) | {"name": None}), f"{place} is {new}"
            else:
                assert new is None or old.value is None, f"{place} is still {new}"

        tombstones = {record.key for place, record in after.items() if place[0] == "customers" and record.value is None}
        assert tombstones == {b"7", b"8"}, after

    def check_views(self, member):
        for name, query in VIEWS.items():
            stored, computed = sql(member, f"SELECT * FROM {name}"), sql(member, query)
            assert stored and stored == computed and not erased_in(stored), f"on member {member.node}, {name} has {stored}, and its query gives {computed}"

        # The amounts stay.
        assert sql(member, "SELECT * FROM of_changelog") == [("ann", 5), ("bob", 10), (None, 35)]
