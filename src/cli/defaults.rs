//! `balsa topic defaults`: the cluster-wide defaults for topics that Kafka clients create.

use super::exit::Failure;
use super::output::{cell, Table};
use super::{values, Common};
use crate::client::{Client, TopicDefaults};
use clap::Args;
use serde_json::json;

/// Show or set the defaults for topics that Kafka clients create
#[derive(Clone, Copy, Debug, Args)]
#[command(after_help = "\
These defaults apply to the whole cluster and override the nodes' configuration
files.

Examples:
  balsa topic defaults
  balsa topic defaults --create-topics false")]
pub(super) struct DefaultsArgs {
    /// Whether a topic is created automatically on first use
    #[arg(long, value_name = "true|false")]
    create_topics: Option<bool>,
    /// Number of partitions if the client specifies none
    #[arg(long, value_name = "N", value_parser = values::partition_count())]
    topic_partitions: Option<u32>,
}

pub(super) async fn run(common: &Common, client: &Client, args: DefaultsArgs) -> Result<(), Failure> {
    let mut change = TopicDefaults::default();
    (change.create_topics, change.topic_partitions) = (args.create_topics, args.topic_partitions);
    let TopicDefaults { create_topics, topic_partitions } = client.topic_defaults(change).await?;
    let mut table = Table::new(&["CREATE-TOPICS", "TOPIC-PARTITIONS"]);
    let by_file = "set per node";
    table.row(&[&cell(create_topics, by_file), &cell(topic_partitions, by_file)]);
    common.print(json!({ "create_topics": create_topics, "topic_partitions": topic_partitions }), &table.text())
}
