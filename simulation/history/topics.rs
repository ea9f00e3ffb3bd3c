//! The rule for altered topics: a lookup returns the last change, or one whose outcome is unknown.

use super::check::broken;
use super::{Broken, Outcome, TopicSeen, TopicShape};
use crate::rule;
use std::collections::BTreeMap;

/// What a topic may be like. Its one client does one thing after the other; what it gave up on may still come.
#[derive(Default)]
struct Known {
    acknowledged: Option<TopicShape>,
    open: Vec<TopicShape>,
}

pub(super) fn check(seen: &[TopicSeen]) -> Result<(), Broken> {
    let mut topics: BTreeMap<u128, Known> = BTreeMap::new();
    for one in seen {
        let known = topics.entry(one.topic).or_default();
        match one.change {
            Some(Outcome::Ok(())) => known.acknowledged = Some(one.shape),
            Some(Outcome::Unknown) => known.open.push(one.shape),
            Some(Outcome::Failed) => {}
            None => looked_at(known, one)?,
        }
    }
    Ok(())
}

fn looked_at(known: &Known, seen: &TopicSeen) -> Result<(), Broken> {
    let Some(due) = known.acknowledged else { return Ok(()) };
    let may_be = || known.open.iter().chain([&due]);
    // Partitions are never taken away: a change that came late leaves more of them as they are.
    let partitions =
        seen.shape.partitions >= due.partitions && may_be().any(|shape| shape.partitions == seen.shape.partitions);
    let bytes = may_be().any(|shape| shape.batch_bytes_max == seen.shape.batch_bytes_max);
    if partitions && bytes {
        return Ok(());
    }
    let what = format!(
        "client {} found topic {:08x} with {:?}; it had been made {due:?}, and perhaps {:?}",
        seen.client,
        seen.topic >> 96,
        seen.shape,
        known.open
    );
    broken(rule::TOPIC_ALTERED, what)
}
