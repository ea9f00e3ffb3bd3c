//! Checks the damaged objects that this node knows of, and rebuilds those whose entries it still has.
//!
//! A note in the bucket tells later leaders of the damage, so that a restart does not hide it.

use super::source::Source;
use super::{Archiver, Failure, REPAIR_EVERY};
use balsa_archive::keys::Note;
use balsa_archive::{ArchiveReader, Damage, Folder};
use balsa_common::background;
use balsa_state::partition::Row;
use slog::info;
use std::collections::BTreeSet;
use tokio::time::sleep;

/// A round ends after this many failed checks, and the next one continues there.
const FAILURES_PER_ROUND: usize = 16;

impl Archiver {
    pub(super) async fn repair_damage(&self) {
        let (mut noted, mut next) = (BTreeSet::new(), String::new());
        loop {
            sleep(REPAIR_EVERY).await;
            let (Ok(bucket), mut failures) = (self.router.bucket(), 0) else { continue };
            for (key, damage) in bucket.damage().split_off(&std::mem::take(&mut next)) {
                if failures == FAILURES_PER_ROUND {
                    next = key;
                    break;
                }
                let folder =
                    self.router.catalog().partition(damage.group).map(|it| Folder::of(it).prefix(self.cluster()));
                let note = folder.map(|folder| Note::Damaged(damage.row.from.index).key(&folder));
                if self.check_again(damage).await.is_ok() {
                    noted.remove(&key);
                    bucket.set_damage(key, None);
                    continue;
                }
                failures += 1;
                if let Some(note) = note.filter(|_| !noted.contains(&key)) {
                    noted.extend(bucket.write_note(&note).await.ok().map(|()| key));
                }
            }
        }
    }

    /// Returns false if some of what the page lists is lost too.
    pub(super) async fn repair_page(&self, reader: &ArchiveReader, page: Row) -> Result<bool, Failure> {
        let (bucket, key) = (self.checked_bucket().await?, reader.folder.key(&page));
        let inventory = bucket.inventory(reader.folder, &self.router.catalog().archive_clusters()).await?;
        let Some(contents) = bucket.rebuild_page(reader.folder, &inventory, &page).await? else { return Ok(false) };
        bucket.upload(&key, vec![contents]).await?;
        info!(self.log, "repaired an archived object"; "group" => %reader.group, "key" => &key);
        bucket.set_damage(key, None);
        Ok(true)
    }

    /// Succeeds if the object is intact now, or no longer needed.
    async fn check_again(&self, Damage { group, row, .. }: Damage) -> Result<(), Failure> {
        let Some(list) = self.router.partition(group).and_then(|view| view.archive) else { return Ok(()) };
        let reader = self.router.archive_reader(group, &list)?;
        if !reader.lists(row.upload, row.to.index).await? {
            return Ok(());
        }
        match reader.verify(row).await {
            Err(error) if error.is_corruption() && row.height == 0 => self.repair(&reader, row).await,
            Err(error) if error.is_corruption() => {
                Ok(self.repair_page(&reader, row).await?.then_some(()).ok_or(error)?)
            }
            verified => Ok(verified?),
        }
    }

    /// Uploads the same bytes under the same key, so the list does not change.
    pub(super) async fn repair(&self, reader: &ArchiveReader, row: Row) -> Result<(), Failure> {
        let (bucket, _turn) = (self.checked_bucket().await?, self.uploads.acquire().await?);
        let (router, group, key) = (self.router.clone(), reader.group, reader.folder.key(&row));
        let building = async move {
            let mut source = Source::near(router, group, row.from.index).await?;
            source.skip(|to| to.index <= row.from.index).await?;
            let object = source.take((row.upload.group, Some(row.from)), |_, at| at.index >= row.to.index).await?;
            Ok::<_, Failure>(object.finish(row.upload))
        };
        let (built, parts) = background::result_of(building).await.ok_or("the node is stopping")??;
        if built.directory != row.directory {
            return Err(format!("{key} is damaged, and this node cannot rebuild it").into());
        }
        bucket.upload(&key, parts).await?;
        info!(self.log, "repaired an archived object"; "group" => %group, "key" => &key);
        bucket.set_damage(key, None);
        Ok(())
    }
}
