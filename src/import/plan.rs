//! Compares a source with its copy, and says what to do next.

use crate::batches::{convert, filler, Converted, LastBatch};
use balsa_common::wire::internal::{copy_state::Phase, target_topic::Stage, CopiedBatch, CopyState, TargetTopic};
use balsa_kafka::messages::FetchedPartition;
use balsa_state::catalog::validate_topic_name;
use std::ops::Range;

/// The source cluster of a topic that is being restored or rebuilt.
pub const BACKUP: &str = "a backup";
/// The topic id of a source that has none.
pub const NO_ID: [u8; 16] = [0; 16];
pub const CREATED_AGAIN: &str = "the topic was deleted and created again in the source";
/// It is stored in the partition, and recognized there.
pub const MISSED_DELETES: &str = "the copy has lagged by more than the source's delete.retention.ms, so it may have \
    missed deletions; use `balsa mirror reset`, or --ignore-deletes";

/// What a copy is made from. Each of its partitions stores this.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub cluster: &'a str,
    pub topic_id: [u8; 16],
}

/// What happens to a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Create the copy, or continue it.
    Copy,
    Promoted,
    /// It is not a copy of this source, and is left alone.
    Refuse(String),
    /// It is a copy, and cannot continue.
    Stop(String),
    /// One of the sides cannot tell now.
    Retry(String),
}

/// A partition of the source, as its metadata shows it.
#[derive(Clone, Copy)]
pub struct SourceLog<'a> {
    pub origin: Origin<'a>,
    /// `None` without a leader.
    pub epoch: Option<i32>,
    pub compacts: bool,
    /// The operator accepts that deleted keys remain in the copy.
    pub ignores_deletes: bool,
}

/// What the source has said last.
pub enum Seen<'a> {
    /// Only who leads. A partition starts here, also after any error or change of leader.
    Leader,
    EpochEnd(Option<u64>),
    /// The response to a fetch from [`fetch_offset`].
    Fetched {
        response: &'a FetchedPartition,
        is_verified: bool,
    },
    /// The log's offsets, after a fetch was out of range.
    Bounds(Range<u64>),
}

pub enum Step {
    /// Make the partition a copy of this source, and plan again.
    Begin,
    /// Ask where this leader epoch ends, and plan again.
    AskEpochEnd(i32),
    Fetch,
    /// The last copied record is compacted, so only all keys together show whether the source is still the same log.
    Compare,
    /// The source continues the copy, which is now *verified*.
    Append(Converted),
    Promoted,
    /// Start again with the source's metadata.
    Outdated,
    /// It should pass by itself.
    Retry(String),
    /// It needs an operator.
    Blocked(String),
    /// The source has lost records that were copied. This is final.
    Diverged(String),
}

impl Origin<'_> {
    #[must_use]
    pub fn is_other_topic(&self, state: &CopyState) -> bool {
        let ids = [&self.topic_id[..], &state.source_topic];
        state.phase() != Phase::NotBegun && !ids.contains(&&NO_ID[..]) && ids[0] != ids[1]
    }

    fn check_cluster(&self, state: &CopyState) -> Result<(), String> {
        let is_same = state.source_cluster.is_empty() || state.source_cluster == self.cluster;
        is_same.then_some(()).ok_or_else(|| other_cluster(&state.source_cluster, self.cluster))
    }
}

#[must_use]
pub fn other_cluster(copied: &str, found: &str) -> String {
    format!("the copy is of cluster {copied}, but the source is cluster {found}: it was restored or created again, or --from is wrong")
}

/// Whether [`topic`] needs the state of a partition.
#[must_use]
pub fn is_unfinished(target: &TargetTopic) -> bool {
    matches!(target.stage(), Stage::Copying | Stage::Promoting)
}

