package daybook.clients;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidRequestException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.generated.OffsetCommitKey;
import org.apache.kafka.coordinator.group.generated.OffsetCommitValue;

/** Reads {@code __consumer_offsets} with the decoder of Kafka's group coordinator, and tries to change internal topics. */
final class InternalTopicScenarios {
    private static final String OFFSETS = "__consumer_offsets";

    static void add(Map<String, Main.Scenario> scenarios) {
        scenarios.put("offsets_topic", InternalTopicScenarios::offsetsTopic);
        scenarios.put("offsets_topic_compacted", InternalTopicScenarios::compacted);
        scenarios.put("reserved_topics", InternalTopicScenarios::reserved);
    }

    private static void offsetsTopic(Session session) throws Exception {
        String topic = session.topic(2), group = session.name();
        TopicPartition first = new TopicPartition(topic, 0), second = new TopicPartition(topic, 1);
        var consumer = session.consumer("group.id", group);
        consumer.commitSync(Map.of(first, new OffsetAndMetadata(1, "früh")));
        Check.equal(List.of(first + " 1 früh"), history(session, group), "the first commit");
        Check.that(session.admin.describeTopics(List.of(OFFSETS)).allTopicNames().get().get(OFFSETS).isInternal(), "it is internal");
        Check.that(!session.admin.listTopics().names().get().contains(OFFSETS), "it is not listed by default");

        consumer.commitSync(Map.of(second, new OffsetAndMetadata(2, "plain")));
        var producer = session.producer("transactional.id", group);
        producer.initTransactions();
        producer.beginTransaction();
        producer.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(3, "aborted")), consumer.groupMetadata());
        producer.abortTransaction();
        producer.beginTransaction();
        producer.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(4, "committed")), consumer.groupMetadata());
        Check.equal(2, history(session, group).size(), "records while the transaction is open");
        producer.commitTransaction();
        Check.eventually("the transaction's offset", () -> history(session, group).size() == 3);
        session.admin.deleteConsumerGroupOffsets(group, Set.of(second)).all().get();
        session.admin.deleteConsumerGroups(List.of(group)).all().get();
        Check.equal(List.of(first + " 1 früh", second + " 2 plain", first + " 4 committed", second + " deleted", first + " deleted"),
                history(session, group), "all records");
        refusesRecords(session, OFFSETS);
    }

    private static void compacted(Session session) throws Exception {
        String topic = session.topic(50), group = session.name();
        var consumer = session.consumer("group.id", group);
        consumer.partitionsFor(OFFSETS);
        // About 9 MB, which is more than one segment.
        for (int offset = 1; offset <= 45; offset++) {
            var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
            for (int partition = 0; partition < 50; partition++) {
                offsets.put(new TopicPartition(topic, partition), new OffsetAndMetadata(offset, "m".repeat(4000)));
            }
            consumer.commitSync(offsets);
        }
        Check.eventually("old commits are removed", () -> history(session, group).size() < 1000);
        Check.equal(50L, history(session, group).stream().filter(line -> line.contains(" 45 ")).count(), "the latest commits");
        session.admin.deleteTopics(List.of(OFFSETS)).all().get();
        Check.equal(50, history(session, group).size(), "records after the topic was deleted and requested again");
        session.admin.deleteTopics(List.of(topic)).all().get();
    }

    private static void reserved(Session session) {
        var admin = session.admin;
        for (String name : List.of("__transaction_state", "__share_group_state", "__cluster_metadata")) {
            Check.fails(InvalidRequestException.class, name, () -> admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).all().get());
            refusesRecords(session, name);
        }
        refusesRecords(session, OFFSETS);
        var change = new AlterConfigOp(new ConfigEntry("daybook.internal", null), AlterConfigOp.OpType.DELETE);
        Check.fails(InvalidTopicException.class, "a config", () -> admin.incrementalAlterConfigs(
                Map.of(new ConfigResource(ConfigResource.Type.TOPIC, OFFSETS), List.of(change))).all().get());
        Check.fails(InvalidTopicException.class, "more partitions",
                () -> admin.createPartitions(Map.of(OFFSETS, NewPartitions.increaseTo(2))).all().get());
        Check.fails(PolicyViolationException.class, "deleting records",
                () -> admin.deleteRecords(Map.of(new TopicPartition(OFFSETS, 0), RecordsToDelete.beforeOffset(-1))).all().get());
    }

    private static void refusesRecords(Session session, String topic) {
        Check.fails(InvalidTopicException.class, "a record for " + topic,
                () -> session.producer().send(new ProducerRecord<>(topic, new byte[1])).get());
    }

    /** The offset records of the group, in order. Records of all groups must be decodable. */
    private static List<String> history(Session session, String group) {
        var lines = new ArrayList<String>();
        for (var record : session.readAll(OFFSETS, "isolation.level", "read_committed", "allow.auto.create.topics", "false")) {
            var decoded = new GroupCoordinatorRecordSerde()
                    .deserialize(ByteBuffer.wrap(record.key()), record.value() == null ? null : ByteBuffer.wrap(record.value()));
            if (decoded.key() instanceof OffsetCommitKey key && key.group().equals(group)) {
                var value = decoded.value() == null ? null : (OffsetCommitValue) decoded.value().message();
                lines.add(key.topic() + "-" + key.partition() + " " + (value == null ? "deleted" : value.offset() + " " + value.metadata()));
            }
        }
        return lines;
    }

    private InternalTopicScenarios() {}
}
