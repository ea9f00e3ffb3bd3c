import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/** Ordinary and mistaken requests of an administrator, a producer and a group: a line with each one's outcome. */
public class Requests {
  interface Asked {
    Object ask() throws Exception;
  }

  static void say(String what, Asked asked) {
    String outcome;
    try {
      outcome = String.valueOf(asked.ask());
    } catch (Throwable thrown) {
      while (thrown instanceof ExecutionException && thrown.getCause() != null) thrown = thrown.getCause();
      outcome = thrown.getClass().getSimpleName();
    }
    System.out.println(what + ": " + outcome);
  }

  static final TopicPartition FIRST = new TopicPartition("alpha", 0), MISSING = new TopicPartition("missing", 0);

  public static void main(String[] args) throws Exception {
    Map<String, Object> config = new HashMap<>();
    config.put("bootstrap.servers", args[0]);
    config.put("default.api.timeout.ms", 8000);
    config.put("request.timeout.ms", 5000);
    try (Admin admin = Admin.create(config)) {
      topics(admin);
      configuration(admin);
      producer(admin, config);
      group(admin, config);
      say("delete a topic", () -> admin.deleteTopics(List.of("alpha")).all().get());
      say("delete it again", () -> admin.deleteTopics(List.of("alpha")).all().get());
    }
  }

  static Object create(Admin admin, NewTopic topic, boolean validate) throws Exception {
    CreateTopicsResult created = admin.createTopics(List.of(topic), new CreateTopicsOptions().validateOnly(validate));
    created.all().get();
    return created.numPartitions(topic.name()).get() + " partitions";
  }

  static NewTopic topic(String name, int partitions) {
    return new NewTopic(name, Optional.of(partitions), Optional.empty());
  }

  static void topics(Admin admin) {
    say("nodes", () -> admin.describeCluster().nodes().get().size());
    say("create a topic", () -> create(admin, topic("alpha", 3), false));
    say("create it again", () -> create(admin, topic("alpha", 3), false));
    say("only see whether it could be created", () -> create(admin, topic("beta", 2), true));
    say("it is not there then", () -> admin.describeTopics(List.of("beta")).allTopicNames().get());
    say("a name with a blank", () -> create(admin, topic("a b", 1), false));
    say("an empty name", () -> create(admin, topic("", 1), false));
    say("a name of two dots", () -> create(admin, topic("..", 1), false));
    say("a name of 249 characters", () -> create(admin, topic("x".repeat(249), 1), false));
    say("a name of 250 characters", () -> create(admin, topic("x".repeat(250), 1), false));
    say("no partitions", () -> create(admin, topic("gamma", 0), false));
    say("more replicas than nodes", () -> create(admin, new NewTopic("gamma", 1, (short) 9), false));
    say("no replicas", () -> create(admin, new NewTopic("gamma", 1, (short) 0), false));
    say("an unknown setting", () -> create(admin, topic("gamma", 1).configs(Map.of("no.such", "1")), false));
    say("a wrong value", () -> create(admin, topic("gamma", 1).configs(Map.of("retention.ms", "week")), false));
    say("more partitions", () -> admin.createPartitions(Map.of("alpha", NewPartitions.increaseTo(4))).all().get());
    say("as many", () -> admin.createPartitions(Map.of("alpha", NewPartitions.increaseTo(4))).all().get());
    say("fewer", () -> admin.createPartitions(Map.of("alpha", NewPartitions.increaseTo(2))).all().get());
    say("of no topic", () -> admin.createPartitions(Map.of("missing", NewPartitions.increaseTo(2))).all().get());
    say("delete no topic", () -> admin.deleteTopics(List.of("missing")).all().get());
  }

  static ConfigResource alpha() {
    return new ConfigResource(ConfigResource.Type.TOPIC, "alpha");
  }

  static Object alter(Admin admin, String name, String value, AlterConfigOp.OpType how) throws Exception {
    var change = List.of(new AlterConfigOp(new ConfigEntry(name, value), how));
    String before = setting(admin, name);
    admin.incrementalAlterConfigs(Map.of(alpha(), change)).all().get();
    // Kafka's controller answers before its broker has the change.
    long end = System.nanoTime() + 10_000_000_000L;
    while (setting(admin, name).equals(before) && System.nanoTime() < end) Thread.sleep(20);
    return setting(admin, name);
  }

