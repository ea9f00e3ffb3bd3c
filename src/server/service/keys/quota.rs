//! The quota of the keys and the retention of their history: the defaults, and an operator's changes.
//!
//! The leader proposes the default once the cluster supports quotas. A node that is asked to write much before then
//! proposes it too. That is safe, because a default never replaces a quota.

use super::{KeyStore, LocalKeys, ELECTION_TIMEOUT, KEYS};
use crate::coordinator::leader_task::{self, LeaderTask, Next, Tick};
use crate::coordinator::TICK;
use crate::router::CommitMark;
use crate::service::monitoring::NODE_TIMEOUT;
use crate::service::{Cause, KeysSize, Service, ServiceError};
use balsa_access::Operation;
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::limits::{KEYS_BYTES_MAX, KEYS_QUOTA_BYTES_DEFAULT, KEYS_QUOTA_BYTES_MAX, KEYS_QUOTA_BYTES_MIN};
use balsa_common::memory_limit;
use balsa_state::catalog::TopicKind;
use balsa_state::keys::{KeysCommand, LEVEL_OF_RETENTION, RETENTION_MS_DEFAULT};
use futures::future::join_all;
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// What a node writes before it waits for the quota. All replicas together stay below the limit without a quota.
const EARLY_BYTES_MAX: u64 = KEYS_BYTES_MAX as u64 / 8;

/// This node's writes to keys that have no quota yet.
#[derive(Default)]
pub(in crate::service) struct EarlyWrites {
    bytes: AtomicU64,
    /// One writer proposes the default, and the others wait for it.
    proposing: tokio::sync::Mutex<()>,
}

struct DefaultQuota(Service);

impl LeaderTask for DefaultQuota {
    const FIRST: Next = Next::After(TICK);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let led = tick.catalog.internal_group(TopicKind::Keys).and_then(|group| tick.leadership(group));
        if let Some(leadership) = led.filter(|_| self.0.keys().lacks_keys_quota()) {
            let _ = self.0.keys().propose_default_quota(leadership.group).await;
            // the next tick retries
        }
        let lacks_retention = self.0.keys().applied_keys().is_some_and(|keys| keys.retention_ms().is_none());
        if let Some(leadership) = led.filter(|_| lacks_retention && tick.catalog.supports(LEVEL_OF_RETENTION)) {
            let change = KeysCommand::SetRetention { ms: RETENTION_MS_DEFAULT, is_default: true }.change();
            let _ = self.0.replicate(KEYS, leadership.group, change).await;
        }
        Next::OnChange { earliest: TICK, latest: Duration::from_secs(1) }
    }
}

impl KeyStore<'_> {
    /// Gives keys that this node leads their default quota and retention. Runs until the node stops.
    #[must_use]
    pub fn set_default_keys_quota(self) -> BoxFuture<'static, ()> {
        Box::pin(leader_task::run(self.router.clone(), DefaultQuota(self.service.clone())))
    }

    fn lacks_keys_quota(self) -> bool {
        self.applied_keys().is_some_and(|keys| keys.quota().is_none())
    }

    async fn propose_default_quota(self, group: GroupId) -> Result<CommitMark, Cause> {
        let bytes = default_for(self.smallest_memory().await.map(|(bytes, _)| bytes));
        let change = KeysCommand::SetQuota { bytes, is_default: true }.change();
        Ok(self.service.replicate(KEYS, group, change).await?.mark)
    }

    /// Among the nodes that respond. All of them count, because replicas move.
    async fn smallest_memory(self) -> Option<(u64, NodeId)> {
        let asked = self.service.up().into_iter().map(|node| self.memory_of(node));
        join_all(asked).await.into_iter().flatten().min()
    }

    async fn memory_of(self, node: NodeId) -> Option<(u64, NodeId)> {
        if node == self.service.node() {
            return Some((memory_limit::of_this_process()?, node));
        }
        let hop = self.service.of_node().hop(node);
        let pong = timeout(NODE_TIMEOUT, hop.ping()).await.ok()??;
        Some((pong.memory_bytes?, node))
    }
}

impl LocalKeys {
    /// The quota and its use, including all acknowledged changes.
    ///
    /// # Errors
    /// If no majority responds.
    pub async fn size(&self) -> Result<KeysSize, ServiceError> {
        if self.newest().await?.quota().is_none() {
            self.ensure_quota().await?;
        }
        Ok(KeysSize::of(&self.local()))
    }

    /// Sets the quota. It must hold the current keys and, unless it `is_forced`, fit the memory of the nodes.
    ///
    /// # Errors
    /// If the caller may not, the quota is refused, or some nodes don't support quotas; `Unknown` if it may have happened.
    pub async fn set_quota(&self, bytes: u64, is_forced: bool) -> Result<KeysSize, ServiceError> {
        self.service.access().permit_administration(Operation::AlterConfigs)?;
        let size = KeysSize::of(&*self.newest().await?);
        check(bytes, is_forced, &size, self.service.keys().smallest_memory().await).map_err(Cause::Invalid)?;
        let change = self.change(KeysCommand::SetQuota { bytes, is_default: false }.change());
        self.service.access().audited(format!("set the quota of the keys to {bytes} bytes"), change).await?;
        Ok(KeysSize::of(&self.local()))
    }

    /// How long history is kept, as this node knows it; zero: as long as the quota allows.
    #[must_use]
    pub fn retention_ms(&self) -> u64 {
        self.local().retention_ms().unwrap_or(RETENTION_MS_DEFAULT)
    }

