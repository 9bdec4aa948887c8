"""The part `kafka` of bench/sources: a Kafka source and MirrorMaker 2 copy the same backlog from Apache Kafka into Daybook."""

import pathlib
import signal
import time

from harness import ROOT, end, free_port, start
from harness.install import jars
from measure.figures import versus
from measure.script import client
from measure.servers import VERSIONS, Daybook, Kafka, processor_s

confluent_kafka, psycopg = client("confluent_kafka"), client("psycopg")

PEER = "MirrorMaker"
TOPIC, PARTITIONS = "items", 4
WAIT_SECONDS_MAX = 300


def kafka(options, data):
    """Copying JSON records in lz4 batches from Apache Kafka, compared with MirrorMaker 2."""
    upstream = Kafka(options, data / "kafka")
    upstream.create_topic(TOPIC, PARTITIONS)
    produce(upstream, options.records)

    server = Daybook(options, data / "source")
    with psycopg.connect(server.url, autocommit=True) as db:
        began = time.monotonic(), processor_s(server.pid), 0
        db.execute(f"CREATE SOURCE mirror FROM KAFKA (brokers = '{upstream.bootstrap}')")
    record("Daybook", began, wait_for_records(server, [server.process], options.records))
    server.stop()

    if options.peers:
        server = Daybook(options, data / "target")
        server.create_topic(TOPIC, PARTITIONS)
        processes = [server.process, start_mirror_maker(data, upstream, server)]
        # The first tenth is left for the start and the compiler of its JVM.
        began = wait_for_records(server, processes, options.records // 10)
        record(PEER, began, wait_for_records(server, processes, options.records))
        end(processes[1], signal.SIGKILL)
    upstream.stop()


def produce(upstream, records):
    producer = confluent_kafka.Producer({"bootstrap.servers": upstream.bootstrap, "compression.type": "lz4", "enable.idempotence": True, "batch.size": 65536,
                                         "linger.ms": 100, "queue.buffering.max.messages": 0, "log_level": 2})
    rows = [f'{{"id":{id},"name":"item {id}","price":{id / 100},"note":"{(id + 9) ** 81 % 16**64:064x}"}}'.encode() for id in range(10_000)]
    for id in range(records):
        producer.produce(TOPIC, rows[id % len(rows)], str(id), id % PARTITIONS)
        if id % len(rows) == 0:
            producer.poll(0)
    producer.flush()


def start_mirror_maker(data, upstream, server):
    converter = "org.apache.kafka.connect.converters.ByteArrayConverter"
    files = {
        data / "worker.properties": {
            "bootstrap.servers": server.bootstrap, "listeners": f"http://127.0.0.1:{free_port()}", "plugin.discovery": "service_load",
            "key.converter": converter, "value.converter": converter, "offset.storage.file.filename": data / "offsets",
            "producer.compression.type": "lz4", "producer.batch.size": 524_288, "producer.linger.ms": 20},
        data / "mirror.properties": {
            "name": "bench", "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector", "topics": TOPIC, "tasks.max": 2,
            "source.cluster.alias": "old", "source.cluster.bootstrap.servers": upstream.bootstrap, "target.cluster.bootstrap.servers": server.bootstrap,
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy", "replication.factor": 1,
            "offset-syncs.topic.replication.factor": 1, "sync.topic.acls.enabled": "false", "consumer.max.poll.records": 5000}}
    for path, properties in files.items():
        path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))

    class_path = jars(ROOT / "bench" / "mirror-maker")
    VERSIONS[PEER] = next(pathlib.Path(class_path).parent.glob("connect-mirror-[0-9]*")).stem.rpartition("-")[2]
    return start(["java", "-Xms256M", "-Xmx2G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", class_path,
                  "org.apache.kafka.connect.cli.ConnectStandalone", *files], stderr=None)


def wait_for_records(server, processes, count):
    """Returns the time, the processor time and the number of records when the topic has at least `count`."""
    consumer, limit = confluent_kafka.Consumer({"bootstrap.servers": server.bootstrap, "group.id": "bench"}), time.monotonic() + WAIT_SECONDS_MAX
    ends = [confluent_kafka.TopicPartition(TOPIC, index, confluent_kafka.OFFSET_END) for index in range(PARTITIONS)]
    while (found := sum(each.offset for each in consumer.offsets_for_times(ends, WAIT_SECONDS_MAX))) < count:
        if time.monotonic() > limit or any(process.poll() is not None for process in processes):
            raise RuntimeError(f"only {found} of {count} records were copied")
        time.sleep(0.02)
    return time.monotonic(), sum(processor_s(process.pid) for process in processes), found


def record(system, began, ended):
    seconds, processor_seconds, records = (after - before for before, after in zip(began, ended, strict=True))
    versus("Copying a backlog", "records/s", records / seconds, system, "≥ 2")
    versus("Processor time, without the upstream broker", "µs/record", processor_seconds / max(records, 1) * 1e6, system, None)
