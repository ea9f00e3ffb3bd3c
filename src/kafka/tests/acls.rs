//! ACLs: what they become in the catalog, and which of them a filter finds.

use super::client::*;
use balsa_access::{AccessChange, Kind, Names, Operation, Permission, Right, Subject};

// Kafka's numbers.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const WRITE: i8 = 4;
const ALTER: i8 = 7;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

type Acl<'a> = (i8, &'a str, i8, &'a str, i8, i8);

const ACLS: [Acl; 7] = [
    (TOPIC, "*", LITERAL, "User:*", READ, ALLOW),
    (TOPIC, "log", PREFIXED, "User:bob", WRITE, ALLOW),
    (TOPIC, "logs", LITERAL, "User:bob", READ, ALLOW),
    (TOPIC, "logs", LITERAL, "Role:ops", WRITE, DENY),
    (TOPIC, "logs-old", PREFIXED, "User:bob", READ, ALLOW),
    (GROUP, "logs", LITERAL, "User:bob", READ, ALLOW),
    (CLUSTER, "kafka-cluster", LITERAL, "Role:ops", ALTER, ALLOW),
];

fn creation((resource_type, name, resource_pattern_type, principal, operation, permission_type): Acl) -> AclCreation {
    let (resource_name, principal, host) = (name.into(), principal.into(), "*".into());
    AclCreation { resource_type, resource_name, resource_pattern_type, principal, host, operation, permission_type }
}

async fn create(client: &mut Client, creations: Vec<AclCreation>) -> Vec<i16> {
    client.ask(CreateAclsRequest { creations }).await.results.iter().map(|result| result.error_code).collect()
}

fn any() -> AclFilter {
    let [resource_type_filter, pattern_type_filter, operation, permission_type] = [ANY; 4];
    AclFilter { resource_type_filter, pattern_type_filter, operation, permission_type, ..Default::default() }
}

fn named(name: &str, pattern_type_filter: i8) -> AclFilter {
    AclFilter { resource_name_filter: Some(name.into()), pattern_type_filter, ..any() }
}

/// The places of these in [`ACLS`], in order.
fn places<'a>(acls: impl Iterator<Item = (Acl<'a>, &'a str)>) -> Vec<usize> {
    let place = |(acl, host): (Acl, &str)| ACLS.iter().position(|known| *known == acl && host == "*");
    let mut places: Vec<usize> = acls.map(|acl| place(acl).unwrap_or_else(|| panic!("{acl:?}"))).collect();
    places.sort_unstable();
    places
}

async fn found(client: &mut Client, filter: AclFilter) -> Vec<usize> {
    let described = client.ask(filter).await;
    assert_eq!(described.error_code, NONE);
    let all = described.resources.iter().flat_map(|of| of.acls.iter().map(move |acl| (of, acl)));
    places(all.map(|(of, acl)| {
        (
            (
                of.resource_type,
                &*of.resource_name,
                of.pattern_type,
                &*acl.principal,
                acl.operation,
                acl.permission_type,
            ),
            &*acl.host,
        )
    }))
}

/// A cluster with [`ACLS`] and a right on keys.
async fn with_acls() -> (ServingNode, Client) {
    let node = ServingNode::among(1).await;
    let permission = Permission::keys(Operation::Read, Names::one("logs"));
    let on_keys = AccessChange::Grant(Right { subject: Subject::User("bob".into()), permission, denies: false });
    node.change_rights_at_once(vec![AccessChange::AddUser("bob".into()), AccessChange::AddRole("ops".into()), on_keys]);
    let mut client = Client::of(&node);
    assert_eq!(create(&mut client, ACLS.map(creation).into()).await, [NONE; 7]);
    (node, client)
}

fn rights(node: &ServingNode) -> Vec<String> {
    let mut rights: Vec<String> = node.catalog().access().rights().map(ToString::to_string).collect();
    rights.sort();
    rights
}

