import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import io.debezium.transforms.ExtractNewRecordState;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.sink.SinkRecord;

/**
 * Runs Debezium in a separate process until standard input is closed.
 *
 * <pre>
 * records FILE   prints each record: topic, key and value with tabs between; FILE has the engine's properties
 * measure FILE   prints after each batch how many records have come and when, in microseconds since 1970; at the end how old those with a
 *                column "sent" (of such microseconds) were: number, median and 99th percentile in milliseconds
 * unwrap         reads lines as the first prints them, with schemas, and prints each record's key and value after ExtractNewRecordState
 * </pre>
 */
public final class Debezium {
    private static final PrintStream OUT = new PrintStream(System.out, false, StandardCharsets.UTF_8);
    private static final String SENT = "\"sent\":";

    private static long total;
    private static long[] ages = new long[1 << 16];
    private static int aged;

    public static void main(String[] arguments) throws Exception {
        switch (arguments[0]) {
            case "records" -> run(arguments[1], Debezium::print);
            case "measure" -> run(arguments[1], Debezium::measure);
            case "unwrap" -> unwrap();
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    private interface Taker {
        void take(List<ChangeEvent<String, String>> records);
    }

    private static void run(String file, Taker taker) throws Exception {
        Properties properties = new Properties();
        try (var reader = Files.newBufferedReader(Path.of(file))) {
            properties.load(reader);
        }
        var engine = DebeziumEngine.create(Json.class).using(properties)
                .using((success, message, error) -> {
                    if (!success) {
                        System.err.println(message + ": " + error);
                        System.exit(1);
                    }
                })
                .notifying((records, committer) -> {
                    taker.take(records);
                    OUT.flush();
                    for (var record : records) {
                        committer.markProcessed(record);
                    }
                    committer.markBatchFinished();
                }).build();
        ExecutorService thread = Executors.newSingleThreadExecutor();
        thread.execute(engine);
        System.in.transferTo(PrintStream.nullOutputStream());
        engine.close();
        thread.shutdown();
        if (aged > 0) {
            Arrays.sort(ages, 0, aged);
            OUT.printf("aged %d %.3f %.3f%n", aged, ages[aged / 2] / 1000.0, ages[(int) (aged * 0.99)] / 1000.0);
        }
        OUT.flush();
        System.exit(0);
    }

    private static void print(List<ChangeEvent<String, String>> records) {
        for (var record : records) {
            OUT.println(record.destination() + "\t" + record.key() + "\t" + record.value());
        }
    }

    private static void measure(List<ChangeEvent<String, String>> records) {
        long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
        for (var record : records) {
            String value = record.value();
            int at = value == null ? -1 : value.lastIndexOf(SENT);
            if (at >= 0) {
                int begin = at + SENT.length();
                int end = begin;
                while (Character.isDigit(value.charAt(end))) {
                    end++;
                }
                ages = aged == ages.length ? Arrays.copyOf(ages, 2 * aged) : ages;
                ages[aged++] = now - Long.parseLong(value, begin, end, 10);
            }
        }
        total += records.size();
        OUT.println("seen " + total + " " + now);
    }

    private static void unwrap() throws IOException {
        var transform = new ExtractNewRecordState<SinkRecord>();
        transform.configure(Map.of());
        JsonConverter keys = converter(true, true);
        JsonConverter values = converter(false, true);
        JsonConverter plain = converter(false, false);
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] parts = line.split("\t", 3);
            SchemaAndValue key = keys.toConnectData(parts[0], bytes(parts[1]));
            SchemaAndValue value = values.toConnectData(parts[0], bytes(parts[2]));
            var record = transform.apply(new SinkRecord(parts[0], 0, key.schema(), key.value(), value.schema(), value.value(), 0));
            if (record == null) {
                OUT.println("dropped");
                continue;
            }
            byte[] shownKey = plain.fromConnectData(parts[0], record.keySchema(), record.key());
            byte[] shown = plain.fromConnectData(parts[0], record.valueSchema(), record.value());
            OUT.println(text(shownKey) + "\t" + text(shown));
        }
        OUT.flush();
    }

    private static JsonConverter converter(boolean isKey, boolean hasSchemas) {
        var converter = new JsonConverter();
        converter.configure(Map.of("schemas.enable", hasSchemas), isKey);
        return converter;
    }

    private static byte[] bytes(String text) {
        return text.equals("null") ? null : text.getBytes(StandardCharsets.UTF_8);
    }

    private static String text(byte[] bytes) {
        return bytes == null ? "null" : new String(bytes, StandardCharsets.UTF_8);
    }
}
