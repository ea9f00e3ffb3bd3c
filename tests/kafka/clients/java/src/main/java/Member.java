import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.Properties;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import sun.misc.Signal;

/** A group member. `groups/run` describes the modes and the output. */
class Member implements ConsumerRebalanceListener {
    private volatile boolean running = true;

    void run(Properties settings, String group, String pattern, String name, String mode) {
        Signal.handle(new Signal("TERM"), signal -> running = false);
        settings.put("group.id", group);
        settings.put("client.id", name);
        settings.put("auto.offset.reset", "earliest");
        settings.put("auto.commit.interval.ms", "500");
        settings.put("group.protocol", mode.equals("classic") ? "classic" : "consumer");
        if (mode.equals("classic")) {
            settings.put("heartbeat.interval.ms", "500");
        } else if (mode.equals("static")) {
            settings.put("group.instance.id", "java");
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            if (mode.equals("classic")) {
                consumer.subscribe(Pattern.compile(pattern), this);
            } else {
                consumer.subscribe(new SubscriptionPattern(pattern), this);
            }
            System.out.println("started");
            while (running) {
                for (var one : consumer.poll(Duration.ofMillis(200))) {
                    report("record " + one.topic() + " " + one.partition() + " " + one.offset() + " " + one.value());
                }
            }
        }
    }

    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions);
    }

    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", partitions);
    }

    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost", partitions);
    }

    static void report(String event, Collection<TopicPartition> partitions) {
        partitions.forEach(one -> report(event + " " + one.topic() + " " + one.partition()));
    }

    static void report(String line) {
        System.out.println(ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) + " " + line);
    }
}
