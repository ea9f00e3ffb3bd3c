//! Unsafe recovery of a partition that has permanently lost its majority, and the resulting data-loss reports.
//!
//! This module decides whether recovery is allowed, and which replica's log to keep. The catalog records the decision,
//! and that replica's node carries it out (`node::tasks::succession`).
//!
//! [`Recovery`] owns no state, and proposes only to the catalog. It calls these capabilities: `access`.

mod consumers_summary;

use super::{Cause, Service, ServiceError};
use crate::hop::ConsumersSummary;
use crate::router::Router;
use balsa_access::Operation;
use balsa_archive::{Folder, Salvage};
use balsa_common::clock::utc_text;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId, Term};
use balsa_common::telemetry::listed;
use balsa_group::driver::CommandError;
use balsa_group::machine::StateMachine;
use balsa_group::rebuild::LogEnd;
use balsa_peers::Piece;
use balsa_state::catalog::balance::open_nodes;
use balsa_state::catalog::{Account, Catalog, CatalogPartition, RecoveryCommand, TopicKind};
use balsa_state::consumers::SetBack;
use balsa_state::loss::{account, with_torn_transactions, Ending};
use balsa_state::Machine;
use balsa_storage::segments::Segments;
use balsa_storage::segments::SegmentsError;
use futures::future::join_all;
use std::collections::BTreeSet;

/// What a recovery does, or would do.
#[derive(Clone, Debug)]
pub struct RecoveryPlan {
    /// The lost group.
    pub group: GroupId,
    /// The node whose replica is kept; `None` if no replica survives.
    pub survivor: Option<NodeId>,
    pub account: String,
}

/// A replica that is left.
struct Survivor {
    group: GroupId,
    end: LogEnd,
    /// The new history begins in a later term.
    term: Term,
}

/// Recovers partitions that have lost their majority.
#[derive(Clone, Copy)]
pub struct Recovery<'a> {
    service: &'a Service,
    router: &'a Router,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn recovery(&self) -> Recovery<'_> {
        Recovery { service: self, router: self.router() }
    }
}

