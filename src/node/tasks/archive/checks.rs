//! A leader's search for damage, and its upkeep of the topic's manifest. A check that fails is repeated until it has a result.

use super::leader::ArchiveLeader;
use super::{Failure, REPAIR_EVERY};
use balsa_archive::keys::Note;
use balsa_archive::{is_damage, Census, Manifest, Wanted};
use balsa_common::ids::LogIndex;
use balsa_state::partition::{ArchiveCommand, Row};
use slog::warn;
use std::time::Duration;
use tokio::time::Instant;

const SPOT_CHECK_EVERY: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct Checks {
    last_spot_check: Option<Instant>,
    last_page_repair: Option<Instant>,
    /// The last sweep did not find these.
    missing: Vec<Row>,
    /// Notes say that what follows these entries was damaged.
    noted: Vec<LogIndex>,
    /// As the bucket has it.
    manifest: Option<Manifest>,
}

impl Checks {
    pub fn suspect(&mut self, census: &Census) {
        let damaged = |note: &Note| if let Note::Damaged(after) = note { Some(*after) } else { None };
        (self.missing, self.noted) = (census.missing.clone(), census.notes.iter().filter_map(damaged).collect());
        self.manifest = None;
    }
}

impl ArchiveLeader<'_> {
    pub async fn update_manifest(&mut self) -> Result<(), Failure> {
        let catalog = self.router.catalog();
        let Some(topic) = catalog.topic_by_id(self.folder.topic).filter(|_| self.folder.partition == 0) else {
            return Ok(());
        };
        let manifest = Manifest::of(&catalog, topic);
        if self.checks.manifest.as_ref() != Some(&manifest) {
            self.node.checked_bucket().await?.update_manifest(self.node.cluster(), topic.id, &manifest).await?;
            self.checks.manifest = Some(manifest);
        }
        Ok(())
    }

    /// Each hour it looks for the oldest object, which a lifecycle rule would take first, and for one other. The reader
    /// records any damage.
    pub async fn look_for_damage(&mut self) -> Result<(), Failure> {
        let is_due = self.checks.last_spot_check.is_none_or(|at| at.elapsed() >= SPOT_CHECK_EVERY);
        let has_suspects = !self.checks.missing.is_empty() || !self.checks.noted.is_empty();
        let Some(reader) = self.reader()?.filter(|_| is_due || has_suspects) else { return Ok(()) };
        let (first, end, _turn) =
            (reader.list.first.index.0, reader.list.end().index.0, self.node.sweeps.acquire().await?);
        let unless_damage = |error| if is_damage(&error) { Ok(()) } else { Err(error) };
        for after in
            [first, first + self.node.clock.now().0.reverse_bits() % (end - first)].into_iter().filter(|_| is_due)
        {
            match reader.object(Wanted::After(LogIndex(after))).await {
                Ok(Some(row)) => reader.probe(&row).await.or_else(unless_damage)?,
                other => other.map(drop).or_else(unless_damage)?,
            }
        }
        self.checks.last_spot_check = self.checks.last_spot_check.filter(|_| !is_due).or(Some(Instant::now()));
        while let Some(row) = self.checks.missing.last() {
            reader.probe(row).await.or_else(unless_damage)?;
            self.checks.missing.pop();
        }
        while let Some(&after) = self.checks.noted.last() {
            match reader.verify_after(after).await {
                Some((_, Err(error))) => unless_damage(error)?,
                _ => reader.bucket.delete(&[self.note_key(Note::Damaged(after))]).await?,
            }
            self.checks.noted.pop();
        }
        Ok(())
    }

    /// If a lost page cannot be rebuilt, but the replicas still have its entries, these are uploaded again.
    pub async fn replace_lost_page(&mut self) -> Result<(), Failure> {
        let is_due = self.checks.last_page_repair.is_none_or(|at| at.elapsed() >= REPAIR_EVERY);
        let Some(reader) = self.reader()?.filter(|_| is_due) else { return Ok(()) };
        self.checks.last_page_repair = Some(Instant::now());
        for page in reader.bucket.damaged_pages(reader.group) {
            let Some(shorter) = reader.list.without(&page, self.view()?.start) else { continue };
            let is_lost = reader.lists(page.upload, page.to.index).await?
                && reader.probe(&page).await.is_err_and(|error| error.is_corruption());
            if is_lost && !self.node.repair_page(&reader, page).await? {
                warn!(self.node.log, "archived objects are lost, so their records are uploaded again"; "group" => %reader.group,
                    "advice" => "check the bucket's lifecycle rules; see `balsa manual archive/damage`");
                self.uploads = Default::default();
                return self.change(ArchiveCommand::Replace(shorter.map(Into::into))).await;
            }
        }
        Ok(())
    }
}
