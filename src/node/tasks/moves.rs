//! Moves replicas according to the catalog's plans.
//!
//! The catalog's leader decides which groups change (`state::catalog::balance`). The leader of each such group applies
//! the change step by step (`group::moving`) and reports the new members, which completes the plan. Any later leader
//! can repeat any step, so this task keeps no state.
//!
//! A node with a diverged or damaged replica asks for it to be removed from the partition. The partition is then
//! under-replicated, and gets a new replica in the usual way.

use balsa_common::ids::{GroupId, NodeId, ReplicaId, Revision};
use balsa_common::results::CommandResult;
use balsa_group::driver::{DriverStatus, Leadership};
use balsa_group::host::{DamagedReplica, Differing};
use balsa_group::membership::MemberChange;
use balsa_group::moving::{next_step, Membership, Step};
use balsa_peers::health::HealthTable;
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_state::catalog::balance::{self, DiskSpace, Standing};
use balsa_state::catalog::{Catalog, CatalogCommand, CatalogGroup, CatalogPartition, Members, ReplicaPlan};
use futures::future::join_all;
use slog::{debug, info, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Groups whose members this node changes at a time.
const AT_ONCE: usize = 16;
/// Partitions that the catalog's leader has under way in the whole cluster at a time.
const PLANNED_AT_ONCE: usize = 64;
/// Between two looks at groups that have to catch up, or at who is there.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// The same while nothing is to be done.
const LOOK_WHEN_QUIET: Duration = Duration::from_secs(2);
/// A look visits all partitions. With this pause, a series of changes takes the same share of the CPU in a large cluster.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);

/// A node that does not answer, or has no room, for so long holds up nobody.
const AWAY_AFTER: Duration = Duration::from_secs(60);
/// After so long what was to come to it goes elsewhere.
const GONE_AFTER: Duration = Duration::from_secs(600);
/// How long what a partition takes on a disk is taken for what it was.
const MEASURED_FOR: Duration = Duration::from_secs(60);
/// How many times the partitions to move are chosen again because there is no disk space for some of them.
const CHOICES: usize = 4;

pub(super) struct Moves {
    router: Router,
    log: Logger,
    /// The last group for which a step was taken: the others come first.
    last: GroupId,
    /// Since when nodes don't answer, or have no room on their disks.
    missed: BTreeMap<NodeId, Instant>,
    /// How large partitions are that were to move, and since when that is known.
    sizes: BTreeMap<GroupId, (u64, Instant)>,
}

/// What a group's leader does next.
#[derive(PartialEq, Eq, Debug)]
enum Action {
    Change(Vec<MemberChange>),
    Wait,
    /// The catalog is to hear of the members.
    Report,
}

impl LeaderTask for Moves {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        let DriverStatus { full, differing, damaged, .. } = self.router.driver().status().await.unwrap_or_default();
        let nodes = self.look_at_nodes(&tick.catalog, &full);
        self.take_out(&tick.catalog, &differing, &damaged).await;
        let planned = self.plan(tick, &nodes).await;
        let (under_way, stepped) = self.take_steps(tick, &nodes.up).await;
        if stepped {
            return Next::Now;
        }
        // A thousand new leaders report one by one: they are looked at together.
        if planned || under_way {
            return Next::OnChange { earliest: LOOK_AGAIN, latest: LOOK_AGAIN };
        }
        let pause = PAUSE_PER_PARTITION * tick.catalog.partition_count() as u32;
        Next::OnChange { earliest: pause.clamp(LOOK_AGAIN, LOOK_WHEN_QUIET), latest: LOOK_WHEN_QUIET }
    }
}

impl Moves {
    pub fn new(router: Router, log: Logger) -> Moves {
        Moves { router, log, last: GroupId::CATALOG, missed: BTreeMap::new(), sizes: BTreeMap::new() }
    }

    /// How the nodes are, and since when.
    fn look_at_nodes(&mut self, catalog: &Catalog, full: &[NodeId]) -> Standing {
        let mut up = self.router.up();
        up.retain(|node| !full.contains(node));
        let now = Instant::now();
        self.missed.retain(|node, _| !up.contains(node) && catalog.node(*node).is_some());
        for node in catalog.nodes().filter(|node| !up.contains(&node.id)) {
            self.missed.entry(node.id).or_insert(now);
        }
        let since = |least: Duration| {
            let missed = self.missed.iter().filter(|(_, since)| now - **since >= least);
            missed.map(|(node, _)| *node).collect()
        };
        let steady = self.router.peers().unacknowledged();
        Standing { away: since(AWAY_AFTER), gone: since(GONE_AFTER), up, steady, room: DiskSpace::default() }
    }

    /// Repeats the request while a plan still includes them. Diverged replicas vote until their groups have settled
    /// without them.
    async fn take_out(&self, catalog: &Catalog, differing: &[Differing], damaged: &[DamagedReplica]) {
        let condemned = differing.iter().filter(|one| one.is_to_go).map(|one| (one.group, one.replica));
        let going = condemned.chain(damaged.iter().map(|one| (one.group, one.replica)));
        let changes = going.filter_map(|(group, replica)| balance::without(catalog, group, replica));
        join_all(changes.map(|change| self.propose(None, change))).await;
    }

