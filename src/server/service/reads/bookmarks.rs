//! Checks that a reader continues in the history in which it began.
//!
//! A restore or a recovery assigns offsets again. The hash chain says exactly whether the records before a reader's offset are
//! the ones that it has read. If the last of them is trimmed, only the id of the history is left to compare.

use super::read::{DOWNLOAD_WAIT, MOVES_MAX};
use super::Reads;
use crate::service::{Cause, ServiceError, Target};
use balsa_client::Bookmark;
use balsa_common::ids::{ClusterId, Digest, Offset};
use balsa_group::driver::{ReadOutcome, TailPoint};
use tokio::time::timeout;

impl Reads<'_> {
    /// Checks a reader's bookmark against a log that ends at `point`, and fills in the parts that this node knows.
    ///
    /// # Errors
    /// If it belongs to another history, or is past the end offset.
    pub async fn check_bookmark(
        self,
        target: &Target,
        given: Bookmark,
        point: TailPoint,
    ) -> Result<Bookmark, ServiceError> {
        self.checked_bookmark(target, given, point).await.map_err(|cause| self.service.error_at(target, cause))
    }

    pub(super) async fn checked_bookmark(
        self,
        target: &Target,
        given: Bookmark,
        point: TailPoint,
    ) -> Result<Bookmark, Cause> {
        let (offset, tail, history) = (given.offset, point.tail, self.history_of(target));
        let is_other = given.history != 0 && given.history != history && offset > Offset::ZERO;
        if offset > tail && !is_other {
            return Err(Cause::PastTail { what: target.to_string(), wanted: offset, tail });
        }
        let hash = match offset {
            _ if offset > tail => None,
            _ if offset == tail && given.hash == point.chain.short() => Some(given.hash),
            _ if !is_other && self.is_beyond_failing_archive(target, offset).await => None,
            _ => self.hash_before(target, offset).await?,
        };
        let transactions = self.router.partition(target.group()).and_then(|view| view.transactions);
        let continues = match hash {
            _ if is_other && transactions.is_some_and(|it| it.was_interrupted_before(offset)) => false,
            Some(hash) if given.hash != 0 => hash == given.hash,
            _ => !is_other,
        };
        match continues {
            true => Ok(Bookmark { offset, history, hash: hash.unwrap_or(given.hash) }),
            false => Err(Cause::OtherHistory { what: target.to_string(), wanted: offset, tail }),
        }
    }

    /// Tells a restored cluster from the one that it replaces. Zero in a cluster that was never restored.
    #[must_use]
    pub fn restore_mark(self) -> u32 {
        let catalog = self.router.catalog();
        let id = catalog.cluster().filter(|_| catalog.is_restored()).map(|cluster| cluster.id).unwrap_or_default();
        crc32c::crc32c(&id.0) ^ crc32c::crc32c(&ClusterId::default().0)
    }

    /// Differs after a restore, after a recovery of the partition, and in a topic that was created again. Never zero.
    fn history_of(self, target: &Target) -> u64 {
        let cluster = self.router.catalog().cluster().map(|cluster| cluster.id).unwrap_or_default();
        let id = blake3::Hasher::new().update(&cluster.0).update(&target.group().0.to_le_bytes()).finalize();
        Digest(id.into()).short().max(1)
    }

    /// Whether only the record before this offset needs the archive, and that is slow or down. The reader must not wait for it.
    async fn is_beyond_failing_archive(self, target: &Target, offset: Offset) -> bool {
        let (group, last) = (target.group(), Offset(offset.0.saturating_sub(1)));
        self.router.is_remote(group, last)
            && !self.router.is_remote(group, offset)
            && !matches!(Box::pin(timeout(DOWNLOAD_WAIT, self.router.preload(group, last, false))).await, Ok(Ok(())))
    }

    /// The hash at the record before an offset; `None` if that is trimmed, compacted away or damaged.
    async fn hash_before(self, target: &Target, offset: Offset) -> Result<Option<u64>, Cause> {
        let Some(last) = offset.0.checked_sub(1).map(Offset) else { return Ok(None) };
        self.await_archive(target, last, false).await?;
        let _room = self.service.memory().room_to_read(0, target.read_size()).await?;
        for _ in 0..=MOVES_MAX {
            let outcome = self.router.read(target.group(), last, 1).await;
            match outcome.map_err(|source| Cause::Command { what: target.to_string(), source })? {
                ReadOutcome::Batches(batches) => {
                    return Ok(batches.first().filter(|batch| batch.base_offset <= last).map(|batch| batch.hash))
                }
                ReadOutcome::Moved(_) => {}
                ReadOutcome::NotYet
                | ReadOutcome::Gap { .. }
                | ReadOutcome::Trimmed { .. }
                | ReadOutcome::Failed(_) => break,
            }
        }
        Ok(None)
    }
}
