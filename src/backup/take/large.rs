//! Copies a large state without loading it: one replica's snapshot file, and the log from there to a linearizable end.
//!
//! The first file is a segment without frames, to which the snapshot belongs. Each backup adds the new entries in further
//! files, until they outweigh the snapshot. It then starts again from the replica's current snapshot.

use super::{Files, Source, Taking, TRIES};
use crate::list::{group_dir, ListedLog, LogPosition};
use balsa_client::LogPiece;
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_node::log_copy::copy::{backup_file, is_same_place};
use balsa_node::log_copy::RecoveryError;
use balsa_state::catalog::CatalogPartition;
use balsa_storage::disk::{Lane, OpenMode};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{
    backup_snapshot, SegmentCopy, SegmentSource, SnapshotCheck, SnapshotWriter, StoredFrame,
};
use futures::future::try_join;
use std::path::{Path, PathBuf};

/// A copy with more files starts again, so that frequent backups keep small manifests.
const FILES_MAX: usize = 256;

/// The files copied so far, and the base after them.
type Copied = (Files, Base);

impl Taking<'_> {
    /// Brings the copy of a large state up to date. Returns where it ends.
    pub(super) async fn large_state(&mut self, partition: &CatalogPartition) -> Result<Base, RecoveryError> {
        let (group, name) = (partition.group, partition.topic_name.to_string());
        let (disk, dir) = (&*self.copier.disk, group_dir(&self.dir, group));
        for dir in [&self.dir, &dir] {
            disk.create_dir_all(dir).await.map_err(RecoveryError::disk(dir, "created"))?;
        }
        let mut source = Source {
            asked_after: None,
            client: self.client,
            group,
            name: name.clone(),
            at: self.follower_of(partition),
        };
        let voters = partition.members.voters.iter().filter_map(|voter| self.up.get(&voter.node()).cloned());
        let mut voters = Vec::from_iter(voters).into_iter().cycle();
        let mut copied = self.reusable(&mut source).await?;
        for _ in 0..TRIES {
            if let Some(start) = copied {
                if let Some((files, end)) = self.append_log(&mut source, start).await? {
                    disk.sync_dir(&dir).await.map_err(RecoveryError::disk(&dir, "synced"))?;
                    let listed = self.listed_state((group, name), &files, &end).await?;
                    self.large.insert(group, listed);
                    return Ok(end);
                }
            }
            copied = self.start(&mut source).await?;
            if copied.is_none() {
                source.at = voters.next();
                Backoff::BACKGROUND.longest().wait().await; // a replica may be replacing its snapshot file
            }
        }
        Err(RecoveryError::Refused(format!(
            "no replica supplied a complete snapshot of {name}; check the nodes' disk space, and run `balsa verify`"
        )))
    }

    fn path_of(&self, group: GroupId, file: (LogIndex, LogIndex)) -> PathBuf {
        backup_file(&group_dir(&self.dir, group), file)
    }

    /// The copy of an earlier round or backup, if all its files have their size and it is worth continuing.
    async fn reusable(&self, source: &mut Source<'_>) -> Result<Option<Copied>, RecoveryError> {
        let group = source.group;
        let before = self.large.get(&group).or_else(|| self.previous.as_ref()?.log(group));
        let Some(before) = before.filter(|log| (1..FILES_MAX).contains(&log.files.len())) else { return Ok(None) };
        let files = Files::from_iter(before.files.iter().map(|(first, last)| (LogIndex(*first), LogIndex(*last))));
        let Ok((_, snapshot_bytes, log_bytes)) = self.measure(group, &files).await else { return Ok(None) };
        if snapshot_bytes + log_bytes != before.bytes {
            return Ok(None); // a file is truncated
        }
        // Later passes of one backup must be short, so only the first may start again.
        let is_outdated = log_bytes > snapshot_bytes
            && !self.large.contains_key(&group)
            && source.base(LogPiece::Oldest).await?.index.0 > before.begins.index;
        Ok((!is_outdated).then(|| (files, before.ends.to_base())))
    }

    /// Copies the snapshot of one replica. `None` if that replica stops supplying it.
    async fn start(&self, source: &mut Source<'_>) -> Result<Option<Copied>, RecoveryError> {
        let (disk, group) = (&*self.copier.disk, source.group);
        let base = source.base(LogPiece::Oldest).await?;
        let file = (base.index.next(), base.index);
        let path = self.path_of(group, file);
        self.create(group, &base).await?.finish_as(disk, &path).await?;
        if !is_same_place(&SegmentSource::open(disk, &path, group).await?.base, &base) {
            return Err(self.other_history(&source.name));
        }
        let snapshot = backup_snapshot(&path);
        let is_complete = base.has_state()
            || self.copier.check_snapshot(&snapshot, &base).await.is_ok()
            || self.fetch_snapshot(source, &base, &snapshot).await?;
        Ok(is_complete.then(|| (vec![file], LogPosition::of(&base).to_base())))
    }

    async fn fetch_snapshot(&self, source: &mut Source<'_>, base: &Base, path: &Path) -> Result<bool, RecoveryError> {
        let (disk, owner) = (&*self.copier.disk, source.at.clone());
        let temporary = path.with_file_name("snapshot.part");
        disk.announce(&temporary, path);
        let mut writer = SnapshotWriter::create(disk, &temporary).await?;
        let (mut check, mut misses) = (SnapshotCheck::new(base), 0);
        while !check.is_complete() {
            // Other replicas rarely have the same file, so its owner gets a second chance.
            if misses < 2 {
                source.at.clone_from(&owner);
            }
            let range = source.piece(LogPiece::Snapshot { index: base.index, position: check.position() }).await?;
            misses = if range.is_empty() { misses + 1 } else { 0 };
            if (1..TRIES).contains(&misses) {
                continue;
            }
            self.copier.count(range.len() as u64);
            if check.feed(range.clone()).is_err() {
                return Ok(false);
            }
            writer.add(vec![range]).await?;
        }
        writer.finish_as(disk, path).await?;
        Ok(true)
    }

    /// Adds all entries that have been acknowledged by now. `None` if the replica has trimmed some of them.
    async fn append_log(&self, source: &mut Source<'_>, copied: Copied) -> Result<Option<Copied>, RecoveryError> {
        let (group, (mut files, mut at)) = (source.group, copied);
        let end = source.base(LogPiece::State).await?;
        let mut frames = source.frames(at.index, end.index).await?;
        while !frames.is_empty() {
            let mut file = self.create(group, &at).await?;
            while !frames.is_empty() && file.bytes() < self.copier.sizes.segment_bytes {
                for frame in &frames {
                    frame.advance(group, &mut at).map_err(|_| self.other_history(&source.name))?;
                }
                self.copier.count(frames.iter().map(StoredFrame::bytes).sum());
                let written = async { file.add(&frames).await.map_err(RecoveryError::from) };
                let (next, ()) = try_join(source.frames(at.index, end.index), written).await?;
                frames = next;
            }
            files.push(self.finish_file(source, file, &at).await?);
        }
        if at.index >= end.index && !is_same_place(&at, &end) {
            return Err(self.other_history(&source.name));
        }
        Ok((at.index == end.index).then_some((files, at)))
    }

    async fn create(&self, group: GroupId, base: &Base) -> Result<SegmentCopy, RecoveryError> {
        let (dir, stride) = (group_dir(&self.dir, group), self.copier.sizes.index_stride_bytes);
        Ok(SegmentCopy::create(&*self.copier.disk, &dir, (group, base.clone()), false, stride).await?)
    }

    /// An existing file of the same name is kept, so it must end at `end` too.
    async fn finish_file(
        &self,
        source: &Source<'_>,
        file: SegmentCopy,
        end: &Base,
    ) -> Result<(LogIndex, LogIndex), RecoveryError> {
        let (disk, entries) = (&*self.copier.disk, (file.first(), end.index));
        let path = self.path_of(source.group, entries);
        let existed = self.bytes_of(&path).await.is_ok();
        file.finish_as(disk, &path).await?;
        if existed {
            let kept = SegmentSource::open(disk, &path, source.group).await?;
            if !is_same_place(&self.copier.check_chain(source.group, kept, end.index).await?, end) {
                return Err(self.other_history(&source.name));
            }
        }
        Ok(entries)
    }

    async fn listed_state(
        &self,
        (group, name): (GroupId, String),
        files: &Files,
        end: &Base,
    ) -> Result<ListedLog, RecoveryError> {
        let (begins, snapshot_bytes, log_bytes) = self.measure(group, files).await?;
        Ok(ListedLog {
            group: group.0,
            name,
            start: 0,
            since_ms: None,
            begins,
            ends: LogPosition::of(end),
            files: files.iter().map(|(first, last)| (first.0, last.0)).collect(),
            bytes: snapshot_bytes + log_bytes,
            compaction: None,
            transactions: Default::default(),
        })
    }

    /// Where a copy begins, the size of its snapshot, and that of its log.
    async fn measure(&self, group: GroupId, files: &Files) -> Result<(LogPosition, u64, u64), RecoveryError> {
        let first = SegmentSource::open(&*self.copier.disk, &self.path_of(group, files[0]), group).await?;
        let (mut snapshot_bytes, mut log_bytes) = (first.file_bytes, 0);
        if !first.base.has_state() {
            snapshot_bytes += self.bytes_of(&backup_snapshot(&first.path)).await?;
        }
        for file in &files[1..] {
            log_bytes += self.bytes_of(&self.path_of(group, *file)).await?;
        }
        Ok((LogPosition::of(&first.base), snapshot_bytes, log_bytes))
    }

    pub(super) async fn bytes_of(&self, path: &Path) -> Result<u64, RecoveryError> {
        let bytes = async { self.copier.disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await?.len().await };
        bytes.await.map_err(RecoveryError::disk(path, "read"))
    }
}
