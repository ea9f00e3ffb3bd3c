//! Compares the states of a local cluster's processes with what its nodes believe, to find leaders and to wait for the
//! cluster's reaction to a fault.

use crate::local::control::{self, Process, Request, State};
use crate::local::{administrator, node_dir, probe_options, ClusterDir};
use balsa_client::{ClusterStatus, NodeState, PartitionStatus};
use balsa_common::ids::NodeId;
use balsa_common::wire::{StatusRequest, StatusResponse};
use balsa_terminal::credentials::Credentials;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

const POLL: Duration = Duration::from_millis(50);
/// The problems during which a restored node may not count towards a majority yet.
const REJOINING: [&str; 3] = ["catching_up", "partitions_moving", "metadata_moving"];

pub(super) struct Observer<'a> {
    cluster: &'a ClusterDir,
    common: &'a Common,
}

/// The state of each node, and the view of each one that has no fault.
struct Observation {
    states: BTreeMap<u32, State>,
    /// Each cut link, in both orders.
    cuts: BTreeSet<(u32, u32)>,
    has_random_fault: bool,
    views: BTreeMap<u32, Result<ClusterStatus, Failure>>,
}

impl<'a> Observer<'a> {
    /// Fails unless this user's `balsa up` runs one of the nodes.
    pub(super) async fn connect(cluster: &'a ClusterDir, common: &'a Common) -> Result<Observer<'a>, Failure> {
        let observer = Observer { cluster, common };
        for id in cluster.ids() {
            if observer.call(id, Request::Describe).await?.is_some() {
                return Ok(observer);
            }
        }
        Err(Failure::unavailable(format!("`balsa up` is not running the cluster in {}", cluster.dir().display())))
    }

    pub(super) async fn request(&self, id: u32, request: Request) -> Result<Process, Failure> {
        Ok(self.call(id, request).await?.unwrap_or_else(|| self.cluster.without_parent(id)))
    }

    /// `None` if no `balsa up` runs this node.
    async fn call(&self, id: u32, request: Request) -> Result<Option<Process>, Failure> {
        let response = timeout(self.common.timeout, control::call(&node_dir(self.cluster.dir(), id), request)).await;
        let error = match response.unwrap_or_else(|late| Err(late.into())) {
            Ok(response) => return response.map(Some).map_err(Failure::failed),
            Err(error) => error,
        };
        let silent = Failure::unavailable(format!("`balsa up` did not respond: {error}"));
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => Ok(None),
            ErrorKind::PermissionDenied => Err(ClusterDir::of_another_user(self.cluster.dir())),
            _ if request == Request::Describe => Err(silent),
            _ => Err(silent.turned_unknown().advised("`balsa fault list` shows whether the request took effect")),
        }
    }

    /// Waits until the partition's reachable replicas agree on a leader without a fault.
    pub(super) async fn leader(&self, topic: &str, partition: u32) -> Result<u32, Failure> {
        let (began, mut is_known) = (Instant::now(), false);
        loop {
            let observation = self.observe().await?;
            if let Some(leader) = observation.leader(topic, partition)? {
                return Ok(leader);
            }
            if let Some(view) = observation.responses().next().filter(|_| !is_known) {
                // Unlike a node's own view, this includes a topic that was created a moment ago.
                let newest = self.status(view.answered_by.0, false).await.map(ClusterStatus::from);
                is_known = newest.as_ref().is_ok_and(|newest| find(newest, topic, partition).is_some());
                if newest.is_ok() && !is_known {
                    return Err(no_such_partition(topic, partition));
                }
            }
            if began.elapsed() > self.common.timeout {
                let cause = observation.unsettled().map(|cause| format!(": {cause}")).unwrap_or_default();
                return Err(Failure::unavailable(format!("{topic}/{partition} has no leader{cause}")));
            }
            sleep(POLL).await;
        }
    }

    /// Waits until the nodes' views match their states. Fails if one of the `restored` members is down.
    pub(super) async fn wait_until_settled(&self, restored: &[u32]) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            let observation = self.observe().await?;
            if observation.has_random_fault {
                return Ok(()); // it began only because all nodes were serving again
            }
            let has_failed = |id: &&u32| observation.states[id] == State::Down && !observation.is_removed(**id);
            if let Some(&id) = restored.iter().find(has_failed) {
                let log = self.cluster.log_file(id);
                let text = std::fs::read_to_string(&log).unwrap_or_default();
                return Err(Failure::failed(format!("node {id} is still down; {} ends with:", log.display()))
                    .advised(text.lines().last().unwrap_or_default()));
            }
            let cause = match (observation.unsettled(), restored.first()) {
                // Another node's fault could block a move for ever.
                (None, Some(&id))
                    if observation.states.values().copied().all(is_healthy) && observation.cuts.is_empty() =>
                {
                    self.rejoining(id).await
                }
                (cause, _) => cause,
            };
            let Some(cause) = cause else { return Ok(()) };
            if began.elapsed() > self.common.timeout {
                return Err(Failure::failed(format!("the request was carried out, but {cause}"))
                    .advised("repeat it with the node's id to wait longer, or raise --timeout"));
            }
            sleep(POLL).await;
        }
    }

    async fn rejoining(&self, id: u32) -> Option<String> {
        let mut problems = match self.status(id, false).await {
            Ok(status) => status.problem_details.into_iter(),
            Err(failure) => return Some(format!("node {id} does not serve: {}", failure.message())),
        };
        problems.find(|problem| REJOINING.contains(&problem.kind.as_str())).map(|problem| problem.text)
    }

    async fn observe(&self) -> Result<Observation, Failure> {
        let (mut states, mut cuts, mut has_random_fault) = (BTreeMap::new(), BTreeSet::new(), false);
        for id in self.cluster.ids() {
            let process = self.request(id, Request::Describe).await?;
            states.insert(id, process.state);
            has_random_fault |= process.has_random_fault;
            cuts.extend(process.faults.cut_from.iter().flat_map(|other| [(id, *other), (*other, id)]));
        }
        let healthy = self.cluster.ids().filter(|id| is_healthy(states[id]));
        let views =
            join_all(healthy.map(|id| async move { (id, self.status(id, true).await.map(ClusterStatus::from)) })).await;
        Ok(Observation { states, cuts, has_random_fault, views: views.into_iter().collect() })
    }

    /// Asks with the directory's credentials, and then as the user. Each client is new, so that it knows no other node.
    async fn status(&self, id: u32, local_only: bool) -> Result<StatusResponse, Failure> {
        let (servers, request) =
            (vec![self.cluster.client_address(id)], StatusRequest { local_only, ..Default::default() });
        let client = match self.cluster.credentials() {
            Some(file) => administrator(&Credentials::read(&file)?, servers.clone(), probe_options())?,
            None => self.cluster.client(id)?,
        };
        match client.ask_status(request).await {
            Err(error) if error.is_denied() || error.is_unauthenticated() => {
                let common = Common { servers, ..self.common.clone() };
                Ok(common.client_with(probe_options())?.ask_status(request).await?)
            }
            status => Ok(status?),
        }
    }
}

