"""The distances that a server reports for real consumers. Most scenarios start their own server with short intervals."""

import contextlib
import http.client
import json
import os
import pathlib
import signal
import urllib.parse
import urllib.request

from confluent_kafka import Consumer, Producer, TopicPartition
from kurrentdbclient import KurrentDBClient, NewEvent, StreamState

from harness import PROGRAM, TemporaryDaybook
from scenario import PATIENCE_S, equal, eventually, main, scenario, that
from secured_server import PASSWORD, SecuredServer, run

SETTINGS = {"distance.interval_ms": 100, "distance.stall_ms": 1000, "log.level": "error"}


class Node(TemporaryDaybook):
    def __init__(self, server, settings=()):
        super().__init__(SETTINGS | dict(settings))
        self.kafka, self.clients = {"bootstrap.servers": self.addresses["kafka"], "log_level": 0}, []
        server.open.append(self)

    def close(self):
        try:
            for client in self.clients:
                client.close()
        finally:
            super().close()

    def shell(self, line, input=""):
        done = run("sh", "-ec", 'daybook() { "$DAYBOOK" "$@"; }\n' + line, input=input, DAYBOOK=PROGRAM, **self.variables())
        equal(0, done.returncode, f"{line}: {done.stderr}")
        return done.stdout

    def sql(self, text):
        return self.shell('daybook sql -c "$(cat)"', text)

    def get(self, path, **query):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.addresses['http']}/distances/{path}?{urllib.parse.urlencode(query)}", timeout=PATIENCE_S) as answer:
            return json.load(answer)

    def wait_for(self, path, **fields):
        """Returns the first item of a list that has these fields."""
        found = []

        def is_listed():
            found.extend(item for item in self.get(path)["items"] if fields.items() <= item.items())
            return found

        eventually(lambda: f"{fields} in {self.get(path)}", is_listed)
        return found[0]

    def produce(self, topic, count, partition=0, key=None, producer=None):
        producer = Producer(self.kafka) if producer is None else producer
        producer.list_topics(topic, PATIENCE_S)
        for _ in range(count):
            producer.produce(topic, b'{"n": 1}', key, partition)
        equal(0, producer.flush(PATIENCE_S), "unsent records")

    def consumer(self, group, topic, protocol):
        consumer = Consumer(self.kafka | {"group.id": group, "group.protocol": protocol, "enable.auto.commit": False,
                                          "auto.offset.reset": "earliest"})
        self.clients.append(consumer)
        consumer.subscribe([topic])
        that(consumer.poll(PATIENCE_S) is not None, "no record arrived")
        return consumer


def child_of(pid):
    for status in pathlib.Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if f"PPid:\t{pid}\n" in status.read_text():
                return int(status.parent.name)


def rows(table):
    """The cells of the rows that `daybook sql` prints below its heading."""
    return [line.replace("|", " ").split() for line in table.splitlines()[1:] if line.strip("-+ ") and not line.startswith("(")]


@scenario
def stuck_at_the_first_record(server):
    node = Node(server)
    for protocol, group in [("classic", "billing"), ("consumer", "-it's $(exit 1)")]:
        node.shell(f"daybook topic create {protocol} --partitions 2")
        node.produce(protocol, 100, 0)
        node.produce(protocol, 100, 1)
        consumer = node.consumer(group, protocol, protocol)
        consumer.commit(offsets=[TopicPartition(protocol, 0, 100)], asynchronous=False)

        lags = node.sql(f"SELECT partition, lag_records FROM daybook.consumer_groups WHERE topic = '{protocol}' ORDER BY 1")
        equal([["0", "0"], ["1", "100"]], rows(lags), "the lag by partition")
        # It could have begun at the end, so only a new record shows that it is stuck.
        node.wait_for("readers", name=group, status="behind", partition=1, lag_records=100)
        node.produce(protocol, 1, 1)
        stuck = node.wait_for("stuck", kind="poison_record", name=group, partition=1, offset=0)

        node.clients.pop().close()
        node.shell(stuck["command"])
        node.wait_for("readers", name=group, status="stopped", lag_records=100)
        equal(0, node.get("stuck")["total"], "stuck items")


