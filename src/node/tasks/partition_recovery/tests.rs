//! What the group begins with that takes the place of a lost one, and what has to be done before it serves.

use super::*;
use crate::stub::served::until;
use crate::stub::stored::{copier, Log, Logs, CONSUMERS, KEYS, ORDERS};
use balsa_common::ids::{Incarnation, LogIndex, Offset, ProducerId, Term, TopicId};
use balsa_common::level::Level;
use balsa_group::driver::stub::CopyRequest;
use balsa_group::driver::DriverRequest;
use balsa_group::rebuild::LogEnd;
use balsa_server::stub::{registration, replica, StubNode, ME};
use balsa_state::catalog::{CatalogCommand, NodeRegistration, RecoveryCommand};
use balsa_state::consumers::{Holder, Phase};
use balsa_state::MachineView;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};

const SUCCESSOR: GroupId = GroupId(5);

struct Story {
    node: StubNode,
    founder: PartitionRecoverer,
    disk: SimDisk,
}

impl Story {
    /// The first node of the cluster of [`Logs`], which leads the committed offsets.
    async fn new(logs: &Logs) -> Story {
        let (node, disk) = (StubNode::unfounded().await, SimDisk::new());
        for entry in logs.catalog.entries(2, logs.catalog.last()) {
            node.agree(GroupId::CATALOG, &balsa_group::entry::decode(&entry.data).unwrap().commands[0].bytes);
        }
        node.driver().host(CONSUMERS, replica(1, 1), &logs.consumers.base(logs.consumers.last()).state);
        let (router, log, segments) = (node.router.clone(), node.log.clone(), SegmentsOptions::of(GroupId::CATALOG));
        let (copier, groups_dir, turns) = (copier(&disk), "/groups".into(), PartitionRecoverer::turns());
        Story { founder: PartitionRecoverer { router, copier, groups_dir, segments, log, turns }, node, disk }
    }

    /// A group is lost. This node may have a replica, which has applied all of these entries but the last.
    fn lose(&self, group: GroupId, left: Option<&Log>) {
        let (source, given_up, account) = (left.map(|_| group), Vec::new(), "".into());
        let replace = RecoveryCommand::Replace { group, source, node: ME, term: Term(7), given_up, account };
        self.node.agree(GroupId::CATALOG, &replace.encode());
        let Some(log) = left.cloned() else { return };
        let applied = log.last() - 1;
        if group != CONSUMERS {
            self.node.driver().host(group, replica(1, 1), &log.base(applied).state);
        }
        self.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Copy { wanted, .. } = request else { return Some(request) };
            let end = || LogEnd { replica: replica(1, 1), agreed: Offset::ZERO, base: log.base(log.last()).clone() };
            match wanted {
                CopyRequest::Oldest(reply) => drop(reply.send(Ok(log.base(2).clone()))),
                CopyRequest::Frames { from, reply, .. } => drop(reply.send(Ok(Frames::Stored(log.frame(from.0))))),
                CopyRequest::Rest(reply) => {
                    drop(reply.send((LogIndex(applied), log.entries(applied, log.last()).to_vec())))
                }
                CopyRequest::End(reply) => drop(reply.send(Ok(end()))),
                _ => {}
            }
            None
        }));
    }

    /// The state with which the new group is hosted.
    async fn found(&self) -> MachineView {
        let catalog = self.node.catalog();
        self.founder
            .found(catalog.partition(SUCCESSOR).unwrap(), catalog.succession(SUCCESSOR).unwrap())
            .await
            .unwrap();
        assert_eq!(self.node.orders().await, ["host 5 as 1.2"]);
        self.node.driver().group(SUCCESSOR).agreed()
    }

    fn committed(&self, topic: TopicId, partition: u32) -> u64 {
        let consumers = self.node.driver().group(CONSUMERS).agreed();
        consumers.consumers().unwrap().group("billing").unwrap().committed_offset(topic, partition).unwrap().offset.0
    }
}

