//! Fetches a snapshot file from another node, one range at a time, and loads its state on the way.
//!
//! An interrupted transfer resumes when the leader offers the same snapshot again.

use super::jobs::{Job, JobDone, Owner};
use super::machine::{Loader, StateMachine};
use super::repair::Ask;
use super::snapshot_file::invalid;
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_peers::Piece;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{NewSnapshot, SegmentsError, SnapshotCheck, SnapshotWriter};
use futures::channel::oneshot;
use futures::future::{join, select, Either};
use futures::FutureExt;
use raft::eraftpb::Message;
use std::sync::Arc;

pub(super) struct Transfer<S> {
    index: LogIndex,
    file: NewSnapshot,
    writer: Option<SnapshotWriter>,
    check: SnapshotCheck,
    loader: Box<dyn Loader<S>>,
}

pub(super) enum Outcome<S> {
    /// The file is durable, and this is its state.
    Complete(S),
    /// The sender did not respond, or no longer has the file.
    Interrupted(Box<Transfer<S>>),
}

/// The end of a transfer, with the Raft message that offered the snapshot.
pub(super) struct Transferred<S> {
    pub from: NodeId,
    pub message: Message,
    pub outcome: Result<Outcome<S>, SegmentsError>,
}

/// Returns a guard, and an `ask` whose requests fail as soon as the guard is dropped.
pub(super) fn until_dropped(ask: Ask) -> (oneshot::Sender<()>, Ask) {
    let (guard, dropped) = oneshot::channel();
    let dropped = dropped.shared();
    let ask: Ask = Arc::new(move |node, group, piece| {
        Box::pin(select(dropped.clone(), ask(node, group, piece)).map(|first| match first {
            Either::Left(_) => None,
            Either::Right((range, _)) => range,
        }))
    });
    (guard, ask)
}

impl<S: StateMachine> Transfer<S> {
    pub fn new(base: &Base, file: NewSnapshot, loader: Box<dyn Loader<S>>) -> Box<Transfer<S>> {
        Box::new(Transfer { check: SnapshotCheck::new(base), index: base.index, file, writer: None, loader })
    }

    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Removes the incomplete file, and frees the incomplete state.
    pub fn abandon(self: Box<Self>, owner: Owner) -> Job {
        Box::pin(async move {
            self.file.abandon().await;
            JobDone::Dropped { owner, done: Ok(()) }
        })
    }

    /// Runs the transfer, after `first` has cleaned up an earlier one.
    pub fn job(self: Box<Self>, first: Option<Job>, owner: Owner, ask: Ask, from: NodeId, message: Message) -> Job {
        Box::pin(async move {
            if let Some(first) = first {
                first.await;
            }
            let file = self.file.clone();
            let outcome = self.run(ask, from, owner.group).await;
            if outcome.is_err() {
                file.abandon().await;
            }
            JobDone::Transferred { owner, transferred: Box::new(Transferred { from, message, outcome }) }
        })
    }

    async fn run(mut self: Box<Self>, ask: Ask, from: NodeId, group: GroupId) -> Result<Outcome<S>, SegmentsError> {
        let (index, file) = (self.index(), self.file.clone());
        let fetch = |position| ask(from, group, Piece::Snapshot { index, position });
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => file.begin().await?,
        };
        let mut next = fetch(self.check.position()).await;
        while let Some(range) = next {
            let end = self.check.position() + range.len() as u64;
            let fetching = (!SnapshotCheck::is_last(&range)).then(|| fetch(end));
            let storing = async {
                file.add(&mut writer, vec![range.clone()]).await?;
                let chunks = self.check.feed(range).map_err(|what| invalid(&file.path)(what.into()))?;
                chunks.iter().try_for_each(|chunk| self.loader.feed(chunk)).map_err(invalid(&file.path))
            };
            let (fetched, stored) = join(async { fetching?.await }, storing).await;
            stored?;
            next = fetched;
        }
        if !self.check.is_complete() {
            self.writer = Some(writer);
            return Ok(Outcome::Interrupted(self));
        }
        let machine = self.loader.finish().map_err(invalid(&file.path))?;
        file.finish(writer).await?;
        Ok(Outcome::Complete(machine))
    }
}
