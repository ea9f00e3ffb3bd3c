//! Compares a partition's folder with its list, and says what each unlisted object is.

use super::keys::{Note, StoredObject};
use super::scan::READS_AT_ONCE;
use super::ArchiveReader;
use balsa_common::ids::{LogIndex, TimestampMs};
use balsa_state::partition::Row;
use balsa_storage::segments::SegmentsError;
use futures::future::join_all;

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
pub struct Compared {
    pub unlisted: Vec<StoredObject>,
    pub missing: Vec<Row>,
}

impl ArchiveReader {
    /// Whatever a damaged page may list counts as listed.
    pub async fn compare(&self, mut objects: Vec<StoredObject>) -> Read<Compared> {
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
