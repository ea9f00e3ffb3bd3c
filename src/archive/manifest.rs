//! The object that gives a topic's folder its name and settings, so that it can be rebuilt without the cluster metadata.

use super::{keys, Bucket};
use balsa_common::ids::{ClusterId, TopicId};
use balsa_state::catalog::{Catalog, Topic};
use balsa_storage::segments::SegmentsError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const BYTES_MAX: u64 = 1 << 20;

/// Stored as JSON. Add fields, and change none.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub name: String,
    pub partitions: u32,
    pub replication: u32,
    pub batch_bytes_max: u32,
    pub created_ms: u64,
    pub retention_ms: Option<u64>,
    pub retention_bytes: Option<u64>,
    pub has_log_time: bool,
    pub settings: BTreeMap<String, String>,
    /// The clusters that this one was recovered from. Their folders have the older objects.
    pub former_clusters: Vec<String>,
}

impl Manifest {
    #[must_use]
    pub fn of(catalog: &Catalog, topic: &Topic) -> Manifest {
        let settings = catalog.kept_settings(topic.id).into_iter().flat_map(|kept| kept.iter());
        Manifest {
            name: topic.name.to_string(),
            partitions: topic.groups.len() as u32,
            replication: topic.replication,
            batch_bytes_max: topic.batch_bytes_max,
            created_ms: topic.created.0,
            retention_ms: topic.settings.retention_ms,
            retention_bytes: topic.settings.retention_bytes,
            has_log_time: topic.settings.has_log_time,
            settings: settings.map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            former_clusters: catalog.archive_clusters()[1..].iter().map(ToString::to_string).collect(),
        }
    }
}

#[allow(clippy::missing_errors_doc)]
impl Bucket {
    /// `None` if it is damaged, or the topic was archived by 0.5.0.
    pub async fn manifest(&self, cluster: ClusterId, topic: TopicId) -> Result<Option<Manifest>, SegmentsError> {
        let bytes = self.get(&keys::manifest(cluster, topic), 0..BYTES_MAX).await?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    pub async fn update_manifest(
        &self,
        cluster: ClusterId,
        topic: TopicId,
        new: &Manifest,
    ) -> Result<(), SegmentsError> {
        if self.manifest(cluster, topic).await?.as_ref() == Some(new) {
            return Ok(());
        }
        self.upload(&keys::manifest(cluster, topic), vec![serde_json::json!(new).to_string().into()]).await
    }
}
