//! `balsa kv quota`: shows or sets how much the keys may use.

use crate::exit::Failure;
use crate::{values, Common};
use balsa_client::{Keys, KeysQuota};
use balsa_common::wire::KeysUsage;
use clap::Args;
use serde_json::{json, Value};

/// Show or set the quota for all keys, their history and leases
#[derive(Debug, Args)]
#[command(after_help = "\
Keys are kept in memory. The default quota is 2GiB, or a quarter of the smallest
node's memory if that is less. History is compacted to make space.

Examples:
  balsa kv quota
  balsa kv quota 4GiB")]
pub(super) struct QuotaArgs {
    /// The new quota: 500MiB, 4GiB; at most 8GiB
    #[arg(value_parser = size)]
    size: Option<u64>,
    /// Allow more than half of the smallest node's memory
    #[arg(long, requires = "size")]
    force: bool,
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = values::bytes(text).ok().and_then(|limit| limit.0);
    bytes.ok_or_else(|| "write a whole number and its unit, as in 500MiB or 4GiB".to_owned())
}

pub(super) async fn run(common: &Common, keys: &Keys, args: QuotaArgs) -> Result<(), Failure> {
    let KeysQuota { quota_bytes, used_bytes, live_bytes, .. } = match args.size {
        Some(bytes) => keys.set_quota(bytes, args.force).await?,
        None => keys.quota().await?,
    };
    let usage = KeysUsage { quota_bytes, used_bytes, live_bytes };
    common.print(usage_json(usage), &usage_text(usage))
}

pub(crate) fn usage_json(usage: KeysUsage) -> Value {
    json!({"quota_bytes": usage.quota_bytes, "used_bytes": usage.used_bytes, "live_bytes": usage.live_bytes})
}

pub(crate) fn usage_text(usage: KeysUsage) -> String {
    let [live, quota, used] = [usage.live_bytes, usage.quota_bytes, usage.used_bytes].map(binary_text);
    let percent = usage.live_bytes * 100 / usage.quota_bytes.max(1);
    format!("keys use {live} of their quota of {quota} ({percent}%), and {used} with history")
}

/// Quotas are usually powers of two.
fn binary_text(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> *shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
