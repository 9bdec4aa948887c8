"""Runs Kafka, KurrentDB, UmaDB and PostgreSQL clients against three members while leaders are killed.

The scenarios start their own cluster. Member `n` is in the rack `rack-n`.
With $DAYBOOK_LONG_SCENARIOS, one more scenario keeps a member down for 40 seconds.
"""

import contextlib
import functools
import json
import os
import pathlib
import re
import signal
import socket
import struct
import subprocess
import tempfile
import threading
import time
import urllib.request
import uuid
from concurrent import futures

import confluent_kafka as ck
import grpc
import umadb
from confluent_kafka import admin
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState
from kurrentdbclient.exceptions import KurrentDBClientError, NodeIsNotLeaderError
from kurrentdbclient.protos.v1 import gossip_pb2_grpc, shared_pb2

import harness
from harness.network import Network, between
from scenario import PATIENCE_S, equal, eventually, main, scenario, that

SETTINGS = {"group.initial_rebalance_delay_ms": 0, "checkpoint.interval_ms": 500, "cleaner.compaction_interval_ms": 300}


class Member(harness.Member):
    def sql(self, *statements):
        return psql(f"postgresql://{self.addresses['sql']}/daybook", *statements)

    def call(self, api, version, body=b""):
        """Sends a request that no library retries. Returns the body of the response, or nothing if the connection fails."""
        with contextlib.suppress(ConnectionError), socket.create_connection(self.addresses["kafka"].split(":"), PATIENCE_S) as connection:
            return call(connection, api, version, body)


class Cluster(harness.Cluster):
    member_type = Member
    lacks = {}

    def __init__(self):
        self.temporary, self.network = tempfile.TemporaryDirectory(prefix="daybook-cluster-"), Network()
        super().__init__(self.temporary.name, SETTINGS, prepare=self.network.attach)
        self.config = {"bootstrap.servers": self.addresses("kafka"), "log_level": 2, "error_cb": lambda error: None,
                       "reconnect.backoff.max.ms": 200}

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


