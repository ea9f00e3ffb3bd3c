//! Takes a backup of a running cluster, as a client.
//!
//! The order matters: committed offsets first, then keys and catalog, then the records. So no committed offset points
//! beyond the copied records. Each log is copied up to an end obtained by a linearizable read, so it contains
//! everything that was acknowledged before the backup began. Schemas come last, so every copied record has its schema.
//!
//! Existing files in the directory are reused, whether a manifest lists them or an interrupted backup left them. They
//! may belong to another history of the same cluster, if all nodes were rolled back to older copies of their
//! directories. So each log must end with the index, term and hash that the cluster has just reported. They may
//! also have been damaged since, so all files of a backup are read back before its manifest is written.
//!
//! Compaction moves records to later entries and drops the earlier ones. If it overtakes a backup, the surviving
//! records are stored after the end that the backup chose, so the backup takes a new end.
//!
//! In a cluster with transactions or queues, `rounds` may repeat all of this. `large` copies the states that no base
//! contains.

mod gaps;
mod large;
mod leftovers;
mod rounds;

use super::check::check_restorable;
use super::intact::Reading;
use super::list::{
    self, backups_in, group_dir, Backup, List, ListedCompaction, ListedLog, ListedTransactions, LogPosition,
};
use balsa_client::{Client, ClientError, LogPiece, NodeState};
use balsa_common::ids::{GroupId, LogIndex, NodeId, TimestampMs};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::copy::{backup_file, is_same_place, Layout, LogCopy};
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_server::hop::ConsumersSummary;
use balsa_state::catalog::{Catalog, CatalogPartition, TopicKind};
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{SegmentSource, StoredFrame};
use bytes::Bytes;
use futures::future::try_join;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Partitions that are copied side by side.
const COPIED_AT_ONCE: usize = 4;
/// How many times a copy restarts because retention or compaction has overtaken it, or the internal topics changed.
const TRIES: usize = 8;

/// The first and the last entry of each file.
type Files = Vec<(LogIndex, LogIndex)>;
/// The states of the logs that nobody reads, each with its name.
type States = BTreeMap<GroupId, (String, Base)>;
/// The start offset, the state of compaction and the use of transactions at the end of a copy.
type Contents = (u64, Option<ListedCompaction>, ListedTransactions);

struct Taking<'a> {
    client: &'a Client,
    copier: &'a Copier,
    dir: PathBuf,
    /// The addresses of the nodes that answer.
    up: BTreeMap<NodeId, String>,
    previous: Option<List>,
    /// The partitions because of which a round was repeated.
    overtaken: BTreeSet<GroupId>,
    /// The large states that have been copied so far.
    large: BTreeMap<GroupId, ListedLog>,
    /// What the last copy of `:consumers` contains.
    consumers: ConsumersSummary,
}

/// Asks one replica for the pieces of a log, and any other once that fails.
struct Source<'a> {
    client: &'a Client,
    group: GroupId,
    name: String,
    at: Option<String>,
    /// The entry after which the last request for older entries began.
    asked_after: Option<LogIndex>,
}

/// Takes a backup into `folder`, and returns it with its list.
///
/// # Errors
/// If a partition has no majority, or the folder can't be written or is damaged. There is no new backup then.
pub async fn take(client: &Client, copier: &Copier, folder: &Path) -> Result<(Backup, List), RecoveryError> {
    take_with(client, copier, folder, true).await
}

