import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.PrintStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Read BROKERS TOPIC GROUP COUNT: prints COUNT records as a member of a group, and commits them. */
public final class Read {
  static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);

  static KafkaConsumer<String, String> consumer(String brokers, Map<String, Object> settings) {
    var all = new HashMap<>(settings);
    all.put("bootstrap.servers", brokers);
    return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
  }

  static String line(ConsumerRecord<String, String> record) {
    var headers = new StringJoiner(",");
    record.headers().forEach(header -> headers.add(header.key() + "=" + new String(header.value(), UTF_8)));
    return "%d|%d|%d|%s|%s|%s".formatted(record.partition(), record.offset(), record.timestamp(),
        record.key() == null ? "" : record.key(), headers, record.value());
  }

  public static void main(String[] args) {
    try (var consumer = consumer(args[0], Map.of("group.id", args[2], "auto.offset.reset", "earliest"))) {
      consumer.subscribe(List.of(args[1]));
      int left = Integer.parseInt(args[3]);
      while (left > 0) {
        for (var record : consumer.poll(Duration.ofSeconds(1))) {
          OUT.println(line(record));
          left--;
        }
      }
      consumer.commitSync();
    }
  }
}