def call(connection, api, version, body):
    connection.sendall(struct.pack(">ihhih", 10 + len(body), api, version, 1, -1) + body)
    response = connection.makefile("rb")
    return response.read(int.from_bytes(response.read(4), "big"))[4:]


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
    """A transaction that is open when the leader dies commits, and the consumer keeps its membership and position (redpanda#3732)."""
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
def delayed_commit(cluster):
    """A commit that reaches its member only after two changes of leader does not end the producer's next transaction."""
    init_producer, add_offsets, end_transaction, not_coordinator = 22, 25, 26, {15, 16}
    first, second, _ = cluster.settle()

    def lead(member):
        member.request("POST", f"/cluster/members/{member.node}/lead")
        eventually("the new leader", lambda: cluster.settle()[0] is member)

    def error(response):
        return struct.unpack_from(">4xh", response)[0]

    with socket.create_connection(first.addresses["kafka"].split(":"), PATIENCE_S) as old:
        name = b"\0\7delayed"
        producer = name + call(old, init_producer, 0, name + struct.pack(">i", 600_000))[6:]
        group, commit, abort = producer + b"\0\1g", producer + b"\1", producer + b"\0"
        equal(0, error(call(old, add_offsets, 0, group)), "the error of the first transaction")

        lead(second)
        eventually("the repeated commit", lambda: error(second.call(end_transaction, 0, commit)) == 0)
        eventually("the next transaction", lambda: error(second.call(add_offsets, 0, group)) == 0)
        lead(first)
        eventually("a coordinator", lambda: error(first.call(add_offsets, 0, group)) not in not_coordinator)
        equal(ck.KafkaError.COORDINATOR_LOAD_IN_PROGRESS, error(call(old, end_transaction, 0, commit)), "the error of the delayed commit")
    equal(0, error(first.call(end_transaction, 0, abort)), "the error of the abort")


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
def min_insync_replicas_of_other_writers(cluster):
    """SQL, HTTP, events and OpenTelemetry do not confirm a write that fewer members have than the topic requires."""
    leader, follower, absent = cluster.settle()
    leader.sql("CREATE TABLE strict (id int)")
    event = {"streams": [{"stream": "strict_events-1", "expected": "any", "events": [{"type": "written", "data": {}}]}]}
    logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "written"}}]}]}]}
    posts = [("/append", event), ("/v1/logs", logs), ("/topics/strict/records", {"records": [{"value": {"text": '{"id": 1}'}}]})]

    def confirmed(member):
        return [member.sql("INSERT INTO strict VALUES (1)") == "",
                *(succeeds(functools.partial(member.request, "POST", path, body), OSError) for path, body in posts)]

    equal([True] * 4, confirmed(leader), "the writes that create the topics")
    client = admin.AdminClient(cluster.config)
    entry = admin.ConfigEntry("min.insync.replicas", "3", incremental_operation=admin.AlterConfigOpType.SET)
    topics = [name for name in client.list_topics(timeout=PATIENCE_S).topics if name.startswith(("strict", "otel"))]
    for altered in client.incremental_alter_configs([admin.ConfigResource("topic", name, incremental_configs=[entry]) for name in topics]).values():
        altered.result(PATIENCE_S)
    eventually("writes with three members", lambda: confirmed(follower) == [True] * 4)

    absent.kill()
    that(leader.sql("INSERT INTO strict VALUES (1)") != "", "a write was confirmed before the leader missed the member")
    for member in (leader, follower):
        eventually("a refusal", lambda member=member: "min.insync.replicas requires 3" in member.sql("INSERT INTO strict VALUES (1)"))
        equal([False] * 4, confirmed(member), "the confirmed writes with two members")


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
    with KurrentDBClient(f"kurrentdb://{followers[0].addresses['http']}?Tls=false") as without_discovery:
        without_discovery.append_to_stream("account-1", current_version=StreamState.NO_STREAM, events=NewEvent("opened", b"0"))
        of_follower.append_to_stream("account-2", current_version=StreamState.NO_STREAM, events=NewEvent("opened", b"0"))
        equal(1, len(without_discovery.get_stream("account-2")), "a read with only a follower's address")
    eventually("a read from a follower", lambda: succeeds(lambda: of_follower.get_stream("account-1"), KurrentDBClientError))
    leader.kill()
    append = functools.partial(client.append_to_stream, "account-1", current_version=0, events=NewEvent("paid", b"1"))
    eventually("an append", lambda: succeeds(append, KurrentDBClientError))
    equal([b"0", b"1"], [event.data for event in client.get_stream("account-1")], "the stream")


def ask_while_behind(cluster, role, write, *questions):
    """Lets a member miss `write`, and asks it before it can have heard of that. It is paused meanwhile, so a leader still
    regards itself as one. Returns the answers to the questions that did not fail."""
    others = cluster.settle()
    member = others.pop(role)
    member.sql("SELECT 'this member has applied all earlier writes'")
    with futures.ThreadPoolExecutor(len(questions)) as pool, cluster.network.cut(between([member], others)):
        member.process.send_signal(signal.SIGSTOP)
        try:
            eventually("another leader", lambda: any("daybook_cluster_is_leader 1" in other.get("/metrics") for other in others))
            write(others[0])
            answers = [pool.submit(question, member) for question in questions]
        finally:
            member.process.send_signal(signal.SIGCONT)
        # Only wrong answers can arrive before the network heals.
        futures.wait(answers, timeout=0.5)
    return [answer.result() for answer in answers if not answer.exception()]


