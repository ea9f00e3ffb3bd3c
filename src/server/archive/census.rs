//! Compares a partition's folder with its list, and says what each unlisted object is.
//!
//! The leader lists the bucket first, then commits an entry, and only then compares. Otherwise a deposed leader would not
//! recognise its successor's uploads.

use super::keys::{Note, StoredObject};
use super::scan::{overlaps, Inventory, READS_AT_ONCE};
use super::{unavailable, ArchiveReader, Folder};
use crate::router::Router;
use balsa_common::ids::{LogIndex, Offset, ProducerId, TimestampMs};
use balsa_group::driver::Leadership;
use balsa_state::partition::{PartitionCommand, Row};
use balsa_storage::segments::SegmentsError;
use futures::future::join_all;
use std::collections::BTreeSet;

const MISSING_MAX: usize = 16;

type Read<T> = Result<T, SegmentsError>;

/// Why an object is not listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unlisted {
    /// It is from before an unsafe recovery. The lost nodes may return, and need it.
    Inherited,
    Trimmed,
    /// This process has uploaded it, and has failed to list it or is about to.
    Own,
    /// Probably an earlier leader's failed upload. But this cluster may run on a copy of the disks, and the original list it.
    Abandoned,
    /// No leader of this log can have uploaded it.
    OtherHistory,
}

pub struct Census {
    /// The log's time, which a single wrong clock cannot set.
    pub now: TimestampMs,
    pub unlisted: Vec<(StoredObject, Unlisted)>,
    /// The entries through this one have only trimmed records.
    pub trimmed_through: LogIndex,
    /// The first few listed objects that the folder lacked.
    pub missing: Vec<Row>,
    pub notes: Vec<Note>,
    /// The last entry that another process has uploaded.
    pub others_end: LogIndex,
}

impl Census {
    #[must_use]
    pub fn objects(&self, is_wanted: impl Fn(&StoredObject, Unlisted) -> bool) -> Vec<StoredObject> {
        self.unlisted.iter().filter(|(object, why)| is_wanted(object, *why)).map(|(object, _)| *object).collect()
    }

    /// Whether this cluster or a copy of it has seen another history here.
    #[must_use]
    pub fn is_forked(&self) -> bool {
        self.notes.contains(&Note::Forked) || self.unlisted.iter().any(|(_, why)| *why == Unlisted::OtherHistory)
    }
}

/// What is left of an inventory after a walk through the list.
#[derive(Default)]
struct Compared {
    unlisted: Vec<StoredObject>,
    missing: Vec<Row>,
}

impl Router {
    /// # Errors
    /// If the store fails, or this node no longer leads.
    pub async fn census(&self, leader: Leadership, folder: Folder) -> Read<Census> {
        let (Leadership { group, term }, clusters) = (leader, self.catalog().archive_clusters());
        let Inventory { objects, notes } = self.bucket()?.inventory(folder, &clusters).await?;
        let mut current = objects.clone();
        current.retain(|it| (it.upload.cluster, it.upload.group) == (clusters[0], group));
        let others_end =
            current.iter().filter(|it| !self.buckets().is_own(it.upload)).map(|it| it.last).max().unwrap_or_default();
        let disputed =
            if self.bucket()?.has_two_histories(folder, &current).await? { overlaps(&current) } else { Vec::new() };
        let disputed = BTreeSet::from_iter(disputed.into_iter().flatten().map(|it| (it.first, it.last)));
        let question = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) };
        let settled = self.propose_as(leader, question.encode()).await.map_err(unavailable)?;
        let view = self.partition_at(group, settled.index).await.map_err(unavailable)?;
        let (trimmed_through, compared) = match &view.archive {
            Some(list) => (list.first.index, self.archive_reader(group, list)?.compare(objects).await?),
            None => {
                let through = self.trimmed_among(folder, &objects, (settled.index, view.start)).await?;
                (through, Compared { unlisted: objects, ..Compared::default() })
            }
        };
        let why = |&StoredObject { upload, first, last, .. }: &StoredObject| match () {
            () if upload.cluster != clusters[0] || upload.group < group => Unlisted::Inherited,
            () if upload.group > group => Unlisted::OtherHistory,
            () if (upload.term >= term || disputed.contains(&(first, last))) && !self.buckets().is_own(upload) => {
                Unlisted::OtherHistory
            }
            () if last <= trimmed_through => Unlisted::Trimmed,
            () if self.buckets().is_own(upload) => Unlisted::Own,
            () if last > settled.index => Unlisted::OtherHistory,
            () => Unlisted::Abandoned,
        };
        let unlisted = compared.unlisted.iter().map(|object| (*object, why(object))).collect();
        Ok(Census { now: settled.timestamp, unlisted, trimmed_through, missing: compared.missing, notes, others_end })
    }

    /// Without a list, the objects themselves say which offsets they have.
    async fn trimmed_among(
        &self,
        folder: Folder,
        objects: &[StoredObject],
        (end, start): (LogIndex, Offset),
    ) -> Read<LogIndex> {
        let objects = Vec::from_iter(objects.iter().filter(|it| it.last <= end && start > Offset::ZERO).copied());
        let last = self.bucket()?.last_intact(folder, objects, |row| row.to.offset <= start).await?;
        Ok(last.map_or(LogIndex::ZERO, |row| row.to.index))
    }
}

impl ArchiveReader {
    /// Whatever a damaged page may list counts as listed.
    async fn compare(&self, mut objects: Vec<StoredObject>) -> Read<Compared> {
        objects.sort_by_key(|object| object.last);
        let (mut compared, mut is_listed) = (Compared::default(), vec![false; objects.len()]);
        let before = |index: LogIndex| objects.partition_point(|object| object.last < index);
        let (mut rows, mut pages) = (self.list.rows().to_vec(), Vec::new());
        while !rows.is_empty() || !pages.is_empty() {
            for row in std::mem::take(&mut rows).into_iter().filter(|row| row.to.index > self.list.first.index) {
                let found =
                    (before(row.to.index)..before(row.to.index.next())).find(|at| objects[*at].upload == row.upload);
                found.into_iter().for_each(|at| is_listed[at] = true);
                if found.is_none_or(|at| objects[at].bytes < row.directory.end())
                    && compared.missing.len() < MISSING_MAX
                {
                    compared.missing.push(row);
                }
                pages.extend((row.height > 0).then_some(row));
            }
            let some = pages.split_off(pages.len().saturating_sub(READS_AT_ONCE));
            let reads = Vec::from_iter(some.iter().map(|page| self.rows_in(page)));
            for (read, page) in join_all(reads).await.into_iter().zip(&some) {
                match read {
                    Err(error) if error.is_corruption() => {
                        let within = objects.iter().zip(&mut is_listed).skip(before(page.from.index.next()));
                        within.filter(|(it, _)| it.first <= page.to.index).for_each(|(_, is_listed)| *is_listed = true);
                    }
                    read => rows.extend(read?),
                }
            }
        }
        compared.unlisted = objects.iter().zip(is_listed).filter(|(_, is_listed)| !is_listed).map(|it| *it.0).collect();
        Ok(compared)
    }
}
