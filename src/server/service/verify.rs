//! Verifies the local replica of a log, range by range, and returns checksums. A client can compare replicas without
//! transferring their data, by requesting the same range from every node.
//!
//! Reads and appends have priority: the node verifies one range at a time across all clients, and pauses after each.

use super::read::MOVES_MAX;
use super::{Cause, Service, ServiceError};
use crate::common::access::Operation;
use crate::common::ids::{Digest, GroupId, LogIndex, Offset};
use crate::group::quarantine::DivergenceMarker;
use crate::storage::segments::{SegmentsError, ToVerify, Walk, WalkSum};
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
    /// The end offset before these entries, and the first offset that is neither trimmed nor compacted, as far as this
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

/// The earliest time for reading the next range. The lock is held during a read.
pub(super) type VerifyPace = Arc<Mutex<Option<Instant>>>;

impl Service {
    /// Verifies a range of a log on this node's disk.
    ///
    /// # Errors
    /// If there is no local replica, or the node is stopping. Damage is not an error.
    pub async fn verify(&self, group: GroupId, request: VerifyRequest) -> Result<VerifyAnswer, ServiceError> {
        self.permit_cluster(Operation::Describe)?;
        let mut walk = Walk::new(group, request.after, request.through, STRETCH_BYTES_MAX, request.known);
        let ToVerify { mut kept, first, .. } = self.to_verify(group, &walk).await?;
        // Behind the other: what was trimmed meanwhile is no loss.
        let needed = self.router.driver().look(group, |view| {
            view.machine.partition().map(|partition| (partition.needed(), partition.compaction.is_some()))
        });
        let (start, needed_index) = match needed.flatten() {
            Some((needed, is_compacted)) => (Some(needed.offset), is_compacted.then_some(needed.index.min(kept.end))),
            None => (None, None),
        };
        if request.after.next() == kept.end && !walk.is_done() {
            kept = self.once_longer(group, &walk, kept).await?;
        }
        if !(kept.start..kept.end).contains(&request.after.next()) || walk.is_done() {
            return Ok(VerifyAnswer { kept, first, start, needed_index, sum: walk.sum(), bytes: 0, damage: None });
        }
        let mut next_turn = self.verify_pace.lock().await;
        if let Some(at) = *next_turn {
            sleep_until(at).await;
        }
        let walked = self.walked(group, &mut walk).await;
        let pause = Duration::from_micros(walk.bytes() * 1_000_000 / BYTES_PER_SECOND);
        *next_turn = Some(Instant::now() + pause);
        let (kept, damage) = walked?;
        Ok(VerifyAnswer { kept, first, start, needed_index, sum: walk.sum(), bytes: walk.bytes(), damage })
    }

    /// Why this node's replica of a group is fenced, if its state differs from that of others.
    pub(crate) async fn verdict_on(&self, group: GroupId) -> Option<DivergenceMarker> {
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
        &self,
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
        &self,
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

    async fn to_verify(&self, group: GroupId, walk: &Walk) -> Result<ToVerify, ServiceError> {
        let found = self.router.driver().verify(group, walk.at(), STRETCH_BYTES_MAX).await;
        Ok(found.map_err(|source| Cause::Command { what: "verifying".to_owned(), source })?)
    }
}
