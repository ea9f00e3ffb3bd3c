//! The Rust library as a program uses it: against real nodes, and against scripted servers.
//!
//! `last-release.py` checks that the programs of the last release's manual still compile.
#![cfg(not(madsim))]

mod batch;
mod client;
mod ids;
mod machine;
mod proto;
mod scripted;
#[cfg(feature = "simulation")]
mod simulation;
#[path = "../support/stand_in/mod.rs"]
mod stand_in;
#[path = "../support/mod.rs"]
mod support;

#[allow(dead_code)] // its `main`
#[path = "../../examples/produce_and_read.rs"]
mod example;

#[cfg(not(feature = "simulation"))]
#[test]
#[ignore = "needs a feature; run: cargo test --features simulation --test library"]
fn simulation() {
    panic!("the feature `simulation` is off");
}