    /// Says which groups are to change, if the catalog's group is led here. Whether anything was said.
    async fn plan(&mut self, tick: &Tick, nodes: &Standing) -> bool {
        let Some(leader) = tick.leadership(GroupId::CATALOG) else { return false };
        let mut changes = self.changes(&tick.catalog, nodes).await;
        changes.extend(tick.catalog.replication_changes(&nodes.up, PLANNED_AT_ONCE));
        let proposed = changes.into_iter().map(|change| self.propose(Some(leader), change));
        join_all(proposed).await.contains(&true)
    }

    /// What is to be proposed. How large partitions are is asked once they are to move: there may be 20,000 of them.
    async fn changes(&mut self, catalog: &Catalog, nodes: &Standing) -> Vec<CatalogCommand> {
        let mut changes = balance::next_changes(catalog, nodes, PLANNED_AT_ONCE);
        let comes = |change: &CatalogCommand| has_newcomer(catalog, change);
        if !changes.iter().any(|change| comes(change).is_some()) {
            return changes;
        }
        self.sizes.retain(|_, (_, since)| since.elapsed() < MEASURED_FOR);
        let free = self.router.room().await;
        for _ in 0..CHOICES {
            let moving = catalog.moving().map(|partition| partition.group);
            let unknown: Vec<GroupId> = changes
                .iter()
                .filter_map(comes)
                .chain(moving)
                .filter(|group| !self.sizes.contains_key(group))
                .collect();
            if !unknown.is_empty() {
                let (sizes, now) = (self.router.sizes(unknown).await, Instant::now());
                self.sizes.extend(sizes.into_iter().map(|(group, size)| (group, (size, now))));
            }
            let sizes = self.sizes.iter().map(|(group, (size, _))| (*group, *size)).collect();
            let nodes = Standing { room: DiskSpace { free: free.clone(), sizes }, ..nodes.clone() };
            changes = balance::next_changes(catalog, &nodes, PLANNED_AT_ONCE);
            if changes.iter().filter_map(comes).all(|group| self.sizes.contains_key(&group)) {
                return changes;
            }
        }
        changes.retain(|change| comes(change).is_none_or(|group| self.sizes.contains_key(&group)));
        changes
    }

    /// One step for some of the groups that are led here and are to change: whether there are any, and whether one got on.
    /// While there are none, members are reported that were last reported by a leader of an earlier level.
    async fn take_steps(&mut self, tick: &Tick, up: &BTreeSet<NodeId>) -> (bool, bool) {
        let catalog = &tick.catalog;
        let led = |partition: &Arc<CatalogPartition>| tick.leadership(partition.group);
        // Those that wait for a voter to come, on a node which is away or full, hold up nobody.
        let can = |partition: &&Arc<CatalogPartition>| partition.newcomers().all(|voter| up.contains(&voter.node()));
        let mut leaders: Vec<Leadership> =
            catalog.moving_behind(self.last).filter(can).filter_map(led).take(AT_ONCE).collect();
        self.last = leaders.last().map_or(self.last, |leader| leader.group);
        let CatalogGroup { plan, members, .. } = catalog.catalog_group();
        let mut coming = plan.wanted.iter().flat_map(|wanted| &wanted.voters).filter(|it| !members.voters.contains(it));
        if plan.wanted.is_some() && coming.all(|voter| up.contains(&voter.node())) {
            leaders.extend(tick.leadership(GroupId::CATALOG));
        }
        if leaders.is_empty() {
            let unknown = catalog.partitions().filter(|partition| partition.plan.lacks_report());
            leaders = unknown.filter_map(led).take(AT_ONCE).collect();
        }
        let steps = leaders.iter().map(|leader| self.take_step(*leader));
        let stepped = join_all(steps).await.contains(&true);
        (!leaders.is_empty(), stepped)
    }

    /// A group's plan is read again once this node is known to lead it, and in which term. So a change from an earlier
    /// plan cannot outlive its leader, and a report that names a plan covers all changes made until then.
    async fn take_step(&self, leader: Leadership) -> bool {
        let Ok(Some(now)) = self.router.driver().membership(leader).await else { return false };
        let Ok(catalog) = self.router.fresh_catalog().await else { return false };
        let Some((plan, known)) = plan_of(&catalog, leader.group) else { return false };
        match next_action(&catalog, (plan, known), &now, self.router.up()) {
            Action::Change(changes) => {
                let promotion = early_promotion(&changes, &now, &self.router.peers().health());
                self.change(leader, promotion.map_or(changes, |it| vec![it])).await
            }
            Action::Wait => false,
            Action::Report => self.report(leader, &now, (plan, known), catalog.as_of()).await,
        }
    }

