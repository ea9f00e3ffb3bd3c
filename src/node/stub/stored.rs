//! Logs and whole directories of stopped nodes on a simulated disk, made without running any.

use crate::first_base;
use crate::identity::{write_founder, Genesis, InitialMember};
use crate::log_copy::copy::{backup_file, Layout};
use crate::log_copy::{Copier, CopySizes};
use balsa_batch::{self as batch, BatchBuilder, RecordRef};
use balsa_common::ids::{
    GroupId, Incarnation, LogIndex, NodeId, Offset, ReplicaId, Revision, Term, TimestampMs, TopicId,
};
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_group::entry;
use balsa_group::rebuild::Rebuilding;
use balsa_server::stub;
use balsa_state::catalog::{CatalogCommand, TopicKind, TopicSettings};
use balsa_state::consumers::{ConsumersCommand, Generation, OffsetCommit};
use balsa_state::keys::command::KeysCommand;
use balsa_state::partition::{AppendCommand, Begin, CompactionCommand, Keep, PartitionCommand};
use balsa_state::Machine;
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, IdleProgress, Journal, JournalIdentity, JournalOptions};
use balsa_storage::segments::{Erasure, ReadBatch};
use bytes::Bytes;
use futures::FutureExt;
use raft::eraftpb::{Entry, HardState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The id of topic `orders`, whose partitions are groups 1 and 2.
pub const ORDERS: TopicId = TopicId([1; 16]);
pub const KEYS: GroupId = GroupId(3);
pub const CONSUMERS: GroupId = GroupId(4);
/// Replicas have heard of this term. Their entries are of term 2.
pub const TERM: u64 = 9;

/// Entry 2 is a leader's empty one, so record N lies in entry N + 3.
#[derive(Clone)]
pub struct Log {
    pub group: GroupId,
    entries: Vec<Entry>,
    /// Behind each entry from 1 on.
    pub bases: Vec<Base>,
}

/// What a node has of a log: segments behind entry `from` through `based`, and the rest through `last` in its journal.
#[derive(Clone, Copy)]
pub struct Held<'a> {
    pub log: &'a Log,
    pub from: u64,
    pub based: u64,
    pub commit: u64,
    pub last: u64,
}

/// The logs of a cluster of four. All of them vote on the catalog, and the first three on the others.
pub struct Logs {
    /// Of second 1.
    pub catalog: Log,
    /// Six records and two, of seconds 10, 20 and so on.
    pub orders: [Log; 2],
    /// Lease 7, of second 2.
    pub keys: Log,
    /// Generation 3 of `billing`, which has read five records and one; of second 3.
    pub consumers: Log,
}

pub fn genesis(nodes: u8) -> Genesis {
    let founder = |node: u8| {
        let [client_address, peer_address] = [1, 2].map(|port| format!("host{node}:{port}"));
        (NodeId(node.into()), InitialMember { incarnation: Incarnation([node; 16]), client_address, peer_address })
    };
    Genesis::new((1..=nodes).map(founder).collect())
}

/// Each of its files holds two records.
pub fn copier(disk: &SimDisk) -> Copier {
    let journal = JournalOptions { file_bytes: 256 << 10, first_file_bytes: 256 << 10, ..JournalOptions::default() };
    Copier::new(Arc::new(disk.clone()), CopySizes { segment_bytes: 15_000, journal, ..CopySizes::default() })
}

pub fn one_batch() -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { value: Some(&[7; 10_000]), ..RecordRef::default() }).unwrap();
    batch.build()
}

pub fn one_record() -> Bytes {
    PartitionCommand::Append(AppendCommand { expected_offset: None, fence: None, batch: one_batch() }).encode()
}

pub fn begin_pass(through: u64) -> Bytes {
    let (as_of, planned_at, erasure) = (Revision::ZERO, LogIndex::ZERO, Erasure::default());
    let begin = Begin { as_of, planned_at, through: Offset(through), delete_retention_ms: 0, erasure };
    PartitionCommand::Compaction(CompactionCommand::Begin(begin)).encode()
}

