//! Incremental fetches.

use super::client::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_common::ids::GroupId;
use balsa_common::limits::FETCH_SESSIONS_BYTES_MAX;

/// Each reported partition, with the offsets of its batches or its error code.
type Reported = Vec<(i32, Result<Vec<u64>, i16>)>;

struct Session {
    client: Client,
    id: i32,
    epoch: i32,
}

impl Session {
    /// At the start of the three partitions of `t`.
    async fn open(client: Client) -> Session {
        let mut session = Session { client, id: 0, epoch: 0 };
        assert_eq!(session.poll(fetch(&[0, 1, 2].map(|partition| ("t", partition, 0)))).await.len(), 3);
        assert_ne!(session.id, 0);
        session
    }

    async fn ask(&mut self, request: FetchRequest) -> FetchResponse {
        let request = FetchRequest { session_id: self.id, session_epoch: self.epoch, max_wait_ms: 0, ..request };
        self.epoch += 1;
        self.client.ask(request).await
    }

    async fn poll(&mut self, request: FetchRequest) -> Reported {
        let response = self.ask(request).await;
        assert_eq!(response.error_code, NONE);
        self.id = response.session_id;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Vec::from_iter(partitions.map(|it| it.partition_index)).into_iter().zip(fetched(response)).collect()
    }
}

async fn opened() -> (ServingNode, Vec<GroupId>, Session) {
    let node = ServingNode::among(1).await;
    let groups = node.topic("t", 3, 1);
    let session = Session::open(Client::of(&node)).await;
    (node, groups, session)
}

fn forget(partitions: &[i32]) -> FetchRequest {
    let forgotten_topics = vec![ForgottenTopic { topic: "t".into(), partitions: partitions.to_vec() }];
    FetchRequest { forgotten_topics, ..fetch(&[]) }
}

#[tokio::test]
async fn only_records_new_offsets_and_errors_are_reported_and_only_the_client_moves_its_position() {
    let (node, groups, mut session) = opened().await;
    assert_eq!(session.poll(fetch(&[])).await, []);
    node.append(groups[1], small(2));
    for _ in 0..2 {
        assert_eq!(session.poll(fetch(&[])).await, [(1, Ok(vec![0]))]);
    }
    assert_eq!(session.poll(fetch(&[("t", 1, 2)])).await, []);
    node.trim(groups[1], 1);
    assert_eq!(session.poll(fetch(&[])).await, [(1, Ok(vec![]))]);
    for request in [fetch(&[("t", 1, 0)]), fetch(&[])] {
        assert_eq!(session.poll(request).await, [(1, Err(OFFSET_OUT_OF_RANGE))]);
    }
    assert_eq!(session.poll(fetch(&[("t", 1, 2)])).await, [(1, Ok(vec![]))]);
}

#[tokio::test]
async fn partitions_can_be_forgotten_and_added_and_the_session_ends_with_the_last() {
    let (node, groups, mut session) = opened().await;
    node.append(groups[1], small(2));
    assert_eq!(session.poll(forget(&[1, 2, 9])).await, []);
    assert_eq!(session.poll(fetch(&[("t", 2, 0)])).await, [(2, Ok(vec![]))]);
    assert_eq!((session.poll(forget(&[0, 2])).await, session.id), (vec![], 0));
}

#[tokio::test]
async fn partitions_take_turns_if_the_response_has_space_for_only_one() {
    let (node, groups, mut session) = opened().await;
    groups.iter().for_each(|group| node.append(*group, small(2)));
    for partition in [0, 1, 2, 0, 1] {
        let mut reported = session.poll(FetchRequest { max_bytes: 1, ..fetch(&[]) }).await;
        reported.retain(|(_, batches)| *batches != Ok(vec![]));
        assert_eq!(reported, [(partition, Ok(vec![0]))]);
    }
}

#[tokio::test]
async fn a_session_needs_its_connection_and_its_next_epoch_and_can_be_closed() {
    let (node, _, mut session) = opened().await;
    let mut other = Session { id: session.id, ..Session::open(session.client.sibling()).await };
    assert_eq!(other.ask(fetch(&[])).await.error_code, FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(session.poll(fetch(&[])).await, []);
    session.epoch -= 1;
    assert_eq!(session.ask(fetch(&[])).await.error_code, INVALID_FETCH_SESSION_EPOCH);

    let mut closed = Session { epoch: -1, ..Session::open(Client::of(&node)).await };
    let last = closed.ask(fetch(&[("t", 0, 0)])).await;
    assert_eq!((last.session_id, fetched(last)), (0, vec![Ok(vec![])]));
    closed.epoch = 1;
    assert_eq!(closed.ask(fetch(&[])).await.error_code, FETCH_SESSION_ID_NOT_FOUND);
}

#[tokio::test]
async fn a_revoked_permission_takes_effect_within_a_session() {
    let node = ServingNode::among(1).await;
    node.topic("t", 3, 1);
    let mut session = Session::open(Client::who_may(&node, &[(Operation::Read, Kind::Topic, "t")])).await;
    node.change_rights_at_once(vec![AccessChange::Revoke(right("ann", Operation::Read, Kind::Topic, "t"))]);
    assert_eq!(session.poll(fetch(&[])).await, [0, 1, 2].map(|it| (it, Err(TOPIC_AUTHORIZATION_FAILED))));
}

#[tokio::test]
async fn without_memory_for_a_session_a_fetch_is_served_in_full() {
    let (_node, _, mut first) = opened().await;
    let name = "x".repeat(30_000);
    let count = FETCH_SESSIONS_BYTES_MAX / 2 / name.len() + 1;
    let half = fetch(&Vec::from_iter((0..count as i32).map(|partition| (&*name, partition, 0))));
    first.poll(half.clone()).await;
    let mut second = Session { client: first.client.sibling(), id: 0, epoch: 0 };
    assert_eq!((second.poll(half.clone()).await.len(), second.id), (count, 0));

    (first.epoch, second.epoch) = (-1, 0);
    first.poll(fetch(&[])).await;
    second.poll(half).await;
    assert_ne!(second.id, 0, "a closed session frees its memory");
}
