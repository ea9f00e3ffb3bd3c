//! Who may change and see users and rights, and what a change answers.

use super::*;
use crate::stub::at_once;
use crate::stub::callers::right;
use balsa_access::{Right, ROOT};
use balsa_common::ids::{NodeId, Revision, TimestampMs};

fn assign(user: &str, role: &str) -> AccessChange {
    AccessChange::Assign { user: user.into(), role: role.into() }
}

#[tokio::test]
async fn a_change_answers_with_its_revision_and_the_nodes_that_have_not_heard() {
    let stub = ServingNode::among(3).await;
    let changed = stub.service.access().change_access(vec![AddUser("ann".into())]).await.unwrap();
    assert_eq!((changed.revision, changed.lagging), (stub.node.catalog().revision(), vec![NodeId(2), NodeId(3)]));
    stub.node.create_topic("t", 1);
    stub.node.proposed(GroupId::CATALOG);
    assert_eq!(stub.service.access().change_access(Vec::new()).await.unwrap().revision, changed.revision);
    assert!(stub.node.proposed(GroupId::CATALOG).is_empty(), "no change only asks who has heard");
}

#[tokio::test]
async fn a_refusal_names_the_change_that_is_at_fault_and_none_of_the_others_happens() {
    let stub = guarded([]).await;
    let (admin, before) = (stub.user("admin").await, stub.node.catalog().revision());
    let on_keys = grant("ann", Operation::Delete, Kind::Keys, "a");
    for (second, refusal) in [
        (assign("ann", "none"), "cannot give role none to ann: there is no such role"),
        (AddUser("admin".into()), "cannot add user admin: the user already exists"),
        (on_keys, "keys support only the operations read and write"),
        (AddRole("".into()), "the name of a user or role is empty"),
    ] {
        let refused = admin
            .access()
            .change_access(vec![AddUser("ann".into()), second, AddRole("last".into())])
            .await
            .err()
            .unwrap();
        assert_eq!((refused.to_string(), refused.may_have_happened()), (refusal.into(), false));
    }
    let many = outcome(admin.access().change_access(vec![AddUser("x".repeat(100).into()); 10_000]).await);
    assert!(many.ends_with("at most 1048576 is allowed"), "{many}");
    assert_eq!(stub.node.catalog().revision(), before);
}

