"""Runs Confluent's serializers for Python, Go and Node against three members, together with SQL and the command line.

Each language gets the registry's URLs and a list of jobs, and returns one result per job. A job has a `topic`, a `format`
and a `schema`. With a `row`, its result is the value in base64; with such a `value`, it is the row. Every call starts
with empty caches.
"""

import base64
import datetime
import decimal
import functools
import json
import os
import pathlib
import subprocess
import tempfile

import confluent_kafka as ck
import psycopg
from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

import harness
from scenario import PATIENCE_S, equal, eventually, main, scenario, that

FORMATS = ["AVRO", "JSON", "PROTOBUF"]
# The second version moves the price, so it is misread with the first.
OLD, NEW = ["id", "price"], ["id", "discount", "price"]


class Cluster(harness.Cluster):
    lacks = {}

    def __init__(self):
        self.temporary = tempfile.TemporaryDirectory(prefix="daybook-serializers-")
        super().__init__(self.temporary.name, {})
        self.config = {"bootstrap.servers": self.addresses("kafka"), "log_level": 2, "error_cb": lambda error: None}

    def command(self, *words, text=""):
        member = self.members[-1]
        environment = member.environment | {"DAYBOOK_BOOTSTRAP": self.addresses("kafka"), "DAYBOOK_HTTP": member.addresses["http"]}
        environment["DAYBOOK_SQL"] = member.addresses["sql"]
        return subprocess.run([member.program, *words], input=text, env=environment, capture_output=True, text=True, timeout=PATIENCE_S)

    def create(self, topic, *configs):
        configs = ["daybook.value.schema.validation=true", *configs]
        self.command("topic", "create", topic, "--partitions=1", *(f"--config={config}" for config in configs)).check_returncode()

    def produce(self, records, **config):
        """Sends each (topic, value, key) in a batch of its own, and returns the names of the errors."""
        producer, errors = ck.Producer(self.config | config), []
        for record in records:
            producer.produce(*record, partition=0, on_delivery=lambda error, _: errors.append(error and error.name()))
            producer.list_topics(record[0], PATIENCE_S)
            equal(0, producer.flush(PATIENCE_S), "records without an answer")
        return errors

    def consume(self, topics, count):
        consumer = ck.Consumer(self.config | {"group.id": "unused", "enable.auto.commit": False})
        consumer.assign([ck.TopicPartition(topic, 0, 0) for topic in topics])
        messages = consumer.consume(count, PATIENCE_S)
        consumer.close()

        equal(count, len(messages), "records")
        return [(message.topic(), base64.b64encode(message.value()).decode()) for message in sorted(messages, key=ck.Message.topic)]

    def close(self):
        pass


def sql(member, *statements):
    with psycopg.connect(f"postgresql://{member.addresses['sql']}/daybook", autocommit=True) as connection:
        last = [connection.execute(statement) for statement in statements][-1]
        return last.description and last.fetchall()


def urls_of(some):
    return ",".join(f"http://{member.addresses['http']}" for member in some)


def schema_of(form, names):
    if form == "AVRO":
        return json.dumps({"type": "record", "name": "Order", "fields": [{"name": name, "type": "int", "default": 0} for name in names]})
    if form == "JSON":
        return json.dumps({"title": "Order", "type": "object", "properties": dict.fromkeys(names, {"type": "integer"}), "additionalProperties": False})

    fields = [{"name": name, "number": [*OLD, "discount"].index(name) + 1, "type": "TYPE_INT32", "label": "LABEL_OPTIONAL"} for name in names]
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3", message_type=[{"name": "Order", "field": fields}])
    return base64.b64encode(file.SerializeToString()).decode()


