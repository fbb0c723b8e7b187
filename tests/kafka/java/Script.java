import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.message.ListOffsetsRequestData;
import org.apache.kafka.common.message.ListOffsetsResponseData;
import org.apache.kafka.common.message.MetadataRequestData;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.protocol.Errors;

/**
 * Script BROKER SEED ROUNDS: prints a broker's answers to seeded seeks, commits, rebalances and wrong requests. The
 * topic "default" must have four partitions with records.
 */
public final class Script {
  private final Random random;
  private final Wire wire;
  private final KafkaConsumer<String, String> consumer;
  /** The timestamp of the last record that was read. */
  private long time = 1;

  private Script(Random random, Wire wire, KafkaConsumer<String, String> consumer) {
    this.random = random;
    this.wire = wire;
    this.consumer = consumer;
  }

  static String topic(Random random) {
    return random.nextInt(8) == 0 ? "missing" : "default";
  }

  /** Seeks in some way, reads a few records, and commits. */
  private void consume() {
    var partition = new TopicPartition("default", random.nextInt(4));
    var only = Set.of(partition);
    consumer.assign(only);
    long end = consumer.endOffsets(only).get(partition);
    switch (random.nextInt(7)) {
      case 0 -> consumer.seekToBeginning(only);
      case 1 -> consumer.seekToEnd(only);
      case 2 -> {
        var found = consumer.offsetsForTimes(Map.of(partition, time + random.nextInt(-1, 2))).get(partition);
        consumer.seek(partition, found == null ? end : found.offset());
      }
      case 3 -> {
        var committed = consumer.committed(only).get(partition);
        consumer.seek(partition, committed == null ? 0 : committed.offset());
      }
      default -> consumer.seek(partition, random.nextLong(end + end / 5));
    }
    long start = consumer.position(partition);
    Read.OUT.println("position " + start + " of " + end);
    long count = start > end ? 1 : Math.min(end - start, random.nextInt(1, 30));
    var lines = new ArrayList<String>();
    while (lines.size() < count) {
      for (var record : consumer.poll(Duration.ofSeconds(1))) {
        time = lines.isEmpty() ? record.timestamp() : time;
        lines.add(Read.line(record));
      }
    }
    Read.OUT.println("read " + count + " with hash " + lines.subList(0, (int) count).hashCode());
    String metadata = "m".repeat(random.nextInt(8) == 0 ? 5000 : 1);
    consumer.commitSync(Map.of(partition, new OffsetAndMetadata(start + count, metadata)));
  }

  /** Sends Metadata, ListOffsets and Fetch in random versions, also for what does not exist. */
  private void ask() throws IOException {
    String topic = topic(random);
    int number = random.nextInt(5);
    var named = new MetadataRequestData.MetadataRequestTopic().setName(topic);
    var described = wire.send(new MetadataRequestData().setTopics(List.of(named)), random.nextInt(10))
        .receive(MetadataResponseData.class).topics().find(topic);
    Read.OUT.println("metadata " + Errors.forCode(described.errorCode()) + " " + described.partitions().size());

    var when = new ListOffsetsRequestData.ListOffsetsPartition().setPartitionIndex(number)
        .setTimestamp(new long[] {-1, -2, 0, time, time + 1, Long.MAX_VALUE}[random.nextInt(6)]);
    var times = new ListOffsetsRequestData.ListOffsetsTopic().setName(topic).setPartitions(List.of(when));
    wire.send(new ListOffsetsRequestData().setReplicaId(-1).setTopics(List.of(times)), random.nextInt(1, 6));
    var found = wire.receive(ListOffsetsResponseData.class).topics().get(0).partitions().get(0);
    Read.OUT.println("offset " + Errors.forCode(found.errorCode()) + " " + found.offset() + " " + found.timestamp());

    var where = new FetchRequestData.FetchPartition().setPartition(number).setPartitionMaxBytes(random.nextInt(1, 999))
        .setFetchOffset(new long[] {-5, 0, 150, 151, 1 << 30}[random.nextInt(5)])
        .setCurrentLeaderEpoch(random.nextInt(5) == 0 ? Integer.MAX_VALUE : -1);
    var wanted = new FetchRequestData.FetchTopic().setTopic(topic).setPartitions(List.of(where));
    var fetch = new FetchRequestData().setMaxWaitMs(30_000).setMinBytes(1).setTopics(List.of(wanted));
    wire.send(fetch, random.nextInt(4, 12));
    var fetched = wire.receive(FetchResponseData.class).responses().get(0).partitions().get(0);
    Read.OUT.println("fetch " + Errors.forCode(fetched.errorCode()) + " " + fetched.highWatermark() + " "
        + fetched.lastStableOffset() + " " + (fetched.records().sizeInBytes() > 0));
  }

  public static void main(String[] args) throws IOException {
    var random = new Random(Long.parseLong(args[1]));
    Map<String, Object> settings = Map.of("group.id", "alone", "enable.auto.commit", false,
        "auto.offset.reset", "none", "fetch.max.wait.ms", 10);
    try (var wire = new Wire(args[0]); var consumer = Read.consumer(args[0], settings)) {
      // This waits until the broker has a group coordinator.
      consumer.committed(Set.of(new TopicPartition("default", 0)));
      var script = new Script(random, wire, consumer);
      var group = new GroupScript(args[0], "together", random, wire);
      for (int round = Integer.parseInt(args[2]); round > 0; round--) {
        try {
          script.consume();
        } catch (KafkaException error) {
          Read.OUT.println(error.getClass().getSimpleName());
        }
        script.ask();
        group.rebalance();
      }
      group.finish();
    }
  }
}
