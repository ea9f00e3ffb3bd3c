//! Writes, sends and damages the snapshot files of the keys.
//!
//! First a follower writes snapshots and installs one. After each of its disk operations, the power fails on copies of the
//! disk, and each copy must still give the state of the whole log. Then every [`Incident`] occurs once.

use super::super::clients::patient;
use super::super::large_states;
use super::super::machine::client_address;
use super::super::network::{between, Network};
use super::super::stage::now_us;
use super::cluster::{said, Cluster, NODES};
use super::key_replicas::{KeyReplicas, Running};
use super::Judged;
use crate::rule;
use balsa::client::Client;
use balsa::common::level::Level;
use balsa::group::machine::StateMachine;
use balsa::storage::disk::sim::{OperationKind, SimDisk, Survival};
use balsa::storage::segments::{encode_snapshot, SegmentSource, SegmentsError, SnapshotReader, SnapshotWriter};
use madsim::time::sleep;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::Rng;
use std::path::PathBuf;
use std::time::Duration;

/// Values that never change. They fill half of the quota, so a snapshot has many ranges.
const CONSTANT: [u8; 500] = [b'c'; 500];
const CONSTANT_KEYS: u32 = 36;
/// The log between two snapshots has more of these values than it keeps for followers.
const SMALL_BYTES: usize = 10;
/// Some 25 of these make the next snapshot due.
const LARGE_BYTES: usize = 600;
const TRANSFER_BOUND_US: u64 = 40_000_000;
/// After this time, a sender no longer keeps files for a follower.
const FILES_RELEASED: Duration = Duration::from_secs(21);

#[derive(Clone, Copy, Debug)]
enum Incident {
    /// During a transfer, so that the next leader needs the follower for its majority.
    SenderCutOff,
    SenderCrashes,
    ReceiverCrashes,
    /// The leader writes several snapshots during one transfer.
    SlowReceiver,
    SentFileRots,
    RotWhileRunning,
    RotWhileDown,
    /// A value in the file changes, and all checksums match.
    Forgery,
}

struct Scene<'a> {
    cluster: &'a mut Cluster,
    follower: u32,
    /// Uses only the other nodes.
    client: Client,
}

pub async fn play(cluster: &mut Cluster) -> Judged {
    use Incident::*;
    cluster.onlooker.seen().keys = Some(KeyReplicas::default());
    cluster.found(Level::NEWEST).await?;
    let mut scene = Scene { client: cluster.client.clone(), follower: 0, cluster };
    for key in 0..CONSTANT_KEYS {
        scene.put(format!("constant/{key}"), &CONSTANT).await?;
    }
    scene.crash_at_each_write().await?;
    let mut incidents = [
        SenderCutOff,
        SenderCrashes,
        ReceiverCrashes,
        SlowReceiver,
        SentFileRots,
        RotWhileRunning,
        RotWhileDown,
        Forgery,
    ];
    incidents.shuffle(&mut scene.cluster.rng);
    for incident in incidents {
        sleep(FILES_RELEASED).await;
        scene.choose_follower();
        scene.cluster.stage.event(0, "maintenance", &[incident as u64], || format!("{incident:?}"));
        scene.undergo(incident).await.map_err(|(rule, what)| (rule, format!("{incident:?}: {what}")))?;
    }
    scene.cluster.stage.hit("maintenance.snapshots");
    Ok(())
}

