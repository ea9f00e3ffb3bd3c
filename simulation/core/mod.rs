//! The core world: pure replicas over the real journal and the real segments, on simulated disks, in one event queue.
//!
//! There is no runtime, socket or thread. The world acts as the driver, and performs the replicas' effects in the
//! documented order. Each relevant disk operation blocks at its own gate, so that a crash can interrupt any work. This
//! design runs tens of thousands of seeds an hour and, unlike a real connection, can drop, delay, duplicate and reorder
//! individual messages.
//!
//! ```text
//!   world ── event queue, nodes with clocks ──┬─ process, shell    a node's process: journal, Raft groups, gated jobs
//!     │                                       ├─ disk              gates over the simulated disk
//!     ├─ clients ─ ledger                     └─ shared            time, network, rules, trace
//!     ├─ guests      instead of clients: the copies of a user's state machine
//!     ├─ scenario    instead of clients and mischief: a user's script
//!     ├─ operator    replaces, adds and moves replicas, as the catalog would
//!     ├─ mischief    random and triggered faults, which `shrinking` replays
//!     ├─ damage      corrupts files, within a budget
//!     └─ watch, ending    liveness, and the checks after all faults end
//! ```

mod bounds;
mod chance;
mod clients;
mod damage;
mod disk;
mod ending;
pub mod guests;
mod ledger;
mod mischief;
mod operator;
mod options;
mod process;
pub mod scenario;
mod shared;
mod shell;
mod shrinking;
mod watch;
mod world;

use crate::faults::{FaultClass, Trigger};
use crate::panics;
use crate::rule;
use crate::run::{Report, Request, Violation, World as WorldName};
use crate::trace::Trace;
pub use chance::Chance;
use options::Options;
pub use shrinking::{shrink, FaultPlan, Shrunk};
use std::panic::{catch_unwind, AssertUnwindSafe};
use world::World;

/// The classes of faults that this world knows: all.
pub const FAULTS: &[FaultClass] = FaultClass::ALL.split_last().expect("there are some").1;

/// The events it aims crashes at: all.
pub const TRIGGERS: &[Trigger] = Trigger::ALL.split_at(Trigger::SnapshotFile as usize).0;

/// Seeds that showed something, and what: the first of every sweep.
pub const ONCE_FAILED: &[(u64, &str)] = &[
    (2127, "a flush made a segment anew that a snapshot had dropped"),
    (3956, "the same"),
    (6711, "the same"),
    (2827, "a file of marks went back in time before the last round rotted: nothing proved its end"),
    (4527, "an answer for an entry was under way while the disk that held it was damaged, and was rightly counted"),
    (7513, "a power failure healed what had rotted in a write that was not synced"),
    (11_512, "an answer to a leader of an earlier term spoke of an entry that the next one had replaced"),
    (14_421, "a change of membership for which there was no room passed for pending, in an idle group for ever"),
    (302_197, "a link that flapped in step with the rule's looks passed for cut"),
    (302_339, "a leader that stepped down sent an append that was merged behind a rejection, as a follower does"),
    (415_222, "what came in a pause came late when all was healed in its midst, the end of a sync with it"),
    (500_218, "a last round of one sector was zeroed before it was on record as synced: nothing was left to be cut"),
];

/// How long faults continue in a replay, after the time at which the original broke a rule.
const REPLAY_MARGIN_US: u64 = 3_000_000;

/// What a run takes from its caller instead of its seed.
#[derive(Clone, Default)]
pub struct Variant {
    /// Three or five.
    pub nodes: Option<u32>,
    pub plan: Option<FaultPlan>,
}

/// Runs one seed.
pub fn run(request: &Request) -> Report {
    run_variant(request, &Variant::default()).0
}

/// Also returns the faults that began.
pub fn run_variant(request: &Request, variant: &Variant) -> (Report, FaultPlan) {
    #[cfg(planted)]
    let _ = balsa_common::probe::take_reached();
    let mut chance = Chance::new(request.seed);
    let mut options = Options::draw(request, variant.nodes, &mut chance);
    if let Some(plan) = &variant.plan {
        (options.faults, options.storm_us) = (plan.classes.clone(), Some(plan.storm_us));
    }
    let described = options.describe();
    let mut world = World::new(options, chance, Trace::new(request.detail));
    world.mischief.planned = variant.plan.as_ref().map(|plan| plan.faults.iter().cloned().collect());
    let mut calm_from_us = None;
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        while world.shared.is_stormy() && world.step() {}
        if world.shared.violation().is_none() {
            calm_from_us = Some(world.shared.now);
            world.finish();
        }
    }));
    let violation = match outcome {
        Ok(()) => world.shared.violation().map(|broken| Violation {
            rule: broken.rule,
            what: broken.what.clone(),
            events: world.shared.trace.last_events(&broken.nodes),
        }),
        Err(_) => Some(Violation {
            rule: rule::PANIC,
            what: panics::take().unwrap_or_default(),
            events: world.shared.trace.last_events(&[]),
        }),
    };
    #[cfg(planted)]
    for (mark, count) in balsa_common::probe::take_reached() {
        world.shared.coverage.add(&format!("branch.{mark}"), count);
    }
    let plan = FaultPlan {
        faults: std::mem::take(&mut world.mischief.drawn),
        classes: world.shared.options.faults.clone(),
        storm_us: calm_from_us.unwrap_or(world.shared.now + REPLAY_MARGIN_US),
    };
    let report = Report {
        seed: request.seed,
        world: WorldName::Core,
        options: described,
        trace_hash: world.shared.trace.hash(),
        simulated_ms: world.shared.now / 1_000,
        faults: world.shared.faults,
        operations: world.shared.operations,
        bytes: 0,
        coverage: std::mem::take(&mut world.shared.coverage),
        violation,
        timeline: world.shared.trace.take_timeline(),
    };
    (report, plan)
}