def in_python(urls, jobs):
    client = SchemaRegistryClient({"url": urls, "retries.wait.ms": 10, "retries.max.wait.ms": 50})

    def run(job):
        context, value = SerializationContext(job["topic"], "value"), base64.b64decode(job.get("value", ""))
        if job["format"] == "PROTOBUF":
            order = message_factory.GetMessages([descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(job["schema"]))])["shop.Order"]
            if value:
                return json_format.MessageToDict(protobuf.ProtobufDeserializer(order, schema_registry_client=client)(value, context))
            return protobuf.ProtobufSerializer(order, client)(order(**job["row"]), context)
        if job["format"] == "AVRO":
            return avro.AvroDeserializer(client)(value, context) if value else avro.AvroSerializer(client, job["schema"])(job["row"], context)
        if value:
            return json_schema.JSONDeserializer(None, schema_registry_client=client)(value, context)
        return json_schema.JSONSerializer(job["schema"], client)(job["row"], context)

    return [base64.b64encode(run(job)).decode() if "row" in job else run(job) for job in jobs]


def in_program(words, urls, jobs):
    ran = subprocess.run([*words, urls], input=json.dumps(jobs), capture_output=True, text=True, timeout=2 * PATIENCE_S)
    that(ran.returncode == 0, ran.stderr[:2000])
    return json.loads(ran.stdout)


LANGUAGES = {
    "python": in_python,
    "go": functools.partial(in_program, [pathlib.Path(os.environ["NODE_PACKAGES"]).with_name("serializers") / "go"]),
    "node": functools.partial(in_program, ["node", pathlib.Path(__file__).parents[1] / "serializers" / "main.js"]),
}


@scenario
def schema_change_and_failover(cluster):
    """Every language reads what all of them, INSERT and `daybook produce` wrote. The views of all members agree."""
    leader, *others = cluster.settle()
    urls, topics = urls_of([leader, *others]), {f"{language}_{form.lower()}": form for language in LANGUAGES for form in FORMATS}

    def write(row):
        for language, run in LANGUAGES.items():
            jobs = [{"topic": f"{language}_{form.lower()}", "format": form, "schema": schema_of(form, row), "row": row} for form in FORMATS]
            records = [(job["topic"], base64.b64decode(value)) for job, value in zip(jobs, run(urls, jobs))]
            equal([None] * 3, cluster.produce(records, **{"enable.idempotence": True}), f"errors of {language}")

    for topic in topics:
        cluster.create(topic)
    write({"id": 1, "price": 40})
    union = " UNION ALL ".join(f"SELECT * FROM {topic}" for topic in topics)
    sql(others[0], *(f"CREATE TABLE {topic} FROM TOPIC {topic} FORMAT {form}" for topic, form in topics.items()),
        f"CREATE MATERIALIZED VIEW prices AS SELECT price, count(*) FROM ({union}) orders GROUP BY price")

    leader.kill()
    eventually("a new leader", lambda: all((member.status() or {}).get("leader") not in (None, leader.node) for member in others))
    write({"id": 2, "discount": 5, "price": 40})
    sql(others[1], *(f"INSERT INTO {topic} (id, price) VALUES (3, 40)" for topic in topics))

    cluster.settle()
    for topic in topics:
        equal("", cluster.command("produce", topic, "--encode", text='{"id": 4, "price": 40, "discount": 6}').stderr, "errors of produce")

    jobs = [{"topic": topic, "format": topics[topic], "schema": schema_of(topics[topic], NEW), "value": value} for topic, value in cluster.consume(topics, 36)]
    results = {language: run(urls, jobs) for language, run in LANGUAGES.items()}
    results["consume"] = [json.loads(line) for topic in topics for line in cluster.command("consume", topic).stdout.splitlines()]
    for reader, rows in results.items():
        equal([[1, 0, 40], [2, 5, 40], [3, 0, 40], [4, 6, 40]] * 9, [[row.get(name, 0) for name in NEW] for row in rows], reader)
    for member in cluster.members:
        equal([(40, 36)], sql(member, "SELECT * FROM prices"), f"the view on member {member.node}")


