//! Decides whether an unsafe recovery continues a partition from its objects, or from a surviving replica.
//!
//! A higher term does not prove that the objects have all that was committed: a cluster on copies of the disks elects its own
//! leaders, and uploads to the same folder.

use super::keys::{Note, StoredObject};
use super::{Bucket, Folder, Inventory};
use balsa_common::ids::{ClusterId, Offset, Term};
use balsa_group::machine::StateMachine;
use balsa_state::partition::{Archive, Row};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::SegmentsError;
use std::ops::Range;

type Read<T> = Result<T, SegmentsError>;

/// What a partition's objects add to a recovery.
#[derive(Default)]
pub struct Salvage {
    /// The last object, if the recovery continues after it.
    pub newest: Option<Row>,
    /// Without the damaged objects at the end.
    pub inventory: Inventory,
    /// The highest term in which any object was uploaded.
    pub term: Term,
    /// Why the recovery leaves out records that were archived.
    pub unused: Option<String>,
}

/// The rows after the last gap.
#[must_use]
pub fn last_run(rows: &[Row]) -> &[Row] {
    rows.chunk_by(|one, next| one.to == next.from).next_back().unwrap_or_default()
}

/// The rows that follow a list. A restored log may still list the objects of the cluster that was backed up.
#[must_use]
pub fn continuation<'a>(list: &Archive, run: &'a [Row], clusters: &[ClusterId]) -> Option<&'a [Row]> {
    let at = run.iter().position(|row| row.from == list.end())?;
    list.rows().iter().all(|row| clusters.contains(&row.upload.cluster)).then(|| &run[at..])
}

/// Adds a row for each gap that lost objects leave. Where a damaged object fills the gap, the row has its name.
fn bridged(rows: &[Row], objects: &[StoredObject]) -> Vec<Row> {
    let mut all: Vec<Row> = Vec::new();
    for row in rows {
        let bridge = all.last().and_then(|before| {
            let fills =
                |it: &&StoredObject| !it.is_page && (it.first, it.last) == (before.to.index.next(), row.from.index);
            let named = objects.iter().filter(fills).find(|it| it.upload.cluster == row.upload.cluster);
            Row::lost_between(before, row, named.map_or(row.upload, |it| it.upload))
        });
        all.extend(bridge.into_iter().chain([*row]));
    }
    all
}