impl Scene<'_> {
    async fn crash_at_each_write(&mut self) -> Judged {
        self.choose_follower();
        self.keys(|keys| keys.copied = Some(self.cluster.machine(self.follower).id));
        self.write(160, SMALL_BYTES).await?;
        self.fall_behind().await?;
        self.begin_transfer().await?;
        self.settle().await?;
        self.keys(|keys| keys.copied = None);
        self.check_copies().await
    }

    async fn undergo(&mut self, incident: Incident) -> Judged {
        let follower = self.follower;
        match incident {
            Incident::SenderCutOff => {
                self.fall_behind().await?;
                let (sender, mut network) = (self.begin_transfer().await?, Network::default());
                let all: Vec<_> = NODES.map(|node| self.cluster.machine(node).sim).collect();
                network.cut(&between(&[self.cluster.machine(sender).sim], &all));
                self.catches_up(follower).await?;
                network.mend_all();
            }
            Incident::SenderCrashes => {
                self.fall_behind().await?;
                let sender = self.begin_transfer().await?;
                self.crash(sender);
                self.cluster.pause(1..3_000).await;
            }
            Incident::ReceiverCrashes => {
                self.fall_behind().await?;
                self.begin_transfer().await?;
                self.crash(follower);
            }
            Incident::SlowReceiver => self.outrun_transfer().await?,
            Incident::SentFileRots => {
                self.fall_behind().await?;
                self.rot(self.keys(|keys| keys.leader))?;
            }
            Incident::RotWhileRunning => self.rot(follower)?,
            Incident::RotWhileDown => {
                self.cluster.crash(follower);
                self.rot(follower)?;
                self.crash(follower);
            }
            Incident::Forgery => self.forge().await?,
        }
        self.settle().await
    }

    /// Starts all nodes, and waits until each has the newest state, and could restart with it.
    async fn settle(&mut self) -> Judged {
        NODES.for_each(|node| self.cluster.start(node));
        self.write(2, SMALL_BYTES).await?;
        for node in NODES {
            self.catches_up(node).await?;
            let restarts = async || self.check(self.cluster.machine(node).disk().fork()).await;
            self.cluster.until(rule::SNAPSHOT_WHOLE, &format!("node {node} could restart"), restarts).await?;
        }
        Ok(())
    }

    async fn catches_up(&self, node: u32) -> Judged {
        let (machine, index) = (self.cluster.machine(node).id, self.keys(|keys| keys.committed()));
        let reaches = async || match self.keys(|keys| keys.has_reached(machine, index)) {
            true => Ok(()),
            false => Err(format!("it has no voter with entry {index}")),
        };
        self.cluster.until(rule::SNAPSHOT_ARRIVES, &format!("node {node} catches up"), reaches).await
    }

    /// Stops the follower until the others have trimmed the entries that it lacks.
    async fn fall_behind(&mut self) -> Judged {
        self.crash(self.follower);
        self.write(90, LARGE_BYTES).await?;
        sleep(FILES_RELEASED).await;
        Ok(())
    }

    /// Starts the follower, and returns the sender once a part of its file has arrived.
    async fn begin_transfer(&mut self) -> Judged<u32> {
        let writes = self.keys(|keys| keys.fetched_writes) + self.cluster.rng.gen_range(1..12u64);
        let deadline_us = now_us() + TRANSFER_BOUND_US;
        self.cluster.start(self.follower);
        while self.keys(|keys| keys.fetched_writes) < writes {
            if now_us() > deadline_us {
                return Err((rule::SNAPSHOT_ARRIVES, format!("node {} fetches no snapshot file", self.follower)));
            }
            sleep(Duration::from_millis(2)).await;
        }
        Ok(self.keys(|keys| keys.leader))
    }

    async fn outrun_transfer(&mut self) -> Judged {
        self.fall_behind().await?;
        self.begin_transfer().await?;
        let machine = self.cluster.machine(self.follower).clone();
        machine.disk().set_delay(OperationKind::Sync, Duration::from_millis(250));
        let (index, deadline_us) = (self.keys(|keys| keys.committed()) + 1, now_us() + TRANSFER_BOUND_US);
        while !self.keys(|keys| keys.has_reached(machine.id, index)) {
            if now_us() > deadline_us {
                return Err((rule::SNAPSHOT_ARRIVES, format!("node {} does not reach entry {index}", self.follower)));
            }
            self.write(2, LARGE_BYTES).await?;
            sleep(Duration::from_millis(60)).await;
        }
        machine.usual_delays(&machine.disk());
        Ok(())
    }

    /// Flips a bit of a node's newest snapshot file, or deletes the file.
    fn rot(&mut self, node: u32) -> Judged {
        let (machine, (_, path)) = (self.cluster.machine(node).clone(), self.newest_file(node)?);
        let (disk, rng) = (machine.disk(), &mut self.cluster.rng);
        let len = disk.content(&path).map_or(1, |content| content.len() as u64);
        match rng.gen_bool(0.8) {
            true => disk.flip(&path, rng.gen_range(0..len), 1 << rng.gen_range(0..8)),
            false => disk.lose_file(&path),
        };
        machine.rotted(&path);
        Ok(())
    }

    async fn forge(&mut self) -> Judged {
        let (replica, path) = self.newest_file(self.follower)?;
        self.crash(self.follower);
        let (machine, stage) = (self.cluster.machine(self.follower), &self.cluster.stage);
        stage.forges(replica.group, replica.id);
        self.keys(|keys| keys.forged = Some(replica.id));
        let forged = alter_constants(&machine.disk(), &replica, path).await;
        forged.map_err(|error| (rule::FORGED_MADE_ANEW, format!("no state can be forged: {error}")))?;
        self.cluster.start(self.follower);
        let is_replaced = async || {
            let is_new = self.keys(|keys| keys.running.get(&machine.id).is_some_and(|now| now.id != replica.id));
            (is_new && stage.is_forged_condemned()).then_some(()).ok_or_else(|| format!("it is {}", replica.id))
        };
        self.cluster.until(rule::FORGED_MADE_ANEW, "the forged replica is replaced", is_replaced).await
    }

    fn newest_file(&self, node: u32) -> Judged<(Running, PathBuf)> {
        let machine = self.cluster.machine(node);
        let replica = self.keys(|keys| keys.running[&machine.id].clone());
        let is_it = |path: &PathBuf| path.starts_with(&replica.dir) && path.extension().is_some_and(|it| it == "snap");
        let path = machine.disk().files().into_iter().filter(is_it).max();
        Ok((replica, path.ok_or((rule::SNAPSHOT_WHOLE, format!("node {node} has no snapshot file")))?))
    }

    async fn check_copies(&mut self) -> Judged {
        for (operation, disk) in self.keys(|keys| std::mem::take(&mut keys.copies)) {
            for left in [disk.fork().crash_with(&mut |_| Survival::Lost), disk.crash(self.cluster.rng.gen())] {
                let broken = |what| (rule::SNAPSHOT_WHOLE, format!("if the power fails after {operation:?}: {what}"));
                self.check(left).await.map_err(broken)?;
                self.cluster.stage.hit("maintenance.snapshot-crash");
            }
        }
        Ok(())
    }

    async fn check(&self, disk: SimDisk) -> Result<(), String> {
        for (index, state) in large_states::rebuild(disk).await? {
            self.keys(|keys| keys.agreed.as_ref().expect("the keys exist").past.check(index.0, state.digest()))?;
        }
        Ok(())
    }

    async fn write(&mut self, puts: u32, bytes: usize) -> Judged {
        let value = vec![b'v'; bytes];
        for _ in 0..puts / 2 {
            let (one, other) = futures::future::join(self.put("a".into(), &value), self.put("b".into(), &value)).await;
            one.and(other)?;
            self.check_copies().await?;
        }
        Ok(())
    }

    async fn put(&self, key: String, value: &[u8]) -> Judged {
        let put = async || said(self.client.keys().put(key.clone(), value.to_vec(), 0).await);
        self.cluster.until(rule::LIVENESS, "a key is put", put).await.map(drop)
    }

    fn choose_follower(&mut self) {
        let leader = self.keys(|keys| keys.leader);
        self.follower = NODES.filter(|node| *node != leader).choose(&mut self.cluster.rng).expect("there are two");
        let others = NODES.filter(|node| *node != self.follower);
        let servers = others.map(|node| client_address(self.cluster.machine(node).id).to_string()).collect();
        self.client = patient(servers, self.cluster.rng.gen());
    }

    /// Ends the node's process if it runs, and forgets its replica's progress.
    fn crash(&mut self, node: u32) {
        self.cluster.crash(node);
        self.keys(|keys| keys.running.remove(&self.cluster.machine(node).id));
    }

    fn keys<T>(&self, look: impl FnOnce(&mut KeyReplicas) -> T) -> T {
        look(self.cluster.onlooker.seen().keys.as_mut().expect("the keys are observed"))
    }
}

/// Rewrites a snapshot file with other constant values. No command's result depends on them.
async fn alter_constants(disk: &SimDisk, replica: &Running, path: PathBuf) -> Result<(), SegmentsError> {
    let base = SegmentSource::open(disk, &path.with_extension("seg"), replica.group).await?.base;
    let mut reader = SnapshotReader::new(disk, &path, &base);
    let mut altered = Vec::new();
    while let Some(chunks) = reader.next().await? {
        for mut chunk in chunks.into_iter().map(Vec::from) {
            if let Some(at) = chunk.windows(CONSTANT.len()).position(|bytes| bytes == CONSTANT) {
                chunk[at + CONSTANT.len() / 2] ^= 1;
            }
            altered.push(chunk.into());
        }
    }
    let mut writer = SnapshotWriter::create(disk, &path.with_extension("part")).await?;
    let parts = encode_snapshot(&base, altered.into_iter()).flatten().collect();
    writer.add(parts).await?;
    writer.finish_as(disk, &path).await.map(drop)
}
