//! The options for a topic's key index, required fence and retry period, and `balsa topic fences`.

use crate::settings::Setting;
use balsa_client::json_record::exact_id;
use balsa_client::{Client, IndexStatus, Partitioner};
use balsa_state::catalog::{FORGETS_KEYS, KEY_INDEX, REQUIRED_FENCE, RETRY_PERIOD};
use balsa_terminal::bar::Bar;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Table;
use balsa_terminal::{values, Common};
use clap::Args;
use serde_json::json;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(super) struct RuleArgs {
    /// Index the keys, for `balsa key` and conditions by key
    ///
    /// Producers must then partition by one hash: murmur2 (the default, as in Java), crc32 (librdkafka) or fnv1a (Sarama).
    /// The topic cannot get more partitions.
    #[arg(long, value_name = "HASH", num_args = 0..=1, require_equals = true)]
    index: Option<Option<Partitioner>>,
    /// Allow retention and trims in an indexed topic
    ///
    /// A key whose records are gone is absent, and can be claimed again.
    #[arg(long, hide_short_help = true)]
    forget_keys: bool,
    /// Refuse appends without this fence; '' ends that
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    require_fence: Option<String>,
    /// Keep idempotency keys for this long [default: 24h]
    #[arg(long, value_name = "TIME", value_parser = values::parse_ms, hide_short_help = true)]
    retry_period: Option<u64>,
}

impl RuleArgs {
    /// Without a hash, `--index` keeps the one that the topic has.
    pub fn settings(&self, present: Option<Partitioner>) -> impl Iterator<Item = Setting> {
        let values = [
            (KEY_INDEX, self.index.map(|named| named.or(present).unwrap_or(Partitioner::Murmur2).to_string())),
            (FORGETS_KEYS, self.forget_keys.then(|| "true".into())),
            (REQUIRED_FENCE, self.require_fence.clone()),
            (RETRY_PERIOD, self.retry_period.map(|ms| ms.to_string())),
        ];
        values.into_iter().filter(|(_, value)| value.is_some()).map(|(name, value)| (name.into(), value))
    }

    pub fn has_index(&self) -> bool {
        self.index.is_some()
    }

    /// Waits until a new index answers lookups. After Ctrl-C the cluster continues by itself.
    pub async fn await_index(&self, client: &Client, topic: &str) -> Result<(), Failure> {
        let mut bar = Bar::counting("offsets indexed");
        while self.has_index() {
            match client.index_status(topic).await.map_err(|error| Failure::from(error).turned_unknown())? {
                IndexStatus::Building { indexed, total } => bar.update(indexed, Some(total)),
                IndexStatus::Unusable { partition, offset } => {
                    let why = format!("the key at offset {offset} of {topic}/{partition} belongs to another partition");
                    return Err(Failure::precondition(format!("the index answers no lookups: {why}"))
                        .advised("if librdkafka wrote it, use --index=crc32; for Sarama, --index=fnv1a")
                        .advised(
                            "otherwise copy the topic into an indexed one, and remove this index with --no-index",
                        ));
                }
                _ => break,
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// List a topic's fences, or remove one
#[derive(Debug, Args)]
#[command(after_help = "\
After a removal any token is accepted again, also that of an earlier lock holder.
It is meant for a fence that was raised by mistake.

Examples:
  balsa topic fences jobs
  balsa topic fences jobs --remove nightly")]
pub(super) struct FencesArgs {
    /// The topic
    topic: String,
    /// Remove this fence from all partitions
    #[arg(long, value_name = "NAME")]
    remove: Option<String>,
}

pub(super) async fn fences(
    common: &Common,
    client: &Client,
    FencesArgs { topic, remove }: &FencesArgs,
) -> Result<(), Failure> {
    if let Some(name) = remove {
        if !client.remove_fence(topic, name).await? {
            return Err(Failure::not_found(format!("{topic} has no fence {name:?}")));
        }
        eprintln!("removed fence {name} from {topic}");
        return Ok(());
    }
    let (mut table, mut lines) = (Table::new(&["FENCE", "TOKEN"]), Vec::new());
    for (name, token) in client.fences(topic).await? {
        table.row(&[&name.escape_debug(), &token]);
        lines.push(json!({"topic": topic, "name": name, "token": exact_id(token)}));
    }
    common.print_list(lines, &table)
}