impl Bucket {
    /// The newest history, with rows for its lost objects.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn bridged_history(&self, folder: Folder, inventory: &Inventory) -> Read<Vec<Row>> {
        Ok(bridged(&self.history(folder, inventory).await?, &inventory.objects))
    }

    /// `end` is that of the best survivor, which knows its records before `agreed` to be committed.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn salvage(&self, folder: Folder, clusters: &[ClusterId], end: &Base, agreed: Offset) -> Read<Salvage> {
        self.check_any_marker(clusters).await?;
        let mut inventory = self.inventory(folder, clusters).await?;
        let term = inventory.objects.iter().map(|it| it.upload.term).max().unwrap_or_default();
        let has_more = inventory.objects.iter().any(|it| it.last > end.index);
        let mut unused = self.leave_out_damaged(folder, &mut inventory, false).await?.filter(|_| has_more);
        let mut newest = self.newest(folder, &inventory).await?;
        newest.take_if(|row| (row.to.term, row.to.index) <= (end.term, end.index));
        if newest.is_some()
            && (inventory.notes.contains(&Note::Forked)
                || self.has_two_histories(folder, &inventory.objects).await?
                || self.contradicts(folder, &inventory, end, agreed).await?)
        {
            unused = Some("the archive also has different records, from a copy of this cluster's disks".into());
            newest.take_if(|_| end.tail > Offset::ZERO);
        }
        if let Some(row) = &newest {
            let view = self.state_after(folder, row).await?.machine().view().partition();
            let (start, list) = view.map_or((Offset::ZERO, None), |view| (view.start, view.archive));
            let gap = self.first_gap(folder, &inventory, row, start).await?.map(|Range { start, end }| {
                format!("no object has offsets {start} to {}; a survivor's files may", end.0 - 1)
            });
            let intact = self.unlisted_history(folder, &inventory, list.as_deref(), clusters).await?;
            let rows = bridged(&intact, &inventory.objects);
            let is_hole = |row: &&Row| {
                row.to.offset > start.max(row.from.offset)
                    && intact.binary_search_by_key(&row.to.index, |it| it.to.index).is_err()
            };
            let hole = last_run(&rows).iter().find(is_hole).map(|Row { from, to, .. }| {
                format!(
                    "offsets {} to {} stay unreadable until you trim past them, because their object is lost or damaged; to keep \
                     them, first restore it in the bucket",
                    start.max(from.offset),
                    to.offset.0 - 1
                )
            });
            let cut = last_run(&rows).first().map(|row| row.from.offset).filter(|cut| *cut > start).map(|cut| {
                format!(
                    "the partition loses offsets {start} to {}, because the last object among them is lost or damaged; to \
                     keep them, first restore it in the bucket, or copy the others with `balsa archive rebuild`",
                    cut.0 - 1
                )
            });
            unused = [gap, hole, cut, unused].into_iter().flatten().reduce(|gap, rest| gap + "; " + &rest);
        }
        Ok(Salvage { newest, inventory, term, unused })
    }

    /// The history, unless the newest objects continue `list`, that of the last state, without a gap.
    async fn unlisted_history(
        &self,
        folder: Folder,
        inventory: &Inventory,
        list: Option<&Archive>,
        clusters: &[ClusterId],
    ) -> Read<Vec<Row>> {
        if let Some(list) = list {
            let mut unlisted = inventory.clone();
            unlisted.objects.retain(|it| it.last > list.end().index);
            if continuation(list, last_run(&self.history(folder, &unlisted).await?), clusters).is_some() {
                return Ok(Vec::new());
            }
        }
        self.history(folder, inventory).await
    }

    /// The first offsets from `start` to the end of `newest` that are in no object. Names show where to look.
    async fn first_gap(
        &self,
        folder: Folder,
        inventory: &Inventory,
        newest: &Row,
        start: Offset,
    ) -> Read<Option<Range<Offset>>> {
        let mut objects =
            Vec::from_iter(inventory.objects.iter().filter(|it| !it.is_page && it.last <= newest.to.index));
        objects.sort_by_key(|it| it.first);
        let mut furthest: Option<&StoredObject> = None;
        for object in objects {
            if furthest.is_none_or(|it| it.last.next() < object.first) {
                let rows = self.rows_of(folder, &Vec::from_iter(furthest.into_iter().chain([object]).copied())).await?;
                let gap = match rows[..] {
                    [before, after] => start.max(before.to.offset)..after.from.offset,
                    [first] if furthest.is_none() => start..first.from.offset,
                    _ => start..start,
                };
                if !gap.is_empty() {
                    return Ok(Some(gap));
                }
            }
            furthest = furthest.filter(|it| it.last > object.last).or(Some(object));
        }
        Ok(None)
    }

    /// A deposed leader's log differs from the objects too, but only after its committed records, and only in a later term.
    async fn contradicts(&self, folder: Folder, inventory: &Inventory, end: &Base, agreed: Offset) -> Read<bool> {
        for object in inventory.newest_first().into_iter().filter(|it| it.first <= end.index) {
            let Some(row) = self.row_of(folder, object).await?.filter(|row| row.from.term <= end.term) else {
                continue;
            };
            let log =
                self.state_while(folder, &row, |frame| frame.index <= end.index && frame.term <= end.term).await?;
            let at = log.at();
            return Ok(match (at.term, at.index) == (end.term, end.index) {
                true => at.chain != end.chain,
                // The object that follows is lost if the whole of this one is earlier.
                false => at.tail < agreed && (at.index < row.to.index || at.index == end.index),
            });
        }
        Ok(false)
    }
}
