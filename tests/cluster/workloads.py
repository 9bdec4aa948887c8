"""The clients of a campaign. Each workload has:

- `steps`: functions that are called repeatedly, each on its own thread;
- `progress()`, if it writes: a number that grows while the cluster serves it;
- `acknowledged()`, if it writes: such a number for each of its partitions;
- `finish()`: waits for outstanding answers after the last step;
- `judge(member)`: compares its history with the data of a member that leads, and returns a summary.

An error that a fault does not explain is raised, and ends the campaign.
"""

import collections
import contextlib
import functools
import json
import logging
import random
import time
import uuid
import zlib

import confluent_kafka as ck
import psycopg
from confluent_kafka import admin
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState, exceptions

from judges import Operation, PauseMeter, Violation, linearizable, require, same
from harness import WAIT_SECONDS_MAX, wait_until

PARTITIONS = 3
ACCOUNTS = 20
# The longest time for which an operation may leave a partition without writes.
PAUSE_SECONDS_MAX = 30


def kafka_config(cluster):
    # After it has lost all brokers and bootstrapped again, librdkafka 2.16 can wait permanently for its old group coordinator.
    # A consumer has also stopped fetching at that point.
    config = {"bootstrap.servers": cluster.addresses("kafka"), "logger": logging.getLogger("librdkafka"), "error_cb": logging.info,
              "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "metadata.recovery.strategy": "none"}
    return config | cluster.members[0].credentials.kafka_config()


def create_topic(cluster, name, partitions=PARTITIONS):
    client = admin.AdminClient(kafka_config(cluster))
    client.create_topics([admin.NewTopic(name, partitions, min(3, len(cluster.members)))])[name].result(WAIT_SECONDS_MAX)


def connect(member):
    return psycopg.connect(member.credentials.sql_url(member.addresses["sql"]), autocommit=True)


def sql(member, *statements):
    """Returns the rows of the last statement."""
    with connect(member) as db:
        for statement in (f"SET daybook.wait_ms = '{WAIT_SECONDS_MAX}s'", "SET daybook.source_lag_ms_max = 0", *statements):
            cursor = db.execute(statement)
        return cursor.fetchall() if cursor.description else None


class Reader:
    """A read_committed consumer that starts at offset 0. It fails if it has to reset its position."""

    def __init__(self, cluster, topic, partitions=PARTITIONS, **config):
        self.consumer = ck.Consumer(kafka_config(cluster) | config | {
            "group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "error", "enable.partition.eof": True, "fetch.error.backoff.ms": 100})
        self.consumer.assign([ck.TopicPartition(topic, partition, 0) for partition in range(partitions)])
        self.topic, self.records, self.unfinished = topic, [], set(range(partitions))

    def poll(self):
        for message in self.consumer.consume(100_000, 0.05):
            if not message.error():
                self.records.append((message.partition(), message.offset(), message.value()))
            else:
                require(message.error().code() == ck.KafkaError._PARTITION_EOF, f"the consumer of {self.topic} got {message.error()}")
                self.unfinished.discard(message.partition())

    def read(self, count=0):
        """Reads to the end, and at least `count` records. Returns (partition, offset, value), in the order of arrival within a partition."""
        wait_until(lambda: f"{count} records of {self.topic}, got {len(self.records)}",
                   lambda: self.poll() or (not self.unfinished and len(self.records) >= count))
        self.consumer.close()
        return sorted(self.records, key=lambda record: record[0])


class Produced:
    """Numbered records, a consumer at the leader, and one at member 2. Nothing times out, so every outcome becomes known."""

    def __init__(self, cluster, topic, config):
        create_topic(cluster, topic)
        self.deliveries = dict.fromkeys(range(PARTITIONS), 0)
        self.cluster, self.topic, self.producer = cluster, topic, ck.Producer(kafka_config(cluster) | config)
        self.readers = [Reader(cluster, topic), Reader(cluster, topic, **{"client.rack": "rack-2"})]
        self.steps = [self.step, *(reader.poll for reader in self.readers)]
        self.sent, self.offsets, self.promised, self.without_offset = 0, {}, [], 0

    def send(self, partition, amount):
        self.sent += 1
        value = json.dumps({"n": self.sent, "amount": amount}).encode()
        self.producer.produce(self.topic, value, partition=partition, on_delivery=self.delivered)
        return partition, value

    def delivered(self, error, message):
        if not error:
            self.offsets[message.value()] = message.offset()
            self.deliveries[message.partition()] += 1

    def progress(self):
        return len(self.readers[0].records)

    def acknowledged(self):
        return {f"{self.topic}/{partition}": count for partition, count in self.deliveries.items()}

    def compare(self, what, records):
        # If a batch has an unknown result and the next one succeeds, librdkafka reports the first as delivered, without offsets.
        for _, offset, value in records:
            if value in self.offsets and self.offsets[value] is None:
                self.offsets[value] = offset
                self.without_offset += 1
        same(what, [(partition, self.offsets.get(value), value) for partition, value in sorted(self.promised, key=lambda record: record[0])], records)

    def finish(self):
        require(self.producer.flush(WAIT_SECONDS_MAX) == 0, f"records for {self.topic} were not answered")
        for reader in self.readers:
            self.compare(f"{self.topic} as consumed during the faults", reader.read(len(self.promised)))

    def judge(self, member):
        self.compare(self.topic, Reader(self.cluster, self.topic).read())
        same(f"the view of {self.topic}", [(len(self.promised),)], sql(member, f"SELECT sum(records)::bigint FROM {self.topic}_view"))
        return f"{len(self.promised)} records consumed once, {self.sent - len(self.promised)} aborted, {self.without_offset} acknowledged without an offset"


class Idempotent(Produced):
    def __init__(self, cluster):
        super().__init__(cluster, "numbers", {"enable.idempotence": True, "message.timeout.ms": 0})

    def step(self):
        self.promised += [self.send(random.randrange(PARTITIONS), 1) for _ in range(5)]
        self.producer.poll(0)

    def delivered(self, error, message):
        require(not error, f"the idempotent producer got {error}")
        super().delivered(error, message)


class Transactional(Produced):
    """Each transaction writes amounts with the sum 0 to three partitions, and commits an offset. One in four is aborted."""

    def __init__(self, cluster):
        super().__init__(cluster, "transfers", {"transactional.id": "transfers", "transaction.timeout.ms": 600_000})
        self.group = ck.Consumer(kafka_config(cluster) | {"group.id": "transfers"})
        self.producer.init_transactions(WAIT_SECONDS_MAX)
        self.committed_offset = None

    def step(self):
        self.producer.begin_transaction()
        try:
            records = [self.send(partition, amount) for partition, amount in enumerate((3, -1, -2))]
            offsets = [ck.TopicPartition(self.topic, 0, self.sent)]
            self.retry(self.producer.send_offsets_to_transaction, offsets, self.group.consumer_group_metadata())
            self.producer.flush(WAIT_SECONDS_MAX)
            if random.random() < 0.75:
                self.retry(self.producer.commit_transaction)
                self.promised += records
                self.committed_offset = self.sent
                return
        except ck.KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            logging.warning("aborting: %s", error)
        self.retry(self.producer.abort_transaction)

    def retry(self, call, *arguments):
        def succeeds():
            try:
                return call(*arguments, 10) or True
            except ck.KafkaException as error:
                if not error.args[0].retriable():
                    raise
                logging.warning("%s: %s", call.__name__, error)

        wait_until(call.__name__, succeeds)

    def judge(self, member):
        with contextlib.closing(ck.Consumer(kafka_config(self.cluster) | {"group.id": "transfers"})) as group:
            committed = group.committed([ck.TopicPartition(self.topic, 0)], WAIT_SECONDS_MAX)
        same("the offset of the group", [self.committed_offset], [committed[0].offset])
        return super().judge(member)


class History:
    """A topic with a partition for each data shard. It has records from the beginning, so a new replica has something to copy.

    Each step then adds a record to every partition.
    """

    TOPIC = "history"
    FIRST_RECORDS = 8
    FIRST_RECORD_BYTES = 64 * 1024

    def __init__(self, cluster, partitions):
        create_topic(cluster, self.TOPIC, partitions)
        self.cluster = cluster
        self.producer = ck.Producer(kafka_config(cluster) | {"enable.idempotence": True, "message.timeout.ms": 0})
        self.values = [[] for _ in range(partitions)]
        self.deliveries = [0] * partitions
        self.steps = [self.step]

        for _ in range(self.FIRST_RECORDS):
            self.step(self.FIRST_RECORD_BYTES)
        self.finish()

    def step(self, size=16):
        for partition, values in enumerate(self.values):
            values.append(random.randbytes(size))
            self.producer.produce(self.TOPIC, values[-1], partition=partition, on_delivery=self.delivered)
        self.producer.poll(0)

    def delivered(self, error, message):
        require(not error, f"the producer of {self.TOPIC} got {error}")
        self.deliveries[message.partition()] += 1

    def progress(self):
        return min(self.deliveries)

    def acknowledged(self):
        return {f"{self.TOPIC}/{partition}": count for partition, count in enumerate(self.deliveries)}

    def finish(self):
        require(self.producer.flush(WAIT_SECONDS_MAX) == 0, f"records for {self.TOPIC} were not answered")

    def judge(self, member):
        expected = [(partition, offset, zlib.crc32(value)) for partition, values in enumerate(self.values) for offset, value in enumerate(values)]
        found = Reader(self.cluster, self.TOPIC, len(self.values)).read()
        same(self.TOPIC, expected, [(partition, offset, zlib.crc32(value)) for partition, offset, value in found])
        return f"{len(expected)} records stored once"

    def count_readable(self):
        """After a failure, says how many of the acknowledged records a consumer still gets."""
        acknowledged = sum(self.deliveries)
        reader = Reader(self.cluster, self.TOPIC, len(self.values))
        with contextlib.closing(reader.consumer), contextlib.suppress(TimeoutError, Violation):
            wait_until("the end", lambda: reader.poll() or not reader.unfinished, PAUSE_SECONDS_MAX)
        return f"a consumer gets {len(reader.records)} records of {self.TOPIC}, and {acknowledged} were acknowledged"


class Pauses:
    """Measures how long each partition of the writers stays without an acknowledged write."""

    def __init__(self, writers):
        self.writers = writers
        self.meter = PauseMeter(PAUSE_SECONDS_MAX)
        self.steps = [self.step]

    def step(self):
        for writer in self.writers:
            for partition, count in writer.acknowledged().items():
                self.meter.note(partition, count, time.monotonic())

    def finish(self):
        pass

    def judge(self, member):
        return "the longest were " + ", ".join(f"{seconds:.1f} s in {partition}" for partition, seconds in self.meter.longest.most_common())


class Appends:
    """Two KurrentDB clients compete for one stream: each reads its end, and appends on that version in its next step."""

    STREAM = "account-1"
    EXPLAINED = (exceptions.GrpcError, exceptions.AbortedByServerError, exceptions.UnknownError,
                 exceptions.DeadlineExceededError, exceptions.NodeIsNotLeaderError, exceptions.DiscoveryFailedError)

    def __init__(self, cluster):
        url = f"kurrentdb://{cluster.addresses('http')}?Tls=false&DefaultDeadline=5&GossipTimeout=1"
        self.operations, self.counts, self.seen = [], collections.Counter(), {}
        clients = [KurrentDBClient(url) for _ in range(2)]
        self.append(clients[0], 0)
        self.steps = [functools.partial(self.step, client) for client in clients]

    def step(self, client):
        if client in self.seen:
            return self.append(client, self.seen.pop(client) + 1)
        begin = time.monotonic()
        try:
            last, = client.get_stream(self.STREAM, backwards=True, limit=1)
        except self.EXPLAINED as error:
            return logging.info("read: %r", error)
        self.note("read", last.stream_position, last.id, begin)
        self.seen[client] = last.stream_position

    def append(self, client, version):
        event, begin, kind = NewEvent("noted", b"{}", id=uuid.uuid4()), time.monotonic(), "appended"
        try:
            client.append_to_stream(self.STREAM, current_version=version - 1 if version else StreamState.NO_STREAM, events=event)
        except exceptions.WrongCurrentVersionError:
            kind = "conflict"
        except self.EXPLAINED as error:
            logging.info("append: %r", error)
            kind = "unknown"
        self.note(kind, version, event.id, begin)

    def note(self, kind, version, event, begin):
        self.operations.append(Operation(kind, version, str(event), begin, time.monotonic()))
        self.counts[kind] += 1

    def progress(self):
        return self.counts["appended"]

    def acknowledged(self):
        return {self.STREAM: self.progress()}

    def finish(self):
        pass

    def judge(self, member):
        with KurrentDBClient(f"kurrentdb://{member.addresses['http']}?Tls=false") as client:
            events = client.get_stream(self.STREAM)
        same("versions", range(len(events)), [event.stream_position for event in events])
        linearizable(self.operations, [str(event.id) for event in events])
        return ", ".join(f"{count} {kind}" for kind, count in sorted(self.counts.items()))


class Source:
    """Each PostgreSQL transaction moves an amount between two accounts, and adds a numbered row to a journal."""

    def __init__(self, cluster, postgres):
        connection = f"host=127.0.0.1 port={postgres.port} user={postgres.user} dbname=postgres"
        self.cluster, self.db, self.written = cluster, psycopg.connect(connection, autocommit=True), 0
        self.db.execute("CREATE TABLE accounts (id int PRIMARY KEY, amount int); CREATE TABLE journal (n int PRIMARY KEY);"
                        f"INSERT INTO accounts SELECT generate_series(1, {ACCOUNTS}), 0")
        self.step()
        member = cluster.settle()[0]
        sql(member, f"CREATE SOURCE bank FROM POSTGRES (connection = '{connection}')", "CREATE TABLE accounts FROM SOURCE bank TABLE accounts")
        wait_until("the first copy", lambda: any(map(self.is_streaming, cluster.members)))
        self.reader = Reader(cluster, "bank.public.journal", 1)
        self.steps = [self.step, self.reader.poll]

    def step(self):
        self.written += 1
        changes = (f"UPDATE accounts SET amount = amount {sign} {self.written} WHERE id = {random.randint(1, ACCOUNTS)};" for sign in "+-")
        self.db.execute(f"{''.join(changes)} INSERT INTO journal VALUES ({self.written})")

    def progress(self):
        return len(self.reader.records)

    def acknowledged(self):
        return {self.reader.topic: self.progress()}

    def finish(self):
        self.check_journal(self.reader)

    def is_streaming(self, member):
        return sql(member, "SELECT state FROM daybook.sources") == [("streaming",)]

    def check_journal(self, reader):
        same("the journal", range(1, self.written + 1), [json.loads(value)["after"]["n"] for *_, value in reader.read(self.written)])

    def judge(self, member):
        self.check_journal(Reader(self.cluster, self.reader.topic, 1))
        wait_until("every member shows the source as streaming", lambda: all(map(self.is_streaming, self.cluster.members)))
        query = "SELECT id, amount FROM accounts ORDER BY id"
        same("the accounts", self.db.execute(query).fetchall(), sql(member, query))
        return f"{self.written} transactions captured once"


class Views:
    """Reads a view of each topic on a random member, and on another member at the same LSN."""

    NAMES = ("numbers", "transfers", "accounts")

    def __init__(self, cluster, numbers, transfers):
        self.cluster, self.counts, self.steps = cluster, collections.Counter(), [self.step]
        self.acknowledged = {"numbers": lambda: len(numbers.offsets), "transfers": lambda: len(transfers.promised), "accounts": lambda: ACCOUNTS}
        columns = "% 7 AS class, count(*) AS records, sum(amount) AS total"
        sql(cluster.members[-1], *(f"CREATE TABLE {topic} (n INT, amount INT) FROM TOPIC {topic} FORMAT JSON" for topic in self.NAMES[:2]),
            f"CREATE MATERIALIZED VIEW numbers_view WITH (topic = 'changelog') AS SELECT n {columns} FROM numbers GROUP BY 1",
            f"CREATE MATERIALIZED VIEW transfers_view AS SELECT n {columns} FROM transfers GROUP BY 1",
            f"CREATE MATERIALIZED VIEW accounts_view AS SELECT id {columns} FROM accounts GROUP BY 1")

    def step(self):
        name = random.choice(self.NAMES)
        members = self.cluster.members
        first, second = random.sample(members, 2) if len(members) > 1 else members * 2
        acknowledged, query = self.acknowledged[name](), f"SELECT * FROM {name}_view"
        try:
            with connect(first) as db:
                rows, lsn = sorted(db.execute(query)), db.execute("SHOW daybook.lsn").fetchone()[0]
            what = f"{name}_view at LSN {lsn} on member {first.node}"
            require(self.cluster.has_stale_reads or sum(row[1] for row in rows) >= acknowledged, f"{what} lacks some of {acknowledged} acknowledged records: {rows}")
            require(name == "numbers" or sum(row[2] for row in rows) == 0, f"{what} shows a part of a transaction: {rows}")
            with connect(second) as db:
                same(f"{what} and on member {second.node}", rows, sorted(db.execute(f"{query} AS OF LSN {lsn}")))
            self.counts[name] += 1
        # The member is down or has no leader, or its view has skipped the LSN.
        except (psycopg.OperationalError, psycopg.errors.InvalidParameterValue) as error:
            logging.info("%s: %r", query, error)

    def finish(self):
        pass

    def judge(self, member):
        require(self.counts, "no view could be compared")
        for name, key in zip(self.NAMES, ("n", "n", "id")):
            same(f"{name}_view and its query", sql(member, f"SELECT {key} % 7, count(*), sum(amount) FROM {name} GROUP BY 1 ORDER BY 1"),
                 sql(member, f"SELECT * FROM {name}_view ORDER BY 1"))
        view = dict(sql(member, "SELECT class, records FROM numbers_view"))
        wait_until("the changelog equals its view", lambda: self.read_changelog() == view)
        return f"{self.counts.total()} comparisons between two members at one LSN"

    def read_changelog(self):
        latest = {}
        for _, offset, value in Reader(self.cluster, "changelog", 1).read():
            row = json.loads(value)
            require(row["records"] > latest.get(row["class"], 0), f"the changelog repeats or reverts a change at offset {offset}: {row}")
            latest[row["class"]] = row["records"]
        return latest