  static String setting(Admin admin, String name) throws Exception {
    ConfigEntry now = admin.describeConfigs(List.of(alpha())).all().get().get(alpha()).get(name);
    return now == null ? "none" : now.value() + " by " + now.source();
  }

  static void configuration(Admin admin) {
    var set = AlterConfigOp.OpType.SET;
    say("retention", () -> alter(admin, "retention.ms", "1000000", set));
    say("retention, not in time", () -> alter(admin, "retention.bytes", "1000000000", set));
    say("the largest batch", () -> alter(admin, "max.message.bytes", "5000", set));
    say("whose time", () -> alter(admin, "message.timestamp.type", "LogAppendTime", set));
    say("as usual", () -> alter(admin, "message.timestamp.type", null, AlterConfigOp.OpType.DELETE));
    say("a time of nobody", () -> alter(admin, "message.timestamp.type", "MyTime", set));
    say("a word for a number", () -> alter(admin, "retention.ms", "a while", set));
    say("less than none", () -> alter(admin, "retention.ms", "-2", set));
    say("no such setting", () -> alter(admin, "no.such", "1", set));
    say("a list of one", () -> alter(admin, "retention.ms", "5", AlterConfigOp.OpType.APPEND));
    say("a capital letter", () -> alter(admin, "preallocate", "True", set));
    say("no policy", () -> alter(admin, "cleanup.policy", "", set));
    say("all settings", () -> {
      var all = new TreeMap<String, String>();
      admin.describeConfigs(List.of(alpha())).all().get().get(alpha()).entries().forEach(it -> all.put(it.name(), it.value()));
      return all.keySet() + " in " + create(admin, topic("all", 1).configs(all), false);
    });
    var missing = new ConfigResource(ConfigResource.Type.TOPIC, "missing");
    say("settings of no topic", () -> admin.describeConfigs(List.of(missing)).all().get());
  }

  static void producer(Admin admin, Map<String, Object> common) {
    Map<String, Object> config = new HashMap<>(common);
    config.put("max.block.ms", 3000);
    config.put("delivery.timeout.ms", 6000);
    config.put("linger.ms", 0);
    config.put("max.request.size", 10_000_000);
    var texts = new StringSerializer();
    try (var producer = new KafkaProducer<>(config, texts, texts)) {
      for (int number = 0; number < 3; number++) {
        String value = "v" + number;
        var record = new ProducerRecord<>("alpha", 0, 1000L + number, "k", value);
        say("produce", () -> producer.send(record).get().offset());
      }
      say("too large", () -> producer.send(new ProducerRecord<>("alpha", 0, "k", "x".repeat(6000))).get());
      say("and on", () -> producer.send(new ProducerRecord<>("alpha", 0, 2000L, "k", "v")).get().offset());
      say("no such partition", () -> producer.send(new ProducerRecord<>("alpha", 99, "k", "v")).get());
    }
    say("ends", () -> admin.listOffsets(Map.of(FIRST, OffsetSpec.latest())).all().get().get(FIRST).offset());
    for (long time : new long[] {0, 1001, 1500, 3000}) {
      say("offset at " + time, () -> {
        var found = admin.listOffsets(Map.of(FIRST, OffsetSpec.forTimestamp(time))).all().get().get(FIRST);
        return found.offset() + " of " + found.timestamp();
      });
    }
    for (var spec : List.of(OffsetSpec.maxTimestamp(), OffsetSpec.earliestLocal(), OffsetSpec.latestTiered(), OffsetSpec.earliestPendingUpload())) {
      say(spec.getClass().getSimpleName(), () -> {
        var found = admin.listOffsets(Map.of(FIRST, spec)).all().get().get(FIRST);
        return found.offset() + " of " + found.timestamp();
      });
    }
    say("delete the first", () -> below(admin, FIRST, 1));
    say("delete more than there is", () -> below(admin, FIRST, 99));
    say("delete none", () -> below(admin, FIRST, 0));
    say("starts", () -> admin.listOffsets(Map.of(FIRST, OffsetSpec.earliest())).all().get().get(FIRST).offset());
  }