#[tokio::test]
async fn a_partition_goes_on_with_all_entries_of_its_replica_once_committed_offsets_are_set_back() {
    let story = Story::new(&Logs::default()).await;
    story.lose(GroupId(1), Some(&Log::of_records(GroupId(1), 3)));
    let attempt = (Layout::Replicas, "/groups/5.2".into());
    Log::of_records(SUCCESSOR, 6).write(&story.disk, attempt, (6, 8)).await;
    let partition = story.found().await.partition().unwrap();
    assert_eq!(
        (partition.start.0, partition.tail.0, partition.timestamp.0),
        (0, 3, 30_000),
        "not by this node's clock"
    );
    assert_eq!([0, 1].map(|partition| story.committed(ORDERS, partition)), [3, 1]);
    assert_eq!(story.disk.bytes_used() / 10_000, 3, "its records, and nothing of an earlier attempt");
}

#[tokio::test]
async fn a_partition_is_not_hosted_while_committed_offsets_can_not_be_set_back() {
    for without_majority in [CONSUMERS, GroupId::CATALOG] {
        let story = Story::new(&Logs::default()).await;
        story.lose(GroupId(2), None);
        story.node.set_majority(without_majority, false);
        let waits = async {
            while story.node.logged("is waiting until committed offsets can be rewound").is_empty() {
                assert_eq!(story.node.orders().await, [""; 0]);
            }
            story.node.set_majority(without_majority, true);
        };
        let (partition, ()) = futures::join!(story.found(), waits);
        assert_eq!(partition.partition().unwrap().tail.0, 0);
        assert_eq!([0, 1].map(|partition| story.committed(ORDERS, partition)), [5, 0]);
    }
}

#[tokio::test]
async fn keys_go_on_far_above_their_last_revision_whether_something_is_left_of_them_or_not() {
    let logs = Logs::default();
    for (left, leaps) in [(Some(&logs.keys), 1), (None, 2)] {
        let story = Story::new(&logs).await;
        story.lose(KEYS, left);
        let (keys, revision) = (story.found().await.keys().unwrap().clone(), 1 + (leaps << 44));
        assert_eq!((keys.revision(), keys.compacted(), keys.lease(7).is_some()), (revision, revision, left.is_some()));
    }
}

#[tokio::test]
async fn consumer_groups_keep_their_offsets_and_begin_a_new_generation() {
    let logs = Logs::default();
    let story = Story::new(&logs).await;
    story.lose(CONSUMERS, Some(&logs.consumers));
    let billing = story.found().await.consumers().unwrap().group("billing").unwrap().clone();
    assert_eq!((billing.generation.number, billing.offsets().count()), (1_003, 2));
}

#[tokio::test]
async fn a_founding_begins_once_at_its_founder_and_ends_when_the_catalog_no_longer_has_it() {
    let story = Story::new(&Logs::default()).await;
    let _all_turns = story.founder.turns.acquire_many(RECOVERED_AT_ONCE as u32).await.unwrap();
    story.lose(GroupId(1), None);
    let (given_up, account) = (Vec::new(), "".into());
    let elsewhere =
        RecoveryCommand::Replace { group: GroupId(2), source: None, node: NodeId(2), term: Term(7), given_up, account };
    story.node.agree(GroupId::CATALOG, &elsewhere.encode());
    let begun = |successions: &mut PartitionRecoveries| {
        let mut begun = Vec::new();
        successions.follow(&story.node.catalog(), |group| begun.push(group));
        begun
    };
    let new = || PartitionRecoveries::new(story.founder.clone());
    let mut successions = new();
    assert_eq!((begun(&mut successions), begun(&mut successions)), (vec![SUCCESSOR], vec![]));

    story.node.host(SUCCESSOR, TopicKind::Records);
    assert_eq!(begun(&mut new()), [], "it was founded before this start");
    story.node.driver().drop_replica(SUCCESSOR);
    story.node.change(CatalogCommand::GiveUpNode { node: ME, incarnation: Incarnation([1; 16]), forced: true });
    let node = NodeRegistration { incarnation: Incarnation([9; 16]), ..registration(1, Level::NEWEST) };
    story.node.change(CatalogCommand::Join { node, former: Incarnation::default() });
    assert_eq!(begun(&mut new()), [], "its founder was the directory before this one");

    story.node.change(CatalogCommand::DeleteTopic { name: "orders".into() });
    assert!(begun(&mut successions).is_empty() && successions.under_way.is_empty());
}