@scenario
def no_stale_reads(cluster):
    """A member that has missed an append answers only with that append, even if it was the leader."""
    versions = []

    def append(member):
        event = {"id": str(uuid.uuid4()), "type": "fresh", "data": {}}
        body = json.dumps({"streams": [{"stream": "fresh-1", "expected": versions[-1] if versions else "none", "events": [event]}]})
        request = urllib.request.Request(f"http://{member.addresses['http']}/append", body.encode(), {"content-type": "application/json"})
        eventually("an append", lambda: succeeds(lambda: urllib.request.urlopen(request, timeout=PATIENCE_S), OSError))
        versions.append(len(versions))

    def count_with_umadb(member):
        client = umadb.Client(f"http://{member.addresses['http']}")
        return sum(read.event.event_type == "fresh" for read in client.read())

    counts = [lambda member: len(json.loads(member.get("/streams/fresh-1"))["events"]),
              lambda member: int(member.sql("SELECT count(*) FROM events('fresh')")),
              count_with_umadb]
    append(cluster.settle()[0])
    equal([1, 1, 1], [count(cluster.members[0]) for count in counts], "the events without a fault")
    for role in (1, 0):
        seen = ask_while_behind(cluster, role, append, *counts)
        equal([len(versions)] * len(seen), seen, "the events in each answer")


@scenario
def no_consumer_reset(cluster):
    """redpanda#5435: a former leader does not report an offset of the new leader as out of range."""
    def fetch_error(member):
        # Version 4, from offset 2 of partition 0.
        response = member.call(1, 4, struct.pack(">iiiibih5siiqi", -1, 0, 0, 1000, 0, 1, 5, b"ahead", 1, 0, 2, 1000))
        return struct.unpack_from(">h", response, 23)[0]

    def write(member):
        equal([], cluster.produce("ahead", [("k", "v")] * 2, **{"bootstrap.servers": member.addresses["kafka"]}), "errors")

    leader, *_ = cluster.settle()
    cluster.create("ahead")
    equal(ck.KafkaError.OFFSET_OUT_OF_RANGE, fetch_error(leader), "the error while the offset does not exist")
    that(ck.KafkaError.OFFSET_OUT_OF_RANGE not in ask_while_behind(cluster, 0, write, fetch_error), "the consumer was reset")


@scenario
def always_brokers(cluster):
    """librdkafka#5301: even the first Metadata response after a crash of all members lists brokers."""
    def first_count(member):
        deadline = time.monotonic() + PATIENCE_S
        while not (response := member.call(3, 1, struct.pack(">i", 0))):
            that(time.monotonic() < deadline, f"member {member.node} does not answer")
            time.sleep(0.001)
        return struct.unpack_from(">i", response)[0]

    for member in cluster.settle():
        member.kill()
    with futures.ThreadPoolExecutor(3) as pool:
        counts = pool.map(first_count, cluster.members)
        cluster.settle()
        that(min(counts) >= 1, "brokers")


@scenario
def share_fetch_redirected(cluster):
    """The Java share consumer stays with a former leader until that reports an error for the partition."""
    leader, follower, _ = cluster.settle()
    cluster.create("redirected")
    # In version 10 of Metadata, the id of a topic follows its name.
    topic = leader.call(3, 10, bytes(6)).partition(b"redirected")[2][:16]
    equal(16, len(topic), "bytes of the topic id")

    def fetch(epoch):
        return follower.call(78, 1, b"\0\2g\2m" + struct.pack(">6i", epoch, 0, 1, 1000, 10, 10) + b"\2" + topic + b"\2" + bytes(4) + b"\1\0\0\1\0")

    equal((122,), struct.unpack_from(">5xh", fetch(7)), "SHARE_SESSION_NOT_FOUND within a session")
    eventually("NOT_LEADER_OR_FOLLOWER and the leader", lambda: struct.unpack_from(">5xh4xi", fetch(0).partition(topic)[2]) == (6, leader.node))


@scenario
def no_dead_brokers(cluster):
    """Clients that do not retry must not be sent to the former leader."""
    leader, *followers = cluster.settle()
    leader.kill()
    eventually("another leader", lambda: followers[0].status()["leader"] not in (None, leader.node))
    port = struct.pack(">i", int(leader.addresses["kafka"].split(":")[1]))
    eventually("metadata without it", lambda: all(port not in (member.call(3, 1, bytes(4)) or port) for member in followers))
    equal(3, len(admin.AdminClient(cluster.config).list_topics(timeout=PATIENCE_S).brokers), "the brokers for librdkafka at that time")


