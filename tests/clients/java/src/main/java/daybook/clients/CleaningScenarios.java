package daybook.clients;

import static daybook.clients.Session.bytes;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.PolicyViolationException;

/** Removal of records by DeleteRecords and by compaction. */
final class CleaningScenarios {
    static void add(Map<String, Main.Scenario> scenarios) {
        scenarios.put("deleted_records", CleaningScenarios::deletedRecords);
        scenarios.put("compacted", CleaningScenarios::compacted);
    }

    private static void deletedRecords(Session session) throws Exception {
        String topic = session.topic(1);
        var place = new TopicPartition(topic, 0);
        session.fill(topic, 0, 10);
        Check.equal(4L, delete(session, place, 4), "start after the first deletion");
        Check.equal(4L, delete(session, place, 2), "a start doesn't go back");
        Check.fails(org.apache.kafka.common.errors.OffsetOutOfRangeException.class, "delete past the end",
                () -> delete(session, place, 11));
        String compacted = session.topic(1, "cleanup.policy", "compact");
        Check.fails(PolicyViolationException.class, "delete from a compacted topic",
                () -> delete(session, new TopicPartition(compacted, 0), 0));

        var strict = session.consumer("auto.offset.reset", "none");
        strict.assign(List.of(place));
        strict.seek(place, 1);
        Check.fails(OffsetOutOfRangeException.class, "read what is gone", () -> Session.poll(strict, 1));
        Check.equal(Map.of(place, 4L), strict.beginningOffsets(List.of(place)), "first offset");

        var earliest = session.consumer("auto.offset.reset", "earliest");
        earliest.assign(List.of(place));
        earliest.seek(place, 1);
        var expected = new ArrayList<String>();
        for (int i = 4; i < 10; i++) {
            expected.add("" + i);
        }
        Check.equal(expected, Session.values(Session.poll(earliest, 6)), "records of a consumer whose offset is gone");

        Check.equal(10L, delete(session, place, -1), "start after all was deleted");
        session.send(session.producer(), List.of(new ProducerRecord<>(topic, 0, null, bytes("new"))));
        var left = session.readAll(topic);
        Check.equal(List.of("new"), Session.values(left), "what came afterwards");
        Check.equal(10L, left.get(0).offset(), "its offset");
    }

    /** The latest record of each key keeps its offset. The others are removed when their segment is no longer active. */
    private static void compacted(Session session) throws Exception {
        String topic = session.topic(1, "cleanup.policy", "compact", "segment.ms", "100", "min.cleanable.dirty.ratio", "0.01");
        var place = new TopicPartition(topic, 0);
        var producer = session.producer();
        Check.fails(InvalidRecordException.class, "a record without a key",
                () -> session.send(producer, List.of(new ProducerRecord<>(topic, 0, null, bytes("keyless")))));
        var expected = new ArrayList<String>();
        for (int round = 0; round < 20; round++) {
            boolean isLast = round == 19;
            var sent = new ArrayList<ProducerRecord<byte[], byte[]>>();
            for (String key : List.of("a", "b", "c", "gone")) {
                String value = isLast && key.equals("gone") ? null : key + round;
                sent.add(new ProducerRecord<>(topic, 0, bytes(key), bytes(value)));
            }
            for (var where : session.send(producer, sent)) {
                if (isLast) {
                    var record = sent.get(expected.size());
                    expected.add(Session.text(record.key()) + "=" + Session.text(record.value()) + "@" + where.offset());
                }
            }
        }
        var late = session.consumer();
        late.assign(List.of(place));
        late.seek(place, 1);
        Check.eventually("only the latest of each key are there", () -> {
            // Later records start new segments.
            session.send(producer, List.of(new ProducerRecord<>(topic, 0, bytes("filler"), bytes("x"))));
            Thread.sleep(150);
            return kept(session.readAll(topic)).equals(expected);
        });
        Check.equal(0L, late.beginningOffsets(List.of(place)).get(place), "compaction moves no start");
        var first = late.poll(Check.PATIENCE).iterator().next();
        Check.equal(expected.get(0), kept(List.of(first)).get(0), "what a reader gets whose next record is gone");
    }

    private static List<String> kept(List<ConsumerRecord<byte[], byte[]>> records) {
        return records.stream()
                .filter(record -> !Session.text(record.key()).equals("filler"))
                .map(record -> Session.text(record.key()) + "=" + Session.text(record.value()) + "@" + record.offset())
                .toList();
    }

    private static long delete(Session session, TopicPartition place, long before) throws Exception {
        var deleted = session.admin.deleteRecords(Map.of(place, RecordsToDelete.beforeOffset(before)));
        return deleted.lowWatermarks().get(place).get().lowWatermark();
    }

    private CleaningScenarios() {}
}
