//! Bootstraps a new cluster from surviving data or a backup. Its nodes start on surviving and new machines, crash, and
//! admit a new node.

use super::super::compacted::TOPIC;
use super::super::machine::{client_address, peer_address, DATA_DIR};
use super::super::stage::now_us;
use super::archive::{draw_sizes, Archive, FOLDER};
use super::bank::{self, Survivor};
use super::compacted::Reported;
use super::outcome::{self, Named, Promise};
use super::restored::trimmed;
use super::scene::{said, Scene};
use super::Judged;
use crate::rule;
use balsa::backup::recovery::{found, NewNode, SurvivingData, Survivors};
use balsa::backup::{remnant_of, Choice};
use balsa::client::NodeState;
use balsa::common::telemetry::chain;
use balsa::ids::{GroupId, NodeId, TimestampMs};
use balsa::node::config::NodeAddresses;
use balsa::node::log_copy::{Copier, RecoveryError};
use balsa::state::loss::Ending;
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::disk::{Disk, Lane, OpenMode};
use rand::Rng;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The catalog's majority is lost under load. The cluster is founded anew from the directories that are left.
pub async fn recover(scene: &mut Scene) -> Judged {
    let (given, log) = (outcome::give_out(scene).await?, scene.any_log());
    let leader = scene.until("a partition is described", async || scene.describe(log).await).await?.leader;
    let leader = leader.map(|leader| leader.node.0).filter(|_| scene.chance(0.5));
    let mut survivors = scene.shuffled(scene.nodes.keys().copied());
    survivors.sort_by_key(|node| Some(*node) != leader);
    let dead = survivors.split_off(((scene.voters.len() - 1) / 2).max(1));
    let teller = Survivor::ready(scene).await;
    scene.busy().await?;
    if let Some(leader) = leader.filter(|_| survivors.len() > 1) {
        scene.depose(log, leader).await?;
    }
    scene.go_on_with(survivors.iter().map(|node| (*node, *node)).collect());
    scene.pause(scene.draw(1..300)).await?;
    scene.end();
    let mut promise = Promise::of_survivors(scene, &survivors, now_us()).await;

    let (disk, mut dirs) = (SimDisk::new(), Vec::new());
    for node in &survivors {
        let dir = PathBuf::from(format!("/old/{node}"));
        carry((&scene.machine(*node).disk(), Path::new(DATA_DIR)), (&disk, &dir)).await;
        dirs.push(dir);
    }
    let plan = Survivors::read(&disk, &dirs).await.map_err(refused)?;
    scene.shared.stage.event(0, "plan", &[], || format!("{} {:?}", plan.surviving_data.head, plan.endings));
    promise.named = named(scene, &plan.endings);
    promise.compacted = Some(reported(&plan.endings));
    promise.are_keys_recovered = true;
    start(scene, &disk, &plan.surviving_data, survivors).await?;
    scene.shared.stage.hit("disaster.cluster-recovered");
    scene.raise(&dead).await?;
    take_newcomer(scene).await?;
    bank::judge(scene, teller, None).await?;
    outcome::judge(scene, &given, &promise).await
}

/// All nodes are lost. The cluster is founded anew from the backups, the last of which was taken under load.
pub async fn restore(scene: &mut Scene, mut archive: Archive) -> Judged {
    let given = outcome::give_out(scene).await?;
    let mut teller = Survivor::open(scene).await;
    let (taken, busy) = futures::join!(bank::during(scene, archive.take(scene.servers(), false)), scene.busy());
    taken.and(busy)?;
    if let Some(teller) = &mut teller {
        teller.advance().await;
    }
    scene.busy().await?;
    let machines = scene.shuffled(scene.loaded.iter().copied());
    scene.end();
    let at = archive.draw_time();
    let Some(owed) = archive.owed(at) else { return Ok(()) };
    let mut promise = Promise::of_nothing(scene).await;
    for (log, left) in scene.shared.logs.iter().zip(&mut promise.left) {
        let group = GroupId(log.group);
        *left = owed.tail(group, promise.ledger.of(group), trimmed(&scene.shared, group));
    }
    let (copier, choice) = (archive.copier(&archive.disk), Choice { at, ..Choice::default() });
    let surviving_data = match remnant_of(&copier, Path::new(FOLDER), &choice).await {
        Err(error) if owed.excuses(&error) => return Ok(()),
        found => found.map_err(refused)?,
    };
    let endings = start(scene, &archive.disk, &surviving_data, machines[..1].to_vec()).await?;
    scene.shared.stage.hit("disaster.cluster-restored");
    promise.named = named(scene, &endings);
    // A backup is complete, whatever the report says.
    promise.compacted = Some(Reported { lacking: 0..0, ..reported(&endings) });
    promise.are_keys_recovered = true;
    promise.expires = scene.shared.options.retention_ms.is_some();
    take_newcomer(scene).await?;
    bank::judge(scene, teller, Some(owed.last.before.at_us)).await?;
    outcome::judge(scene, &given, &promise).await
}

pub fn refused(error: RecoveryError) -> (rule::Rule, String) {
    (rule::REFUSED_UNHARMED, format!("no cluster is founded of what is left: {}", chain(&error)))
}

