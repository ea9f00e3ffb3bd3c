//! Groups with `group.protocol=consumer`, over the wire.

use super::client::*;
use super::consumers::{self as classic, coordinator};
use balsa_access::{Kind, Operation};
use balsa_common::ids::{NodeId, Term, TopicId};
use balsa_server::stub::callers::grant;
use balsa_state::catalog::{CatalogCommand, RecoveryCommand};

type Beat = ConsumerGroupHeartbeatRequest;

fn bare(id: &str, member_epoch: i32) -> Beat {
    Beat { group_id: "g".into(), member_id: id.into(), member_epoch, ..Default::default() }
}

fn join(id: &str) -> Beat {
    let (subscribed_topic_names, topic_partitions) = (Some(texts(&["t"])), Some(Vec::new()));
    Beat { rebalance_timeout_ms: 60_000, subscribed_topic_names, topic_partitions, ..bare(id, 0) }
}

/// A client's view of its membership.
#[derive(Clone, PartialEq, Debug, Default)]
struct Consumer {
    id: String,
    epoch: i32,
    owned: Vec<AssignedTopic>,
}

impl Consumer {
    /// Joins, and confirms its first assignment.
    async fn start(client: &mut Client, join: Beat) -> Consumer {
        let mut consumer = Consumer::default();
        consumer.send(client, join).await;
        consumer.beat(client).await;
        consumer
    }

    /// Returns its partitions after the response, each with the first byte of its topic's id: `t0 t1`.
    async fn send(&mut self, client: &mut Client, request: Beat) -> String {
        let response = client.ask(request).await;
        assert_eq!(response.error_code, NONE, "{response:?}");
        (self.id, self.epoch) = (response.member_id.unwrap(), response.member_epoch);
        if let Some(assignment) = response.assignment {
            self.owned = assignment.topic_partitions;
        }
        let all = self.owned.iter().flat_map(|it| it.partitions.iter().map(move |index| (it.topic_id[0], index)));
        Vec::from_iter(all.map(|(topic, index)| format!("{}{index}", char::from(topic)))).join(" ")
    }

    fn report(&self) -> Beat {
        Beat { topic_partitions: Some(self.owned.clone()), ..bare(&self.id, self.epoch) }
    }

    async fn beat(&mut self, client: &mut Client) -> String {
        self.send(client, self.report()).await
    }

    /// Enough heartbeats to give up partitions, receive others and confirm them.
    async fn converge(&mut self, client: &mut Client) -> String {
        for _ in 0..3 {
            self.beat(client).await;
        }
        self.beat(client).await
    }

    async fn commit(&self, client: &mut Client, partition: i32) -> i16 {
        let (member_id, generation_id) = (self.id.clone(), self.epoch);
        let request = OffsetCommitRequest { member_id, generation_id, ..commit("g", &[("t", partition, 5)]) };
        client.ask(request).await.topics[0].partitions[0].error_code
    }
}

/// The first owns both partitions of `t`, and the second waits for one.
async fn pair(client: &mut Client) -> (Consumer, Consumer) {
    (Consumer::start(client, join("a")).await, Consumer::start(client, join("b")).await)
}

async fn describe(client: &mut Client) -> DescribedConsumerGroup {
    client.ask(ConsumerGroupDescribeRequest { group_ids: texts(&["g"]), ..Default::default() }).await.groups.remove(0)
}

