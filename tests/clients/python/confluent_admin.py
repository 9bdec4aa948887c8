"""Scenarios for admin operations that only confluent-kafka supports."""

from confluent_kafka import TopicPartition
from confluent_kafka.admin import (
    RESOURCE_BROKER, RESOURCE_TOPIC, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource, OffsetSpec,
)

from client import Record
from scenario import equal, eventually, fails, scenario

SET, DELETE = AlterConfigOpType.SET, AlterConfigOpType.DELETE
APPEND, SUBTRACT = AlterConfigOpType.APPEND, AlterConfigOpType.SUBTRACT


def _alter(client, kind, name, *changes, validate_only=False):
    entries = [ConfigEntry(config, value, incremental_operation=how) for how, config, value in changes]
    resource = ConfigResource(kind, name, incremental_configs=entries)
    client.admin.incremental_alter_configs([resource], validate_only=validate_only)[resource].result()


def _described(client, kind, name):
    resource = ConfigResource(kind, name)
    return client.admin.describe_configs([resource])[resource].result()


def _texts(client, topic, *names):
    described = _described(client, RESOURCE_TOPIC, topic)
    return [described[name].value for name in names]


@scenario
def configs_altered(client):
    topic = client.topic()
    before = _texts(client, topic, "retention.ms", "cleanup.policy")
    _alter(client, RESOURCE_TOPIC, topic, (SET, "retention.ms", "1234567"), (APPEND, "cleanup.policy", "compact"))
    equal(["1234567", "delete,compact"], _texts(client, topic, "retention.ms", "cleanup.policy"), "set and appended to")
    entry = _described(client, RESOURCE_TOPIC, topic)["retention.ms"]
    equal(ConfigSource.DYNAMIC_TOPIC_CONFIG.value, entry.source, "where it comes from")

    _alter(client, RESOURCE_TOPIC, topic, (SET, "retention.ms", "5"), validate_only=True)
    equal(["1234567"], _texts(client, topic, "retention.ms"), "what was only validated")
    for change in [(SET, "retention.ms", "soon"), (SET, "no.such.config", "1"), (APPEND, "retention.ms", "1")]:
        fails(client, "INVALID_CONFIG", f"{change}", lambda change=change: _alter(client, RESOURCE_TOPIC, topic, change))
    fails(client, "UNKNOWN_TOPIC_OR_PARTITION", "a topic that isn't there",
          lambda: _alter(client, RESOURCE_TOPIC, client.name(), (SET, "retention.ms", "5")))

    _alter(client, RESOURCE_TOPIC, topic, (DELETE, "retention.ms", None), (SUBTRACT, "cleanup.policy", "compact"))
    equal(before, _texts(client, topic, "retention.ms", "cleanup.policy"), "after taking it back")

    # The older request replaces all configs.
    _alter(client, RESOURCE_TOPIC, topic, (SET, "retention.ms", "7"))
    whole = ConfigResource(RESOURCE_TOPIC, topic, set_config={"segment.ms": "60000"})
    client.admin.alter_configs([whole])[whole].result()
    equal([before[0], "60000"], _texts(client, topic, "retention.ms", "segment.ms"), "after all were replaced")


@scenario
def broker_configs(client):
    _, [(node, *_), *_] = client.cluster()
    name = "log.cleaner.threads"
    before = _described(client, RESOURCE_BROKER, str(node))[name].value
    _alter(client, RESOURCE_BROKER, str(node), (SET, name, "2"))

    def described():
        entry = _described(client, RESOURCE_BROKER, str(node))[name]
        return entry.value, entry.source

    eventually("a broker's config", lambda: described() == ("2", ConfigSource.DYNAMIC_BROKER_CONFIG.value))
    fails(client, "INVALID_REQUEST", "a config that can't change while the broker runs",
          lambda: _alter(client, RESOURCE_BROKER, str(node), (SET, "log.dirs", "/elsewhere")))
    _alter(client, RESOURCE_BROKER, str(node), (DELETE, name, None))
    eventually("a config taken back", lambda: described()[0] == before)


@scenario
def list_offsets(client):
    topic = client.topic()
    client.send([Record(topic, b"%d" % i, partition=0, timestamp=1_000 * (i + 1)) for i in range(10)])
    client.delete_records(topic, 0, 3)
    place = TopicPartition(topic, 0)
    for spec, want in [(OffsetSpec.earliest(), 3), (OffsetSpec.latest(), 10), (OffsetSpec.max_timestamp(), 9),
                       (OffsetSpec.for_timestamp(5_500), 5)]:
        got = client.admin.list_offsets({place: spec})[place].result()
        equal(want, got.offset, f"{type(spec).__name__}")
