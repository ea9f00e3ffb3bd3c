//! A full quota of keys on Balsa, and then the same keys on etcd.
//!
//! Live keys take 85 % of a quota of 2 GiB, as Balsa counts it, and history fills it to where Balsa compacts by itself.
//! Two nodes take the keys in order; the third then joins empty, as the new replica. Requests go to the leader. The
//! longest put is that of a client which pauses 10 ms between puts, and includes retries. Memory is the peak resident
//! size, with etcd's mapped database.

use super::steps::{keys_leader, retry, seconds, until, until_idle, until_serves};
use super::Study;
use crate::child::{self, json, number, Piped};
use crate::failure::Failure;
use crate::ground::files_below;
use crate::http::{etcd_call, metric};
use crate::peers::{Balsa, Cluster, Etcd, Peer, Setup, NODES};
use serde_json::{json, Value};
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What Balsa counts for a key and its version, beside the value.
const OVERHEAD_BYTES: usize = 24 + 256;
const ETCD_QUOTA: &str = "--quota-backend-bytes=34359738368";
const ETCD_SNAPSHOT_ENTRIES_QUICK: &str = "--snapshot-count=1000";

pub async fn run(study: &Study<'_>, value_bytes: usize) -> Result<(), Failure> {
    let quota_mib = study.amount(2048, 16);
    let mut run = Run {
        study,
        program: study.go_program("tests/etcd/clients/go/load").await?,
        quota_mib,
        keys: (quota_mib << 20) * 85 / 100 / (OVERHEAD_BYTES + value_bytes),
        value_bytes,
        window: Duration::from_secs(study.pick(8, 1)),
        etcdctl: None,
        saved: study.ground.cluster("saved")?,
        peak_mib: 0.0,
    };
    let mut etcd = Etcd::new(study.options);
    run.etcdctl = study.optional("etcdctl snapshot save", etcd.find().and_then(|_| etcd.tool("etcdctl")))?;

    let mut balsa = run.empty_balsa().await?;
    run.measure(&mut balsa).await?;
    let mut backup = balsa.cli("backup --no-verify");
    let backup = child::output(backup.arg(run.saved.join("backup")));
    study.note("balsa backup, s", "Balsa", run.probed(&balsa, "balsa backup", seconds(backup)).await?);
    run.save_and_restart(&mut balsa).await?;
    balsa.stop();
    run.restore(&mut balsa).await?;
    if run.etcdctl.is_some() {
        study.optional("balsa kv import", run.import(etcd).await)?;
    }
    study.ground.clear("balsa");
    study.ground.cluster("saved")?;

    let setup = Setup::with_arguments(&format!("{ETCD_QUOTA} {}", study.pick("", ETCD_SNAPSHOT_ENTRIES_QUICK)));
    if let Some(mut etcd) = study.peer(Etcd::new(study.options), setup).await? {
        run.measure(&mut etcd).await?;
        run.save_and_restart(&mut etcd).await?;
    }
    study.ground.clear("saved");
    Ok(())
}

struct Run<'a, 'b> {
    study: &'a Study<'b>,
    /// The load generator.
    program: PathBuf,
    quota_mib: usize,
    keys: usize,
    value_bytes: usize,
    /// How long puts are counted.
    window: Duration,
    etcdctl: Option<PathBuf>,
    /// The directory for backups.
    saved: PathBuf,
    /// Of the nodes that were killed.
    peak_mib: f64,
}

impl Run<'_, '_> {
    async fn empty_balsa(&self) -> Result<Balsa, Failure> {
        let balsa = self.study.balsa(Setup::default()).await?;
        balsa.call(&format!("kv quota {}MiB", self.quota_mib)).await?;
        Ok(balsa)
    }

    async fn measure(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        self.peak_mib = 0.0;
        self.puts(store, "few keys", self.keys.min(1_000)).await?;
        self.job(store, "compact", self.keys).await?;

        let follower = self.kill_follower(store).await?;
        self.job(store, "fill", self.keys).await?;
        until_idle(store).await?;
        let arguments = store.replace(follower).await?;
        self.time_start(store, "a new replica, s", follower, arguments).await?;
        until_idle(store).await?;

        // Without writes, the list's revision would remain the newest, which is easier to read.
        let listed = self.keys.min(100_000);
        let list = self.probed(store, "a list", self.job(store, "list", listed)).await?;
        self.study.note(&format!("listing {listed} keys in pages, s"), store.title(), number(&list["Seconds"])?);
        self.puts(store, "full", self.keys).await?;

        // This overwrites every 32nd key.
        self.job(store, "history", self.keys).await?;
        self.probed(store, "history compaction", self.job(store, "compact", self.keys)).await?;
        self.probed(store, "snapshots", self.cause_snapshots(store)).await?;
        self.job(store, "compact", self.keys).await.map(|_| ())
    }

