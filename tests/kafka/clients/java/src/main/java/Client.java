import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP. */
public class Client {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        if (System.getenv("CLIENT_ID") != null) {
            settings.put("client.id", System.getenv("CLIENT_ID"));
        }
        if (System.getenv("CA") != null) {
            settings.put("security.protocol", "SASL_SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", System.getenv("CA"));
            settings.put("sasl.mechanism", "SCRAM-SHA-512");
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\""
                    + System.getenv("LOGIN") + "\" password=\"" + System.getenv("PASSWORD") + "\";");
        }
        if (System.getenv("TOKEN_URL") != null) {
            String oauth = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin";
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", System.getenv("TOKEN_URL"));
            settings.put("sasl.mechanism", "OAUTHBEARER");
            settings.put("sasl.jaas.config", oauth + "Module required;");
            settings.put("sasl.login.callback.handler.class", oauth + "CallbackHandler");
            settings.put("sasl.oauthbearer.token.endpoint.url", System.getenv("TOKEN_URL"));
            settings.put("sasl.oauthbearer.client.credentials.client.id", System.getenv("LOGIN"));
            settings.put("sasl.oauthbearer.client.credentials.client.secret", System.getenv("PASSWORD"));
        }
        if (arguments[1].equals("produce")) {
            produce(settings, arguments[2], arguments[3].split(","), Integer.parseInt(arguments[4]));
        } else if (arguments[1].equals("transact")) {
            transact(settings, arguments[2]);
        } else if (arguments[1].equals("follow")) {
            follow(settings, arguments[2], arguments[3]);
        } else if (arguments[1].equals("member")) {
            new Member().run(settings, arguments[2], arguments[3], arguments[4], arguments[5]);
        } else if (arguments[1].equals("worker")) {
            new Worker().run(settings, arguments[2], arguments[3], arguments[4]);
        } else {
            consume(settings, arguments[2], arguments[3]);
        }
    }

    static void produce(Properties settings, String topic, String[] codecs, int count) throws Exception {
        int next = 0;
        for (String codec : codecs) {
            settings.put("compression.type", codec);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                for (int end = next + count; next < end; next++) {
                    String number = Integer.toString(next);
                    Thread sender = Thread.currentThread();
                    boolean[] isUnsent = {false};
                    producer.send(new ProducerRecord<>(topic, number, number), (place, error) -> {
                        // While its token is expired, the client refuses some records before it queues them.
                        if (error instanceof SaslAuthenticationException && Thread.currentThread() == sender
                                && System.getenv("TOKEN_URL") != null) {
                            isUnsent[0] = true;
                            return;
                        }
                        if (error != null) {
                            error.printStackTrace();
                            Runtime.getRuntime().halt(1);
                        }
                        System.out.println(number);
                        System.out.flush();
                    });
                    if (isUnsent[0]) {
                        next--;
                    } else if (next % 50 == 0) {
                        Thread.sleep(System.getenv("SLOW") != null ? 500 : 20);
                    }
                }
            }
        }
    }

    /** `transactions/run` describes the commands. */
    static void transact(Properties settings, String name) throws Exception {
        settings.put("transactional.id", name);
        settings.put("group.id", name);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (var commands = new Scanner(System.in); commands.hasNextLine();) {
                String command = commands.nextLine();
                switch (command) {
                    case "commit" -> producer.commitTransaction();
                    case "abort" -> producer.abortTransaction();
                    default -> {
                        producer.beginTransaction();
                        for (int partition = 0; partition < 3; partition++) {
                            producer.send(new ProducerRecord<>(name, partition, null, command)).get();
                        }
                        var offsets = Map.of(new TopicPartition("input", 0), new OffsetAndMetadata(Long.parseLong(command)));
                        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    }
                }
                System.out.println(command);
                System.out.flush();
            }
        }
    }

    /** `racks/run` describes the output. */
    static void follow(Properties settings, String topic, String rack) {
        settings.put("client.rack", rack);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(new TopicPartition(topic, 0), new TopicPartition(topic, 1), new TopicPartition(topic, 2)));
        while (true) {
            for (var one : consumer.poll(Duration.ofMillis(200))) {
                System.out.println(one.partition() + " " + one.offset() + " " + one.value());
            }
        }
    }

    static void consume(Properties settings, String topic, String group) {
        settings.put("group.id", group);
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", System.getenv().getOrDefault("ISOLATION", "read_uncommitted"));
        settings.put("session.timeout.ms", "6000");
        settings.put("heartbeat.interval.ms", "500");
        settings.put("metadata.max.age.ms", "1000");
        if (System.getenv("TOKEN_URL") != null) {
            // If a login fails during an eager rebalance, the client may never fetch its partitions again.
            settings.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            consumer.wakeup();
            try {
                main.join();
            } catch (InterruptedException gone) {
                return;
            }
        }));
        consumer.subscribe(List.of(topic));
        try {
            while (true) {
                try {
                    for (ConsumerRecord<String, String> one : consumer.poll(Duration.ofMillis(200))) {
                        System.out.println(one.value());
                    }
                } catch (SaslAuthenticationException expired) { // until its provider is back
                    System.err.println(expired);
                }
                System.out.flush();
            }
        } catch (WakeupException stopped) {
            consumer.close();
        }
    }
}