#[tokio::test]
async fn a_partition_moves_once_its_owner_confirms_or_leaves_and_idle_heartbeats_write_nothing() {
    let (node, offsets, ref mut client) = coordinator().await;
    let (mut a, mut b) = pair(client).await;
    let both = Some(a.owned.clone());
    assert_eq!(a.beat(client).await, "t0");
    for topic_partitions in [None, both] {
        assert_eq!(client.ask(Beat { topic_partitions, ..a.report() }).await.heartbeat_interval_ms, 200);
        assert_eq!(b.beat(client).await, "");
    }
    assert_eq!(client.ask(b.report()).await.heartbeat_interval_ms, 200);
    assert_eq!([a.converge(client).await, b.converge(client).await], ["t0", "t1"]);
    assert!(!node.proposed(offsets).is_empty());
    let full = Beat { member_epoch: a.epoch, topic_partitions: Some(a.owned.clone()), ..join("a") };
    for (request, is_full) in [(bare("a", a.epoch), false), (b.report(), false), (full, true)] {
        let response = client.ask(request).await;
        assert_eq!((response.heartbeat_interval_ms, response.assignment.is_some()), (5_000, is_full));
    }
    assert!(node.proposed(offsets).is_empty());
    assert_eq!(client.ask(bare("a", -1)).await.member_epoch, -1);
    assert_eq!(b.beat(client).await, "t0 t1");
    assert_eq!([client.ask(a.report()).await.error_code, a.commit(client, 0).await], [UNKNOWN_MEMBER_ID; 2]);
}

#[tokio::test]
async fn a_lost_response_is_repeated_and_a_delayed_heartbeat_frees_nothing() {
    let (_node, _, ref mut client) = coordinator().await;
    let (mut a, mut b) = pair(client).await;
    let (old, lost) = (a.report(), client.ask(a.report()).await);
    assert_eq!(client.ask(a.report()).await, lost);
    assert_eq!(a.beat(client).await, "t0");
    for delayed in [Beat { topic_partitions: Some(Vec::new()), ..old.clone() }, join("a")] {
        assert_eq!(client.ask(delayed).await, lost);
        assert_eq!(b.beat(client).await, "");
    }
    assert_eq!([a.beat(client).await, b.beat(client).await], ["t0", "t1"]);
    for fenced in [bare("a", old.member_epoch - 1), bare("a", a.epoch + 1), old] {
        assert_eq!(client.ask(fenced).await.error_code, FENCED_MEMBER_EPOCH);
    }
}

#[tokio::test]
async fn an_assignment_stays_until_its_member_has_confirmed_it() {
    let (_node, _, ref mut client) = coordinator().await;
    let mut a = Consumer::default();
    assert_eq!(a.send(client, join("a")).await, "t0 t1");
    client.ask(join("b")).await;
    assert_eq!(a.send(client, bare("a", a.epoch)).await, "t0 t1");
    assert_eq!(a.beat(client).await, "t0");
}

#[tokio::test]
async fn a_delayed_commit_counts_only_while_its_member_owns_the_partition() {
    let (_node, _, ref mut client) = coordinator().await;
    let (mut a, mut b) = pair(client).await;
    let before = a.clone();
    a.beat(client).await;
    let revoking = a.clone();
    assert_eq!([before.commit(client, 1).await, revoking.commit(client, 1).await], [NONE; 2]);
    assert_eq!([a.beat(client).await, b.beat(client).await], ["t0", "t1"]);
    for former in [before, revoking] {
        let codes = [former.commit(client, 0).await, former.commit(client, 1).await];
        assert_eq!(codes, [NONE, STALE_MEMBER_EPOCH], "{former:?}");
    }
}

#[tokio::test]
async fn a_static_member_keeps_its_partitions_over_a_restart_until_it_is_removed() {
    let (_node, _, ref mut client) = coordinator().await;
    let fixed = |request: Beat| Beat { instance_id: Some("i".into()), ..request };
    let (mut a, mut b) = (Consumer::start(client, fixed(join("a"))).await, Consumer::start(client, join("b")).await);
    assert_eq!(client.ask(fixed(join("c"))).await.error_code, UNRELEASED_INSTANCE_ID);
    assert_eq!(client.ask(fixed(join("b"))).await.error_code, INVALID_REQUEST);
    assert_eq!(a.beat(client).await, "t0");
    assert_eq!(client.ask(fixed(bare("a", -2))).await.member_epoch, -2);
    assert_eq!(client.ask(a.report()).await.error_code, FENCED_MEMBER_EPOCH);
    assert_eq!(b.converge(client).await, "t1");
    assert_eq!(Consumer::start(client, fixed(join("c"))).await.owned, a.owned);
    assert_eq!(client.ask(fixed(bare("a", -1))).await.error_code, FENCED_INSTANCE_ID);
    assert_eq!(client.ask(classic::leave(&[("", Some("i"))])).await.members[0].error_code, NONE);
    assert_eq!(b.converge(client).await, "t0 t1");
}

