//! Archived records beside local ones.
//!
//! Memory is measured first, with many tiny objects. Then two topics of one replica get 2 GB each, in records of 1 kB,
//! and one of them keeps only a tenth on its disk. Reads and latencies are measured three times.

use super::slow_store::{SlowStore, BUCKET};
use super::steps::{append_lines, append_p99_ms, during, seconds, until, until_healthy, until_idle, until_serves};
use super::Study;
use crate::child::{self, number};
use crate::failure::Failure;
use crate::ground::find_program;
use crate::http::metric;
use crate::peers::{Balsa, Cluster, Peer, Setup, NODES};
use std::time::Duration;

/// Also the columns.
const TOPICS: [&str; 2] = ["local", "archived"];

pub async fn run(study: &Study<'_>) -> Result<(), Failure> {
    find_program(None, "kcat", "apt-get install kcat")?;
    let store = SlowStore::start(study).await?;
    let mut balsa = study.balsa(Setup { environment: store.environment(), ..Setup::default() }).await?;
    until_healthy(&balsa).await?;
    balsa.call(&format!("archive enable s3://{BUCKET}")).await?;
    balsa.call("topic create many --local-retention 1ms -c segment.bytes=1 -c segment.ms=1").await?;
    for objects in study.pick([100, 1000], [10, 20]) {
        measure_memory(study, &mut balsa, objects).await?;
    }
    store.begin_delaying();
    let megabytes = study.amount(2000, 20);
    fill(study, &balsa, megabytes).await?;
    measure_reads(study, &balsa, megabytes).await?;
    // Once, because a node reuses the files of a replica that it had before.
    for topic in TOPICS {
        study.note("a new replica, s", topic, seconds(add_replica(&balsa, topic)).await?);
    }
    Ok(())
}

/// A field of the topic's first partition in `balsa archive status`.
async fn status(balsa: &Balsa, topic: &str, field: &str) -> Result<f64, Failure> {
    number(&balsa.call(&format!("archive status {topic}")).await?["archive"]["partitions"][0][field])
}

async fn until_at_end(balsa: &Balsa, topic: &str, field: &str) -> Result<(), Failure> {
    let end = status(balsa, topic, "end").await?;
    until(balsa, "uploads", async || Ok(status(balsa, topic, field).await? >= end)).await
}

/// After a restart, in which the leader compares its list with the bucket, and a read of the oldest record.
async fn measure_memory(study: &Study<'_>, balsa: &mut Balsa, objects: usize) -> Result<(), Failure> {
    let options =
        format!("--record-bytes 2000 --in-flight 1 --rate {} --duration 1s --warmup 1ms", objects / study.pick(10, 1));
    while status(balsa, "many", "objects").await? < objects as f64 {
        balsa.call(&format!("bench append --topic many {options}")).await?;
        until_at_end(balsa, "many", "local_start").await?;
    }
    (0..NODES).for_each(|at| balsa.servers().kill(at));
    (0..NODES).try_for_each(|at| balsa.servers().restart(at, &[]))?;
    for at in 0..NODES {
        until_serves(balsa, at).await?;
    }
    balsa.call("read many -n 1").await?;
    // The allocator keeps the buffers of the start for several seconds.
    tokio::time::sleep(Duration::from_secs(study.pick(20, 0))).await;
    let largest = balsa.processes().probe().resident_mib()?.into_iter().reduce(f64::max);
    study.note(&format!("memory of an idle node with {objects} objects, MiB"), "archived", largest);
    Ok(())
}

async fn fill(study: &Study<'_>, balsa: &Balsa, megabytes: usize) -> Result<(), Failure> {
    let segments = study.pick("", "-c segment.bytes=1048576");
    for topic in TOPICS {
        balsa.call(&format!("topic create {topic} --replication 1 {segments}")).await?;
        append_lines(balsa, topic, megabytes, Duration::ZERO, || "x".repeat(999) + "\n").await?;
    }
    let kept_bytes = megabytes * 100_000;
    balsa.call(&format!("topic alter archived --local-retention-bytes {kept_bytes}")).await?;
    let took = seconds(until_at_end(balsa, "archived", "archived_end")).await?;
    study.note("upload of one partition, MB/s", "archived", megabytes as f64 / took);
    // Only whole segments are evicted.
    let local_bytes_max = kept_bytes as f64 + study.pick(100e6, 5e6);
    until(balsa, "an eviction", async || Ok(status(balsa, "archived", "local_bytes").await? < local_bytes_max)).await?;
    until_idle(balsa).await
}

async fn measure_reads(study: &Study<'_>, balsa: &Balsa, megabytes: usize) -> Result<(), Failure> {
    // It reads four fifths, all of which are in the archive.
    let kcat = async |topic: &str| {
        let mut kcat =
            child::command("kcat", &format!("-b {} -C -t {topic} -q -c {}", balsa.addresses(), 800 * megabytes));
        kcat.args(["-f", "", "-X", "queued.min.messages=10000000", "-X", "queued.max.messages.kbytes=2000000"]);
        child::output(&mut kcat).await
    };
    let turns = || TOPICS.repeat(study.pick(3, 1));
    for topic in turns() {
        study.note("kcat, MB/s", topic, 0.8 * megabytes as f64 / seconds(kcat(topic)).await?);
    }
    let probe = balsa.processes().probe();
    for topic in turns() {
        let before = probe.read();
        let took = seconds(balsa.call(&format!("bench read --topic {topic} --duration 1h"))).await?;
        let cpu_s = probe.read().since(before).server_cpu.as_secs_f64();
        study.note("balsa bench read, MB/s", topic, megabytes as f64 / took);
        study.note("CPU time of the nodes for that, s/GB", topic, 1e3 * cpu_s / megabytes as f64);
    }
    let options = format!("--topic other --rate 500 --duration {}s", study.pick(5, 1));
    for _ in 0..study.pick(3, 1) {
        study.note("p99 of appends alone, ms", "local", append_p99_ms(balsa, &options).await?);
    }
    for topic in turns() {
        let (p99_ms, _) = during(append_p99_ms(balsa, &options), async || kcat(topic).await).await?;
        study.note("p99 of appends beside kcat, ms", topic, p99_ms);
    }
    Ok(())
}

async fn add_replica(balsa: &Balsa, topic: &str) -> Result<(), Failure> {
    balsa.call(&format!("topic alter {topic} --replication 2")).await?;
    for address in balsa.clients() {
        until(balsa, "the move", async || Ok(metric(address, "balsa_partitions_moving").await? == 0.0)).await?;
    }
    Ok(())
}
