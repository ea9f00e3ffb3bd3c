//! `balsa kv quota`: shows or sets how much the keys may use, and how long their history is kept.

use balsa_client::{Keys, KeysQuota};
use balsa_common::wire::KeysUsage;
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::{values, Common};
use bytesize::ByteSize;
use clap::Args;
use serde_json::{json, Value};
use std::time::Duration;

/// Show or set the quota for all keys, their history and leases
#[derive(Debug, Args)]
#[command(after_help = "\
Keys are kept in memory. The default quota is 2GiB, or a quarter of the smallest
node's memory if that is less. History is compacted to make space, and when it
is older than the retention, which is 1h by default.

Examples:
  balsa kv quota
  balsa kv quota 4GiB
  balsa kv quota --retention 24h")]
pub(super) struct QuotaArgs {
    /// The new quota: 500MiB, 4GiB; at most 8GiB
    #[arg(value_parser = size)]
    size: Option<u64>,
    /// Allow more than half of the smallest node's memory
    #[arg(long, requires = "size")]
    force: bool,
    /// Keep history this long; 0: as long as the quota allows
    #[arg(long, alias = "auto-compaction-retention", value_name = "TIME", value_parser = parse_retention)]
    #[arg(conflicts_with_all = ["size", "force"])]
    retention: Option<Duration>,
}

fn parse_retention(text: &str) -> Result<Duration, String> {
    match text {
        "0" => Ok(Duration::ZERO),
        text => values::parse_ms(text).map(Duration::from_millis),
    }
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = values::bytes(text).ok().and_then(|limit| limit.0);
    bytes.ok_or_else(|| "write a whole number and its unit, as in 500MiB or 4GiB".to_owned())
}

pub(super) async fn run(common: &Common, keys: &Keys, args: QuotaArgs) -> Result<(), Failure> {
    let KeysQuota { quota_bytes, used_bytes, live_bytes, retention, .. } = match (args.size, args.retention) {
        (Some(bytes), _) => keys.set_quota(bytes, args.force).await?,
        (None, Some(retention)) => keys.set_retention(retention).await?,
        (None, None) => keys.quota().await?,
    };
    let retention_ms = retention.map(|retention| retention.as_millis() as u64);
    let usage = KeysUsage { quota_bytes, used_bytes, live_bytes, retention_ms };
    let mut json = usage_json(usage);
    json["retention_ms"] = json!(retention_ms);
    let kept = match retention_ms {
        Some(0) => "\nhistory is kept as long as the quota allows".to_owned(),
        Some(ms) => format!("\nhistory is kept for {}, if the quota allows", duration_text(ms)),
        None => String::new(),
    };
    common.print(json, &format!("{}{kept}", usage_text(usage)))
}

pub(crate) fn usage_json(usage: KeysUsage) -> Value {
    json!({"quota_bytes": usage.quota_bytes, "used_bytes": usage.used_bytes, "live_bytes": usage.live_bytes})
}

pub(crate) fn usage_text(usage: KeysUsage) -> String {
    // Quotas are usually powers of two.
    let binary = |bytes| ByteSize(bytes).display().iec();
    let [live, quota, used] = [usage.live_bytes, usage.quota_bytes, usage.used_bytes].map(binary);
    let percent = usage.live_bytes * 100 / usage.quota_bytes.max(1);
    format!("keys use {live} of their quota of {quota} ({percent}%), and {used} with history")
}
