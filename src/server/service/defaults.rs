//! The cluster's topic defaults, and the nodes whose configuration files disagree with them.

use super::{Cause, Service, ServiceError};
use crate::common::access::Operation;
use crate::common::ids::NodeId;
use crate::common::limits::TOPIC_PARTITIONS_MAX;
use crate::state::catalog::{CatalogCommand, TopicDefaults};

/// What an operator knows the thing as.
const WHAT: &str = "the topic defaults";

impl Service {
    /// What holds in the cluster; open where each node still goes by its own file.
    ///
    /// # Errors
    /// If no majority of the catalog's group answers.
    pub async fn topic_defaults(&self) -> Result<TopicDefaults, ServiceError> {
        Ok(self.newest_catalog().await?.topic_defaults())
    }

    /// The same, as this node knows it.
    #[must_use]
    pub fn topic_defaults_known(&self) -> TopicDefaults {
        self.router.catalog().topic_defaults()
    }

    /// Changes what holds in the cluster; what is left open stays.
    ///
    /// # Errors
    /// If a number is not allowed, or the cluster has not come to the level of this; `Unknown` if it may have happened.
    pub async fn set_topic_defaults(&self, said: TopicDefaults) -> Result<TopicDefaults, ServiceError> {
        self.permit_cluster(Operation::AlterConfigs)?;
        let partitions = said.partitions();
        if !(1..=TOPIC_PARTITIONS_MAX as u32).contains(&partitions) {
            let what = format!("topics cannot have {partitions} partitions; 1 to {TOPIC_PARTITIONS_MAX} are allowed");
            return Err(Cause::Invalid(what).into());
        }
        let change = CatalogCommand::SetDefaults { node: NodeId::default(), said }.change();
        self.audited(format!("set {WHAT}: {}", defaults_text(said)), self.change_catalog(WHAT, change)).await?;
        Ok(self.topic_defaults_known())
    }

    /// What is worth knowing of the cluster, and no problem.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let catalog = self.router.catalog();
        let overruled = catalog.overruled_defaults().map(|(node, says)| {
            let (text, command) = (defaults_text(says), command_for(says));
            format!(
                "ignoring {text} in the configuration of node {node}, because the cluster's topic defaults differ: \
                 remove it there, or apply it to the cluster with `{command}`"
            )
        });
        self.unread_note().into_iter().chain(overruled).collect()
    }
}

/// As in a node's file.
#[must_use]
pub fn defaults_text(said: TopicDefaults) -> String {
    let create = said.create_topics.map(|create| format!("create_topics = {create}"));
    let partitions = said.topic_partitions.map(|partitions| format!("topic_partitions = {partitions}"));
    create.into_iter().chain(partitions).collect::<Vec<String>>().join(", ")
}

/// The command that makes it so in the cluster.
#[must_use]
pub fn command_for(said: TopicDefaults) -> String {
    let create = said.create_topics.map(|create| format!(" --create-topics {create}")).unwrap_or_default();
    let partitions = said.topic_partitions.map(|partitions| format!(" --topic-partitions {partitions}"));
    format!("balsa topic defaults{create}{}", partitions.unwrap_or_default())
}