#[tokio::test]
async fn a_founding_that_fails_is_tried_again_and_begins_in_the_catalogs_term_with_its_founder_alone() {
    let story = Story::new(&Logs::default()).await;
    story.lose(GroupId(2), None);
    let (hosted, bases) = std::sync::mpsc::channel();
    story.node.driver().script = Some(Box::new(move |request| {
        if let DriverRequest::Host { base, segments, .. } = &request {
            hosted.send((base.term, base.conf_state.voters.clone(), segments.is_some())).unwrap();
        }
        Some(request)
    }));
    let effect = FaultEffect::Fail(std::io::ErrorKind::StorageFull);
    let fault = Fault { kind: OperationKind::Write, path_contains: "/groups/5.2".into(), skip: 0, effect };
    [fault.clone(), fault].into_iter().for_each(|fault| story.disk.inject(fault));
    let (catalog, began) = (story.node.catalog(), tokio::time::Instant::now());
    let succession = catalog.succession(SUCCESSOR).unwrap();
    story.founder.run(catalog.partition(SUCCESSOR).unwrap(), succession).await;
    assert_eq!(until(|| bases.try_recv().ok()).await, (succession.term, vec![replica(1, 2).0], true));
    assert!(began.elapsed().as_millis() >= 200 + 400, "a pause follows each failure");
    let logged = story.node.logged("partition=orders/1");
    assert!(
        logged.len() == 2 && logged[0].starts_with("cannot complete the unsafe recovery of a partition yet"),
        "{logged:?}"
    );
}

#[tokio::test]
async fn offsets_that_were_not_set_back_are_asked_for_again_after_a_pause_and_warned_of_once() {
    let (story, began) = (Story::new(&Logs::default()).await, tokio::time::Instant::now());
    story.lose(GroupId(2), None);
    // A partition rejects the commands of consumer groups.
    story.node.host(CONSUMERS, TopicKind::Records);
    tokio::select! {
        biased;
        _ = story.found() => panic!("it is not hosted"),
        () = until(|| (story.node.driver().group(CONSUMERS).proposed.len() >= 2).then_some(())) => {}
    }
    balsa_server::stub::settle().await;
    assert!(began.elapsed().as_millis() >= 50);
    assert_eq!(story.node.logged("is waiting until committed offsets can be rewound").len(), 1);
}

#[tokio::test]
async fn a_recovered_coordinator_aborts_its_open_transactions() {
    let (mut logs, producer) = (Logs::default(), ProducerId(1));
    let init = CoordinatorCommand::Init { id: "shop".into(), timeout_ms: 1, current: None, unused: producer };
    let holder = Holder { id: "shop".into(), producer, epoch: 0, seen: None };
    let add = CoordinatorCommand::Add { holder, partitions: vec![(ORDERS, 0)], group: None };
    logs.consumers.add_all(4, &[init.encode(), add.encode()]);
    let story = Story::new(&logs).await;
    story.lose(CONSUMERS, Some(&logs.consumers));
    let shop = story.found().await.consumers().unwrap().transactions.get("shop").unwrap().clone();
    assert_eq!((shop.phase, shop.epoch), (Phase::Ending { commit: None }, i16::MAX as u16));
}
