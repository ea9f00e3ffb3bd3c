//! Rejoining: a node whose journal is unreadable asks the cluster to replace it before it discards its old state.
//!
//! Until then the node keeps its identity, and makes the request under a second incarnation that is stored next to the
//! first. The cluster refuses while any partition would lose its majority without this node's data, so nodes that are
//! damaged at the same time rejoin one at a time. The node checks its old files again every few seconds. They may be
//! intact by then, for example if a volume was mounted late or a copy was restored. The node then resumes with them,
//! unless it has been replaced.
//!
//! A request may still be in flight at that point, and may be granted at any later time. So the second incarnation is
//! never forgotten, and a node that has one keeps checking whether it was replaced for as long as it runs.

use super::identity::{DataDir, IdentityError};
use super::joining::{ask_once, JoinOptions};
use super::{dismissal, NodeError};
use balsa_client::NodeMark;
use balsa_common::ids::{GroupId, Incarnation, NodeId};
use balsa_server::router::Router;
use balsa_storage::disk::Disk;
use slog::{info, warn, Logger};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Between two looks at the old files, or at the place. The simulator has no time to spare.
const RECHECK_INTERVAL: Duration = if cfg!(madsim) { Duration::from_millis(500) } else { Duration::from_secs(5) };
/// How long one question may take.
const ASKED_FOR: Duration = Duration::from_secs(5);
/// The same at a start: the others may be unable to answer without this node.
const ASKED_AT_START: Duration = Duration::from_secs(2);

/// Asks once whether the directory may rejoin, and starts its new incarnation if so. Otherwise returns after a pause,
/// and the caller should check the old files again. `told` is the last reason that was logged.
///
/// # Errors
/// Disk errors.
pub(super) async fn ask(
    dir: &mut DataDir,
    options: &JoinOptions,
    fresh: Incarnation,
    damage: &str,
    told: &mut String,
    log: &Logger,
) -> Result<(), IdentityError> {
    let next = dir.next().unwrap_or(fresh);
    dir.record_next(next).await?;
    // Then an operator alone can say that it is lost.
    let is_away = dir.journal_is_away().await;
    let former = (!is_away).then(|| dir.incarnation());
    let waits_for = match ask_once(dir, options, next, former).await {
        Ok(()) => {
            tell(dir, damage, log);
            return dir.start_new_incarnation(next).await;
        }
        Err(_) if is_away => format!(
            "{} is empty or missing: is its volume mounted? If it is lost: balsa node replace {}",
            dir.journal_path().display(),
            dir.node()
        ),
        Err(reason) => reason,
    };
    if *told != waits_for {
        warn!(log, "this node's data is unusable; checking again every few seconds"; "damage" => damage, "waits" => &waits_for,
            "advice" => "restore its files, or replace the node; see `balsa manual troubleshooting/damage`");
        *told = waits_for;
    }
    tokio::time::sleep(RECHECK_INTERVAL).await;
    Ok(())
}

/// Logs that the node rejoins under a new incarnation.
fn tell(dir: &DataDir, damage: &str, log: &Logger) {
    warn!(log, "this node's data is damaged and its Raft votes are lost; it rejoins as an empty node and copies its data \
     from the other nodes"; "damage" => damage, "kept" => %dir.journal_path().display(),
        "advice" => "check this node's disk; see `balsa manual troubleshooting/damage`");
}

/// Called when the old files are readable. Returns whether the node id still belongs to this incarnation. If no node
/// can answer, the node resumes with the files, and [`ReplacementWatch::wait_until_replaced`] keeps checking.
///
/// # Errors
/// If another directory has replaced this one; disk errors.
pub(super) async fn is_still_ours(
    disk: &dyn Disk,
    dir: &mut DataDir,
    options: &JoinOptions,
    log: &Logger,
) -> Result<bool, NodeError> {
    let Some(next) = dir.next() else { return Ok(true) };
    match known_as(dir.node(), options.servers.clone(), options, ASKED_AT_START).await {
        Some(now) if now == next => {
            dir.start_new_incarnation(next).await?;
            Ok(false)
        }
        Some(now) if now != dir.incarnation() => {
            Err(dismissal::give_up(disk, dir, format!("node {} has another data directory now", dir.node())).await)
        }
        Some(_) => {
            info!(log, "this node's data is intact again and the node was not replaced; resuming");
            Ok(true)
        }
        None => Ok(true),
    }
}

/// The place of a node that runs.
pub(super) struct ReplacementWatch {
    pub dir: Arc<Mutex<DataDir>>,
    pub router: Router,
    pub options: JoinOptions,
}

impl ReplacementWatch {
    /// Returns once the cluster has granted a request that this directory made long ago. The old incarnation is over by
    /// then, on the disk too.
    pub(crate) async fn wait_until_replaced(&self) -> NodeError {
        let next = self.dir.lock().await.next();
        let Some(next) = next else { return std::future::pending().await };
        while self.known_as().await != Some(next) {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
        match self.dir.lock().await.start_new_incarnation(next).await {
            Ok(()) => NodeError::MustRejoin,
            Err(error) => error.into(),
        }
    }

    /// The local catalog is enough while it has a leader. But nodes that know of the replacement reject this node's
    /// links.
    async fn known_as(&self) -> Option<Incarnation> {
        let (me, catalog) = (self.router.node(), self.router.catalog());
        let known = catalog.node(me).map(|node| node.incarnation);
        let is_led = self.router.leader_node(GroupId::CATALOG).is_some_and(|node| self.router.up().contains(&node));
        if is_led {
            return known;
        }
        let others = catalog.nodes().filter(|node| node.id != me).map(|node| node.client_address.to_string());
        let servers: BTreeSet<String> = others.chain(self.options.servers.iter().cloned()).collect();
        known_as(me, servers.into_iter().collect(), &self.options, ASKED_FOR).await.or(known)
    }
}

/// The incarnation under which the cluster knows a node, if one of these servers can tell.
async fn known_as(node: NodeId, servers: Vec<String>, options: &JoinOptions, timeout: Duration) -> Option<Incarnation> {
    let client = options.client(servers, timeout).ok()?;
    client.mark_node(node, NodeMark::None, true, false).await.ok()?.incarnation
}