/// Keeps only the last record of `from..to`.
pub fn keep_last(pass: u64, from: u64, to: u64) -> Bytes {
    let mut kept = one_batch().to_vec();
    batch::stamp(&mut kept, Offset(to - 1), Term(2));
    let batches = vec![ReadBatch::of(kept.into(), TimestampMs(to * 10_000), 0).unwrap()];
    let keep = Keep { pass, from: Offset(from), to: Offset(to), batches, ..Keep::default() };
    PartitionCommand::Compaction(CompactionCommand::Keep(keep)).encode()
}

/// The segment in a directory that begins with this entry.
pub fn segment(disk: &SimDisk, dir: &str, first: u64) -> PathBuf {
    let is_it = |file: &PathBuf| {
        let number = file.file_name().and_then(|name| name.to_str()?.strip_suffix(".seg")?.parse().ok());
        file.parent() == Some(Path::new(dir)) && number == Some(first)
    };
    disk.files().into_iter().find(is_it).unwrap_or_else(|| panic!("{first} is not among {:?}", disk.files()))
}

impl Log {
    fn new(group: GroupId, state: Bytes, voters: u32) -> Log {
        let voters = (1..=voters).map(|node| ReplicaId::founding(NodeId(node)).0).collect();
        let mut log = Log { group, entries: Vec::new(), bases: vec![first_base(voters, Vec::new(), state)] };
        log.push(Bytes::new());
        log
    }

    pub fn of_partition(group: GroupId, kind: TopicKind) -> Log {
        Log::new(group, Machine::initial_partition(group, kind, 0), 3)
    }

    pub fn of_records(group: GroupId, count: u64) -> Log {
        let mut log = Log::of_partition(group, TopicKind::Records);
        (1..=count).for_each(|number| log.add(10 * number, one_record()));
        log
    }

    /// `orders/0` through entry `last`. Entry N is of second 10 (N - 2).
    ///
    /// ```text
    /// entry    3 to 6         7      8       9       10        11     12      13
    /// command  append 0 to 3  begin  keep 1  keep 3  append 4  begin  keep 1  keep 4
    /// ```
    pub fn compacted(last: u64) -> Log {
        let mut log = Log::of_records(GroupId(1), 4);
        let first = [begin_pass(4), keep_last(1, 0, 2), keep_last(1, 2, 4), one_record()];
        let second = [begin_pass(5), keep_last(2, 0, 2), keep_last(2, 2, 5)];
        (7..=last).zip(first.into_iter().chain(second)).for_each(|(index, command)| log.add(10 * (index - 2), command));
        log
    }

    pub fn add(&mut self, second: u64, command: Bytes) {
        self.add_all(second, &[command]);
    }

    /// Adds one entry with several commands.
    pub fn add_all(&mut self, second: u64, commands: &[Bytes]) {
        let commands = Vec::from_iter(commands.iter().cloned().map(entry::Commands::from));
        self.push(entry::encode(TimestampMs(second * 1_000), &commands));
    }

    fn push(&mut self, data: Bytes) {
        let entry = Entry { index: self.last() + 1, term: 2, data, ..Entry::default() };
        let base = self.bases.iter().rfind(|base| base.has_state()).unwrap();
        let mut log = Rebuilding::<Machine>::begin(base).unwrap();
        self.entries(base.index.0, self.last()).iter().for_each(|entry| drop(log.commit(entry).unwrap()));
        let items = log.commit(&entry).unwrap().items;
        assert!(items.iter().all(|item| !matches!(item.result, CommandResult::Rejected(_))), "{items:?}");
        self.entries.push(entry);
        self.bases.push(log.base());
    }

    pub fn last(&self) -> u64 {
        self.bases.len() as u64
    }

    pub fn base(&self, index: u64) -> &Base {
        &self.bases[index as usize - 1]
    }

    pub fn entries(&self, after: u64, through: u64) -> &[Entry] {
        &self.entries[after as usize - 1..through as usize - 1]
    }

    /// An entry as it lies in a segment.
    pub fn frame(&self, index: u64) -> Bytes {
        let file_through = |through| {
            let disk = SimDisk::new();
            let written = self.write(&disk, (Layout::Backup, "/log".into()), (index - 1, through)).now_or_never();
            disk.content(&backup_file(Path::new("/log"), written.unwrap()[0])).unwrap()
        };
        file_through(index).slice(file_through(index - 1).len()..)
    }

