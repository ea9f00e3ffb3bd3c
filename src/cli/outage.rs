//! Explains why the cluster did not serve a command.
//!
//! To a client, a node that waits for a majority looks like a hung node, and a short `--timeout` expires before the
//! node reports the cause. A status request, however, immediately returns which peers the node can reach. A node without
//! a majority may be the one that is cut off, so the others are asked too.

use balsa_client::{ClientOptions, ClusterStatus, NodeState};
use balsa_common::ids::NodeId;
use balsa_common::telemetry::nodes_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use futures::future::join_all;
use std::future::Future;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The failure, with the nodes whose loss has cost a majority.
pub(super) async fn explained(common: &Common, failure: Failure) -> Failure {
    let if_found = failure.with_server_found().filter(|_| common.timeout < TIMEOUT);
    if !failure.is_outage() && if_found.is_none() {
        return failure;
    }
    match own_view(common, false).await {
        Some(status) => {
            let cause = match node_with_majority(common, &status).await {
                Some(other) => {
                    Some(format!("node {} is cut off from the majority; try --servers {other}", status.answered_by))
                }
                None => lost_majority(&status),
            };
            cause.iter().fold(if_found.unwrap_or(failure), |failure, lost| failure.advised(lost))
        }
        None if if_found.is_some() => failure,
        None => failure.advised("no server reports its status either: check the nodes' processes and logs"),
    }
}

/// Awaits the next step of a command that waits without an end. Says once if it takes long because a majority is lost.
pub(super) async fn noticed<T>(common: &Common, step: impl Future<Output = T>) -> T {
    let noticing = async {
        loop {
            tokio::time::sleep(common.timeout.max(TIMEOUT)).await;
            let Some(status) = own_view(common, true).await else { continue };
            // The command leaves a node that is cut off by itself.
            if let (Some(lost), None) = (lost_majority(&status), node_with_majority(common, &status).await) {
                eprintln!("balsa: {lost}");
                return std::future::pending().await;
            }
        }
    };
    tokio::select! {
        done = step => done,
        never = noticing => never,
    }
}

/// Warns after a command that one node answered from its own copy of the catalog, if that node has no majority.
pub(super) async fn warn_if_stale(common: &Common) {
    if let Some(lost) = own_view(common, true).await.as_ref().and_then(lost_majority) {
        eprintln!("balsa: this may be out of date; {lost}");
    }
}

async fn own_view(common: &Common, nodes_only: bool) -> Option<ClusterStatus> {
    let options = ClientOptions { timeout: TIMEOUT, attempt_timeout: TIMEOUT / 2, ..ClientOptions::default() };
    common.client_with(options).ok()?.own_view(nodes_only).await.ok()
}

/// The address of another node that reaches a majority, if the one that answered does not.
async fn node_with_majority(common: &Common, status: &ClusterStatus) -> Option<String> {
    let others = status.nodes.iter().filter(|node| status.is_in_minority && node.state == NodeState::Down);
    let answers = join_all(others.filter(|node| !node.address.is_empty()).map(async |node| {
        let theirs = own_view(&Common { servers: vec![node.address.clone()], ..common.clone() }, true).await?;
        let is_serving = theirs.cluster_id == status.cluster_id && !theirs.is_in_minority;
        is_serving.then(|| node.address.clone())
    }));
    answers.await.into_iter().flatten().next()
}

fn down(status: &ClusterStatus) -> Vec<NodeId> {
    status.nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| node.id).collect()
}

fn lost_majority(status: &ClusterStatus) -> Option<String> {
    let down = down(status);
    let cause = format!("no majority: node {} cannot reach {}", status.answered_by, nodes_text(&down));
    if status.is_in_minority {
        return Some(format!("{cause}, and may be the one that is cut off"));
    }
    let is_lost = |nodes: &[NodeId]| nodes.iter().filter(|node| down.contains(node)).count() * 2 >= nodes.len().max(1);
    let mut lost = status.partitions.iter().filter(|partition| is_lost(&partition.replicas));
    Some(match (lost.next()?, lost.count()) {
        (only, 0) => format!("{}/{} has {cause}", only.topic, only.partition),
        (first, more) => format!("{}/{} and {more} more partitions have {cause}", first.topic, first.partition),
    })
}
