import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.common.TopicPartition;

/** Follow BROKERS TOPIC: prints the values of partition 0. It reports each truncation, and continues from there. */
public final class Follow {
  public static void main(String[] args) {
    var partition = new TopicPartition(args[1], 0);
    try (var consumer = Read.consumer(args[0], Map.of("auto.offset.reset", "none"))) {
      consumer.assign(List.of(partition));
      consumer.seek(partition, 0);
      while (true) {
        try {
          consumer.poll(Duration.ofSeconds(1)).forEach(record -> Read.OUT.println(record.value()));
        } catch (LogTruncationException truncation) {
          long offset = truncation.divergentOffsets().get(partition).offset();
          Read.OUT.println("truncated at " + offset);
          consumer.seek(partition, offset);
        }
      }
    }
  }
}
