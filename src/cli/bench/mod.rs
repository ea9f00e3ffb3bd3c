//! `balsa bench`: load from this process, measured in this process.
//!
//! Without a rate, loops are closed: a fixed number of appends is in flight, the next goes out when one is answered.
//! With `--rate` they are open: each append has its moment, whatever became of those before it, and its latency counts
//! from that moment. Otherwise a server that stands still would look fast by what was never sent. Every latency ends at
//! the acknowledgement.

mod append;
mod failover;
mod idle;
mod measured;
mod read;

use super::exit::Failure;
use super::output::{bytes_text, grouped};
use super::{moment, signals, Common};
use clap::{Args, Subcommand};

/// Measure appends, latency, reads, failover and idling
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
The topic is created if it is not there. Latencies are from handing a record over to its acknowledgement, or, with --rate, from
the moment at which it was due.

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
        flow: append::Flow,
        #[command(flatten)]
        load: append::Load,
    },
    /// Append one at a time, and look at the latency alone
    #[command(after_help = "Example:\n  balsa bench latency --record-bytes 1000")]
    Latency(append::Load),
    /// Read the topic from its start
    #[command(after_help = "Example:\n  balsa bench read --clients 4")]
    Read(read::ReadLoad),
    /// Start a cluster of its own and kill or freeze its leaders
    #[command(after_help = failover::HELP)]
    Failover(failover::FailoverArgs),
    /// What the nodes use while nobody asks them for anything
    #[command(after_help = "Example:\n  balsa bench idle --duration 30s")]
    Idle(idle::IdleArgs),
}

pub(super) async fn run(common: &Common, args: BenchArgs) -> Result<(), Failure> {
    match args.what {
        What::Append { flow, load } => measure(append::run(common, "append", load.with(flow))).await,
        What::Latency(load) => measure(append::run(common, "latency", load)).await,
        What::Read(load) => measure(read::run(common, load)).await,
        What::Idle(args) => measure(idle::run(common, args)).await,
        What::Failover(args) => failover::run(common, args).await, // it stops its nodes when it is interrupted
    }
}

async fn measure<T>(measuring: impl std::future::Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    signals::unless_stopped(measuring)
        .await
        .ok_or_else(|| Failure::failed("interrupted before the measurement was over"))?
}

fn worker_failed(error: tokio::task::JoinError) -> Failure {
    Failure::failed(format!("a worker failed: {error}"))
}
