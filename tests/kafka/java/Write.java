import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringSerializer;

/** Write BROKERS TOPIC: tries every kind of write with default settings, and prints the errors. */
public final class Write {
  private static void report(Future<?> write) throws InterruptedException {
    try {
      Read.OUT.println("accepted: " + write.get());
    } catch (ExecutionException refused) {
      Read.OUT.println(refused.getCause());
    }
  }

  public static void main(String[] args) throws InterruptedException {
    String topic = args[1];
    var text = new StringSerializer();
    Map<String, Object> plain = Map.of("bootstrap.servers", args[0]);
    try (var producer = new KafkaProducer<>(plain, text, text); var admin = Admin.create(plain)) {
      report(producer.send(new ProducerRecord<>(topic, "x")));
      report(admin.createTopics(List.of(new NewTopic("new", 1, (short) 1).configs(Map.of("a", "b")))).all());
      report(admin.deleteTopics(List.of(topic)).all());
      report(admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(9))).all());
      var change = new AlterConfigOp(new ConfigEntry("retention.ms", "1"), AlterConfigOp.OpType.SET);
      var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
      report(admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all());
      report(admin.deleteRecords(Map.of(new TopicPartition(topic, 0), RecordsToDelete.beforeOffset(1))).all());
    }
    try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", args[0], "transactional.id", "t"),
        text, text)) {
      producer.initTransactions();
    } catch (KafkaException refused) {
      Read.OUT.println(refused);
    }
  }
}
