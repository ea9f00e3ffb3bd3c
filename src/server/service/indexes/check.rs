//! Checks that the records from before an index are in their keys' partitions. Until then it answers no lookup, which would
//! miss the others.
//!
//! The leader of the first partition gives all partitions the rule, which refuses misplaced keys from then on. It waits until
//! a replica of each has indexed the earlier records, and stores the result in the catalog. Any step can be repeated.

use super::Indexes;
use crate::coordinator::leader_task::{LeaderTask, Next, Tick};
use crate::service::{Served, Service, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::Offset;
use balsa_state::catalog::{Catalog, IndexCheck, IndexName, Topic, INDEX_CHECKED};
use futures::future::join_all;
use futures::{stream, StreamExt, TryStreamExt};
use std::time::Duration;

const PARTITIONS_AT_ONCE: usize = 32;

/// How far one replica has indexed its partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct IndexProgress {
    pub start: Offset,
    pub indexed: Offset,
    pub tail: Offset,
    /// The last record whose key belongs to another partition.
    pub misplaced: Option<Offset>,
}

pub struct Checker(Service);

impl Indexes<'_> {
    /// The background task.
    #[must_use]
    pub fn checker(self) -> Checker {
        Checker(self.service.clone())
    }

    /// Whether a topic's index answers, and each partition's progress. `None` if it has no index.
    ///
    /// # Errors
    /// If there is no such topic, or a partition is unavailable.
    pub async fn describe(self, topic: &str) -> Result<Option<(IndexCheck, Vec<IndexProgress>)>, ServiceError> {
        self.service.target_for(Operation::Describe, topic, 0).await?;
        let catalog = self.service.newest_catalog().await?;
        let Some((topic, check)) = catalog.topic(topic).and_then(|it| Some((it, catalog.index_check(it)?))) else {
            return Ok(None);
        };
        Ok(Some((check, self.progress_of_all(&catalog, topic).await?)))
    }

    async fn progress_of_all(self, catalog: &Catalog, topic: &Topic) -> Result<Vec<IndexProgress>, ServiceError> {
        let name = &catalog.index_name(topic).map(|name| name.to_string()).unwrap_or_default();
        let each = (0..topic.groups.len() as u32).map(|number| async move {
            self.progress(&self.service.target_for(Operation::Describe, &topic.name, number).await?, name, false).await
        });
        stream::iter(Vec::from_iter(each)).buffered(PARTITIONS_AT_ONCE).try_collect().await
    }

    /// The progress of the index with this name. It waits a moment for all that was acknowledged before the call.
    ///
    /// # Errors
    /// If no replica has that index, or no majority answers.
    pub async fn progress(
        self,
        target: &Target,
        name: &str,
        is_passed_on: bool,
    ) -> Result<IndexProgress, ServiceError> {
        self.service.access().permit_at(Operation::Describe, target)?;
        let local = async {
            let view = self.view_of(target, false).await?;
            let has_name = |catalog: &Catalog| {
                let own = catalog.topic(&target.topic.name).and_then(|it| catalog.index_name(it));
                own.is_some() && own == IndexName::parse(name)
            };
            let not_yet = || crate::service::Cause::NotIndexedYet { what: target.to_string() };
            self.router.catalog_when(super::WAIT_MAX, has_name).await.ok_or_else(not_yet)?;
            let index = self.local(target).await?;
            index.reaches(view.tail, super::WAIT_MAX / 8).await;
            let coverage = index.parts().newest.coverage.clone();
            let progress = IndexProgress {
                start: view.start,
                indexed: coverage.offsets.end.min(view.tail),
                tail: view.tail,
                misplaced: coverage.misplaced.filter(|offset| *offset >= view.start),
            };
            has_name(&self.router.catalog()).then_some(progress).ok_or_else(|| not_yet().into())
        };
        match self.service.read_replica(target, is_passed_on, local).await? {
            Served::Here(progress) => Ok(progress),
            Served::Elsewhere(hop) => Ok(hop.as_node().index_progress(target, name).await?),
        }
    }

    async fn check(self, catalog: &Catalog, topic: &Topic) -> Option<()> {
        let ends = self.service.topics().tell_rules(catalog, topic).await.ok()?;
        let mut result = IndexCheck::Passed;
        for ((partition, progress), end) in (0..).zip(self.progress_of_all(catalog, topic).await.ok()?).zip(ends) {
            match progress.misplaced {
                Some(offset) => result = IndexCheck::Misplaced { partition, offset },
                None if progress.indexed < end && result == IndexCheck::Passed => result = IndexCheck::Pending,
                None => {}
            }
        }
        let value = result.to_setting(catalog.index_name(topic)?)?;
        self.service.topics().set_hidden(&topic.name, INDEX_CHECKED, Some(value.into())).await.ok()
    }
}

impl LeaderTask for Checker {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (catalog, indexes) = (&*tick.catalog, self.0.indexes());
        // A copy takes its source's records unchecked, until it is promoted.
        let due =
            Vec::from_iter(catalog.indexed_topics().filter(|topic| {
                catalog.index_check(topic) == Some(IndexCheck::Pending) && !catalog.is_mirrored(topic.id)
            }));
        let led = due.iter().filter(|topic| tick.leadership(topic.groups[0]).is_some());
        join_all(Vec::from_iter(led.map(|topic| indexes.check(catalog, topic)))).await;
        let latest = Duration::from_millis(if due.is_empty() { 5_000 } else { 250 });
        Next::OnChange { earliest: Duration::from_millis(10), latest }
    }
}
