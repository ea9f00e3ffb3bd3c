import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import sun.misc.Signal;

/** A share consumer. `queues/run` describes the values and the output. */
class Worker {
    private volatile boolean running = true;

    void run(Properties settings, String group, String topic, String name) throws InterruptedException {
        Signal.handle(new Signal("TERM"), signal -> running = false);
        settings.put("group.id", group);
        settings.put("client.id", name);
        settings.put("share.acknowledgement.mode", "explicit");
        settings.put("max.poll.records", "5");
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (running) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                long workMs = 20;
                for (var one : records) {
                    Member.report("record " + one.partition() + " " + one.offset() + " " + one.deliveryCount().get() + " " + one.key());
                    workMs = one.value().equals(name) ? Long.MAX_VALUE : workMs;
                }
                Thread.sleep(workMs);
                Member.report("done");
                records.forEach(one -> consumer.acknowledge(one, switch (one.value()) {
                    case "release" -> AcknowledgeType.RELEASE;
                    case "reject" -> AcknowledgeType.REJECT;
                    default -> AcknowledgeType.ACCEPT;
                }));
                try {
                    consumer.commitSync(Duration.ofSeconds(10)).forEach((one, error) ->
                            error.ifPresentOrElse(System.err::println, () -> Member.report("confirmed " + one.partition())));
                } catch (TimeoutException error) {
                    System.err.println(error);
                }
            }
        }
    }
}
