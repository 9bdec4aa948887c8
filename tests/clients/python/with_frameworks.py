"""Frameworks and tools that are built on Kafka. Each runs a small job, whose input and output confluent-kafka writes and
checks. The first argument is the framework's name in `../run`. The programs are in `../frameworks`.
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
import urllib.request

import confluent_kafka as ck

import scenario
from client import Record, ServerError
from harness import PROGRAM, ROOT, Kafka, free_port
from list_offsets_relay import relay
from scenario import Wrong, equal, that
from with_confluent_kafka import Confluent

PROGRAMS = ROOT / "tests" / "clients" / "frameworks"
INSTALLED = ROOT / "target" / "clients"
# Includes the start of a large Java program on a busy machine.
WAIT_SECONDS_MAX = 400


class Job(Confluent):
    """A client with a temporary directory and child processes, which share one log."""

    def __init__(self, bootstrap, name):
        super().__init__(bootstrap, name)
        self.cleanup = self.keep(contextlib.ExitStack())
        self.directory = pathlib.Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="daybook-framework-")))
        self.log = self.directory / "output"
        self.log.touch()
        self.processes = []

    def start(self, *words, **variables):
        environment = os.environ | {name: str(value) for name, value in variables.items()}
        with self.log.open("a") as log:
            process = subprocess.Popen([str(word) for word in words], cwd=self.directory, env=environment, stdout=log, stderr=log)
        self.processes.append(process)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def stop(self, process):
        self.processes.remove(process)
        process.terminate()
        process.wait()

    def run(self, *words):
        process = self.start(*words)
        self.wait(0, process.poll, "the exit status")

    def wait(self, want, get, what):
        """Waits until `get` returns `want`. Fails early if a process fails."""
        end = time.monotonic() + WAIT_SECONDS_MAX
        while (got := get()) != want:
            if time.monotonic() > end or any(process.poll() for process in self.processes):
                raise Wrong(f"{self.log.read_text()[-4000:]}\n{what}: want {want}, got {got}")
            time.sleep(0.2)

    def properties(self, values):
        path = self.directory / "job.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        return path

    def write_numbers(self, topic, numbers):
        """Even numbers go to partition 0, and odd numbers to partition 1."""
        self.send([Record(topic, b"%d" % number, partition=number % 2) for number in numbers])

    def numbers(self, topic):
        """The committed values of a topic, sorted."""
        config = self._config | {"group.id": self.name(), "enable.partition.eof": True, "enable.auto.commit": False,
                                 "fetch.wait.max.ms": 20}
        with contextlib.closing(ck.Consumer(config)) as consumer:
            unread, found = set(self.partitions(topic)), []
            consumer.assign([ck.TopicPartition(topic, partition, ck.OFFSET_BEGINNING) for partition in unread])
            while unread:
                record = consumer.poll(scenario.PATIENCE_S)
                that(record is not None, f"the end of {topic} was reached in time")
                if record.error():
                    equal(ck.KafkaError._PARTITION_EOF, record.error().code(), f"reading {topic}")
                    unread.discard(record.partition())
                else:
                    found.append(int(record.value()))
        return sorted(found)

    def numbers_in_file(self, name):
        path = self.directory / name
        return sorted(map(int, path.read_text().split())) if path.exists() else []


def java(jars, *words):
    return ["java", "-Xmx1G", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{INSTALLED / jars}/libs/*", *words]


def http_text(port, path, method="GET", body=None):
    """The response, or an empty string if the server is not ready or refuses the request."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body and json.dumps(body).encode(),
                                     {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=scenario.PATIENCE_S) as response:
            return response.read().decode()
    except OSError:
        return ""


def http(*request):
    return json.loads(http_text(*request) or "{}")


def transactional_copy(job):
    source, target, group = job.topic(2), job.name(), job.name()
    job.write_numbers(source, range(100))
    job.run(*java("java-2.1", PROGRAMS / "java-2.1" / "Copy.java", job.bootstrap, source, target, group, 100))
    job.wait({0: 50, 1: 50}, lambda: job.committed(group, source), "committed offsets")
    equal(list(range(100)), job.numbers(target), "the copy")