    async fn save_and_restart(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        if let Some(etcdctl) = &self.etcdctl {
            let follower = &store.clients()[follower(store).await?];
            let mut save = child::command(etcdctl, &format!("--endpoints {follower} snapshot save"));
            self.probed(store, "etcdctl snapshot save", child::output(save.arg(self.saved.join("saved.db")))).await?;
        }
        let follower = self.kill_follower(store).await?;
        self.time_start(store, "restart until the node serves, s", follower, &[]).await?;
        let peak_mib = self.peak_mib.max(store.processes().probe().peak_mib()?);
        self.study.note("peak memory of a node, MiB", store.title(), peak_mib);
        Ok(())
    }

    async fn restore(&self, balsa: &mut Balsa) -> Result<(), Failure> {
        let backup = self.saved.join("backup");
        self.study.note("balsa restore, s", "Balsa", seconds(balsa.restore(self.study.ground, &backup)).await?);
        remove(&backup)?;
        balsa.start_restored()?;
        self.study.note("start of the single restored node, s", "Balsa", seconds(until_replica(balsa, 0)).await?);
        self.check_count(balsa, 0).await?;
        self.study.note("its peak memory, MiB", "Balsa", balsa.processes().probe().peak_mib()?);
        balsa.stop();
        Ok(())
    }

    /// Restores what etcdctl saved from Balsa to one etcd member, and imports that into three new nodes.
    async fn import(&self, mut etcd: Etcd) -> Result<(), Failure> {
        etcd.set_up(Setup { nodes: 1, ..Setup::with_arguments(ETCD_QUOTA) });
        etcd.start_from(self.study.ground, Some(&self.saved.join("saved.db"))).await?;
        let balsa = self.empty_balsa().await?;
        let took = seconds(balsa.call(&format!("kv import --from {}", etcd.addresses()))).await?;
        self.study.note("balsa kv import, s", "Balsa", took);
        self.check_count(&balsa, 0).await
    }

    /// Overwrites random keys, with 64 in flight. A shorter run warms up.
    async fn puts(&self, store: &impl Store, what: &str, keys: usize) -> Result<(), Failure> {
        let mut result = Value::Null;
        for length in [self.window / 8, self.window] {
            let load = self.begin(store, "puts", keys, self.value_bytes).await?;
            tokio::time::sleep(length).await;
            result = finish(load).await?;
        }
        let rate = number(&result["Requests"])? / number(&result["Seconds"])?;
        self.study.note(&format!("puts/s, {what}"), store.title(), rate);
        Ok(())
    }

    /// Overwrites one large value, with 4 in flight, until every node has written a snapshot.
    async fn cause_snapshots(&self, store: &impl Store) -> Result<(), Failure> {
        let snapshots = |at| files_below(&store.data(at), "snap");
        let old = Vec::from_iter((0..NODES).flat_map(snapshots));
        // Balsa writes one after half its state in bytes, and etcd after 10,000 entries. This size makes those similar.
        let churn = self.begin(store, "churn", self.keys, (32 * self.quota_mib).max(16 << 10)).await?;
        let has_new = |at| snapshots(at).iter().any(|file| !old.contains(file));
        until(store, "a snapshot on each node", async || Ok((0..NODES).all(has_new))).await?;
        // The old files are deleted next.
        tokio::time::sleep(self.window / 4).await;
        finish(churn).await.map(|_| ())
    }

    async fn kill_follower(&mut self, store: &mut impl Store) -> Result<usize, Failure> {
        self.peak_mib = self.peak_mib.max(store.processes().probe().peak_mib()?);
        let follower = follower(store).await?;
        store.servers().kill(follower);
        Ok(follower)
    }

    async fn time_start(
        &self,
        store: &mut impl Store,
        name: &str,
        at: usize,
        arguments: &[&str],
    ) -> Result<(), Failure> {
        store.servers().restart(at, arguments)?;
        self.study.note(name, store.title(), seconds(until_replica(store, at)).await?);
        self.check_count(store, at).await
    }

    async fn check_count(&self, store: &impl Store, at: usize) -> Result<(), Failure> {
        // From "/registry/" to "/registry0".
        let request = json!({ "key": "L3JlZ2lzdHJ5Lw==", "range_end": "L3JlZ2lzdHJ5MA==", "count_only": true });
        let found = etcd_call(&store.clients()[at], "kv/range", request).await?;
        let is_complete = found["count"].as_str() == Some(&self.keys.to_string());
        is_complete.then_some(()).ok_or_else(|| Failure::Failed(format!("expected {} keys: {found}", self.keys)))
    }

