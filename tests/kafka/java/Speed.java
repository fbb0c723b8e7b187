import java.io.IOException;
import java.net.Socket;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Speed WALTZ RIVAL HTTP_PORT RECORDS: reads both brokers in turns, then measures the delay of Waltz's appends. */
public final class Speed {
  private static final List<TopicPartition> PARTITION = List.of(new TopicPartition("default", 0));
  private static final int WARM_TURNS = 10;
  private static final int TURNS = 21;
  private static final int APPENDS = 4000;

  private static KafkaConsumer<byte[], byte[]> consumer(String brokers) {
    var bytes = new ByteArrayDeserializer();
    var consumer = new KafkaConsumer<>(Map.of("bootstrap.servers", brokers), bytes, bytes);
    consumer.assign(PARTITION);
    return consumer;
  }

  private static double rate(String brokers, int records) {
    try (var consumer = consumer(brokers)) {
      consumer.seekToBeginning(PARTITION);
      consumer.position(PARTITION.get(0));
      long start = System.nanoTime();
      int read = 0;
      while (read < records) {
        read += consumer.poll(Duration.ofSeconds(1)).count();
      }
      return read * 1e9 / (System.nanoTime() - start);
    }
  }

  private static void report(String what, double[] values) {
    Arrays.sort(values);
    int count = values.length;
    System.out.printf("%s: median %.2f, p10 %.2f, p90 %.2f%n", what, values[count / 2], values[count / 10],
        values[count * 9 / 10]);
  }

  /** Each delay begins before the append is sent, so it includes the commit. The first half warms up. */
  private static void delays(String brokers, int port) throws IOException, InterruptedException {
    byte[] request = ("POST /v1/partitions/0/transactions HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1024\r\n"
        + "Content-Type: application/octet-stream\r\n\r\n" + "x".repeat(1024)).getBytes();
    try (var consumer = consumer(brokers); var http = new Socket("127.0.0.1", port)) {
      long end = consumer.position(PARTITION.get(0));
      var receiving = CompletableFuture.supplyAsync(() -> {
        long[] times = new long[APPENDS];
        while (times[APPENDS - 1] == 0) {
          consumer.poll(Duration.ofSeconds(1)).forEach(one -> times[(int) (one.offset() - end)] = System.nanoTime());
        }
        return times;
      });
      long[] sent = new long[APPENDS];
      for (int index = 0; index < APPENDS; index++) {
        Thread.sleep(2);
        sent[index] = System.nanoTime();
        http.getOutputStream().write(request);
        http.getInputStream().read(new byte[4096]);
      }
      long[] received = receiving.join();
      double[] delays = new double[APPENDS / 2];
      Arrays.setAll(delays, index -> (received[APPENDS / 2 + index] - sent[APPENDS / 2 + index]) / 1e6);
      report("ms from sending an append to the consumer", delays);
    }
  }

  public static void main(String[] args) throws IOException, InterruptedException {
    double[][] rates = new double[3][TURNS];
    for (int turn = -WARM_TURNS; turn < TURNS; turn++) {
      int index = Math.max(turn, 0);
      for (int broker = 0; broker < 2; broker++) {
        rates[broker][index] = rate(args[broker], Integer.parseInt(args[3]));
      }
      rates[2][index] = rates[0][index] / rates[1][index];
    }
    report("records a second from Waltz", rates[0]);
    report("records a second from the rival", rates[1]);
    report("ratio", rates[2]);
    delays(args[0], Integer.parseInt(args[2]));
  }
}
