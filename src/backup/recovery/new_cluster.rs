//! Writes the data directories of a new cluster from the surviving data of an old one.
//!
//! The cluster id, the node ids and the incarnations are all new. Counters and ids continue from values that no earlier
//! history has reached (`state::catalog::counters`). Partitions are reassigned, and each replica gets the whole log.
//!
//! A directory's identity is written last. No node accepts a directory without one, so an interrupted run leaves
//! nothing that can start.

use balsa_archive::{Folder, Salvage};
use balsa_common::ids::{ClusterId, GroupId, Incarnation, NodeId, Offset, ReplicaId, Term, TimestampMs, TopicId};
use balsa_common::level::Level;
use balsa_group::host::dir_name;
use balsa_group::machine::StateMachine;
use balsa_node::first_base;
use balsa_node::identity::{self, Genesis, InitialMember};
use balsa_node::log_copy::archiving::{Archiving, ListFate};
use balsa_node::log_copy::copy::{Handover, LogCopy};
use balsa_node::log_copy::state::for_new_history;
use balsa_node::log_copy::{Copier, RecoveryError, StoredLog, StoredState};
use balsa_node::members::bootstrap;
use balsa_state::catalog::{Catalog, CatalogPartition, Members, Restart};
use balsa_state::consumers::Consumers;
use balsa_state::loss::{account, with_absent, Absent, Ending};
use balsa_state::partition::Upload;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{self, GroupWrite, IdleProgress, Journal, JournalIdentity};
use futures::{FutureExt, StreamExt};
use raft::eraftpb::HardState;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Partitions that are copied side by side.
const COPIED_AT_ONCE: usize = 4;
/// Bytes of bases that wait for a journal before they are written.
const GATHERED_BYTES_MAX: usize = 1 << 20;

/// What is left of a cluster.
pub struct SurvivingData {
    pub catalog: Catalog,
    /// The ends of the logs that nobody reads, with their states: the catalog's, the keys', the consumers'.
    pub states: BTreeMap<GroupId, Base>,
    /// The states that those bases lack.
    pub large_states: BTreeMap<GroupId, StoredState>,
    /// The logs of partitions. One that is not here begins empty.
    pub logs: BTreeMap<GroupId, StoredLog>,
    /// The logs and states that end early, each with the damage that is the reason.
    pub damage: BTreeMap<GroupId, String>,
    /// The first line of the account.
    pub head: String,
    /// What later backups show to be missing.
    pub absent: Vec<Absent>,
    /// When the old cluster was like this.
    pub time: TimestampMs,
    /// Its nodes are told to end when they meet one of the new cluster. Not so after a restore, which may be a drill.
    pub gives_up: bool,
}

/// An initial member of the new cluster.
#[derive(Clone, Debug)]
pub struct NewNode {
    pub id: NodeId,
    /// Its data directory, which holds nothing.
    pub dir: PathBuf,
    pub client_address: String,
    pub peer_address: String,
    /// It takes other nodes by TLS alone.
    pub is_tls_only: bool,
}

#[derive(Clone, Debug)]
pub struct CreatedCluster {
    pub cluster: ClusterId,
    /// Of all partitions, by topic and number.
    pub endings: Vec<Ending>,
}

/// The journals of the new nodes, each with what waits for it.
struct Journals(BTreeMap<NodeId, (Journal, Vec<GroupWrite>, usize)>);

struct ClusterWriter<'a> {
    copier: &'a Copier,
    surviving_data: &'a SurvivingData,
    nodes: &'a [NewNode],
    restart: Restart,
    cluster: ClusterId,
}

