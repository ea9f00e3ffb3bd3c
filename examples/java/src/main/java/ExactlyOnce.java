import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes exactly one invoice for each order: a transaction commits the invoices and the orders' offsets together. */
public class ExactlyOnce {
    static final String SERVERS =
            System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420");

    public static void main(String[] args) {
        // Each instance needs its own transactional id, and keeps it across restarts.
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", SERVERS, "transactional.id", "billing-1");
        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", SERVERS,
                "group.id", "billing",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false,
                "isolation.level", "read_committed");
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer())) {
            producer.initTransactions(); // Aborts any transaction that an earlier run left open.

            var items = List.of("tea", "mugs");
            producer.beginTransaction();
            items.forEach(item -> producer.send(new ProducerRecord<>("orders", "alice", item)));
            producer.commitTransaction(); // Fails if any delivery failed.

            consumer.subscribe(List.of("orders"));
            int invoiced = 0;
            boolean failOnce = true;
            while (invoiced < items.size()) { // A service would loop until it is stopped.
                var orders = consumer.poll(Duration.ofSeconds(1));
                if (orders.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                try {
                    for (var order : orders) {
                        var invoice = "order " + order.offset() + ": " + order.value();
                        producer.send(new ProducerRecord<>("invoices", order.key(), invoice));
                    }
                    if (failOnce) { // Only for the demonstration: fail after the invoices are in the log.
                        failOnce = false;
                        producer.flush();
                        throw new KafkaException("simulated failure");
                    }
                    producer.sendOffsetsToTransaction(orders.nextOffsets(), consumer.groupMetadata());
                    producer.commitTransaction();
                    invoiced += orders.count();
                } catch (KafkaException error) {
                    // This throws if the producer is fenced, or if a commit timed out and may have happened.
                    // Exiting is always safe: the next run resumes at the committed offsets.
                    producer.abortTransaction();
                    for (var partition : orders.partitions()) {
                        consumer.seek(partition, orders.records(partition).get(0).offset());
                    }
                    System.out.println("aborted: " + error.getMessage());
                }
            }
            System.out.println("committed " + invoiced + " invoices");
        }
    }
}
