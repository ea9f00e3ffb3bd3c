//! `balsa topic defaults`: what holds in the whole cluster for topics that Kafka's clients don't describe.

use super::exit::Failure;
use super::output::{cell, Table};
use super::Common;
use crate::client::{Client, TopicDefaults};
use clap::Args;
use serde_json::json;

/// Show or change what holds for topics that Kafka's clients don't describe
#[derive(Clone, Copy, Debug, Args)]
#[command(after_help = "\
It holds in the whole cluster, whatever the nodes' configurations say.

Examples:
  balsa topic defaults
  balsa topic defaults --create-topics false")]
pub(super) struct DefaultsArgs {
    /// Whether they make a topic with its first use, mistyped ones too
    #[arg(long, value_name = "true|false")]
    create_topics: Option<bool>,
    /// Partitions of a topic for which they say no number
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    topic_partitions: Option<u32>,
}

pub(super) async fn run(common: &Common, client: &Client, args: DefaultsArgs) -> Result<(), Failure> {
    let mut change = TopicDefaults::default();
    (change.create_topics, change.topic_partitions) = (args.create_topics, args.topic_partitions);
    let TopicDefaults { create_topics, topic_partitions } = client.topic_defaults(change).await?;
    let mut table = Table::new(&["CREATE-TOPICS", "TOPIC-PARTITIONS"]);
    let by_file = "each node's file says it";
    table.row(&[&cell(create_topics, by_file), &cell(topic_partitions, by_file)]);
    common.print(json!({ "create_topics": create_topics, "topic_partitions": topic_partitions }), &table.text())
}
