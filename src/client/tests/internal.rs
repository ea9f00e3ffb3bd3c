//! What only nodes, commands and state machines ask of the client, against a scripted server.

use crate::stand_in::StandIn;
use crate::Outcome::{DidNotHappen, MayHaveHappened};
use crate::{Client, ClientError, ClientOptions, JoinRequest, LogPiece, Subscription, SubscriptionOptions};
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId};
use balsa_common::wire;
use balsa_net::tls::TlsMode;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

async fn scripted(rules: &str) -> (StandIn, Client) {
    let (server, timeout) = (StandIn::start(rules).await, PATIENCE);
    let options = ClientOptions { timeout, attempt_timeout: timeout, connect_timeout: timeout, ..Default::default() };
    let client = Client::connect(vec![server.address.clone()], options).unwrap();
    (server, client)
}

async fn until(holds: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "it never holds");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn joining() -> JoinRequest {
    JoinRequest {
        node: NodeId(4),
        incarnation: Incarnation(*b"this incarnation"),
        former: Some(Incarnation(*b"that incarnation")),
        client_address: "clients".into(),
        peer_address: "peers".into(),
        version: "1.2.3".into(),
        tls_nodes: TlsMode::Only,
    }
}

#[tokio::test]
async fn a_node_that_joins_is_given_a_place_or_a_level_to_come_to() {
    let (server, client) =
        scripted("Join: level=2 replica=7 revision=9 peer_address=p | level=3 | replica=8 | peer_address=p").await;
    for expected in [(2, 7, 9, "p"), (3, 0, 0, ""), (0, 8, 0, "")] {
        let it = client.join(&joining()).await.unwrap();
        assert_eq!((it.level.0, it.replica.0, it.revision.0, &*it.peer_address), expected);
    }
    let error = client.join(&JoinRequest { former: None, tls_nodes: TlsMode::Off, ..joining() }).await.unwrap_err();
    assert_eq!(
        (&*error.to_string(), error.outcome()),
        ("invalid response from p: the node was not assigned a replica id", MayHaveHappened)
    );
    let (who, place) =
        ("Join node=4 incarnation=\"this incarnation\"", "client_address=clients peer_address=peers version=1.2.3");
    let expected = [format!("{who} former=\"that incarnation\" {place} tls_nodes=2"), format!("{who} {place}")];
    assert_eq!(server.asked("Join")[2..], expected);
}

#[tokio::test]
async fn a_log_is_copied_from_the_chosen_server_until_that_fails() {
    let chosen = StandIn::start("CopyLog: piece=chosen | piece=chosen | refuse NO_LEADER").await;
    let (any, client) = scripted("CopyLog: piece=any").await;
    let (mut at, frames) = (Some(chosen.address.clone()), LogPiece::Frames { from: LogIndex(3), end: LogIndex(9) });
    for (piece, from) in [(LogPiece::Newest, "chosen"), (LogPiece::Oldest, "chosen"), (frames, "any"), (frames, "any")]
    {
        assert_eq!(client.copy_log(&mut at, GroupId(5), piece).await.unwrap(), from);
        assert_eq!(at.is_some(), from == "chosen");
    }
    let of_frames = "CopyLog group=5 frames={from=3 end=9}";
    assert_eq!(chosen.asked(""), ["CopyLog group=5", "CopyLog group=5 oldest=true", of_frames]);
    assert_eq!(any.asked(""), [of_frames; 2]);

    let range = Some(wire::IndexRange { from: 3, end: 9 });
    let piece_of =
        |(oldest, frames)| LogPiece::from(&wire::CopyLogRequest { group: 5, oldest, frames, ..Default::default() });
    assert_eq!(
        [(false, None), (true, None), (true, range)].map(piece_of),
        [LogPiece::Newest, LogPiece::Oldest, frames]
    );
}

#[tokio::test]
async fn a_topic_with_a_silent_partition_has_no_size() {
    let (_, client) =
        scripted("MeasureTopics: topics=[{name=a records=1} {name=b silent_partitions=1} {name=c records=3}]").await;
    let sizes = client.topic_sizes().await.unwrap();
    assert_eq!(Vec::from_iter(sizes.iter().map(|(name, size)| (name.as_str(), size.records))), [("a", 1), ("c", 3)]);
}

