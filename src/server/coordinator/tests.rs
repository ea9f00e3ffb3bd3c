//! A shard lives for one leadership, and begins with all that earlier leaders committed.

use super::*;
use crate::stub::callers::KEYS;
use crate::stub::serving::ServingNode;
use crate::stub::{at_once, replica, settle};
use balsa_state::keys::{Keys, KeysCommand};

/// The leases that there were when it was loaded.
struct Counted(usize);

impl Shard for Counted {
    const TOPIC: TopicKind = TopicKind::Keys;
    type State = Keys;

    fn state_in(machine: &MachineView) -> Option<&Arc<Keys>> {
        machine.keys()
    }

    fn loaded(_: Leadership, keys: &Keys) -> Counted {
        Counted(keys.leases().count())
    }
}

fn grant(id: i64) -> bytes::Bytes {
    KeysCommand::GrantLease { id, seconds: 60 }.encode()
}

#[tokio::test]
async fn a_shard_stays_for_its_term_and_goes_with_it() {
    let ServingNode { node, .. } = ServingNode::with_keys(3).await;
    let coordinator = Coordinator::<Counted>::new(node.router.clone());
    let counted = |leadership| coordinator.with(leadership, |shard| shard.0);
    let first = coordinator.load().await.unwrap().unwrap().leadership;
    node.agree(KEYS, &grant(1));
    node.set_majority(KEYS, false);
    let again = coordinator.load().await.expect("no majority is asked").unwrap();
    assert_eq!((again.leadership, again.state.leases().count(), counted(first)), (first, 1, Some(0)));

    node.driver().group(KEYS).elect(Some(replica(1, 1)));
    assert!(coordinator.load().await.is_err(), "a majority has to confirm a new term");
    node.set_majority(KEYS, true);
    let second = coordinator.load().await.unwrap().unwrap().leadership;
    assert_eq!((counted(first), counted(second)), (None, Some(1)));

    node.driver().group(KEYS).elect(Some(replica(2, 1)));
    assert!(coordinator.load().await.unwrap().is_none() && counted(second).is_none());
}

#[tokio::test]
async fn a_shard_is_loaded_once_the_replica_has_caught_up_unless_its_term_is_over_by_then() {
    for is_deposed in [false, true] {
        let ServingNode { node, .. } = ServingNode::with_keys(3).await;
        let coordinator = Coordinator::<Counted>::new(node.router.clone());
        node.driver().group(KEYS).lags = true;
        node.agree_elsewhere(KEYS, &grant(1));
        let mut loading = Box::pin(coordinator.load());
        tokio::select! {
            biased;
            _ = &mut loading => panic!("it is loaded without the last entry"),
            () = settle() => {}
        }
        if is_deposed {
            node.driver().group(KEYS).elect(Some(replica(2, 1)));
        }
        node.driver().group(KEYS).catch_up();
        let loaded = at_once(loading).await.unwrap();
        let counted = loaded.map(|loaded| coordinator.with(loaded.leadership, |shard| shard.0));
        assert_eq!(counted, (!is_deposed).then_some(Some(1)));
    }
}

#[tokio::test]
async fn a_request_that_loads_late_does_not_replace_the_shard() {
    let ServingNode { node, .. } = ServingNode::with_keys(1).await;
    let coordinator = Coordinator::<Counted>::new(node.router.clone());
    let mut late = Box::pin(coordinator.load());
    assert!(futures::poll!(&mut late).is_pending());
    let leadership = coordinator.load().await.unwrap().unwrap().leadership;
    coordinator.with(leadership, |shard| shard.0 = 7);
    assert!(late.await.unwrap().is_some());
    assert_eq!(coordinator.with(leadership, |shard| shard.0), Some(7));
}

/// Tells of each tick with the catalog's revision, and wants the next one as it is told.
struct Told(tokio::sync::mpsc::UnboundedSender<u64>, fn() -> Next);

impl LeaderTask for Told {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        let _ = self.0.send(tick.catalog.revision().0);
        self.1()
    }
}

#[tokio::test]
async fn a_duty_ticks_when_the_catalog_changes_but_not_before_its_earliest_time_nor_after_its_latest() {
    const HOUR: Duration = Duration::from_secs(3_600);
    const MOMENT: Duration = Duration::from_millis(1);
    let node = ServingNode::among(1).await;
    let start = |next| {
        let (tell, ticks) = tokio::sync::mpsc::unbounded_channel();
        (tokio::spawn(leader_task::run(node.router.clone(), Told(tell, next))), ticks)
    };
    let (on_change, mut changes) = start(|| Next::OnChange { earliest: Duration::ZERO, latest: HOUR });
    let (_, mut patient) = start(|| Next::OnChange { earliest: HOUR, latest: HOUR });
    let (_, mut later) = start(|| Next::After(HOUR));
    let (_, mut timely) = start(|| Next::OnChange { earliest: MOMENT, latest: 2 * MOMENT });
    let first = node.catalog().revision().0;
    let soon = async |ticks: &mut tokio::sync::mpsc::UnboundedReceiver<u64>| {
        tokio::time::timeout(Duration::from_secs(60), ticks.recv()).await.expect("a tick comes")
    };
    for _ in 0..3 {
        assert_eq!(soon(&mut timely).await, Some(first));
    }
    node.create_topic("t", 1);
    while soon(&mut changes).await != Some(first + 1) {}
    while soon(&mut timely).await != Some(first + 1) {}
    settle().await;
    assert_eq!([changes.len(), patient.len(), later.len()], [0, 1, 1]);
    assert_eq!([patient.recv().await, later.recv().await], [Some(first); 2]);

    node.driver().drop_replica(balsa_common::ids::GroupId::CATALOG);
    assert_eq!(soon(&mut changes).await, None, "it ends with the node");
    on_change.await.unwrap();
}

#[tokio::test]
async fn a_lease_ends_at_the_leader_of_the_keys_though_its_first_commands_are_refused() {
    let node = ServingNode::with_keys(1).await;
    node.agree(KEYS, &KeysCommand::GrantLease { id: 7, seconds: 0 }.encode());
    node.driver().group(KEYS).records.refusals.extend([(); 2].map(|()| CommandError::JournalFull));
    tokio::spawn(leases::run(node.router.clone(), node.log.clone()));
    let mut view = node.router.driver().view(KEYS).unwrap();
    let ended = view.wait_for(|view| view.machine.keys().unwrap().lease(7).is_none());
    assert!(tokio::time::timeout(Duration::from_secs(60), ended).await.is_ok());
    assert_eq!(node.driver().group(KEYS).records.bound_to, Some(balsa_common::ids::Term(1)));
}
