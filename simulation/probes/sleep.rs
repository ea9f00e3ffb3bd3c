//! Clock offsets of a simulated machine that was suspended. `src/common/clock.rs` adds them to the runtime's clocks.

use madsim::task::NodeId;
use std::cell::Cell;

/// By how much a machine's clocks are ahead of its timers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slept {
    /// The time since its start.
    pub up_ms: u64,
    /// Its wall clock.
    pub wall_ms: u64,
}

thread_local! {
    static SLEEPER: Cell<Option<(NodeId, Slept)>> = const { Cell::new(None) };
}

/// One machine of this thread's run has slept.
pub fn set(machine: NodeId, slept: Slept) {
    SLEEPER.set(Some((machine, slept)));
}

/// What the machine has slept that asks.
#[must_use]
pub fn here() -> Slept {
    let is_here = |machine| madsim::runtime::Handle::try_current().is_ok() && madsim::plugin::node() == machine;
    SLEEPER.get().filter(|(machine, _)| is_here(*machine)).map(|(_, slept)| slept).unwrap_or_default()
}
