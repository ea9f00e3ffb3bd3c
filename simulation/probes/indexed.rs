//! How far each machine has indexed a partition. Only a planted bug uses it, to let `apply` read the index.

use madsim::task::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;

thread_local! {
    static ENDS: RefCell<BTreeMap<(NodeId, u32), u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// The calling machine has indexed all lower offsets.
pub fn set(partition: u32, end: u64) {
    ENDS.with_borrow_mut(|ends| ends.insert((madsim::plugin::node(), partition), end));
}

/// What the calling machine has set last.
#[must_use]
pub fn end(partition: u32) -> u64 {
    ENDS.with_borrow(|ends| ends.get(&(madsim::plugin::node(), partition)).copied().unwrap_or_default())
}
