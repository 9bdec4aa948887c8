import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** {@code Copy BOOTSTRAP SOURCE TARGET GROUP COUNT}: creates the target and copies records to it in transactions. */
public class Copy {
    public static void main(String[] args) throws Exception {
        String source = args[1], target = args[2], group = args[3];
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", group, "transactional.id", group,
                "auto.offset.reset", "earliest", "enable.auto.commit", false, "max.poll.records", 30, "compression.type", "lz4");
        try (var admin = AdminClient.create(config);
                var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            admin.createTopics(List.of(new NewTopic(target, 2, (short) 1))).all().get();
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(target, "aborted")).get();
            producer.abortTransaction();
            consumer.subscribe(List.of(source));
            for (int left = Integer.parseInt(args[4]); left > 0; ) {
                var records = consumer.poll(Duration.ofSeconds(1));
                if (records.isEmpty()) {
                    continue;
                }
                var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                producer.beginTransaction();
                for (var record : records) {
                    producer.send(new ProducerRecord<>(target, record.value()));
                    offsets.put(new TopicPartition(source, record.partition()), new OffsetAndMetadata(record.offset() + 1));
                }
                producer.sendOffsetsToTransaction(offsets, group);
                producer.commitTransaction();
                left -= records.count();
            }
        }
    }
}
