"""Configures topics, and writes and reads them with a real Kafka client, in small batches."""

import contextlib
import zlib

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import WAIT_SECONDS_MAX


def produce(node, topic, records, ending, codec, spelling="%s"):
    """Writes pairs of a key and a value. `ending` is as in `World.write`. All spellings of a key have the same partition."""
    is_transactional = ending != "autocommit"
    if (is_transactional, codec) not in node.producers:
        node.producers[is_transactional, codec] = new_producer(node, is_transactional, codec)
    producer = node.producers[is_transactional, codec]
    # Without this, the client looks for a new topic only once a second.
    partitions = len(producer.list_topics(topic, WAIT_SECONDS_MAX).topics[topic].partitions)

    if is_transactional:
        producer.begin_transaction()
    for key, value in records:
        producer.produce(topic, value, spelling % key, partition=zlib.crc32(key.encode()) % partitions, on_delivery=check_delivery)
    if producer.flush(WAIT_SECONDS_MAX):
        raise TimeoutError(f"records for {topic} were not acknowledged")

    if ending == "commit":
        producer.commit_transaction(WAIT_SECONDS_MAX)
    elif ending == "rollback":
        producer.abort_transaction(WAIT_SECONDS_MAX)


def new_producer(node, is_transactional, codec):
    settings = client_settings(node) | {"enable.idempotence": True, "batch.num.messages": 3, "compression.type": codec}
    if not is_transactional:
        return Producer(settings)
    producer = Producer(settings | {"transactional.id": f"shop-{codec}"})
    producer.list_topics(timeout=WAIT_SECONDS_MAX)
    producer.init_transactions(WAIT_SECONDS_MAX)
    return producer


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


def consume(node, topics):
    """Returns the committed records of each topic, each as its key, value and headers."""
    settings = client_settings(node) | {
        "group.id": "model",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "isolation.level": "read_committed",
        "check.crcs": True,
        "max.partition.fetch.bytes": 32_768,
        "fetch.wait.max.ms": 10,
    }
    records = {topic: [] for topic in topics}
    with contextlib.closing(Consumer(settings)) as consumer:
        metadata = consumer.list_topics(timeout=WAIT_SECONDS_MAX).topics
        unfinished = {(topic, partition) for topic in topics for partition in metadata[topic].partitions}
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for topic, partition in unfinished])
        while unfinished:
            record = consumer.poll(WAIT_SECONDS_MAX)
            if record is None:
                raise TimeoutError(f"the consumer did not reach the end of {unfinished}")
            if not record.error():
                records[record.topic()].append((record.key(), record.value(), dict(record.headers() or ())))
            elif record.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard((record.topic(), record.partition()))
            else:
                raise KafkaException(record.error())
    return records


def client_settings(node):
    return {"bootstrap.servers": node.running().addresses["kafka"], "log_level": 2}


def configure(node, topic, *configs):
    node.command("topic", "alter", topic, *(f"--config={config}" for config in configs))
