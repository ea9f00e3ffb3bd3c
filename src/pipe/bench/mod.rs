//! The loads of `balsa bench`, which are generated and measured in the same process.
//!
//! By default the load is closed-loop: a fixed number of appends is in flight. With `--rate` it is open-loop: each
//! append has a scheduled start, from which its latency is measured. This avoids coordinated omission, which makes a
//! stalled server look fast. Latency always ends at the acknowledgement.

pub mod append;
pub mod idle;
mod measured;
pub mod read;

use super::exit::Failure;
use super::output::{bytes_text, grouped};
use super::{Common, Running};

pub fn append<'a>(common: &'a Common, name: &'a str, load: append::Load) -> Running<'a> {
    Box::pin(append::run(common, name, load))
}

pub fn read(common: &Common, load: read::ReadLoad) -> Running<'_> {
    Box::pin(read::run(common, load))
}

pub fn idle(common: &Common, args: idle::IdleArgs) -> Running<'_> {
    Box::pin(idle::run(common, args))
}

fn worker_failed(error: tokio::task::JoinError) -> Failure {
    Failure::failed(format!("a worker failed: {error}"))
}
