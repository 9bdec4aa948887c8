import java.util.Map;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.util.backoff.FixedBackOff;

/** {@code Copy BOOTSTRAP SOURCE TARGET GROUP DEAD_LETTERS}: a transactional listener that always fails on the value 7. */
public class Copy {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[3], "auto.offset.reset", "earliest");
        var producers = new DefaultKafkaProducerFactory<>(config, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix(args[3]);
        var template = new KafkaTemplate<>(producers);
        var properties = new ContainerProperties(args[1]);
        properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        properties.setMessageListener((MessageListener<String, String>) record -> {
            template.send(args[2], record.value()).join();
            if (record.value().equals("7")) {
                throw new IllegalStateException("this record is meant to fail");
            }
        });
        var consumers = new DefaultKafkaConsumerFactory<>(config, new StringDeserializer(), new StringDeserializer());
        var container = new KafkaMessageListenerContainer<>(consumers, properties);
        var deadLetters = new DeadLetterPublishingRecoverer(template, (record, error) -> new TopicPartition(args[4], 0));
        container.setAfterRollbackProcessor(new DefaultAfterRollbackProcessor<>(deadLetters, new FixedBackOff(0, 1), template, true));
        container.start();
        Thread.currentThread().join();
    }
}
