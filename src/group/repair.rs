//! Repairs a damaged segment from its intact frames and from other nodes' copies, and serves the same requests from
//! other nodes. [`segments`](balsa_storage::segments) checks fetched frames against the hash chain.

use super::jobs::{Job, JobDone, Owner};
use super::machine::StateMachine;
use super::membership;
use super::rebuild::{LogEnd, Remains};
use super::replay::Replay;
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_peers::{Asked, Piece};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{
    EntryKind, ExchangeJob, History, HistoryTo, RepairError, RepairJob, Repaired, Scrubbing, SegmentsError, Survey,
};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;

/// Asks a node for a piece of a group's log; `None` if it has none, or can't be asked.
pub type Ask = Arc<dyn Fn(NodeId, GroupId, Piece) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// What became of a damaged segment.
pub enum RepairOutcome {
    /// Nothing is wrong with it.
    Whole,
    /// The segment was rewritten.
    Repaired(Box<Repaired>),
    /// Something of it can't be had now.
    Lacking {
        /// The first range of indexes that nobody has; empty if it is what came before them.
        lost: Range<LogIndex>,
        reason: String,
    },
}

/// Where help may come from.
pub(super) struct Helpers {
    pub owner: Owner,
    /// The nodes of the other replicas.
    pub nodes: Vec<NodeId>,
    pub ask: Ask,
    /// What the segment begins with can be made from the one before it.
    pub before: Option<HistoryTo>,
}

pub(super) fn repair<S: StateMachine>(first: LogIndex, job: RepairJob, helpers: Helpers) -> Job {
    let owner = helpers.owner;
    Box::pin(async move { JobDone::Repaired { owner, first, done: helpers.repaired::<S>(job).await } })
}

pub(super) fn exchange(owner: Owner, first: LogIndex, job: ExchangeJob) -> Job {
    Box::pin(async move { JobDone::Exchanged { owner, first, done: job.run().await } })
}

pub(super) fn scrub(group: GroupId, first: LogIndex, piece: Scrubbing, bytes: usize) -> Job {
    Box::pin(async move { JobDone::Scrubbed { group, first, done: piece.run(bytes).await } })
}

/// Answers a node that lacks these frames, or this range of a snapshot file.
pub(super) fn answer_read(asked: Asked, read: BoxFuture<'static, Result<Bytes, SegmentsError>>) -> Job {
    Box::pin(async move {
        let (group, found) = (asked.group, read.await);
        let unreadable = found.as_ref().err().map(|error| error.file().to_path_buf());
        if let Ok(frames) = found {
            asked.answer(frames);
        }
        JobDone::Answered { group, unreadable }
    })
}

/// Answers a node that has lost a segment's beginning.
pub(super) fn answer_base<S: StateMachine>(asked: Asked, history: HistoryTo) -> Job {
    Box::pin(async move {
        let (group, made) = (asked.group, state_at::<S>(&history).await);
        let unreadable = made.as_ref().err().map(|error| error.file().to_path_buf());
        if let Ok(Some(base)) = made {
            let mut encoded = BytesMut::new();
            base.encode(&mut encoded);
            asked.answer(encoded.freeze());
        }
        JobDone::Answered { group, unreadable }
    })
}

/// Answers a node that looks for the best replica of a lost group.
pub(super) fn answer_end<S: StateMachine>(
    asked: Asked,
    remains: Remains<S>,
    begins: (LogIndex, balsa_common::ids::Offset),
) -> Job {
    Box::pin(async move {
        let group = asked.group;
        if let Ok(end) = remains.end(begins) {
            asked.answer(LogEnd::encode(Some(&end)));
        }
        JobDone::Answered { group, unreadable: None }
    })
}

/// Recomputes a state from an earlier one. `None` if that is impossible.
async fn state_at<S: StateMachine>(to: &HistoryTo) -> Result<Option<Base>, SegmentsError> {
    let mut history = to.begin().await?;
    if !history.base().has_state() {
        return base_without_state(to, history).await.map(Some);
    }
    let Ok(mut replay) = Replay::<S>::begin(history.base()) else { return Ok(None) };
    loop {
        let frames = to.next(&mut history).await?;
        if frames.is_empty() {
            return Ok(Some(replay.end(history.base())));
        }
        if frames.iter().any(|frame| replay.apply(frame).is_err()) {
            return Ok(None);
        }
    }
}

