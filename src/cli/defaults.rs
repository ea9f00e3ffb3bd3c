//! `balsa topic defaults`: the cluster-wide defaults for new topics, and the leader zones.

use balsa_client::{Client, TopicDefaults};
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, Table};
use balsa_terminal::{values, Common};
use clap::Args;
use serde_json::json;

/// Show or set the defaults for new topics
#[derive(Debug, Args)]
#[command(after_help = "\
These defaults apply to the whole cluster and override the nodes' configuration
files.

--retention applies to topics that Kafka clients or `balsa topic create` create
from now on without a retention time, unless they are compacted. It never
changes an existing topic.

Examples:
  balsa topic defaults
  balsa topic defaults --create-topics false
  balsa topic defaults --retention 7d
  balsa topic defaults --leader-zones eu-1a,eu-1b")]
pub(super) struct DefaultsArgs {
    /// Whether Kafka clients create a topic on first use
    #[arg(long, value_name = "true|false")]
    create_topics: Option<bool>,
    /// Number of partitions if a Kafka client specifies none
    #[arg(long, value_name = "N", value_parser = values::partition_count())]
    topic_partitions: Option<u32>,
    /// Retention time of new topics: 12h, 7d, or none
    #[arg(long, value_name = "TIME", value_parser = values::age, allow_negative_numbers = true)]
    retention: Option<values::Limit>,
    /// Prefer leaders in these zones, for all topics; '' for any zone
    #[arg(long, value_name = "LIST")]
    leader_zones: Option<String>,
}

pub(super) async fn run(common: &Common, client: &Client, args: DefaultsArgs) -> Result<(), Failure> {
    let mut change = TopicDefaults::default();
    change.create_topics = args.create_topics;
    change.topic_partitions = args.topic_partitions;
    change.retention_ms = args.retention.map(|limit| limit.0.unwrap_or(0));
    change.leader_zones =
        args.leader_zones.map(|list| list.split_terminator(',').map(|name| name.trim().to_owned()).collect());
    let TopicDefaults { create_topics, topic_partitions, leader_zones, retention_ms, .. } =
        client.topic_defaults(change).await?;
    let mut table = Table::new(&["CREATE-TOPICS", "TOPIC-PARTITIONS"]);
    let by_file = "set per node";
    table.row(&[&cell(create_topics, by_file), &cell(topic_partitions, by_file)]);
    let age = retention_ms.map(|ms| if ms == 0 { "none".to_owned() } else { duration_text(ms) });
    table.optional_column(2, "RETENTION", vec![age]);
    table.optional_column(2, "LEADER-ZONES", vec![leader_zones.as_ref().map(|zones| zones.join(","))]);
    let mut json = json!({ "create_topics": create_topics, "topic_partitions": topic_partitions });
    if let Some(zones) = leader_zones {
        json["leader_zones"] = json!(zones);
    }
    if let Some(ms) = retention_ms.filter(|ms| *ms > 0) {
        json["retention_ms"] = json!(ms);
    }
    if args.retention.is_some() {
        eprintln!("existing topics keep their retention; `balsa topic alter` changes it");
    }
    common.print(json, &table.text())
}