def dead_letter(job):
    source, target, group, dead_letters = job.topic(2), job.topic(), job.name(), job.topic()
    job.write_numbers(source, range(20))
    job.start(*java("spring", PROGRAMS / "spring" / "Copy.java", job.bootstrap, source, target, group, dead_letters))
    job.wait({0: 10, 1: 10}, lambda: job.committed(group, source), "committed offsets")
    equal([number for number in range(20) if number != 7], job.numbers(target), "the copy")
    equal([7], job.numbers(dead_letters), "dead letters")


def request_reply(job):
    topic = job.topic(2)
    job.create(f"{topic}.reply")
    job.run("node", PROGRAMS / "nestjs" / "squares.js", INSTALLED / "nestjs", job.bootstrap, topic)
    that("replies: 1 4 9 16 25\n" in job.log.read_text(), f"the replies in {job.log.read_text()}")


def task_retry(job):
    job.start(sys.executable, "-B", PROGRAMS / "celery_worker.py", job.bootstrap, job.topic())
    job.wait([number * number for number in range(10)], lambda: job.numbers_in_file("results"), "results")


def table_engine(job):
    from chdb.session import Session

    source, target, group = job.topic(2), job.topic(), job.name()
    job.write_numbers(source, range(100))
    session = job.keep(Session(str(job.directory / "clickhouse")))
    for table, topic in [("source", source), ("target", target)]:
        session.query(f"CREATE TABLE {table} (n Int64) ENGINE = Kafka('{job.bootstrap}', '{topic}', '{group}', 'CSV') "
                      "SETTINGS kafka_flush_interval_ms = 500")
    session.query("CREATE MATERIALIZED VIEW stored ENGINE = MergeTree ORDER BY n AS SELECT n FROM source")
    job.wait({0: 50, 1: 50}, lambda: job.committed(group, source), "committed offsets")
    session.query("INSERT INTO target SELECT n FROM stored")
    equal(list(range(100)), job.numbers(target), "the copy")


def resumed_query(job):
    source, target = job.topic(2), job.topic()
    opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ["sun.nio.ch", "java.nio", "sun.util.calendar"]]
    daybook = [PROGRAM, "--bootstrap", job.bootstrap]
    columns = "n BIGINT, price NUMERIC(10, 2), sold TIMESTAMPTZ, WATERMARK FOR sold AS sold - INTERVAL '5' SECOND"
    job.run(*daybook, "sql", "-c", f'CREATE TABLE "{source}" ({columns}) FROM TOPIC "{source}"')

    # In Java, unlike in Python and Scala, readStream needs parentheses.
    table = subprocess.check_output([*daybook, "table", "describe", f'"{source}"', "--spark"], text=True)
    program = job.directory / "Copy.java"
    template = (PROGRAMS / "spark" / "Copy.java").read_text()
    program.write_text(template.replace("DESCRIBED_TABLE", table.replace("readStream", "readStream()")))

    for numbers in [range(100), range(100, 150)]:
        rows = [{"n": number, "price": 1.25, "sold": "2027-01-01T12:00:00+02:00"} for number in numbers]
        job.send([Record(source, json.dumps(row).encode(), partition=row["n"] % 2) for row in rows])
        job.run(*java("spark", *opens, program, job.bootstrap, target))
        equal(list(range(numbers.stop)), job.numbers(target), "the copy")


