"""Runs Kafka, KurrentDB, UmaDB and PostgreSQL clients against three members while leaders are killed.

The scenarios start their own cluster from $DAYBOOK_BIN. Member `n` is in the rack `rack-n`.
With $DAYBOOK_LONG_SCENARIOS, one more scenario keeps a member down for 40 seconds.
"""

import atexit
import functools
import json
import os
import pathlib
import signal
import socket
import struct
import subprocess
import tempfile
import time
import urllib.request

import confluent_kafka as ck
import grpc
import umadb
from confluent_kafka import admin
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.exceptions import KurrentDBClientError, NodeIsNotLeaderError
from kurrentdbclient.protos.v1 import gossip_pb2_grpc, shared_pb2

from scenario import PATIENCE_S, equal, eventually, main, scenario, that

BINARY = os.environ.get("DAYBOOK_BIN", pathlib.Path(__file__).parents[3] / "target" / "debug" / "daybook")
SETTINGS = {"group.initial_rebalance_delay_ms": 0, "checkpoint.interval_ms": 500, "cleaner.compaction_interval_ms": 300}


class Member:
    def __init__(self, directory, node, join):
        self.node, self.log = node, pathlib.Path(directory, f"{node}.log")
        settings = SETTINGS | {"node.rack": f"rack-{node}"}
        self.words = [BINARY, "serve", "--data", f"{directory}/{node}", *(f"--set={key}={value}" for key, value in settings.items()), *join]
        self.addresses = dict.fromkeys(["kafka", "http", "sql", "cluster"], "127.0.0.1:0")
        self.start()

    def start(self):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("DAYBOOK_")}
        self.process = subprocess.Popen([*self.words, *(f"--{name}={address}" for name, address in self.addresses.items())],
                                        stdout=subprocess.PIPE, stderr=self.log.open("ab"), text=True, env=environment)
        atexit.register(self.process.kill)
        ready = dict(word.split("=", 1) for word in self.process.stdout.readline().split() if "=" in word)
        that(ready, f"member {self.node} did not start:\n{self.log.read_text()[-2000:]}")
        self.addresses = {name: ready[name] for name in self.addresses}

    def kill(self):
        self.process.kill()
        self.process.wait()

    def get(self, path):
        return urllib.request.urlopen(f"http://{self.addresses['http']}{path}", timeout=PATIENCE_S).read().decode()

    def call(self, key, version, body):
        """Sends one Kafka request, and returns the response after its correlation id."""
        with socket.create_connection(self.addresses["kafka"].split(":"), PATIENCE_S) as connection:
            connection.sendall(struct.pack(">ihhih", 10 + len(body), key, version, 1, -1) + body)
            response = connection.makefile("rb")
            return response.read(int.from_bytes(response.read(4), "big"))[4:]

    def sql(self, *statements):
        return psql(f"postgresql://{self.addresses['sql']}/daybook", *statements)


