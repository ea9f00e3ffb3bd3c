//! Who is let in, what is known of a peer, and what founders say to each other. Links on sockets are in `tests/in_process/peers`.

pub(super) mod by_hand;

use super::directory::Peer;
use super::handshake::check_answerer;
use super::inbound::caller;
use super::*;
use balsa_common::ids::{ClusterId, LogIndex};
use by_hand::{at, message, undisturbed, Node, TWO};
use futures::FutureExt;
use tokio::sync::{mpsc, Semaphore};
use tonic::Code;

const ME: NodeId = NodeId(1);

fn catalog(nodes: &[u8]) -> BTreeMap<NodeId, PeerAddress> {
    nodes.iter().map(|node| (NodeId((*node).into()), at(*node, &format!("node{node}")))).collect()
}

/// Node 1 of nodes 1 to 3, as of revision 10. It dials nobody.
async fn node() -> (Peers, mpsc::Receiver<PeerEvent>) {
    let (events, taken) = mpsc::channel(4);
    let peers = Peers::closed(PeerIdentity::founder(1), events).await;
    peers.set_peers(catalog(&[1, 2, 3]), Revision(10));
    (peers, taken)
}

fn hello(node: u32) -> wire::Hello {
    PeerIdentity::founder(node).hello(ME)
}

fn call(peers: &Peers, hello: wire::Hello) -> Result<(), Code> {
    caller(&peers.shared, Some(hello)).map(drop).map_err(|status| status.code())
}

fn known(peers: &Peers) -> Vec<u32> {
    peers.status().iter().map(|status| status.node.0).collect()
}

fn addresses(peer: &Peer) -> Vec<String> {
    peer.known.borrow().addresses().into_iter().map(String::from).collect()
}

#[tokio::test]
async fn a_node_is_let_in_as_long_as_the_newest_catalog_has_it_in_that_life() {
    let (peers, _events) = node().await;
    assert_eq!((known(&peers), call(&peers, hello(2))), (vec![2, 3], Ok(())));
    let replaced = [(NodeId(3), at(33, "node3"))].into();
    peers.set_peers(replaced, Revision(11));
    peers.set_peers(catalog(&[1, 2, 3]), Revision(10));
    assert_eq!(known(&peers), [3], "an older catalog changes nothing");
    assert_eq!([2, 3].map(|node| call(&peers, hello(node))), [Err(Code::NotFound); 2]);
    assert_eq!(call(&peers, wire::Hello { joined: 11, ..hello(2) }), Err(Code::NotFound), "the revision stays, too");
    assert_eq!(call(&peers, wire::Hello { incarnation: vec![33; 16].into(), ..hello(3) }), Ok(()));
}

#[tokio::test]
async fn a_node_that_joined_later_than_is_known_here_stays_until_a_catalog_that_knew_it_drops_it() {
    let (peers, _events) = node().await;
    assert_eq!(call(&peers, wire::Hello { joined: 12, address: "node4".into(), ..hello(4) }), Ok(()));
    peers.set_peers(catalog(&[1, 2, 3]), Revision(11));
    assert_eq!(known(&peers), [2, 3, 4]);
    assert_eq!(addresses(&peers.shared.directory.find(NodeId(4)).unwrap()), ["node4"]);
    peers.set_peers(catalog(&[1, 2, 3]), Revision(13));
    assert_eq!(known(&peers), [2, 3]);
}

#[tokio::test]
async fn only_a_caller_that_is_let_in_is_believed_where_it_is() {
    let (peers, _events) = node().await;
    let peer = peers.shared.directory.find(NodeId(2)).unwrap();
    let from = |address: &str| wire::Hello { address: address.into(), ..hello(2) };
    assert!(call(&peers, wire::Hello { incarnation: vec![9; 16].into(), ..from("wiped") }).is_err());
    assert!(call(&peers, wire::Hello { level: 1, ..from("old") }).is_err());
    assert!(peer.dial_now.notified().now_or_never().is_none());
    for no_address in ["", "with space", &"x".repeat(limits::ADDRESS_BYTES_MAX + 1)] {
        assert_eq!(call(&peers, from(no_address)), Ok(()));
    }
    assert_eq!(addresses(&peer), ["node2"]);
    assert_eq!(call(&peers, from("moved")), Ok(()));
    assert_eq!(addresses(&peer), ["moved", "node2"]);
    assert!(peer.dial_now.notified().now_or_never().is_some(), "it is called back at once");
}

