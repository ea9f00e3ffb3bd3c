//! Reads the surviving data of a cluster whose catalog has lost its majority from the directories of stopped nodes.
//!
//! For each group it picks the replica that would win an election: the highest last term, then the longest log. All of
//! its entries are kept, committed or not, because any of them may have been acknowledged. A diverged replica
//! contributes its entries, never its state. Leftover files are used if they contain more than any replica. A
//! replica of a compacted partition counts with its previous log until it has caught up.

use super::forks::Committed;
use super::new_cluster::{in_order, set_back, Endings, SurvivingData};
use balsa_common::ids::{ClusterId, GroupId, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_common::level::Level;
use balsa_common::telemetry::listed;
use balsa_group::host::{dir_name, replica_of_dir};
use balsa_group::leftover::{former_journal, LeftoverLog};
use balsa_group::machine::StateMachine;
use balsa_group::previous_log::PreviousLog;
use balsa_group::quarantine::diverged_in;
use balsa_group::rebuild::Rebuilding;
use balsa_node::identity::{self, LOCK};
use balsa_node::log_copy::{RecoveryError, StoredLog, StoredState};
use balsa_node::{retired, rollback};
use balsa_state::catalog::{Catalog, CatalogPartition, TopicKind};
use balsa_state::consumers::Consumers;
use balsa_state::loss::{with_torn_transactions, Ending};
use balsa_state::Machine;
use balsa_storage::disk::{Disk, LockGuard};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{newest_dir, Journal, Recovered, RecoveredGroup};
use balsa_storage::segments::inspect::segments_in;
use balsa_storage::segments::{SegmentSource, Segments};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// An operator appends this to the directory of a damaged large state, to recover without that replica.
const OMITTED: &str = ".omitted";

/// The plan of a recovery. No node starts with one of the directories as long as this lives.
pub struct Survivors {
    pub surviving_data: SurvivingData,
    /// The nodes whose directories are there.
    pub nodes: BTreeMap<NodeId, PathBuf>,
    /// The directories are a majority of the catalog's voters: they could simply be started.
    pub has_majority: bool,
    /// Of all partitions, by topic and number.
    pub endings: Vec<Ending>,
    _locks: Vec<Box<dyn LockGuard>>,
}

/// What a node has of groups of which it has no replica.
struct Unused {
    groups: BTreeSet<GroupId>,
    groups_dir: PathBuf,
    former_journal: Recovered,
}

impl Unused {
    async fn of(disk: &dyn Disk, dir: &Path, recovered: &Recovered) -> Unused {
        let groups_dir = dir.join("groups");
        let (paths, former_journal) = (disk.list(&groups_dir).await, former_journal(disk, &groups_dir).await);
        let group_of = |path: PathBuf| Some(replica_of_dir(path.file_name()?.to_str()?)?.0);
        let groups = paths.into_iter().flatten().filter_map(group_of).chain(former_journal.groups.keys().copied());
        let groups = groups.filter(|group| !recovered.groups.contains_key(group)).collect();
        Unused { groups, groups_dir, former_journal }
    }
}

/// The best replica of a group so far.
struct Best {
    node: NodeId,
    stored: RecoveredGroup,
    /// The last term that any replica knows.
    term: Term,
    /// The other replicas.
    others: Vec<(NodeId, RecoveredGroup)>,
}

impl Best {
    /// The replica that would win without this one.
    fn runner_up(mut self) -> Option<Best> {
        self.others.sort_by_key(|(_, stored)| last_of(stored));
        let (node, stored) = self.others.pop()?;
        Some(Best { node, stored, ..self })
    }

    /// Appends any further entries of a diverged replica. False if they do not continue this log.
    fn take_entries(&mut self, other: RecoveredGroup) -> bool {
        self.term = self.term.max(Term(other.hard_state.term.max(last_of(&other).0)));
        if last_of(&other) <= last_of(&self.stored) {
            return true;
        }
        // Both bases are committed. So the logs are the same up to the later one, if this one reaches it.
        let (own, joint) = (&mut self.stored, (other.base.term.0, other.base.index.0));
        if own.base.index < other.base.index && !own.entries.iter().any(|entry| (entry.term, entry.index) == joint) {
            return false;
        }
        own.entries.retain(|entry| entry.index <= other.base.index.0);
        own.entries.extend(other.entries.into_iter().filter(|entry| entry.index > own.base.index.0));
        own.hard_state.commit = own.hard_state.commit.max(other.hard_state.commit);
        true
    }
}

fn last_of(stored: &RecoveredGroup) -> (u64, u64) {
    stored.entries.last().map_or((stored.base.term.0, stored.base.index.0), |last| (last.term, last.index))
}

impl Survivors {
    /// Reads the directories without changing them.
    ///
    /// # Errors
    /// If one is in use, is damaged or belongs to another cluster; none contains the catalog; their logs have forked;
    /// or a diverged replica is needed.
    pub async fn read(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<Survivors, RecoveryError> {
        let (mut nodes, mut locks, mut cluster) = (BTreeMap::new(), Vec::new(), None);
        let mut best: BTreeMap<GroupId, Best> = BTreeMap::new();
        let (mut condemned, mut unused, mut rolled_back) = (Vec::new(), Vec::new(), BTreeSet::new());
        let (mut committed, mut omitted, mut cut_short) = (Vec::new(), Vec::new(), BTreeMap::new());
        for dir in dirs {
            let (node, its_cluster, journal) = look_at(disk, dir, &mut locks).await?;
            if *cluster.get_or_insert(its_cluster) != its_cluster {
                let (first, dir) = (dirs[0].display(), dir.display());
                return Err(RecoveryError::Refused(format!("{first} and {dir} belong to different clusters")));
            }
            if let Some(twin) = nodes.insert(node, dir.clone()) {
                let (twin, dir) = (twin.display(), dir.display());
                return Err(RecoveryError::Refused(format!(
                    "{twin} and {dir} both belong to node {node}; specify only the newer one"
                )));
            }
            let mut damage = Vec::new();
            let recovered = Journal::look(disk, &journal, &mut damage).await?;
            // Passing over a damaged replica would lose what it alone has, unnamed.
            damage.into_iter().next().map_or(Ok(()), Err)?;
            cut_short.extend(recovered.damaged.iter().map(|(group, damage)| (*group, damage.to_string())));
            if rollback::reason(disk, &journal).await?.is_some() {
                rolled_back.insert(node);
            }
            unused.push(Unused::of(disk, dir, &recovered).await);
            let mut verdicts = diverged_in(disk, dir).await;
            let names = BTreeSet::from_iter(disk.list(&dir.join("groups")).await.unwrap_or_default());
            for (group, stored) in recovered.groups {
                let renamed = dir.join("groups").join(dir_name(group, stored.generation) + OMITTED);
                match verdicts.remove(&(group, stored.generation)) {
                    _ if !stored.base.has_state() && names.contains(&renamed) => omitted.push((group, stored)),
                    Some(verdict) => condemned.push((group, stored, verdict)),
                    None => {
                        committed.extend(Committed::of((group, &stored), dir)?.map(|entry| (group, node, entry)));
                        offer(&mut best, group, node, stored);
                    }
                }
            }
        }
        for (group, node, entry) in committed {
            let Best { node: other, stored, .. } = &best[&group];
            if node != *other && entry.is_missing_in(disk, (group, stored), &nodes[other]).await? {
                return Err(forked(&nodes[&node], &nodes[other], &rolled_back));
            }
        }
        for (group, stored, verdict) in condemned {
            if !best.get_mut(&group).is_some_and(|best| best.take_entries(stored)) {
                return Err(RecoveryError::Refused(format!(
                    "{} marks a replica as diverged: its state is wrong, but it has entries that no other \
                     directory has; remove that file to accept both the state and the entries, or omit its \
                     directory",
                    verdict.display()
                )));
            }
        }
        for (group, stored) in omitted {
            best.entry(group).and_modify(|best| _ = best.take_entries(stored));
        }
        let no_catalog =
            || RecoveryError::NotFound("none of these directories contains the cluster metadata".to_owned());
        let (end, _) = end_of(best.get(&GroupId::CATALOG).ok_or_else(no_catalog)?, &nodes)?;
        let Machine::Catalog(catalog) = end.machine() else { return Err(no_catalog()) };
        let catalog = Catalog::clone(catalog.catalog());
        let cluster = catalog.cluster().ok_or_else(no_catalog)?.id;
        let given_up: Vec<NodeId> = catalog.nodes().map(|node| node.id).filter(|id| !nodes.contains_key(id)).collect();
        let voters = end.base().conf_state.voters;
        let voting = voters.iter().map(|voter| ReplicaId(*voter).node());
        let there = voting.filter(|node| nodes.contains_key(node) && !rolled_back.contains(node));
        let has_majority = there.count() > voters.len() / 2;
        let mut surviving_data = SurvivingData {
            states: BTreeMap::from([(GroupId::CATALOG, Base { term: best[&GroupId::CATALOG].term, ..end.base() })]),
            large_states: BTreeMap::new(),
            logs: BTreeMap::new(),
            damage: cut_short,
            head: head(cluster, &nodes, &given_up),
            absent: Vec::new(),
            time: catalog.timestamp(),
            gives_up: true,
            catalog,
        };
        let endings = surviving_data.take_in(disk, (best, &unused), &nodes).await?;
        Ok(Survivors { surviving_data, nodes, has_majority, endings, _locks: locks })
    }

    /// Keeps the old directories from running again, once the new cluster stands. Returns those that can't be marked.
    pub async fn give_up(&self, disk: &dyn Disk, successor: ClusterId) -> Vec<(PathBuf, io::Error)> {
        let mut unmarked = Vec::new();
        for dir in self.nodes.values() {
            let reason =
                format!("cluster {successor} was recovered from this directory and now uses other directories");
            unmarked.extend(retired::write(disk, dir, &reason).await.err().map(|error| (dir.clone(), error)));
        }
        unmarked
    }
}

fn forked(one: &Path, other: &Path, rolled_back: &BTreeSet<NodeId>) -> RecoveryError {
    let (one, other) = (one.display(), other.display());
    let known = match rolled_back.is_empty() {
        true => String::new(),
        false => format!(" (known to be older copies: nodes {})", listed(rolled_back)),
    };
    RecoveryError::Refused(format!(
        "{one} and {other} have committed different entries, as happens when a node runs on an older copy of its \
         directory{known}. Each may have acknowledged records that the other lacks. Run `balsa recover plan` on each \
         alone, and continue with the directories of one history"
    ))
}

fn head(cluster: ClusterId, nodes: &BTreeMap<NodeId, PathBuf>, given_up: &[NodeId]) -> String {
    let given_up = if given_up.is_empty() { "none".to_owned() } else { listed(given_up) };
    format!(
        "recovered from cluster {cluster}, using the surviving data of nodes: {}; declared lost: {given_up}. Check \
         the users and permissions, whose last changes may be undone. Any writes after these end points are lost:",
        listed(nodes.keys())
    )
}

/// Locks a directory. Returns its node, its cluster, and the path of its journal.
async fn look_at(
    disk: &dyn Disk,
    dir: &Path,
    locks: &mut Vec<Box<dyn LockGuard>>,
) -> Result<(NodeId, ClusterId, PathBuf), RecoveryError> {
    let names = disk.list(dir).await.unwrap_or_default();
    let Some(journal) = newest_dir(&names) else {
        let data = dir.join("data");
        let hint = if names.contains(&data) { format!("; specify {}", data.display()) } else { String::new() };
        return Err(RecoveryError::NotFound(format!("{} contains no node WAL{hint}", dir.display())));
    };
    match disk.lock(&dir.join(LOCK)).await {
        Ok(lock) => locks.push(lock),
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {} // no node runs there either
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            return Err(RecoveryError::Refused(format!(
                "{} is in use, or was specified twice; stop its node first",
                dir.display()
            )));
        }
        Err(error) => return Err(RecoveryError::disk(dir, "locked")(error)),
    }
    let (node, cluster) = identity::place_of(disk, dir, Level::NEWEST).await?;
    let cluster = cluster.ok_or_else(|| RecoveryError::NotFound(format!("{} belongs to no cluster", dir.display())))?;
    Ok((node, cluster, journal.clone()))
}

fn offer(best: &mut BTreeMap<GroupId, Best>, group: GroupId, node: NodeId, stored: RecoveredGroup) {
    let term = Term(stored.hard_state.term.max(last_of(&stored).0));
    match best.get_mut(&group) {
        Some(known) => {
            known.term = known.term.max(term);
            let other = match last_of(&known.stored) >= last_of(&stored) {
                true => (node, stored),
                false => (std::mem::replace(&mut known.node, node), std::mem::replace(&mut known.stored, stored)),
            };
            known.others.push(other);
        }
        None => drop(best.insert(group, Best { node, stored, term, others: Vec::new() })),
    }
}

/// What all entries of a replica amount to, and the tail behind those that it knows to be committed.
fn end_of(best: &Best, dirs: &BTreeMap<NodeId, PathBuf>) -> Result<(Rebuilding<Machine>, Offset), RecoveryError> {
    let damaged = |what| RecoveryError::damaged(&dirs[&best.node], what);
    let mut log = Rebuilding::begin(&best.stored.base).map_err(damaged)?;
    let mut agreed = log.at().tail;
    for entry in &best.stored.entries {
        log.commit(entry).map_err(damaged)?;
        if entry.index <= best.stored.hard_state.commit {
            agreed = log.at().tail;
        }
    }
    Ok((log, agreed))
}

impl SurvivingData {
    /// Takes in the best replica of each partition, and says where they end.
    async fn take_in(
        &mut self,
        disk: &dyn Disk,
        (mut best, unused): (BTreeMap<GroupId, Best>, &[Unused]),
        dirs: &BTreeMap<NodeId, PathBuf>,
    ) -> Result<Vec<Ending>, RecoveryError> {
        let (mut endings, mut has_transactions) = (Endings::new(), false);
        for partition in self.catalog.clone().partitions() {
            let source = self.catalog.succession(partition.group).and_then(|succession| succession.source);
            let mut left =
                [Some(partition.group), source].into_iter().flatten().find_map(|group| best.remove_entry(&group));
            let mut leftover = best_leftover(disk, [Some(partition.group), source], unused).await?;
            let term = left.as_ref().map_or(Term::ZERO, |(_, best)| best.term);
            while let Some((group, best)) =
                left.as_ref().filter(|_| self.catalog.recovers_previous_logs(partition.topic))
            {
                let Some(previous) = previous_log(disk, (*group, best), dirs).await? else { break };
                let candidates = leftover.into_iter().chain([(*group, previous)]);
                leftover = candidates.max_by_key(|(_, log)| (log.ends.term, log.ends.index));
                left = left.and_then(|(group, best)| Some((group, best.runner_up()?)));
            }
            let reached = left.as_ref().map(|(_, best)| last_of(&best.stored));
            let leftover = leftover.filter(|(_, log)| Some((log.ends.term.0, log.ends.index.0)) > reached);
            let (ending, is_transactional) = match (leftover, left) {
                (Some(leftover), _) => self.take_leftover(partition, leftover)?,
                (None, Some((group, best))) => self.take_replica(disk, partition, (group, best), dirs).await?,
                (None, None) => (Ending::of_nothing(partition), false),
            };
            self.logs.entry(partition.group).and_modify(|log| log.term = log.term.max(term));
            has_transactions |= is_transactional;
            let damage = self.damage.get(&partition.group).cloned();
            endings.insert((partition.topic, partition.number), Ending { damage, ..ending });
        }
        let consumers =
            self.catalog.internal_group(TopicKind::Consumers).and_then(|group| self.catalog.partition(group));
        let consumers = match consumers {
            Some(partition) => Some(self.state_of(disk, partition).await?.1),
            None => None,
        };
        if let Some(Machine::Consumers(consumers)) = consumers {
            set_back(&mut Consumers::clone(&consumers.view()), &mut endings);
            has_transactions |= !consumers.view().transactions.is_empty();
        }
        if has_transactions {
            self.head = with_torn_transactions(&self.head);
        }
        Ok(in_order(endings))
    }

    /// Returns where the log ends, and whether transactions have written to it.
    fn take_leftover(
        &mut self,
        partition: &CatalogPartition,
        (group, log): (GroupId, LeftoverLog),
    ) -> Result<(Ending, bool), RecoveryError> {
        let ending = Ending { time: Some(log.ends.timestamp), ..Ending::of_nothing(partition) };
        if !partition.kind().has_records() {
            self.states.insert(partition.group, log.ends.clone());
            if !log.ends.has_state() {
                self.large_states.insert(partition.group, StoredState::of_leftover(group, log));
            }
            return Ok((ending, false));
        }
        let damaged = |what| RecoveryError::damaged(Path::new(&*partition.topic_name), what);
        let machine = Machine::restore(&log.ends.state).map_err(damaged)?;
        let (tail, agreed, lacking) = (log.ends.tail, log.agreed, machine.lacking(log.begins.index, log.begins.tail));
        self.logs.insert(partition.group, StoredLog::of_leftover(group, log));
        Ok((Ending { tail, agreed, lacking, stable: machine.unstable_from(), ..ending }, is_transactional(&machine)))
    }

    /// The same for a replica.
    async fn take_replica(
        &mut self,
        disk: &dyn Disk,
        partition: &CatalogPartition,
        (group, best): (GroupId, Best),
        dirs: &BTreeMap<NodeId, PathBuf>,
    ) -> Result<(Ending, bool), RecoveryError> {
        let dir = dirs[&best.node].join("groups").join(dir_name(group, best.stored.generation));
        if !partition.kind().has_records() {
            return Ok((self.take_state(disk, partition, (group, best), dir).await?, false));
        }
        let (end, agreed) = end_of(&best, dirs)?;
        let ending = Ending { time: Some(end.at().timestamp), ..Ending::of_nothing(partition) };
        let RecoveredGroup { base, entries: rest, .. } = best.stored;
        let (files, (index, tail)) = files_through(disk, &dir, group, &base).await?;
        let lacking = end.machine().lacking(index, tail);
        let (chain, base) = (base.chain, files.is_empty().then_some(base));
        let stored = StoredLog {
            group,
            files,
            base,
            chain,
            until: None,
            boundary: None,
            rest,
            agreed: Some(agreed),
            term: best.term,
            queues: Vec::new(),
        };
        self.logs.insert(partition.group, stored);
        let (tail, stable) = (end.at().tail, end.machine().unstable_from());
        Ok((Ending { tail, agreed, lacking, stable, ..ending }, is_transactional(end.machine())))
    }

    /// The same for a replica of the keys or the consumer groups. A large state is loaded once here, so the plan shows damage.
    async fn take_state(
        &mut self,
        disk: &dyn Disk,
        partition: &CatalogPartition,
        (group, best): (GroupId, Best),
        dir: PathBuf,
    ) -> Result<Ending, RecoveryError> {
        let RecoveredGroup { base, entries: rest, .. } = best.stored;
        let (is_large, name) = (!base.has_state(), &partition.topic_name);
        let advice = format!("to recover without this replica of {name}, rename {0} to {0}{OMITTED}", dir.display());
        let stored = StoredState::Replica { group, dir, base, rest };
        let end = match stored.load(disk).await {
            Err(RecoveryError::Damaged { path, what }) if is_large => {
                return Err(RecoveryError::Damaged { path, what: format!("{what} ({advice})") });
            }
            loaded => loaded?.0,
        };
        if !end.has_state() {
            self.large_states.insert(partition.group, stored);
        }
        let ending = Ending { time: Some(end.timestamp), ..Ending::of_nothing(partition) };
        self.states.insert(partition.group, Base { term: best.term, ..end });
        Ok(ending)
    }
}

/// The old table of a replica that had not caught up.
async fn previous_log(
    disk: &dyn Disk,
    (group, best): (GroupId, &Best),
    dirs: &BTreeMap<NodeId, PathBuf>,
) -> Result<Option<LeftoverLog>, RecoveryError> {
    let (groups_dir, generation) = (dirs[&best.node].join("groups"), best.stored.generation);
    let dir = groups_dir.join(dir_name(group, generation));
    let (_, (index, tail)) = files_through(disk, &dir, group, &best.stored.base).await?;
    if end_of(best, dirs)?.0.machine().lacking(index, tail).is_empty() {
        return Ok(None);
    }
    Ok(PreviousLog::read::<Machine>(disk, &groups_dir, (group, generation)).await?)
}

fn is_transactional(machine: &Machine) -> bool {
    machine.view().partition().is_some_and(|partition| partition.transactions.is_some())
}

/// The longest log of one of these groups in directories that no replica uses.
async fn best_leftover(
    disk: &dyn Disk,
    groups: [Option<GroupId>; 2],
    unused: &[Unused],
) -> Result<Option<(GroupId, LeftoverLog)>, RecoveryError> {
    let mut found = Vec::new();
    for group in groups.into_iter().flatten() {
        for Unused { groups_dir, former_journal, .. } in unused.iter().filter(|it| it.groups.contains(&group)) {
            let log = LeftoverLog::find::<Machine>(disk, groups_dir, former_journal, group).await?;
            found.extend(log.map(|log| (group, log)));
        }
    }
    Ok(found.into_iter().max_by_key(|(_, log)| (log.ends.term, log.ends.index)))
}

/// The segments that hold a replica's log through the journal's base, each with its last entry, and the index and
/// the tail before them.
async fn files_through(
    disk: &dyn Disk,
    dir: &Path,
    group: GroupId,
    base: &Base,
) -> Result<(Vec<(PathBuf, LogIndex)>, (LogIndex, Offset)), RecoveryError> {
    let (mut files, mut through, mut first_tail) = (Vec::new(), base.index, base.tail);
    let names = if Segments::has_files(base) { segments_in(disk, dir).await? } else { Vec::new() };
    for (first, path) in names.into_iter().rev().filter(|(first, _)| *first <= base.index.next()) {
        let source = match SegmentSource::open(disk, &path, group).await {
            // A crash may have left it half made. The journal has all that it would hold.
            Err(_) if first > base.index => continue,
            source => source?,
        };
        if first <= base.index {
            files.push((path, through));
            (through, first_tail) = (source.base.index, source.base.tail);
        }
        if source.starts_log {
            break;
        }
    }
    files.reverse();
    Ok((files, (through, first_tail)))
}

#[cfg(test)]
mod tests;
