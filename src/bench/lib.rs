//! The loads of `balsa bench`, which are generated and measured in the same process.
//!
//! By default the load is closed-loop: a fixed number of appends is in flight. With `--rate` it is open-loop: each
//! append has a scheduled start, from which its latency is measured. This avoids coordinated omission, which makes a
//! stalled server look fast. Latency always ends at the acknowledgement.
//!
//! The arguments are in `balsa-cli`, which a release build optimises for size. Each load therefore starts through a boxed
//! future, so that its code is compiled here. Comparisons with other systems are in `cluster/compare`.

// Unlike the standard macro, this one does not panic if standard error is closed.
#[macro_use(eprintln)]
extern crate balsa_terminal;

pub mod append;
pub mod measured;
pub mod read;

use balsa_terminal::exit::Failure;
use balsa_terminal::{Common, Running};

pub fn append<'a>(common: &'a Common, name: &'a str, load: append::Load) -> Running<'a> {
    Box::pin(append::run(common, name, load))
}

pub fn read(common: &Common, load: read::ReadLoad) -> Running<'_> {
    Box::pin(read::run(common, load))
}

fn worker_failed(error: tokio::task::JoinError) -> Failure {
    Failure::failed(format!("a worker failed: {error}"))
}
