//! Compares the topics of both sides, and decides what happens to each. It changes nothing.

use crate::settings::CopiedSettings;
use crate::source::{check, other_cluster, SourceTopic, NO_ID};
use crate::supervisor::Mirror;
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_common::wire::internal::{copy_state::Phase, target_topic::Stage, CopyState, TargetTopic};
use balsa_kafka::messages::DescribedConfigs;
use balsa_pipe::exit::Failure;
use balsa_state::catalog::{validate_topic_name, REPLICATION_DEFAULT};
use futures::{stream, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) const CREATED_AGAIN: &str = "the topic was deleted and created again in the source";
const FEWER_PARTITIONS: &str = "the topic has fewer partitions in the source than before; was it restored?";
const DELETED: &str = "the source no longer has this topic, or hides it from this user";

pub(crate) struct TopicPlan {
    /// Without partitions if the source lacks it.
    pub source: SourceTopic,
    pub target: Option<TargetTopic>,
    pub settings: CopiedSettings,
    pub action: Action,
}

pub(crate) enum Action {
    Copy,

    Promoted,
    /// It is not a copy of this source, and is left alone.
    Refuse(String),
    /// It is a copy, and cannot continue.
    Stop(String),
    /// One of the sides cannot tell now.
    Retry(String),
}

pub(crate) fn is_other_topic(state: &CopyState, id: [u8; 16]) -> bool {
    state.phase() != Phase::NotBegun && id != NO_ID && state.source_topic != NO_ID[..] && state.source_topic != id[..]
}

impl Mirror {
    /// Fails with a precondition if the source is the wrong cluster.
    pub async fn plan(&self) -> Result<Rc<[TopicPlan]>> {
        let pattern = &self.args.source.topics;
        // The target comes first, so that a topic that another mirror has just created does not seem deleted.
        let targets = self.target.mirror_targets().await?.into_iter().filter(|it| pattern.matches(&it.name));
        let mut targets = BTreeMap::from_iter(targets.map(|topic| (topic.name.clone(), topic)));
        let topics = self.source.topics(pattern).await?;
        let configs = self.source.configs(&topics).await?;
        let mut pairs = Vec::from_iter(topics.into_iter().map(|source| (targets.remove(&source.name), source)));
        let absent = targets.into_iter().filter(|(_, target)| target.stage() != Stage::Local);
        pairs.extend(absent.map(|(name, it)| {
            (Some(it), SourceTopic { name, id: NO_ID, has_snapshots: false, partitions: Vec::new() })
        }));
        let plans =
            pairs.into_iter().map(|(target, source)| self.plan_topic(configs.get(&source.name), source, target));
        let mut plans: Vec<_> = stream::iter(plans).buffered(TOPICS_AT_ONCE).try_collect().await?;
        let is_new = |plan: &TopicPlan| plan.target.is_none() && matches!(plan.action, Action::Copy);
        if plans.iter().any(is_new) {
            if let Some(why) = self.why_exposed().await? {
                plans.iter_mut().filter(|plan| is_new(plan)).for_each(|plan| plan.action = Action::Refuse(why.clone()));
            }
        }
        self.plans.replace(plans.into());
        Ok(self.plans.borrow().clone())
    }

    async fn plan_topic(
        &self,
        configs: Option<&DescribedConfigs>,
        source: SourceTopic,
        target: Option<TargetTopic>,
    ) -> Result<TopicPlan> {
        let replication =
            target.as_ref().map(|it| it.replication).or(self.args.replication).unwrap_or(REPLICATION_DEFAULT);
        let settings = configs.map(|it| CopiedSettings::of(&it.configs, replication)).unwrap_or_default();
        let described = check(configs.map_or(-1, |it| it.error_code), || "describe the topic's settings".into());
        let action = match (self.action(&source, target.as_ref()).await, described) {
            (Err(failure), _) if failure.is_precondition() => return Err(failure.about(&source.name)),
            (Ok(Action::Copy), Err(failure)) if !failure.is_transient() => Action::Stop(failure.message().into()),
            (Err(failure), _) | (Ok(Action::Copy), Err(failure)) => Action::Retry(failure.message().into()),
            (Ok(action), _) => action,
        };
        Ok(TopicPlan { source, target, settings, action })
    }

    async fn action(&self, source: &SourceTopic, target: Option<&TargetTopic>) -> Result<Action> {
        let Some(target) = target else {
            return Ok(
                validate_topic_name(&source.name).map_or_else(|why| Action::Refuse(why.to_string()), |()| Action::Copy)
            );
        };
        if target.id == source.id[..] && self.target.status(true).await?.cluster_id == self.source.cluster {
            return Err(Failure::precondition("--from and --servers name the same cluster"));
        }
        Ok(match target.stage() {
            Stage::Promoted => Action::Promoted,
            // Even an empty one may be in use, as when the sides are mixed up.
            Stage::Local => {
                Action::Refuse("the target has its own topic of this name; delete it, or leave it out".into())
            }
            Stage::Copying | Stage::Promoting => {
                let state = self.first_state(target).await?;
                let is_foreign = !state.source_cluster.is_empty() && state.source_cluster != self.source.cluster;
                match source.partitions.is_empty() {
                    _ if state.source_cluster == target::BACKUP => {
                        Action::Refuse("it is being restored from a backup".into())
                    }
                    _ if is_foreign => return Err(other_cluster(&state.source_cluster, &self.source.cluster)),
                    true => Action::Stop(DELETED.into()),
                    false if is_other_topic(&state, source.id) => Action::Stop(CREATED_AGAIN.into()),
                    false if source.partitions.len() < target.partitions as usize => {
                        Action::Stop(FEWER_PARTITIONS.into())
                    }
                    false => Action::Copy,
                }
            }
        })
    }
}
