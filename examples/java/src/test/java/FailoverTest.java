import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Starts a throwaway cluster, and kills a leader between two orders. */
@Timeout(120)
class FailoverTest {
    static final String BALSA = System.getenv().getOrDefault("BALSA_PROGRAM", "balsa");

    Process up;
    String dir;
    Map<String, Object> config;

    @BeforeEach
    void startCluster() throws IOException {
        up = new ProcessBuilder(BALSA, "up", "--temporary").redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var line = up.inputReader(UTF_8).readLine();
        assertNotNull(line, "the cluster did not start");
        var cluster = new ObjectMapper().readTree(line);
        dir = cluster.get("dir").asText();
        config = Map.of("bootstrap.servers", cluster.get("bootstrap_servers").asText());
    }

    @AfterEach
    void stopCluster() throws InterruptedException {
        if (up != null) {
            up.destroy(); // The cluster removes its data.
            up.waitFor();
        }
    }

    @Test
    void ordersSurviveAFailover() throws Exception {
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "tea")).get();
            killLeader("orders");
            producer.send(new ProducerRecord<>("orders", "mugs")).get();
        }
        assertEquals(List.of("tea", "mugs"), readAll("orders"));
    }

    void killLeader(String topic) throws IOException, InterruptedException {
        var command = new ProcessBuilder(BALSA, "fault", "kill", "--leader", topic, "--dir", dir);
        var fault = command.redirectErrorStream(true).start();
        var output = new String(fault.getInputStream().readAllBytes(), UTF_8);
        assertEquals(0, fault.waitFor(), output);
    }

    /** Reads to the end of the topic's only partition, so that duplicates would show. */
    List<String> readAll(String topic) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            consumer.seekToBeginning(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            var values = new ArrayList<String>();
            while (consumer.position(partition) < end) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
            }
            return values;
        }
    }
}
