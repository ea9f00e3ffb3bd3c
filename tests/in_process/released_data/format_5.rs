//! Format 5, which also has an archived topic with its bucket, a mirrored and a promoted topic, an issuer and a default
//! retention. Its facts have the form of format 4, and it has no `clean` state.

use super::format_4::opens_whole;
use super::unpacked;
use crate::support::{balsa_with, expect};

/// When its nodes were killed.
const WRITTEN_MS: i64 = 1_798_863_350_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "is slow; run: cargo test --test in_process -- --ignored"]
async fn what_release_0_5_0_stored_opens_whole() {
    let scratch = unpacked(include_bytes!("../../released_data/format-5.tar.zst"));
    let facts = include_str!("../../released_data/format-5.jsonl");
    let opened = opens_whole(&scratch.0.join("data"), facts, WRITTEN_MS).await;

    let archived = &opened.json_lines("topic describe history")[0]["archive"]["partitions"][0];
    assert!(archived["local_start"].as_u64() > Some(0), "the oldest records came from the bucket: {archived}");
    expect(&balsa_with(&opened.servers, &["append", "standby", "refused"], b""), 2, &["mirror"]);
    opened.balsa(&["append", "promoted", "accepted"]);
    opened.balsa(&["topic", "create", "new"]);
    assert_eq!(opened.json_lines("topic describe new")[0]["config"]["retention.ms"], "315360000000");
    opened.stop().await;
}
