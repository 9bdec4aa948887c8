import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Jobs of Apache Flink that copy a topic exactly once, and join tables. Arguments and report are those of ../java's Main. */
public final class Flink {
    private static final int PARTITIONS = 2;
    private static final int RECORDS = 2_000;

    interface Scenario {
        void run(Flink job) throws Exception;
    }

    interface Trouble {
        void make(String lastValue) throws Exception;
    }

    private static final Map<String, Scenario> SCENARIOS = new LinkedHashMap<>();

    static {
        SCENARIOS.put("exactly_once", Flink::exactlyOnce);
        SCENARIOS.put("server_restart", Flink::serverRestart);
        SCENARIOS.put("described_tables", Flink::describedTables);
    }

    /** Shared with the job, which runs in this process: the number of processed records, and the failure to inject at a
     * given count. */
    private static final AtomicInteger SEEN = new AtomicInteger();
    private static volatile Trouble trouble;

    private final String bootstrap;
    private final String from;
    private final String to;

    private Flink(String bootstrap, String scenario) {
        this.bootstrap = bootstrap;
        String name = "flink-" + scenario.replace("_", "-") + "-" + Long.toString(System.nanoTime(), 36);
        from = name + "-from";
        to = name + "-to";
    }

    /** The job fails in the middle and continues from its last checkpoint. */
    private void exactlyOnce() throws Exception {
        copy(lastValue -> {
            // This task takes no checkpoint while it waits, so the record is in a transaction that will be aborted.
            long deadline = System.nanoTime() + Duration.ofSeconds(30).toNanos();
            while (read("read_uncommitted").stream().noneMatch(values -> values.contains(lastValue)) && System.nanoTime() < deadline) {
                Thread.sleep(20);
            }
            throw new IllegalStateException("a fault that the scenario wants");
        });
        // The records written after that checkpoint are in the topic, in aborted transactions.
        int all = read("read_uncommitted").stream().mapToInt(List::size).sum();
        if (all <= RECORDS) {
            throw new AssertionError("nothing was written twice, so that the fault came to nothing: " + all + " records");
        }
    }

    private void serverRestart() throws Exception {
        String[] address = System.getenv("CLIENTS_RESTART").split(":");
        copy(lastValue -> {
            try (Socket restart = new Socket(address[0], Integer.parseInt(address[1]))) {
                String word = new String(restart.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
                if (!word.equals("ready\n")) {
                    throw new IOException("the server did not come back: " + word);
                }
            }
        });
    }

    /** Flink SQL joins two tables into a third one, with the definitions that {@code daybook table describe} prints. */
    private void describedTables() throws Exception {
        String schema = from.replace("-", "_");
        daybook("sql", "-c", """
                CREATE SCHEMA %1$s;
                CREATE TABLE %1$s.prices (item TEXT PRIMARY KEY, price NUMERIC(10, 2));
                CREATE TABLE %1$s.sales (id BIGINT, item TEXT, tags TEXT[], due DATE, sold TIMESTAMPTZ, paid TIMESTAMPTZ UNIT SECONDS,
                    WATERMARK FOR sold AS sold - INTERVAL '90' MINUTE WITH (idle = '1 minute'));
                CREATE TABLE %1$s.totals (id BIGINT PRIMARY KEY, price NUMERIC(10, 2), tags TEXT[], due DATE, sold TIMESTAMP, paid TIMESTAMP);
                INSERT INTO %1$s.prices VALUES ('tea', 1), ('jam', 2);
                INSERT INTO %1$s.sales VALUES (1, 'tea', '{a}', '2027-02-01', '2027-01-01 12:00:00.25+02', '2027-01-02 08:00+00'),
                    (2, 'jam', NULL, NULL, '2027-01-01 12:00+02', NULL);
                """.formatted(schema));
        daybook("sql", "-c", "UPDATE %1$s.prices SET price = 1.25; DELETE FROM %1$s.prices WHERE item = 'jam'".formatted(schema));

        var flink = TableEnvironment.create(Configuration.fromMap(Map.of("parallelism.default", "1", "table.local-time-zone", "UTC")));
        for (String table : List.of("prices", "sales", "totals")) {
            flink.executeSql(daybook("table", "describe", schema + "." + table, "--flink"));
        }
        flink.executeSql("""
                INSERT INTO `%1$s.totals`
                SELECT id, price, tags, due, sold_utc, CAST(paid_utc AS TIMESTAMP), CAST(id AS STRING)
                FROM `%1$s.sales` %2$s JOIN `%1$s.prices` %2$s USING (item)
                """.formatted(schema, "/*+ OPTIONS('scan.bounded.mode' = 'latest-offset') */")).await();

        String want = "id,price,tags,due,sold,paid\n1,1.25,{a},2027-02-01,2027-01-01 10:00:00.25,2027-01-02 08:00:00\n";
        String got = daybook("sql", "--format", "csv", "-c", "SELECT * FROM " + schema + ".totals");
        if (!got.equals(want)) {
            throw new AssertionError("want " + want + ", got " + got);
        }
    }

    /** Runs the daybook program, and returns its output. */
    private String daybook(String... words) throws Exception {
        var command = new ArrayList<>(List.of(System.getProperty("daybook.program"), "--bootstrap", bootstrap));
        command.addAll(List.of(words));
        Process process = new ProcessBuilder(command).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.waitFor() != 0) {
            throw new IOException(new String(process.getErrorStream().readAllBytes(), StandardCharsets.UTF_8));
        }
        return output;
    }