    /// Sets how long history is kept.
    ///
    /// # Errors
    /// If the caller may not, or some nodes don't support that; `Unknown` if it may have happened.
    pub async fn set_retention(&self, ms: u64) -> Result<KeysSize, ServiceError> {
        self.service.access().permit_administration(Operation::AlterConfigs)?;
        let change = self.change(KeysCommand::SetRetention { ms, is_default: false }.change());
        self.service.access().audited(format!("set the retention of the keys' history to {ms} ms"), change).await?;
        Ok(KeysSize::of(&self.local()))
    }

    /// Delays a write that could otherwise meet the limit of keys without a quota.
    pub(super) async fn await_quota_for(&self, bytes: u64) {
        let Some(used) = Some(self.local()).filter(|keys| keys.quota().is_none()).map(|keys| keys.used_bytes()) else {
            return;
        };
        let sent = self.service.keys().state.early_key_writes.bytes.fetch_add(bytes, Ordering::Relaxed);
        if used.max(sent) + bytes > EARLY_BYTES_MAX {
            // If this fails, the write reports why.
            let _ = timeout(ELECTION_TIMEOUT, Box::pin(self.ensure_quota())).await;
        }
    }

    async fn ensure_quota(&self) -> Result<(), ServiceError> {
        let _turn = self.service.keys().state.early_key_writes.proposing.lock().await;
        if self.service.keys().lacks_keys_quota() {
            let mark = self.service.keys().propose_default_quota(self.group).await?;
            self.await_applied(mark).await?;
        }
        Ok(())
    }
}

/// The state machine raises a default that could not hold the keys of earlier versions.
fn default_for(memory_bytes: Option<u64>) -> u64 {
    let quarter = memory_bytes.map_or(u64::MAX, |bytes| (bytes / 4) >> 20 << 20);
    quarter.clamp(KEYS_QUOTA_BYTES_MIN, KEYS_QUOTA_BYTES_DEFAULT)
}

fn check(bytes: u64, is_forced: bool, size: &KeysSize, memory: Option<(u64, NodeId)>) -> Result<(), String> {
    let mib = |bytes: u64| format!("{}MiB", bytes.div_ceil(1 << 20));
    if !(KEYS_QUOTA_BYTES_MIN..=KEYS_QUOTA_BYTES_MAX).contains(&bytes) {
        let (least, most) = (mib(KEYS_QUOTA_BYTES_MIN), mib(KEYS_QUOTA_BYTES_MAX));
        return Err(format!("the quota cannot be {bytes} bytes; {least} to {most} are allowed"));
    }
    match memory {
        _ if bytes < size.live_bytes => Err(format!(
            "the keys use {}, which exceeds a quota of {}; delete keys first",
            mib(size.live_bytes),
            mib(bytes)
        )),
        Some((memory, node)) if !is_forced && bytes > size.limit_bytes.max(memory / 2) => Err(format!(
            "a quota of {} needs {} of memory on each node, but node {node} has {}; give it more, or add --force",
            mib(bytes),
            mib(2 * bytes),
            mib(memory)
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::callers::KEYS as GROUP;
    use crate::stub::serving::ServingNode;
    use balsa_common::level::Level;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_default_is_a_quarter_of_the_memory_within_bounds() {
        let defaults = [None, Some(64 * GIB), Some(2 * GIB + 4_096), Some(1)].map(default_for);
        assert_eq!(defaults, [2 * GIB, 2 * GIB, GIB / 2, KEYS_QUOTA_BYTES_MIN]);
    }

    #[test]
    fn a_quota_must_hold_the_keys_and_unless_it_is_forced_fit_the_smallest_node() {
        let size = KeysSize { bytes: 2 * GIB, live_bytes: GIB, limit_bytes: 3 * GIB };
        let set = |bytes, is_forced, memory| check(bytes, is_forced, &size, Some((memory, NodeId(3))));
        assert!(set(GIB - 1, true, 8 * GIB).unwrap_err().contains("the keys use 1024MiB"));
        assert!(set(4 * GIB + 1, false, 8 * GIB).unwrap_err().contains("node 3 has 8192MiB"));
        assert!(set(8 * GIB + 1, true, 64 * GIB).is_err() && set(0, true, GIB).is_err());
        for (bytes, is_forced, memory) in [(4 * GIB, false, 8 * GIB), (GIB, false, GIB), (8 * GIB, true, GIB)] {
            assert_eq!(set(bytes, is_forced, memory), Ok(()));
        }
    }

    #[tokio::test]
    async fn the_leader_proposes_the_default_once_though_nodes_are_down() {
        let stub = ServingNode::at(3, Level::NEWEST).await;
        stub.create_keys(3);
        stub.host(GROUP, TopicKind::Keys);
        for _ in 0..2 {
            DefaultQuota(stub.service.clone()).tick(&Tick::now(&stub.router)).await;
        }
        assert_eq!(stub.proposed(GROUP).len(), 2);
        assert!(stub.keys().await.local().quota().is_some());
        assert_eq!(stub.keys().await.local().retention_ms(), Some(RETENTION_MS_DEFAULT));
    }

    #[tokio::test]
    async fn the_leader_proposes_no_retention_below_its_feature_level() {
        let stub = ServingNode::at(3, Level(6)).await;
        stub.create_keys(3);
        stub.host(GROUP, TopicKind::Keys);
        DefaultQuota(stub.service.clone()).tick(&Tick::now(&stub.router)).await;
        assert_eq!(stub.keys().await.local().retention_ms(), None);
    }

    #[tokio::test]
    async fn an_operator_sets_the_retention() {
        let stub = ServingNode::with_keys(1).await;
        let keys = stub.keys().await;
        assert_eq!(keys.retention_ms(), RETENTION_MS_DEFAULT);
        keys.set_retention(0).await.unwrap();
        assert_eq!(keys.retention_ms(), 0);
    }
}
