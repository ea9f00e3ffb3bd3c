//! What the newest versions add: topics by id, special offsets, the expected node. And refusals that old ones can't explain.

use super::client::*;
use balsa_access::{Kind, Operation};
use bytes::Bytes;

/// The codes of a Produce, a Fetch, an OffsetCommit and an OffsetFetch that name a topic by its id.
async fn codes_by_id(client: &mut Client, id: [u8; 16]) -> [i16; 4] {
    let (mut produce, mut fetch, mut commit) =
        (produce([("", 0, small(1))]), fetch(&[("", 0, 0)]), commit("g", &[("", 0, 1)]));
    (produce.topics[0].name, fetch.topics[0].topic) = (TopicRef::Id(id), TopicRef::Id(id));
    commit.topics[0].name = TopicRef::Id(id);
    let topics = Some(vec![OffsetFetchTopic { name: TopicRef::Id(id), partition_indexes: vec![0] }]);
    let groups = vec![OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() }];
    let produced = client.ask_in(13, produce).await.responses.remove(0);
    let fetched = client.ask_in(18, fetch).await.responses.remove(0);
    let committed = client.ask_in(10, commit).await.topics.remove(0);
    let offsets =
        client.ask_in(10, OffsetFetchRequest { groups, ..Default::default() }).await.groups.remove(0).topics.remove(0);
    let is_unknown = produced.partitions[0].error_code == UNKNOWN_TOPIC_ID;
    assert_eq!(produced.partitions[0].error_message.as_ref().is_some_and(|it| it.contains("this id")), is_unknown);
    assert_eq!([produced.name, fetched.topic], [TopicRef::Id(id), TopicRef::Id(id)]);
    assert_eq!([committed.name, offsets.name], [TopicRef::Id(id), TopicRef::Id(id)]);
    [
        produced.partitions[0].error_code,
        fetched.partitions[0].error_code,
        committed.partitions[0].error_code,
        offsets.partitions[0].error_code,
    ]
}

#[tokio::test]
async fn a_topic_is_found_by_its_id_under_the_permissions_of_its_name() {
    let node = ServingNode::among(1).await;
    let _ = (node.topic("t", 1, 1), node.coordinate());
    let (mut client, id) = (Client::of(&node), node.catalog().topic("t").unwrap().id.0);
    assert_eq!(codes_by_id(&mut client, id).await, [NONE; 4]);
    assert_eq!(codes_by_id(&mut client, [9; 16]).await, [UNKNOWN_TOPIC_ID; 4]);
    let groups = vec![OffsetFetchGroup { group_id: "g".into(), ..Default::default() }];
    let all = client.ask_in(10, OffsetFetchRequest { groups, ..Default::default() }).await.groups.remove(0).topics;
    assert_eq!((&all[0].name, all[0].partitions[0].committed_offset), (&TopicRef::Id(id), 1));
    let mut ann = Client::who_may(&node, &[(Operation::Read, Kind::Group, "g")]);
    assert_eq!(codes_by_id(&mut ann, id).await, [TOPIC_AUTHORIZATION_FAILED; 4]);
}

#[tokio::test]
async fn metadata_finds_a_topic_by_its_id_if_the_name_is_null_or_empty() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    for name in [None, Some(String::new())] {
        let topics = Some(vec![MetadataRequestTopic { name: name.clone(), topic_id: [9; 16] }]);
        let unknown = Client::of(&node).ask(MetadataRequest { topics, ..Default::default() }).await.topics.remove(0);
        assert_eq!((unknown.error_code, &unknown.name), (UNKNOWN_TOPIC_ID, &name));
        let topics = Some(vec![MetadataRequestTopic { name, topic_id: node.catalog().topic("t").unwrap().id.0 }]);
        let found = Client::of(&node).ask(MetadataRequest { topics, ..Default::default() }).await.topics.remove(0);
        assert_eq!((found.error_code, found.name.as_deref()), (NONE, Some("t")));
    }
}

#[tokio::test]
async fn a_client_that_expects_another_cluster_or_node_is_told_to_bootstrap_again() {
    let node = ServingNode::among(1).await;
    let own = node.service.nodes().nodes_known().0;
    for (cluster, node_id, code) in [
        (None, -1, NONE),
        (Some(&*own), 1, NONE),
        (Some(&own), 2, REBOOTSTRAP_REQUIRED),
        (Some("another"), 1, REBOOTSTRAP_REQUIRED),
        (Some(&own), -1, INVALID_REQUEST),
    ] {
        let mut client = Client::of(&node);
        client
            .send_in(5, ApiVersionsRequest { cluster_id: cluster.map(Into::into), node_id, ..Default::default() })
            .await;
        assert_eq!(client.receive_bytes().await[4..6], code.to_be_bytes(), "{cluster:?}, {node_id}");
    }
}

#[tokio::test]
async fn a_producer_with_the_old_message_format_is_logged_once() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let (mut client, message_set) = (Client::of(&node), Bytes::from([&[0; 16][..], &[1; 19]].concat()));
    for _ in 0..2 {
        let answer = client.ask_in(2, produce([("t", 0, message_set.clone())])).await;
        assert_eq!(produced(&answer), [("t", 0, INVALID_RECORD, -1)]);
    }
    let lines = node.node.logged("message format");
    assert!(matches!(&lines[..], [line] if line.contains("tester") && line.contains("127.0.0.9")), "{lines:?}");
}
