//! `balsa topic create`.

use super::{done, topic_json, Kept};
use crate::compaction::CompactionArgs;
use crate::settings::{self, Setting};
use balsa_client::{Client, ClientError, NewTopic, Outcome, Reason, Retention};
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::values;
use clap::Args;

/// How often `--if-not-exists` repeats a request whose response was lost.
const RETRIES: u32 = 3;

/// Create a topic
#[derive(Debug, Args)]
#[command(after_help = "\
Records are kept for ever, unless you give a retention or the cluster has a
default; see `balsa topic defaults`.

Examples:
  balsa topic create access --partitions 4
  balsa topic create users --compact --if-not-exists
  balsa topic create events --config message.timestamp.type=LogAppendTime")]
pub(super) struct CreateArgs {
    /// Its name: letters, digits, `.`, `_` and `-`
    topic: String,
    /// Number of partitions
    ///
    /// Records are ordered within each partition.
    #[arg(long, short, value_name = "N", default_value_t = 1, value_parser = values::partition_count())]
    partitions: u32,
    /// Replication factor [default: 3; with fewer nodes, all until there are three]
    #[arg(long, short, aliases = ["replication-factor", "replicas"], value_name = "N")]
    #[arg(value_parser = values::replication())]
    replication: Option<u32>,
    /// Maximum batch size; at most 16MiB is in effect [default: 1MiB]
    #[arg(long, value_name = "BYTES", value_parser = values::batch_limit())]
    batch_bytes_max: Option<u32>,
    #[command(flatten)]
    kept: Kept,
    #[command(flatten)]
    local: super::LocalRetention,
    #[command(flatten)]
    compaction: CompactionArgs,
    #[command(flatten)]
    rules: super::rules::RuleArgs,
    /// Set a Kafka topic setting; repeatable
    ///
    /// Durations and sizes may have units, as in retention.ms=7d and retention.bytes=10GB. cleanup.policy and
    /// retention.* cannot be combined with the options for retention and compaction.
    #[arg(long, short, alias = "topic-config", value_name = "KEY=VALUE", value_parser = settings::assignment)]
    config: Vec<Setting>,
    /// Succeed if the topic exists, and leave it as it is
    ///
    /// Its settings are not compared with those given here.
    #[arg(long)]
    if_not_exists: bool,
}

impl CreateArgs {
    fn to_new_topic(&self) -> Result<NewTopic, Failure> {
        let (retention, compaction) = (self.kept.with(Retention::default()), self.compaction.change(false));
        if retention.is_some() || compaction.is_some() {
            settings::refuse_cleanup(&self.config)?;
        }
        if compaction.is_some_and(|settings| settings.enabled.is_none()) {
            return Err(Failure::usage("the compaction options have no effect without --compact"));
        }
        let has_time = self.kept.retention.is_some() || self.config.iter().any(|(name, _)| name == "retention.ms");
        let settings = self.config.iter().cloned().chain(self.local.settings()).chain(self.rules.settings(None));
        Ok(NewTopic {
            partitions: Some(self.partitions),
            replication: self.replication,
            batch_bytes_max: self.batch_bytes_max,
            retention: retention.unwrap_or_default(),
            compaction: compaction.unwrap_or_default(),
            settings: settings.filter_map(|(name, value)| Some((name, value?))).collect(),
            use_default_retention: !has_time && compaction.is_none() && !self.rules.has_index(),
        })
    }
}

pub(super) async fn run(out: &mut Out, client: &Client, args: &CreateArgs) -> Result<(), Failure> {
    let (new, name, mut retries) = (args.to_new_topic()?, &args.topic, 0..RETRIES);
    let is_lost = |error: &ClientError| error.is_passing() && error.outcome() == Outcome::MayHaveHappened;
    let topic = loop {
        match client.create_topic(name, &new).await {
            Ok(created) => break created,
            Err(error) if args.if_not_exists && error.reason() == Some(Reason::TopicExists) => {
                if out.is_json() {
                    out.json(&topic_json(&client.describe_topic(name).await?))?;
                }
                eprintln!("topic {name} already exists, and was left as it is");
                let asks_for_limit = new.retention != Retention::default()
                    || args.config.iter().any(|(name, _)| name.starts_with("retention."));
                if !asks_for_limit {
                    super::warn_of_retention(client, name).await;
                }
                return Ok(());
            }
            Err(error) if args.if_not_exists && is_lost(&error) && retries.next().is_some() => {}
            // An earlier try may have created it.
            Err(error) if retries.start > 0 => return Err(Failure::from(error).turned_unknown()),
            Err(error) => return Err(error.into()),
        }
    };
    args.rules.await_index(client, name).await?;
    done(out, "created", &topic)?;
    settings::note_ignored(&args.config);
    settings::note_batch_limit(args.batch_bytes_max, &args.config);
    if let Some(age) = topic.retention.age_ms.filter(|_| new.use_default_retention).map(duration_text) {
        eprintln!(
            "records are deleted after {age}, the cluster's default; to keep them: balsa topic alter {name} --retention none"
        );
    }
    Ok(())
}
