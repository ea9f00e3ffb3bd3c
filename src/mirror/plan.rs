//! Reads the topics of both sides, and has each one planned. It changes nothing.

use crate::settings::CopiedSettings;
use crate::source::{check, wrong_cluster, SourceTopic};
use crate::supervisor::Mirror;
use crate::target::TOPICS_AT_ONCE;
use crate::Result;
use balsa_common::wire::internal::{target_topic::Stage, CopyState, TargetTopic};
pub(crate) use balsa_import::plan::Action;
use balsa_import::plan::{self, NO_ID};
use balsa_kafka::messages::DescribedConfigs;
use balsa_state::catalog::REPLICATION_DEFAULT;
use balsa_terminal::exit::Failure;
use futures::{stream, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) struct TopicPlan {
    /// Without partitions if the source lacks it.
    pub source: SourceTopic,
    pub target: Option<TargetTopic>,
    pub settings: CopiedSettings,
    pub action: Action,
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
        if target.is_some_and(|it| it.id == source.id[..])
            && self.target.status(true).await?.cluster_id == self.source.cluster
        {
            return Err(Failure::precondition("--from and --servers name the same cluster"));
        }
        let state = match target.filter(|it| plan::is_unfinished(it)) {
            Some(copy) => self.first_state(copy).await?,
            None => CopyState::default(),
        };
        plan::topic(&source.name, self.source.origin(source.id), source.partitions.len(), target, &state)
            .map_err(wrong_cluster)
    }
}