#[test]
fn each_address_of_a_peer_is_tried_once_its_own_word_first() {
    let (peer, _ends) = Peer::new(NodeId(2), Some("configured".into()));
    peer.learn(Some(at(2, "catalog")), Revision(1));
    peer.hear("said".into());
    assert_eq!(addresses(&peer), ["said", "catalog", "configured"]);
    peer.hear("configured".into());
    assert_eq!(addresses(&peer), ["configured", "catalog"]);
}

#[tokio::test]
async fn the_clusters_level_is_the_catalogs_word_and_never_falls() {
    let peers = Peers::closed(PeerIdentity::founder(1), mpsc::channel::<PeerEvent>(1).0).await;
    for (revision, level, expected) in [(0, 3, None), (1, 2, Some(2)), (2, 3, Some(3)), (3, 1, Some(3))] {
        peers.set_peers([(ME, PeerAddress { level: Level(level), ..at(1, "me") })].into(), Revision(revision));
        assert_eq!(peers.cluster_level(), expected.map(Level));
    }
}

#[tokio::test]
async fn a_directory_or_cluster_that_was_given_up_is_told_so_and_never_serves() {
    let (peers, _events) = node().await;
    peers.set_given_up(vec![[3; 16], [8; 16]]);
    assert_eq!(call(&peers, hello(2)), Ok(()));
    let of_the_old_cluster = wire::Hello { cluster_id: vec![8; 16].into(), ..hello(2) };
    for hello in [hello(3), wire::Hello { joined: 99, ..hello(3) }, of_the_old_cluster] {
        let refused = caller(&peers.shared, Some(hello)).err().unwrap();
        assert_eq!(refused.code(), Code::NotFound);

        let theirs = Peers::closed(PeerIdentity::founder(3), mpsc::channel::<PeerEvent>(1).0).await;
        theirs.shared.dismissals.hear(&tonic::Status::not_found("node 3 is not a member of this cluster"));
        assert_eq!(theirs.first_contact().await, None);
        theirs.shared.dismissals.hear(&refused);
        assert!(
            matches!(theirs.first_contact().await, Some(Dismissal::GivenUp(why)) if why.contains("was recovered without"))
        );
    }
}

#[test]
fn whoever_answers_must_be_of_this_cluster_and_in_the_life_that_the_catalog_knows() {
    let answer = |hello| {
        check_answerer(&PeerIdentity::founder(1), Some(hello), NodeId(2), Some(Incarnation([2; 16])), Revision(10))
    };
    let wiped = || wire::Hello { incarnation: vec![9; 16].into(), ..hello(2) };
    assert_eq!(answer(hello(2)).map(|speaker| speaker.level), Ok(Level::NEWEST));
    assert!(matches!(answer(wire::Hello { joined: 10, ..wiped() }), Err(HandshakeError::Incarnation { .. })));
    assert!(answer(wire::Hello { joined: 11, ..wiped() }).is_ok());
    let foreign = wire::Hello { cluster_id: vec![8; 16].into(), joined: 11, ..hello(2) };
    assert!(matches!(answer(foreign), Err(HandshakeError::Cluster { .. })));
}

#[tokio::test]
async fn a_question_for_a_piece_keeps_its_meaning_and_reaches_the_driver_only_from_a_member() {
    let (peers, mut events) = node().await;
    let ask = |node, (from, end)| {
        let turn = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        fetch::answer(
            peers.shared.clone(),
            turn,
            wire::FetchRequest { hello: Some(hello(node)), group: 5, from, end, snapshot_position: None },
        )
    };
    for (range, piece) in [
        ((7, 9), Piece::Frames { from: LogIndex(7), end: LogIndex(9) }),
        ((7, 7), Piece::Base { index: LogIndex(6) }),
        ((u64::MAX, u64::MAX), Piece::Size),
        ((u64::MAX - 1, u64::MAX - 1), Piece::End),
    ] {
        let answer = async {
            let Some(PeerEvent::Asked(asked)) = events.recv().await else { panic!("it is asked") };
            assert_eq!((asked.group, asked.piece), (GroupId(5), piece));
            asked.answer("piece".into());
        };
        assert_eq!(futures::join!(ask(2, range), answer).0.unwrap().piece, "piece");
    }
    assert!(ask(4, (7, 9)).now_or_never().is_some_and(|refused| refused.is_err()) && events.is_empty());
}

