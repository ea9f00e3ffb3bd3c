//! Enables the archive once every node has shown that it can use the bucket, and checks topics' settings for it.

use super::Archives;
use crate::service::error::at_most;
use crate::service::{Cause, ServiceError};
use balsa_access::Operation;
use balsa_archive::{keys, Bucket};
use balsa_common::ids::{ClusterId, NodeId};
use balsa_common::results::Rejection;
use balsa_state::catalog::{ChangeArchive, ConfigureTopic, KeptSettings, NodeMark, Tiering, LOCATION_BYTES_MAX};
use balsa_storage::segments::SegmentsError;
use futures::future::join_all;
use std::future::Future;
use std::time::Duration;
use tokio::time::timeout;

const NOT_ENABLED: &str = "the cluster has no archive; run `balsa archive enable s3://BUCKET/PATH` first";
/// Shorter than clients' timeouts, so that they learn the cause.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// One request of a check. The error says what the node cannot do, and why.
async fn step<T>(action: &str, request: impl Future<Output = Result<T, SegmentsError>>) -> Result<T, String> {
    match timeout(CHECK_TIMEOUT, request).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(SegmentsError::Unavailable { reason })) => Err(format!("cannot {action}: {reason}")),
        Ok(Err(error)) => Err(format!("cannot {action}: {error}")),
        Err(_) => Err(format!("cannot {action}: the store does not respond")),
    }
}

