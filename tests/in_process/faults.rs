//! Nodes inside the test's process, for what can't be done from outside: several loops on several threads, as where
//! there are cores for them, and a disk that fails or is slow at a given moment. Nodes that move are here too, because
//! they start sooner.

use crate::support::{free_address, http, wait_until, Scratch, ELECTION_TICKS};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, Client, ClientOptions, NewTopic, NodeState, Subscription, SubscriptionOptions};
use balsa::common::clock::Clock;
use balsa::common::level::Level;
use balsa::common::telemetry::silent_logger;
use balsa::common::wire::{self, log_client::LogClient};
use balsa::group::driver::DriverError;
use balsa::group::host::HostError;
use balsa::ids::NodeId;
use balsa::node::config::{ConfigFile, ListenSection, NodeConfig, NodeSection};
use balsa::node::{self, NodeError, Sizes, World};
use balsa::storage::disk::real::RealDisk;
use balsa::storage::disk::sim::{Fault, FaultEffect, Operation, OperationKind, SimDisk};
use balsa::storage::disk::Disk;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub const TOPIC: &str = "spread";
const PARTITIONS: u32 = 7;
const RECORDS_EACH: u64 = 200;
const LARGE_BYTES: usize = 100_000;
/// Large records of which a group flushes all that it has, and more.
const FLUSHED_AT: usize = 45;
const PRODUCERS: usize = 32;

/// A node inside this process.
pub struct Running {
    stop: oneshot::Sender<()>,
    ended: JoinHandle<Result<(), NodeError>>,
}

impl Running {
    pub async fn stop(self) {
        drop(self.stop);
        self.ended.await.expect("it does not panic").expect("it stops cleanly");
    }
}

fn sections() -> Vec<NodeSection> {
    let address = || free_address().to_string();
    (1..=3).map(|id| NodeSection { id, client: address(), peer: address() }).collect()
}

fn start(disk: Arc<dyn Disk>, dir: &Path, node: &NodeSection, nodes: &[NodeSection], loops: usize) -> Running {
    let file = ConfigFile {
        node_id: Some(node.id),
        data_dir: dir.join(node.id.to_string()).display().to_string(),
        listen: ListenSection { client: node.client.clone(), peer: node.peer.clone() },
        nodes: nodes.to_vec(),
        ..ConfigFile::default()
    };
    let text = file.to_toml().expect("plain data");
    let config = NodeConfig::from_toml(&text, &dir.join("balsa.toml")).expect("a sound configuration");
    // One alone has nobody to wait for.
    let tick_ms = if nodes.len() == 1 { 5 } else { config.tick_ms };
    let election_ticks = (u64::from(ELECTION_TICKS) * config.tick_ms / tick_ms) as usize;
    let config = NodeConfig { tick_ms, election_ticks, ..config };
    let (seed, sizes) = ([node.id as u8; 32], Sizes::default());
    let world = World {
        disk,
        stores: None,
        clock: Clock::default(),
        seed,
        observer: None,
        sizes,
        level: Level::NEWEST,
        loops,
        manual: None,
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async move { drop(stopped.await) };
    Running { stop, ended: tokio::spawn(node::run(config, world, silent_logger(), shutdown)) }
}

/// Starts all nodes on the real disk, each with so many loops.
fn start_all(dir: &Path, sections: &[NodeSection], loops: [usize; 3]) -> Vec<Running> {
    let disk = || Arc::new(RealDisk::new().expect("threads"));
    sections.iter().zip(loops).map(|(node, loops)| start(disk(), dir, node, sections, loops)).collect()
}

/// Starts a cluster of one on a simulated disk.
fn start_alone(disk: &Arc<dyn Disk>, node: &NodeSection) -> Running {
    start(disk.clone(), Path::new("/"), node, std::slice::from_ref(node), 1)
}

/// A cluster of one on a disk of its own, once it serves.
pub async fn serving_alone() -> (Running, Client) {
    let node = sections().remove(0);
    let running = start_alone(&(Arc::new(SimDisk::new()) as Arc<dyn Disk>), &node);
    let client = client_of(&[node]);
    make_topic(&client, 1).await;
    (running, client)
}

fn client_of(nodes: &[NodeSection]) -> Client {
    let servers = nodes.iter().map(|node| node.client.clone()).collect();
    // On a busy machine all nodes may take longer to start than a client waits for them by default.
    let options = ClientOptions { unreachable_timeout: Duration::from_secs(30), ..ClientOptions::default() };
    Client::connect(servers, options).expect("addresses")
}

async fn make_topic(client: &Client, partitions: u32) {
    let topic = NewTopic { partitions: Some(partitions), ..NewTopic::default() };
    wait_until("the topic", || async { client.create_topic(TOPIC, &topic).await.ok() }).await;
}

/// Appends so many large records, and notes the highest offset.
pub async fn append_large(client: Client, count: usize, highest: Arc<AtomicU64>) {
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { value: Some(&[7; LARGE_BYTES]), ..RecordRef::default() }).expect("it fits");
    let batch = builder.build();
    for _ in 0..count {
        let receipt = client.append(TOPIC, 0, batch.clone(), &AppendConditions::default()).await;
        highest.fetch_max(receipt.expect("all is well").offset.0, Ordering::Relaxed);
    }
}

