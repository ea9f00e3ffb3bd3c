import java.io.File;
import java.util.Map;
import org.apache.flink.api.common.functions.FlatMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaPartitioner;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/** SERVERS NAMING [CHECKPOINT]: two tasks count up from 0 and from a million, into the two partitions of `numbers` in turn. */
public class Numbers {
    public static void main(String[] arguments) throws Exception {
        Configuration settings = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", "500 ms",
                "execution.checkpointing.min-pause", "500 ms",
                "execution.checkpointing.dir", new File("checkpoints").toURI().toString(),
                "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
                // The loss of a node must not fail the job.
                "restart-strategy.type", "none",
                "jobmanager.bind-host", "127.0.0.1",
                "rest.bind-address", "127.0.0.1"));
        if (arguments.length > 2) {
            settings.setString("execution.state-recovery.path", arguments[2]);
        }
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("numbers")
                .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[1]))
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("numbers")
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .setPartitioner(new InTurn())
                        .build())
                .build();
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        job.fromSequence(0, 1_999_999).flatMap(new Throttle()).sinkTo(sink);
        job.execute();
    }

    static class InTurn implements KafkaPartitioner<String> {
        @Override
        public int partition(String number, byte[] key, byte[] value, String topic, int[] partitions) {
            return Integer.parseInt(number) % 2;
        }
    }

    /**
     * Once the file `hang` exists, the task hangs one record after its next checkpoint, and prints both. So it never commits
     * the checkpoint's transaction, and leaves a later one open.
     */
    static class Throttle implements FlatMapFunction<Long, String>, CheckpointedFunction {
        private Long finalCheckpoint;

        @Override
        public void flatMap(Long number, Collector<String> output) throws InterruptedException {
            output.collect(number.toString());
            if (finalCheckpoint != null) {
                System.out.println(finalCheckpoint + " " + number);
                Thread.currentThread().join();
            }
            Thread.sleep(20);
        }

        @Override
        public void snapshotState(FunctionSnapshotContext context) {
            if (new File("hang").exists()) {
                finalCheckpoint = context.getCheckpointId();
            }
        }

        @Override
        public void initializeState(FunctionInitializationContext context) {}
    }
}