/// Like [`take`]. Unless it `verifies`, it checks only the sizes of old files, so the backup may not be restorable.
///
/// # Errors
/// As for [`take`].
pub async fn take_with(
    client: &Client,
    copier: &Copier,
    folder: &Path,
    verifies: bool,
) -> Result<(Backup, List), RecoveryError> {
    let nodes = client.nodes().await.map_err(|source| failed("the cluster", source))?;
    let disk = &*copier.disk;
    let _lock = list::lock(disk, folder).await?;
    let catalog = catalog(client).await?.0;
    let cluster = catalog.cluster().map(|cluster| cluster.id.to_string());
    let cluster = cluster.ok_or_else(|| RecoveryError::Refused("the cluster is not bootstrapped yet".to_owned()))?;
    let last = backups_in(disk, folder).await?.into_iter().rfind(|backup| backup.cluster == cluster);
    // A clock that went back must not put it among the older ones.
    let earliest = last.as_ref().map_or(TimestampMs::ZERO, |last| last.time.next());
    let is_first = last.is_none();
    let previous = match last {
        Some(last) => last.list(disk).await.ok(), // without it, the files tell
        None => None,
    };
    let up = nodes.into_iter().filter(|node| node.state == NodeState::Up).map(|node| (node.id, node.address));
    let (dir, overtaken) = (folder.join(&cluster), BTreeSet::new());
    let (large, consumers) = Default::default();
    let mut taking = Taking { client, copier, dir, up: up.collect(), previous, overtaken, large, consumers };
    // Without the last manifest it is unknown which files earlier backups need.
    let discards = disk.is_remote(folder) && (is_first || taking.previous.is_some());
    if discards {
        taking.discard_broken_uploads(&catalog).await?;
    }
    taking.check_kept_files(&catalog, discards).await?;
    let (mut catalog, mut states) = taking.states(catalog).await?;
    if !taking.large.is_empty() {
        // That may have taken minutes. A second pass copies only what is new, so all states are close to the backup's time.
        (catalog, states) = taking.states(catalog).await?;
    }
    let list = taking.all(List::new(cluster, earliest), (catalog, states)).await?;
    if verifies {
        check_restorable(copier, &list.backup_in(&taking.dir), &list).await?;
    }
    let backup = list.write(disk, &taking.dir).await?;
    if list.gaps.is_empty() {
        client.report_backup(&Vec::from_iter(taking.up.values().cloned()), backup.time).await;
    }
    Ok((backup, list))
}

async fn catalog(client: &Client) -> Result<(Arc<Catalog>, Base), RecoveryError> {
    let mut source =
        Source { asked_after: None, client, group: GroupId::CATALOG, name: "the catalog".to_owned(), at: None };
    let mut base = source.base(LogPiece::Newest).await?;
    let machine = Machine::restore(&base.state).map_err(|what| source.senseless(what))?;
    let sent = machine.view().catalog().cloned().ok_or_else(|| source.senseless("it is not valid cluster metadata"))?;
    // A node of the previous release sends the token signing key to administrators.
    let catalog = sent.without_secret();
    if catalog.access() != sent.access() {
        base.state = Machine::Catalog(catalog.clone().into()).snapshot();
    }
    Ok((Arc::new(catalog), base))
}

async fn is_deleted(client: &Client, partition: &CatalogPartition) -> bool {
    catalog(client).await.is_ok_and(|(now, _)| now.topic_by_id(partition.topic).is_none())
}

pub(super) fn contents_of(copy: &LogCopy) -> Contents {
    let compaction = copy.compaction().map(|compaction| ListedCompaction {
        clean: compaction.clean.0,
        needed_index: compaction.pieces().iter().map(|piece| piece.index.0).min(),
        records: compaction.records(),
    });
    let partition = copy.machine().view().partition();
    let is_written = partition.as_ref().is_some_and(|partition| partition.transactions.is_some());
    let has_queues = partition.as_ref().is_some_and(|partition| partition.queues.is_some());
    (partition.map_or(0, |partition| partition.start.0), compaction, ListedTransactions::of(is_written, has_queues))
}

fn failed(what: &str, source: ClientError) -> RecoveryError {
    RecoveryError::Cluster { what: format!("{what} cannot be copied"), source }
}

impl Source<'_> {
    async fn piece(&mut self, piece: LogPiece) -> Result<Bytes, RecoveryError> {
        self.asked_after = match piece {
            LogPiece::Oldest => Some(LogIndex::ZERO),
            LogPiece::Frames { from, .. } => Some(LogIndex(from.0 - 1)),
            _ => None,
        };
        self.client.copy_log(&mut self.at, self.group, piece).await.map_err(|source| failed(&self.name, source))
    }

    async fn base(&mut self, piece: LogPiece) -> Result<Base, RecoveryError> {
        Base::decode(self.piece(piece).await?).ok_or_else(|| self.senseless("a snapshot cannot be decoded"))
    }

    /// Where the log begins. If it was trimmed beyond `end` meanwhile, that becomes its present end.
    async fn oldest(&mut self, end: &mut Base) -> Result<Base, RecoveryError> {
        let oldest = self.base(LogPiece::Oldest).await?;
        if oldest.index > end.index {
            *end = self.base(LogPiece::Newest).await?;
        }
        Ok(oldest)
    }

    /// The frames behind an entry through another one; none if they are trimmed, or there are no more.
    async fn frames(&mut self, after: LogIndex, through: LogIndex) -> Result<Vec<StoredFrame>, RecoveryError> {
        if after >= through {
            return Ok(Vec::new());
        }
        let frames = self.piece(LogPiece::Frames { from: after.next(), end: through.next() }).await?;
        StoredFrame::all_in(frames).map_err(|what| self.senseless(what))
    }

    fn origin(&self) -> PathBuf {
        format!("the data received for {}", self.name).into()
    }

    fn senseless(&self, what: impl Into<String>) -> RecoveryError {
        RecoveryError::damaged(&self.origin(), what)
    }
}