@scenario
def only_readable_records_are_lag_or_loss(server):
    node = Node(server)
    node.shell("daybook topic create t --partitions 1")
    producer = Producer(node.kafka | {"transactional.id": "the payer"})
    producer.init_transactions(PATIENCE_S)
    for end in [producer.commit_transaction, producer.commit_transaction, producer.abort_transaction, lambda _: None]:
        producer.begin_transaction()
        node.produce("t", 10, producer=producer)
        end(PATIENCE_S)

    node.shell("daybook group reset late --topic t --to 3; daybook group reset done --topic t --to 21")
    node.wait_for("readers", name="done", status="idle", lag_records=0)
    node.shell(node.wait_for("stuck", kind="open_transaction", name="the payer")["command"])
    equal(0, node.get("stuck")["total"], "stuck items")
    before = node.wait_for("readers", name="late", lag_records=17)

    node.stop()
    node.start()
    after = node.wait_for("readers", name="late", lag_records=17, lag_bytes=before["lag_bytes"])
    that(after["lag_seconds"] > 1, f"the records are older than the stuck transaction: {after}")

    node.shell("daybook topic trim t --before 8")
    node.wait_for("readers", name="late", status="lost", lost_records=5, lag_records=12)
    node.shell("daybook topic trim t --before 44")
    node.wait_for("readers", name="done", status="idle", lost_records=0)


@scenario
def compaction_reduces_lag_and_endangers_tombstones(server):
    node = Node(server, {"checkpoint.interval_ms": 100, "cleaner.compaction_interval_ms": 50})
    node.shell("daybook topic create t --partitions 1 --config segment.ms=1 --config delete.retention.ms=5000")
    node.produce("t", 100, key="old")
    node.shell("daybook group reset g --topic t --to 1")
    node.produce("t", 1, key="new")
    node.wait_for("readers", name="g", lag_records=100)

    node.shell("daybook topic alter t --config cleanup.policy=compact")
    node.wait_for("readers", name="g", lag_records=2, lost_records=0, status="at_risk", loss_cause="delete.retention.ms")


@scenario
def views_sinks_keys_and_history(server):
    node = Node(server)
    node.shell("daybook topic create t --partitions 2 --config retention.ms=604800000")
    node.produce("t", 300, 1, "hot")
    node.produce("t", 100, 0, b"\xff")
    node.wait_for("topics", name="t", write_rate=0)
    equal([["hot", "1", "0.75"], ["\\xff", "0", "0.25"]], rows(node.sql("SELECT key, partition, share FROM daybook.frequent_keys")), "keys")

    node.sql("CREATE TABLE numbers (n INT) FROM TOPIC t")
    node.sql("CREATE MATERIALIZED VIEW counts AS SELECT n, count(*) AS c FROM numbers GROUP BY n")
    node.sql("CREATE MATERIALIZED VIEW parts AS SELECT n, 1 / (c - 405) AS part FROM counts")
    for sink, source in [("upserts", "counts"), ("appends", "numbers")]:
        node.sql(f"CREATE SINK {sink} FROM {source} INTO TOPIC (topic = '{sink}')")
        node.shell(f"daybook sink wait {sink}")
        node.sql(f"ALTER SINK {sink} PAUSE")
    equal({("topic:t", "view:counts"), ("view:counts", "view:parts"), ("view:counts", "sink:upserts"), ("topic:t", "sink:appends"),
           ("sink:upserts", "topic:upserts"), ("sink:appends", "topic:appends")},
          {(edge["from"], edge["to"]) for edge in node.get("graph")["edges"]}, "edges")
    equal(5, node.get("graph", limit=2)["omitted"], "omitted nodes")

    node.produce("t", 5)
    node.wait_for("readers", name="appends", status="stopped", lag_records=5, loss_cause="daybook.sink.hold.ms")
    node.wait_for("readers", name="parts", status="stalled", catch_up_seconds=None)
    node.shell(node.wait_for("stuck", kind="failed_reader", name="parts")["command"])
    eventually("the view skips its failing row", lambda: node.get("stuck", search="parts")["total"] == 0)
    equal([["0"]], rows(node.sql("SELECT lag_records FROM daybook.views WHERE name = 'counts'")), "the lag of the view")
    eventually("the lag in the history", lambda: 5 in node.get("history", kind="sink", name="appends")["series"]["lag_records"])
    equal([], [name for name, values in node.get("history")["series"].items() if set(values) == {None}], "series without values")


@scenario
def persistent_subscriptions(server):
    node = Node(server)
    client = KurrentDBClient(f"kurrentdb://{node.addresses['http']}?tls=false&defaultDeadline={PATIENCE_S}")
    node.clients.append(client)
    for stream, count in [("order-1", 600), ("other-1", 50), ("order-2", 3)]:
        client.append_to_stream(stream, current_version=StreamState.ANY, events=[NewEvent("t", b"{}") for _ in range(count)])
    for stream, lag in [("order-1", 600), ("$ce-order", 603), ("order-2", 3)]:
        client.create_subscription_to_stream("g", stream)
        node.wait_for("readers", name=f"{stream}::g", status="stopped", lag_records=lag)

    with client.read_subscription_to_stream("g", "order-2") as events:
        events.nack(next(events), "park")
        events.ack(next(events))
        events.ack(next(events))
        node.wait_for("readers", name="order-2::g", status="idle", lag_records=0)

        node.shell(node.wait_for("stuck", kind="parked_messages", name="order-2::g")["command"])
        events.ack(next(events))
        eventually("nothing is stuck", lambda: node.get("stuck")["total"] == 0)


