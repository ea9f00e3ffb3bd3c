//! A shard lives for one leadership, and begins with all that earlier leaders committed.

use super::*;
use crate::server::stub::callers::KEYS;
use crate::server::stub::serving::ServingNode;
use crate::server::stub::{at_once, replica, settle};
use crate::state::keys::{Keys, KeysCommand};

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
