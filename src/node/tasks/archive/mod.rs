//! Moves old entries to the archive, and deletes the objects that are no longer needed. Nothing else waits for these tasks.
//!
//! | file | runs on | what it does |
//! |---|---|---|
//! | `leader` | each partition's leader | takes the steps below, one at a time |
//! | `upload` | | uploads objects, lists them, and evicts their entries from the replicas |
//! | `sweep` | | releases trimmed objects, and deletes them and failed uploads |
//! | `checks` | | looks for damage, and writes the manifest |
//! | `deleted` | the catalog's leader | deletes the objects of deleted topics |
//! | `repair` | every node | checks damaged objects again, and rebuilds them if it has the entries |
//! | `reach` | | reports whether the store responds |
//! | `source` | | reads and verifies local entries |

mod checks;
mod deleted;
mod leader;
mod reach;
mod repair;
mod source;
mod sweep;
mod upload;

use balsa_archive::{Bucket, Folder};
use balsa_common::clock::Clock;
use balsa_common::ids::{ClusterId, GroupId};
use balsa_server::router::{catalog_of, Router};
use balsa_server::service::Service;
use futures::stream::{FuturesUnordered, StreamExt};
use leader::ArchiveLeader;
use slog::Logger;
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep_until, Instant};

const ROUND: Duration = Duration::from_millis(if cfg!(madsim) { 250 } else { 1_000 });
const REPAIR_EVERY: Duration = ROUND.saturating_mul(15);
/// Each has one object in memory.
const UPLOADS_AT_ONCE: usize = 4;
const SWEEPS_AT_ONCE: usize = 4;
/// A put that has failed is assumed to complete within this time, if at all. A later one only wastes space.
const LATE_PUTS_WITHIN: Duration = Duration::from_secs(if cfg!(madsim) { 20 } else { 300 });

type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Archiver {
    service: Service,
    router: Router,
    clock: Clock,
    log: Logger,
    uploads: Semaphore,
    sweeps: Semaphore,
    /// Since `reach` last looked.
    has_failed: AtomicBool,
}

impl Archiver {
    pub fn new(service: Service, router: Router, clock: Clock, log: Logger) -> Archiver {
        let (uploads, sweeps) = (Semaphore::new(UPLOADS_AT_ONCE), Semaphore::new(SWEEPS_AT_ONCE));
        Archiver { service, router, clock, log, uploads, sweeps, has_failed: true.into() }
    }

    /// Sleeps until the cluster has an archive.
    pub async fn run(self) {
        if self.router.catalog_view().wait_for(|view| catalog_of(view).archive().is_some()).await.is_err() {
            return;
        }
        let Archiver { service, router, clock, log, .. } = &self;
        let (service, clock, log) = (service.clone(), clock.clone(), log.clone());
        let retention = super::Retention { service, router: router.clone(), clock, log, is_for_archived: true };
        let retention = super::leader_task::run(router.clone(), retention);
        Box::pin(futures::future::join5(
            self.lead(),
            self.report_reach(),
            self.remove_deleted_topics(),
            self.repair_damage(),
            retention,
        ))
        .await;
    }

    /// Keeps one [`ArchiveLeader`] running for each archived partition that this node leads.
    async fn lead(&self) {
        let (mut running, mut groups, mut next) = (FuturesUnordered::new(), BTreeSet::<GroupId>::new(), Instant::now());
        loop {
            tokio::select! {
                biased;
                Some(group) = running.next() => {
                    groups.remove(&group);
                    continue;
                }
                () = sleep_until(next) => next = Instant::now() + ROUND,
            }
            self.router.bucket().iter().for_each(|bucket| bucket.drop_idle_blocks());
            let catalog = self.router.catalog();
            let topics =
                catalog.archive().into_iter().flat_map(|it| &it.topics).filter_map(|id| catalog.topic_by_id(*id));
            for partition in topics.flat_map(|topic| catalog.partitions_of(topic)) {
                if let Some(leader) = self.router.leadership(partition.group).filter(|it| groups.insert(it.group)) {
                    running.push(ArchiveLeader::new(self, leader, Folder::of(partition)).run());
                }
            }
        }
    }

    fn cluster(&self) -> ClusterId {
        self.router.catalog().cluster().map(|cluster| cluster.id).unwrap_or_default()
    }

    /// The bucket, if it is the one that was enabled. A node with a wrong endpoint would store the only copy of records where
    /// no other node finds it.
    async fn checked_bucket(&self) -> Result<Arc<Bucket>, Failure> {
        let (bucket, cluster) = (self.router.bucket()?, self.cluster());
        let Err(error) = bucket.check_marker(cluster).await else { return Ok(bucket) };
        for former in self.router.catalog().archive_clusters().into_iter().skip(1) {
            if bucket.check_marker(former).await.is_ok() {
                bucket.write_marker(cluster).await?;
                return Ok(bucket);
            }
        }
        Err(error.into())
    }
}