/// Creates the cluster. Its incarnations and ids are generated from `seed`, and so is its token signing key.
///
/// # Errors
/// If the surviving data is damaged, or a directory cannot be written. No node can be started then.
pub async fn found(
    copier: &Copier,
    surviving_data: &SurvivingData,
    nodes: &[NewNode],
    (now, seed): (TimestampMs, [u8; 32]),
) -> Result<CreatedCluster, RecoveryError> {
    let mut random = StdRng::from_seed(seed);
    let genesis = genesis_of(nodes, &mut random);
    let restart = Restart { since: surviving_data.time, now, random: random.gen() };
    let (mut states, mut keys_revision) = (BTreeMap::new(), 0);
    for partition in surviving_data.catalog.partitions() {
        if !partition.kind().has_records() {
            let (old, machine) = surviving_data.state_of(&*copier.disk, partition).await?;
            keys_revision = machine.view().keys().map_or(keys_revision, |keys| keys.revision() as u64);
            states.insert(partition.group, (old, machine));
        }
    }
    let mut catalog = surviving_data.catalog.for_new_cluster(&registered(&genesis), &restart, keys_revision);
    catalog.replace_secret(random.gen());
    if surviving_data.gives_up {
        catalog.inherit_archive(&surviving_data.catalog);
    } else if let Some(bucket) = &copier.archive {
        bucket.write_marker(genesis.cluster_id).await?;
        catalog.begin_archive(bucket.location().into());
    }
    nodes.iter().filter(|node| node.is_tls_only).for_each(|node| catalog.require_tls_of(node.id));
    let founding = ClusterWriter { copier, surviving_data, nodes, restart, cluster: genesis.cluster_id };
    let mut journals = Journals::create(copier, nodes, &genesis).await?;

    let mut endings = founding.partitions(&catalog, &mut journals).await?;
    for partition in catalog.clone().partitions().filter(|partition| !partition.kind().has_records()) {
        let (old, machine) = states.remove(&partition.group).expect("the new cluster has the same Raft groups");
        let machine = for_new_history(machine, |_| catalog.keys_floor(), |consumers| set_back(consumers, &mut endings));
        founding.state((partition.group, &partition.members), (&old, &machine), &mut journals).await?;
        let time = surviving_data.states.contains_key(&partition.group).then_some(old.timestamp);
        let ending = Ending { time, ..surviving_data.ending_of(partition) };
        endings.insert((partition.topic, partition.number), ending);
    }
    let endings = in_order(endings);

    let given_up = surviving_data.catalog.cluster().map(|old| old.id).filter(|_| surviving_data.gives_up);
    let head = with_absent(&surviving_data.head, &surviving_data.absent);
    catalog.note_founding((now, &account(&head, &endings)), given_up);
    // Every node has a replica of the catalog, though not all vote.
    let members = catalog.catalog_group().members.clone();
    let old = surviving_data.states.get(&GroupId::CATALOG).cloned().unwrap_or_default();
    founding.state((GroupId::CATALOG, &members), (&old, &Machine::Catalog(catalog.into())), &mut journals).await?;
    journals.finish().await?;
    for node in nodes {
        identity::write_founder(&*copier.disk, &node.dir, (node.id, genesis.clone()), node.is_tls_only).await?;
    }
    Ok(CreatedCluster { cluster: genesis.cluster_id, endings })
}

fn genesis_of(nodes: &[NewNode], random: &mut StdRng) -> Genesis {
    let founder = |node: &NewNode| {
        let (client_address, peer_address) = (node.client_address.clone(), node.peer_address.clone());
        (node.id, InitialMember { incarnation: Incarnation(random.gen()), client_address, peer_address })
    };
    Genesis::new(nodes.iter().map(founder).collect())
}

/// The initial members. They start at the newest feature level, because their logs contain commands of that level.
fn registered(genesis: &Genesis) -> balsa_state::catalog::Bootstrap {
    bootstrap(genesis, Level::NEWEST)
}

pub(super) type Endings = BTreeMap<(TopicId, u32), Ending>;

/// Rewinds the committed offsets that point beyond these endings, and lists them there.
pub(super) fn set_back(consumers: &mut Consumers, endings: &mut Endings) {
    let end_of = |topic, partition| endings.get(&(topic, partition)).map(|ending| ending.tail);
    for one in consumers.cut(end_of) {
        endings.entry((one.topic, one.partition)).and_modify(|ending| ending.set_back.push(one));
    }
}

pub(super) fn in_order(endings: Endings) -> Vec<Ending> {
    let mut endings: Vec<Ending> = endings.into_values().collect();
    endings.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    endings
}

impl SurvivingData {
    /// Loads the keys or the consumer groups, and returns where their log ends. They are empty if `states` has no base for them.
    ///
    /// # Errors
    /// If the state is damaged, or a file of it is missing.
    pub async fn state_of(
        &self,
        disk: &dyn Disk,
        partition: &CatalogPartition,
    ) -> Result<(Base, Machine), RecoveryError> {
        let old = self.states.get(&partition.group).cloned();
        let old = old.unwrap_or_else(|| Base { state: self.empty(partition).state, ..Base::default() });
        if let Some(stored) = self.large_states.get(&partition.group) {
            let (end, machine) = stored.load(disk).await?;
            return Ok((Base { term: old.term, ..end }, machine));
        }
        let machine = Machine::restore(&old.state);
        Ok((old, machine.map_err(|what| RecoveryError::damaged(Path::new(&*partition.topic_name), what))?))
    }