#[tokio::test]
async fn an_administrator_who_was_deposed_changes_nothing_at_a_node_that_has_not_heard() {
    let stub = guarded([AddUser("old".into()), assign("old", ROOT)]).await;
    let old = stub.user("old").await;
    stub.change_rights_elsewhere([AccessChange::Unassign { user: "old".into(), role: ROOT.into() }]);
    stub.node.driver().group(GroupId::CATALOG).lags = true;
    assert!(outcome(old.access().change_access(vec![assign("old", ROOT)]).await)
        .starts_with("the cluster metadata has no leader"));
    stub.node.driver().group(GroupId::CATALOG).lags = false;
    assert_eq!(outcome(old.access().change_access(vec![assign("old", ROOT)]).await), "user old may not alter cluster");
    assert!(stub.node.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn a_nodes_key_makes_users_with_roles_and_changes_nothing_else() {
    let stub = guarded([]).await;
    let holder = stub.enter(Proof::Node, None).await;
    let [password, _] = AccessChange::set_password("new", b"secret", [1; 16]);
    let user = vec![AddUser("new".into()), password, assign("new", ROOT)];
    for more in [
        SwitchKeys(false),
        SwitchRest(false),
        AddRole("role".into()),
        AccessChange::RemoveUser("admin".into()),
        AccessChange::Unassign { user: "admin".into(), role: ROOT.into() },
        grant("new", Operation::Read, Kind::Keys, "*"),
    ] {
        assert_eq!(outcome(holder.access().change_access([user.clone(), vec![more]].concat()).await), NO_NAME);
    }
    assert_eq!(outcome(stub.service.of_nobody().access().change_access(user.clone()).await), NO_NAME);
    assert_eq!(outcome(holder.access().change_access(user).await), "ok");
}

#[tokio::test]
async fn neither_switch_goes_on_while_a_node_lacks_tls() {
    let stub = ServingNode::among(2).await;
    stub.change_rights([AddUser("admin".into()), assign("admin", ROOT)]).await;
    let admin = stub.user("admin").await;
    for switch in [SwitchKeys, SwitchRest] {
        let refused = outcome(admin.access().change_access(vec![AddRole("role".into()), switch(true)]).await);
        assert!(
            refused.starts_with("permissions require TLS-only connections")
                && refused.contains("these nodes still accept plaintext: 1, 2."),
            "{refused}"
        );
        assert_eq!(outcome(admin.access().change_access(vec![switch(false)]).await), "ok");
    }
}

#[tokio::test]
async fn the_rights_on_the_rest_are_switched_on_only_by_who_could_switch_them_off_again() {
    let stub = ServingNode::among(1).await;
    stub.administer([]).await;
    for (name, expected) in [("ann", "user ann may not alter cluster"), ("admin", "ok")] {
        assert_eq!(outcome(stub.user(name).await.access().change_access(vec![SwitchRest(true)]).await), expected);
    }
    let ann = stub.user("ann").await;
    let asked = [
        outcome(ann.access().refusals(true).await),
        outcome(ann.access().await_access(ann.access().access_revision()).await),
    ];
    assert_eq!(asked, ["user ann may not describe cluster"; 2]);
    assert!(!ann.access().may_describe_cluster() && stub.user("admin").await.access().may_describe_cluster());
}

#[tokio::test]
async fn rights_are_described_as_the_newest_if_possible_and_to_a_user_as_far_as_they_are_its_own() {
    let (own, others) =
        (right("ann", Operation::Read, Kind::Topic, "t"), right("bob", Operation::Describe, Kind::Cluster, "*"));
    let stub = guarded([AccessChange::Grant(others.clone())]).await;
    stub.change_rights_elsewhere([AccessChange::Grant(own.clone())]);
    let seen = async |name| {
        stub.user(name).await.access().describe_access().await.unwrap().rights().cloned().collect::<Vec<Right>>()
    };
    stub.node.set_majority(GroupId::CATALOG, false);
    assert_eq!(seen("ann").await, []);
    stub.node.set_majority(GroupId::CATALOG, true);
    assert_eq!(seen("ann").await, std::slice::from_ref(&own));
    assert_eq!(seen("bob").await, [own, others]);
    assert_eq!(outcome(stub.service.of_nobody().access().describe_access().await), NO_NAME);
    stub.change_rights([SwitchKeys(false), SwitchRest(false)]).await;
    assert_eq!(seen("ann").await.len(), 2);
}

#[tokio::test]
async fn a_node_says_that_rights_hold_only_once_it_has_them() {
    let stub = guarded([]).await;
    stub.change_rights_elsewhere([AddUser("ann".into())]);
    let mut holds = Box::pin(stub.service.access().await_access(stub.node.catalog().revision()));
    assert!(futures::poll!(&mut holds).is_pending());
    stub.node.driver().group(GroupId::CATALOG).catch_up();
    assert_eq!(outcome(holds.await), "ok");
}

#[tokio::test]
async fn a_cluster_that_never_had_rights_waits_for_no_disk() {
    let stub = ServingNode::among(1).await;
    stub.driver().group(GroupId::CATALOG).set_time(TimestampMs(1));
    let changed = at_once(stub.service.access().change_access(Vec::new())).await.unwrap();
    assert_eq!((changed.revision, changed.lagging), (Revision::ZERO, vec![]));
}

/// Whoever knew it could sign tokens.
#[tokio::test]
async fn each_cluster_draws_its_own_secret_with_its_first_user() {
    let mut secrets = std::collections::BTreeSet::from([[0; 32]]);
    for seed in [1, 2] {
        let ServingNode { node, stopping, clock, metrics, .. } = ServingNode::among(1).await;
        let service =
            Service::new(node.router.clone(), stopping.subscribe(), [seed; 32], clock, metrics, node.log.clone());
        service.access().change_access(vec![AddUser("ann".into())]).await.unwrap();
        assert!(secrets.insert(*node.catalog().access().secret().unwrap()));
    }
}

#[tokio::test]
async fn a_password_that_is_changed_or_deleted_for_one_mechanism_stops_working_for_the_other() {
    use balsa_access::Mechanism::{Sha256, Sha512};
    use balsa_access::Verifier;
    let set = |mechanism, salt: &str| {
        AccessChange::SetVerifier("ann".into(), Verifier::from_salted_password(mechanism, b"", salt.as_bytes(), 4_096))
    };
    let remove = |mechanism| AccessChange::RemoveVerifier("ann".into(), mechanism);
    let stub = guarded([AddUser("ann".into())]).await;
    for (changes, left) in [
        (vec![set(Sha256, "a"), set(Sha512, "a")], &[Sha256, Sha512][..]),
        (vec![set(Sha512, "b")], &[Sha512]),
        (vec![set(Sha256, "c")], &[Sha256, Sha512]),
        (vec![set(Sha256, "d")], &[Sha256]),
        (vec![set(Sha512, "e")], &[Sha256, Sha512]),
        (vec![remove(Sha256)], &[Sha512]),
        (vec![set(Sha256, "f"), set(Sha512, "f")], &[Sha256, Sha512]),
        (vec![remove(Sha512)], &[]),
    ] {
        stub.service.access().change_access(changes.clone()).await.unwrap();
        let verifiers = stub.node.catalog().access().users()["ann"].verifiers.clone();
        assert_eq!(Vec::from_iter(verifiers.into_keys()), left, "after {changes:?}");
    }
    let [with_colon, _] = AccessChange::set_password("a:b", b"secret", [0; 16]);
    assert!(outcome(stub.service.access().change_access(vec![AddUser("a:b".into()), with_colon]).await)
        .contains("cannot have a colon"));
}

#[tokio::test]
async fn a_removed_user_keeps_its_denials_and_nothing_else() {
    let AccessChange::Grant(allowed) = grant("gone", Operation::Read, Kind::Topic, "t") else { unreachable!() };
    let denied = Right { denies: true, ..allowed.clone() };
    let stub =
        guarded([AddUser("gone".into()), AccessChange::Grant(allowed), AccessChange::Grant(denied.clone())]).await;
    stub.service.access().change_access(vec![AccessChange::RemoveUser("gone".into())]).await.unwrap();
    assert_eq!(Vec::from_iter(stub.node.catalog().access().rights()), [&denied]);
}
