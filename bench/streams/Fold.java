// The fold of bench/functions in Kafka Streams:
//   java Fold.java BOOTSTRAP RECORDS STATE_DIR
// Each round uses a new application in the same JVM, so that later rounds run compiled code. A line on standard input starts a round,
// which prints `first` and `last` at these records. After another line, it prints `states JSON`. The end of the input ends the program.

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

public final class Fold {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final ObjectReader BOOKINGS = JSON.readerFor(Booking.class);
  private static final String STORE = "states";
  // One for each partition.
  private static final int THREADS = 2;
  // Enough for all states, so that only a commit writes to RocksDB and to the changelog.
  private static final long CACHE_BYTES = 256L << 20;
  // Detects a hang.
  private static final long WAIT_SECONDS_MAX = 600;

  public record Booking(String account, int n, int amount) {}

  public record State(int balance, int refused) {
    State book(int amount) {
      return balance + amount < 0 ? new State(balance, refused + 1) : new State(balance + amount, refused);
    }
  }

  public static void main(String[] args) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in));
    while (input.readLine() != null) {
      var first = new CountDownLatch(1);
      var last = new CountDownLatch(Integer.parseInt(args[1]));
      Map<String, State> states;
      try (var streams = new KafkaStreams(topology(first, last), settings(args[0], args[2]))) {
        streams.setUncaughtExceptionHandler(error -> {
          error.printStackTrace();
          Runtime.getRuntime().halt(1);
          return null;
        });
        streams.start();
        announce(first, "first");
        announce(last, "last");
        input.readLine();
        states = states(streams);
      }
      // The application has closed, so it takes no processor time from the next measurement.
      System.out.println("states " + JSON.writeValueAsString(states));
    }
  }

  private static Topology topology(CountDownLatch first, CountDownLatch last) {
    var store = Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(STORE), Serdes.String(), stateSerde()).withCachingEnabled();
    return new Topology()
        .addSource("source", Serdes.String().deserializer(), (topic, bytes) -> parse(bytes), "bookings")
        .addProcessor("fold", () -> new Step(first, last), "source")
        .addStateStore(store, "fold");
  }

  private static Properties settings(String bootstrap, String stateDirectory) {
    var settings = new Properties();
    settings.put(StreamsConfig.APPLICATION_ID_CONFIG, "fold-" + System.nanoTime());
    settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
    settings.put(StreamsConfig.STATE_DIR_CONFIG, stateDirectory);
    settings.put(StreamsConfig.NUM_STREAM_THREADS_CONFIG, THREADS);
    settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, CACHE_BYTES);
    settings.put(ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest");
    return settings;
  }

  private static void announce(CountDownLatch latch, String word) throws InterruptedException {
    if (!latch.await(WAIT_SECONDS_MAX, TimeUnit.SECONDS)) {
      throw new IllegalStateException("the " + word + " record did not arrive");
    }
    System.out.println(word);
  }

  private static Map<String, State> states(KafkaStreams streams) throws InterruptedException {
    // One thread can finish a small topic before the application counts as running.
    while (streams.state() == KafkaStreams.State.REBALANCING) {
      Thread.sleep(10);
    }
    var states = new HashMap<String, State>();
    var store = streams.store(StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, State>keyValueStore()));
    try (var all = store.all()) {
      all.forEachRemaining(entry -> states.put(entry.key, entry.value));
    }
    return states;
  }

  private static Booking parse(byte[] bytes) {
    try {
      return BOOKINGS.readValue(bytes);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private static Serde<State> stateSerde() {
    return Serdes.serdeFrom(
        (topic, state) -> ByteBuffer.allocate(8).putInt(state.balance()).putInt(state.refused()).array(),
        (topic, bytes) -> {
          if (bytes == null) return null;
          var buffer = ByteBuffer.wrap(bytes);
          return new State(buffer.getInt(), buffer.getInt());
        });
  }

  private static final class Step implements Processor<String, Booking, Void, Void> {
    private final CountDownLatch first;
    private final CountDownLatch last;
    private KeyValueStore<String, State> store;

    Step(CountDownLatch first, CountDownLatch last) {
      this.first = first;
      this.last = last;
    }

    @Override
    public void init(ProcessorContext<Void, Void> context) {
      store = context.getStateStore(STORE);
    }

    @Override
    public void process(Record<String, Booking> record) {
      first.countDown();
      State before = store.get(record.key());
      store.put(record.key(), (before == null ? new State(0, 0) : before).book(record.value().amount()));
      last.countDown();
    }
  }
}