/// A large state stays large, so a later base needs only the configuration.
async fn base_without_state(to: &HistoryTo, mut history: History) -> Result<Base, SegmentsError> {
    let mut conf_state = history.base().conf_state.clone();
    loop {
        let frames = to.next(&mut history).await?;
        if frames.is_empty() {
            return Ok(Base { conf_state, ..history.base().clone() });
        }
        for change in frames.iter().filter(|frame| frame.kind == EntryKind::ConfChange) {
            conf_state = membership::behind_change(&conf_state, &change.data);
        }
    }
}

impl Helpers {
    async fn repaired<S: StateMachine>(self, job: RepairJob) -> Result<RepairOutcome, SegmentsError> {
        let Some(mut survey) = job.survey().await? else { return Ok(RepairOutcome::Whole) };
        let mut outcome = self.as_it_was::<S>(&mut survey).await;
        for node in &self.nodes {
            if !matches!(outcome, Ok(RepairOutcome::Lacking { .. }) | Err(RepairError::Unproven(_))) {
                break;
            }
            let begins = (self.ask)(*node, self.owner.group, Piece::Base { index: survey.base_index() }).await;
            if begins.and_then(Base::decode).is_some_and(|base| survey.begin_later(base)) {
                outcome = self.rewritten(&survey).await;
            }
        }
        if !matches!(outcome, Ok(RepairOutcome::Repaired(_))) {
            survey.give_up().await;
        }
        match outcome {
            Ok(repairing) => Ok(repairing),
            Err(RepairError::Disk(error)) => Err(error),
            Err(error) => Ok(RepairOutcome::Lacking { lost: survey.first_lost(), reason: error.to_string() }),
        }
    }

    /// Rebuilds the whole segment.
    async fn as_it_was<S: StateMachine>(&self, survey: &mut Survey) -> Result<RepairOutcome, RepairError> {
        if let Some(index) = survey.lost_base() {
            if !self.find_base::<S>(survey, index).await {
                let reason = format!("no node can provide a snapshot at entry {index}");
                return Ok(RepairOutcome::Lacking { lost: survey.first_lost(), reason });
            }
        }
        let outcome = self.rewritten(survey).await;
        if matches!(outcome, Err(RepairError::Unproven(_))) && survey.forget_kept() {
            // What is here may be another log's, whatever its checksums say.
            return self.rewritten(survey).await;
        }
        outcome
    }

    /// Finds what the segment begins with: here, or on another node.
    async fn find_base<S: StateMachine>(&self, survey: &mut Survey, index: LogIndex) -> bool {
        if let Some(before) = &self.before {
            if let Ok(Some(base)) = state_at::<S>(before).await {
                if survey.set_base(base) {
                    return true;
                }
            }
        }
        for node in &self.nodes {
            let found = (self.ask)(*node, self.owner.group, Piece::Base { index }).await;
            if found.and_then(Base::decode).is_some_and(|base| survey.set_base(base)) {
                return true;
            }
        }
        false
    }

    /// Asks one node after another first, in case what one of them has is not the log.
    async fn rewritten(&self, survey: &Survey) -> Result<RepairOutcome, RepairError> {
        let mut nodes = self.nodes.clone();
        for _ in 1..nodes.len() {
            match self.attempt(survey, &nodes).await {
                Err(RepairError::Unproven(_)) => nodes.rotate_left(1),
                outcome => return outcome,
            }
        }
        self.attempt(survey, &nodes).await
    }

    async fn attempt(&self, survey: &Survey, nodes: &[NodeId]) -> Result<RepairOutcome, RepairError> {
        let mut rewriting = survey.rewrite().await?;
        while let Some(lost) = rewriting.next_lost().await? {
            let piece = Piece::Frames { from: lost.start, end: lost.end };
            let mut helped = false;
            for node in nodes {
                if let Some(frames) = (self.ask)(*node, self.owner.group, piece).await {
                    helped = rewriting.add(frames).await?;
                }
                if helped {
                    break;
                }
            }
            if !helped {
                return Ok(RepairOutcome::Lacking {
                    lost,
                    reason: "no reachable node has the missing entries".to_owned(),
                });
            }
        }
        Ok(RepairOutcome::Repaired(rewriting.finish().await?))
    }
}