fn value(partition: u32, number: u64) -> String {
    format!("{partition}/{number}")
}

/// Appends to one partition, one record after the other, and returns the offset of each.
async fn append(client: Client, partition: u32) -> Vec<u64> {
    let mut offsets = Vec::new();
    for number in 0..RECORDS_EACH {
        let value = value(partition, number);
        let mut builder = BatchBuilder::new();
        builder.push(RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() }).expect("it fits");
        let receipt = client.append(TOPIC, partition, builder.build(), &AppendConditions::default()).await;
        offsets.push(receipt.expect("all is well").offset.0);
    }
    offsets
}

/// Partition and offset of each record that is there, and its value as text.
async fn read_all(client: &Client) -> BTreeMap<(u32, u64), String> {
    let mut records = BTreeMap::new();
    let mut subscription =
        Subscription::open(client, TOPIC, SubscriptionOptions::default()).await.expect("the topic is there");
    while let Some(chunk) = subscription.next().await {
        let chunk = chunk.expect("all is well");
        for record in chunk.records() {
            let value = String::from_utf8(record.value.expect("a value").to_vec()).expect("text");
            records.insert((chunk.partition, record.offset.0), value);
        }
    }
    records
}

async fn read_offsets(client: &Client) -> Vec<(u32, u64)> {
    read_all(client).await.into_keys().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn groups_spread_over_loops_keep_every_record_in_its_order_and_move_between_loops_at_a_restart() {
    let dir = Scratch::new("loops");
    let sections = sections();
    let client = client_of(&sections);
    let nodes = start_all(&dir.0, &sections, [3, 2, 4]);
    make_topic(&client, PARTITIONS).await;
    let appending: Vec<_> = (0..PARTITIONS).map(|partition| tokio::spawn(append(client.clone(), partition))).collect();
    for appended in appending {
        let offsets = appended.await.expect("no panic");
        assert_eq!(offsets, (0..RECORDS_EACH).collect::<Vec<_>>());
    }
    for node in nodes {
        node.stop().await;
    }
    // Other counts: a group may be another loop's now.
    let nodes = start_all(&dir.0, &sections, [1, 3, 2]);
    let records = wait_until("all records", || async {
        let up = client.tail(TOPIC, PARTITIONS - 1, false).await.is_ok();
        if up {
            Some(read_all(&client).await)
        } else {
            None
        }
    })
    .await;
    let expected = (0..PARTITIONS)
        .flat_map(|partition| (0..RECORDS_EACH).map(move |number| ((partition, number), value(partition, number))));
    assert_eq!(records, expected.collect());
    for node in nodes {
        node.stop().await;
    }
}

/// Each node of `sections`, asked for itself, sees so many records, and all nodes where they are now.
async fn all_agree(sections: &[NodeSection], records: u64) {
    let addresses: Vec<&String> = sections.iter().map(|node| &node.client).collect();
    for node in sections {
        wait_until("a node to find the others", || async {
            let client = client_of(std::slice::from_ref(node));
            // Linearizable: the node hears from the leader, and the leader from the node.
            let tail = client.tail(TOPIC, 0, false).await.ok()?.tail.0;
            let nodes = client_of(std::slice::from_ref(node)).nodes().await.ok()?;
            let up = nodes.iter().all(|node| node.state == NodeState::Up);
            (tail == records && up && nodes.iter().map(|node| &node.address).eq(addresses.clone())).then_some(())
        })
        .await;
    }
}

fn start_real(dir: &Scratch, id: usize, sections: &[NodeSection]) -> Running {
    start(Arc::new(RealDisk::new().expect("threads")), &dir.0, &sections[id - 1], sections, 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_moved_is_found_by_nodes_that_were_told_of_its_old_address() {
    let dir = Scratch::new("moved");
    let old = sections();
    let mut nodes = start_all(&dir.0, &old, [1; 3]);
    make_topic(&client_of(&old), 1).await;
    append_large(client_of(&old), 1, Arc::default()).await;
    all_agree(&old, 1).await;

    let mut moved = old.clone();
    moved[0] = sections().remove(0);
    nodes.remove(0).stop().await;
    nodes.insert(0, start_real(&dir, 1, &moved));
    all_agree(&moved, 1).await;

    // Later lives have it from the catalog, whatever their configuration says: nobody who knows better calls them.
    for node in nodes {
        node.stop().await;
    }
    let nodes = [start_real(&dir, 2, &old), start_real(&dir, 3, &old), start_real(&dir, 1, &moved)];
    append_large(client_of(&old), 1, Arc::default()).await;
    all_agree(&moved, 2).await;
    for node in nodes {
        node.stop().await;
    }
}

/// What each node's catalog says at first is the address of another node now.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_that_moved_into_each_others_places_find_together_in_any_order() {
    let dir = Scratch::new("all-moved");
    let mut places = sections();
    let mut nodes = start_all(&dir.0, &places, [1; 3]);
    make_topic(&client_of(&places), 1).await;
    append_large(client_of(&places), 1, Arc::default()).await;
    for (records, order) in [(2, [1, 2, 3]), (3, [2, 1, 3])] {
        for node in nodes {
            node.stop().await;
        }
        places.rotate_left(1);
        places.iter_mut().zip(1..).for_each(|(node, id)| node.id = id);
        nodes = Vec::new();
        for id in order {
            nodes.push(start_real(&dir, id, &places));
            // It has read its journal, and the old catalog with it, before the next one starts.
            let client = client_of(std::slice::from_ref(&places[id - 1]));
            wait_until("the node to answer", || async { client.nodes().await.ok() }).await;
        }
        append_large(client_of(&places), 1, Arc::default()).await;
        all_agree(&places, records).await;
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The node ends when a flush fails. What else it had under way must not tell the journal that the segments are
/// there.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_flush_that_fails_moves_no_base() {
    let (sim, node) = (SimDisk::new(), &sections()[0]);
    let client = client_of(std::slice::from_ref(node));
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let running = start_alone(&disk, node);
    make_topic(&client, 1).await;
    let (kind, effect) = (OperationKind::Write, FaultEffect::Fail(ErrorKind::Other));
    sim.inject(Fault { kind, path_contains: "/groups/".to_owned(), skip: 0, effect });
    let highest = Arc::new(AtomicU64::new(0));
    let append = || tokio::spawn(append_large(client.clone(), usize::MAX, highest.clone()));
    let appending: Vec<_> = std::iter::repeat_with(append).take(PRODUCERS).collect();
    let ended = running.ended.await.expect("it does not panic");
    appending.iter().for_each(JoinHandle::abort);
    assert!(matches!(ended, Err(NodeError::Driver(DriverError::Host(HostError::Segments { .. })))), "{ended:?}");
    // The journal's task may still have something to write, and a server closes behind its last connection.
    let is_free = |address: &String| TcpListener::bind(address).is_ok();
    let is_over = || Arc::strong_count(&disk) == 1 && [&node.client, &node.peer].into_iter().all(is_free);
    wait_until("the node's last task", || async { is_over().then_some(()) }).await;

    let disk: Arc<dyn Disk> = Arc::new(sim.restart());
    let mut running = start_alone(&disk, node);
    let tail = tokio::select! {
        biased;
        ended = &mut running.ended => panic!("the next life ends at once: {ended:?}"),
        tail = wait_until("the tail", || async { client.tail(TOPIC, 0, false).await.ok() }) => tail.tail.0,
    };
    assert!(highest.load(Ordering::Relaxed) < tail, "{highest:?} up to {tail}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_whose_disk_hangs_says_that_it_is_not_ready() {
    let (sim, node) = (SimDisk::new(), &sections()[0]);
    let (client, address) = (client_of(std::slice::from_ref(node)), node.client.parse().expect("an address"));
    let running = start_alone(&(Arc::new(sim.clone()) as Arc<dyn Disk>), node);
    make_topic(&client, 1).await;
    wait_until("the node to be ready", || async { (http::get(address, "/readyz").0 == 200).then_some(()) }).await;
    let (kind, effect) = (OperationKind::Sync, FaultEffect::Hang);
    sim.inject(Fault { kind, path_contains: "/journal/".to_owned(), skip: 0, effect });
    let appending = tokio::spawn(append_large(client, 1, Arc::default()));
    wait_until("the reason", || async {
        let (status, said) = http::get(address, "/readyz");
        (status == 503 && said.contains("a WAL sync is taking too long")).then_some(())
    })
    .await;
    assert_eq!(http::get(address, "/healthz").0, 200);
    appending.abort();
    running.ended.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_partition_is_moved_to_no_disk_that_is_too_small_for_it() {
    let (sections, disks) = (sections(), [(); 3].map(|()| SimDisk::new()));
    let client = client_of(&sections);
    let start = |(node, disk): (_, &SimDisk)| start(Arc::new(disk.clone()), Path::new("/"), node, &sections, 1);
    let nodes: Vec<Running> = sections.iter().zip(&disks).map(start).collect();
    let topic = NewTopic { partitions: Some(1), replication: Some(1), ..NewTopic::default() };
    wait_until("the topic", || async { client.create_topic(TOPIC, &topic).await.ok() }).await;
    append_large(client.clone(), 2 * FLUSHED_AT, Arc::default()).await;
    let status = client.status(false).await.expect("it answers");
    let to = NodeId(1 + status.partitions[0].replicas[0].0 % 3);
    let small = &disks[to.0 as usize - 1];
    small.set_capacity(Some(small.bytes_used() + NodeConfig::RESERVE_BYTES + (2 << 20)));
    let refused =
        wait_until("the others to know", || async { client.move_partition(TOPIC, 0, &[to], true).await.err() });
    let refused = refused.await.to_string();
    assert!(refused.contains("spread/0 takes 9") && refused.contains(&format!("node {to} has only")), "{refused}");
    small.set_capacity(None);
    wait_until("room", || async { client.move_partition(TOPIC, 0, &[to], false).await.ok() }).await;
    wait_until("the partition to have moved", || async {
        let status = client.status(false).await.ok()?;
        (status.partitions[0].replicas == [to]).then_some(())
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_is_given_partitions_to_lead_again() {
    let (sections, disks) = (sections(), [(); 3].map(|()| SimDisk::new()));
    let start = |(node, disk): (_, &SimDisk)| start(Arc::new(disk.clone()), Path::new("/"), node, &sections, 1);
    let mut nodes: Vec<Running> = sections.iter().zip(&disks).map(start).collect();
    let others = client_of(&sections[1..]);
    let leaders = || async {
        let partitions = others.status(false).await.ok()?.partitions;
        partitions.iter().map(|partition| Some(partition.leader.as_ref()?.node)).collect::<Option<Vec<_>>>()
    };
    make_topic(&others, 12).await;
    wait_until("leaders", || async { leaders().await.filter(|all| all.len() == 12) }).await;
    nodes.remove(0).stop().await;
    wait_until("the others to lead", || async { leaders().await.filter(|all| !all.contains(&NodeId(1))) }).await;
    nodes.push(start((&sections[0], &disks[0].restart())));
    wait_until("it to lead", || async { leaders().await.filter(|all| all.contains(&NodeId(1))) }).await;
    for node in nodes {
        node.stop().await;
    }
}

/// Only whole segments went, and of a partition that nobody appended to none.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_partition_that_is_trimmed_to_few_records_soon_takes_the_room_of_few() {
    let (sim, node) = (SimDisk::new(), &sections()[0]);
    let client = client_of(std::slice::from_ref(node));
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let running = start_alone(&disk, node);
    make_topic(&client, 1).await;
    append_large(client.clone(), 2 * FLUSHED_AT, Arc::default()).await;
    let taken = || {
        let files = sim.files().into_iter().filter(|file| file.to_string_lossy().contains("/groups/"));
        files.filter_map(|file| sim.content(&file)).map(|content| content.len()).sum::<usize>()
    };
    wait_until("a segment", || async { (taken() > FLUSHED_AT * LARGE_BYTES).then_some(()) }).await;

    let offset = 2 * FLUSHED_AT as u64 - 2;
    let mut log = LogClient::connect(format!("http://{}", node.client)).await.expect("the node is there");
    log.trim(wire::TrimRequest { topic: TOPIC.into(), offset, ..Default::default() }).await.expect("it is trimmed");
    wait_until("the room", || async { (taken() < 10 * LARGE_BYTES).then_some(()) }).await;
    let kept: Vec<(u32, u64)> = read_offsets(&client).await;
    assert_eq!(kept, [(0, offset), (0, offset + 1)]);
    running.stop().await;

    let disk: Arc<dyn Disk> = Arc::new(sim.restart());
    let mut running = start_alone(&disk, node);
    let kept = wait_until("the partition", || async {
        client.tail(TOPIC, 0, false).await.ok()?;
        Some(read_offsets(&client).await)
    });
    tokio::select! {
        kept = kept => assert_eq!(kept, [(0, offset), (0, offset + 1)]),
        ended = &mut running.ended => panic!("the node ended: {ended:?}"),
    }
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_group_that_is_removed_while_it_makes_its_directory_leaves_none() {
    let (sim, node) = (SimDisk::new(), &sections()[0]);
    let client = client_of(std::slice::from_ref(node));
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let running = start_alone(&disk, node);
    make_topic(&client, 1).await;
    let in_group = |operation: &Operation| {
        let path = operation.path.to_string_lossy();
        path.contains("/groups/") && !path.contains("/groups/0")
    };
    let happened = RefCell::new(Vec::new());
    let seen = |kind| {
        let mut happened = happened.borrow_mut();
        happened.extend(sim.take_log().iter().filter(|operation| in_group(operation)).map(|operation| operation.kind));
        happened.contains(&kind)
    };
    sim.record_log();
    sim.set_delay(OperationKind::Create, Duration::from_secs(1));
    append_large(client.clone(), FLUSHED_AT, Arc::default()).await;
    wait_until("the flush", || async { seen(OperationKind::Remove).then_some(()) }).await;
    happened.borrow_mut().clear();
    client.delete_topic(TOPIC).await.expect("it is there");
    wait_until("the removal", || async { seen(OperationKind::Remove).then_some(()) }).await;
    wait_until("the end of the flush", || async { seen(OperationKind::Sync).then_some(()) }).await;
    wait_until("no file", || async {
        sim.files().iter().all(|file| !file.to_string_lossy().contains("/groups/")).then_some(())
    })
    .await;
    running.stop().await;
}
