//! Finds the outcomes of earlier requests in a partition's pages, and saves and moves those pages.
//!
//! The pages are entries of the log. A node keeps only a filter for each, which it builds when it first needs the page.

use super::Appends;
use crate::coordinator::leader_task::{LeaderTask, Next, Tick};
use crate::router::CommitMark;
use crate::service::{Cause, Served, Service, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::GroupId;
use balsa_common::limits::{ENTRY_BYTES_MAX, OUTCOME_PAGE_LEN};
use balsa_group::driver::{CommandError, ReadOutcome};
use balsa_state::partition::{IdempotencyKey, Outcome, OutcomePage, OutcomePages, PartitionCommand, SavePage, Saved};
use balsa_storage::key_index::Filter;
use parking_lot::{Mutex, MutexGuard};
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

/// A lookup tests up to a thousand filters, and should seldom read a page in vain.
const FILTER_BITS: u64 = 32;
/// Reads of a page that its move may overtake.
const TRIES: usize = 4;
/// Each compaction pass or trim may move all pages, so several should share one move.
const MOVE_INTERVAL: Duration = Duration::from_secs(if cfg!(madsim) { 1 } else { 15 });

/// By the number of the page. One task at a time builds them, or saves a page.
type Filters = Arc<tokio::sync::RwLock<BTreeMap<u64, Filter>>>;

#[derive(Default)]
pub(super) struct PageFilters(Mutex<BTreeMap<GroupId, Filters>>);

impl PageFilters {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Filters>> {
        self.0.lock()
    }
}

impl Appends<'_> {
    /// What the pages have under a key. It also makes room for the request's own outcome.
    ///
    /// # Errors
    /// If no replica can read its pages.
    pub async fn find_saved(
        self,
        target: &Target,
        key: IdempotencyKey,
        is_stale: bool,
        is_passed_on: bool,
    ) -> Result<Saved, ServiceError> {
        self.service.access().permit_at(Operation::Write, target)?;
        let local = async {
            let pages = self.pages_with_room(target, is_stale).await?;
            let outcome = match pages.pages.is_empty() {
                true => None,
                false => Box::pin(self.find_in_pages(target, &pages, &[key])).await?.remove(&key),
            };
            Ok(Saved { pages: pages.saved, outcome })
        };
        match self.service.read_replica(target, is_passed_on, local).await? {
            Served::Here(saved) => Ok(saved),
            Served::Elsewhere(hop) => Ok(Box::pin(hop.as_node().find_saved(target, key, is_stale)).await?),
        }
    }

    /// The local replica's pages, once its state has room for a page of new outcomes, or all pages are in use.
    pub(in crate::service) async fn pages_with_room(
        self,
        target: &Target,
        is_stale: bool,
    ) -> Result<OutcomePages, Cause> {
        let mut pages = self.service.indexes().view_of(target, is_stale).await?.outcomes;
        while pages.is_page_due {
            Box::pin(self.save_page(target)).await?;
            pages = self.service.indexes().view_of(target, true).await?.outcomes;
        }
        Ok(pages)
    }

    async fn save_page(self, target: &Target) -> Result<(), Cause> {
        let (group, filters) = (target.group(), self.filters_of(target.group()));
        let _turn = filters.write().await;
        let next = self.router.driver().look_at_state(group, |state| Some(state.partition()?.next_page())).await;
        let Some(page) = next.map_err(|source| Cause::Command { what: target.to_string(), source })? else {
            tokio::task::yield_now().await; // the view is about to show that
            return Ok(());
        };
        // If another node was first, this one is rejected.
        let saved = self.router.propose(group, PartitionCommand::SavePage(page).encode()).await;
        let saved = saved.map_err(|_| self.service.no_leader(target.to_string(), group))?;
        let shown = tokio::time::timeout(MOVE_INTERVAL, self.router.await_applied(CommitMark::of(group, &saved))).await;
        (shown == Ok(true)).then_some(()).ok_or_else(|| self.service.no_leader(target.to_string(), group))
    }

    fn filters_of(self, group: GroupId) -> Filters {
        self.state.page_filters.lock().entry(group).or_default().clone()
    }

    /// The newest outcome of each of these keys, except of those that the state has itself.
    pub(in crate::service) async fn find_in_pages(
        self,
        target: &Target,
        pages: &OutcomePages,
        keys: &[IdempotencyKey],
    ) -> Result<BTreeMap<IdempotencyKey, Outcome>, Cause> {
        let (filters, mut found) = (self.filters_of(target.group()), BTreeMap::new());
        let lacks_one =
            |filters: &BTreeMap<u64, Filter>| pages.pages.last().is_some_and(|it| !filters.contains_key(&it.number));
        if lacks_one(&*filters.read().await) {
            self.add_filters(target, pages, &mut *filters.write().await).await?;
        }
        let mut candidates = Vec::new();
        {
            let filters = filters.read().await;
            for page in pages.pages.iter().rev() {
                let may_have =
                    |key: &&IdempotencyKey| filters.get(&page.number).is_none_or(|it| it.may_contain(key.to_number()));
                candidates.extend(keys.iter().filter(may_have).map(|key| (*page, *key)));
            }
        }
        if !candidates.is_empty() {
            // A busy session is in the state, and would otherwise cost a read of its old page each time.
            let outside_state = self.router.driver().look_at_state(target.group(), move |state| {
                let partition = state.partition()?;
                candidates.retain(|(_, key)| !partition.has_outcome(*key));
                Some(candidates)
            });
            candidates = outside_state.await.map_err(|source| Cause::Command { what: target.to_string(), source })?;
        }
        for of_page in candidates.chunk_by(|one, next| one.0 == next.0) {
            let mut wanted = std::collections::BTreeSet::from_iter(of_page.iter().map(|(_, key)| *key));
            wanted.retain(|key| !found.contains_key(key));
            if !wanted.is_empty() {
                let outcomes = self.read_page(target, of_page[0].0).await?;
                found.extend(outcomes.into_iter().filter(|it| wanted.contains(&it.id.key)).map(|it| (it.id.key, it)));
            }
        }
        Ok(found)
    }

    async fn add_filters(
        self,
        target: &Target,
        pages: &OutcomePages,
        filters: &mut BTreeMap<u64, Filter>,
    ) -> Result<(), Cause> {
        filters.retain(|number, _| pages.pages.first().is_some_and(|first| *number >= first.number));
        for page in pages.pages.iter() {
            if let Entry::Vacant(place) = filters.entry(page.number) {
                let mut filter = Filter::new(OUTCOME_PAGE_LEN as u64, FILTER_BITS);
                self.read_page(target, *page).await?.iter().for_each(|outcome| filter.add(outcome.id.key.to_number()));
                place.insert(filter);
            }
        }
        Ok(())
    }

    /// A page that has expired meanwhile is empty. So is one whose entry an unsafe recovery or a restore has lost.
    pub(in crate::service) async fn read_page(
        self,
        target: &Target,
        mut page: OutcomePage,
    ) -> Result<Vec<Outcome>, Cause> {
        let group = target.group();
        let failed = |source| Cause::Command { what: target.to_string(), source };
        for _ in 0..TRIES {
            let read = self.router.driver().entries(group, page.index..page.index.next(), ENTRY_BYTES_MAX as u64).await;
            match read.map_err(failed)? {
                Ok(entries) => {
                    let outcomes = entries.first().and_then(|data| page.outcomes(data));
                    return outcomes.ok_or_else(|| failed(CommandError::NotHosted(group)));
                }
                Err(ReadOutcome::Failed(source)) => return Err(Cause::of_read(target.to_string(), source)),
                Err(ReadOutcome::Trimmed { .. }) => {
                    let now = self.service.indexes().view_of(target, false).await?.outcomes;
                    match now.pages.iter().find(|it| it.number == page.number && it.index != page.index) {
                        Some(moved) => page = *moved,
                        None => return Ok(Vec::new()),
                    }
                }
                Err(_) => {}
            }
        }
        Err(failed(CommandError::NotHosted(group)))
    }

    /// The background task that moves pages, so that trims, compaction and the archive can free the log before them.
    #[must_use]
    pub fn page_mover(self) -> PageMover {
        PageMover(self.service.clone())
    }
}

pub struct PageMover(Service);

impl LeaderTask for PageMover {
    const FIRST: Next = Next::After(MOVE_INTERVAL);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (appends, router) = (self.0.appends(), self.0.router());
        let has_pages = |group: &GroupId| router.partition(*group).is_some_and(|view| !view.outcomes.pages.is_empty());
        appends.state.page_filters.lock().retain(|group, _| has_pages(group));
        for topic in tick.catalog.topics() {
            for (number, &group) in (0..).zip(topic.groups.iter()) {
                let Some(leader) = tick.leadership(group).filter(|_| has_pages(&group)) else { continue };
                let Ok(target) = self.0.target_for(Operation::Write, &topic.name, number).await else { continue };
                for page in router.partition(group).map(|view| view.pages_to_move()).unwrap_or_default() {
                    // If it fails, the next round tries again.
                    let Ok(outcomes) = appends.read_page(&target, page).await else { break };
                    let command = PartitionCommand::MovePage(SavePage { number: page.number, outcomes });
                    if target.group() != group || router.propose_as(leader, command.encode()).await.is_err() {
                        break;
                    }
                }
            }
        }
        Next::After(MOVE_INTERVAL)
    }
}
