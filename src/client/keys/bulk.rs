//! Operations on more keys than one request can take, and the quota.

use super::{kv_client, KeyEntry, KeyRange, Keys};
use crate::{ClientError, Outcome, Reason, Repeat};
use balsa_common::wire::etcd::etcdserverpb::RangeRequest;
use balsa_common::wire::{cluster_client::ClusterClient, KeysQuotaRequest};
use bytes::Bytes;
use std::time::Duration;

/// The most keys in a page, or in a part of a deletion.
const PAGE_KEYS_MAX: u32 = 10_000;
/// The first page is small, since the size of the values is unknown. Later pages aim at `PAGE_BYTES`.
const FIRST_PAGE_KEYS: u32 = 1_000;
const PAGE_BYTES: usize = 8 << 20;

/// The quota of the keys, and its use. Each key also counts with the memory that the store needs for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeysQuota {
    /// Puts fail when `live_bytes` reaches this.
    pub quota_bytes: u64,
    /// Including history, which is compacted automatically.
    pub used_bytes: u64,
    /// Current keys and leases.
    pub live_bytes: u64,
    /// How long history is kept; zero: as long as the quota allows. `None` if the server is too old to report it.
    pub retention: Option<Duration>,
}

/// Reads a range of any size at one revision.
#[derive(Debug)]
pub struct KeyPages {
    keys: Keys,
    rest: KeyRange,
    revision: Option<i64>,
    /// How many more keys are wanted.
    left: u32,
    page_keys: u32,
}

impl KeyPages {
    /// The next keys, in order; `None` after the last.
    ///
    /// # Errors
    /// As [`Keys::read`]. The revision may have been compacted since the first page.
    pub async fn next(&mut self) -> Result<Option<Vec<KeyEntry>>, ClientError> {
        while self.left > 0 {
            let limit = self.page_keys.min(self.left);
            let page = match self.keys.read(&self.rest, self.revision, Some(limit)).await {
                Err(error) if error.reason() == Some(Reason::TooLarge) && limit > 1 => {
                    self.page_keys = limit.div_ceil(32);
                    continue;
                }
                page => page?,
            };
            let Some(last) = page.keys.last() else { break };
            let bytes: usize = page.keys.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
            self.page_keys = ((PAGE_BYTES / (bytes / page.keys.len()).max(1)) as u32).clamp(1, PAGE_KEYS_MAX);
            self.left = u64::from(self.left).min(page.count).saturating_sub(page.keys.len() as u64) as u32;
            (self.rest.start, self.revision) = (after(&last.key), self.revision.or(Some(page.revision)));
            return Ok(Some(page.keys));
        }
        Ok(None)
    }
}

impl Keys {
    /// Like [`Keys::read`], in pages.
    #[must_use]
    pub fn pages(&self, range: KeyRange, revision: Option<i64>, limit: Option<u32>) -> KeyPages {
        let left = limit.filter(|limit| *limit > 0).unwrap_or(u32::MAX);
        KeyPages { keys: self.clone(), rest: range, revision, left, page_keys: FIRST_PAGE_KEYS }
    }

    /// Like [`Keys::delete`], but a range that is too large for one revision is deleted in several. That also needs
    /// permission to read it.
    ///
    /// # Errors
    /// As [`Keys::delete`]. After the first part, the outcome of every error is *may have happened*.
    pub async fn delete_in_parts(&self, range: &KeyRange) -> Result<u64, ClientError> {
        match self.delete(range).await {
            Err(error) if error.reason() == Some(Reason::TooLarge) && !range.end.is_empty() => {}
            done => return done,
        }
        let (mut rest, mut deleted) = (range.clone(), 0);
        loop {
            match self.delete_first_part(&mut rest).await {
                Ok((count, true)) => deleted += count,
                Ok((count, false)) => return Ok(deleted + count),
                Err(error) if deleted > 0 => return Err(error.with_outcome(Outcome::MayHaveHappened)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns how many keys it deleted, and whether more remain.
    async fn delete_first_part(&self, rest: &mut KeyRange) -> Result<(u64, bool), ClientError> {
        let (KeyRange { start: key, end: range_end }, limit) = (rest.clone(), PAGE_KEYS_MAX.into());
        let request = RangeRequest { key, range_end, limit, keys_only: true, ..RangeRequest::default() };
        let call = |channel, request| async move { kv_client(channel).range(request).await };
        let page = self.client.ask(None, request, call).await?;
        let Some(last) = page.kvs.last() else { return Ok((0, false)) };
        let start = std::mem::replace(&mut rest.start, after(&last.key));
        Ok((self.delete(&KeyRange::between(start, rest.start.clone())).await?, page.more))
    }

    /// The quota and its use.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn quota(&self) -> Result<KeysQuota, ClientError> {
        self.ask_quota(KeysQuotaRequest::default()).await.map_err(ClientError::of_nothing_sent)
    }

    /// Sets the quota. With `force` it may exceed half of a node's memory.
    ///
    /// # Errors
    /// If the quota is out of bounds or below the current keys, or the caller may not configure the cluster.
    pub async fn set_quota(&self, bytes: u64, force: bool) -> Result<KeysQuota, ClientError> {
        self.ask_quota(KeysQuotaRequest { bytes: Some(bytes), force, retention_ms: None }).await
    }

    /// Sets how long history is kept, like etcd's `--auto-compaction-retention`. Zero keeps it as long as the quota allows.
    ///
    /// # Errors
    /// If the cluster is below feature level 7, or the caller may not configure it.
    pub async fn set_retention(&self, retention: Duration) -> Result<KeysQuota, ClientError> {
        let retention_ms = Some(u64::try_from(retention.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
        let quota = self.ask_quota(KeysQuotaRequest { retention_ms, ..KeysQuotaRequest::default() }).await?;
        if quota.retention.is_none() {
            let message = "the server cannot set the retention of history; upgrade all nodes first".to_owned();
            return Err(ClientError::refusal(Reason::Unimplemented, message, 0, 0));
        }
        Ok(quota)
    }

    async fn ask_quota(&self, request: KeysQuotaRequest) -> Result<KeysQuota, ClientError> {
        let call = |channel, request| async move { ClusterClient::new(channel).keys_quota(request).await };
        // A refusal can take seconds. After a retry, it would no longer prove that nothing has changed.
        let is_change = request.bytes.is_some() || request.retention_ms.is_some();
        let repeat = if is_change { Repeat::Harmful } else { Repeat::Harmless };
        let usage = self.client.call(None, repeat, request, call).await?;
        Ok(KeysQuota {
            quota_bytes: usage.quota_bytes,
            used_bytes: usage.used_bytes,
            live_bytes: usage.live_bytes,
            retention: usage.retention_ms.map(Duration::from_millis),
        })
    }
}

/// The smallest key that is greater.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
