import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Registers an Avro schema, produces a record with it, and decodes the record with the schema from the registry.
 *
 * <p>Confluent's KafkaAvroSerializer is not on Maven Central, so this writes its format directly: a zero byte, the
 * schema's id, and the Avro data.
 */
public class Schemas {
    static final String SERVERS =
            System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420");
    static final URI REGISTRY = URI.create(System.getenv().getOrDefault("SCHEMA_REGISTRY_URL", "http://127.0.0.1:7400"));
    static final Schema SCHEMA = new Schema.Parser().parse("""
            {"type": "record", "name": "Shipment", "fields": [
                {"name": "item", "type": "string"},
                {"name": "quantity", "type": "int"}]}""");
    static final HttpClient HTTP = HttpClient.newHttpClient();
    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] args) throws Exception {
        // Registering a schema again returns the same id. An incompatible change fails.
        var registration = HttpRequest.newBuilder(REGISTRY.resolve("/subjects/shipments-value/versions"))
                .header("Content-Type", "application/vnd.schemaregistry.v1+json")
                .POST(HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", SCHEMA.toString()))));
        int id = send(registration).get("id").asInt();

        Map<String, Object> producerConfig = Map.of("bootstrap.servers", SERVERS);
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new ByteArraySerializer())) {
            var shipment = new GenericRecordBuilder(SCHEMA).set("item", "mugs").set("quantity", 2).build();
            producer.send(new ProducerRecord<>("shipments", encode(id, shipment))).get();
        }

        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", SERVERS,
                "group.id", "warehouse",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of("shipments"));
            for (var record : consumer.poll(Duration.ofMinutes(1))) {
                var shipment = decode(record.value());
                System.out.println("shipped " + shipment.get("quantity") + " " + shipment.get("item"));
            }
            consumer.commitSync();
        }
    }

    static byte[] encode(int id, GenericRecord value) throws IOException {
        var bytes = new ByteArrayOutputStream();
        bytes.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
        new GenericDatumWriter<>(SCHEMA).write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
        return bytes.toByteArray();
    }

    /** Uses the schema that the value was written with. A service would cache the schemas by id. */
    static GenericRecord decode(byte[] value) throws IOException, InterruptedException {
        if (value.length < 5 || value[0] != 0) {
            throw new IOException("the value has no schema id");
        }
        var response = send(HttpRequest.newBuilder(REGISTRY.resolve("/schemas/ids/" + ByteBuffer.wrap(value).getInt(1))));
        var writerSchema = new Schema.Parser().parse(response.get("schema").asText());
        var decoder = DecoderFactory.get().binaryDecoder(value, 5, value.length - 5, null);
        return new GenericDatumReader<GenericRecord>(writerSchema, SCHEMA).read(null, decoder);
    }

    static JsonNode send(HttpRequest.Builder request) throws IOException, InterruptedException {
        var response = HTTP.send(request.timeout(Duration.ofSeconds(30)).build(), HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException("the registry returned " + response.statusCode() + ": " + response.body());
        }
        return JSON.readTree(response.body());
    }
}
