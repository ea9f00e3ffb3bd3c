//! The `whole` world: three or five production nodes under madsim, from the gRPC services down to the disk, with real
//! clients and every fault.
//!
//! ```text
//!   run ─> options by seed ─> world: machines, clients, the fault schedule ─> ending: heal, liveness, final reads
//!                               │
//!                               └─ stage: trace, counters, rules at every step, history
//! ```
//!
//! The seed determines everything. Each component has its own random generator, and another determines task order and
//! message delays. The world does not know why a rule holds: it injects faults, and reports its observations to the
//! rules.

mod aims;
mod bank;
mod by_key;
mod clients;
mod compacted;
mod ending;
mod forgery;
mod idle;
mod large_states;
mod log;
mod machine;
mod maintenance;
mod network;
mod new_keys;
mod options;
mod queues;
mod recovery;
mod rights;
mod set_aside;
mod sleeper;
mod stage;
mod standing;
mod status;
mod strikes;
mod trials;
mod under_load;
mod upgrades;
mod world;

use crate::faults::{FaultClass, Trigger};
use crate::history::History;
use crate::panics;
use crate::rule;
use crate::run::{Report, Request, World as Which};
use madsim::runtime::Runtime;
use options::Options;
use stage::Stage;
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::sync::Arc;

/// Classes of faults that this world knows.
pub const FAULTS: &[FaultClass] = strikes::FAULTS;
/// Events that it aims faults at.
pub const TRIGGERS: &[Trigger] = aims::TRIGGERS;

/// Counters of the fields that a request to the public API can have: over a sweep clients must set each.
pub fn fields() -> impl Iterator<Item = &'static str> {
    clients::fields::all()
}

/// Seeds that showed something, and what: the first of every sweep.
pub const ONCE_FAILED: &[(u64, &str)] = &[
    (10, "a request on an ending node spun until its time was over"),
    (11, "the same"),
    (15, "a failed producer delivered what waited before what was under way"),
    (21, "the same"),
    (17, "a replica moved away just after an erasure, and left the erased values in its node's journal"),
    (
        145,
        "a group that slept was woken by a change of its members, and stamped it with the time at which it fell asleep",
    ),
    (210, "a node cut off from a leader waited for that group's base, and refused appends to all that it led itself"),
    (304, "a Fetch spun on a node whose driver had ended; a damaged upload was taken for a second history"),
    (1336, "a new leader stamped by a clock that those who elected it contradicted, since the last tick"),
    (1875, "followers on full disks dropped the answers to their questions from where they can be read"),
    (2087, "a node that was behind when its disk filled up could not tell what became of a deletion"),
    (2372, "the checker took what lay before a trim, in the same batch, for kept: its lines were counted one by one"),
    (2398, "nodes on full disks made room, took an append, and were held to refuse it"),
    (2434, "a clock that was set right was trusted for what it had said at the last tick"),
    (2589, "a node whose journal could not grow on a full disk ended while it was asked"),
    (2813, "a leader on a hung disk, told to stop as well, got another election timeout for its hand-over"),
    (3543, "a node whose journal could not grow on a full disk had ended, and was held to refuse"),
    (3044, "a lost segment had a beginning that the others had trimmed, and was never mended"),
    (4248, "a node that left heard no more of the catalog, and was never forgotten: the cluster's level waited for it"),
    (9122, "healthy segments of keys were taken for damaged: their frames did not tell where the log ends"),
    (320_237, "a cut held up a connection, and the simulated network's server let nobody else in"),
    (401_880, "entries were merged into an append that a rejection had overtaken"),
    (2_701_030_290, "the operator gave up a rebuilt node after an injected failure, though a restart was enough"),
    (2_701_060_151, "a node left at a second request of the operator, who had taken the first refusal for final"),
    (2_701_030_485, "the check of snapshots took a full disk for a damaged one"),
    (2_701_070_066, "two voters granted each other's pre-votes, and split the vote twice in a row"),
    (2_701_070_128, "the check of lookups by time took the time of a retry for that of its record"),
];

/// Runs it once, on this thread, which nothing ran on before.
pub fn run(request: &Request) -> Report {
    run_and_keep(request).0
}

/// The same, with what clients saw of it.
pub fn run_and_keep(request: &Request) -> (Report, History) {
    let options = Arc::new(Options::draw(request, FAULTS));
    let stage = Stage::new(request.detail, &options);
    let mut config = madsim::Config::default();
    config.net.send_latency = *options.latency.start()..*options.latency.end();
    let runtime = Runtime::with_seed_and_config(request.seed, config);
    let (world_options, world_stage, seed) = (options.clone(), stage.clone(), request.seed);
    let ran = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async move { world::run(world_options, world_stage, seed).await })
    }));
    if ran.is_err() {
        let what = panics::take().unwrap_or_else(|| "a panic without a message".to_owned());
        stage.broke(rule::PANIC, what, &[]);
    }
    let mut kept = stage.lock();
    for (mark, count) in balsa::common::probe::take_reached() {
        kept.coverage.add(&format!("branch.{mark}"), count);
    }
    for (field, count) in clients::fields::take() {
        kept.coverage.add(field, count);
    }
    let report = Report {
        seed: request.seed,
        world: Which::Whole,
        options: options.to_string(),
        trace_hash: kept.trace.hash(),
        simulated_ms: ran.unwrap_or_default(),
        faults: kept.faults,
        operations: kept.operations,
        bytes: 0,
        coverage: kept.coverage.clone(),
        violation: kept.violation(),
        timeline: kept.trace.take_timeline(),
    };
    (report, std::mem::take(&mut kept.checked_history))
}
