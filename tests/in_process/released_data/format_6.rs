//! Format 6, which also has a limit on copying, a demoted node, a purged topic, and an issuer with a required claim and a
//! lock-out. Its facts have the form of format 4, and it has no `clean` state.

use super::format_4::opens_whole;
use super::unpacked;

/// When its nodes were killed.
const WRITTEN_MS: i64 = 1_799_162_621_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "is slow; run: cargo test --test in_process -- --ignored"]
async fn what_release_0_6_0_stored_opens_whole() {
    let scratch = unpacked(include_bytes!("../../released_data/format-6.tar.zst"));
    let facts = include_str!("../../released_data/format-6.jsonl");
    let opened = opens_whole(&scratch.0.join("data"), facts, WRITTEN_MS).await;

    let archived = &opened.json_lines("topic describe history")[0]["archive"]["partitions"][0];
    assert!(archived["local_start"].as_u64() > Some(0), "the oldest records came from the bucket: {archived}");
    opened.stop().await;
}
