//! What protects a topic's records when it is copied: its partitions' guards, and the mark that stops the source of a move.

use super::Mirrors;
use crate::service::{Cause, ServiceError, Target};
use balsa_common::access::Operation;
use balsa_state::catalog::{inherits_fences, Catalog, MOVED_SETTING};
use balsa_state::partition::{Guards, MirrorCommand, LEVEL_OF_GUARDS};
use balsa_state::Machine;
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
        let remains = self.router.driver().remains(target.group()).await;
        let remains = remains.map_err(|source| Cause::Command { what: target.to_string(), source })?;
        let Machine::Partition(machine) = remains.applied_state() else {
            return Err(Cause::Invalid(format!("{target} has no records")).into());
        };
        let kept = catalog.kept_settings(target.topic_id());
        Ok((machine.guards(), kept.is_some_and(|kept| inherits_fences(kept, target.partition.number))))
    }

    /// # Errors
    /// If the bytes are not guards, or as for an append.
    pub async fn store_guards(self, target: &Target, guards: &Bytes) -> Result<(), ServiceError> {
        self.permit(&target.topic.name)?;
        check_level(&self.router.catalog())?;
        let guards = Guards::decode(guards).map_err(|error| Cause::Invalid(error.to_string()))?;
        self.commit(target, vec![MirrorCommand::Guard(guards)]).await.map(drop)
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
