import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces two records, and consumes them in a consumer group, at least once. */
public class ProduceConsume {
    static final String SERVERS =
            System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420");

    public static void main(String[] args) throws Exception {
        var items = List.of("tea", "mugs");
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", SERVERS); // Idempotent by default.
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            var sends = items.stream().map(item -> producer.send(new ProducerRecord<>("carts", "alice", item))).toList();
            for (var send : sends) {
                send.get(); // Without this, a failed delivery would go unnoticed.
            }
        }

        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", SERVERS,
                "group.id", "checkout",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("carts"));
            int consumed = 0;
            while (consumed < items.size()) { // A service would loop until it is stopped.
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    System.out.println("consumed " + record.value() + " at offset " + record.offset());
                    consumed++;
                }
                consumer.commitSync(records.nextOffsets()); // After the work, so that a crash loses nothing.
            }
        }
    }
}
