//! Reconciles this node with the catalog, and reports the node's state to the catalog.
//!
//! The catalog alone determines which groups exist. The reconciler watches it, and makes the driver host the replicas
//! assigned to this node and drop the deleted ones. In the other direction it registers this node, its feature level,
//! its zone, its listeners, and the groups that it leads. All of its proposals are idempotent, so it repeats them until they appear in
//! the catalog.

use super::leftovers::{Leftovers, LOOK_EVERY};
use super::partition_recovery::PartitionRecoveries;
use crate::identity::DataDir;
use balsa_common::backoff::Backoff;
use balsa_common::ids::{
    Digest, GroupId, Incarnation, LogIndex, NodeId, Offset, ReplicaId, Revision, Term, TimestampMs,
};
use balsa_common::level::{self, Level, Program};
use balsa_common::telemetry::{some_groups, GroupNames};
use balsa_group::driver::{DiskSpace, Leadership};
use balsa_peers::PeerAddress;
use balsa_server::router::{Leader, Router};
use balsa_server::service::{command_for, defaults_text};
#[cfg(planted)]
use balsa_state::catalog::rehearsal;
use balsa_state::catalog::{
    Bootstrap, Catalog, CatalogCommand, CatalogGroup, CatalogPartition, GroupStanding, Listeners, NodeRegistration,
    SetListeners, SetZone, TopicDefaults, TopicKind,
};
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use bytes::Bytes;
use raft::eraftpb::ConfState;
use slog::{debug, info, warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, Mutex};
use tokio::time::Instant;

/// How often a replica that goes is asked to leave its files in order, before it goes with them.
const SET_ASIDE_TRIES: u32 = 70;
/// Leaders reported at a time.
const REPORTS_AT_A_TIME: usize = 64;
/// With more partitions, a round looks at all of them only once in [`FULL_LOOK_EVERY`], and otherwise at the changed ones.
const ALWAYS_LOOKED_AT_MAX: usize = if cfg!(madsim) { 8 } else { 256 };
const FULL_LOOK_EVERY: Duration = Duration::from_secs(1);

/// Index and term of every group's first base. Not zero, so that an empty replica never replays the first
/// configuration.
const FIRST: u64 = 1;

pub(crate) struct Reconciler {
    pub router: Router,
    /// What earlier replicas left here.
    pub left: Leftovers,
    pub successions: PartitionRecoveries,
    /// The replicas that could not be opened, until they go.
    pub damaged: BTreeMap<GroupId, ReplicaId>,
    /// How often replicas that go were told to.
    pub leaving: BTreeMap<GroupId, u32>,
    /// The groups whose replica here the catalog omits, as the driver was told.
    pub omitted: BTreeSet<GroupId>,
    /// The limit on copying replicas, as the driver was told.
    pub copy_limit: Option<u64>,
    /// This node, but for its levels.
    pub me: NodeRegistration,
    pub zone: Option<Arc<str>>,
    pub listeners: Listeners,
    pub dir: Arc<Mutex<DataDir>>,
    /// The newest level that this program knows.
    pub level: Level,
    /// The operator allows no higher one.
    pub level_max: Level,
    /// What this node's file says.
    pub topic_defaults: TopicDefaults,
    /// What of that the log said does not count.
    pub overruled: TopicDefaults,
    pub bootstrap: Bootstrap,
    /// What the log calls groups.
    pub names: GroupNames,
    pub log: Logger,
}

/// What one round leaves to the next.
struct Progress {
    /// The revision that this node has followed; `None` if it has to look again.
    seen: Option<Revision>,
    /// Groups that the driver was told to host, and does not host yet.
    opening: BTreeSet<GroupId>,
    /// Elections that this node has won, of which the catalog has yet to hear.
    to_report: BTreeMap<GroupId, Term>,
    /// When it last looked whether the disk has room for what replicas left.
    looked: Instant,
    /// When it last looked at all partitions.
    looked_at_all: Option<Instant>,
    /// A later round has looked only at the changed ones. Others may depend on the changes, so a full look must follow.
    owes_full_look: bool,
    /// The catalog that it followed last. The log names groups by it.
    named_by: Arc<Catalog>,
    backoff: Backoff,
}

impl Progress {
    fn new(named_by: Arc<Catalog>) -> Progress {
        Progress {
            seen: None,
            opening: BTreeSet::new(),
            to_report: BTreeMap::new(),
            looked: Instant::now(),
            looked_at_all: None,
            owes_full_look: false,
            named_by,
            backoff: Backoff::REQUEST,
        }
    }
}