#[tokio::test]
async fn a_change_of_rights_and_a_recovery_are_never_asked_for_twice() {
    let (server, client) = scripted("").await;
    let (harmful, harmless, read) = ((1, MayHaveHappened), (2, MayHaveHappened), (2, DidNotHappen));
    macro_rules! check {
        ($request:literal, $call:expr, $expected:expr) => {
            server.forget_requests();
            server.on(concat!($request, ": break | refuse INVALID_ARGUMENT"));
            let (outcome, (times, expected)) = ($call.await.err().expect($request).outcome(), $expected);
            assert_eq!((server.asked(""), outcome), (vec![$request.to_owned(); times], expected));
        };
    }
    check!("ChangeAccess", client.change_access(&[]), harmful);
    check!("RecoverPartition topic=t partition=2 group=7", client.recover_partition(("t", 2), 7), harmful);
    check!("ListAccounts read_through=3", client.accounts(3), harmless);
    check!("RecoverPartition topic=t partition=2", client.recover_partition(("t", 2), 0), read);
    check!("DescribeAccess", client.describe_access(), read);
    check!("IssueToken lasts_ms=70", client.issue_token(70), read);
    check!("ListRefusals", client.refusals(), read);
    check!("MeasureTopics", client.topic_sizes(), read);
    check!("Status", client.tls_of_nodes(), read);
    check!("CopyLog group=5", client.copy_log(&mut None, GroupId(5), LogPiece::Newest), read);
    server.on("Join: break | replica=1");
    client.join(&joining()).await.unwrap();
}

#[tokio::test]
async fn damage_is_looked_for_in_one_replica_alone() {
    let kept = "first_index=2 end_index=5 hash=$HASH results=$HASH";
    let (server, client) = scripted(&format!(
        "Status: nodes=[{{id=1 address=$HERE}} {{id=2 address=$HERE}}]
         DescribeTopic: name=t partitions=[{{replicas=[1 2]}} {{partition=1 replicas=[1 2]}}]
         Verify: {kept}
         Verify through_index=4: {kept} through_index=4
         Verify partition=1 through_index=4: {kept} damage={{reason=rot}}"
    ))
    .await;
    let damage_in = async |partition| client.verify(Some("t")).await.unwrap().damage_in(partition, NodeId(2)).await;
    assert_eq!([damage_in(0).await, damage_in(1).await], [None, Some("rot".to_owned())]);
    assert_eq!(server.asked("Verify").len(), 4);
}

#[tokio::test]
async fn the_reader_of_a_dropped_subscription_ends_whatever_its_server_does() {
    for read in ["refuse NO_LEADER", "- ; hang", r#"batches=[{batch="0@1: a"}] ; hang"#] {
        let (_, client) = scripted(&format!(
            "DescribeTopic: partitions=[{{}}]\nListTopics: topics=[{{name=t id=i}}]\nTail: -\nRead: {read}"
        ))
        .await;
        let silence = if read.starts_with('-') { Duration::from_millis(10) } else { 2 * PATIENCE };
        let options = SubscriptionOptions { follow: true, silence, ..SubscriptionOptions::default() };
        drop(Subscription::open_pinned(&client, "t", "i", options, [].into()).await.unwrap());
        until(|| Arc::strong_count(&client.shared) == 1).await;
    }
}

#[tokio::test]
async fn a_machines_reader_pauses_behind_a_refusal() {
    let (server, client) = scripted("DescribeTopic: partitions=[{}]\nTail: -\nRead: refuse OVERLOADED").await;
    let began = std::time::Instant::now();
    let options = SubscriptionOptions { follow: true, silence: PATIENCE, ..SubscriptionOptions::default() };
    let _reading = Subscription::open_pinned(&client, "t", "i", options, [].into()).await.unwrap();
    until(|| server.asked("Read").len() >= 6).await;
    assert!(began.elapsed() >= Duration::from_millis(5 + 10 + 20 + 30 + 30));
}

#[tokio::test]
async fn a_server_that_is_late_for_its_first_word_was_asked_nothing() {
    let mute = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (_, client)) = (mute.local_addr().unwrap().to_string(), scripted("").await);
    let call = |_| async { Ok(tonic::Response::new(())) };
    let error = client.attempt(&address, Duration::from_millis(20), call, std::future::ready(())).await.unwrap_err();
    assert!(matches!(&error, ClientError::Unreachable { tried } if tried[0].0 == address), "{error}");
    assert!(error.to_string().contains("no Balsa node responded"), "{error}");
}