  static Object below(Admin admin, TopicPartition where, long offset) throws Exception {
    var deleted = admin.deleteRecords(Map.of(where, RecordsToDelete.beforeOffset(offset)));
    return deleted.lowWatermarks().get(where).get().lowWatermark();
  }

  static KafkaConsumer<String, String> consumer(Map<String, Object> common, String group, String reset) {
    Map<String, Object> config = new HashMap<>(common);
    config.put("group.id", group);
    config.put("auto.offset.reset", reset);
    config.put("enable.auto.commit", false);
    return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
  }

  static Object positions(Admin admin, String group) throws Exception {
    var all = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
    return new TreeMap<>(Map.of("first", String.valueOf(all.get(FIRST)), "count", all.size()));
  }

  static void group(Admin admin, Map<String, Object> common) {
    var one = Map.of(FIRST, new OffsetAndMetadata(2, "as far as here"));
    say("positions of nobody", () -> positions(admin, "nobody"));
    say("a group of nobody", () -> admin.describeConsumerGroups(List.of("nobody")).all().get().get("nobody").groupState());
    say("delete nobody", () -> admin.deleteConsumerGroups(List.of("nobody")).all().get());
    try (var consumer = consumer(common, "readers", "earliest")) {
      consumer.subscribe(List.of("alpha"));
      List<String> read = new ArrayList<>();
      long end = System.nanoTime() + 20_000_000_000L;
      while (read.size() < 3 && System.nanoTime() < end) {
        consumer.poll(Duration.ofMillis(200)).forEach(record -> read.add(record.offset() + "=" + record.value()));
      }
      say("consume", () -> read);
      say("members", () -> admin.describeConsumerGroups(List.of("readers")).all().get().get("readers").members().size());
      say("state", () -> admin.describeConsumerGroups(List.of("readers")).all().get().get("readers").groupState());
      say("commit", () -> {
        consumer.commitSync(one);
        return positions(admin, "readers");
      });
      say("commit for no topic", () -> {
        consumer.commitSync(Map.of(MISSING, new OffsetAndMetadata(1)));
        return "done";
      });
      say("a long text", () -> {
        consumer.commitSync(Map.of(FIRST, new OffsetAndMetadata(1, "x".repeat(5000))));
        return "done";
      });
      say("move the positions of who reads", () -> admin.alterConsumerGroupOffsets("readers", one).all().get());
      say("forget them", () -> admin.deleteConsumerGroupOffsets("readers", Set.of(FIRST)).all().get());
      say("delete the group", () -> admin.deleteConsumerGroups(List.of("readers")).all().get());
    }
    say("state once it left", () -> admin.describeConsumerGroups(List.of("readers")).all().get().get("readers").groupState());
    say("move them now", () -> admin.alterConsumerGroupOffsets("readers", one).all().get());
    say("positions", () -> positions(admin, "readers"));
    say("a group by its positions", () -> admin.alterConsumerGroupOffsets("new", one).all().get());
    say("its state", () -> admin.describeConsumerGroups(List.of("new")).all().get().get("new").groupState());
    say("forget one", () -> admin.deleteConsumerGroupOffsets("new", Set.of(FIRST)).all().get());
    say("delete groups", () -> admin.deleteConsumerGroups(List.of("readers")).all().get());
    say("delete them again", () -> admin.deleteConsumerGroups(List.of("readers")).all().get());
    try (var consumer = consumer(common, "strict", "none")) {
      consumer.assign(List.of(FIRST));
      say("no position and no rule", () -> consumer.poll(Duration.ofSeconds(5)).count());
      consumer.seek(FIRST, 99);
      say("past the end", () -> consumer.poll(Duration.ofSeconds(5)).count());
      consumer.seek(FIRST, 0);
      say("before the start", () -> consumer.poll(Duration.ofSeconds(5)).count());
      say("partitions of no topic", () -> consumer.partitionsFor("missing"));
    }
    say("an empty name of a group", () -> {
      try (var consumer = consumer(common, "", "earliest")) {
        consumer.subscribe(List.of("alpha"));
        return consumer.poll(Duration.ofSeconds(2)).count();
      }
    });
  }
}
