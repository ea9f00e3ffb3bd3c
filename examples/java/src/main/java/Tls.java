import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.io.File;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Logs in over TLS with a Kafka client and an etcd client. Needs {@code balsa up --secure}. */
public class Tls {
    static final String SERVERS =
            System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420");
    static final String ENDPOINTS = System.getenv()
            .getOrDefault("ETCD_ENDPOINTS", "https://127.0.0.1:7400,https://127.0.0.1:7410,https://127.0.0.1:7420");

    public static void main(String[] args) throws Exception {
        var caFile = required("BALSA_TLS_CA");
        var user = required("BALSA_USER");
        var password = required("BALSA_PASSWORD");

        // Consumers and admin clients take the same settings.
        Map<String, Object> config = Map.of(
                "bootstrap.servers", SERVERS,
                "security.protocol", "SASL_SSL",
                "ssl.truststore.type", "PEM",
                "ssl.truststore.location", caFile,
                "sasl.mechanism", "SCRAM-SHA-256",
                "sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required"
                        + " username=" + quoted(user) + " password=" + quoted(password) + ";");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var metadata = producer.send(new ProducerRecord<>("logins", user)).get();
            System.out.println("produced at offset " + metadata.offset());
        }

        try (var etcd = Client.builder()
                .endpoints(ENDPOINTS.split(","))
                .sslContext(ssl -> ssl.trustManager(new File(caFile)))
                .user(bytes(user))
                .password(bytes(password))
                .build()) {
            var response = etcd.getKVClient().put(bytes("/logins/last"), bytes(user)).get(30, SECONDS);
            System.out.println("put at revision " + response.getHeader().getRevision());
        }
    }

    static String required(String variable) {
        return Objects.requireNonNull(System.getenv(variable), "set " + variable);
    }

    static String quoted(String text) {
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