impl Observation {
    fn responses(&self) -> impl Iterator<Item = &ClusterStatus> {
        self.views.values().flatten()
    }

    /// A node that joined from another directory has no faults.
    fn has_fault(&self, node: NodeId) -> bool {
        self.states.get(&node.0).is_some_and(|state| !is_healthy(*state))
    }

    fn is_removed(&self, id: u32) -> bool {
        self.responses().any(|view| !view.nodes.is_empty() && view.nodes.iter().all(|node| node.id.0 != id))
    }

    /// `None` during an election. Fails if the faults leave the partition without a majority.
    fn leader(&self, topic: &str, partition: u32) -> Result<Option<u32>, Failure> {
        let mut seen = Vec::from_iter(self.responses().filter_map(|view| find(view, topic, partition)));
        if self.views.is_empty() || seen.iter().any(|it| !has_majority(it, |node| !self.has_fault(node))) {
            return Err(Failure::unavailable(format!("{topic}/{partition} has no majority, and so no leader"))
                .advised("`balsa fault list` shows the faults, and `balsa fault restore` ends them"));
        }
        if seen.iter().any(|it| is_hosted(it)) {
            seen.retain(|it| is_hosted(it));
        }
        let mut leaders = seen.iter().map(|it| it.leader.as_ref().map(|leader| leader.node));
        let leader = leaders.next().flatten().filter(|first| leaders.all(|other| other == Some(*first)));
        Ok(leader.filter(|node| !self.has_fault(*node)).map(|node| node.0))
    }

