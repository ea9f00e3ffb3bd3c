//! Tests without sockets or processes: pure code, simulated disks, and rules for the source itself.
#![cfg(not(madsim))]

mod batch;
mod cost;
mod journal_crash;
mod reference;
mod scenarios;
#[path = "../support/seeds.rs"]
mod seeds;
mod segments_crash;
mod tidy;

// The simulator's checker of histories and its sweep, for their own tests. They name each other from the crate's root.
use balsa_simulation::{coverage, faults, holders, panics, rule, run, trace};
#[allow(dead_code)]
#[path = "../../simulation/deadline.rs"]
mod deadline;
#[allow(dead_code)]
#[path = "../../simulation/history/mod.rs"]
mod history;
#[allow(dead_code)]
#[path = "../../simulation/memory.rs"]
mod memory;
#[allow(dead_code)]
#[path = "../../simulation/sweep.rs"]
mod sweep;
