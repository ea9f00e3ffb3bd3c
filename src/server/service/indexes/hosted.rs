//! Keeps an index for each of this node's replicas of an indexed topic, and deletes all others.

use super::partition::PartitionIndex;
use super::Indexes;
use crate::router::Router;
use crate::service::Service;
use balsa_common::ids::GroupId;
use balsa_state::catalog::{Catalog, Topic};
use balsa_storage::disk::Disk;
use balsa_storage::key_index::{owner_by_hash, IndexDir};
use futures::future::{abortable, AbortHandle};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

/// The entries in the tables of all indexes, and in one. Each takes about 40 bytes.
const NODE_TABLE_ENTRIES: usize = 1 << 20;
const TABLE_ENTRIES: RangeInclusive<usize> = if cfg!(madsim) { 6..=6 } else { 1 << 10..=1 << 18 };
/// A replica starts without a change of the catalog.
const ROUND: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_millis(200);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Tells the index of a local replica from any other: one from before a restore, a recovery, a rebuilt replica, a recreated
/// topic or a change of the setting. `None` if there is no such replica or index.
pub(super) fn owner_of(router: &Router, catalog: &Catalog, topic: &Topic, group: GroupId) -> Option<u64> {
    let (name, replica) = (catalog.index_name(topic)?, router.driver().replica(group)?);
    // If another compiler hashes differently, the index is built again.
    Some(owner_by_hash(&(catalog.cluster()?.id.0, topic.id.0, group.0, replica.0, name)))
}

impl Indexes<'_> {
    /// Runs until it is dropped. `root` has a directory for each index.
    pub fn follow_logs(self, disk: Arc<dyn Disk>, root: PathBuf) -> impl Future<Output = ()> + Send + 'static {
        let service = self.service.clone();
        async move { Hosting { service: &service, disk, root, table_entries_max: Arc::default() }.run().await }
    }
}

struct Hosting<'a> {
    service: &'a Service,
    disk: Arc<dyn Disk>,
    root: PathBuf,
    table_entries_max: Arc<AtomicUsize>,
}

impl Hosting<'_> {
    async fn run(&self) {
        let (router, hosted) = (self.service.router(), &self.service.indexes().state.hosted);
        let (mut running, mut handles) = (FuturesUnordered::new(), BTreeMap::<GroupId, AbortHandle>::new());
        let (mut catalog_view, mut swept) = (router.catalog_view(), Instant::now());
        loop {
            let before = hosted.borrow().clone();
            let wanted = self.wanted(&before);
            let is_kept =
                |group: &GroupId| before.get(group).zip(wanted.get(group)).is_some_and(|(a, b)| Arc::ptr_eq(a, b));
            let ended = Vec::from_iter(handles.extract_if(.., |group, _| !is_kept(group)));
            ended.iter().for_each(|(_, handle)| handle.abort());
            for (group, index) in wanted.iter().filter(|(group, _)| !is_kept(group)) {
                let index = index.clone();
                let (run, handle) = abortable(async move { index.run(router, self.service.log()).await });
                running.push(run);
                handles.insert(*group, handle);
            }
            let entries =
                (NODE_TABLE_ENTRIES / wanted.len().max(1)).clamp(*TABLE_ENTRIES.start(), *TABLE_ENTRIES.end());
            self.table_entries_max.store(entries, Ordering::Relaxed);
            hosted.send_replace(wanted);
            let pause = async {
                if swept.elapsed() >= SWEEP_INTERVAL {
                    self.sweep().await;
                    swept = Instant::now();
                }
                sleep(*ROUND.start()).await;
                let _ = timeout(*ROUND.end(), catalog_view.changed()).await;
            };
            let work = async {
                while running.next().await.is_some() {}
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = pause => {}
                () = work => {}
            }
        }
    }

    fn wanted(&self, present: &BTreeMap<GroupId, Arc<PartitionIndex>>) -> BTreeMap<GroupId, Arc<PartitionIndex>> {
        let (router, mut wanted) = (self.service.router(), BTreeMap::new());
        let catalog = router.catalog();
        for topic in catalog.indexed_topics() {
            for (number, &group) in (0..).zip(topic.groups.iter()) {
                let Some(owner) = owner_of(router, &catalog, topic, group) else { continue };
                let Some(rule) = catalog.rules(topic, number).index else { continue };
                let new = || {
                    let path = self.root.join(format!("{}-{owner:016x}", group.0));
                    let dir = IndexDir { disk: self.disk.clone(), path, owner };
                    Arc::new(PartitionIndex::new(group, dir, rule, self.table_entries_max.clone()))
                };
                wanted
                    .insert(group, present.get(&group).filter(|it| it.dir.owner == owner).cloned().unwrap_or_else(new));
            }
        }
        wanted
    }

    /// Deletes the directories that no index uses. A node whose catalog is behind may not know yet which it needs.
    async fn sweep(&self) {
        let hosted = self.service.indexes().state.hosted.borrow().clone();
        let used = BTreeSet::<&Path>::from_iter(hosted.values().map(|index| &*index.dir.path));
        let mut unused = self.disk.list(&self.root).await.unwrap_or_default();
        unused.retain(|path| !used.contains(&**path));
        let revision = self.service.router().catalog().revision();
        if !unused.is_empty() && self.service.newest_catalog().await.is_ok_and(|newest| newest.revision() == revision) {
            for path in unused {
                let _ = self.disk.remove_dir_all(&path).await;
            }
        }
    }
}
