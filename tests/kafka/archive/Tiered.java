import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/** Tiered SERVERS produce TRANSACTIONS RECORDS FIRST_TIME | consume TIME | offsets */
public class Tiered {
  static final TopicPartition EVENTS = new TopicPartition("events", 0);
  static final Map<String, Object> settings = new HashMap<>();

  public static void main(String[] args) throws Exception {
    settings.put("bootstrap.servers", args[0]);
    switch (args[1]) {
      case "produce" -> produce(Integer.parseInt(args[2]), Integer.parseInt(args[3]), Long.parseLong(args[4]));
      case "consume" -> consume(Long.parseLong(args[2]));
      default -> offsets();
    }
  }

  /** Aborts every third transaction. Record N has the timestamp firstTime + N. */
  static void produce(int transactions, int records, long firstTime) throws Exception {
    var tiered = Map.of("remote.storage.enable", "true", "local.retention.bytes", "1000000", "segment.bytes", "500000");
    try (var admin = Admin.create(settings)) {
      admin.createTopics(List.of(new NewTopic(EVENTS.topic(), 1, (short) 3).configs(tiered))).all().get();
    }
    settings.putAll(Map.of("transactional.id", "writer", "batch.size", 100_000));
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      for (int transaction = 0; transaction < transactions; transaction++) {
        producer.beginTransaction();
        for (int n = transaction * records; n < (transaction + 1) * records; n++) {
          producer.send(new ProducerRecord<>(EVENTS.topic(), 0, firstTime + n, "key", n + " " + "x".repeat(2_000)));
        }
        producer.flush();
        if (transaction % 3 == 1) producer.abortTransaction();
        else producer.commitTransaction();
      }
    }
  }

  /** Without a reset policy, an offset that is out of range or seems truncated ends the program. */
  static void consume(long time) {
    settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "none"));
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.assign(List.of(EVENTS));
      if (time == 0) consumer.seekToBeginning(List.of(EVENTS));
      else consumer.seek(EVENTS, consumer.offsetsForTimes(Map.of(EVENTS, time)).get(EVENTS).offset());
      while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.value()));
    }
  }

  static void offsets() throws Exception {
    try (var admin = Admin.create(settings)) {
      for (var spec : List.of(OffsetSpec.earliest(), OffsetSpec.earliestLocal(), OffsetSpec.latestTiered(), OffsetSpec.earliestPendingUpload())) {
        System.out.println(admin.listOffsets(Map.of(EVENTS, spec)).partitionResult(EVENTS).get().offset());
      }
    }
  }
}
