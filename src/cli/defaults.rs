//! `balsa topic defaults`: the cluster-wide defaults for topics that Kafka clients create, and the leader zones.

use super::exit::Failure;
use super::output::{cell, Table};
use super::{values, Common};
use balsa_client::Client;
use balsa_common::wire::{TopicDefaults, ZoneList};
use clap::Args;
use serde_json::json;

/// Show or set the defaults for topics that Kafka clients create
#[derive(Debug, Args)]
#[command(after_help = "\
These defaults apply to the whole cluster and override the nodes' configuration
files.

Examples:
  balsa topic defaults
  balsa topic defaults --create-topics false
  balsa topic defaults --leader-zones eu-1a,eu-1b")]
pub(super) struct DefaultsArgs {
    /// Whether a topic is created automatically on first use
    #[arg(long, value_name = "true|false")]
    create_topics: Option<bool>,
    /// Number of partitions if the client specifies none
    #[arg(long, value_name = "N", value_parser = values::partition_count())]
    topic_partitions: Option<u32>,
    /// Prefer leaders in these zones, for all topics; '' for any zone
    #[arg(long, value_name = "LIST")]
    leader_zones: Option<String>,
}

pub(super) async fn run(common: &Common, client: &Client, args: DefaultsArgs) -> Result<(), Failure> {
    let DefaultsArgs { create_topics, topic_partitions, leader_zones } = args;
    let leader_zones = leader_zones
        .map(|list| ZoneList { names: list.split_terminator(',').map(|name| name.trim().to_owned()).collect() });
    let sets_zones = leader_zones.as_ref().is_some_and(|zones| !zones.names.is_empty());
    let mut change = TopicDefaults::default();
    (change.create_topics, change.topic_partitions, change.leader_zones) =
        (create_topics, topic_partitions, leader_zones);
    let TopicDefaults { create_topics, topic_partitions, leader_zones, .. } = client.ask_defaults(change).await?;
    if sets_zones && leader_zones.is_none() {
        return Err(Failure::failed("the server ignored --leader-zones: upgrade all nodes to 0.4.0 or later"));
    }
    let mut table = Table::new(&["CREATE-TOPICS", "TOPIC-PARTITIONS"]);
    let by_file = "set per node";
    table.row(&[&cell(create_topics, by_file), &cell(topic_partitions, by_file)]);
    table.optional_column(2, "LEADER-ZONES", vec![leader_zones.as_ref().map(|zones| zones.names.join(","))]);
    let mut json = json!({ "create_topics": create_topics, "topic_partitions": topic_partitions });
    if let Some(zones) = leader_zones {
        json["leader_zones"] = json!(zones.names);
    }
    common.print(json, &table.text())
}