fn named(scene: &Scene, endings: &[Ending]) -> Vec<Option<Named>> {
    let named = |ending: &Ending| Named { agreed: ending.agreed.0, tail: ending.tail.0 };
    let of = |topic: &str, number| endings.iter().find(|it| &*it.topic == topic && it.partition == number);
    scene.shared.logs.iter().map(|log| Some(of(&log.topic, log.partition).map(named).unwrap_or_default())).collect()
}

fn reported(endings: &[Ending]) -> Reported {
    let ending = endings.iter().find(|it| &*it.topic == TOPIC);
    ending.map(|it| Reported { tail: it.tail.0, lacking: it.lacking.start.0..it.lacking.end.0 }).unwrap_or_default()
}

/// Founds the cluster on these machines and some new ones, and waits until it serves. The power fails right behind the
/// founding.
pub async fn start(
    scene: &mut Scene,
    disk: &SimDisk,
    surviving_data: &SurvivingData,
    mut machines: Vec<u32>,
) -> Judged<Vec<Ending>> {
    while machines.len() < 3 && scene.chance(0.85) {
        machines.push(scene.buy_machine());
    }
    let node = |(id, machine): (u32, &u32)| NewNode {
        id: NodeId(id),
        dir: format!("/new/{id}").into(),
        client_address: client_address(*machine).to_string(),
        peer_address: peer_address(*machine).to_string(),
        is_tls_only: scene.shared.options.rights,
    };
    let nodes: Vec<NewNode> = (surviving_data.catalog.first_successor().0..).zip(&machines).map(node).collect();
    let copier = Copier::new(Arc::new(disk.clone()), draw_sizes(&scene.shared, scene.rng.get_mut()));
    let (now, seed) = (TimestampMs(scene.shared.stage.true_ms()), scene.rng.get_mut().gen());
    let founded = found(&copier, surviving_data, &nodes, (now, seed)).await.map_err(refused)?;
    let disk = disk.crash(scene.draw(0..u64::MAX));
    let addresses = |node: &NewNode| NodeAddresses {
        id: node.id,
        client: node.client_address.clone(),
        peer: node.peer_address.clone(),
    };
    for (node, machine) in nodes.iter().zip(&machines) {
        let own = SimDisk::new();
        carry((&disk, &node.dir), (&own, Path::new(DATA_DIR))).await;
        scene.machine(*machine).becomes(node.id, nodes.iter().map(addresses).collect(), own);
        scene.start(*machine);
    }
    scene.go_on_with(nodes.iter().map(|node| node.id.0).zip(machines).collect());
    while scene.chance(0.4) {
        scene.crash(scene.any()).await?;
    }
    outcome::serves(scene).await?;
    Ok(founded.endings)
}

/// Another node joins, and gets a replica of a log that was taken over.
async fn take_newcomer(scene: &mut Scene) -> Judged {
    let machine = scene.buy_machine();
    scene.machine(machine).joins(NodeId::default(), scene.servers());
    scene.start(machine);
    let address = client_address(machine).to_string();
    let is_up = async || {
        let nodes = said(scene.client.layout().await)?.nodes;
        let it = nodes.iter().find(|node| node.address == address && node.state == NodeState::Up);
        it.map(|node| node.id).ok_or_else(|| "it is not up".to_owned())
    };
    let newcomer = scene.until("a newcomer has joined", is_up).await?;
    scene.go_on_with(scene.nodes.clone().into_iter().chain([(newcomer.0, machine)]).collect());
    let (scene, at) = (&*scene, scene.any_log());
    let log = &scene.shared.logs[at];
    let spread = async || said(scene.client.set_replication(&log.topic, scene.nodes.len() as u32, false).await);
    scene.until("a topic is to lie on all nodes", spread).await?;
    if scene.shared.compacted.is_some() {
        let spread = async || said(scene.client.set_replication(TOPIC, scene.nodes.len() as u32, false).await);
        scene.until("the compacted topic is to lie on all nodes", spread).await?;
    }
    let arrived = async || {
        let (replicas, moves) = (scene.describe(at).await?.replicas, said(scene.client.layout().await)?.moves);
        match replicas.contains(&newcomer) && moves.is_empty() {
            true => Ok(()),
            false => Err(format!("{} lies on {replicas:?}; {moves:?}", log.key)),
        }
    };
    scene.until("the newcomer has its replicas", arrived).await
}

/// Copies a directory to another disk, and syncs it there.
pub async fn carry((from, dir): (&SimDisk, &Path), (to, target): (&SimDisk, &Path)) {
    let copied = async {
        let mut dirs = BTreeSet::new();
        for file in from.files() {
            let Ok(path) = file.strip_prefix(dir).map(|within| target.join(within)) else { continue };
            to.create_dir_all(path.parent().unwrap_or(target)).await?;
            let copy = to.open(&path, OpenMode::CreateNew, Lane::Bulk).await?;
            copy.write_and_sync(0, from.content(&file).into_iter().collect()).await?;
            dirs.extend(path.ancestors().skip(1).map(Path::to_owned));
        }
        for dir in dirs {
            to.sync_dir(&dir).await?;
        }
        io::Result::Ok(())
    };
    copied.await.expect("a simulated disk without faults takes everything");
}