#[cfg(feature = "server")]
#[test]
fn a_password_and_a_token_become_headers_and_a_name_has_no_colon() {
    let authority = rcgen::generate_simple_self_signed(vec!["authority".to_owned()]).unwrap().cert.der().to_vec();
    let pem = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, authority);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{pem}\n-----END CERTIFICATE-----\n");
    let tls = crate::Tls::trusting(pem.as_bytes()).unwrap();
    assert_eq!(
        tls.clone().with_password("ann", "a:b").unwrap().authorization.0.unwrap()(false).unwrap(),
        "Basic YW5uOmE6Yg=="
    );
    assert_eq!(tls.clone().with_token(" t\n").unwrap().authorization.0.unwrap()(false).unwrap(), "Bearer t");
    let refused = tls.with_password("a:nn", "b").unwrap_err();
    assert_eq!(refused.to_string(), "a user name cannot contain a colon; pass the password separately");
}

#[test]
fn a_batch_keeps_to_the_bounds_of_both_its_topic_and_this_program() {
    let topic = |batch_bytes_max| crate::Topic::from(wire::Topic { batch_bytes_max, ..Default::default() });
    assert_eq!([0, 500, 17 << 20].map(|bytes| topic(bytes).batch_bytes_allowed()), [1 << 20, 500, 16 << 20]);
}

#[tokio::test]
async fn each_node_is_told_with_its_own_tls_if_it_has_answered() {
    let (_, client) = scripted("Status: nodes=[{id=1} {id=2} {id=3}] tls=[{node=3 fault=c} {node=1 fault=a}]").await;
    let faults = client.tls_of_nodes().await.unwrap().into_iter().map(|(node, tls)| (node, tls.map(|tls| tls.fault)));
    assert_eq!(Vec::from_iter(faults), [(1, Some("a".to_owned())), (2, None), (3, Some("c".to_owned()))]);
}

#[tokio::test]
async fn the_others_are_asked_about_a_silent_leader_after_one_attempts_time_and_then_every_200_ms() {
    let leader = StandIn::start("").await;
    let led = |term, address: &str| format!("name=t partitions=[{{leader={{term={term} address={address}}}}}]");
    let other = StandIn::start(&format!("DescribeTopic: {} | {}", led(1, &leader.address), led(2, "$HERE"))).await;
    let options = ClientOptions { attempt_timeout: Duration::from_millis(50), ..ClientOptions::default() };
    let client = Client::connect(vec![leader.address.clone(), other.address.clone()], options).unwrap();
    let began = std::time::Instant::now();
    tokio::time::timeout(PATIENCE, client.superseded(&leader.address, "t", 0)).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(250) && leader.asked("").is_empty());
    assert!(other.asked("").iter().all(|request| request == "DescribeTopic name=t"));
}

#[tokio::test]
async fn a_call_that_is_refused_for_the_moment_again_and_again_ends_with_its_time() {
    let (server, timeout) = (StandIn::start("Tail: refuse NO_LEADER").await, Duration::from_millis(50));
    let options = ClientOptions { timeout, unreachable_timeout: 2 * PATIENCE, ..ClientOptions::default() };
    let (client, began) = (Client::connect(vec![server.address.clone()], options).unwrap(), std::time::Instant::now());
    let error = tokio::time::timeout(PATIENCE, client.tail("t", 0, false)).await.expect("it gives up").unwrap_err();
    assert!(began.elapsed() >= timeout && error.outcome() == DidNotHappen, "{error}");
}

#[tokio::test]
async fn a_machines_reader_reads_only_the_topic_that_has_both_its_name_and_its_id() {
    let gone = Err("topic t was deleted; if there is one of that name, it is another".to_owned());
    for (topics, expected) in [("{name=a id=j} {name=t id=i}", Ok(1)), ("{name=a id=i} {name=t id=j}", gone)] {
        let (_, client) = scripted(&format!(
            "DescribeTopic: partitions=[{{}}]\nListTopics: topics=[{topics}]\nTail: -\nRead: batches=[{{batch=\"0@1: a\"}}]"
        ))
        .await;
        let mut reader =
            Subscription::open_pinned(&client, "t", "i", SubscriptionOptions::default(), [].into()).await.unwrap();
        assert_eq!(reader.next().await.unwrap().map(|chunk| chunk.count).map_err(|error| error.to_string()), expected);
    }
}

