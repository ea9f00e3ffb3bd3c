//! Checks the damaged objects that this node knows of, and rebuilds those whose entries it still has.

use super::source::Source;
use super::{Archiver, Failure, ROUND};
use balsa_common::background;
use balsa_server::archive::{ArchiveReader, Damage};
use balsa_state::partition::Row;
use slog::info;
use tokio::time::sleep;

impl Archiver {
    pub(super) async fn repair_damage(&self) {
        loop {
            sleep(15 * ROUND).await;
            let Ok(bucket) = self.router.bucket() else { continue };
            for (key, damage) in bucket.damage() {
                if self.check_again(damage).await.is_ok() {
                    bucket.set_damage(key, None);
                }
            }
        }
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
        if built != row {
            return Err(format!("{key} is damaged, and this node cannot rebuild it").into());
        }
        bucket.upload(&key, parts).await?;
        info!(self.log, "repaired an archived object"; "group" => %group, "key" => &key);
        bucket.set_damage(key, None);
        Ok(())
    }
}
