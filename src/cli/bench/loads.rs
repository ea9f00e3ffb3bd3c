//! The arguments that describe the loads of `balsa bench`.

use balsa_bench::append::{Flow, Load};
use balsa_bench::read::ReadLoad;
use balsa_terminal::values;
use clap::Args;
use std::time::Duration;

/// How many appends are under way, and when they begin.
#[derive(Clone, Debug, Args)]
pub(super) struct FlowArgs {
    /// Clients, with separate connections
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = values::between::<u32>(1, 1024))]
    clients: u32,
    /// Total appends in flight
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = values::between::<u32>(1, 100_000))]
    in_flight: u32,
    /// Send a fixed number of appends per second
    ///
    /// Appends start on schedule without waiting for earlier ones, up to the --in-flight limit.
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, 10_000_000))]
    rate: Option<u32>,
}

/// What is appended, and for how long.
#[derive(Clone, Debug, Args)]
pub(super) struct LoadArgs {
    /// The topic
    #[arg(long, default_value = "bench", value_name = "TOPIC")]
    topic: String,
    /// Partitions, if the topic is created
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = values::partition_count())]
    partitions: u32,
    /// Record size
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = values::between::<u32>(1, 1_000_000))]
    record_bytes: u32,
    /// Records per append
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = values::between::<u32>(1, 100_000))]
    batch: u32,
    /// Batch records for this long, as producers do
    ///
    /// A number without a unit means milliseconds. By default each append is a separate batch.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["batch", "unary"], value_parser = values::linger_ms(60_000))]
    linger: Option<u64>,
    /// How long to measure
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = values::duration)]
    duration: Duration,
    /// Warm-up time before measuring
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = values::duration)]
    warmup: Duration,
    /// One call per append
    #[arg(long, conflicts_with = "stream")]
    unary: bool,
    /// Use pipelined, idempotent streams (the default)
    #[arg(long)]
    stream: bool,
}

#[derive(Clone, Debug, Args)]
pub(super) struct ReadLoadArgs {
    /// The topic
    #[arg(long, default_value = "bench", value_name = "TOPIC")]
    topic: String,
    /// Clients, each of which reads everything
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = values::between::<u32>(1, 1024))]
    clients: u32,
    /// Stop after this time, if the end is not reached sooner
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = values::duration)]
    duration: Duration,
}

impl From<FlowArgs> for Flow {
    fn from(args: FlowArgs) -> Flow {
        Flow { clients: args.clients, in_flight: args.in_flight, rate: args.rate }
    }
}

impl LoadArgs {
    pub(super) fn with(self, flow: Flow) -> Load {
        Load {
            flow,
            topic: self.topic,
            partitions: self.partitions,
            record_bytes: self.record_bytes,
            batch: self.batch,
            linger: self.linger,
            duration: self.duration,
            warmup: self.warmup,
            unary: self.unary,
        }
    }
}

impl From<ReadLoadArgs> for ReadLoad {
    fn from(args: ReadLoadArgs) -> ReadLoad {
        ReadLoad { topic: args.topic, clients: args.clients, duration: args.duration }
    }
}
