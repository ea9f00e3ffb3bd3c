//! Keeps an unreadable archive from stopping a backup. A copied log has no holes, so it begins after the last unreadable
//! object. Each later backup first tries the whole log again.

use super::{Files, Source, Taking};
use crate::list::{group_dir, Gap, ListedLog};
use balsa_client::LogPiece;
use balsa_node::log_copy::RecoveryError;
use balsa_state::catalog::{Catalog, CatalogPartition};

impl Taking<'_> {
    pub(super) async fn partition_or_rest(
        &self,
        catalog: &Catalog,
        partition: &CatalogPartition,
    ) -> Result<(ListedLog, Option<Gap>), RecoveryError> {
        let (group, compacts) = (partition.group, catalog.cleanup(partition.topic).compacts);
        let (source, before) = (&mut self.source_of(partition), self.previous.as_ref().and_then(|it| it.log(group)));
        let had_gap = self.previous.as_ref().is_some_and(|it| it.has_gap(group.0));
        let (what, cause) = match self.partition((partition, compacts), source, before.filter(|_| !had_gap)).await {
            Err(RecoveryError::Cluster { what, source }) if catalog.is_archived(partition.topic) => (what, source),
            copied => return copied.map(|log| (log, None)),
        };
        let continued = if had_gap { self.partition((partition, compacts), source, before).await.ok() } else { None };
        let rest = if continued.is_some() { continued } else { self.rest(source).await? };
        let Some(log) = rest else { return Err(RecoveryError::Cluster { what, source: cause }) };
        let gap = Gap {
            group: group.0,
            name: log.name.clone(),
            start: log.start,
            end: log.begins.offset,
            reason: cause.to_string(),
        };
        Ok((log, Some(gap).filter(|gap| gap.start < gap.end)))
    }

    /// `None` if the request that failed was not for archived entries.
    async fn rest(&self, source: &mut Source<'_>) -> Result<Option<ListedLog>, RecoveryError> {
        let (group, present) = (source.group, self.files_in(&group_dir(&self.dir, source.group)).await);
        while let Some(entry) = source.asked_after {
            let (base, end) = (source.base(LogPiece::After { entry }).await?, source.base(LogPiece::Newest).await?);
            if base.index <= entry {
                break;
            }
            let mut copy = self.begin(group, &base, &source.origin()).await?;
            match self.fetch(source, &mut copy, &end).await {
                Ok(true) => {
                    return self.finish((group, source.name.clone()), Files::new(), copy, &present).await.map(Some)
                }
                Ok(false) | Err(RecoveryError::Cluster { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}
