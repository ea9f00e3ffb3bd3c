//! Takes the census of a partition's folder in the archive, as its leader.
//!
//! The leader lists the bucket first, then commits an entry, and only then compares. Otherwise a deposed leader would not
//! recognise its successor's uploads.

use super::Router;
use balsa_archive::keys::StoredObject;
use balsa_archive::{overlaps, unavailable, Census, Compared, Folder, Inventory, Unlisted};
use balsa_common::ids::{LogIndex, Offset, ProducerId};
use balsa_group::driver::Leadership;
use balsa_state::partition::PartitionCommand;
use balsa_storage::segments::SegmentsError;
use std::collections::BTreeSet;

type Read<T> = Result<T, SegmentsError>;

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
