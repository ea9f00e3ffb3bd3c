//! Checks progress while appends continue and one node fails repeatedly: a replica catches up, a drain completes, and a
//! consumer group stabilizes, each within a time limit.
//!
//! The cluster is intact at the start, and a majority stays healthy. The checks use the replicas' disks and committed
//! state, not what nodes report.

use super::clients::{self, Shared};
use super::ending::{self, DESK};
use super::stage::now_us;
use balsa::client::{Client, NodeMark};
use balsa::ids::{GroupId, NodeId, ReplicaId};
use balsa::state::catalog;
use futures::future::{join, try_join3};
use madsim::time::{sleep, timeout};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// For so long a node falls behind, before anything is asked.
pub const BEHIND_MS: u64 = 2_500;
const CAUGHT_UP_BOUND: Duration = Duration::from_secs(30);
/// Longer, since the node in trouble may be the only one that can take a replica, or be the coordinator.
const EMPTIED_BOUND: Duration = Duration::from_secs(60);
const SETTLED_BOUND: Duration = Duration::from_secs(60);
/// Between two looks, and between two appends to each log.
const POLL: Duration = Duration::from_millis(200);

/// Who is asked for what. None of them is the node in trouble.
pub struct Roles {
    pub behind: u32,
    /// Only where another node can take its replicas.
    pub drained: Option<u32>,
    pub seed: u64,
}

/// See the module's text.
///
/// # Errors
/// What took too long.
pub async fn settles(shared: Arc<Shared>, client: Client, roles: Roles) -> Result<(), String> {
    let is_over = AtomicBool::new(false);
    // Never dropped half way: the history must know each append.
    let load = async {
        while !is_over.load(Ordering::Relaxed) {
            let _ = ending::resumes(shared.clone(), client.clone()).await;
            sleep(POLL).await;
        }
    };
    let asked = async {
        sleep(Duration::from_millis(BEHIND_MS)).await;
        let (behind, drained) = (catches_up(&shared, roles.behind), empties(&shared, &client, roles.drained));
        let came = try_join3(behind, drained, group_settles(&shared, roles.seed)).await;
        is_over.store(true, Ordering::Relaxed);
        came.map(drop)
    };
    join(asked, load).await.0
}

/// Each voter on the node comes to have what was committed a moment before.
async fn catches_up(shared: &Shared, node: u32) -> Result<(), String> {
    let mut due: BTreeMap<GroupId, u64> = shared.all_logs().map(|log| (GroupId(log.group), u64::MAX)).collect();
    let until_us = now_us() + CAUGHT_UP_BOUND.as_micros() as u64;
    while !due.is_empty() {
        let standing: Vec<_> = shared.stage.lock().rules.standing().collect();
        for (group, stands) in standing {
            let Some(committed) = due.remove(&group) else { continue };
            if stands.voters.iter().any(|voter| voter.node == node && voter.last < committed) {
                if now_us() > until_us {
                    return Err(format!(
                        "node {node} does not catch up in {group} within {CAUGHT_UP_BOUND:?}: {stands:?}"
                    ));
                }
                due.insert(group, stands.committed);
            }
        }
        sleep(POLL).await;
    }
    shared.stage.hit("under-load.caught-up");
    Ok(())
}

/// The node is drained, and the run's own partitions leave it.
async fn empties(shared: &Shared, client: &Client, node: Option<u32>) -> Result<(), String> {
    let Some(node) = node.map(NodeId) else { return Ok(()) };
    let until_us = now_us() + EMPTIED_BOUND.as_micros() as u64;
    while let Some(group) = held_by(shared, node) {
        if now_us() > until_us {
            return Err(format!("node {node} is drained, and still votes in {group} after {EMPTIED_BOUND:?}"));
        }
        // An operator of earlier days may take it back.
        let mark = shared.stage.lock().rules.catalog().and_then(|catalog| Some(catalog.node(node)?.mark));
        if mark != Some(catalog::NodeMark::Draining) {
            let marked = client.mark_node(node, NodeMark::Draining, false, false).await;
            if marked.is_err_and(|error| error.to_string().contains("cannot leave node")) {
                return Ok(()); // a client's own topic lies on all nodes
            }
        }
        sleep(POLL).await;
    }
    shared.stage.hit("under-load.emptied");
    Ok(())
}

fn held_by(shared: &Shared, node: NodeId) -> Option<GroupId> {
    let kept = shared.stage.lock();
    let votes = |group: &GroupId| {
        let conf = kept.rules.agreed(*group).map(|agreed| agreed.configuration());
        conf.is_some_and(|conf| conf.voters.iter().chain(&conf.voters_outgoing).any(|id| ReplicaId(*id).node() == node))
    };
    shared.all_logs().map(|log| GroupId(log.group)).find(votes)
}

async fn group_settles(shared: &Arc<Shared>, seed: u64) -> Result<(), String> {
    // The committed offsets have three replicas while one of five nodes is drained, and two may have been damaged.
    let options = &shared.options;
    if !options.members || (options.nodes > 3 && options.damages()) {
        return Ok(());
    }
    let members = [0, 1, 2].map(|number| clients::Client::new(DESK, seed ^ number, shared));
    let settled = timeout(SETTLED_BOUND, clients::kafka::crew::settles(members)).await;
    settled.map_err(|_| format!("three members come to no common generation within {SETTLED_BOUND:?}"))?;
    shared.stage.hit("under-load.group-settled");
    Ok(())
}