#[tokio::test]
async fn a_question_goes_to_the_loop_of_its_group_and_all_loops_hear_who_is_up() {
    let (takers, mut ends): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(4)).unzip();
    let events = Events::new(takers, |group, loops| group.0 as usize % loops);
    let turn = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    events.send(PeerEvent::Asked(Asked::new(GroupId(4), Piece::Size, turn).0)).await.unwrap();
    events.send(PeerEvent::Up(NodeId(2))).await.unwrap();
    assert!(matches!(ends[1].try_recv(), Ok(PeerEvent::Asked(_))));
    assert!(ends.iter_mut().all(|end| matches!(end.try_recv(), Ok(PeerEvent::Up(NodeId(2)))) && end.is_empty()));
}

#[test]
fn messages_take_room_while_they_wait_and_are_counted_if_they_are_dropped() {
    let (peer, mut ends) = Peer::new(NodeId(2), None);
    peer.learn(Some(at(2, "node2")), Revision(1));
    let messages = || vec![wire::GroupMessage::default(); 3];
    let bytes = outbox::weight_of(&messages());
    let counts = || peer.status().map(|status| (status.queued_bytes, status.dropped_messages, status.dropped_bytes));
    (0..2).for_each(|_| peer.queue(messages()));
    assert_eq!(counts(), Some((2 * bytes, 0, 0)));
    peer.drop_queued(&ends.mailbox.try_recv().unwrap());
    assert_eq!(counts(), Some((bytes, 3, bytes as u64)));
    drop(ends);
    peer.queue(messages());
    assert_eq!(counts(), Some((bytes, 6, 2 * bytes as u64)));
}

#[tokio::test]
async fn a_node_is_reached_where_its_link_stands_until_it_is_lost() {
    let (peers, _events) = node().await;
    assert_eq!([2, 9].map(|node| peers.lost(NodeId(node)).now_or_never()), [Some(()); 2]);
    peers.set_link(NodeId(2), Some("moved"));
    assert_eq!([2, 3].map(|node| peers.reached_at(NodeId(node))), [Some("moved".into()), None]);
    let mut lost = peers.lost(NodeId(2)).boxed();
    assert_eq!((&mut lost).now_or_never(), None);
    peers.set_link(NodeId(2), None);
    assert_eq!(lost.now_or_never(), Some(()));
}

fn introduction(founders: u32) -> Introduction {
    let founder = |node: u32| Founder {
        incarnation: (node > 1).then_some(Incarnation([node as u8; 16])),
        client_address: format!("client{node}"),
        peer_address: format!("{node:0width$}", width = limits::ADDRESS_BYTES_MAX),
    };
    let founders = (1..=founders).map(|node| (NodeId(node), founder(node))).collect();
    Introduction { node: NodeId(2), cluster_id: Some(ClusterId([7; 16])), founders, level: Level::NEWEST }
}