    /// What is known of a partition's ending before its log is read.
    fn ending_of(&self, partition: &CatalogPartition) -> Ending {
        Ending { damage: self.damage.get(&partition.group).cloned(), ..Ending::of_nothing(partition) }
    }

    /// What a partition begins with of which nothing is left.
    fn empty(&self, partition: &CatalogPartition) -> Base {
        let state = Machine::initial_partition(partition.group, partition.kind(), self.catalog.keys_floor());
        first_base(vec![ReplicaId::new(NodeId::default(), 1).0], Vec::new(), state)
    }
}

impl ClusterWriter<'_> {
    /// Copies the logs of all partitions that hold records.
    async fn partitions(&self, catalog: &Catalog, journals: &mut Journals) -> Result<Endings, RecoveryError> {
        let records = catalog.partitions().filter(|partition| partition.kind().has_records());
        let copies: Vec<_> = records.map(|partition| self.partition(partition).boxed()).collect();
        let has_failed = AtomicBool::new(false);
        let mut copies = copies.into_iter();
        let copies = std::iter::from_fn(|| if has_failed.load(Ordering::Relaxed) { None } else { copies.next() });
        let mut copies = futures::stream::iter(copies).buffer_unordered(COPIED_AT_ONCE);
        let mut endings = Endings::new();
        while let Some(copied) = copies.next().await {
            if copied.is_err() {
                // A dropped copy's disk operation would still run, and leave files after the caller has cleaned up.
                has_failed.store(true, Ordering::Relaxed);
                while copies.next().await.is_some() {}
            }
            let (partition, base, ending) = copied?;
            journals.add(partition.group, &partition.members.voters, base).await?;
            endings.insert((partition.topic, partition.number), ending);
        }
        Ok(endings)
    }

    async fn partition<'p>(
        &self,
        partition: &'p CatalogPartition,
    ) -> Result<(&'p CatalogPartition, Base, Ending), RecoveryError> {
        let (group, voters) = (partition.group, &partition.members.voters);
        let nothing = StoredLog { base: Some(self.surviving_data.empty(partition)), ..StoredLog::default() };
        let stored = self.surviving_data.logs.get(&group);
        let (found, salvage) = self.copy_from_bucket(partition, stored.unwrap_or(&nothing)).await?;
        let is_found = found.is_some();
        let copy = match found {
            Some(copy) => copy,
            None => self.copy(partition, stored.unwrap_or(&nothing)).await?,
        };
        let tail: Offset = copy.at().tail;
        let term = copy.at().term.max(stored.map(|stored| stored.term).unwrap_or_default()).max(salvage.term);
        let (is_cut, stable) = (copy.is_cut(), copy.machine().unstable_from());
        let mut absent_queues = stored.map(|stored| stored.queues.clone()).unwrap_or_default();
        absent_queues.retain(|group| copy.queue(group).is_none());
        let handed = copy.hand_over(&self.handover(group, term, voters)).await?;
        let (time, lacking) = ((is_found || stored.is_some()).then_some(handed.base.timestamp), handed.lacking);
        let ending = self.surviving_data.ending_of(partition);
        let agreed = stored.and_then(|stored| stored.agreed).filter(|_| !is_found).unwrap_or(tail);
        Ok((
            partition,
            handed.base,
            Ending {
                tail,
                agreed,
                time,
                lacking,
                stable,
                is_cut,
                absent_queues,
                damage: salvage.unused.or(ending.damage),
                ..ending
            },
        ))
    }

    async fn copy_from_bucket(
        &self,
        partition: &CatalogPartition,
        stored: &StoredLog,
    ) -> Result<(Option<LogCopy>, Salvage), RecoveryError> {
        let (group, SurvivingData { catalog, gives_up, .. }) = (partition.group, self.surviving_data);
        let bucket = self.copier.archive.clone().filter(|_| *gives_up && catalog.is_archived(partition.topic));
        let Some(bucket) = bucket else { return Ok(Default::default()) };
        let end = self.copier.of_stored((group, Vec::new()), stored).await?.at().clone();
        let (clusters, agreed) = (catalog.archive_clusters(), stored.agreed.unwrap_or(end.tail));
        let salvage = bucket.salvage(Folder::of(partition), &clusters, &end, agreed).await?;
        let new = (self.cluster, self.dirs(group, &partition.members.voters));
        Ok((self.copier.of_bucket((bucket, catalog, partition), &salvage, new).await?, salvage))
    }

    async fn copy(&self, partition: &CatalogPartition, stored: &StoredLog) -> Result<LogCopy, RecoveryError> {
        let (group, SurvivingData { catalog, gives_up, .. }) = (partition.group, self.surviving_data);
        let (to, tiering) = ((group, self.dirs(group, &partition.members.voters)), catalog.tiering(partition.topic));
        if *gives_up {
            return self.copier.of_stored(to, stored).await;
        }
        if let Some(bucket) = self.copier.archive.clone().filter(|_| tiering.is_enabled) {
            let upload = Upload { cluster: self.cluster, group, ..Upload::default() };
            let list = ListFate::Uploaded(Archiving::new(bucket, Folder::of(partition), tiering, upload).into());
            let copy = self.copier.of_stored_with(to.clone(), stored, list).await?;
            // Compacted records cannot be archived. The first leader deletes what was uploaded.
            if copy.compaction().is_none() {
                return Ok(copy);
            }
        }
        self.copier.of_stored_with(to, stored, ListFate::Cleared).await
    }

    async fn state(
        &self,
        (group, members): (GroupId, &Members),
        (old, machine): (&Base, &Machine),
        journals: &mut Journals,
    ) -> Result<(), RecoveryError> {
        let replicas: Vec<ReplicaId> = members.replicas().collect();
        let learners = members.learners.iter().map(|learner| learner.0).collect();
        let handover = Handover { learners, ..self.handover(group, old.term, &members.voters) };
        let base = self.copier.of_state((group, self.dirs(group, &replicas)), (old, machine), &handover).await?;
        journals.add(group, &replicas, base).await
    }

    fn handover(&self, group: GroupId, last: Term, voters: &[ReplicaId]) -> Handover {
        let reported = self.surviving_data.catalog.leader(group).map(|leader| leader.term);
        let succession = self.surviving_data.catalog.succession(group).map(|succession| succession.term);
        Handover {
            term: self.restart.term(last.max(reported.max(succession).unwrap_or_default())),
            leap: self.restart.producers_skipped(),
            voters: voters.to_vec(),
            learners: Vec::new(),
        }
    }

    fn dirs(&self, group: GroupId, replicas: &[ReplicaId]) -> Vec<PathBuf> {
        let hosts = self.nodes.iter().filter(|node| replicas.contains(&ReplicaId::founding(node.id)));
        hosts.map(|node| node.dir.join("groups").join(dir_name(group, 1))).collect()
    }
}

