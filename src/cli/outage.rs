//! Explains why the cluster did not serve a command.
//!
//! To a client, a node that waits for a majority looks like a hung node, and a short `--timeout` expires before the
//! node reports the cause. A status request, however, immediately returns which peers the node can reach.

use super::exit::Failure;
use super::Common;
use balsa_client::{ClientOptions, ClusterStatus, NodeState};
use balsa_common::ids::NodeId;
use balsa_common::telemetry::nodes_text;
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
            lost_majority(&status).iter().fold(if_found.unwrap_or(failure), |failure, lost| failure.advised(lost))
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
            if let Some(lost) = own_view(common, true).await.as_ref().and_then(lost_majority) {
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

fn lost_majority(status: &ClusterStatus) -> Option<String> {
    let down = Vec::from_iter(status.nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| node.id));
    let is_lost = |nodes: &[NodeId]| nodes.iter().filter(|node| down.contains(node)).count() * 2 >= nodes.len().max(1);
    let mut lost = status.partitions.iter().filter(|partition| is_lost(&partition.replicas));
    let what = match is_lost(&Vec::from_iter(status.nodes.iter().map(|node| node.id))) {
        true => "the cluster has".to_owned(),
        false => match (lost.next()?, lost.count()) {
            (only, 0) => format!("{}/{} has", only.topic, only.partition),
            (first, more) => format!("{}/{} and {more} more partitions have", first.topic, first.partition),
        },
    };
    Some(format!("{what} no majority: node {} cannot reach {}", status.answered_by, nodes_text(&down)))
}
