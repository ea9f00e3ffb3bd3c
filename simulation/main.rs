//! The simulator: runs entire clusters, or consensus alone, under every fault. One seed determines each run.
//!
//! ```text
//!   main ─> sweep, campaign ─> run ─┬─> core    pure replicas, real journals and segments, one event queue
//!                                   └─> whole   the production node and client under madsim
//!                                        both:  faults (definitions), trace, coverage, rules (at every step),
//!                                               history (what clients saw)
//! ```
//!
//! `docs/simulation.md` explains how to run it, read its log and replay a seed.

#[cfg(not(all(madsim, planted)))]
compile_error!(
    "the simulator is built by `cargo sim`, which sets --cfg madsim and --cfg planted; RUSTFLAGS hides them"
);

mod campaign;
mod checker;
mod command_line;
mod deadline;
mod explain;
mod history;
mod list;
mod memory;
mod plants;
mod print;
mod seen;
mod sweep;
mod whole;
mod worlds;

use balsa::simulation::{core, coverage, faults, holders, panics, rule, rules, run, trace};
use std::process::ExitCode;

#[global_allocator]
static COUNTING: memory::Counting = memory::Counting;

fn main() -> ExitCode {
    command_line::run()
}