impl Journals {
    async fn create(copier: &Copier, nodes: &[NewNode], genesis: &Genesis) -> Result<Journals, RecoveryError> {
        let mut journals = BTreeMap::new();
        for node in nodes {
            let owner = JournalIdentity { node_id: node.id, incarnation: genesis.founders[&node.id].incarnation };
            let dir = journal::dir_of(&node.dir, 1);
            let journal = Journal::create(copier.disk.clone(), dir, copier.sizes.journal, owner).await?;
            journals.insert(node.id, (journal, Vec::new(), 0));
        }
        Ok(Journals(journals))
    }

    /// Has these replicas start from `base`, through which their segments are synced.
    async fn add(&mut self, group: GroupId, replicas: &[ReplicaId], base: Base) -> Result<(), RecoveryError> {
        let hard_state = Some(HardState { term: base.term.0, vote: 0, commit: base.index.0 });
        for replica in replicas {
            let (journal, writes, bytes) = self.0.get_mut(&replica.node()).expect("replicas are on members");
            writes.push(GroupWrite { generation: 1, hard_state, ..GroupWrite::of_base(group, base.clone()) });
            *bytes += base.encoded_len();
            if *bytes >= GATHERED_BYTES_MAX {
                *bytes = 0;
                journal.write_group_commit(std::mem::take(writes)).await?;
            }
        }
        Ok(())
    }

    async fn finish(self) -> Result<(), RecoveryError> {
        for (mut journal, writes, _) in self.0.into_values() {
            if !writes.is_empty() {
                journal.write_group_commit(writes).await?;
            }
            // Its mark says that all is synced, so that damage is not taken for a torn end.
            while journal.idle().await? == IdleProgress::More {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
