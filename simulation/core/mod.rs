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
//!     ├─ operator    replaces, adds and moves replicas, as the catalog would
//!     ├─ mischief    random and triggered faults
//!     └─ watch, ending    liveness, and the checks after all faults end
//! ```

mod bounds;
mod chance;
mod clients;
mod disk;
mod ending;
pub mod guests;
mod ledger;
mod mischief;
mod operator;
mod options;
mod process;
mod shared;
mod shell;
mod watch;
mod world;

use crate::simulation::faults::{FaultClass, Trigger};
use crate::simulation::panics;
use crate::simulation::rule;
use crate::simulation::run::{Report, Request, Violation, World as WorldName};
use crate::simulation::trace::Trace;
pub use chance::Chance;
use options::Options;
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

/// Runs one seed.
pub fn run(request: &Request) -> Report {
    #[cfg(planted)]
    let _ = balsa::common::probe::take_reached();
    let mut chance = Chance::new(request.seed);
    let options = Options::draw(request, &mut chance);
    let described = options.describe();
    let mut world = World::new(options, chance, Trace::new(request.detail));
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        while world.shared.is_stormy() && world.step() {}
        if world.shared.violation().is_none() {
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
    for (mark, count) in balsa::common::probe::take_reached() {
        world.shared.coverage.add(&format!("branch.{mark}"), count);
    }
    Report {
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
    }
}
