//! Continues a partition from its objects, if they have more than any surviving replica. The records stay in the bucket.

use super::archiving::{Archiving, ListFate};
use super::copy::{Layout, LogCopy};
use super::{Copier, RecoveryError};
use balsa_archive::{continuation, last_run, Bucket, Folder, Salvage};
use balsa_common::ids::ClusterId;
use balsa_group::machine::StateMachine;
use balsa_state::catalog::{Catalog, CatalogPartition};
use balsa_state::partition::Upload;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl Copier {
    /// `None` unless the recovery continues from the objects. New pages go to the folder of `cluster`.
    pub async fn of_bucket(
        &self,
        (bucket, catalog, partition): (Arc<Bucket>, &Catalog, &CatalogPartition),
        salvage: &Salvage,
        (cluster, dirs): (ClusterId, Vec<PathBuf>),
    ) -> Result<Option<LogCopy>, RecoveryError> {
        let (folder, group, clusters) = (Folder::of(partition), partition.group, catalog.archive_clusters());
        let Salvage { newest: Some(_), inventory, .. } = salvage else { return Ok(None) };
        let rows = bucket.bridged_history(folder, inventory).await?;
        let run @ [.., newest] = last_run(&rows) else { return Ok(None) };
        let log = bucket.state_after(folder, newest).await?;
        // The last state's own list also covers lost objects, so those before them stay readable.
        let list = log.machine().view().partition().and_then(|view| view.archive).map(Arc::unwrap_or_clone);
        let continuation = list.as_ref().and_then(|list| continuation(list, run, &clusters));
        // A damaged object before the first intact one stays listed too: it can be repaired.
        let has_earlier = inventory.objects.iter().any(|it| !it.is_page && it.last <= rows[0].from.index);
        let first = match list.as_ref().zip(continuation) {
            Some((list, _)) if has_earlier => list.first.offset,
            Some(_) => rows[0].from.offset,
            None => run[0].from.offset,
        };

        // A repeated attempt writes the same pages under the same names.
        let upload = Upload { cluster, group, ..Upload::default() };
        let mut archiving = Archiving::new(bucket, folder, catalog.tiering(partition.topic), upload);
        archiving.adopt(continuation.and(list), continuation.unwrap_or(run)).await?;
        let list = archiving.finish().await?.expect("a run is not empty");
        let copy = self.begin((group, Layout::Replicas, dirs), &log.base(), Path::new("the archive")).await?;
        Ok(Some(copy.with_list(ListFate::Found(list, first))))
    }
}
