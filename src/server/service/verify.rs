//! Verifies the local replica of a log, range by range, and returns checksums. A client can compare replicas without
//! transferring their data, by requesting the same range from every node.
//!
//! Reads and appends have priority: the node verifies one range at a time across all clients, and pauses after each.
//!
//! [`Verification`] owns the pace of verification, and proposes nothing. It calls these capabilities: `access`.

use super::reads::MOVES_MAX;
use super::{Cause, Service, ServiceError};
use crate::router::Router;
use balsa_access::Operation;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset};
use balsa_common::telemetry::chain;
use balsa_group::quarantine::DivergenceMarker;
use balsa_state::catalog::TopicKind;
use balsa_state::stepped::SteppedSnapshot;
use balsa_state::MachineView;
use balsa_storage::segments::{SegmentsError, SnapshotCheck, ToVerify, Walk, WalkSum};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep_until, timeout, Instant};

/// About how many bytes are verified for one request.
const STRETCH_BYTES_MAX: u64 = 1 << 20;
/// What all requests together may read, on the average.
const BYTES_PER_SECOND: u64 = 64 << 20;

/// How long a replica that has nothing there yet is waited for.
const LAG_MAX: Duration = Duration::from_secs(3);

/// So many verifications of snapshot files may be under way.
const SNAPSHOT_CHECKS_MAX: usize = 64;

/// What of a log shall be verified.
#[derive(Clone, Copy, Debug)]
pub struct VerifyRequest {
    /// The entry before the first one.
    pub after: LogIndex,
    /// The last entry, unless the stretch ends before it.
    pub through: LogIndex,
    /// Tail and chain before the first one, as an earlier answer of this replica told them.
    pub known: Option<(Offset, Digest)>,
}

/// What this node's replica has there.
#[derive(Debug)]
pub struct VerifyAnswer {
    /// The entries that it keeps.
    pub kept: Range<LogIndex>,
    /// The end offset before these entries, and the first offset that is not trimmed, compacted or evicted, as far as this
    /// replica knows. Only the original entries of lower offsets may be missing.
    pub first: Offset,
    pub start: Option<Offset>,
    /// In a compacted log, no piece is stored in an earlier entry than this. It never decreases.
    pub needed_index: Option<LogIndex>,
    /// What the verified ones amount to. There are none where it keeps none, or has none yet.
    pub sum: WalkSum,
    /// Bytes that they take.
    pub bytes: u64,
    /// The data after these entries is unreadable, or differs from what was committed.
    pub damage: Option<VerifyDamage>,
}

/// Why a stretch ends early.
#[derive(Debug)]
pub struct VerifyDamage {
    /// File, position and what is wrong.
    pub error: SegmentsError,
    /// The entry behind which what can be verified next begins, if there is anything.
    pub next_start: Option<LogIndex>,
}

/// The outcome of verifying a range of a snapshot file.
#[derive(Debug, Default)]
pub struct VerifiedRange {
    pub bytes: u64,
    /// The base index and the position of the next range, if there is one.
    pub next: Option<(LogIndex, u64)>,
    pub damage: Option<String>,
}

/// The lock is held during a read.
type VerifyPace = Arc<Mutex<Pace>>;

#[derive(Default)]
struct Pace {
    /// The earliest time for reading the next range.
    next_turn: Option<Instant>,
    /// Where clients were told to continue in snapshot files. Any other position would look like damage.
    continuations: VecDeque<(GroupId, LogIndex, u64)>,
}

/// Verifies local replicas.
#[derive(Clone, Copy)]
pub struct Verification<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a VerificationState,
}

#[derive(Default)]
pub(super) struct VerificationState {
    verify_pace: VerifyPace,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn verification(&self) -> Verification<'_> {
        Verification { service: self, router: self.router(), state: &self.shared.verification }
    }
}

