//! Steps that several studies take: waiting for a cluster, timing work, and making records.

use crate::child::{number, printed};
use crate::failure::Failure;
use crate::http::etcd_call;
use crate::keys::{channel_to, leader_of};
use crate::peers::{until_ready, Balsa, Cluster};
use serde_json::json;
use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

/// Long enough to copy or load gigabytes.
const WAIT_MAX: Duration = Duration::from_secs(300);
pub const MIB: f64 = (1 << 20) as f64;

/// Repeats an attempt until it succeeds, unless a server exits first.
pub async fn retry<T, F>(cluster: &impl Cluster, attempt: impl FnMut() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    until_ready(cluster.processes(), WAIT_MAX, attempt).await
}

/// The same for a condition.
pub async fn until(
    cluster: &impl Cluster,
    what: &str,
    holds: impl AsyncFn() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    retry(cluster, || async { holds().await?.then_some(()).ok_or_else(|| Failure::of("waiting for", what)) }).await
}

/// Waits for a second in which the nodes together use less than a tenth of a core.
pub async fn until_idle(cluster: &impl Cluster) -> Result<(), Failure> {
    let probe = cluster.processes().probe();
    until(cluster, "idle nodes", async || Ok(probe.cores_during(Duration::from_secs(1)).await < 0.1)).await
}

/// Waits until a node serves a linearizable read of a key.
pub async fn until_serves(cluster: &impl Cluster, at: usize) -> Result<(), Failure> {
    retry(cluster, || etcd_call(&cluster.clients()[at], "kv/range", json!({ "key": "Lw==" }))).await.map(|_| ())
}

pub async fn until_healthy(balsa: &Balsa) -> Result<(), Failure> {
    retry(balsa, || balsa.call("status --check")).await.map(|_| ())
}

/// The node that leads the keys.
pub async fn keys_leader(cluster: &impl Cluster) -> Result<usize, Failure> {
    let channels = cluster.clients().iter().map(|address| channel_to(&format!("http://{address}")));
    let channels = channels.collect::<Result<Vec<_>, _>>()?;
    retry(cluster, || leader_of(&channels)).await
}

/// How many seconds the work takes.
pub async fn seconds<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<f64, Failure> {
    let began = Instant::now();
    work.await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Takes one sample after the other during the work. Returns those that ended before it, or else the first.
pub async fn during<R, T>(
    work: impl Future<Output = Result<R, Failure>>,
    sample: impl AsyncFn() -> Result<T, Failure>,
) -> Result<(R, Vec<T>), Failure> {
    let mut work = pin!(work);
    let mut samples = Vec::new();
    loop {
        let mut next = pin!(sample());
        tokio::select! {
            taken = &mut next => samples.push(taken?),
            result = &mut work => {
                if samples.is_empty() {
                    samples.push(next.await?);
                }
                return Ok((result?, samples));
            }
        }
    }
}

/// The p99 latency of `balsa bench append` with these options.
pub async fn append_p99_ms(balsa: &Balsa, options: &str) -> Result<f64, Failure> {
    number(&balsa.call(&format!("bench append {options}")).await?["p99_ms"])
}

/// Pipes lines into `balsa append`, a thousand after each `interval`.
pub async fn append_lines(
    balsa: &Balsa,
    arguments: &str,
    thousands: usize,
    interval: Duration,
    line: impl Fn() -> String,
) -> Result<(), Failure> {
    let mut append = balsa.cli(&format!("append {arguments}"));
    // It prints a line for each record.
    append.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut append = append.spawn().map_err(Failure::io("run balsa"))?;
    let mut input = append.stdin.take().expect("it is a pipe");
    let began = tokio::time::Instant::now();
    for sent in 0..thousands as u32 {
        tokio::time::sleep_until(began + interval * sent).await;
        let lines: String = (0..1000).map(|_| line()).collect();
        if input.write_all(lines.as_bytes()).await.is_err() {
            break; // Its exit status and message explain why.
        }
    }
    drop(input);
    printed("balsa append", append.wait_with_output().await).map(|_| ())
}

/// A uniformly random number below `end`.
pub fn random_below(end: usize) -> usize {
    RandomState::new().hash_one(0) as usize % end
}
