//! The rules for a consumer group's committed offsets: a partition's new owner resumes from the previous owner's last
//! commit, and the previous owner can no longer commit.

use super::check::broken;
use super::placed::seconds;
use super::{Broken, Outcome, SharedPosition};
use crate::rule;
use std::collections::BTreeMap;

pub(super) fn check(seen: &[SharedPosition]) -> Result<(), Broken> {
    let mut partitions: BTreeMap<_, Vec<&SharedPosition>> = BTreeMap::new();
    seen.iter().for_each(|one| partitions.entry(one.partition).or_default().push(one));
    for seen in partitions.values() {
        let (looks, commits): (Vec<&SharedPosition>, _) = seen.iter().partition(|one| one.change.is_none());
        for look in &looks {
            check_one(look, &looks, &commits)?;
        }
    }
    Ok(())
}

fn check_one(look: &SharedPosition, looks: &[&SharedPosition], commits: &[&SharedPosition]) -> Result<(), Broken> {
    let SharedPosition { partition, generation, offset, .. } = look;
    let acknowledged = || commits.iter().filter(|commit| commit.change == Some(Outcome::Ok(())));
    let comes_late =
        |commit: &&&SharedPosition| commit.generation < look.generation && commit.invoked_us > look.returned_us;
    if let Some(late) = acknowledged().find(comes_late) {
        let what = format!(
            "{partition}: a member of generation {} committed {:?} at {}; one of generation {generation} had gone on from \
             {offset:?} at {}",
            late.generation,
            late.offset,
            seconds(late.invoked_us),
            seconds(look.returned_us)
        );
        return broken(rule::GENERATION_ENDS, what);
    }
    // What came before this is overwritten.
    let before = acknowledged().filter(|commit| commit.returned_us < look.invoked_us);
    let newest = before.max_by_key(|commit| commit.invoked_us);
    // What was given up on may take effect until the next generation begins.
    let ended_us = |commit: &SharedPosition| match commit.change {
        Some(Outcome::Unknown) => {
            let later = looks.iter().filter(|look| look.generation > commit.generation);
            later.map(|look| look.returned_us).min().unwrap_or(u64::MAX)
        }
        _ => commit.returned_us,
    };
    let may_be = |commit: &&SharedPosition| {
        commit.offset == *offset
            && commit.invoked_us < look.returned_us
            && newest.is_none_or(|newest| ended_us(commit) >= newest.invoked_us)
    };
    if !commits.iter().any(may_be) && (offset.is_some() || newest.is_some()) {
        let due = newest.and_then(|newest| newest.offset);
        let what = format!(
            "{partition}: a member of generation {generation} found position {offset:?} at {}; {due:?} had been committed",
            seconds(look.returned_us)
        );
        return broken(rule::POSITIONS_KEPT, what);
    }
    Ok(())
}