@scenario
def minority(cluster):
    """A member without a majority refuses to answer from its own state, unless the client allows it."""
    *others, member = cluster.settle()
    for other in others:
        other.process.send_signal(signal.SIGSTOP)
    try:
        that("cannot confirm" in member.sql("SELECT 1"), "a query is refused")
        equal("1", member.sql("SET daybook.stale_reads = on", "SELECT 1"), "a stale read")
        that(not member.call(16, 0), "the connection of a ListGroups request is closed")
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
        KurrentDBClient(f"kurrentdb://{follower.addresses['http']}?Tls=false").create_subscription_to_all("any")
        that(False, "a follower served a persistent subscription")
    except NodeIsNotLeaderError as error:
        equal(leader.addresses["http"], f"{error.host}:{error.port}", "the leader in the error")


@scenario
def aborted_transactions_are_forgotten(cluster):
    """Compaction forgets an aborted transaction, but not while a member that is down still has its records."""
    leader, follower, _ = cluster.settle()
    cluster.create("undone", **{"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"})
    # A scavenge purges the start of the log on all members.
    leader.run("stream", "scavenge")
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


@scenario
def sql_increments(cluster):
    """Clients of all members increment one row while the leader dies. No increment is lost, and none is applied twice."""
    leader, *followers = cluster.settle()
    equal("", leader.sql("CREATE TABLE counters (id INT PRIMARY KEY, n INT)", "INSERT INTO counters VALUES (1, 0)"), "errors")
    returned, unknown, done = {member: [] for member in cluster.members}, [], threading.Event()

    def increment(member):
        while member.is_ready and not done.is_set():
            answer = member.sql(r"\set VERBOSITY sqlstate", "UPDATE counters SET n = n + 1 WHERE id = 1 RETURNING n")
            if answer.isdigit():
                returned[member].append(int(answer))
            elif answer.split() != ["ERROR:", "40001"]:
                unknown.append(answer)

    def wait_for_increments(writers):
        wanted = {member: len(returned[member]) + 5 for member in writers}
        eventually(lambda: f"increments: {unknown[-3:]}", lambda: all(len(returned[member]) >= wanted[member] for member in writers))

    with futures.ThreadPoolExecutor(6) as pool:
        clients = pool.map(increment, cluster.members * 2)
        try:
            wait_for_increments(cluster.members)
            leader.kill()
            wait_for_increments(followers)
        finally:
            done.set()
        list(clients)

    values = sorted(value for of_member in returned.values() for value in of_member)
    equal(sorted(set(values)), values, "the returned values")
    for member in cluster.settle():
        total = int(member.sql("SELECT n FROM counters"))
        that(values[-1] <= total <= len(values) + len(unknown), f"member {member.node} has {total} after {values} and {unknown}")


@scenario
def interrupted_copy(cluster):
    """The leader dies when it has written the first part of a large COPY. The table then has all rows or none."""
    leader, *_ = cluster.settle()
    equal("", leader.sql("CREATE TABLE copied (note TEXT)"), "errors")
    rows, file = 3000, pathlib.Path(cluster.directory, "copied.txt")
    file.write_text("".join(f"{os.urandom(5000).hex()}\n" for _ in range(rows)))

    with futures.ThreadPoolExecutor(1) as pool:
        copy = pool.submit(leader.sql, rf"\copy copied FROM '{file}'")
        eventually("the first records", lambda: re.search(r'daybook_topic_records_total\{topic="copied"\} [1-9]', leader.get("/metrics")))
        leader.kill()

    equal("", cluster.settle()[0].sql("INSERT INTO copied VALUES (NULL)"), "errors of a later write")
    counts = {member.sql("SELECT count(note), count(*) FROM copied") for member in cluster.members}
    error = copy.result()
    that(counts == {f"{rows}|{rows + 1}"} or (error and counts == {"0|1"}), f"the counts are {counts} after {error!r}")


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