impl Recovery<'_> {
    /// Plans the recovery of a partition, and executes it if `confirmed` names the group from an earlier plan.
    ///
    /// # Errors
    /// If the partition has a majority, or may regain one because an unreachable node with a replica has not been
    /// declared lost.
    pub async fn recover_partition(
        self,
        (topic, number): (&str, u32),
        confirmed: Option<GroupId>,
    ) -> Result<RecoveryPlan, ServiceError> {
        self.service.access().permit_administration(Operation::Alter)?;
        let catalog = self.service.newest_catalog().await?;
        let partition = match TopicKind::of(topic) {
            TopicKind::Records => self.service.target_in_cluster(Operation::Alter, topic, number).await?.partition,
            kind => self
                .service
                .internal_partition(kind)
                .filter(|_| number == 0)
                .ok_or(Cause::UnknownTopic(topic.to_owned()))?,
        };
        let (group, name) = (partition.group, format!("{topic}/{number}"));
        if confirmed.is_some_and(|confirmed| confirmed != group) || catalog.partition(group).is_none() {
            return Err(Cause::Invalid(format!("{name} was recovered or recreated in the meantime")).into());
        }
        let lost = self.lost_nodes(&catalog, &partition, &name)?;
        let best = self.best_survivor(&catalog, &partition, &name).await?;
        let (archived, uploaded_term, source) =
            match Box::pin(self.archived_ending(&catalog, &partition, best.as_ref())).await {
                Ok(found) => found,
                Err(error) if best.is_some() && confirmed.is_some() && catalog.tiering(partition.topic).is_active => {
                    let advice = format!("to recover without it, first run: balsa archive pause {topic}");
                    return Err(
                        Cause::Overloaded(format!("the archive may have more of {name} ({error}); {advice}")).into()
                    );
                }
                // The objects stay until an operator releases them.
                Err(error) if best.is_some() => {
                    (None, Term::ZERO, format!(", although the archive may have more ({error})"))
                }
                Err(error) => return Err(Cause::of_read(name, error).into()),
            };
        // A later scan takes the objects with the highest term for the newest.
        let term = best.as_ref().map_or(uploaded_term, |best| best.term.max(uploaded_term));
        let best = best.filter(|_| archived.is_none());
        let ending = match &best {
            Some(Survivor { end: end @ LogEnd { base, agreed, .. }, .. }) => Ending {
                tail: base.tail,
                agreed: *agreed,
                lacking: end.lacking().filter(|_| partition.kind().has_records()).unwrap_or_default(),
                stable: end.stable().filter(|_| partition.kind() == TopicKind::Records),
                time: Some(base.timestamp),
                ..Ending::of_nothing(&partition)
            },
            None => archived.unwrap_or_else(|| Ending::of_nothing(&partition)),
        };
        let consumers = self.affected_consumers(&catalog, (&partition, ending.tail), best.as_ref()).await;
        let set_back = consumers.as_ref().map(|consumers| {
            let (topic, partition) = (partition.topic, partition.number);
            let rewound = consumers.rewound.iter().cloned();
            Vec::from_iter(rewound.map(|(group, was)| SetBack { group, topic, partition, was }))
        });
        let may_tear = ending.stable.is_some()
            || consumers.is_some_and(|consumers| consumers.has_transactions)
            || (matches!(partition.kind(), TopicKind::Records | TopicKind::Consumers)
                && self.hosts_transactions(&catalog));
        let survivor = best.as_ref().map(|best| best.end.replica.node());
        let node = survivor
            .or_else(|| open_nodes(&catalog).find(|node| self.service.up().contains(node)))
            .unwrap_or(self.service.node());
        let given_up =
            if lost.is_empty() { String::new() } else { format!("; permanently retired: node {}", listed(&lost)) };
        let head = format!("{name} resumes on node {node}{source}{given_up}. Any writes after this point are lost:");
        let head = if may_tear { with_torn_transactions(&head) } else { head };
        let account = account(&head, &[Ending { set_back: set_back.clone().unwrap_or_default(), ..ending }]);
        if confirmed.is_some() {
            // Their last leader may have survived: it tells the offsets, and can't change them without a majority.
            let are_offsets_gone = partition.kind() == TopicKind::Records
                && self.service.internal_partition(TopicKind::Consumers).is_some_and(|it| catalog.needs_recovery(&it));
            if set_back.is_none() || are_offsets_gone {
                let what = format!("the committed offsets of {name} are unavailable");
                return Err(match are_offsets_gone {
                    true => Cause::Invalid(format!("{what}; recover :consumers first")).into(),
                    false => Cause::Overloaded(what).into(),
                });
            }
            let replace = RecoveryCommand::Replace {
                group,
                source: best.as_ref().map(|best| best.group),
                node,
                term,
                given_up: lost.iter().filter_map(|node| Some(catalog.node(*node)?.incarnation)).collect(),
                account: account.as_str().into(),
            };
            let agreed = self.service.replicate(&name, GroupId::CATALOG, replace.change());
            let agreed = self.service.access().audited(format!("recover {name}"), agreed).await?;
            self.router.await_applied(agreed.mark).await; // it is committed, even if this node lags
        }
        Ok(RecoveryPlan { group, survivor, account })
    }

    /// Where the partition's objects end, if the recovery continues there; the last term that they know; and words for
    /// the report.
    async fn archived_ending(
        self,
        catalog: &Catalog,
        partition: &CatalogPartition,
        best: Option<&Survivor>,
    ) -> Result<(Option<Ending>, Term, String), SegmentsError> {
        if !catalog.is_archived(partition.topic) {
            return Ok(Default::default());
        }
        let (bucket, folder, clusters) = (self.router.bucket()?, Folder::of(partition), catalog.archive_clusters());
        let (end, agreed) = best.map(|it| (it.end.base.clone(), it.end.agreed)).unwrap_or_default();
        let Salvage { newest, inventory, term, unused } = bucket.salvage(folder, &clusters, &end, agreed).await?;
        let Some(row) = newest else {
            return Ok((None, term, unused.map(|why| format!(", although {why}")).unwrap_or_default()));
        };
        let stable = bucket.state_after(folder, &row).await?.machine().unstable_from();
        let (tail, time) = (row.to.offset, Some(row.to.time));
        let trim = bucket
            .noted_trim(folder, &inventory)
            .await?
            .map(|offset| format!(" (repeat the trim before offset {offset} or later)"));
        let ending = Ending { tail, agreed: tail, time, stable, damage: unused, ..Ending::of_nothing(partition) };
        Ok((Some(ending), term.max(row.to.term), format!(" from its archived objects{}", trim.unwrap_or_default())))
    }

    /// The partition's nodes that an operator has declared lost. They must be unreachable, and all its other nodes
    /// reachable.
    fn lost_nodes(self, catalog: &Catalog, partition: &CatalogPartition, name: &str) -> Result<Vec<NodeId>, Cause> {
        let named =
            partition.members.replicas().chain(partition.plan.wanted.iter().flat_map(|wanted| wanted.replicas()));
        let nodes: BTreeSet<NodeId> =
            named.filter(|replica| !partition.plan.is_lost(*replica)).map(ReplicaId::node).collect();
        let (lost, others): (Vec<NodeId>, Vec<NodeId>) = nodes.into_iter().partition(|node| catalog.is_lost(*node));
        let up = self.service.up();
        if let Some(node) = lost.iter().find(|node| up.contains(node)) {
            return Err(Cause::Invalid(format!(
                "node {node} is back, with a replica of {name}: balsa node replace {node} --undo"
            )));
        }
        match others.iter().find(|node| !up.contains(node)) {
            Some(node) => Err(Cause::Invalid(format!(
                "node {node} has a replica of {name} but is unreachable; start it, or declare it lost: balsa node \
                 replace {node} --force"
            ))),
            None => Ok(lost),
        }
    }

    /// The replica that would win an election: the highest last term, then the longest log. Every node is asked, since
    /// the catalog may not know the newest members, and a node that the partition moved away from may have its files.
    async fn best_survivor(
        self,
        catalog: &Catalog,
        partition: &CatalogPartition,
        name: &str,
    ) -> Result<Option<Survivor>, Cause> {
        let succession = catalog.succession(partition.group);
        if let Some(founder) = succession.map(|it| it.founder).filter(|founder| !partition.plan.is_lost(*founder)) {
            if self.service.up().contains(&founder.node()) {
                return Err(Cause::Invalid(format!("node {} is already recovering {name}", founder.node())));
            }
        }
        let groups = [Some(partition.group), succession.and_then(|succession| succession.source)];
        let asked =
            groups.into_iter().flatten().flat_map(|group| self.service.up().into_iter().map(move |node| (group, node)));
        let asked: Vec<(GroupId, NodeId)> = asked.collect();
        let answers = join_all(asked.iter().map(|(group, node)| self.log_end(*node, *group))).await;
        let mut survivors = Vec::new();
        for ((group, node), answer) in asked.into_iter().zip(answers) {
            let silent = format!(
                "node {node} did not report the state of its replica of {name}; `balsa status` shows whether the \
                 replica is fenced"
            );
            let end = answer.ok_or(Cause::Overloaded(silent))?;
            survivors.extend(end.map(|end| Survivor { group, term: end.base.term, end }));
        }
        let is_complete = |end: &LogEnd| !partition.kind().has_records() || end.lacking().is_none();
        let reach = |survivor: &Survivor| {
            (survivor.end.base.term, survivor.end.base.index, is_complete(&survivor.end), !survivor.end.is_leftover())
        };
        survivors.sort_by_key(reach);
        let mut replicas = survivors.iter().filter(|it| !it.end.is_leftover());
        let there: Vec<u64> =
            replicas.clone().filter(|it| it.group == partition.group).map(|it| it.end.replica.0).collect();
        let is_majority =
            |voters: &Vec<u64>| voters.iter().filter(|voter| there.contains(voter)).count() > voters.len() / 2;
        let can_elect = replicas.next_back().map(|best| &best.end.base.conf_state).is_some_and(|conf| {
            is_majority(&conf.voters) && (conf.voters_outgoing.is_empty() || is_majority(&conf.voters_outgoing))
        });
        // A partition that was made a moment ago has no replica yet, and loses none.
        let is_there = |voter: &ReplicaId| !partition.plan.is_lost(*voter) && !catalog.is_lost(voter.node());
        let is_new = there.is_empty() && partition.leader.is_none() && partition.members.voters.iter().all(is_there);
        if can_elect || is_new {
            return Err(Cause::Invalid(format!("{name} has a majority; there is nothing to recover")));
        }
        let term = survivors.last().map_or(Term::ZERO, |newest| newest.term);
        if catalog.recovers_previous_logs(partition.topic) {
            for incomplete in survivors.iter_mut().filter(|it| !is_complete(&it.end) && !it.end.is_leftover()) {
                let node = incomplete.end.replica.node();
                let silent = || Cause::Overloaded(format!("node {node} did not report its previous log of {name}"));
                if let Some(previous) = self.previous_end(node, incomplete.group).await.ok_or_else(silent)? {
                    incomplete.end = previous;
                }
            }
            survivors.sort_by_key(reach);
        }
        let best = survivors.pop().filter(|best| Segments::has_files(&best.end.base)); // a newcomer's may be empty
        Ok(best.map(|best| Survivor { term, ..best }))
    }

    /// What a replica had before it began to catch up from a snapshot; the outer `None` if its node does not say.
    async fn previous_end(self, node: NodeId, group: GroupId) -> Option<Option<LogEnd>> {
        match node == self.service.node() {
            true => self.router.driver().previous_end(group).await.ok()?.ok(),
            false => LogEnd::decode(self.router.peers().fetch(node, group, Piece::PreviousEnd).await?),
        }
    }

    /// What a node has of a group; the outer `None` if it does not say.
    async fn log_end(self, node: NodeId, group: GroupId) -> Option<Option<LogEnd>> {
        if node != self.service.node() {
            return LogEnd::decode(self.router.peers().fetch(node, group, Piece::End).await?);
        }
        match self.router.driver().log_end(group).await {
            Ok(end) => end.ok().map(Some),
            // A diverged replica does not report, but may have the longest log.
            Err(CommandError::NotHosted(_)) if self.router.driver().replica(group).is_none() => {
                self.router.driver().leftover_end(group).await.ok()?.ok()
            }
            Err(_) => None,
        }
    }

    /// The consumer groups and transactions that a recovery affects; `None` if their log has no leader that answers.
    async fn affected_consumers(
        self,
        catalog: &Catalog,
        cut: (&CatalogPartition, Offset),
        best: Option<&Survivor>,
    ) -> Option<ConsumersSummary> {
        match (cut.0.kind(), catalog.internal_group(TopicKind::Consumers), best) {
            (TopicKind::Records, Some(group), _) => {
                let end = self.log_end(self.router.leader_node(group)?, group).await??;
                self.consumers_at(group, &end, cut).await
            }
            (TopicKind::Consumers, _, Some(best)) => {
                // A large state in leftover files is loaded only by the recovery itself.
                let unknown = ConsumersSummary { has_transactions: !best.end.base.has_state(), ..Default::default() };
                Some(self.consumers_at(best.group, &best.end, cut).await.unwrap_or(unknown))
            }
            _ => Some(ConsumersSummary::default()),
        }
    }

    /// The same according to the replica of `group` that has reported `end`.
    async fn consumers_at(
        self,
        group: GroupId,
        end: &LogEnd,
        (partition, tail): (&CatalogPartition, Offset),
    ) -> Option<ConsumersSummary> {
        if !end.base.has_state() {
            return self.consumers_summary_at(end.replica.node(), group, (partition.group, tail)).await;
        }
        let view = Machine::restore(&end.base.state).ok()?.view();
        Some(ConsumersSummary::of(view.consumers()?, Some(((partition.topic, partition.number), tail))))
    }

    /// Whether transactions have written to a replica on this node. The coordinator's state may be lost.
    fn hosts_transactions(self, catalog: &Catalog) -> bool {
        catalog.partitions().filter_map(|it| self.router.partition(it.group)).any(|view| view.transactions.is_some())
    }

    /// The accounts of all restores and recoveries. Those up to `read_through` count as read from now on.
    ///
    /// # Errors
    /// Without the right; or, to mark any, without a majority of the catalog.
    pub async fn accounts(self, read_through: u64) -> Result<Vec<Account>, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        if read_through > 0 {
            self.service.access().permit_cluster(Operation::Alter)?;
            let read = RecoveryCommand::Read { through: read_through }.change();
            let agreed = self.service.replicate("the data-loss reports", GroupId::CATALOG, read);
            let agreed = self
                .service
                .access()
                .audited(format!("mark data-loss reports as read, through {read_through}"), agreed)
                .await?;
            self.router.await_applied(agreed.mark).await;
        }
        let catalog = self.service.newest_catalog().await.unwrap_or_else(|_| self.router.catalog());
        Ok(catalog.accounts().cloned().collect())
    }

    /// Points to accounts that nobody has read.
    pub(super) fn unread_note(self) -> Option<String> {
        let catalog = self.router.catalog();
        let last = catalog.accounts().filter(|account| !account.is_read).last()?;
        Some(format!(
            "records may have been lost in a restore or an unsafe recovery on {}: see `balsa recover show`",
            utc_text(last.at)
        ))
    }
}

#[cfg(test)]
mod tests;