@scenario
def more_requests_than_blocking_threads(server):
    node = Node(server)
    # To look up parked messages in the index, a sample needs another of the 512 threads.
    with KurrentDBClient(f"kurrentdb://{node.addresses['http']}?tls=false&defaultDeadline={PATIENCE_S}") as client:
        client.append_to_stream("order-1", current_version=StreamState.ANY, events=[NewEvent("t", b"{}")])
        for group in ["g", "other"]:
            client.create_subscription_to_stream(group, "order-1")
        with client.read_subscription_to_stream("g", "order-1") as events:
            events.nack(next(events), "park")
            node.wait_for("stuck", kind="parked_messages")

    node.shell("daybook topic create t --partitions 1")
    node.sql("CREATE TABLE numbers (n INT) FROM TOPIC t")
    node.sql("CREATE MATERIALIZED VIEW counts AS SELECT n, count(*) AS c FROM numbers GROUP BY n")

    connections = [http.client.HTTPConnection(node.addresses["http"], timeout=PATIENCE_S) for _ in range(600)]
    node.clients += connections
    for connection in connections:
        connection.request("GET", "/session")
        connection.getresponse().read()

    # The requests accumulate while a sample waits for the position of the view.
    sql_process = child_of(node.process.pid)
    os.kill(sql_process, signal.SIGSTOP)
    try:
        for connection in connections:
            connection.request("GET", "/distances/readers")
        equal({200}, {connection.getresponse().status for connection in connections}, "statuses")
    finally:
        os.kill(sql_process, signal.SIGCONT)


@scenario
def users_see_only_what_they_may_describe(server):
    shown, hidden = f"{server.name}shown", f"{server.name}hidden"

    def daybook(user, *words, input=""):
        done = run(PROGRAM, *words, input=input, DAYBOOK_BOOTSTRAP=server.kafka, DAYBOOK_SQL=server.sql,
                   DAYBOOK_CA=server.ca, DAYBOOK_USER=user, DAYBOOK_PASSWORD=PASSWORD)
        equal(0, done.returncode, done.stderr)
        return done.stdout

    for topic in (shown, hidden):
        server.json("admin", "POST", f"/streams/{topic}-1", [{"type": "t", "data": 1}], 201)
    for group in (shown, hidden):
        daybook("admin", "group", "reset", group, "--topic", shown, "--topic", hidden, "--to", "start")
    eventually("both groups", lambda: server.json("admin", "GET", f"/distances/readers?topic={hidden}")["total"] == 2)
    user = server.user(f"describe --topic {shown}", f"describe --group {shown}")

    paths = ["readers", "topics", "graph", f"positions?kind=group&name={shown}"]
    answers = [str(server.json(user, "GET", f"/distances/{path}")) for path in paths]
    answers += [daybook(user, "sql", "-c", f"SELECT * FROM daybook.{table}") for table in ["readers", "reader_partitions", "consumer_groups"]]
    equal([], [answer for answer in answers if hidden in answer or shown not in answer], "wrong answers")
    equal([1], [item["lag_records"] for item in server.json(user, "GET", "/distances/readers")["items"]], "the visible lag")
    equal([], rows(daybook(user, "sql", "-c", "SELECT * FROM daybook.frequent_keys")), "keys without READ")

    for path in [f"topics/{shown}/keys", f"history?topic={hidden}", f"history?kind=group&name={shown}"]:
        server.json(user, "GET", f"/distances/{path}", status=403)
    server.json(user, "GET", f"/distances/history?kind=group&name={hidden}", status=404)


@scenario
def a_topic_has_only_the_tables_that_the_user_may_describe(server):
    topic, shown, hidden = (f"{server.name}{suffix}" for suffix in ["", "_open", "_secret"])
    server.json("admin", "POST", "/topics", {"name": topic})
    for table in (shown, hidden):
        server.json("admin", "POST", "/sql", {"query": f'CREATE TABLE "{table}" (id int PRIMARY KEY) FROM TOPIC "{topic}" ENVELOPE UPSERT'})
    user = server.user(f"describe --topic {topic}")
    server.daybook("acl", "deny", user, "describe", "--view", hidden)

    def readers(user):
        return sorted(each["name"] for each in server.json(user, "GET", f"/distances/readers?kind=table&topic={topic}")["items"])

    eventually("both tables read the topic", lambda: readers("admin") == [shown, hidden])
    equal([shown], readers(user), "the visible readers")
    for client, tables in [("admin", [shown, hidden]), (user, [shown])]:
        equal(tables, server.json(client, "GET", f"/topics/{topic}")["stored_tables"], f"the tables for {client}")


if __name__ == "__main__":
    main(SecuredServer)
