//! Tells a group that has moved early from one that was only tried in the target: the latter continues in the source.
//!
//! That needs a *baseline*, the digest of its offsets in the source when it first committed in the target. A running mirror sees that
//! moment. `run --once`, which precedes a move, leaves baselines for the time after it.

use crate::decisions::copies::{digest, Items};
use crate::decisions::report::{Finding, Weight, OFFSETS};
use crate::offsets::Reading;
use crate::source::SourceGroup;
use crate::supervisor::Mirror;
use crate::Result;
use balsa_common::wire::internal::mirror_note::Kind;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// In place of a baseline. It stays even if the source deletes the group.
const STALE: &str = "stale";
const UNWATCHED_AFTER: Duration = Duration::from_secs(20);
/// Leaves room for other notes.
const BASELINES_MAX: usize = 5_000;

/// By group and topic.
fn digests(groups: &[&SourceGroup]) -> Items {
    let mut texts = Items::new();
    for group in groups.iter().filter(|group| !group.is_share) {
        for ((topic, number), it) in &group.offsets {
            let text = texts.entry((group.name.clone(), topic.to_string())).or_default();
            // A group gets the offset 0 in an added partition without having read anything.
            if it.offset != 0 {
                *text += &format!("{number}:{} ", it.offset);
            }
        }
    }
    texts.into_iter().map(|(item, text)| (item, digest(&text))).collect()
}

fn finding(name: &str, is_stale: bool) -> Finding {
    let (weight, rest) = match is_stale {
        true => {
            (Weight::Acceptable, "but may have continued in the source; delete it in the target to get the source's")
        }
        false => (Weight::Remark, "and keeps them"),
    };
    weight.finding(OFFSETS, name, format!("group {name:?} has committed offsets in the target, {rest}"))
}

impl Mirror {
    pub(crate) async fn find_own_offsets(&self, groups: &[&SourceGroup], reading: &Reading) -> Result<Vec<Finding>> {
        let (noted, now, mut findings) = (self.notes.load(Kind::Group).await?, digests(groups), Vec::new());
        let has_watched =
            self.compared_groups_at.replace(Some(Instant::now())).is_some_and(|at| at.elapsed() < UNWATCHED_AFTER);
        let own_of = |name: &str| reading.target.get(name).into_iter().flat_map(|group| &group.own);
        let has_own = |(name, topic): &(String, String)| own_of(name).any(|(key, _)| *key.0 == **topic);
        let (topics, mut notes) = (BTreeSet::from_iter(reading.topics.iter().map(|it| &it.name)), noted.clone());
        // `mirror reset` leaves a note without a group's name for the mirror that copies the topic again.
        notes.retain(|(name, topic), _| !name.is_empty() || !topics.contains(topic));
        if notes.len() < noted.len() {
            self.checkpoints.borrow_mut().distrust();
        }
        notes.retain(|item, baseline| {
            let is_examined = topics.contains(&item.1) && self.args.groups.matches(&item.0);
            !is_examined || has_own(item) || now.get(item) == Some(baseline)
        });
        if self.leaves_baselines.get() {
            let unmoved = now.clone().into_iter().filter(|(item, _)| topics.contains(&item.1) && !has_own(item));
            notes.extend(unmoved.take(BASELINES_MAX.saturating_sub(notes.len())));
        }
        for SourceGroup { name, offsets, .. } in groups {
            let mut is_stale = None;
            for (key, own) in own_of(name) {
                let (item, theirs) = ((name.clone(), key.0.to_string()), offsets.get(key).map(|it| it.offset));
                if let Some(now) = now.get(&item) {
                    let has_rested = notes.get(&item).map_or(has_watched, |baseline| baseline == now);
                    notes.insert(item.clone(), if has_rested { now.clone() } else { STALE.into() });
                }
                let has_continued = notes.get(&item).is_some_and(|it| it == STALE) && theirs != Some(own.offset);
                is_stale = is_stale.max(Some(has_continued || theirs > Some(own.offset)));
            }
            findings.extend(is_stale.map(|is_stale| finding(name, is_stale)));
        }
        self.notes.update(Kind::Group, &noted, &notes).await.unwrap_or_else(|failure| self.warn(failure.message()));
        Ok(findings)
    }
}