class Cluster:
    lacks = {}

    def __init__(self):
        self.directory = tempfile.TemporaryDirectory(prefix="daybook-cluster-")
        first = Member(self.directory.name, 1, [])
        self.members = [first, *(Member(self.directory.name, node, ["--join", first.addresses["cluster"]]) for node in (2, 3))]
        self.config = {"bootstrap.servers": self.addresses("kafka"), "log_level": 2, "error_cb": lambda error: None,
                       "reconnect.backoff.max.ms": 200}

    def addresses(self, listener):
        return ",".join(member.addresses[listener] for member in self.members)

    def settle(self):
        """Restarts killed members and waits until all are ready voters. Returns the leader and the followers."""
        for member in self.members:
            that("panicked" not in member.log.read_text(), f"member {member.node} panicked")
            if member.process.poll() is not None:
                member.start()
        roles = {}

        def settled():
            status = json.loads(self.members[0].get("/cluster"))
            roles.update({member["node"]: member["problem"] or member["role"] for member in status["members"]})
            return not status["changing"] and sorted(roles.values()) == ["follower", "follower", "leader"]

        eventually(lambda: f"three ready voters: {roles}", settled)
        return sorted(self.members, key=lambda member: roles[member.node] != "leader")

    def create(self, topic, **configs):
        client = admin.AdminClient(self.config)
        client.create_topics([admin.NewTopic(topic, 1, 3, config=configs)])[topic].result(PATIENCE_S)

    def produce(self, topic, records, **config):
        """Sends (key, value) pairs, and returns the names of the errors."""
        producer, errors = ck.Producer(self.config | {"enable.idempotence": True} | config), []
        for key, value in records:
            producer.produce(topic, value, key, on_delivery=lambda error, _: error and errors.append(error.name()))
        equal(0, producer.flush(PATIENCE_S), "records without an answer")
        return errors

    def consumer(self, topic, **config):
        consumer = ck.Consumer(self.config | {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": False} | config)
        consumer.subscribe([topic])
        return consumer

    def close(self):
        pass


def psql(url, *statements):
    """Returns the output, or the error message."""
    words = ["psql", "-XAtq", url, *(f"--command={statement}" for statement in statements)]
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=2 * PATIENCE_S).stdout.strip()


def take(consumer, count):
    values = []

    def complete():
        values.extend(message.value().decode() for message in consumer.consume(count - len(values), 0.1) if not message.error())
        return len(values) == count

    eventually(lambda: f"{count} records, got {values}", complete)
    return values


def succeeds(action, errors):
    try:
        action()
        return True
    except errors:
        return False


@scenario
def brokers(cluster):
    """Every member names all brokers and the same leader, also for a topic that was just created."""
    leader, *_ = cluster.settle()
    cluster.create("listed")
    for member in cluster.members:
        metadata = admin.AdminClient({"bootstrap.servers": member.addresses["kafka"]}).list_topics(timeout=PATIENCE_S)
        partition = metadata.topics["listed"].partitions[0]
        equal(([1, 2, 3], [1, 2, 3], leader.node), (sorted(metadata.brokers), sorted(partition.replicas), partition.leader), "metadata")


@scenario
def group_and_transaction(cluster):
    """A transaction that is open when the leader dies commits, and the consumer keeps its membership and position."""
    cluster.settle()
    cluster.create("payments")
    producer, consumer = ck.Producer(cluster.config | {"transactional.id": "payments"}), cluster.consumer("payments")
    producer.init_transactions(PATIENCE_S)
    member_ids = set()
    for number in range(3):
        producer.begin_transaction()
        producer.produce("payments", f"before {number}")
        producer.flush(PATIENCE_S)
        if number > 0:
            cluster.settle()[0].kill()
        producer.produce("payments", f"after {number}")
        producer.commit_transaction(PATIENCE_S)
        equal([f"before {number}", f"after {number}"], take(consumer, 2), "the committed records")
        eventually("an offset commit", lambda: succeeds(lambda: consumer.commit(asynchronous=False), ck.KafkaException))
        member_ids.add(consumer.memberid())
    equal(1, len(member_ids), "member ids of the consumer")
    consumer.close()


@scenario
def fetch_from_rack(cluster):
    _, follower, _ = cluster.settle()
    cluster.create("near")
    equal([], cluster.produce("near", [("k", "v")]), "errors")
    sources = []

    def statistics(text):
        sources.append(json.loads(text)["topics"].get("near", {}).get("partitions", {}).get("0", {}).get("broker"))

    consumer = cluster.consumer("near", **{"client.rack": f"rack-{follower.node}", "statistics.interval.ms": 100, "stats_cb": statistics})
    equal(["v"], take(consumer, 1), "the record")
    eventually(lambda: f"a fetch from broker {follower.node}: {sources}", lambda: consumer.poll(0.1) or follower.node in sources)
    consumer.close()


@scenario
def min_insync_replicas(cluster):
    _, follower, _ = cluster.settle()
    cluster.create("everywhere", **{"min.insync.replicas": "3"})
    equal([], cluster.produce("everywhere", [("k", "v")]), "errors with three members")
    follower.kill()
    client = admin.AdminClient(cluster.config)
    leader = next(member for member in cluster.members if member.node == client.list_topics(timeout=PATIENCE_S).controller_id)
    eventually("the leader misses a voter", lambda: "daybook_cluster_voters_behind 1" in leader.get("/metrics"))
    once = {"enable.idempotence": False, "retries": 0}
    equal(["NOT_ENOUGH_REPLICAS"], cluster.produce("everywhere", [("k", "v")], **once), "errors with two members")
    equal([], cluster.produce("everywhere", [("k", "v")], acks=1, **once), "errors with acks=1")


@scenario
def followers_compact(cluster):
    cluster.settle()
    cluster.create("latest", **{"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})

    def compacted():
        cluster.produce("latest", [("k", "v")] * 10)
        counters = [line.split() for member in cluster.members for line in member.get("/metrics").splitlines()]
        return sum(words[:1] == ["daybook_compaction_records_removed_total"] and words[1] != "0" for words in counters) == 3

    eventually("all members have removed records", compacted)


@scenario
def kurrentdb(cluster):
    """Gossip leads to the preferred member, and appends on exact versions continue after the leader dies."""
    leader, *followers = cluster.settle()
    url = f"kurrentdb://{cluster.addresses('http')}?Tls=false&DefaultDeadline={PATIENCE_S}"
    client, of_follower = KurrentDBClient(url), KurrentDBClient(f"{url}&NodePreference=follower")
    equal(leader.addresses["http"], client.connection_target, "the preferred member")
    that(of_follower.connection_target in [member.addresses["http"] for member in followers], "connected to a follower")
    that(not succeeds(lambda: of_follower.create_subscription_to_all("group"), NodeIsNotLeaderError), "a follower names the leader")
    opening = {"current_version": StreamState.NO_STREAM, "events": NewEvent("opened", b"0")}
    that(not succeeds(lambda: of_follower.append_to_stream("account-1", **opening), NodeIsNotLeaderError), "its appends require the leader")
    client.append_to_stream("account-1", **opening)
    eventually("a read from a follower", lambda: succeeds(lambda: of_follower.get_stream("account-1"), KurrentDBClientError))
    leader.kill()
    append = functools.partial(client.append_to_stream, "account-1", current_version=0, events=NewEvent("paid", b"1"))
    eventually("an append", lambda: succeeds(append, KurrentDBClientError))
    equal([b"0", b"1"], [event.data for event in client.get_stream("account-1")], "the stream")


@scenario
def no_stale_reads(cluster):
    """A member that was paused during an append answers only with that append, even if it was the leader."""
    for role in (1, 0):
        members = cluster.settle()
        paused, other = (umadb.Client(f"http://{member.addresses['http']}") for member in (members[role], members[2]))
        members[role].process.send_signal(signal.SIGSTOP)
        try:
            positions = []
            append = lambda: positions.append(other.append([umadb.Event(event_type="noted", data=b"", tags=[])]))
            eventually("an append", lambda: succeeds(append, Exception))
        finally:
            members[role].process.send_signal(signal.SIGCONT)
        eventually("a read", lambda: succeeds(lambda: positions.append(paused.head()), Exception))
        equal(positions[0], positions[1], "the last position")


@scenario
def minority(cluster):
    """A member without a majority refuses to answer from its own state, unless the client allows it."""
    *others, member = cluster.settle()
    for other in others:
        other.process.send_signal(signal.SIGSTOP)
    try:
        that("cannot confirm" in member.sql("SELECT 1"), "a query is refused")
        equal("1", member.sql("SET daybook.stale_reads = on", "SELECT 1"), "a stale read")
        # Clients retry this error without showing it, so send ListGroups (API 16, version 0) directly.
        (code,) = struct.unpack_from(">h", member.call(16, 0, b""))
        equal(ck.KafkaError.COORDINATOR_LOAD_IN_PROGRESS, code, "the error of ListGroups")
        equal((3,), struct.unpack_from(">i", member.call(3, 1, bytes(4))), "the brokers without a leader (librdkafka#5301)")
    finally:
        for other in others:
            other.process.send_signal(signal.SIGCONT)


@scenario
def target_session_attrs(cluster):
    cluster.settle()
    for wanted, in_recovery in ("read-write", "f"), ("primary", "f"), ("standby", "t"):
        url = f"postgresql://{cluster.addresses('sql')}/daybook?target_session_attrs={wanted}"
        equal(in_recovery, psql(url, "SELECT pg_is_in_recovery()"), wanted)


@scenario
def view_and_changelog(cluster):
    """A view that is created on a follower is the same on all members, and each change reaches its topic once."""
    _, follower, _ = cluster.settle()
    cluster.create("sales")
    equal("", follower.sql(
        "CREATE TABLE sales (shop INT, amount INT) FROM TOPIC sales FORMAT JSON",
        "CREATE MATERIALIZED VIEW totals WITH (topic = 'totals') AS SELECT shop, sum(amount) AS total FROM sales GROUP BY shop"), "errors")
    for shop in range(4):
        leader, *_ = cluster.settle()
        equal([], cluster.produce("sales", [(None, json.dumps({"shop": shop, "amount": 10}))]), "errors")
        if shop < 3:
            leader.kill()
    for member in cluster.settle():
        equal("4|40", member.sql("SELECT count(*), sum(total) FROM totals"), f"the view on member {member.node}")
    consumer = cluster.consumer("totals")
    equal([0, 1, 2, 3], sorted(json.loads(value)["shop"] for value in take(consumer, 4)), "the changelog")
    equal((0, 4), consumer.get_watermark_offsets(ck.TopicPartition("totals", 0), PATIENCE_S), "its offsets")
    consumer.close()


@scenario
def acknowledgement_stages(cluster):
    """An early answer has no offset, and needs acks=1 and the consent of every record."""
    cluster.settle()
    cluster.create("staged")
    by_id = {"acks": 1, "client.id": "meter daybook-ack=written", "compression.type": "gzip"}
    for config, stages, is_early in [({"acks": 1}, ["accepted"], True), (by_id, [None], True), ({"acks": "all"}, ["accepted"], False),
                                     ({"acks": 1}, ["accepted", None], False), ({"acks": 1}, ["written", "durable"], False)]:
        producer, results = ck.Producer(cluster.config | {"linger.ms": 10000} | config), []
        for stage in stages:
            producer.produce("staged", "v" * 500, headers={"daybook-ack": stage} if stage else None,
                             on_delivery=lambda error, message: results.append((error, message.offset() in (None, -1))))
        producer.list_topics("staged", PATIENCE_S)
        producer.flush(PATIENCE_S)
        equal((None, is_early), results[0], f"{stages} with {config}")


@scenario
def follower_knows_the_members(cluster):
    """A follower reports a dead member as such, and redirects the requests that need the leader."""
    leader, follower, dead = cluster.settle()
    cluster.create("health")
    dead.kill()
    gossip = gossip_pb2_grpc.GossipStub(grpc.insecure_channel(follower.addresses["http"]))
    eventually("gossip", lambda: sorted(member.is_alive for member in gossip.Read(shared_pb2.Empty()).members) == [False, True, True])
    in_sync = struct.pack(">iii", 2, *sorted([leader.node, follower.node]))
    eventually("the replicas in sync", lambda: follower.call(3, 0, struct.pack(">ih6s", 1, 6, b"health")).endswith(in_sync))
    equal((ck.KafkaError.NOT_COORDINATOR,), struct.unpack_from(">h", follower.call(65, 0, b"\0\2\2t\0"), 6), "DescribeTransactions")
    try:
        KurrentDBClient(f"kurrentdb://{follower.addresses['http']}?Tls=false").get_stream("any-1")
        that(False, "a follower served a call that requires the leader")
    except NodeIsNotLeaderError as error:
        equal(leader.addresses["http"], f"{error.host}:{error.port}", "the leader in the error")


@scenario
def aborted_transactions_are_forgotten(cluster):
    """Compaction forgets an aborted transaction, but not while a member that is down still has its records."""
    leader, follower, _ = cluster.settle()
    cluster.create("undone", **{"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"})
    # A scavenge purges the start of the log on all members.
    subprocess.run([BINARY, "stream", "scavenge", "--http", leader.addresses["http"]], check=True, capture_output=True)
    follower.kill()
    producer = ck.Producer(cluster.config | {"transactional.id": "undone"})
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce("undone", "aborted", "k")
    producer.flush(PATIENCE_S)
    producer.abort_transaction(PATIENCE_S)

    def aborted():
        """Writes, so that compaction continues. Returns the number of aborted transactions in a Fetch (version 4)."""
        cluster.produce("undone", [("k", "v")], **{"enable.idempotence": False})
        request = struct.pack(">iiiibih6siiqi", -1, 0, 0, 1 << 20, 1, 1, 6, b"undone", 1, 0, 0, 1 << 20)
        return struct.unpack_from(">i", leader.call(1, 4, request), 42)[0]

    def passes():
        return sum("compacted a partition" in line and "undone" in line for line in leader.log.read_text().splitlines())

    eventually("three compactions", lambda: equal(1, aborted(), "aborted transactions") or passes() >= 3)
    cluster.settle()
    eventually("no aborted transaction", lambda: aborted() == 0)


def idle_producer_after_a_long_outage(cluster):
    """librdkafka commits offsets in a transaction after its cached group coordinator has ceased to be a broker."""
    leader, *followers = cluster.settle()
    cluster.create("idle")
    producer = ck.Producer(cluster.config | {"transactional.id": "idle", "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 900000})
    group = ck.Consumer(cluster.config | {"group.id": "idle"}).consumer_group_metadata()
    producer.init_transactions(PATIENCE_S)
    for offset in (1, 2):
        producer.begin_transaction()
        producer.produce("idle", "v")
        producer.send_offsets_to_transaction([ck.TopicPartition("idle", 0, offset)], group, 20)
        producer.commit_transaction(PATIENCE_S)
        if offset == 1:
            leader.kill()
            time.sleep(40)
    for member in followers:
        equal((2,), struct.unpack_from(">i", member.call(3, 1, bytes(4))), "the brokers for other clients")
    client = admin.AdminClient(cluster.config)
    equal([], client.list_consumer_groups().result(PATIENCE_S).errors, "errors in the list of groups")


if os.environ.get("DAYBOOK_LONG_SCENARIOS"):
    scenario(idle_producer_after_a_long_outage)

if __name__ == "__main__":
    shared = functools.cache(Cluster)
    main(lambda *_: shared())
