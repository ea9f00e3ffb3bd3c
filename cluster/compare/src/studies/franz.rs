//! Consumer groups, share groups and transactions beside Kafka. The client is franz-go, with all its members, workers or
//! producers in one process.

use super::Study;
use crate::child::{self, json, number, Piped};
use crate::failure::Failure;
use crate::peers::{Cluster, Kafka, Setup, Syncing};
use crate::statistics::quantile;
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::Command;

/// Records per fetch. 0 is the client's default of 500, with prefetching; the others are strict limits without it.
const FETCH_SIZES: [usize; 3] = [0, 10, 1];

/// Members join a consumer group (KIP-848) of 100 with 110 partitions, one at a time, and stay. The group reads 200
/// records a second in all. Both systems have their default group settings, and Kafka does not sync.
pub async fn groups(study: &Study<'_>) -> Result<(), Failure> {
    // In a short run, the optimizing compiler does not repay the CPU time that it takes.
    let kafka = Setup::with_arguments("-Xms512m -XX:TieredStopAtLevel=1");
    on_both(study, Syncing::Default, kafka, async |program, cluster| {
        let arguments = format!("bench-groups {}", study.pick("100 110 5", "2 4 1"));
        let samples = json(&child::output(&mut client(program, cluster, &arguments)).await?)?;
        // The first sample is a window without a join.
        for join in elements(&samples).skip(1) {
            for (name, field) in [
                ("until the new member has its partitions, ms", "join"),
                ("longest time that a moved partition has no owner, ms", "handover"),
                ("longest delay of a record in other partitions, ms", "delay"),
            ] {
                study.note(name, cluster.title(), 1e3 * number(&join[field])?);
            }
        }
        Ok(())
    })
    .await
}

/// Eight workers of a share group (KIP-932) drain three partitions of 100 B records, which are filled once, in batches
/// of 16 KiB. Each window has a new group. It starts once all workers have records, and ends early if a partition is
/// almost empty. A worker polls, accepts its records, and waits for the confirmation. Kafka syncs every write.
pub async fn queues(study: &Study<'_>) -> Result<(), Failure> {
    let properties = "group.share.min.heartbeat.interval.ms=1000\n";
    let kafka = Setup { properties, ..Setup::with_arguments("-Xms1g -Xmx1g") };
    on_both(study, Syncing::Always, kafka, async |program, cluster| {
        let mut client = Piped::start(&mut client(program, cluster, "bench-queues"))?;
        let mut ask = async |line: String| {
            client.write(&(line + "\n")).await?;
            number(&json(&client.read_line().await?)?)
        };
        ask(format!("fill 8 3 {} 16384", study.pick(1_500_000, 400_000))).await?;
        let warmup = Duration::from_secs(warmup_s(study, cluster, 0).into());
        let began = Instant::now();
        for size in FETCH_SIZES.iter().cycle() {
            let Some(left) = warmup.checked_sub(began.elapsed()) else { break };
            let rate = ask(format!("drain {size} {}", left.min(warmup / 4).as_secs_f64())).await?;
            eprintln!("  warm-up with fetch size {size}: {rate:.0}/s");
        }
        for size in FETCH_SIZES.repeat(study.pick(3, 1)) {
            let name = format!("accepts/s with {} per fetch", if size == 0 { 500 } else { size });
            study.note(&name, cluster.title(), ask(format!("drain {size} {}", study.pick(3.0, 0.5))).await?);
        }
        if !cluster.runs_on_jvm() {
            ask("idle".to_string()).await?;
            let window = Duration::from_secs(study.pick(10, 1));
            // The nodes first write what they have buffered.
            tokio::time::sleep(window).await;
            let cores = cluster.processes().probe().cores_during(window).await;
            study.note("CPU while workers poll an empty queue, % of a core", cluster.title(), 100.0 * cores);
        }
        Ok(())
    })
    .await
}

/// Transactions of 10 records of 100 B over 3 partitions, in five windows of 4 s. A commit is the flush and EndTxn, as
/// in Java's `commitTransaction`. Kafka syncs every write. It answers EndTxn before it writes the markers, and Balsa
/// after.
pub async fn transactions(study: &Study<'_>) -> Result<(), Failure> {
    let windows = study.pick(5, 2);
    let window_s = study.pick(4, 1);
    on_both(study, Syncing::Always, Setup::with_arguments("-Xms512m"), async |program, cluster| {
        for (producers, warmup_s) in [(8, warmup_s(study, cluster, 3)), (1, 1)] {
            let arguments = format!("bench {producers} {}s", warmup_s + windows * window_s);
            let samples = json(&child::output(&mut client(program, cluster, &arguments)).await?)?;
            let mut commits_ms = vec![Vec::new(); windows as usize];
            for sample in elements(&samples).flat_map(elements) {
                let Some(since_s) = (number(&sample["at"])? as u32).checked_sub(warmup_s) else { continue };
                if let Some(window) = commits_ms.get_mut((since_s / window_s) as usize) {
                    window.push(1e3 * number(&sample["commit"])?);
                }
            }
            for window in commits_ms {
                let rate = window.len() as f64 / f64::from(window_s);
                let p99_ms = quantile(&window, 0.99).unwrap_or(f64::INFINITY);
                study.note(&format!("transactions/s, {producers} at a time"), cluster.title(), rate);
                study.note(&format!("p99 of a commit, {producers} at a time, ms"), cluster.title(), p99_ms);
            }
        }
        Ok(())
    })
    .await
}

/// Builds the client, and measures Balsa and then Kafka with it.
async fn on_both(
    study: &Study<'_>,
    syncing: Syncing,
    kafka: Setup,
    measure: impl AsyncFn(&Path, &dyn Cluster) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let program = study.go_program("tests/kafka/clients/go-franz").await?;
    measure(&program, &study.balsa(Setup::default()).await?).await?;
    if let Some(kafka) = study.peer(Kafka::new(study.options, syncing), kafka).await? {
        measure(&program, &kafka).await?;
    }
    Ok(())
}

fn warmup_s(study: &Study<'_>, cluster: &dyn Cluster, of_balsa: u32) -> u32 {
    study.pick(if cluster.runs_on_jvm() { study.options.jvm_warmup } else { of_balsa }, 0)
}

fn client(program: &Path, cluster: &dyn Cluster, arguments: &str) -> Command {
    child::command(program, &format!("{} {arguments}", cluster.addresses()))
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
