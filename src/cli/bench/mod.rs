//! `balsa bench`. The loads are generated in `balsa-bench`.

mod failover;
mod idle;
mod loads;

use balsa_bench::append::Flow;
use balsa_terminal::exit::Failure;
use balsa_terminal::{signals, Common};
use clap::{Args, Subcommand};
use loads::{FlowArgs, LoadArgs, ReadLoadArgs};

/// Measure throughput, latency, failover time and idle load
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
The topic is created if it does not exist. Latency is the time from submitting a
record (with --rate, from its scheduled start) to its acknowledgement.

Examples:
  balsa bench append --in-flight 64 --unary
  balsa bench append --batch 100 --in-flight 32 --partitions 8
  balsa bench append --rate 5000 --duration 30s
  balsa bench latency
  balsa bench read
  balsa bench failover --times 10
  balsa bench idle")]
pub(super) struct BenchArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Append as fast as the cluster acknowledges, or at a fixed rate
    #[command(after_help = "\
Examples:
  balsa bench append --in-flight 64 --unary
  balsa bench append --rate 5000 --in-flight 1000")]
    Append {
        #[command(flatten)]
        flow: FlowArgs,
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Measure latency with one append in flight
    #[command(after_help = "Example:\n  balsa bench latency --record-bytes 1000")]
    Latency(LoadArgs),
    /// Read the topic from its start
    #[command(after_help = "Example:\n  balsa bench read --clients 4")]
    Read(ReadLoadArgs),
    /// Measure failover time on a temporary cluster
    #[command(after_help = failover::HELP)]
    Failover(failover::FailoverArgs),
    /// Measure the resource usage of idle nodes
    #[command(after_help = "Example:\n  balsa bench idle --duration 30s")]
    Idle(idle::IdleArgs),
}

pub(super) async fn run(common: &Common, args: BenchArgs) -> Result<(), Failure> {
    match args.what {
        What::Append { flow, load } => measure(balsa_bench::append(common, "append", load.with(flow.into()))).await,
        What::Latency(load) => measure(balsa_bench::append(common, "latency", load.with(Flow::ONE_AT_A_TIME))).await,
        What::Read(load) => measure(balsa_bench::read(common, load.into())).await,
        What::Idle(args) => measure(idle::run(common, args)).await,
        What::Failover(args) => failover::run(common, args).await, // it stops its nodes when it is interrupted
    }
}

async fn measure<T>(measuring: impl std::future::Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    signals::unless_stopped(measuring)
        .await
        .ok_or_else(|| Failure::failed("interrupted before the measurement was over"))?
}