    private void copy(Trouble inTheMiddle) throws Exception {
        fill();
        SEEN.set(0);
        trouble = inTheMiddle;
        var config = new Configuration();
        config.setString("execution.checkpointing.interval", "200 ms");
        config.setString("restart-strategy.type", "fixed-delay");
        config.setString("restart-strategy.fixed-delay.attempts", "20");
        config.setString("restart-strategy.fixed-delay.delay", "200 ms");
        var flink = StreamExecutionEnvironment.createLocalEnvironment(PARTITIONS, config);
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(bootstrap)
                .setTopics(from)
                .setGroupId(from)
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setBounded(OffsetsInitializer.latest())
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(bootstrap)
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic(to)
                        // All records of an input partition go to one output partition, so that their order can be
                        // checked.
                        .setKeySerializationSchema(value -> value.split(" ")[0].getBytes(StandardCharsets.UTF_8))
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(to)
                .setProperty("transaction.timeout.ms", "60000")
                .build();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "from").flatMap(Flink::slowly, Types.STRING).sinkTo(sink);
        flink.execute(to);

        for (List<String> partition : read("read_committed")) {
            var next = new HashMap<String, Integer>();
            for (String value : partition) {
                String[] words = value.split(" ");
                int want = next.merge(words[0], 1, Integer::sum) - 1;
                if (want != Integer.parseInt(words[1])) {
                    throw new AssertionError("of partition " + words[0] + ": want record " + want + ", got " + words[1]);
                }
            }
            next.forEach((of, count) -> {
                if (count != RECORDS / PARTITIONS) {
                    throw new AssertionError("of partition " + of + " " + count + " records came");
                }
            });
        }
        int committed = read("read_committed").stream().mapToInt(List::size).sum();
        if (committed != RECORDS) {
            throw new AssertionError("want " + RECORDS + " records, got " + committed);
        }
    }

    /** Slow enough for several checkpoints. */
    private static void slowly(String value, Collector<String> sink) throws Exception {
        Thread.sleep(1);
        sink.collect(value);
        if (SEEN.incrementAndGet() == RECORDS / 2) {
            trouble.make(value);
        }
    }

    /** Values are {@code PARTITION NUMBER}. */
    private void fill() throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            admin.createTopics(List.of(new NewTopic(from, PARTITIONS, (short) 1), new NewTopic(to, PARTITIONS, (short) 1))).all().get();
        }
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int record = 0; record < RECORDS; record++) {
                int partition = record % PARTITIONS;
                producer.send(new ProducerRecord<>(from, partition, null, partition + " " + record / PARTITIONS));
            }
        }
    }

    /** The values of each partition. */
    private List<List<String>> read(String isolation) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "isolation.level", isolation);
        var read = new ArrayList<List<String>>();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            for (int index = 0; index < PARTITIONS; index++) {
                var partition = new TopicPartition(to, index);
                long end = consumer.endOffsets(List.of(partition)).get(partition);
                consumer.assign(List.of(partition));
                consumer.seekToBeginning(List.of(partition));
                var values = new ArrayList<String>();
                while (consumer.position(partition) < end) {
                    for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                        values.add(record.value());
                    }
                }
                read.add(values);
            }
        }
        return read;
    }

    public static void main(String[] args) {
        if (args[0].equals("--list")) {
            SCENARIOS.keySet().forEach(System.out::println);
            return;
        }
        List<String> asked = List.of(args).subList(1, args.length);
        boolean failed = false;
        for (var scenario : SCENARIOS.entrySet()) {
            if (!asked.isEmpty() && !asked.contains(scenario.getKey())) {
                continue;
            }
            long start = System.nanoTime();
            String verdict = "pass";
            try {
                scenario.getValue().run(new Flink(args[0], scenario.getKey()));
            } catch (Throwable failure) {
                verdict = "fail";
                failed = true;
                for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                    System.out.println("| " + cause.toString().replace("\n", "\n| "));
                }
            }
            System.out.printf("RESULT %s %s %.2f%n", scenario.getKey(), verdict, (System.nanoTime() - start) / 1e9);
            System.out.flush();
        }
        System.exit(failed ? 1 : 0);
    }
}