impl Archives<'_> {
    /// A user who chooses the bucket can read the records in it, and has the nodes use their credentials there.
    pub(super) fn permit(self) -> Result<(), ServiceError> {
        self.service.access().permit_administration(Operation::Alter)
    }

    fn cluster(self) -> ClusterId {
        self.router.catalog().cluster().map(|cluster| cluster.id).unwrap_or_default()
    }

    fn probe_key(self, probe: u64) -> String {
        format!("{}{probe:016x}", keys::probes(self.cluster()))
    }

    /// Enables the archive, or checks it again. `check_at` runs [`Archives::check`] on another node, for a probe.
    ///
    /// # Errors
    /// `Invalid`, with each node that cannot use the bucket and the cause; or as [`Archives::change`].
    pub async fn enable<F>(self, location: &str, check_at: impl Fn(NodeId, u64) -> F) -> Result<(), ServiceError>
    where
        F: Future<Output = Result<(), String>>,
    {
        self.permit()?;
        at_most("the length of the location", location.len(), LOCATION_BYTES_MAX)?;
        let catalog = self.service.newest_catalog().await?;
        if catalog.archive().is_some_and(|archive| *archive.location != *location && !archive.topics.is_empty()) {
            return Err(self.in_use().into());
        }
        let (here, probe) = (self.service.node(), u64::from_le_bytes(self.service.new_secret()));
        let refused = |why: String| Cause::Invalid(format!("nothing was changed, because {why}"));
        let refused_here = |why| refused(format!("node {here} {why}"));
        let (bucket, key) = (self.open(location).map_err(refused_here)?, self.probe_key(probe));
        step("write to the bucket", bucket.upload(&key, vec!["probe".into()])).await.map_err(refused_here)?;
        let mut checks = Vec::new();
        for node in Vec::from_iter(catalog.nodes().filter(|node| node.mark != NodeMark::Lost).map(|node| node.id)) {
            let elsewhere = check_at(node, probe);
            checks.push(async move {
                let checked = if node == here { self.use_bucket(location, probe).await } else { elsewhere.await };
                checked.err().map(|why| format!("node {node} {why}"))
            });
        }
        let failures = Vec::from_iter(join_all(checks).await.into_iter().flatten());
        let _ = step("delete", bucket.delete(&[key])).await; // this node's check has reported a failure
        if !failures.is_empty() {
            return Err(refused(failures.join("\nand ")).into());
        }
        let former = catalog.archive().map(|archive| archive.former.clone()).unwrap_or_default();
        for cluster in former.into_iter().chain([self.cluster()]) {
            step("write to the bucket", bucket.write_marker(cluster)).await.map_err(refused_here)?;
        }
        self.change(format!("enable the archive at {location}"), ChangeArchive::Enable(location.into())).await
    }

    /// Why this node cannot use a bucket in which another one has left a probe.
    ///
    /// # Errors
    /// `Denied`.
    pub async fn check(self, location: &str, probe: u64) -> Result<Option<String>, ServiceError> {
        self.permit()?;
        Ok(self.use_bucket(location, probe).await.err())
    }

    fn open(self, location: &str) -> Result<Bucket, String> {
        self.router.buckets().open(location).map_err(|why| format!("cannot use the bucket: {why}"))
    }

    async fn use_bucket(self, location: &str, probe: u64) -> Result<(), String> {
        let (bucket, theirs) = (self.open(location)?, self.probe_key(probe));
        if !step("read from the bucket", bucket.has(&theirs)).await? {
            return Err("does not find what another node has written; all nodes need the same AWS_ENDPOINT_URL".into());
        }
        let own = format!("{theirs}-{}", self.service.node());
        step("write to the bucket", bucket.upload(&own, vec!["probe".into()])).await?;
        step("delete from the bucket", bucket.delete(&[own])).await?;
        step("list the bucket", bucket.list(&keys::probes(self.cluster()), None)).await.map(drop)
    }

    /// `action` goes to the audit log.
    ///
    /// # Errors
    /// `Denied`; `Invalid` if topics use the archive, or there is none; `Unknown` if it may have happened.
    pub async fn change(self, action: String, change: ChangeArchive) -> Result<(), ServiceError> {
        self.permit()?;
        let changed = async {
            self.service.change_catalog("the archive", change.change()).await.map_err(|cause| match cause {
                Cause::Rejected { rejection: Rejection::Exists, .. } => self.in_use(),
                Cause::Rejected { rejection: Rejection::NotFound, .. } => Cause::Invalid(NOT_ENABLED.into()),
                cause => cause,
            })
        };
        self.service.access().audited(action, changed).await
    }

    fn in_use(self) -> Cause {
        let location = self.router.catalog().archive().map(|archive| archive.location.clone()).unwrap_or_default();
        Cause::Invalid(format!(
            "the archive at {location} cannot be moved or disabled while it has topics, or the objects of deleted \
             ones; to stop a topic's uploads, run `balsa archive pause TOPIC`"
        ))
    }

    /// Kafka's own checks of a change of `present`. Its older AlterConfigs resets every setting that it does not name.
    ///
    /// # Errors
    /// With the reason.
    pub fn check_as_kafka(self, present: &KeptSettings, change: &ConfigureTopic) -> Result<(), String> {
        let value = |name: &str| change.kept.get(name).map_or(present.get(name), Option::as_ref).map(|it| &**it);
        let is_enabled = value(Tiering::ENABLE) == Some("true");
        if Tiering::of(present).is_enabled && !is_enabled && value("remote.log.delete.on.disable") != Some("true") {
            return Err(format!(
                "{} must stay true; to pause the uploads, set {}=true",
                Tiering::ENABLE,
                Tiering::PAUSE
            ));
        }
        let old = self.router.catalog().topic(&change.name).map(|topic| topic.settings).unwrap_or_default();
        for (name, new_total, old_total) in [
            (Tiering::LOCAL_MS, change.change.retention_ms, old.retention_ms),
            (Tiering::LOCAL_BYTES, change.change.retention_bytes, old.retention_bytes),
        ] {
            let is_changed = new_total.is_some() || change.kept.contains_key(name);
            let local = value(name).filter(|_| is_changed).and_then(|it| it.parse::<i64>().ok()).unwrap_or(-2);
            match new_total.unwrap_or(old_total).filter(|_| is_enabled) {
                _ if local < -2 => return Err(format!("{name} cannot be {local}: use -2 or more")),
                Some(total) if local != -2 && local as u64 > total => {
                    return Err(format!("{name} cannot be {local}, because the topic's retention is {total}"))
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks a change of a topic's `present` settings, after which it `compacts` or not.
    pub(in crate::service) async fn check_settings(
        self,
        present: &KeptSettings,
        change: &ConfigureTopic,
        compacts: bool,
    ) -> Result<(), Cause> {
        let enables = change.kept.get(Tiering::ENABLE).map(|value| value.as_deref() == Some("true"));
        let catalog = self.router.catalog();
        let was_archived = catalog.topic(&change.name).is_some_and(|topic| catalog.is_archived(topic.id));
        if compacts && (was_archived || enables.unwrap_or(Tiering::of(present).is_enabled)) {
            return Err(Cause::Invalid("a topic cannot be both compacted and archived".into()));
        }
        if enables == Some(true) && self.service.newest_catalog().await?.archive().is_none() {
            return Err(Cause::Invalid(NOT_ENABLED.into()));
        }
        Ok(())
    }
}