#[tokio::test]
async fn a_pattern_follows_new_topics_and_permissions() {
    let (node, ..) = coordinator().await;
    let topic = |name| (Operation::Describe, Kind::Topic, name);
    let ann = &mut Client::who_may(&node, &[(Operation::Read, Kind::Group, "g"), topic("u"), topic("v")]);
    assert_eq!(ann.ask(join("a")).await.error_code, TOPIC_AUTHORIZATION_FAILED);
    let request = Beat { subscribed_topic_names: None, subscribed_topic_regex: Some(".*".into()), ..join("a") };
    let mut a = Consumer::start(ann, request).await;
    node.topic("v", 1, 1);
    assert_eq!(a.converge(ann).await, "u0 u1 v0");
    node.change_rights([grant("ann", Operation::Describe, Kind::Topic, "t")]).await;
    assert_eq!(a.converge(ann).await, "t0 t1 u0 u1 v0");
    assert_eq!(a.send(ann, Beat { subscribed_topic_regex: Some("v".into()), ..a.report() }).await, "v0");
}

#[tokio::test]
async fn an_offset_of_a_deleted_topic_does_not_count_for_its_successor() {
    let (node, _, ref mut client) = coordinator().await;
    let mut a = Consumer::start(client, join("a")).await;
    node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    let (topic, name, settings) = (TopicId([b'n'; 16]), "t".into(), Default::default());
    node.change(CatalogCommand::CreateTopic {
        topic,
        name,
        partitions: 1,
        replication: 1,
        batch_bytes_max: 0,
        settings,
    });
    assert_eq!(a.beat(client).await, "");
    let revoking = a.clone();
    assert_eq!(revoking.commit(client, 0).await, UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(a.converge(client).await, "n0");
    assert_eq!([revoking.commit(client, 0).await, a.commit(client, 0).await], [STALE_MEMBER_EPOCH, NONE]);
}

#[tokio::test]
async fn a_protocol_keeps_the_partitions_until_its_last_member_leaves() {
    let (node, _, ref mut client) = coordinator().await;
    let old = classic::member(client, None).await;
    let mut a = Consumer::start(client, join("a")).await;
    assert_eq!(a.converge(client).await, "");
    assert_eq!(describe(client).await.error_code, GROUP_ID_NOT_FOUND);
    client.ask(classic::leave(&[(&old, None)])).await;
    settle().await;
    assert_eq!(a.converge(client).await, "t0 t1");
    assert_eq!(a.commit(client, 0).await, NONE);

    let (mut other, request) = (Client::of(&node), classic::join("", Some("i")));
    let impatient = JoinGroupRequest { rebalance_timeout_ms: 2, ..request.clone() };
    assert_eq!(other.ask(impatient).await.error_code, NOT_COORDINATOR);
    other.send(request).await;
    assert!(other.hears_nothing().await);
    client.ask(bare("a", -1)).await;
    let joined = other.receive::<JoinGroupRequest>().await;
    assert_eq!(other.ask(classic::sync(&joined)).await.error_code, NONE);
    assert_eq!(other.ask_in(7, classic::all_offsets()).await.topics[0].partitions[0].committed_offset, 5);
}

#[tokio::test]
async fn a_new_coordinator_continues_a_revocation_and_a_former_one_refuses() {
    let (node, offsets, ref mut client) = coordinator().await;
    let (mut a, mut b) = pair(client).await;
    a.beat(client).await;
    let node = ServingNode::of(node.node);
    let client = &mut Client::of(&node);
    assert_eq!([b.beat(client).await, a.beat(client).await, b.beat(client).await], ["", "t0", "t1"]);
    node.driver().group(offsets).step_down(None);
    assert_eq!([client.ask(a.report()).await.error_code, describe(client).await.error_code], [NOT_COORDINATOR; 2]);
}

#[tokio::test]
async fn a_group_is_described_and_listed_and_can_be_deleted_once_it_is_empty() {
    let (node, _, ref mut client) = coordinator().await;
    pair(client).await;
    let group = describe(client).await;
    let (a, b) = (&group.members[0], &group.members[1]);
    assert_eq!([&group.assignor_name, &a.client_id, &a.client_host], ["uniform", "tester", "127.0.0.9"]);
    assert_eq!(a.assignment.topic_partitions[0].partitions, [0, 1]);
    assert_eq!(b.target_assignment.topic_partitions[0].partitions, [1]);
    let a = client.ask(classic::describe(&["g"])).await.groups.remove(0).members.remove(0);
    assert_eq!(a.member_metadata[..], b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"[..]);
    assert_eq!(a.member_assignment[9..], b"\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff"[..]);
    for (state, code, leaves) in
        [("Reconciling", NON_EMPTY_GROUP, "b"), ("Stable", NON_EMPTY_GROUP, "a"), ("Empty", NONE, "a")]
    {
        let listed = client.ask(ListGroupsRequest::default()).await.groups.remove(0);
        assert_eq!([listed.group_state, describe(client).await.group_state], [state; 2]);
        assert_eq!([listed.group_type, listed.protocol_type], ["consumer"; 2]);
        assert_eq!(client.ask(DeleteGroupsRequest { groups_names: texts(&["g"]) }).await.results[0].error_code, code);
        client.ask(bare(leaves, -1)).await;
    }
    assert_eq!(describe(client).await.error_code, GROUP_ID_NOT_FOUND);
    client.ask(Beat { server_assignor: Some("range".into()), ..join("a") }).await;
    assert_eq!(describe(client).await.assignor_name, "range");
    let ann = &mut Client::who_may(&node, &[(Operation::Describe, Kind::Group, "g")]);
    assert_eq!(describe(ann).await.error_code, TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn invalid_requests_write_nothing() {
    let (node, offsets, mut client) = coordinator().await;
    for (request, code) in [
        (join(""), INVALID_REQUEST),
        (bare("a", -3), INVALID_REQUEST),
        (bare("a", 1), UNKNOWN_MEMBER_ID),
        (Beat { group_id: String::new(), ..join("a") }, INVALID_REQUEST),
        (Beat { rebalance_timeout_ms: -1, ..join("a") }, INVALID_REQUEST),
        (Beat { topic_partitions: None, ..join("a") }, INVALID_REQUEST),
        (Beat { subscribed_topic_names: None, ..join("a") }, INVALID_REQUEST),
        (Beat { rack_id: Some("r".repeat(513)), ..join("a") }, INVALID_GROUP_ID),
        (Beat { server_assignor: Some("sticky".into()), ..join("a") }, UNSUPPORTED_ASSIGNOR),
        (Beat { subscribed_topic_regex: Some("[".into()), ..join("a") }, INVALID_REGULAR_EXPRESSION),
    ] {
        assert_eq!(client.ask(request.clone()).await.error_code, code, "{request:?}");
    }
    assert!(node.proposed(offsets).is_empty());
    let request = Beat { rack_id: Some("r".repeat(512)), ..join("") };
    assert!(client.ask_in(0, request).await.member_id.is_some_and(|id| !id.is_empty()), "version 0 assigns the id");
}

#[tokio::test]
async fn a_recovered_partition_is_assigned_again_and_takes_no_commit_until_then() {
    let (node, _, ref mut client) = coordinator().await;
    let mut a = Consumer::start(client, join("a")).await;
    for (recovered, other, kept) in [(0, 1, "t1"), (1, 0, "t0")] {
        let (group, account) = (node.catalog().topic("t").unwrap().groups[recovered as usize], "lost".into());
        let replace = RecoveryCommand::Replace {
            group,
            source: None,
            node: NodeId(1),
            term: Term(1),
            given_up: Vec::new(),
            account,
        };
        node.agree(CATALOG, &replace.encode());
        assert_eq!(
            [a.commit(client, recovered).await, a.commit(client, other).await],
            [UNKNOWN_TOPIC_OR_PARTITION, NONE]
        );
        assert_eq!([a.beat(client).await, a.converge(client).await], [kept, "t0 t1"]);
        assert_eq!(a.commit(client, recovered).await, NONE);
    }
}