    pub fn in_journal(&self) -> Held<'_> {
        Held { log: self, from: 1, based: 1, commit: self.last(), last: self.last() }
    }

    pub fn in_segments(&self) -> Held<'_> {
        Held { based: self.last(), ..self.in_journal() }
    }

    /// Returns the first and the last entry of each file.
    pub async fn write(
        &self,
        disk: &SimDisk,
        (layout, dir): (Layout, PathBuf),
        (after, through): (u64, u64),
    ) -> Vec<(LogIndex, LogIndex)> {
        let to = (self.group, layout, vec![dir]);
        let mut copy = copier(disk).begin(to, self.base(after), Path::new("the test")).await.unwrap();
        copy.commit(self.entries(after, through)).await.unwrap();
        copy.finish().await.unwrap()
    }
}

impl Default for Logs {
    fn default() -> Logs {
        let mut catalog = Log::new(GroupId::CATALOG, Machine::initial_catalog(), 4);
        let internal = |kind, id| CatalogCommand::CreateInternalTopic {
            topic: TopicId([id; 16]),
            kind,
            replication: 3,
            is_counted: false,
        };
        let (name, settings) = ("orders".into(), TopicSettings::default());
        for command in [
            CatalogCommand::Bootstrap(stub::genesis(4, Level::NEWEST)),
            CatalogCommand::CreateTopic {
                topic: ORDERS,
                name,
                partitions: 2,
                replication: 3,
                batch_bytes_max: 0,
                settings,
            },
            internal(TopicKind::Keys, 3),
            internal(TopicKind::Consumers, 4),
        ] {
            catalog.add(1, command.encode());
        }
        let mut keys = Log::of_partition(KEYS, TopicKind::Keys);
        keys.add(2, KeysCommand::GrantLease { id: 7, seconds: 60 }.encode());
        let mut consumers = Log::of_partition(CONSUMERS, TopicKind::Consumers);
        let generation = Generation { number: 3, ..Generation::default() };
        consumers.add(3, ConsumersCommand::SetGeneration { group: "billing".into(), generation }.encode());
        let read = |partition, offset| OffsetCommit { topic: ORDERS, partition, offset, epoch: 2, text: "".into() };
        let (group, offsets) = ("billing".into(), vec![read(0, Offset(5)), read(1, Offset(1))]);
        consumers.add(3, ConsumersCommand::Commit { group, generation: None, member: "".into(), offsets }.encode());
        Logs { catalog, orders: [Log::of_records(GroupId(1), 6), Log::of_records(GroupId(2), 2)], keys, consumers }
    }
}

impl Logs {
    /// Writes the directory `/NODE`, with the catalog and these replicas.
    pub async fn write_node(&self, disk: &SimDisk, node: u32, held: &[Held<'_>]) -> PathBuf {
        let dir = PathBuf::from(format!("/{node}"));
        write_dir(disk, &dir, (node, genesis(4)), &[&[self.catalog.in_journal()], held].concat()).await;
        dir
    }
}

pub async fn write_dir(disk: &SimDisk, dir: &Path, (node, genesis): (u32, Genesis), held: &[Held<'_>]) {
    let (Copier { disk: shared, sizes, .. }, node) = (copier(disk), NodeId(node));
    let owner = JournalIdentity { node_id: node, incarnation: genesis.founders[&node].incarnation };
    let mut journal = Journal::create(shared, dir.join("journal"), sizes.journal, owner).await.unwrap();
    for &Held { log, from, based, commit, last } in held {
        if based > 1 {
            log.write(disk, (Layout::Replicas, dir.join(format!("groups/{}", log.group))), (from, based)).await;
        }
        let (hard_state, entries) =
            (Some(HardState { term: TERM, vote: 0, commit }), log.entries(based, last).to_vec());
        let founding = GroupWrite::of_base(log.group, log.base(based).clone());
        journal.write_group_commit(vec![GroupWrite { generation: 1, hard_state, entries, ..founding }]).await.unwrap();
    }
    while journal.idle().await.unwrap() == IdleProgress::More {}
    write_founder(disk, dir, (node, genesis), false).await.unwrap();
}