def worker_replaced(job):
    topic, port = job.topic(), free_port()
    settings = {"bootstrap.servers": job.bootstrap, "group.id": job.name(), "listeners": f"http://127.0.0.1:{port}",
                "plugin.discovery": "service_load", "exactly.once.source.support": "enabled",
                "scheduled.rebalance.max.delay.ms": 0, "consumer.isolation.level": "read_committed"}
    for store in ["config", "offset", "status"]:
        settings |= {f"{store}.storage.topic": job.name(), f"{store}.storage.replication.factor": 1}
    for part in ["key", "value"]:
        settings[f"{part}.converter"] = "org.apache.kafka.connect.storage.StringConverter"
    connectors = {job.name(): {"connector.class": "FileStreamSource", "file": "source", "topic": topic},
                  job.name(): {"connector.class": "FileStreamSink", "file": "sink", "topics": topic}}
    # The second worker has only the topics from which to learn the connectors and their positions.
    for numbers, created in [(range(100), connectors), (range(100, 150), {})]:
        with (job.directory / "source").open("a") as source:
            print(*numbers, sep="\n", file=source)
        worker = job.start(*java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", job.properties(settings)))
        for name, config in created.items():
            job.wait(name, lambda: http(port, f"/connectors/{name}/config", "PUT", config).get("name"), "the connector")
        job.wait(list(range(numbers.stop)), lambda: job.numbers_in_file("sink"), "the sink's file")
        job.stop(worker)
    equal(list(range(150)), job.numbers(topic), "the topic")


def from_kafka(job):
    broker = Kafka(job.directory / "kafka", {"offsets.topic.num.partitions": 1})
    job.cleanup.callback(broker.stop)
    kafka = job.keep(Job(broker.start().address, "source"))
    topic = kafka.topic(2, retention_ms="123456789", max_decompressed_message_bytes="5000", remote_log_copy_disable="true")
    group, mirrored = kafka.name(), f"a.{topic}"
    kafka.write_numbers(topic, range(100))

    def commit():
        # Kafka refuses commits while its coordinator starts.
        with contextlib.suppress(ServerError, ck.KafkaException):
            kafka.reset_group(group, topic, 0, 50)
            return True

    job.wait(True, commit, "Kafka accepts a commit")
    settings = {"clusters": "a,b", "a.bootstrap.servers": kafka.bootstrap, "b.bootstrap.servers": job.bootstrap,
                "a->b.enabled": "true", "a->b.topics": topic, "replication.factor": 1, "offset.lag.max": 0,
                "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": 1,
                "emit.checkpoints.interval.seconds": 1, "offset.flush.interval.ms": 1000}
    for kind in ["config.storage", "offset.storage", "status.storage", "checkpoints.topic", "heartbeats.topic", "offset-syncs.topic"]:
        settings[f"{kind}.replication.factor"] = 1
    job.start(*java("mirror", "org.apache.kafka.connect.mirror.MirrorMaker", job.properties(settings), "--clusters", "b"))
    job.wait(True, lambda: mirrored in job.topics(), "the topic exists")
    job.wait(50, lambda: job.committed(group, mirrored).get(0), "the translated offset")
    job.wait(list(range(100)), lambda: job.numbers(mirrored), "the copy")
    want, got = ({(name, value) for name, (value, _) in configs.items() if not name.startswith("daybook.")}
                 for configs in [kafka.configs(topic), job.configs(mirrored)])
    equal(set(), want ^ got, "topic configs that differ from Kafka's")


def consumer_lag(job):
    """Burrow 1.2 needs the relay to read end offsets from Daybook, as from Kafka 4."""
    topic, group, port, zookeeper = job.topic(2), job.name(), free_port(), free_port()
    job.write_numbers(topic, range(100))
    job.reset_group(group, topic, 0, 20)
    settings = {"clientPort": zookeeper, "clientPortAddress": "127.0.0.1", "dataDir": "./zookeeper", "admin.enableServer": "false"}
    job.start(*java("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", job.properties(settings)))
    job.wait(True, lambda: "Using checkIntervalMs" in job.log.read_text(), "ZooKeeper runs")
    kafka = {"class-name": "kafka", "servers": [job.bootstrap], "client-profile": "test"}
    (job.directory / "burrow.json").write_text(json.dumps({
        "zookeeper": {"servers": [f"127.0.0.1:{zookeeper}"]},
        "httpserver": {"test": {"address": f"127.0.0.1:{port}"}},
        "client-profile": {"test": {"kafka-version": "2.1.0"}},
        "cluster": {"test": kafka | {"servers": [job.cleanup.enter_context(relay(job.bootstrap))], "offset-refresh": 1}},
        "consumer": {"test": kafka | {"cluster": "test"}},
    }))
    job.start(INSTALLED / "burrow" / "usr" / "bin" / "Burrow", "--config-dir", job.directory)

    def lags():
        partitions = http(port, f"/v3/kafka/test/consumer/{group}").get("topics", {}).get(topic, [])
        return [partition["current-lag"] for partition in partitions]

    job.wait([30], lambda: lags()[:1], "the lag of a commit from before Burrow started")
    job.reset_group(group, topic, 1, 45)
    job.write_numbers(topic, range(4))
    job.wait([32, 7], lags, "the lag after a later commit and more records")


def exported_metrics(job):
    topic, group = job.topic(2), job.name()
    job.write_numbers(topic, range(100))
    job.reset_group(group, topic, 0, 20)
    for mode, committed in [("adminApi", 45), ("offsetsTopic", 48)]:
        port, config = free_port(), job.directory / "kminion.yaml"
        config.write_text(json.dumps({
            "kafka": {"brokers": [job.bootstrap]}, "exporter": {"host": "127.0.0.1", "port": port},
            "minion": {"consumerGroups": {"scrapeMode": mode}, "endToEnd": {"enabled": True, "topicManagement": {"name": job.name()}}},
        }))
        exporter = job.start("kminion", CONFIG_FILEPATH=config)

        def metric(name, label=""):
            """The values of the series that have the label, sorted."""
            series = re.findall(rf"(?m)^kminion_{name}(\S*) (\S+)$", http_text(port, "/metrics"))
            return sorted(float(value) for labels, value in series if label in labels)

        job.wait([50, 50], lambda: metric("kafka_topic_partition_high_water_mark", f'"{topic}"'), "the end offsets")
        job.reset_group(group, topic, 1, committed)
        job.wait([50 - committed, 30], lambda: metric("kafka_consumer_group_topic_partition_lag", f'"{group}"'), f"the lag by {mode}")
        for name in ["kafka_broker_log_dir_size_total_bytes", "end_to_end_messages_received_total", "end_to_end_offset_commits_total"]:
            job.wait(True, lambda: sum(metric(name)) > 0, name)
        equal(0, sum(metric("end_to_end_(?:messages_lost|messages_produced_failed)_total")), "lost and failed probes")
        job.stop(exporter)


def schemas_kept(job):
    """The registry stores its schemas in a compacted topic, and elects its leader with a group protocol of its own."""
    port, fields = free_port(), []
    settings = {"KARAPACE_BOOTSTRAP_URI": job.bootstrap, "KARAPACE_HOST": "127.0.0.1", "KARAPACE_PORT": port, "KARAPACE_GROUP_ID": job.name(),
                "KARAPACE_TOPIC_NAME": job.name(), "KARAPACE_KARAPACE_REGISTRY": "true", "KARAPACE_LOG_LEVEL": "WARNING"}
    # The second process has only the topic from which to learn the first version.
    for version in 1, 2:
        registry = job.start("karapace", **settings)
        fields.append({"name": f"field{version}", "type": "int", "default": 0})
        schema = {"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}
        job.wait({"id": version}, lambda: http(port, "/subjects/orders/versions", "POST", schema), "the id of the new schema")
        equal(list(range(1, version + 1)), http(port, "/subjects/orders/versions"), "the versions")
        job.stop(registry)


FRAMEWORKS = {
    "java-2.1": transactional_copy, "spring": dead_letter, "nestjs": request_reply, "celery": task_retry,
    "clickhouse": table_engine, "spark": resumed_query, "connect-dist": worker_replaced, "mirrormaker": from_kafka,
    "burrow": consumer_lag, "kminion": exported_metrics, "karapace": schemas_kept,
}

if __name__ == "__main__":
    # Importing the client has registered its own scenarios.
    scenario.SCENARIOS.clear()
    scenario.scenario(FRAMEWORKS[sys.argv.pop(1)])
    scenario.main(Job)
