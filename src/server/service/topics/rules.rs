//! The settings that partitions enforce themselves: checks a change of them, and passes it on to the partitions.

use super::Topics;
use crate::coordinator::leader_task::{LeaderTask, Next, Tick};
use crate::service::{Cause, Service};
use balsa_common::ids::Offset;
use balsa_state::catalog::{
    index_partitioner, keeps_keys, Catalog, Cleanup, ConfigureTopic, KeptSettings, Topic, TopicSettings, INDEX_SINCE,
    KEY_INDEX, OWN_SETTINGS,
};
use balsa_state::partition::{HeldRules, PartitionCommand, Rules, LEVEL_OF_RULES};
use balsa_state::proposal::Proposal;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(if cfg!(madsim) { 1 } else { 5 });

type KeptChange = BTreeMap<Arc<str>, Option<Arc<str>>>;

pub(super) fn changes_rules(kept: &KeptChange) -> bool {
    OWN_SETTINGS.iter().any(|(name, _)| kept.contains_key(*name))
}

pub(super) fn has_rules(kept: &KeptSettings) -> bool {
    OWN_SETTINGS.iter().any(|(name, _)| kept.contains_key(*name))
}

fn changed(before: &KeptSettings, change: &KeptChange) -> KeptSettings {
    let mut after = before.clone();
    after.retain(|name, _| !change.contains_key(name));
    after.extend(change.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))));
    after
}

/// The reply is the end offset at which the rules begin.
fn set_rules(catalog: &Catalog, topic: &Topic, partition: u32) -> Proposal<Offset> {
    let rules = HeldRules { as_of: catalog.revision(), rules: catalog.rules(topic, partition) };
    Proposal { command: PartitionCommand::SetRules(rules).encode(), read: |tail, _, _| Some(Offset(tail)) }
}

impl Topics<'_> {
    /// Checks the rules that a topic would have after a change. `settings` are those after it.
    pub(super) fn check_rules(
        self,
        name: &str,
        before: &KeptSettings,
        settings: TopicSettings,
        kept: &KeptChange,
    ) -> Result<(), Cause> {
        if changes_rules(kept) && !self.router.catalog().supports(LEVEL_OF_RULES) {
            return Err(Cause::Invalid(format!(
                "this setting needs feature level {LEVEL_OF_RULES}; finish the upgrade"
            )));
        }
        let kept = changed(before, kept);
        let expires = settings.retention_ms.or(settings.retention_bytes).is_some() && Cleanup::of(&kept).deletes;
        match expires && keeps_keys(&kept) {
            true => Err(Cause::Invalid(format!(
                "topic {name:?} cannot have both an index and a retention, because a key whose records have expired could \
                 be claimed again; use --retention none, or accept that with --forget-keys"
            ))),
            false => Ok(()),
        }
    }

    pub(super) async fn check_not_indexed(self, name: &str, partitions: u32) -> Result<(), Cause> {
        let catalog = self.service.newest_catalog().await?;
        match catalog.topic(name).filter(|topic| topic.groups.len() < partitions as usize).and_then(|it| catalog.index_name(it)) {
            Some(_) => Err(Cause::Invalid(format!(
                "topic {name:?} is indexed, so it cannot get more partitions: its keys would move; copy it to a new topic"
            ))),
            None => Ok(()),
        }
    }

    /// Gives new partitions their rules. If that fails, the background task does it.
    pub(super) async fn await_rules(self, name: &str) {
        let _ = self.tell_changed_rules(name).await;
    }

    /// A new index gets a new name, so that the check and the files of an earlier one do not count for it.
    pub(super) fn name_index(self, catalog: &Catalog, configure: &mut ConfigureTopic) {
        let before = self.kept_settings(&configure.name);
        if configure.kept.contains_key(KEY_INDEX)
            && index_partitioner(&before) != index_partitioner(&changed(&before, &configure.kept))
        {
            configure.kept.insert(INDEX_SINCE.into(), Some(catalog.revision().0.to_string().into()));
        }
    }

    /// Gives all partitions their rules. Returns the end offsets from which those hold.
    pub(in crate::service) async fn tell_rules(self, catalog: &Catalog, topic: &Topic) -> Result<Vec<Offset>, Cause> {
        let mut ends = Vec::new();
        for some in Vec::from_iter((0..).zip(topic.groups.iter())).chunks(super::TOLD_AT_ONCE) {
            let each = some.iter().map(|&(number, &group)| async move {
                let what = format!("{}/{number}", topic.name);
                self.service.replicate(&what, group, set_rules(catalog, topic, number)).await
            });
            for told in join_all(Vec::from_iter(each)).await {
                ends.push(told?.reply);
            }
        }
        Ok(ends)
    }

    /// The same after a change of the catalog. A partition that misses it makes the outcome unknown.
    pub(super) async fn tell_changed_rules(self, name: &str) -> Result<(), Cause> {
        let catalog = self.router.catalog();
        let Some(topic) = catalog.topic(name) else { return Ok(()) };
        self.tell_rules(&catalog, topic).await.map(drop).map_err(|cause| Cause::Unknown {
            what: format!("topic {name:?}"),
            reason: format!("the settings are saved, but a partition gets them only once it has a leader: {cause}"),
            missing: Vec::new(),
        })
    }

    /// The background task that gives a partition the rules that it has missed.
    #[must_use]
    pub fn missed_rules(self) -> MissedRules {
        MissedRules(self.service.clone())
    }
}

pub struct MissedRules(Service);

impl LeaderTask for MissedRules {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (catalog, router) = (&tick.catalog, self.0.router());
        for topic in catalog.topics() {
            for (number, &group) in (0..).zip(topic.groups.iter()) {
                let Some((leader, view)) = tick.leadership(group).and_then(|it| Some((it, router.partition(group)?)))
                else {
                    continue;
                };
                if view.rules.map_or_else(Rules::default, |held| held.rules.clone()) != catalog.rules(topic, number) {
                    // If it fails, the next round tries again.
                    let _ = router.propose_as(leader, set_rules(catalog, topic, number).command).await;
                }
            }
        }
        Next::After(ROUND)
    }
}