#[tokio::test]
async fn acls_become_rights_and_one_that_makes_no_sense_is_refused_alone() {
    let (node, mut client) = with_acls().await;
    let new = (GROUP, "kafka-cluster", LITERAL, "User:bob", READ, ALLOW);
    let senseless = [
        AclCreation { host: "10.0.0.1".into(), ..creation(ACLS[2]) },
        creation((6, "x", LITERAL, "User:bob", READ, ALLOW)),
        creation((TOPIC, "x", MATCH, "User:bob", READ, ALLOW)),
        creation((TOPIC, "", PREFIXED, "User:bob", READ, ALLOW)),
        creation((TOPIC, "", LITERAL, "User:bob", READ, ALLOW)),
        creation((CLUSTER, "x", LITERAL, "User:bob", ALTER, ALLOW)),
        creation((TOPIC, "x", LITERAL, "bob", READ, ALLOW)),
        creation((TOPIC, "x", LITERAL, "User:bob", ANY, ALLOW)),
        creation((TOPIC, "x", LITERAL, "User:bob", READ, ANY)),
        creation((TOPIC, "x", LITERAL, "User:O=example, CN=bob", READ, DENY)),
    ];
    let codes = create(&mut client, senseless.into_iter().chain([creation(new)]).collect()).await;
    assert_eq!((&codes[..10], codes[10]), (&[INVALID_REQUEST; 10][..], NONE));
    let expected = [
        "Role:ops may alter cluster",
        "Role:ops may not write topic 'logs'",
        "User:* may read topic '*'",
        "User:bob may read group 'kafka-cluster'",
        "User:bob may read group 'logs'",
        "User:bob may read keys 'logs'",
        "User:bob may read topic 'logs'",
        "User:bob may read topic 'logs-old*'",
        "User:bob may write topic 'log*'",
    ];
    assert_eq!(rights(&node), expected);
    assert!(node
        .catalog()
        .access()
        .rights()
        .any(|right| right.permission.kind == Kind::Topic && right.permission.names == Names::ALL));
}

#[tokio::test]
async fn a_filter_finds_what_it_finds_in_kafka() {
    let (_node, mut client) = with_acls().await;
    for (filter, expected) in [
        (any(), &[0, 1, 2, 3, 4, 5, 6][..]),
        (AclFilter { resource_type_filter: GROUP, ..any() }, &[5]),
        (AclFilter { operation: WRITE, ..any() }, &[1, 3]),
        (AclFilter { permission_type: DENY, ..any() }, &[3]),
        (AclFilter { principal_filter: Some("Role:ops".into()), ..any() }, &[3, 6]),
        (AclFilter { principal_filter: Some("User:*".into()), ..any() }, &[0]),
        (AclFilter { host_filter: Some("10.0.0.1".into()), ..any() }, &[]),
        (AclFilter { host_filter: Some("*".into()), pattern_type_filter: PREFIXED, ..any() }, &[1, 4]),
        (AclFilter { pattern_type_filter: MATCH, ..any() }, &[0, 1, 2, 3, 4, 5, 6]),
        (named("logs", LITERAL), &[2, 3, 5]),
        (named("logs", PREFIXED), &[]),
        (named("log", ANY), &[1]),
        (named("logs", MATCH), &[0, 1, 2, 3, 5]),
        (named("logs-older", MATCH), &[0, 1, 4]),
        (named("lo", MATCH), &[0]),
    ] {
        assert_eq!(found(&mut client, filter.clone()).await, expected, "{filter:?}");
    }
    assert_eq!(client.ask_in(0, any()).await.resources.len(), 4, "the first version knows literal names alone");
}