impl Verification<'_> {
    /// Verifies a range of a log on this node's disk.
    ///
    /// # Errors
    /// If there is no local replica, or the node is stopping. Damage is not an error.
    pub async fn verify(self, group: GroupId, request: VerifyRequest) -> Result<VerifyAnswer, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let mut walk = Walk::new(group, request.after, request.through, STRETCH_BYTES_MAX, request.known);
        let ToVerify { mut kept, first, .. } = self.to_verify(group, &walk).await?;
        // Behind the other: what was trimmed meanwhile is no loss.
        let needed = self.router.driver().look(group, |view| {
            view.machine
                .partition()
                .map(|partition| (partition.needed(), partition.local_start(), partition.compaction.is_some()))
        });
        let (start, needed_index) = match needed.flatten() {
            Some((needed, local_start, is_compacted)) => {
                (Some(needed.offset.max(local_start)), is_compacted.then_some(needed.index.min(kept.end)))
            }
            None => (None, None),
        };
        if request.after.next() == kept.end && !walk.is_done() {
            kept = self.once_longer(group, &walk, kept).await?;
        }
        if !(kept.start..kept.end).contains(&request.after.next()) || walk.is_done() {
            return Ok(VerifyAnswer { kept, first, start, needed_index, sum: walk.sum(), bytes: 0, damage: None });
        }
        let mut pace = self.state.verify_pace.lock().await;
        if let Some(at) = pace.next_turn {
            sleep_until(at).await;
        }
        let walked = self.walked(group, &mut walk).await;
        let pause = Duration::from_micros(walk.bytes() * 1_000_000 / BYTES_PER_SECOND);
        pace.next_turn = Some(Instant::now() + pause);
        let (kept, damage) = walked?;
        Ok(VerifyAnswer { kept, first, start, needed_index, sum: walk.sum(), bytes: walk.bytes(), damage })
    }

    /// The Raft group of a partition, of an internal topic, or of the catalog if `topic` is empty.
    pub async fn group_to_verify(self, topic: &str, partition: u32) -> Result<GroupId, ServiceError> {
        match self.service.internal_partition(TopicKind::of(topic)).filter(|it| it.kind() != TopicKind::Records) {
            _ if topic.is_empty() => Ok(GroupId::CATALOG),
            Some(internal) if partition == 0 => Ok(internal.group),
            _ => Ok(self.service.target_in_cluster(Operation::Describe, topic, partition).await?.group()),
        }
    }

    /// The internal topics whose replicas on this node have files to verify: a large state, or records.
    pub fn large_states(self) -> Vec<String> {
        let is_large = |machine: &MachineView| match machine {
            MachineView::Keys(keys) => SteppedSnapshot::is_large(&**keys),
            MachineView::Consumers(consumers) => SteppedSnapshot::is_large(&**consumers),
            MachineView::Partition(_) => true,
            MachineView::Catalog(_) => false,
        };
        let internal = [TopicKind::Keys, TopicKind::Consumers, TopicKind::Schemas]
            .into_iter()
            .filter_map(|it| self.service.internal_partition(it));
        let large =
            internal.filter(|it| self.router.driver().look(it.group, |view| is_large(&view.machine)) == Some(true));
        large.map(|partition| partition.topic_name.to_string()).collect()
    }

    /// Verifies the checksums in a range of a snapshot file. Position zero begins with the replica's current file.
    ///
    /// # Errors
    /// As [`Verification::verify`].
    pub async fn verify_snapshot(
        self,
        group: GroupId,
        (index, position): (LogIndex, u64),
    ) -> Result<VerifiedRange, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let (driver, mut pace) = (self.router.driver(), self.state.verify_pace.lock().await);
        if position > 0 && !pace.continuations.contains(&(group, index, position)) {
            return Err(Cause::Invalid(
                "the verification of a snapshot file cannot continue there; start again".to_owned(),
            )
            .into());
        }
        if let Some(at) = pace.next_turn {
            sleep_until(at).await;
        }
        let failed = |source| Cause::Command { what: "verifying".to_owned(), source };
        let damaged = |reason| VerifiedRange { damage: Some(reason), ..VerifiedRange::default() };
        let base = match driver.oldest_base(group).await.map_err(failed)? {
            Ok(base) if !base.has_state() && (position == 0 || base.index == index) => base,
            // The file has just been replaced, or there is none. Verifying the log reports a damaged header.
            _ => return Ok(VerifiedRange::default()),
        };
        let range = match driver.snapshot_range(group, base.index, position).await.map_err(failed)? {
            Ok(Some(range)) => range,
            Ok(None) => return Ok(VerifiedRange::default()),
            Err(SegmentsError::Removed { file }) => return Ok(damaged(format!("{} is missing", file.display()))),
            Err(error) => return Ok(damaged(chain(&error))),
        };
        let bytes = range.len() as u64;
        pace.next_turn = Some(Instant::now() + Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND));
        let next = (!SnapshotCheck::is_last(&range)).then_some((base.index, position + bytes));
        if let Some((index, position)) = next {
            pace.continuations.push_front((group, index, position));
            pace.continuations.truncate(SNAPSHOT_CHECKS_MAX);
        }
        match (position == 0).then(|| SnapshotCheck::new(&base).feed(range)) {
            Some(Err(what)) => Ok(damaged(what.to_owned())),
            _ => Ok(VerifiedRange { bytes, next, damage: None }),
        }
    }

    /// Why this node's replica of a group is fenced, if its state differs from that of others.
    pub async fn verdict_on(self, group: GroupId) -> Option<DivergenceMarker> {
        let driver = self.router.driver();
        if driver.view(group).is_some() {
            return None;
        }
        let mut differing = driver.status().await.ok()?.differing.into_iter();
        Some(differing.find(|one| one.group == group && one.is_hosted)?.verdict)
    }

    /// What is kept, once that is more than `kept`, or nothing came for a while: most followers lack the newest entries
    /// for a moment.
    async fn once_longer(
        self,
        group: GroupId,
        walk: &Walk,
        kept: Range<LogIndex>,
    ) -> Result<Range<LogIndex>, ServiceError> {
        let until = Instant::now() + LAG_MAX;
        let Some(mut view) = self.router.driver().view(group) else { return Ok(kept) };
        loop {
            view.mark_unchanged();
            let now = self.to_verify(group, walk).await?.kept;
            let changed = timeout(until.saturating_duration_since(Instant::now()), view.changed());
            if now.end > kept.end || !matches!(changed.await, Ok(Ok(()))) {
                return Ok(now);
            }
        }
    }

    pub(super) async fn walked(
        self,
        group: GroupId,
        walk: &mut Walk,
    ) -> Result<(Range<LogIndex>, Option<VerifyDamage>), ServiceError> {
        let mut moves = 0;
        loop {
            let ToVerify { kept, next_start, part, .. } = self.to_verify(group, walk).await?;
            let before = walk.at();
            let verified = match part {
                Some(part) if !walk.is_done() => part.run(walk).await,
                _ => return Ok((kept, None)),
            };
            moves = if walk.at() == before { moves + 1 } else { 0 };
            match verified {
                Ok(()) => {}
                Err(SegmentsError::Removed { .. }) if moves < MOVES_MAX => {} // locate it again
                Err(error) => {
                    let error = match error {
                        SegmentsError::Removed { file } => {
                            let dir = file.parent().unwrap_or(&file).to_owned();
                            let base = next_start.unwrap_or(LogIndex(kept.end.0 - 1));
                            SegmentsError::Missing { dir, from: walk.at().index.next(), base }
                        }
                        error => error,
                    };
                    return Ok((kept, Some(VerifyDamage { error, next_start })));
                }
            }
        }
    }

    async fn to_verify(self, group: GroupId, walk: &Walk) -> Result<ToVerify, ServiceError> {
        let found = self.router.driver().verify(group, walk.at(), STRETCH_BYTES_MAX).await;
        Ok(found.map_err(|source| Cause::Command { what: "verifying".to_owned(), source })?)
    }
}