/// The base from which the initial replicas of a group start.
pub fn first_base(voters: Vec<u64>, learners: Vec<u64>, state: Bytes) -> Base {
    Base {
        index: LogIndex(FIRST),
        term: Term(FIRST),
        tail: Offset::ZERO,
        timestamp: TimestampMs::ZERO,
        chain: Digest::default(),
        conf_state: ConfState::from((voters, learners)),
        state,
    }
}

/// The base from which every replica of a partition starts. A replica added later receives the whole log from the
/// others, or a snapshot first.
fn founding_base(catalog: &Catalog, partition: &CatalogPartition) -> Base {
    let voters = partition.founding.iter().map(|node| ReplicaId::founding(*node).0).collect();
    let state = Machine::initial_partition(partition.group, partition.kind(), catalog.keys_floor());
    first_base(voters, Vec::new(), state)
}

impl Reconciler {
    /// Runs until the node stops.
    pub async fn run(mut self, mut led: mpsc::UnboundedReceiver<Leadership>) {
        let mut catalog_view = self.router.catalog_view();
        let mut progress = Progress::new(self.router.catalog());
        loop {
            let again = self.reconcile(&mut progress).await;
            let pause = async {
                match again {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // First: a catalog that changes all the time would keep elections from being reported.
                leads = led.recv() => match leads {
                    Some(first) => {
                        let others = iter::from_fn(|| led.try_recv().ok());
                        progress.to_report.extend(iter::once(first).chain(others).map(|led| (led.group, led.term)));
                    }
                    None => return,
                },
                changed = catalog_view.changed() => if changed.is_err() { return },
                () = pause => {}
            }
        }
    }

    /// One round. Returns how soon the next one is due if nothing happens.
    async fn reconcile(&mut self, progress: &mut Progress) -> Option<Duration> {
        let Progress { seen, opening, to_report, looked, looked_at_all, owes_full_look, named_by, backoff } = progress;
        let catalog = self.router.catalog();
        let mut busy = false;
        let has_changed = seen.replace(catalog.revision()).is_none_or(|seen| catalog.changed_but_for_leaders(seen));
        let is_full_look_due = looked_at_all.is_none_or(|at| at.elapsed() >= FULL_LOOK_EVERY);
        if has_changed || *owes_full_look && is_full_look_due {
            let before = std::mem::replace(named_by, catalog.clone());
            *owes_full_look = !is_full_look_due && catalog.partition_count() > ALWAYS_LOOKED_AT_MAX;
            let changed = owes_full_look.then(|| catalog.groups_changed_since(&before));
            if changed.is_none() {
                *looked_at_all = Some(Instant::now());
            }
            self.name_groups([catalog.clone(), before]);
            if self.follow(&catalog, changed, opening).await {
                // Another replica of a group may be to come here, which only the end of the old one lets in.
                (*seen, busy) = (None, true);
            }
        }
        busy |= self.tell(&catalog, to_report).await;
        self.name_what_is_overruled(&catalog);
        if !self.left.is_empty() && looked.elapsed() >= LOOK_EVERY {
            let disk = self.router.driver().status().await.ok().map(|status| status.disk);
            self.look_at_left(&catalog, disk).await;
            *looked = Instant::now();
        }
        if busy {
            return Some(backoff.next_fixed());
        }
        backoff.reset();
        let pauses = [owes_full_look.then_some(FULL_LOOK_EVERY), (!self.left.is_empty()).then_some(LOOK_EVERY)];
        pauses.into_iter().flatten().min()
    }

    /// The newest catalog comes first. The one before it still names the partitions of a topic that was just deleted.
    fn name_groups(&self, catalogs: [Arc<Catalog>; 2]) {
        self.names.set(move |group| {
            let partition = catalogs.iter().find_map(|catalog| catalog.partition(group))?;
            Some((partition.topic_name.clone(), partition.number))
        });
    }

    /// Makes this node what the catalog says. A group that is deleted while it is `opening` need not come up first.
    /// With `changed`, it looks only at those groups and at its unfinished work. Returns whether a replica was told to go.
    async fn follow(
        &mut self,
        catalog: &Arc<Catalog>,
        changed: Option<BTreeSet<GroupId>>,
        opening: &mut BTreeSet<GroupId>,
    ) -> bool {
        let me = self.router.node();
        let peers = peers_in(catalog);
        self.router.peers().set_given_up(catalog.given_up().collect());
        let internal =
            [TopicKind::Keys, TopicKind::Consumers, TopicKind::Schemas].map(|kind| catalog.internal_group(kind));
        self.router.peers().set_coordination_groups(internal.into_iter().flatten().chain([GroupId::CATALOG]).collect());
        self.router.peers().set_unfit(catalog.demoted(), catalog.nodes_lacking_listeners());
        let in_leader_zones = peers.keys().copied().filter(|node| catalog.zones().is_in_leader_zone(*node));
        self.router.peers().set_leader_zones(in_leader_zones.collect());
        if std::mem::replace(&mut self.copy_limit, catalog.copy_limit()) != catalog.copy_limit() {
            let _ = self.router.driver().set_copy_limit(self.copy_limit).await;
        }
        if !peers.is_empty() {
            self.router.peers().set_peers(peers, catalog.revision());
        }
        // What it says of an earlier life of this node's directory is not for this one: it would vote again as somebody
        // who has voted.
        if catalog.node(me).is_none_or(|node| node.incarnation != self.me.incarnation) {
            return false;
        }
        if catalog.is_first_start_pending(me) {
            return false;
        }
        if !catalog.supports(self.router.floor()) {
            return false;
        }
        self.successions.follow(catalog, |group| self.left.forget(group));
        let (mut hosted, partitions): (BTreeSet<GroupId>, Vec<_>) = match changed {
            None => (self.router.driver().hosted(), catalog.partitions().collect()),
            Some(mut groups) => {
                groups.extend(opening.iter().chain(self.leaving.keys()).chain(&self.omitted));
                let partitions = groups.iter().filter_map(|group| catalog.partition(*group)).collect();
                groups.retain(|group| self.router.driver().replica(*group).is_some());
                (groups, partitions)
            }
        };
        hosted.extend(self.damaged.keys());
        for partition in partitions.into_iter().filter(|partition| !hosted.contains(&partition.group)) {
            let Some(replica) = to_host(partition, me) else { continue };
            // Nobody could feed it, and it would drop the newest of the files that a recovery may need.
            if catalog.needs_recovery(partition) && self.left.has(partition.group) {
                continue;
            }
            let adopted = self.left.adopt(partition.group, replica, &self.log).await;
            let (base, segments) =
                adopted.map_or((founding_base(catalog, partition), None), |(base, it)| (base, Some(it)));
            if self.router.driver().host(partition.group, replica, base, segments).await.is_err() {
                return false;
            }
            opening.insert(partition.group);
        }
        self.look_at_left(catalog, None).await;
        opening.retain(|group| !hosted.contains(group));
        let (mut goes, mut to_tell) = (false, BTreeMap::<&str, Vec<GroupId>>::new());
        self.leaving.retain(|group, _| hosted.contains(group));
        self.omitted.retain(|group| hosted.contains(group));
        let may_go: Vec<GroupId> = hosted.into_iter().chain(opening.iter().copied()).collect();
        for group in may_go.into_iter().filter(|group| *group != GroupId::CATALOG) {
            let deleted = catalog.standing(group) == GroupStanding::Removed;
            let replica = self.damaged.get(&group).copied().or(self.router.driver().replica(group));
            let has_left = catalog
                .partition(group)
                .zip(replica)
                .is_some_and(|(partition, replica)| partition.plan.has_left(&partition.members, replica));
            if deleted || has_left {
                opening.remove(&group);
                let was_recovered = catalog.was_recovered(group);
                // Its files may hold what the recovery did not find.
                let keeps_all = was_recovered && !self.successions.has_copied(group);
                let tries = self.leaving.entry(group).or_default();
                if *tries == 0 {
                    let reason = match (was_recovered, deleted) {
                        (true, _) => "an unsafe recovery replaced them",
                        (false, true) => "their topic was deleted",
                        (false, false) => "they moved to other nodes",
                    };
                    to_tell.entry(reason).or_default().push(group);
                }
                *tries += 1;
                match replica.filter(|_| keeps_all || (!deleted && *tries <= SET_ASIDE_TRIES)) {
                    Some(replica) => {
                        if let Ok(left) = self.router.driver().set_aside(group, keeps_all).await {
                            self.left.expect(group, replica, left);
                        }
                    }
                    None => _ = self.router.driver().remove(group).await,
                }
                self.damaged.remove(&group);
                goes = true;
            } else if let Some((partition, replica)) = catalog.partition(group).zip(replica) {
                // It stays until there is proof that it has left.
                let is_omitted = partition.plan.omits(&partition.members, replica);
                let is_news = if is_omitted { self.omitted.insert(group) } else { self.omitted.remove(&group) };
                if is_news {
                    _ = self.router.driver().set_omitted(group, is_omitted).await;
                }
            }
        }
        for (reason, groups) in to_tell {
            info!(self.log, "removing replicas from this node"; "count" => groups.len(),
                "partitions" => some_groups(groups.iter().copied()), "reason" => reason);
        }
        goes
    }

    /// Keeps what earlier replicas left here no longer than it may be of use.
    async fn look_at_left(&mut self, catalog: &Catalog, disk: Option<DiskSpace>) {
        self.left.look(catalog, |group| self.router.driver().replica(group).is_some(), disk, &self.log).await;
        self.router.peers().set_spare_bytes(self.left.bytes());
    }

    /// Tells the catalog's group what it does not know yet. Returns whether something is left to be told.
    async fn tell(&self, catalog: &Catalog, to_report: &mut BTreeMap<GroupId, Term>) -> bool {
        if catalog.cluster().is_none() {
            // The catalog's leader proposes the bootstrap; the other nodes wait until it is applied.
            if !self.router.leader(GroupId::CATALOG).is_here() {
                return false;
            }
            return !self.propose("cluster bootstrap", CatalogCommand::Bootstrap(self.bootstrap.clone())).await;
        }
        if !catalog.supports(self.router.floor()) {
            return !self.register(catalog).await;
        }
        // First, because replicas that are placed before the zone is known may have to move again.
        let mut left = !self.register_zone(catalog).await;
        left |= !self.register_listeners(catalog).await;
        left |= !self.register(catalog).await;
        let (node, said) = (self.router.node(), self.topic_defaults);
        if catalog.asks_for_defaults(node, said) {
            left |= !self.propose("topic defaults", CatalogCommand::SetDefaults { node, said }).await;
        }
        #[cfg(planted)]
        if self.level >= rehearsal::LEVEL && !catalog.has_rehearsed(self.router.node()) {
            let _ = self.router.propose(GroupId::CATALOG, rehearsal::command(self.router.node())).await;
        }
        to_report.retain(|group, term| {
            let known = catalog.leader(*group).is_some_and(|leader| leader.term >= *term);
            !known && catalog.standing(*group) != GroupStanding::Removed
        });
        let reports: Vec<CatalogCommand> = to_report
            .iter()
            .take(REPORTS_AT_A_TIME)
            .map(|(group, term)| CatalogCommand::ReportLeader { group: *group, node: self.router.node(), term: *term })
            .collect();
        let told = reports.into_iter().map(|report| self.propose("leader change", report));
        left |= futures::future::join_all(told).await.contains(&false);
        left
    }

    /// Writes this node's feature level, and registers it with its addresses. Returns false if that is to be tried again.
    async fn register(&self, catalog: &Catalog) -> bool {
        let is_written = self.keep_up(catalog).await;
        let me = self.registration().await;
        if is_registered(catalog, &me) || self.router.leader(GroupId::CATALOG) == Leader::Nobody {
            return is_written;
        }
        self.propose("node registration", CatalogCommand::RegisterNode(me)).await && is_written
    }

    /// Sets or clears this node's zone in the catalog. Returns false if that is to be tried again.
    async fn register_zone(&self, catalog: &Catalog) -> bool {
        let (node, incarnation) = (self.me.id, self.me.incarnation);
        let is_admitted = catalog.node(node).is_some_and(|known| known.incarnation == incarnation);
        if catalog.zones().of(node) == self.zone.as_ref() || !is_admitted {
            return true;
        }
        let command = SetZone { node, incarnation, zone: self.zone.clone() }.change().command;
        self.router.leader(GroupId::CATALOG) != Leader::Nobody && self.propose_encoded("node zone", command).await
    }

    /// The same for its named listeners.
    async fn register_listeners(&self, catalog: &Catalog) -> bool {
        let (node, incarnation) = (self.me.id, self.me.incarnation);
        let is_admitted = catalog.node(node).is_some_and(|known| known.incarnation == incarnation);
        if *catalog.listeners_of(node) == self.listeners || !is_admitted {
            return true;
        }
        let command = SetListeners { node, incarnation, listeners: self.listeners.clone() }.change().command;
        self.router.leader(GroupId::CATALOG) != Leader::Nobody && self.propose_encoded("node listeners", command).await
    }

    /// Writes to this node's disk the level that all nodes' programs know, or that the cluster has already, and whom it
    /// could ask for its place if its journal were lost. Returns false if that failed and is to be tried again.
    ///
    /// Nothing of a level is proposed before all nodes have written it: an older program must find no directory that it
    /// would open and misread.
    async fn keep_up(&self, catalog: &Catalog) -> bool {
        let level = level::to_write(catalog.level_known(), catalog.level(), self.level_max).min(self.level);
        if level < self.router.floor() {
            return true; // the old binary must still be able to read the file
        }
        let mut dir = self.dir.lock().await;
        let (before, others) = (dir.level(), who_decides_without(catalog, dir.node()));
        match dir.keep_up(level, others).await {
            Ok(()) => {
                if before < dir.level() {
                    info!(self.log, "all nodes support a higher feature level; older versions of balsa can no longer open this \
                     data directory"; "cluster_level" => %level);
                }
                true
            }
            Err(error) => {
                warn!(self.log, "cannot save the cluster's feature level and node list; retrying"; "cluster_level" => %level, "reason" => balsa_common::telemetry::chain(&error),
                    "advice" => "check the free space and the permissions of data_dir");
                false
            }
        }
    }

    /// What this node's file says counts for nothing where the cluster has something else.
    fn name_what_is_overruled(&mut self, catalog: &Catalog) {
        let overruled = self.topic_defaults.against(catalog.topic_defaults());
        if overruled != self.overruled && overruled != TopicDefaults::default() {
            warn!(self.log, "ignoring the topic defaults in the configuration file; the cluster's differ";
                "says" => defaults_text(overruled),
                "advice" => format!("remove them from the file, or change the cluster's: {}", command_for(overruled)));
        }
        self.overruled = overruled;
    }

    async fn registration(&self) -> NodeRegistration {
        let written = self.dir.lock().await.level();
        let known = self.level.min(self.level_max).max(written);
        let program = Program { version: &self.me.version, written, known };
        NodeRegistration { version: program.to_string().into(), ..self.me.clone() }
    }

    async fn propose(&self, what: &str, command: CatalogCommand) -> bool {
        self.propose_encoded(what, command.encode()).await
    }

    async fn propose_encoded(&self, what: &str, command: Bytes) -> bool {
        match self.router.propose(GroupId::CATALOG, command).await {
            Ok(committed) => {
                if let balsa_common::results::CommandResult::Rejected(rejection) = committed.result {
                    warn!(self.log, "a cluster metadata update was rejected"; "what" => what, "reason" => %rejection,
                        "advice" => "compare this node's configuration with its entry in `balsa node list`");
                }
                true
            }
            Err(error) => {
                debug!(self.log, "cannot update the cluster metadata yet"; "what" => what, "reason" => %error);
                false
            }
        }
    }
}

/// Where the nodes are, and which of their directories may speak.
fn peers_in(catalog: &Catalog) -> BTreeMap<NodeId, PeerAddress> {
    let level = catalog.level();
    let peers = catalog.nodes().map(|node| {
        let address = node.peer_address.to_string();
        // A link to a retired directory is closed, as if the directory had been replaced.
        let is_given_up = catalog.given_up().any(|id| id == node.incarnation.0);
        let incarnation = if is_given_up { Incarnation::default() } else { node.incarnation };
        (node.id, PeerAddress { incarnation: Some(incarnation), address, level })
    });
    peers.collect()
}

/// The replica of a partition that a node should start hosting: one that is being added, or an initial replica of a
/// group whose members never changed. Any other replica was hosted before and already exists.
fn to_host(partition: &CatalogPartition, node: NodeId) -> Option<ReplicaId> {
    let replica = partition.replica_on(node)?;
    let is_wanted = partition.plan.wanted.as_ref().is_some_and(|wanted| wanted.replicas().any(|one| one == replica));
    // The first voters of a log that was taken over have it from elsewhere.
    let is_to_come = is_wanted && !partition.members.took_over(replica);
    let is_founding = partition.members.index == LogIndex::ZERO && partition.founding.contains(&node);
    (is_founding || is_to_come).then_some(replica)
}

/// The addresses of those who vote on the catalog, if they are a majority without `node`, now and after what is planned.
fn who_decides_without(catalog: &Catalog, node: NodeId) -> Vec<String> {
    let CatalogGroup { members, plan, .. } = catalog.catalog_group();
    let without = |voters: &[NodeId]| voters.iter().filter(|voter| **voter != node).count() > voters.len() / 2;
    let voters: Vec<NodeId> = members.voters.iter().map(|voter| voter.node()).collect();
    if !without(&voters) || !without(&plan.voters(members)) {
        return Vec::new();
    }
    let others = voters.into_iter().filter(|voter| *voter != node).filter_map(|voter| catalog.node(voter));
    others.map(|other| other.client_address.to_string()).collect()
}

fn is_registered(catalog: &Catalog, me: &NodeRegistration) -> bool {
    catalog.node(me.id).is_some_and(|node| NodeRegistration::from(&**node) == *me)
}

#[cfg(test)]
mod tests;