@scenario
def derived_schemas(cluster):
    """The serializers read tables, changelogs and sinks whose schemas Daybook has made, also after a column was added."""
    member, urls = cluster.settle()[1], urls_of(cluster.members)
    for form, option in zip(FORMATS, ["avro", "json_schema", "protobuf"]):
        table, view = f"own_{option}", f"changes_{option}"
        sql(member, f"CREATE TABLE {table} (id INT PRIMARY KEY, day DATE, amount NUMERIC(9,2), doc JSONB) FORMAT {form} USING REGISTRY",
            f"""INSERT INTO {table} VALUES (1, '2020-02-29', -1.25, '{{"a": [1]}}')""",
            f"ALTER TABLE {table} ADD COLUMN price INT", f"UPDATE {table} SET price = 40",
            f"CREATE MATERIALIZED VIEW {view} WITH (topic = '{view}', format = '{option}') AS SELECT id, price FROM {table}")
        day, amount = datetime.date(2020, 2, 29), decimal.Decimal("-1.25")
        equal([(1, day, amount, {"a": [1]}, 40)], sql(member, f"SELECT * FROM {table}"), table)

        eventually("the changelog", lambda view=view: cluster.command("consume", view).stdout == '{"id":1,"price":40}\n')

        remote = f", brokers = '{cluster.addresses('kafka')}', registry_url = '{urls_of([member])}'"
        sinks = {f"sink_topic_{option}": ("TOPIC", ""), f"sink_kafka_{option}": ("KAFKA", remote)}
        for sink, (kind, more) in sinks.items():
            sql(member, f"CREATE SINK {sink} FROM {table} INTO {kind} (topic = '{sink}', format = '{option}'{more})",
                f"WAIT FOR SINK {sink} TIMEOUT {PATIENCE_S * 1000}", f"DROP SINK {sink}")

        jobs = [{"topic": topic, "format": form, "value": value} for topic, value in cluster.consume([view, table, *sinks], 5)]
        if form == "PROTOBUF":
            # Only this language reads a message without a class for it.
            rows = LANGUAGES["node"](urls, jobs)
        else:
            rows = in_python(urls, jobs)
        equal([40, None, 40, 40, 40], [row.get("price") for row in rows], form)
        equal((str(day), str(amount)), (str(rows[-1]["day"]), str(rows[-1]["amount"])), form)


@scenario
def schema_validation(cluster):
    """A topic refuses missing, unknown and foreign ids, in every compression."""
    member = cluster.settle()[0]
    cluster.create("strict", "daybook.key.schema.validation=true", "daybook.key.schema.subject=keys*")
    jobs = [{"topic": topic, "format": "AVRO", "schema": schema_of("AVRO", [topic]), "row": {}} for topic in ("strict", "keys")]
    # A batch is compressed only if that makes it smaller.
    value, key = (base64.b64decode(value) + bytes(500) for value in in_python(urls_of([member]), jobs))

    records = [(value, key), (None, key), (value, None), (key, key), (value, value), (b"\0\0\0\7\7", key), (b"{}", key), (b"", key)]
    for compression in "none", "gzip", "snappy", "lz4", "zstd":
        errors = cluster.produce([("strict", *record) for record in records], **{"compression.type": compression})
        equal([None] * 3 + ["INVALID_RECORD"] * 5, errors, compression)

    that("strict-value" in cluster.command("produce", "strict", text="{}").stderr, "the error names the subject")
    refused = cluster.command("produce", "strict", "--encode", text='{"strict": 1}\n{"strict": "x"}').stderr
    that("line 2" in refused and 'field "strict"' in refused, refused)


@scenario
def constraint_validation(cluster):
    """A topic refuses the records that its table would refuse."""
    cluster.settle()
    table = "CREATE TABLE checked (n int NOT NULL CONSTRAINT positive CHECK (n > 0))"
    cluster.command("sql", "-c", table).check_returncode()

    values = [b'{"n": 1}', b'{"n": 0}', b"{}"]
    errors = cluster.produce([("checked", value + b" " * 500, None) for value in values], **{"compression.type": "zstd"})
    equal([None, "INVALID_RECORD", "INVALID_RECORD"], errors, "the answers")
    refused = cluster.command("produce", "checked", text='{"n": -1}').stderr
    that("record 0" in refused and '"positive"' in refused, refused)


if __name__ == "__main__":
    shared = functools.cache(Cluster)
    main(lambda *_: shared())