#[tokio::test]
async fn each_filter_deletes_what_it_finds_and_rights_on_keys_stay() {
    let (node, mut client) = with_acls().await;
    let filters = vec![AclFilter { operation: WRITE, ..any() }, named("x", LITERAL), named("logs", LITERAL)];
    let results = client.ask(DeleteAclsRequest { filters }).await.filter_results;
    let deleted = results.iter().map(|result| {
        places(result.matching_acls.iter().map(|it| {
            (
                (
                    it.resource_type,
                    &*it.resource_name,
                    it.pattern_type,
                    &*it.principal,
                    it.operation,
                    it.permission_type,
                ),
                &*it.host,
            )
        }))
    });
    assert_eq!(deleted.collect::<Vec<_>>(), [vec![1, 3], vec![], vec![2, 5]]);
    assert_eq!(found(&mut client, any()).await, [0, 4, 6]);

    for (filters, code, left) in [(1_001, INVALID_REQUEST, 4), (1_000, NONE, 1)] {
        let results = client.ask(DeleteAclsRequest { filters: vec![any(); filters] }).await.filter_results;
        assert_eq!(results.iter().filter(|result| result.error_code == code).count(), filters);
        assert_eq!(rights(&node).len(), left);
    }
    assert_eq!(rights(&node), ["User:bob may read keys 'logs'"]);
}

#[tokio::test]
async fn every_field_of_a_filter_narrows_what_is_deleted() {
    for (filter, left) in [
        (AclFilter { permission_type: ALLOW, ..any() }, &[3][..]),
        (AclFilter { permission_type: DENY, ..any() }, &[0, 1, 2, 4, 5, 6]),
        (AclFilter { resource_type_filter: TOPIC, ..any() }, &[5, 6]),
        (AclFilter { pattern_type_filter: LITERAL, ..any() }, &[1, 4]),
        (AclFilter { principal_filter: Some("User:bob".into()), ..any() }, &[0, 3, 6]),
    ] {
        let (_node, mut client) = with_acls().await;
        client.ask(DeleteAclsRequest { filters: vec![filter.clone()] }).await;
        assert_eq!(found(&mut client, any()).await, left, "{filter:?}");
    }
}

#[tokio::test]
async fn a_change_that_is_not_agreed_on_or_not_allowed_is_refused() {
    let (node, mut client) = with_acls().await;
    let delete = || DeleteAclsRequest { filters: vec![any()] };
    let new = || vec![creation((TOPIC, "x", LITERAL, "User:bob", READ, ALLOW))];
    node.set_majority(CATALOG, false);
    assert_eq!(create(&mut client, new()).await, [NOT_LEADER_OR_FOLLOWER]);
    let refused = client.ask(delete()).await.filter_results.remove(0);
    assert_eq!((refused.error_code, refused.matching_acls), (NOT_LEADER_OR_FOLLOWER, vec![]));

    node.set_majority(CATALOG, true);
    let mut ann = Client::who_may(&node, &[]);
    assert_eq!(create(&mut ann, new()).await, [CLUSTER_AUTHORIZATION_FAILED]);
    assert_eq!(ann.ask(delete()).await.filter_results[0].error_code, CLUSTER_AUTHORIZATION_FAILED);
    let refused = ann.ask(any()).await;
    assert_eq!((refused.error_code, refused.resources), (CLUSTER_AUTHORIZATION_FAILED, vec![]));
    assert_eq!(rights(&node).len(), 8);
}

#[tokio::test]
async fn a_literal_name_that_ends_in_a_star_is_refused_for_topics_and_marked_for_groups() {
    let node = ServingNode::among(1).await;
    let acls = [(TOPIC, LITERAL), (TOPIC, PREFIXED), (GROUP, LITERAL)];
    let creations = acls.map(|(kind, pattern)| creation((kind, "pay.*", pattern, "User:lit", READ, DENY)));
    assert_eq!(create(&mut Client::of(&node), creations.into()).await, [INVALID_REQUEST, INVALID_REQUEST, NONE]);
    assert_eq!(rights(&node), ["User:lit may not read group 'pay.*' --literal"]);
}