#[test]
fn an_introduction_arrives_as_it_was_unless_it_breaks_a_rule() {
    let most = limits::NODES_MAX as u32;
    for said in [introduction(most), Introduction { cluster_id: None, ..introduction(1) }] {
        assert_eq!(Introduction::from_wire(said.to_wire(ME)), Ok(said));
    }
    assert!(Introduction::from_wire(introduction(most + 1).to_wire(ME)).is_err());
    type Case = (fn(&mut wire::Introduction), &'static str);
    let cases: [Case; 6] = [
        (|said| said.founders[1].peer_address.push('x'), "an address is too long"),
        (|said| said.founders[1].client_address.push('\n'), "an address contains invalid characters"),
        (|said| said.founders[1].peer_address = "a b".into(), "an address contains invalid characters"),
        (|said| said.founders[1].incarnation.truncate(15), "a directory id is not 16 bytes"),
        (|said| said.founders[1].node_id = 1, "it lists an initial member twice"),
        (|said| said.cluster_id.truncate(15), "the cluster id is not 16 bytes"),
    ];
    for (spoil, why) in cases {
        let mut said = introduction(2).to_wire(ME);
        spoil(&mut said);
        assert_eq!(Introduction::from_wire(said), Err(why));
    }
}

#[tokio::test]
async fn a_node_that_starts_waits_for_a_first_word_with_each_peer() {
    let (peers, _events) = node().await;
    let mut first_contact = peers.first_contact().boxed();
    let tried = |node| peers.shared.directory.find(NodeId(node)).unwrap().tried.send_replace(true);
    tried(2);
    assert_eq!((&mut first_contact).now_or_never(), None);
    tried(3);
    assert_eq!(first_contact.now_or_never(), Some(None));
}

#[tokio::test]
async fn a_node_whose_life_is_not_recorded_is_let_in_and_one_that_lacks_the_clusters_level_is_not() {
    let (peers, _events) = node().await;
    let unrecorded = PeerAddress { incarnation: None, ..at(2, "node2") };
    let newest = PeerAddress { level: Level::NEWEST, ..at(3, "node3") };
    peers.set_peers([(NodeId(2), unrecorded), (NodeId(3), newest)].into(), Revision(11));
    let previous = |node| wire::Hello { level: Level::FLOOR.0, ..hello(node) };
    assert_eq!(call(&peers, wire::Hello { incarnation: vec![9; 16].into(), ..previous(2) }), Ok(()));
    assert_eq!([previous(3), hello(3)].map(|hello| call(&peers, hello)), [Err(Code::FailedPrecondition), Ok(())]);
}

#[tokio::test]
async fn a_node_that_began_anew_after_what_is_known_here_takes_the_place_of_its_former_life() {
    let (peers, _events) = node().await;
    let anew = wire::Hello { incarnation: vec![22; 16].into(), joined: 12, address: "anew".into(), ..hello(2) };
    assert_eq!(call(&peers, anew), Ok(()));
    peers.set_peers(catalog(&[1, 2, 3]), Revision(11));
    assert_eq!(call(&peers, hello(2)), Err(Code::NotFound));
}

#[tokio::test]
async fn only_the_last_word_on_who_was_given_up_counts() {
    let (peers, _events) = node().await;
    [2, 3].into_iter().for_each(|life| peers.set_given_up(vec![[life; 16]]));
    assert_eq!([2, 3].map(|node| call(&peers, hello(node))), [Ok(()), Err(Code::NotFound)]);
}

#[tokio::test]
async fn the_last_reasons_of_refusals_are_remembered_once_each() {
    let (peers, _events) = node().await;
    let refuse = |node| {
        assert!(call(&peers, hello(node)).is_err());
        let remembered = peers.shared.rejections.lock();
        (remembered.len(), remembered[0].starts_with(&format!("node {node} ")))
    };
    assert_eq!([20, 21, 20].map(refuse), [(1, true), (2, true), (2, false)]);
    assert_eq!(Vec::from_iter((22..40).map(refuse)).pop(), Some((REJECTIONS_REMEMBERED, true)));
    assert_eq!(refuse(20), (REJECTIONS_REMEMBERED, true), "it was forgotten, and is logged again");
}

#[test]
fn an_address_has_300_visible_characters_at_most() {
    let texts = ["x", &"x".repeat(300), &"x".repeat(301), "", "a b", "é:1"].map(is_address);
    assert_eq!(texts, [true, true, false, false, false, false]);
}

#[test]
fn a_peer_without_a_link_gets_no_command_and_one_that_is_dropped_gives_its_room_back() {
    let (peer, mut ends) = Peer::new(NodeId(2), None);
    let call = |bytes: usize| peer.call(GroupId(1), vec![0; bytes].into(), false).err();
    assert_eq!((call(1), ends.calls.len()), (Some(NotSent::NotConnected { node: NodeId(2) }), 0));
    peer.set_up(Some("node2".into()));
    let (limit, overhead) = (limits::FORWARD_HELD_BYTES_MAX, forward::COMMAND_OVERHEAD_BYTES);
    assert_eq!(call(limit - 2 * overhead), None);
    assert_eq!(call(1), Some(NotSent::Overloaded { node: NodeId(2), held: limit - overhead, limit }));
    assert_eq!(call(0), None);
    assert!(peer.call(GroupId(2), "renew".into(), true).is_ok(), "records leave coordination its share");
    drop(ends.calls.try_recv());
    assert_eq!(call(1), None);
}

#[tokio::test]
async fn a_piece_is_taken_only_from_the_life_that_the_catalog_knows_and_an_empty_one_is_none() {
    let base = Piece::Base { index: LogIndex(6) };
    let frames = Piece::Frames { from: LogIndex(7), end: LogIndex(9) };
    for (piece, life, answer, is_taken) in [
        (frames, 2, "piece", true),
        (base, 2, "piece", true),
        (Piece::Size, 2, "", false),
        (Piece::End, 9, "piece", false),
    ] {
        let outcome = undisturbed(async || {
            let ((one, _ends), (mut two, there)) = (Node::start(), Node::second().await);
            one.learn(Some(at(life, &there)));
            one.peers.set_link(TWO, Some(&there));
            let answering = async {
                let Some(PeerEvent::Asked(asked)) = two.events.recv().await else { panic!("it is asked") };
                let question = (asked.group, asked.piece);
                asked.answer(answer.into());
                question
            };
            futures::join!(one.peers.fetch(TWO, GroupId(5), piece), answering)
        });
        assert_eq!(outcome.await, (is_taken.then(|| answer.into()), (GroupId(5), piece)));
    }
}

#[tokio::test]
async fn a_node_that_the_catalog_names_gets_a_link_and_a_lane_and_a_shutdown_sends_what_waits() {
    let outcome = undisturbed(async || {
        let (server, (mut two, _ends)) = (PeerServer::on_loopback().await, Node::behind(PeerServer::in_memory(), 2, 3));
        two.peers.set_peers([(ME, at(1, &server.local_address().to_string()))].into(), Revision(11));
        let (mut one, _ends) = Node::behind(server, 1, 2);
        two.events.recv().await;
        let dropping = async { drop(one.events.recv().await) };
        let (outcome, ()) = futures::join!(two.peers.forward(ME, GroupId(1), Bytes::new()), dropping);
        two.peers.send(ME, vec![message(4, 0)]);
        two.peers.shutdown().await;
        (outcome, one.heard(), two.peers.reached_at(ME))
    });
    assert_eq!(outcome.await, (Err(ForwardError::Broken { node: ME }), vec!["2 sent [4]".to_owned()], None));
}

#[tokio::test]
async fn the_first_level_is_one_and_a_catalog_of_the_same_revision_still_counts() {
    let peers = Peers::closed(PeerIdentity::founder(1), mpsc::channel::<PeerEvent>(1).0).await;
    for address in ["first", "second"] {
        peers.set_peers([(TWO, PeerAddress { level: Level(1), ..at(2, address) })].into(), Revision(1));
        assert_eq!(addresses(&peers.shared.directory.find(TWO).unwrap()), [address]);
    }
    assert_eq!(peers.cluster_level(), Some(Level(1)));
}

#[tokio::test]
async fn the_nodes_of_the_configuration_are_peers_from_the_start_and_stay_known_at_those_addresses() {
    let (me, log) = (PeerIdentity::founder(1), balsa_common::telemetry::silent_logger());
    let peers = [1, 2].map(|node| (NodeId(node), at(node as u8, by_hand::NO_URL))).into();
    let options = PeersOptions {
        me,
        address: "here".into(),
        peers,
        seed: 0,
        timeout_factor: 1,
        sequences: Default::default(),
        log,
    };
    let peers = Peers::start(PeerServer::in_memory(), options, mpsc::channel::<PeerEvent>(1).0);
    assert_eq!((known(&peers), peers.cluster_level(), peers.left().now_or_never()), (vec![2], None, None));
    peers.set_peers([(TWO, at(2, "no other url"))].into(), Revision(1));
    assert_eq!(addresses(&peers.shared.directory.find(TWO).unwrap()), ["no other url", by_hand::NO_URL]);
    assert_eq!(peers.shared.hello(TWO).address, "here");
}