    async fn change(&self, leader: Leadership, changes: Vec<MemberChange>) -> bool {
        let (group, text) = (leader.group, balsa_common::telemetry::listed(&changes));
        match self.router.driver().change_members(leader, changes).await {
            Ok(_) => {
                info!(self.log, "changing Raft membership"; "group" => %group, "changes" => text);
                true
            }
            Err(error) => {
                debug!(self.log, "cannot change Raft membership yet"; "group" => %group, "changes" => text, "reason" => %error);
                false
            }
        }
    }

    /// Reports the members to the catalog if they are settled and this node has led since `before`; a deposed leader
    /// does not know what its successor does. Removed members may delete their files after the report, so their
    /// replacements must have the whole log first.
    async fn report(
        &self,
        leader: Leadership,
        before: &Membership,
        (plan, known): (&ReplicaPlan, &Members),
        as_of: Option<Revision>,
    ) -> bool {
        if !before.settled || self.router.driver().tail(leader.group).await.is_err() {
            return false;
        }
        match self.router.driver().membership(leader).await {
            Ok(Some(now)) if now.settled => {
                let members = Members::from_conf_state(now.index, &now.conf);
                let mut came = members.voters.iter().filter(|voter| !known.voters.contains(voter));
                // One that is lost never will: until another has its place, nobody lets go what it had.
                if !came.all(|voter| now.current.contains(voter) || plan.is_lost(*voter)) {
                    return false;
                }
                self.propose(None, CatalogCommand::ReportMembers { group: leader.group, members, as_of }).await
            }
            _ => false,
        }
    }

    /// The catalog's `leader` proposes its own plans. Anything else goes to whichever node leads the catalog.
    async fn propose(&self, leader: Option<Leadership>, command: CatalogCommand) -> bool {
        let text = format!("{command:?}");
        let committed = match leader {
            Some(leader) => self.router.propose_as(leader, command.encode()).await,
            None => self.router.propose(GroupId::CATALOG, command.encode()).await,
        };
        match committed {
            Ok(committed) => {
                if let CommandResult::Rejected(rejection) = committed.result {
                    debug!(self.log, "the metadata update for a replica move was rejected"; "command" => text, "reason" => %rejection);
                    return false;
                }
                true
            }
            Err(error) => {
                debug!(self.log, "cannot record a replica move in the cluster metadata yet"; "command" => text, "reason" => %error);
                false
            }
        }
    }
}

/// `known` are the members that the catalog has heard of, `up` the nodes that can be reached.
fn next_action(
    catalog: &Catalog,
    (plan, known): (&ReplicaPlan, &Members),
    now: &Membership,
    mut up: BTreeSet<NodeId>,
) -> Action {
    let is_known = known.has_same(&now.conf) && plan.is_reported();
    let (voters, learners) = match &plan.wanted {
        Some(wanted) => (&wanted.voters, &wanted.learners),
        None => (&known.voters, &known.learners),
    };
    let promotes = |change: &MemberChange| matches!(change, MemberChange::Promote(_));
    up.retain(|node| catalog.node(*node).is_none() || !catalog.is_lost(*node));
    match next_step(now, voters, learners, &up) {
        // Nobody votes of whom the catalog does not know: what it says of members decides what becomes of files.
        Step::Change(changes) if is_known || !changes.iter().any(promotes) => Action::Change(changes),
        Step::Wait(_) if is_known => Action::Wait,
        Step::Change(_) | Step::Wait(_) | Step::Done => Action::Report,
    }
}

/// A leader that is to leave first hands over to a voter that stays, and an unhealthy one would hand leadership straight
/// back. So a newcomer that is healthier than all of those is promoted in a step of its own.
fn early_promotion(changes: &[MemberChange], now: &Membership, health: &HealthTable) -> Option<MemberChange> {
    let voters = now.conf.voters.iter().map(|id| ReplicaId(*id));
    let staying = voters.filter(|voter| changes.iter().all(|change| change.replica() != *voter));
    let best = staying.map(|voter| health.rank(voter.node())).min()?;
    changes.iter().copied().find(|it| matches!(it, MemberChange::Promote(id) if health.rank(id.node()) < best))
}

/// The partition that a change brings to a node that has none of it.
fn has_newcomer(catalog: &Catalog, change: &CatalogCommand) -> Option<GroupId> {
    let CatalogCommand::PlaceReplicas { group, voters, .. } = change else { return None };
    let present = catalog.partition(*group)?.nodes();
    voters.iter().any(|node| !present.contains(node)).then_some(*group)
}

/// What a group is to become, and the members that the catalog knows.
fn plan_of(catalog: &Catalog, group: GroupId) -> Option<(&ReplicaPlan, &Members)> {
    if group == GroupId::CATALOG {
        let group = catalog.catalog_group();
        return Some((&group.plan, &group.members));
    }
    catalog.partition(group).map(|partition| (&partition.plan, &*partition.members))
}

#[cfg(test)]
mod tests;