#[tokio::test]
async fn a_call_asks_each_server_once_between_two_pauses() {
    use crate::{log_client, Repeat};
    let (first, _) = scripted("").await;
    let (second, client) = scripted("Tail: refuse NO_LEADER").await;
    let connections = &client.shared.connections;
    connections.learn_server(&first.address);
    connections.channel(&first.address).await.unwrap();
    let channel = connections.channel(&second.address).await.unwrap();
    let refusal = log_client(channel).tail(wire::TailRequest::default()).await.unwrap_err();
    // Each try is answered at once, so the call waits only in its pauses.
    let tries = std::cell::Cell::new(0);
    let answer = |_, ()| {
        let is_early = tries.replace(tries.get() + 1) < 6;
        std::future::ready(if is_early { Err(refusal.clone()) } else { Ok(tonic::Response::new(())) })
    };
    let (mut call, mut pauses) = (std::pin::pin!(client.call(None, Repeat::Harmless, (), answer)), Vec::new());
    let watched = std::future::poll_fn(|context| {
        let polled = std::future::Future::poll(call.as_mut(), context);
        pauses.extend(polled.is_pending().then(|| tries.get()));
        polled
    });
    watched.await.unwrap();
    pauses.dedup();
    assert_eq!(pauses, [2, 4, 6]);
}

#[tokio::test]
async fn leaders_stay_known_when_a_description_fails_and_one_may_be_named_without_an_address() {
    let (_, client) = scripted(
        "DescribeTopic: name=t partitions=[{leader={node=2 address=$HERE}} {partition=1 leader={node=3}}] \
            | refuse INVALID_ARGUMENT",
    )
    .await;
    let leader = client.describe_topic("t").await.unwrap().partitions.remove(1).leader.unwrap();
    assert_eq!((leader.node, &*leader.address), (NodeId(3), ""));
    client.describe_topic("t").await.unwrap_err();
    assert!(client.shared.connections.leader_of("t", 0).is_some());
}

#[tokio::test]
async fn a_reader_ends_at_its_count_and_an_answer_without_records_puts_nothing_at_hand() {
    for (read, has_ready) in [(r#"batches=[{batch="0@1: a"}] ; hang"#, true), ("-", false)] {
        let (_, client) = scripted(&format!("DescribeTopic: partitions=[{{}}]\nTail: -\nRead: {read}")).await;
        let options = SubscriptionOptions { count_max: Some(1), silence: 2 * PATIENCE, ..Default::default() };
        let subscription = Subscription::open(&client, "t", options).await.unwrap();
        until(|| Arc::strong_count(&client.shared) == 1).await;
        assert_eq!(subscription.has_ready(), has_ready);
    }
}

#[tokio::test]
async fn the_verification_of_one_topic_leaves_the_catalog_out() {
    let (_, client) = scripted(
        "Status: nodes=[{id=1 address=$HERE}]
         DescribeTopic: name=t partitions=[{replicas=[1]}]
         Verify: refuse NO_LEADER",
    )
    .await;
    let (mut verification, mut topics) = (client.verify(Some("t")).await.unwrap(), Vec::new());
    while let Some(step) = verification.next().await {
        if let crate::VerifyStep::Partition(partition) = step {
            topics.push(partition.topic);
        }
    }
    assert_eq!(topics, ["t"]);
}

#[tokio::test]
async fn a_call_tries_every_server_however_long_the_first_took_to_fail() {
    let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (server, _) = scripted("Tail: -").await;
    let options = ClientOptions { attempt_timeout: PATIENCE, ..ClientOptions::default() };
    let client = Client::connect(vec![frozen.local_addr().unwrap().to_string(), server.address.clone()], options);
    client.unwrap().tail("t", 0, false).await.unwrap();
}

#[tokio::test]
async fn a_change_that_is_refused_until_its_deadline_did_not_happen() {
    use crate::{log_client, Repeat};
    let (server, timeout) = (StandIn::start("Tail: refuse NO_LEADER").await, Duration::from_millis(100));
    let options = ClientOptions { timeout, connect_timeout: PATIENCE, ..ClientOptions::default() };
    let client = Client::connect(vec![server.address.clone()], options).unwrap();
    let channel = client.shared.connections.channel(&server.address).await.unwrap();
    let refusal = log_client(channel).tail(wire::TailRequest::default()).await.unwrap_err();
    let first = std::cell::OnceCell::new();
    let refuse = |_, ()| async {
        if first.get_or_init(std::time::Instant::now).elapsed() >= timeout {
            std::future::pending::<()>().await;
        }
        Err::<tonic::Response<()>, _>(refusal.clone())
    };
    let error = client.call(None, Repeat::Harmful, (), refuse).await.unwrap_err();
    assert_eq!((error.outcome(), error.reason()), (DidNotHappen, Some(crate::Reason::NoLeader)));
}
