// The queries of bench/tables as Kafka Streams applications, one per run:
//   java Nexmark.java BOOTSTRAP QUERY RECORDS STATE_DIR THREADS
// Prints `ready` when it starts to read and `done SECONDS CPU_SECONDS RSS_KB` when all records of its topics went through.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.Serializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.TimeWindows;

public final class Nexmark {
  private static final ObjectMapper JSON = new ObjectMapper();

  private static Serde<JsonNode> json() {
    Serializer<JsonNode> to = (topic, node) -> {
      try {
        return node == null ? null : JSON.writeValueAsBytes(node);
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
    };
    Deserializer<JsonNode> from = (topic, bytes) -> {
      try {
        return bytes == null ? null : JSON.readTree(bytes);
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
    };
    return Serdes.serdeFrom(to, from);
  }

  private static long millis(JsonNode bid) {
    return LocalDateTime.parse(bid.get("datetime").asText()).toInstant(ZoneOffset.UTC).toEpochMilli();
  }

  public static void main(String[] args) throws Exception {
    String query = args[1];
    long records = Long.parseLong(args[2]);
    var seen = new AtomicLong();
    var done = new CountDownLatch(1);
    var first = new AtomicLong();
    var builder = new StreamsBuilder();
    var source = Consumed.with(Serdes.String(), json());
    Runnable count = () -> {
      long now = seen.incrementAndGet();
      if (now == 1) first.set(System.nanoTime());
      if (now == records) done.countDown();
    };
    switch (query) {
      case "q2" -> bids(builder, source)
          .filter((key, bid) -> bid.get("auction").asLong() % 123 == 0)
          .mapValues(bid -> bid.get("auction").asText() + " " + bid.get("price").asText())
          .to("q2-out", org.apache.kafka.streams.kstream.Produced.with(Serdes.String(), Serdes.String()));
      case "prices" -> bids(builder, source)
          .groupBy((key, bid) -> bid.get("auction").asLong(), Grouped.with(Serdes.Long(), json()))
          .aggregate(() -> new long[] {0, 0, 0}, (auction, bid, sums) -> {
            long price = bid.get("price").asLong();
            return new long[] {sums[0] + 1, sums[1] + price, Math.max(sums[2], price)};
          }, Materialized.with(Serdes.Long(), longs()))
          .toStream().foreach((auction, sums) -> {});
      case "q7" -> bids(builder, source)
          .selectKey((key, bid) -> "all")
          .groupByKey(Grouped.with(Serdes.String(), json()))
          .windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofSeconds(10)))
          .aggregate(() -> 0L, (key, bid, max) -> Math.max(max, bid.get("price").asLong()), Materialized.with(Serdes.String(), Serdes.Long()))
          .toStream().foreach((window, max) -> {});
      case "q3" -> {
        KTable<Long, JsonNode> persons = builder.stream("person", source)
            .map((key, person) -> KeyValue.pair(person.get("id").asLong(), person))
            .filter((id, person) -> java.util.Set.of("OR", "ID", "CA").contains(person.get("state").asText()))
            .toTable(Materialized.with(Serdes.Long(), json()));
        KTable<Long, JsonNode> auctions = builder.stream("auction", source)
            .map((key, auction) -> KeyValue.pair(auction.get("id").asLong(), auction))
            .filter((id, auction) -> auction.get("category").asLong() == 10)
            .toTable(Materialized.with(Serdes.Long(), json()));
        auctions.join(persons, auction -> auction.get("seller").asLong(), (auction, person) -> person, Materialized.with(Serdes.Long(), json()))
            .toStream().foreach((id, person) -> {});
      }
      default -> throw new IllegalArgumentException(query);
    }
    var settings = new Properties();
    settings.put(StreamsConfig.APPLICATION_ID_CONFIG, "nexmark-" + query + "-" + System.nanoTime());
    settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
    settings.put(StreamsConfig.STATE_DIR_CONFIG, args[3]);
    settings.put(StreamsConfig.NUM_STREAM_THREADS_CONFIG, args[4]);
    settings.put("auto.offset.reset", "earliest");
    settings.put(StreamsConfig.DEFAULT_TIMESTAMP_EXTRACTOR_CLASS_CONFIG, EventTime.class);
    EventTime.seen = count;
    try (var streams = new KafkaStreams(builder.build(), settings)) {
      streams.setUncaughtExceptionHandler(error -> {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
        return null;
      });
      streams.start();
      System.out.println("ready");
      done.await();
      double seconds = (System.nanoTime() - first.get()) / 1e9;
      double processor = ((com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean()).getProcessCpuTime() / 1e9;
      String rss = Files.readAllLines(Path.of("/proc/self/status")).stream().filter(line -> line.startsWith("VmHWM")).findFirst().orElse("VmHWM: 0 kB");
      System.out.printf("done %.3f %.3f %s%n", seconds, processor, rss.replaceAll("[^0-9]", ""));
    }
    Runtime.getRuntime().halt(0);
  }

  private static KStream<String, JsonNode> bids(StreamsBuilder builder, Consumed<String, JsonNode> source) {
    return builder.stream("bid", source);
  }

  private static Serde<long[]> longs() {
    return Serdes.serdeFrom((topic, longs) -> java.nio.ByteBuffer.allocate(24).putLong(longs[0]).putLong(longs[1]).putLong(longs[2]).array(),
        (topic, bytes) -> {
          if (bytes == null) return null;
          var in = java.nio.ByteBuffer.wrap(bytes);
          return new long[] {in.getLong(), in.getLong(), in.getLong()};
        });
  }

  /** Extracts the event time. Every record of a source topic passes through here exactly once. */
  public static final class EventTime implements org.apache.kafka.streams.processor.TimestampExtractor {
    static Runnable seen = () -> {};

    @Override
    public long extract(org.apache.kafka.clients.consumer.ConsumerRecord<Object, Object> record, long partitionTime) {
      boolean isSource = java.util.Set.of("person", "auction", "bid").contains(record.topic());
      if (!isSource) return record.timestamp();
      seen.run();
      return record.value() instanceof JsonNode node && node.has("datetime") ? millis(node) : record.timestamp();
    }
  }
}