    /// Notes the longest put during the work.
    async fn probed<T>(
        &self,
        store: &impl Store,
        what: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let probe = self.begin(store, "probe", self.keys, self.value_bytes).await?;
        let result = work.await?;
        let longest_ms = 1e3 * number(&finish(probe).await?["Longest"])?;
        self.study.note(&format!("longest put during {what}, ms"), store.title(), longest_ms);
        Ok(result)
    }

    /// Runs a job of the load generator that ends by itself.
    async fn job(&self, store: &impl Store, job: &str, keys: usize) -> Result<Value, Failure> {
        finish(self.begin(store, job, keys, self.value_bytes).await?).await
    }

    /// Returns once the load generator has found the leader.
    async fn begin(&self, store: &impl Store, job: &str, keys: usize, value_bytes: usize) -> Result<Piped, Failure> {
        let arguments = format!("{} {job} {keys} {value_bytes}", store.addresses());
        let mut load = Piped::start(&mut child::command(&self.program, &arguments))?;
        load.read_line().await?;
        Ok(load)
    }
}

async fn finish(load: Piped) -> Result<Value, Failure> {
    let result = json(&load.finish().await?)?;
    if result["Failures"] != 0 {
        eprintln!("  {} requests were repeated, the last after: {}", result["Failures"], result["Error"]);
    }
    Ok(result)
}

async fn follower(store: &impl Store) -> Result<usize, Failure> {
    Ok(if keys_leader(store).await? == NODES - 1 { NODES - 2 } else { NODES - 1 })
}

async fn until_replica(store: &impl Store, at: usize) -> Result<(), Failure> {
    until_serves(store, at).await?;
    until(store, "the node's own replica", async || store.has_replica(at).await).await
}

fn remove(dir: &Path) -> Result<(), Failure> {
    fs::remove_dir_all(dir).map_err(Failure::io(format!("remove {}", dir.display())))
}

/// What differs between Balsa and etcd.
trait Store: Cluster {
    fn data(&self, at: usize) -> PathBuf;

    /// Deletes the data of a killed node, and lets it join again. Returns more arguments for its next start.
    async fn replace(&self, at: usize) -> Result<&'static [&'static str], Failure>;

    /// Whether a node that serves has caught up with an idle cluster.
    async fn has_replica(&self, at: usize) -> Result<bool, Failure>;
}

impl Store for Balsa {
    fn data(&self, at: usize) -> PathBuf {
        Balsa::data(self, at)
    }

    async fn replace(&self, at: usize) -> Result<&'static [&'static str], Failure> {
        remove(&self.data(at))?;
        remove(&self.data(at).with_file_name("markers"))?;
        let replace = format!("node replace {}", at + 1);
        retry(self, || self.call(&replace)).await?;
        Ok(&[])
    }

    /// Reads do not show it, because a node may forward them.
    async fn has_replica(&self, at: usize) -> Result<bool, Failure> {
        let mut sizes = Vec::new();
        for address in self.clients() {
            sizes.push(metric(address, "balsa_keys_live_bytes").await?);
        }
        Ok(sizes[at] > 0.0 && sizes.iter().all(|size| *size <= sizes[at]))
    }
}

impl Store for Etcd {
    fn data(&self, at: usize) -> PathBuf {
        Etcd::data(self, at)
    }

    async fn replace(&self, at: usize) -> Result<&'static [&'static str], Failure> {
        remove(&self.data(at))?;
        let other = &self.clients()[(at + 1) % NODES];
        let list = etcd_call(other, "cluster/member/list", json!({})).await?;
        let mut members = list["members"].as_array().into_iter().flatten();
        let member = members.find(|member| member["clientURLs"][0] == format!("http://{}", self.clients()[at]));
        let member = member.ok_or_else(|| Failure::of("etcd does not list the killed member", &list))?;
        retry(self, || etcd_call(other, "cluster/member/remove", json!({ "ID": member["ID"] }))).await?;
        retry(self, || etcd_call(other, "cluster/member/add", json!({ "peerURLs": member["peerURLs"] }))).await?;
        Ok(&["--initial-cluster-state", "existing"])
    }

    /// A member serves reads only from its own replica.
    async fn has_replica(&self, _at: usize) -> Result<bool, Failure> {
        Ok(true)
    }
}