/// Plans the topic `name`. The source has `partitions`, or 0 if it lacks the topic. `state` is that of a partition of
/// `target` which has begun, if there is one.
///
/// # Errors
/// If the topic is a copy of another cluster. Then nothing should be copied from this one.
pub fn topic(
    name: &str,
    origin: Origin<'_>,
    partitions: usize,
    target: Option<&TargetTopic>,
    state: &CopyState,
) -> Result<Action, String> {
    let refuse = |why: &str| Ok(Action::Refuse(why.into()));
    let Some(target) = target else {
        return validate_topic_name(name).map_or_else(|why| refuse(&why.to_string()), |()| Ok(Action::Copy));
    };
    match target.stage() {
        Stage::Promoted => return Ok(Action::Promoted),
        // Even an empty one may be in use, as when the sides are mixed up.
        Stage::Local => return refuse("the target has its own topic of this name; delete it, or leave it out"),
        Stage::Copying | Stage::Promoting => {}
    }
    if origin.cluster == BACKUP {
        let is_other = origin.check_cluster(state).is_err() || origin.is_other_topic(state);
        return match is_other || partitions != target.partitions as usize {
            true => refuse("it is an unfinished copy, and this restore did not create it"),
            false => Ok(Action::Copy),
        };
    }
    if state.source_cluster == BACKUP {
        return refuse("it is being restored from a backup");
    }
    origin.check_cluster(state)?;
    Ok(if partitions == 0 {
        Action::Stop("the source no longer has this topic, or hides it from this user".into())
    } else if origin.is_other_topic(state) {
        Action::Stop(CREATED_AGAIN.into())
    } else if partitions < target.partitions as usize {
        Action::Stop("the topic has fewer partitions in the source than before; was it restored?".into())
    } else {
        Action::Copy
    })
}

/// Until the copy is verified, a fetch includes its last record.
#[must_use]
pub fn fetch_offset(state: &CopyState, is_verified: bool) -> u64 {
    state.end.saturating_sub((!is_verified && state.last_timestamp >= 0).into())
}

/// Plans the next step for the partition whose copy has `state`.
#[must_use]
pub fn partition(source: &SourceLog<'_>, state: &CopyState, seen: Seen<'_>) -> Step {
    let truncated =
        |at| Step::Diverged(format!("the source was truncated to offset {at}, but the copy ends at {}", state.end));
    match seen {
        Seen::Leader => open(source, state),
        Seen::EpochEnd(Some(end)) if end < state.end => truncated(end),
        Seen::EpochEnd(_) => Step::Fetch,
        Seen::Fetched { response, is_verified } => take(source, state, response, is_verified),
        Seen::Bounds(log) if log.end < state.end => truncated(log.end),
        Seen::Bounds(log) if log.start < state.end => {
            Step::Retry(format!("offset {} is out of range in the source", state.end))
        }
        Seen::Bounds(log) => {
            let skip = (log.start > state.end).then(|| CopiedBatch { skips: true, ..filler(log.start) });
            Step::Append(Converted::only(skip))
        }
    }
}

fn open(source: &SourceLog<'_>, state: &CopyState) -> Step {
    let has_missed_deletes = state.problem == MISSED_DELETES && !source.ignores_deletes;
    match state.phase() {
        Phase::NotBegun => return Step::Begin,
        Phase::Promoted => return Step::Promoted,
        Phase::Copying if !has_missed_deletes => {}
        Phase::Copying | Phase::Diverged => return Step::Blocked(state.problem.clone()),
    }
    if let Err(why) = source.origin.check_cluster(state) {
        return Step::Blocked(why);
    }
    match source.epoch {
        _ if source.origin.is_other_topic(state) => Step::Blocked(CREATED_AGAIN.into()),
        None => Step::Retry("it has no leader in the source".into()),
        // Stale metadata looks the same, so this is not final.
        Some(epoch) if (0..state.last_epoch).contains(&epoch) => Step::Blocked(format!(
            "the source's leader epoch went back from {} to {epoch}; was it restored?",
            state.last_epoch
        )),
        Some(_) if state.last_epoch >= 0 => Step::AskEpochEnd(state.last_epoch),
        Some(_) => Step::Fetch,
    }
}

fn take(source: &SourceLog<'_>, state: &CopyState, response: &FetchedPartition, is_verified: bool) -> Step {
    let converted = match convert(response, state.end) {
        Ok(converted) => converted,
        Err(why) => return Step::Blocked(why),
    };
    // Only Kafka refuses a fetch with an old epoch.
    if converted.batches.iter().any(|batch| source.epoch.is_some_and(|epoch| (0..batch.epoch).contains(&epoch))) {
        return Step::Outdated;
    }
    if fetch_offset(state, is_verified) == state.end {
        return Step::Append(converted);
    }
    match converted.last_batch(state, source.compacts) {
        None => Step::Fetch,
        Some(LastBatch::Other) => Step::Diverged(format!(
            "the source was truncated or restored: it has another record at offset {} now",
            state.end - 1
        )),
        Some(LastBatch::Compacted) if !source.ignores_deletes => Step::Compare,
        Some(LastBatch::Same | LastBatch::Compacted) => Step::Append(converted),
    }
}

#[cfg(test)]
mod tests;
