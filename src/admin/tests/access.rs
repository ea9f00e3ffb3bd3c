//! Tokens, refusals and changes of rights, also where other nodes have a part in them.

use super::*;
use balsa_access::{AccessChange, Operation};
use balsa_common::ids::TimestampMs;
use balsa_listener::stub::link;
use balsa_server::arrival::Proof;
use wire::access_server::Access;

#[tokio::test]
async fn a_token_lasts_a_day_unless_its_time_is_named() {
    let node = ServingNode::among(1).await;
    let password = AccessChange::set_password("admin", b"secret", [1; 16]);
    node.administer(password).await;
    let service = node.enter(Proof::Anonymous, None).await.access().log_in("admin", b"secret").await.unwrap();
    let admin = AdminService { service };
    for (lasts_ms, expected) in [(0, 86_400_000), (1, 1), (7_200_000, 7_200_000)] {
        let before = node.clock.now().0;
        let issued = answer(admin.issue_token(Request::new(wire::IssueTokenRequest { lasts_ms }))).await;
        assert!((before..=node.clock.now().0).contains(&(issued.ends_ms - expected)), "{lasts_ms}");
    }
}

#[tokio::test]
async fn a_change_that_cannot_be_read_is_refused_with_all_others_of_its_request() {
    let node = ServingNode::among(1).await;
    let (calls, role) = (calls(&node), wire::AccessChange::from(&AccessChange::AddRole("apps".into())));
    let change = |changes| calls.change_access(Request::new(wire::ChangeAccessRequest { changes }));
    let roles = async || answer(calls.describe_access(Request::new(wire::DescribeAccessRequest {}))).await.roles;
    assert_eq!(refusal(change(vec![role.clone(), Default::default()])).await.0, Reason::InvalidArgument);
    assert_eq!(roles().await, [""; 0]);
    answer(change(vec![role])).await;
    assert_eq!(roles().await, ["apps"]);
}

/// After a crash it would come back with the rights that it had before.
#[tokio::test]
async fn a_node_says_that_rights_hold_only_once_its_disk_has_that_they_are_committed() {
    let node = ServingNode::among(1).await;
    node.administer([]).await;
    let (calls, revision) = (calls(&node), node.service.access().access_revision().0);
    let holds = || calls.await_access(Request::new(wire::AwaitAccessRequest { revision }));
    answer(holds()).await;
    node.driver().group(CATALOG).set_time(TimestampMs(1)); // it applies an entry, and its disk has yet to hear of that
    assert!(futures::poll!(Box::pin(holds())).is_pending());
}

#[tokio::test]
async fn a_node_that_has_the_rights_does_not_lag_and_its_refusals_are_added_to_those_here() {
    let (node, other) = (ServingNode::among(3).await, ServingNode::among(3).await);
    let long = "long".repeat(1_000);
    for (at, keys) in [(&node, &["both", &long][..]), (&other, &["both", "both", "there", &long, &long])] {
        at.administer([]).await;
        let ann = at.user("ann").await;
        keys.iter().for_each(|key| ann.access().permit_keys(Operation::Read, key.as_bytes(), b"").unwrap());
    }
    let (_ports, calls) = (link(&node, 2, &other).await, calls(&node));
    let refusals = async |local_only| {
        let all =
            calls.list_refusals(Request::new(wire::ListRefusalsRequest { local_only })).await.unwrap().into_inner();
        (all.refusals.iter().map(|it| it.count).collect::<Vec<_>>(), all.unlisted, all.silent_nodes)
    };
    assert_eq!(refusals(true).await, (vec![1], 1, vec![]));
    let all = once_answered(async || Some(refusals(false).await).filter(|(.., silent)| !silent.contains(&2))).await;
    assert_eq!(all, (vec![3, 1], 3, vec![3]));

    let lagging = async || node.service.access().change_access(Vec::new()).await.unwrap().lagging;
    let lagging = once_answered(async || Some(lagging().await).filter(|nodes| nodes.len() < 2)).await;
    assert_eq!(lagging.iter().map(|node| node.0).collect::<Vec<_>>(), [3]);
}
