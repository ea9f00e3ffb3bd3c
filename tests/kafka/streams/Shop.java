import java.io.File;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.TimeWindows;

/** SERVERS STATE: counts words, joins orders with their payments, and counts the matches of each key by the hour. */
public class Shop {
    public static void main(String[] arguments) {
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> counts = builder.<String, String>stream("lines")
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word)
                .count(Materialized.as("words"))
                .toStream()
                .mapValues(count -> count.toString());
        counts.to("counts");
        // Holds a transaction open until the scenario kills this process.
        counts.foreach((word, count) -> {
            while (word.equals("hang") && new File("hang").exists()) {
                LockSupport.park();
            }
        });

        Duration hour = Duration.ofHours(1);
        KStream<String, String> paid = builder.<String, String>stream("orders").join(
                builder.<String, String>stream("payments"),
                (order, payment) -> order + "+" + payment,
                JoinWindows.ofTimeDifferenceAndGrace(Duration.ofMinutes(5), hour));
        paid.to("paid");
        paid.groupByKey()
                .windowedBy(TimeWindows.ofSizeAndGrace(hour, hour))
                .count(Materialized.as("hourly"))
                .toStream()
                .map((window, count) -> KeyValue.pair(window.key(), count.toString()))
                .to("matches");

        Properties settings = new Properties();
        settings.put("application.id", "shop");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("commit.interval.ms", "200");
        // Each update reaches the changelog, so that there is much to compact.
        settings.put("statestore.cache.max.bytes", "0");
        // The next instance replaces a killed one without waiting for its session to expire.
        settings.put("main.consumer.group.instance.id", "only");
        settings.put("main.consumer.heartbeat.interval.ms", "500");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, before) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }
}
