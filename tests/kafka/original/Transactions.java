import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.function.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.common.requests.*;

/** Valid and invalid requests of transactions, sent to a single node without a client's checks: a line with each outcome. */
public class Transactions {
  static final String TOPIC = "ledger", GROUP = "tellers";
  /** A client retries on these, so they depend on timing. */
  static final Set<Errors> TRANSIENT = Set.of(Errors.COORDINATOR_LOAD_IN_PROGRESS, Errors.COORDINATOR_NOT_AVAILABLE,
      Errors.NOT_COORDINATOR, Errors.CONCURRENT_TRANSACTIONS, Errors.NOT_LEADER_OR_FOLLOWER, Errors.NOT_ENOUGH_REPLICAS);
  static Socket socket;

  public static void main(String[] args) throws Exception {
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
      admin.createTopics(List.of(new NewTopic(TOPIC, 3, (short) 1))).all().get();
      String[] address = args[0].split(":");
      socket = new Socket(address[0], Integer.parseInt(address[1]));
      socket.setSoTimeout(30_000);
      ask(0, new ApiVersionsRequestData());
      for (byte kind = 0; kind < 2; kind++) ask(3, new FindCoordinatorRequestData().setKey("any").setKeyType(kind));
      until(() -> fetch(0, 0), it -> it.startsWith("NONE"));
      epochs();
      records();
      offsets();
      members();
      strangers();
      endedByOthers(admin);
      lists();
    }
  }

  static void epochs() {
    for (int timeout : new int[] {-1, 0, Integer.MAX_VALUE}) say("a timeout of " + timeout, nobody("epochs").init(4, timeout));
    say("an empty id", nobody("").init(4, 1000));
    say("a producer without an epoch", new Producer("epochs", 5, -1).init(4, 1000));
    say("an epoch without a producer", new Producer("epochs", -1, 5).init(4, 1000));
    say("a new id with an old producer", new Producer("forgotten", 987654, 5).init(4, 1000));
    Producer first = start("epochs");
    say("a new id", describe("epochs"));
    say("a bump", first.init(4, 1000));
    say("the same bump again", first.init(4, 1000));
    say("a restart", start("epochs").epoch);
    for (int version = 3; version <= 4; version++) say("a zombie's bump, v" + version, first.init(version, 1000));
    say("another producer's bump", new Producer("epochs", 987654, 2).init(4, 1000));
    say("describe no id", describe("missing") + ", " + describe(""));
  }

  static void records() {
    Producer it = start("records");
    say("end nothing", it.end(4, true) + ", " + it.end(4, false));
    for (int version : new int[] {3, 10, 11}) say("produce before adding, v" + version, it.produce(version, 0, 0));
    say("add a missing topic", it.add(3, "missing", 0));
    say("add missing partitions", it.add(3, TOPIC, -1, 0, 9) + " " + describe(it.id));
    say("add", it.add(3, TOPIC, 0, 1) + " " + it.add(0, TOPIC, 0) + " " + describe(it.id));
    say("produce", it.produce(11, 0, 0));
    say("the same batch again", it.produce(11, 0, 0));
    say("a gap", it.produce(11, 0, 5));
    say("to another partition", it.produce(11, 2, 0));
    say("without the id", new Producer(null, it.producer, it.epoch).produce(11, 0, 1));
    var plain = MemoryRecords.withIdempotentRecords(Compression.NONE, it.producer, (short) it.epoch, 1, record());
    say("a plain batch in between", produce(11, null, 0, plain) + ", " + produce(11, it.id, 0, plain));
    var marker = new EndTransactionMarker(ControlRecordType.COMMIT, 0);
    say("a client's marker", produce(11, it.id, 0, MemoryRecords.withEndTransactionMarker(it.producer, (short) it.epoch, marker)));
    reads("open");
    say("producers", producers(TOPIC, 0) + ", " + producers(TOPIC, 9) + ", " + producers("missing", 0));
    say("commit", it.end(4, true));
    say("committed", completed(it.id));
    say("commit again, then abort", it.end(0, true) + ", " + it.end(4, false));
    say("a late batch", it.produce(11, 0, 1));
    say("a partition without records", fetch(1, 1));
    say("abort", it.add(3, TOPIC, 0) + " " + it.produce(11, 0, 1) + " " + it.end(4, false) + " " + completed(it.id));
    say("abort again, then commit", it.end(4, false) + ", " + it.end(4, true));
    reads("ended");
  }

  static void reads(String when) {
    for (int isolation = 0; isolation < 2; isolation++) {
      String what = when + ", isolation " + isolation;
      say("fetch, " + what, fetch(0, isolation));
      say("latest and by time, " + what, offsetAt(-1, isolation) + " " + offsetAt(0, isolation));
    }
  }

  static void offsets() {
    Producer it = start("offsets");
    for (int version = 0; version <= 4; version++) say("offsets before adding, v" + version, commit(version, it.offset(TOPIC, 1, "")));
    for (boolean commits : new boolean[] {true, false}) {
      say("add a group", it.addGroup(4));
      say("an offset of no topic", commit(4, it.offset("missing", 1, "")));
      say("long metadata", commit(4, it.offset(TOPIC, 1, "x".repeat(5000))));
      say("an offset", commit(4, it.offset(TOPIC, commits ? 7 : 8, "")));
      say("pending", committed(false) + ", " + committed(true));
      say("end " + commits, it.end(4, commits) + " " + completed(it.id) + " " + committed(true));
    }
  }

  static void members() {
    Producer it = start("members");
    it.addGroup(4);
    var join = new JoinGroupRequestData().setGroupId(GROUP).setGroupInstanceId("one").setProtocolType("other")
        .setSessionTimeoutMs(60_000).setRebalanceTimeoutMs(60_000);
    join.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("any"));
    JoinGroupResponseData joined = ask(5, join);
    String member = joined.memberId();
    int generation = joined.generationId();
    Supplier<TxnOffsetCommitRequestData> valid = () -> it.offset(TOPIC, 9, "").setMemberId(member).setGenerationIdOrMemberEpoch(generation);
    ask(3, new SyncGroupRequestData().setGroupId(GROUP).setMemberId(member).setGenerationId(generation));
    say("a member", commit(4, valid.get()));
    say("no member", commit(4, it.offset(TOPIC, 9, "")));
    say("an unknown member", commit(4, valid.get().setMemberId("gone")));
    say("a replaced member", commit(4, valid.get().setMemberId("gone").setGroupInstanceId("one")));
    for (int other : new int[] {-1, 0, 99}) say("generation " + other, commit(4, valid.get().setGenerationIdOrMemberEpoch(other)));
    join.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("another"));
    JoinGroupResponseData again = ask(5, join.setMemberId(member));
    say("between join and sync of generation " + again.generationId(), commit(4, valid.get()) + ", "
        + commit(4, valid.get().setGenerationIdOrMemberEpoch(again.generationId())));
  }

  static void strangers() {
    Producer zombie = start("strangers"), holder = start("strangers");
    holder.add(3, TOPIC, 1);
    holder.addGroup(4);
    holder.produce(11, 1, 0);
    everything("an old epoch", zombie);
    everything("a future epoch", new Producer(holder.id, holder.producer, 9));
    everything("another producer", new Producer(holder.id, 987654, holder.epoch));
    everything("an unknown id", new Producer("missing", 987655, 0));
    Producer nameless = new Producer("", 987656, 0);
    say("an empty id", nameless.add(3, TOPIC, 1) + " " + nameless.addGroup(4) + " " + nameless.end(4, true));
  }

  static void everything(String who, Producer it) {
    for (int version = 0; version <= 4; version++) {
      say(who + ", v" + version, List.of(it.add(Math.min(version, 3), TOPIC, 1), it.addGroup(version),
          commit(version, it.offset(TOPIC, 1, "")), it.end(version, true), it.end(version, false)));
    }
    say(who + " produces", it.produce(10, 1, 0) + ", " + it.produce(11, 1, 0));
  }

  /** Left out: a producer that bumps its epoch in an open transaction. Kafka fences it, and Balsa gives it the epoch. */
  static void endedByOthers(Admin admin) throws Exception {
    Producer replaced = start("replaced"), terminated = start("terminated"), idle = start("idle");
    for (Producer it : List.of(replaced, terminated)) it.add(3, TOPIC, 1);
    start(replaced.id);
    say("a restart in a transaction", describe(replaced.id));
    everything("the replaced producer", replaced);
    start(idle.id);
    everything("a replaced idle producer", idle);
    admin.forceTerminateTransaction(terminated.id).result().get();
    say("terminated", terminated.end(4, true));
    Producer slow = start("slow", 100);
    slow.add(3, TOPIC, 1);
    say("timed out", completed(slow.id));
    everything("after a timeout", slow);
    say("a bump after a timeout", slow.init(4, 1000));
  }

  static void lists() {
    say("list", list(new ListTransactionsRequestData()));
    say("by state", list(new ListTransactionsRequestData().setStateFilters(List.of("Dead", "Ongoing", "empty"))));
    say("by no known state", list(new ListTransactionsRequestData().setStateFilters(List.of("Other"))));
    say("by producer", list(new ListTransactionsRequestData().setProducerIdFilters(List.of(start("listed").producer))));
    for (long age : new long[] {0, 600_000}) {
      say("older than " + age, list(new ListTransactionsRequestData().setStateFilters(List.of("Ongoing")).setDurationFilter(age)));
    }
  }

  record Producer(String id, long producer, int epoch) {
    InitProducerIdResponseData assign(int version, int timeout) {
      return ask(version, new InitProducerIdRequestData().setTransactionalId(id).setTransactionTimeoutMs(timeout)
          .setProducerId(producer).setProducerEpoch((short) epoch));
    }

    String init(int version, int timeout) {
      var assigned = assign(version, timeout);
      return name(assigned.errorCode()) + " epoch " + assigned.producerEpoch();
    }

    String add(int version, String topic, Integer... partitions) {
      var request = new AddPartitionsToTxnRequestData().setV3AndBelowTransactionalId(id).setV3AndBelowProducerId(producer)
          .setV3AndBelowProducerEpoch((short) epoch);
      request.v3AndBelowTopics().add(new AddPartitionsToTxnRequestData.AddPartitionsToTxnTopic().setName(topic).setPartitions(List.of(partitions)));
      AddPartitionsToTxnResponseData response = ask(version, request);
      var results = response.resultsByTopicV3AndBelow().find(topic).resultsByPartition();
      return Arrays.stream(partitions).map(it -> name(results.find(it).partitionErrorCode())).toList().toString();
    }

    String addGroup(int version) {
      AddOffsetsToTxnResponseData response = ask(version, new AddOffsetsToTxnRequestData().setTransactionalId(id)
          .setProducerId(producer).setProducerEpoch((short) epoch).setGroupId(GROUP));
      return name(response.errorCode());
    }

    TxnOffsetCommitRequestData offset(String topic, long offset, String metadata) {
      var partition = new TxnOffsetCommitRequestData.TxnOffsetCommitRequestPartition().setCommittedOffset(offset).setCommittedMetadata(metadata);
      return new TxnOffsetCommitRequestData().setTransactionalId(id).setProducerId(producer).setProducerEpoch((short) epoch).setGroupId(GROUP)
          .setTopics(List.of(new TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic().setName(topic).setPartitions(List.of(partition))));
    }

    String produce(int version, int partition, int sequence) {
      var batch = MemoryRecords.withTransactionalRecords(Compression.gzip().build(), producer, (short) epoch, sequence, record());
      return Transactions.produce(version, id, partition, batch);
    }

    String end(int version, boolean commits) {
      EndTxnResponseData response = ask(version, new EndTxnRequestData().setTransactionalId(id).setProducerId(producer)
          .setProducerEpoch((short) epoch).setCommitted(commits));
      return name(response.errorCode());
    }
  }

  static Producer nobody(String id) {
    return new Producer(id, -1, -1);
  }

  static Producer start(String id) {
    return start(id, 600_000);
  }

  static Producer start(String id, int timeout) {
    var assigned = nobody(id).assign(4, timeout);
    return new Producer(id, assigned.producerId(), assigned.producerEpoch());
  }

  static SimpleRecord record() {
    return new SimpleRecord(System.currentTimeMillis(), "value".getBytes());
  }

  static String produce(int version, String id, int partition, MemoryRecords batch) {
    var request = new ProduceRequestData().setTransactionalId(id).setAcks((short) -1).setTimeoutMs(10_000);
    request.topicData().add(new ProduceRequestData.TopicProduceData().setName(TOPIC)
        .setPartitionData(List.of(new ProduceRequestData.PartitionProduceData().setIndex(partition).setRecords(batch))));
    ProduceResponseData response = ask(version, request);
    var it = response.responses().iterator().next().partitionResponses().get(0);
    return name(it.errorCode()) + " at " + it.baseOffset();
  }

  static String commit(int version, TxnOffsetCommitRequestData request) {
    TxnOffsetCommitResponseData response = ask(version, request);
    return name(response.topics().get(0).partitions().get(0).errorCode());
  }

  static String committed(boolean stable) {
    var topic = new OffsetFetchRequestData.OffsetFetchRequestTopic().setName(TOPIC).setPartitionIndexes(List.of(0, 1));
    OffsetFetchResponseData response = ask(7, new OffsetFetchRequestData().setGroupId(GROUP).setRequireStable(stable).setTopics(List.of(topic)));
    return response.topics().get(0).partitions().stream().map(it -> name(it.errorCode()) + " " + it.committedOffset()).toList().toString();
  }

  static String fetch(int partition, int isolation) {
    var topic = new FetchRequestData.FetchTopic().setTopic(TOPIC)
        .setPartitions(List.of(new FetchRequestData.FetchPartition().setPartition(partition).setPartitionMaxBytes(1 << 20)));
    FetchResponseData response = ask(12, new FetchRequestData().setIsolationLevel((byte) isolation).setTopics(List.of(topic)));
    var it = response.responses().get(0).partitions().get(0);
    var batches = new ArrayList<String>();
    for (RecordBatch batch : FetchResponse.recordsOrFail(it).batches()) {
      batch.ensureValid();
      batches.add(batch.baseOffset() + " " + (batch.isControlBatch() ? ControlRecordType.parse(batch.iterator().next().key()) : "data"));
    }
    var aborts = it.abortedTransactions() == null ? null : it.abortedTransactions().stream().map(abort -> abort.firstOffset()).toList();
    return name(it.errorCode()) + " stable " + it.lastStableOffset() + " of " + it.highWatermark() + " " + batches + " aborts " + aborts;
  }

  static long offsetAt(long time, int isolation) {
    var topic = new ListOffsetsRequestData.ListOffsetsTopic().setName(TOPIC)
        .setPartitions(List.of(new ListOffsetsRequestData.ListOffsetsPartition().setTimestamp(time)));
    ListOffsetsResponseData response = ask(7, new ListOffsetsRequestData().setReplicaId(-1).setIsolationLevel((byte) isolation).setTopics(List.of(topic)));
    return response.topics().get(0).partitions().get(0).offset();
  }

  static String producers(String topic, int partition) {
    var request = new DescribeProducersRequestData();
    request.topics().add(new DescribeProducersRequestData.TopicRequest().setName(topic).setPartitionIndexes(List.of(partition)));
    DescribeProducersResponseData response = ask(0, request);
    var it = response.topics().get(0).partitions().get(0);
    return name(it.errorCode()) + " " + it.activeProducers().stream().map(one -> one.producerEpoch() + " from " + one.currentTxnStartOffset()).toList();
  }

  static String describe(String id) {
    DescribeTransactionsResponseData response = ask(0, new DescribeTransactionsRequestData().setTransactionalIds(List.of(id)));
    var it = response.transactionStates().get(0);
    if (it.errorCode() != 0) return name(it.errorCode());
    return it.transactionState() + " epoch " + it.producerEpoch() + " timeout " + it.transactionTimeoutMs() + " started "
        + Long.signum(it.transactionStartTimeMs()) + " " + it.topics().stream().map(topic -> topic.topic() + new TreeSet<>(topic.partitions())).toList();
  }

  static String completed(String id) {
    return until(() -> describe(id), it -> it.startsWith("Complete"));
  }

  static String list(ListTransactionsRequestData request) {
    ListTransactionsResponseData response = ask(1, request);
    return response.transactionStates().stream().map(it -> it.transactionalId() + " " + it.transactionState()).sorted().toList()
        + " unknown " + response.unknownStateFilters();
  }

  static String name(short code) {
    return Errors.forCode(code).name();
  }

  static void say(String what, Object outcome) {
    System.out.println(what + ": " + outcome);
  }

  static <T> T until(Supplier<T> attempt, Predicate<T> isFinal) {
    for (long end = System.nanoTime() + 30_000_000_000L; ; java.util.concurrent.locks.LockSupport.parkNanos(20_000_000)) {
      T outcome = attempt.get();
      if (isFinal.test(outcome)) return outcome;
      if (System.nanoTime() > end) throw new AssertionError("still " + outcome);
    }
  }

  @SuppressWarnings("unchecked")
  static <T> T ask(int version, ApiMessage request) {
    return (T) until(() -> exchange((short) version, request), it -> Collections.disjoint(it.errorCounts().keySet(), TRANSIENT)).data();
  }

  static AbstractResponse exchange(short version, ApiMessage request) {
    var header = new RequestHeader(ApiKeys.forId(request.apiKey()), version, "raw", 1);
    ByteBuffer bytes = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
    try {
      socket.getOutputStream().write(ByteBuffer.allocate(4 + bytes.remaining()).putInt(bytes.remaining()).put(bytes).array());
      var in = new DataInputStream(socket.getInputStream());
      return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
