//! Compaction of records of 1 KiB with uniformly random keys, so that a pass leaves gaps in every batch.

use super::steps::{append_lines, append_p99_ms, during, random_below, MIB};
use super::Study;
use crate::failure::Failure;
use crate::ground::files_below;
use crate::http::metric;
use crate::peers::{Balsa, Cluster, Setup};
use std::time::Duration;

const RECORD_BYTES: usize = 1024;
const KEY_BYTES: usize = 10;

/// The peak memory of a single node during a pass over a topic with two records for each key.
pub async fn memory(study: &Study<'_>) -> Result<(), Failure> {
    for thousands in [study.amount(3_000, 10), study.amount(10_000, 20)] {
        let balsa = study.balsa(Setup { nodes: 1, ..Setup::default() }).await?;
        fill(&balsa, thousands).await?;
        let probe = balsa.processes().probe();
        probe.reset_peak()?;
        compact(&balsa).await?;
        let name = format!("peak memory in a pass over {} GB, MB", thousands as f64 / 1e3);
        study.note(&name, "Balsa", probe.peak_mib()? * MIB / 1e6);
    }
    Ok(())
}

/// Appends to another topic during a pass over 2 GB on three nodes, in windows of 3 s; and reads before and after it.
pub async fn latency(study: &Study<'_>) -> Result<(), Failure> {
    let balsa = study.balsa(Setup::default()).await?;
    fill(&balsa, study.amount(2_000, 10)).await?;
    let options = format!("--rate 1000 --in-flight 1000 --warmup 200ms --duration {}ms", study.pick(3_000, 300));
    let without_a_pass = async |state: &str| {
        for _ in 0..3 {
            study.note(&format!("reads {state}, MB/s"), "Balsa", balsa.read("table").await? / 1e6);
        }
        for _ in 0..3 {
            study.note("p99 of appends alone, ms", "Balsa", append_p99_ms(&balsa, &options).await?);
        }
        Ok::<(), Failure>(())
    };
    without_a_pass("before the pass").await?;
    let ((), windows) = during(compact(&balsa), async || append_p99_ms(&balsa, &options).await).await?;
    windows.iter().for_each(|p99_ms| study.note("p99 of appends during the pass, ms", "Balsa", *p99_ms));
    study.note("the same in the worst window, ms", "Balsa", windows.into_iter().reduce(f64::max));
    without_a_pass("after the pass").await
}

/// 4 GB of updates to 200,000 keys on a single node, at 25,000 a second. The segments' size is read every 5 s.
pub async fn steady(study: &Study<'_>) -> Result<(), Failure> {
    let balsa = study.balsa(Setup { nodes: 1, ..Setup::default() }).await?;
    balsa.call("topic create table --compact").await?;
    let thousands = study.amount(4_000, 50);
    let updates = append(&balsa, thousands, study.amount(200_000, 1_000), Duration::from_millis(40));
    let ((), sizes) = during(updates, async || {
        tokio::time::sleep(Duration::from_millis(study.pick(5_000, 100))).await;
        let segments = files_below(&balsa.data(0), "seg");
        Ok(segments.iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>() as f64 / 1e6)
    })
    .await?;
    let second_half = sizes[sizes.len() / 2..].iter().copied();
    study.note("least size of the segments in the second half, MB", "Balsa", second_half.clone().reduce(f64::min));
    study.note("greatest size, MB", "Balsa", second_half.reduce(f64::max));
    let written = metric(&balsa.clients()[0], "balsa_compaction_written_bytes_total").await?;
    study.note(
        "bytes that passes wrote per appended byte",
        "Balsa",
        written / (1000 * thousands * RECORD_BYTES) as f64,
    );
    Ok(())
}

async fn fill(balsa: &Balsa, thousands: usize) -> Result<(), Failure> {
    balsa.call("topic create table").await?;
    append(balsa, thousands, 500 * thousands, Duration::ZERO).await
}

async fn append(balsa: &Balsa, thousands: usize, keys: usize, interval: Duration) -> Result<(), Failure> {
    let value: String = (KEY_BYTES..RECORD_BYTES).map(|_| format!("{:x}", random_below(16))).collect();
    let line = || format!("{:0KEY_BYTES$}={value}\n", random_below(keys));
    append_lines(balsa, "table --key-separator =", thousands, interval, line).await
}

/// Enables compaction, and waits for the pass that follows.
async fn compact(balsa: &Balsa) -> Result<(), Failure> {
    balsa.call("topic alter table --compact").await?;
    balsa.call("topic compact table").await.map(|_| ())
}
