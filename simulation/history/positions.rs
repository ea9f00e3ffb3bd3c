//! The rule for committed offsets: a lookup returns the last commit, or one whose outcome is unknown.

use super::check::broken;
use super::{Broken, Outcome, PositionSeen};
use crate::rule;
use std::collections::BTreeMap;

/// What a position may be. Its one client does one thing after the other; what it gave up on may still come.
#[derive(Default)]
struct Known {
    acknowledged: Option<u64>,
    open: Vec<Option<u64>>,
}

pub(super) fn check(seen: &[PositionSeen]) -> Result<(), Broken> {
    let mut groups: BTreeMap<u32, Known> = BTreeMap::new();
    for one in seen {
        let known = groups.entry(one.client).or_default();
        match one.change {
            Some(Outcome::Ok(())) => known.acknowledged = one.offset,
            Some(Outcome::Unknown) => known.open.push(one.offset),
            Some(Outcome::Failed) => {}
            None if one.offset == known.acknowledged || known.open.contains(&one.offset) => {}
            None => {
                let (client, found, due, open) = (one.client, one.offset, known.acknowledged, &known.open);
                let what =
                    format!("client {client} found position {found:?}; it had committed {due:?}, and perhaps {open:?}");
                return broken(rule::POSITIONS_KEPT, what);
            }
        }
    }
    Ok(())
}
