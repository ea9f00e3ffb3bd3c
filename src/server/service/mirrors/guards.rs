//! What protects a topic's records when it is copied: its partitions' guards, and the mark that stops the source of a move.

use super::Mirrors;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_state::catalog::{inherits_fences, Catalog, MOVED_SETTING};
use balsa_state::partition::{Guards, MirrorCommand, PartitionMachine, LEVEL_OF_GUARDS};
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;

fn check_level(catalog: &Catalog) -> Result<(), Cause> {
    let too_low = || Cause::Invalid(format!("the cluster is below feature level {LEVEL_OF_GUARDS}"));
    catalog.supports(LEVEL_OF_GUARDS).then_some(()).ok_or_else(too_low)
}

impl Mirrors<'_> {
    /// A partition's guards, with all acknowledged appends, and whether it inherits fences.
    ///
    /// # Errors
    /// If the caller may not read the topic, or no majority answers.
    pub async fn read_guards(self, target: &Target) -> Result<(Guards, bool), ServiceError> {
        self.service.access().permit_at(Operation::Read, target)?;
        // A promotion relies on this: afterwards the leader knows that its topic has moved.
        let catalog = self.service.newest_catalog().await?;
        check_level(&catalog)?;
        self.describe(target).await?;
        let guards = self.look_at(target, PartitionMachine::guards).await?;
        let kept = catalog.kept_settings(target.topic_id());
        Ok((guards, kept.is_some_and(|kept| inherits_fences(kept, target.partition.number))))
    }

    /// The encoded guards that each of these batches has changed, or no bytes.
    ///
    /// # Errors
    /// If the caller may not read the topic, or the local replica is gone.
    pub async fn guards_of(self, target: &Target, batches: &[ReadBatch]) -> Result<Vec<Bytes>, ServiceError> {
        self.service.access().permit_at(Operation::Read, target)?;
        if batches.is_empty() {
            return Ok(Vec::new());
        }
        let source = self.look_at(target, PartitionMachine::guard_source).await?;
        let all = batches.iter().map(|read| Guards::of_append(read, &source));
        Ok(all.map(|guards| if guards.is_empty() { Bytes::new() } else { guards.encode() }).collect())
    }

    async fn look_at<T: Send + 'static>(self, target: &Target, look: fn(&PartitionMachine) -> T) -> Result<T, Cause> {
        let found = self.router.driver().look_at_state(target.group(), move |state| state.partition().map(look)).await;
        found.map_err(|source| Cause::Command { what: target.to_string(), source })
    }

    /// # Errors
    /// If the bytes are not guards, or as for an append.
    pub async fn store_guards(self, target: &Target, guards: &Bytes) -> Result<(), ServiceError> {
        self.permit(&target.topic.name)?;
        check_level(&self.router.catalog())?;
        let mut guards = Guards::decode(guards).map_err(|error| Cause::Invalid(error.to_string()))?;
        let appends = self.service.appends();
        let pages = appends.pages_with_room(target, false).await?;
        // In the state, an outcome would hide a later one of its session that is in a page.
        let keys = Vec::from_iter(guards.outcomes.iter().map(|outcome| outcome.id.key));
        let saved = appends.find_in_pages(target, &pages, &keys).await?;
        guards.outcomes.retain(|it| saved.get(&it.id.key).is_none_or(|known| known.id.sequence < it.id.sequence));
        self.commit(target, vec![MirrorCommand::Guard { guards, pages: pages.saved }]).await.map(drop)
    }

    /// The first page of outcomes with this number or a higher one, and its number.
    ///
    /// # Errors
    /// If the caller may not read the topic, or the page cannot be read.
    pub async fn read_page(self, target: &Target, from: u64) -> Result<Option<(u64, Guards)>, ServiceError> {
        self.service.access().permit_at(Operation::Read, target)?;
        let pages = self.service.indexes().view_of(target, false).await?.outcomes.pages;
        let Some(page) = pages.iter().find(|page| page.number >= from) else { return Ok(None) };
        Ok(Some((page.number, Guards::of_outcomes(self.service.appends().read_page(target, *page).await?))))
    }

    /// Makes a topic refuse appends, or accept them again.
    ///
    /// # Errors
    /// If the caller may not change the topic's settings, or as for such a change.
    pub async fn set_moved(self, target: &Target, has_moved: bool) -> Result<(), ServiceError> {
        self.service.access().permit_at(Operation::AlterConfigs, target)?;
        check_level(&*self.service.newest_catalog().await?)?;
        let (name, topics) = (&target.topic.name, self.service.topics());
        let action = format!("{} topic {name}", if has_moved { "stop appends to" } else { "reopen" });
        let marked = topics.set_hidden(name, MOVED_SETTING, has_moved.then(|| "true".into()));
        self.service.access().audited(action, marked).await
    }
}