impl Taking<'_> {
    /// The catalog, and the states of all logs that nobody reads, each with its name. `before` is an earlier catalog.
    async fn states(&mut self, mut before: Arc<Catalog>) -> Result<(Arc<Catalog>, States), RecoveryError> {
        const KINDS: [TopicKind; 2] = [TopicKind::Consumers, TopicKind::Keys];
        for _ in 0..TRIES {
            let mut states = BTreeMap::new();
            for kind in KINDS {
                let Some(partition) = before.internal_group(kind).and_then(|it| before.partition(it)) else { continue };
                let (client, group) = (self.client, partition.group);
                let mut source = Source { asked_after: None, client, group, name: kind.name().to_owned(), at: None };
                let mut base = source.base(LogPiece::State).await?;
                if !base.has_state() {
                    base = match self.large_state(partition).await {
                        Err(_) if is_deleted(client, partition).await => break,
                        copied => copied?,
                    };
                }
                if kind == TopicKind::Consumers {
                    self.consumers = source.summary(&base).await?;
                }
                states.insert(group, (source.name, base));
            }
            let (after, base) = catalog(self.client).await?;
            if KINDS.into_iter().all(|kind| before.internal_group(kind) == after.internal_group(kind)) {
                states.insert(GroupId::CATALOG, ("the catalog".to_owned(), base));
                return Ok((after, states));
            }
            before = after;
        }
        Err(RecoveryError::Refused("the internal topics kept changing during the backup; try again".to_owned()))
    }

    /// Copies everything, in as many rounds as it takes. `empty` has the earliest time that the backup may get.
    async fn all(
        &mut self,
        empty: List,
        (mut catalog, mut copied): (Arc<Catalog>, States),
    ) -> Result<List, RecoveryError> {
        let had_queues = self.previous.as_ref().is_some_and(List::has_queues);
        let (mut settles, mut name) = (self.consumers.has_transactions || had_queues, String::new());
        for _ in 0..TRIES {
            let mut settled = None;
            if settles {
                settled = Some(self.settle().await?);
                let before = self::catalog(self.client).await?.0;
                (catalog, copied) = self.states(before).await?;
            }
            let served = self.client.time_served().await.map_err(|source| failed("the cluster", source))?;
            let now = served.end;
            let mut list = List { time_ms: now.0.max(empty.time_ms), ..empty.clone() };
            self.round((&catalog, &copied), &mut list).await?;
            if !self.schemas(&catalog, &mut list).await? {
                self.build_on(list);
                (catalog, copied) = self.states(catalog).await?;
                TopicKind::Schemas.name().clone_into(&mut name);
                continue;
            }
            match settled {
                Some(settled) => {
                    let overtaken = self.align((&catalog, &copied), &settled, &mut list).await?;
                    let Some(first) = overtaken.first().and_then(|group| list.log(*group)) else { return Ok(list) };
                    name.clone_from(&first.name);
                    self.overtaken.extend(overtaken);
                }
                // The cluster's first transaction may have begun during this round, and only a copy reveals queues.
                None if list.has_transactions() || list.has_queues() => settles = true,
                None => return Ok(list),
            }
            self.build_on(list);
        }
        Err(RecoveryError::Refused(format!(
            "{name} is trimmed or compacted faster than it can be copied, so a restore could not keep transactions \
             and queues consistent; check the nodes' disk space, and try again"
        )))
    }

    async fn round(&self, (catalog, states): (&Catalog, &States), list: &mut List) -> Result<(), RecoveryError> {
        for (group, (name, base)) in states {
            if base.has_state() {
                list.logs.push(self.state(*group, name.clone(), base).await?);
            } else {
                list.logs.push(self.large[group].clone());
                list.version = list::VERSION_OF_LARGE_STATES;
            }
        }
        let mut records = Vec::from_iter(catalog.partitions().filter(|it| it.kind() == TopicKind::Records));
        records.sort_by_key(|partition| !self.overtaken.contains(&partition.group));
        let copies: Vec<_> = records
            .into_iter()
            .map(|it| self.partition_or_rest(catalog, it).map(move |copied| (it, copied)).boxed())
            .collect();
        let (mut copies, mut deleted) =
            (futures::stream::iter(copies).buffer_unordered(COPIED_AT_ONCE), BTreeSet::new());
        while let Some((partition, copied)) = copies.next().await {
            match copied {
                Ok((log, gap)) => {
                    list.logs.push(log);
                    list.gaps.extend(gap);
                }
                Err(RecoveryError::Cluster { .. }) if is_deleted(self.client, partition).await => {
                    deleted.insert(partition.topic_name.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        list.logs.sort_by_key(|log| log.group);
        list.deleted = deleted.into_iter().collect();
        Ok(())
    }

    /// Copies `:schemas`. Returns false if it was created, replaced or deleted since `copied`, so that the round must be repeated.
    async fn schemas(&self, copied: &Catalog, list: &mut List) -> Result<bool, RecoveryError> {
        let group = copied.internal_group(TopicKind::Schemas);
        if catalog(self.client).await?.0.internal_group(TopicKind::Schemas) != group {
            return Ok(false);
        }
        if let Some(partition) = group.and_then(|group| copied.partition(group)) {
            list.logs.push(self.partition_or_rest(copied, partition).boxed().await?.0);
            list.logs.sort_by_key(|log| log.group);
        }
        Ok(true)
    }

    fn source_of(&self, partition: &CatalogPartition) -> Source<'_> {
        let name = format!("{}/{}", partition.topic_name, partition.number);
        Source { asked_after: None, client: self.client, group: partition.group, name, at: self.follower_of(partition) }
    }

    async fn state(&self, group: GroupId, name: String, base: &Base) -> Result<ListedLog, RecoveryError> {
        let (dir, file) = (group_dir(&self.dir, group), (base.index.next(), base.index));
        if !self.files_in(&dir).await.contains(&file) {
            self.begin(group, base, Path::new(&name)).await?.finish().await?;
        }
        let listed = self.listed((group, name), vec![file], base, Contents::default()).await?;
        match listed.begins == listed.ends {
            true => Ok(listed),
            false => Err(self.other_history(&listed.name)),
        }
    }

    async fn partition(
        &self,
        (partition, compacts): (&CatalogPartition, bool),
        source: &mut Source<'_>,
        before: Option<&ListedLog>,
    ) -> Result<ListedLog, RecoveryError> {
        let (group, name) = (partition.group, source.name.clone());
        let mut end = source.base(LogPiece::Newest).await?;
        let present = self.files_in(&group_dir(&self.dir, group)).await;
        let mut files = self.kept_files(group, before).await?;
        // A backup that broke off may have left later files of a log, and lost its first ones.
        if let (None, Some((first, _))) = (before, files.first().copied()) {
            if source.base(LogPiece::Oldest).await?.index.next() < first {
                files.clear();
            }
        }
        let is_listed = |log: &&ListedLog| log.files.iter().copied().eq(files.iter().map(|(a, b)| (a.0, b.0)));
        if let Some(same) = before.filter(is_listed).filter(|log| log.ends == LogPosition::of(&end)) {
            return Ok(ListedLog {
                transactions: ListedTransactions::of(same.transactions.is_written, same.transactions.has_queues),
                ..same.clone()
            });
        }
        let mut copy = match files.pop() {
            Some(last) => self.go_on(group, last, &mut files).await?,
            None => self.begin(group, &source.oldest(&mut end).await?, &source.origin()).await?,
        };
        let voters = partition.members.voters.iter().filter_map(|voter| self.up.get(&voter.node()).cloned());
        let mut others = Vec::from_iter(voters).into_iter();
        for _ in 0..TRIES {
            let mut reaches_end = self.fetch(source, &mut copy, &end).await?;
            if reaches_end && self.lacks_part_of_table((partition, compacts), &files, &copy).await? {
                end = source.base(LogPiece::Newest).await?;
                reaches_end = self.fetch(source, &mut copy, &end).await?;
                if reaches_end && self.lacks_part_of_table((partition, true), &files, &copy).await? {
                    // No pass explains the missing entries. Another replica may have them.
                    (source.at, files) = (others.next(), Files::new());
                    copy = self.begin(group, &source.oldest(&mut end).await?, &source.origin()).await?;
                    continue;
                }
            }
            if reaches_end {
                return self.finish((group, name), files, copy, &present).await;
            }
            // What follows is trimmed, and so is all that was copied. Another replica may still have it.
            let oldest = source.oldest(&mut end).await?;
            if oldest.index > copy.at().index {
                files.clear();
                copy = self.begin(group, &oldest, &source.origin()).await?;
            }
        }
        Err(RecoveryError::Refused(match compacts || copy.compaction().is_some() {
            true => format!(
                "no replica supplied a complete copy of the compacted partition {name}; check the nodes' disk space, \
                 and run `balsa verify`"
            ),
            false => format!("{name} is trimmed faster than it can be copied; increase its retention"),
        }))
    }

    /// Whether `files` and the copy that continues them are an incomplete log of a compacted topic. Other logs lack
    /// only records that were trimmed meanwhile.
    async fn lacks_part_of_table(
        &self,
        (partition, compacts): (&CatalogPartition, bool),
        files: &Files,
        copy: &LogCopy,
    ) -> Result<bool, RecoveryError> {
        let is_complete = match files.first() {
            Some(first) => {
                let path = backup_file(&group_dir(&self.dir, partition.group), *first);
                let begins = SegmentSource::open(&*self.copier.disk, &path, partition.group).await?.base;
                copy.needed().is_after(begins.index, begins.tail)
            }
            None => copy.is_complete(),
        };
        if is_complete {
            return Ok(false);
        }
        // The topic may have become compacted since the backup began.
        Ok(compacts || copy.compaction().is_some() || catalog(self.client).await?.0.cleanup(partition.topic).compacts)
    }

    /// Finishes a copy that continues `files`. `present` are the files that the folder had before.
    async fn finish(
        &self,
        log: (GroupId, String),
        mut files: Files,
        copy: LogCopy,
        present: &BTreeSet<(LogIndex, LogIndex)>,
    ) -> Result<ListedLog, RecoveryError> {
        let (end, contents, kept) = (copy.at().clone(), contents_of(&copy), files.len());
        files.extend(copy.finish().await?);
        // A file that was in the folder under the same name was not replaced.
        let reused = files[kept..].iter().position(|file| present.contains(file));
        let listed = self.listed(log, files, &end, contents).await?;
        if let Some(first) = reused {
            self.check_ends(&listed, kept + first).await?;
        }
        Ok(listed)
    }

    /// Copies the log through `end`. Returns false where it is trimmed before that.
    async fn fetch(&self, source: &mut Source<'_>, copy: &mut LogCopy, end: &Base) -> Result<bool, RecoveryError> {
        let origin = source.origin();
        let mut frames = source.frames(copy.at().index, end.index).await?;
        if frames.first().is_some_and(|first| !copy.is_followed_by(first)) {
            return Err(self.other_history(&source.name));
        }
        while let Some(last) = frames.last().map(StoredFrame::index) {
            frames = try_join(source.frames(last, end.index), copy.add(frames, None, &origin)).await?.0;
        }
        if copy.at().index >= end.index && !is_same_place(copy.at(), end) {
            return Err(self.other_history(&source.name));
        }
        Ok(copy.at().index >= end.index)
    }

    /// Reads a log from one of its files on, and fails unless it ends as its list says.
    async fn check_ends(&self, log: &ListedLog, first: usize) -> Result<(), RecoveryError> {
        let reading = Reading { copier: self.copier, group: GroupId(log.group), until: None, through: Some(&log.ends) };
        let found = reading.intact(&log.paths(&self.dir)[first..]).await;
        match found.damage {
            Some((_, error)) => Err(error),
            None if found.passes => Ok(()),
            None => Err(self.other_history(&log.name)),
        }
    }

    fn other_history(&self, name: &str) -> RecoveryError {
        RecoveryError::OtherHistory { folder: self.dir.clone(), name: name.to_owned() }
    }

    async fn begin(&self, group: GroupId, base: &Base, origin: &Path) -> Result<LogCopy, RecoveryError> {
        self.copier.begin((group, Layout::Backup, vec![group_dir(&self.dir, group)]), base, origin).await
    }

    /// Continues after a log's last file. A small file is rewritten with the new entries; a large one stays in `files`.
    async fn go_on(
        &self,
        group: GroupId,
        last: (LogIndex, LogIndex),
        files: &mut Files,
    ) -> Result<LogCopy, RecoveryError> {
        let path = backup_file(&group_dir(&self.dir, group), last);
        let source = SegmentSource::open(&*self.copier.disk, &path, group).await?;
        let base = source.base.clone();
        if source.file_bytes < base.encoded_len() as u64 + self.copier.sizes.newest_bytes_max || last.0 > last.1 {
            let mut copy = self.begin(group, &base, &path).await?;
            copy.add_file(source, last.1, None).await?;
            return Ok(copy);
        }
        let mut read = self.copier.begin((group, Layout::Backup, Vec::new()), &base, &path).await?;
        read.add_file(source, last.1, None).await?;
        files.push(last);
        self.begin(group, &read.base(), &path).await
    }

    /// The files in the folder that a log's next backup begins with: those that follow each other, without the ones that
    /// the previous backup no longer needed. Later trims and passes don't count yet: a restore may go back before them.
    async fn kept_files(&self, group: GroupId, before: Option<&ListedLog>) -> Result<Files, RecoveryError> {
        let dir = group_dir(&self.dir, group);
        let longest: BTreeMap<LogIndex, LogIndex> = self.files_in(&dir).await.into_iter().collect();
        let listed = before.and_then(|log| log.files.first()).map(|(first, _)| LogIndex(*first));
        let mut next = listed.or_else(|| longest.keys().next().copied());
        let mut files = Vec::new();
        while let Some((first, last)) = next.and_then(|first| Some((first, *longest.get(&first)?))) {
            files.push((first, last));
            next = (last >= first).then(|| last.next());
        }
        let Some(before) = before.filter(|log| log.start > log.begins.offset || log.compaction.is_some()) else {
            return Ok(files);
        };
        let mut trimmed = 0;
        for file in files.iter().skip(1) {
            let source = SegmentSource::open(&*self.copier.disk, &backup_file(&dir, *file), group).await?;
            if before.needs_entries_through(&source.base) {
                break;
            }
            trimmed += 1;
        }
        Ok(files.split_off(trimmed))
    }

    async fn files_in(&self, dir: &Path) -> BTreeSet<(LogIndex, LogIndex)> {
        let entries = |path: &PathBuf| {
            let (first, last) = path.file_name()?.to_str()?.strip_suffix(".seg")?.split_once('-')?;
            Some((LogIndex(first.parse().ok()?), LogIndex(last.parse().ok()?)))
        };
        self.copier.disk.list(dir).await.unwrap_or_default().iter().filter_map(entries).collect()
    }

    /// What the list says of a log. The header of each local file is read for it.
    async fn listed(
        &self,
        (group, name): (GroupId, String),
        files: Files,
        end: &Base,
        (start, compaction, transactions): Contents,
    ) -> Result<ListedLog, RecoveryError> {
        let (dir, mut begins, mut since, mut bytes) = (group_dir(&self.dir, group), None, None::<TimestampMs>, 0);
        for file in &files {
            if since.is_some() && self.copier.disk.is_remote(&dir) {
                bytes += self.bytes_of(&backup_file(&dir, *file)).await?;
                continue;
            }
            let source = SegmentSource::open(&*self.copier.disk, &backup_file(&dir, *file), group).await?;
            begins.get_or_insert(LogPosition::of(&source.base));
            bytes += source.file_bytes;
            since = match since {
                None => source.first_record(file.1).await?,
                known => known,
            };
        }
        let (ends, files) = (LogPosition::of(end), files.into_iter().map(|(first, last)| (first.0, last.0)).collect());
        let (begins, since_ms) = (begins.unwrap_or_else(|| LogPosition::of(end)), since.map(|since| since.0));
        Ok(ListedLog { group: group.0, name, start, since_ms, begins, ends, files, bytes, compaction, transactions })
    }

    /// A voter that answers; the leader only if there is no other, since appends wait for it.
    fn follower_of(&self, partition: &CatalogPartition) -> Option<String> {
        let leader = partition.leader.map(|leader| leader.node);
        let voters =
            partition.members.voters.iter().map(|voter| voter.node()).filter(|node| self.up.contains_key(node));
        let (followers, leaders): (Vec<NodeId>, Vec<NodeId>) = voters.partition(|node| Some(*node) != leader);
        let spread = followers.get(partition.group.0 as usize % followers.len().max(1));
        self.up.get(spread.or(leaders.first())?).cloned()
    }
}

#[cfg(test)]
mod tests;