    /// What the cluster has yet to do.
    fn unsettled(&self) -> Option<String> {
        self.views.iter().find_map(|(id, view)| match view {
            Err(failure) => Some(format!("node {id} does not serve: {}", failure.message())),
            Ok(view) if view.answered_by.0 != *id || view.nodes.is_empty() => Some(format!("node {id} is starting")),
            Ok(view) => self.outdated(view).map(|what| format!("node {id} {what}")),
        })
    }

    fn outdated(&self, view: &ClusterStatus) -> Option<String> {
        let is_up = |id: NodeId| view.nodes.iter().any(|node| node.id == id && node.state == NodeState::Up);
        let mut local = view.nodes.iter().map(|node| node.id).filter(|id| self.states.contains_key(&id.0));
        let is_cut = |id: NodeId| self.cuts.contains(&(view.answered_by.0, id.0));
        // A node that is reached through a relay counts as up.
        let names_cut = |id| view.cut_links.iter().any(|ends| ends.contains(&id) && ends.contains(&view.answered_by));
        let is_noticed = |id: NodeId| match is_up(id) {
            true => !self.has_fault(id) && (!is_cut(id) || names_cut(id)),
            false => self.has_fault(id) || is_cut(id),
        };
        if let Some(id) = local.find(|id| !is_noticed(*id)) {
            let state = if is_cut(id) { "cut off".to_owned() } else { self.states[&id.0].to_string() };
            return Some(format!("has not noticed that node {id} is {state}"));
        }
        // Where every replica has a cut link, some node never hears the leader.
        let has_all_links = |id: &NodeId| is_up(*id) && self.cuts.iter().all(|(end, _)| *end != id.0);
        let lacks_leader = |it: &&PartitionStatus| {
            is_hosted(it) && it.leader.is_none() && has_majority(it, is_up) && it.replicas.iter().any(has_all_links)
        };
        view.partitions.iter().find(lacks_leader).map(|it| format!("knows no leader of {}/{}", it.topic, it.partition))
    }
}

fn is_healthy(state: State) -> bool {
    matches!(state, State::Running | State::Unmanaged)
}

/// A node without a replica knows the leader only from the cluster metadata, which may lag.
fn is_hosted(partition: &PartitionStatus) -> bool {
    partition.tail.is_some()
}

fn has_majority(partition: &PartitionStatus, is_up: impl Fn(NodeId) -> bool) -> bool {
    2 * partition.replicas.iter().filter(|node| is_up(**node)).count() > partition.replicas.len()
}

fn find<'a>(view: &'a ClusterStatus, topic: &str, partition: u32) -> Option<&'a PartitionStatus> {
    view.partitions.iter().find(|it| it.topic == topic && it.partition == partition)
}

fn no_such_partition(topic: &str, partition: u32) -> Failure {
    let advice = match topic.starts_with(':') {
        true => ":keys, :consumers and :schemas exist from their first use",
        false => "`balsa topic list` shows the topics and their partitions",
    };
    Failure::not_found(format!("there is no partition {topic}/{partition}")).advised(advice)
}
