//! Tests without sockets or processes: pure code, simulated disks, and rules for the source itself.
#![cfg(not(madsim))]

mod batch;
mod cost;
mod journal_crash;
mod limits;
mod scenarios;
#[path = "../support/seeds.rs"]
mod seeds;
mod segments_crash;
mod tidy;

// The simulator's checker of histories and its sweep, for their own tests. They name each other from the crate's root.
#[allow(dead_code)]
#[path = "../../simulation/coverage.rs"]
mod coverage;
#[allow(dead_code)]
#[path = "../../simulation/deadline.rs"]
mod deadline;
#[allow(dead_code)]
#[path = "../../simulation/faults.rs"]
mod faults;
#[allow(dead_code)]
#[path = "../../simulation/history/mod.rs"]
mod history;
#[allow(dead_code)]
#[path = "../../simulation/memory.rs"]
mod memory;
#[allow(dead_code)]
#[path = "../../simulation/panics.rs"]
mod panics;
#[allow(dead_code)]
#[path = "../../simulation/rule.rs"]
mod rule;
#[allow(dead_code)]
#[path = "../../simulation/run.rs"]
mod run;
#[allow(dead_code)]
#[path = "../../simulation/sweep.rs"]
mod sweep;
#[allow(dead_code)]
#[path = "../../simulation/trace.rs"]
mod trace;
