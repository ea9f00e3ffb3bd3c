//! What the receiving end hands on, when it acknowledges that, and when it ends.

use super::*;
use crate::tests::by_hand::{at, message, poll, stream, Node, NO_URL, ONE, TWO};
use crate::{PeerIdentity, Stage};
use balsa_common::ids::{NodeId, ReplicaId, Revision};
use prost::Message;
use raft::eraftpb::{self, Entry, Snapshot};
use tokio::sync::Semaphore;
use tokio_stream::StreamExt;

/// The other end of a stream.
struct Far {
    frames: mpsc::UnboundedSender<wire::LinkFrame>,
    replies: mpsc::Receiver<Result<wire::LinkReply, Status>>,
}

/// A link of node 2 that was let in. One reply can wait.
fn inbound(node: &Node) -> (Inbound, Far) {
    let ((sender, frames), (replies, sent)) = (stream(), mpsc::channel(1));
    let (peer, speaker, accepted) = caller(&node.shared, Some(PeerIdentity::founder(2).hello(ONE))).unwrap();
    let (shared, (taken, unacknowledged, unacknowledged_bytes)) = (node.shared.clone(), Default::default());
    let inbound = Inbound {
        shared,
        peer,
        speaker,
        accepted,
        frames,
        replies,
        last_report: Default::default(),
        taken,
        unacknowledged,
        unacknowledged_bytes,
    };
    (inbound, Far { frames: sender, replies: sent })
}

fn batch(messages: Vec<wire::GroupMessage>) -> wire::Batch {
    wire::Batch { messages, clock_ms: 77, free_bytes: 900, reserve_reached: true, ..Default::default() }
}

impl Far {
    fn send(&self, frame: Frame) {
        self.frames.send(wire::LinkFrame { frame: Some(frame) }).unwrap();
    }

    fn reply(&mut self) -> Option<Reply> {
        self.replies.try_recv().ok()?.unwrap().reply
    }
}

#[test]
fn what_is_small_beside_its_batch_does_not_keep_it_in_memory() {
    let entry = |bytes: usize| Entry { data: vec![7; bytes].into(), ..Entry::default() };
    let snapshot = Snapshot { data: vec![9; 100].into(), ..Snapshot::default() };
    let messages = [
        eraftpb::Message { entries: vec![entry(300 << 10), entry(300)], ..eraftpb::Message::default() },
        eraftpb::Message { snapshot: Some(Box::new(snapshot)), ..eraftpb::Message::default() },
    ];
    let wrap =
        |message: eraftpb::Message| wire::GroupMessage { group: 1, message: Some(Box::new(message)), digest: None };
    let sent = wire::Batch { messages: messages.into_iter().map(wrap).collect(), ..wire::Batch::default() };
    let memory = Bytes::from(sent.encode_to_vec());
    let mut came = wire::Batch::decode(memory.clone()).expect("what was encoded decodes");
    assert!(!memory.is_unique(), "what is decoded shares the memory");
    part_small(&mut came.messages);
    assert_eq!(came, sent);
    let mut entries = came.messages[0].message.take().expect("it is there").entries;
    let large = entries.remove(0);
    assert!(!memory.is_unique(), "the large one is not copied");
    drop(large);
    assert!(memory.is_unique(), "what is left has memory of its own: {} and {:?}", entries.len(), came.messages[1]);
}

#[test]
fn an_entry_that_came_alone_in_a_large_buffer_does_not_keep_it_either() {
    let memory = Bytes::from(vec![1; limits::PEER_BATCH_BYTES_MAX]);
    let entry = eraftpb::Entry { data: memory.slice(..20_000), ..eraftpb::Entry::default() };
    let message = eraftpb::Message { entries: vec![entry], ..eraftpb::Message::default() };
    part_small(&mut [wire::GroupMessage { group: 1, message: Some(Box::new(message)), digest: None }]);
    assert!(memory.is_unique());
}

#[tokio::test]
async fn a_caller_is_greeted_gives_its_turn_back_and_has_its_batches_handed_on_whole() {
    let ((mut node, _ends), (frames, incoming), turns) = (Node::start(), stream(), Arc::new(Semaphore::new(1)));
    let messages = vec![message(4, 10), message(3, 20)];
    for frame in [Frame::Hello(PeerIdentity::founder(2).hello(ONE)), Frame::Batch(batch(messages.clone()))] {
        frames.send(wire::LinkFrame { frame: Some(frame) }).unwrap();
    }
    let turn = turns.clone().try_acquire_owned().unwrap();
    let mut replies = accept(node.shared.clone(), turn, incoming).await.unwrap();
    let greeting = Reply::Hello(wire::Hello { padding: vec![0; 9_000].into(), ..PeerIdentity::founder(1).hello(TWO) });
    assert_eq!((replies.next().await.unwrap().unwrap().reply, turns.available_permits()), (Some(greeting), 1));
    drop(frames);
    while replies.next().await.is_some() {}
    let Ok(PeerEvent::Messages { from, messages: came, clock, free_bytes, reserve_reached }) = node.events.try_recv()
    else {
        panic!("a batch came");
    };
    assert_eq!((from, came, clock.0, free_bytes, reserve_reached), (TWO, messages, 77, 900, true));
}

#[tokio::test]
async fn sixteen_batches_or_a_megabyte_are_acknowledged_at_a_time() {
    let half = (512 << 10) - weight_of(&[message(1, 0)]);
    for (bytes, batches, expected) in [(0, 33, [16, 32]), (half, 5, [2, 4]), (half - 1, 7, [3, 6])] {
        let (node, _ends) = Node::start();
        let ((mut inbound, mut far), mut replies) = (inbound(&node), Vec::new());
        for number in 1..=batches {
            inbound.deliver(batch(vec![message(1, bytes)])).await.unwrap();
            replies.extend(far.reply().map(|reply| (number, reply)));
        }
        assert_eq!(replies, expected.map(|number| (number, Reply::Received(number))));
    }
}

#[tokio::test]
async fn an_acknowledgement_that_found_no_room_comes_with_the_next_batch() {
    let (node, _ends) = Node::start();
    let (mut inbound, mut far) = inbound(&node);
    for (batches, acknowledged) in [(32, 16), (1, 33)] {
        for _ in 0..batches {
            inbound.deliver(batch(Vec::new())).await.unwrap();
        }
        assert_eq!(far.reply(), Some(Reply::Received(acknowledged)));
    }
}

#[tokio::test]
async fn what_is_handed_on_does_not_keep_the_buffer_that_it_came_in() {
    let ((node, _ends), memory, mut small) = (Node::start(), Bytes::from(vec![1; 1_000]), message(1, 0));
    let entry = &mut small.message.as_mut().unwrap().entries[0];
    (entry.data, entry.context) = (memory.slice(..10), memory.slice(10..20));
    inbound(&node).0.deliver(batch(vec![small])).await.unwrap();
    assert!(memory.is_unique() && node.events.len() == 1);
}

#[tokio::test]
async fn a_batch_with_a_message_in_anothers_name_ends_the_link_and_nothing_of_it_is_handed_on() {
    let ((mut node, _ends), mut wrong) = (Node::start(), message(4, 0));
    wrong.message.as_mut().unwrap().from = ReplicaId::founding(NodeId(3)).0;
    let (inbound, mut far) = inbound(&node);
    far.send(Frame::Batch(batch(vec![message(1, 0), wrong])));
    assert!(poll(&mut pin!(inbound.run())).is_some() && node.heard().is_empty());
    let (status, reason) =
        (far.replies.try_recv().unwrap().unwrap_err(), "a message of group 4 claims to come from replica 3.1");
    assert_eq!((status.code(), status.message()), (tonic::Code::InvalidArgument, reason));
    assert_eq!(node.lines.take(), [format!("WARN peer connection rejected peer=2 reason={reason}")]);
}

#[tokio::test]
async fn a_newer_link_ends_the_older_one_and_delivers_only_once_that_has_ended() {
    let (mut node, _ends) = Node::start();
    let [(older, old), (newer, new)] = [(); 2].map(|()| inbound(&node));
    let (mut older, mut newer) = (pin!(older.run()), pin!(newer.run()));
    old.send(Frame::Batch(batch(vec![message(1, 0)])));
    assert!(poll(&mut older).is_none());
    old.send(Frame::Batch(batch(vec![message(2, 0)])));
    new.send(Frame::Batch(batch(vec![message(3, 0)])));
    assert!(poll(&mut newer).is_none());
    assert_eq!(node.heard(), ["2 sent [1]"]);
    assert!(poll(&mut older).is_some() && poll(&mut newer).is_none());
    assert_eq!(node.heard(), ["2 sent [3]"]);
}

#[tokio::test]
async fn a_link_ends_once_its_node_would_not_be_let_in_again_or_this_one_is_closed() {
    type Case = (fn(&Node, &Far), bool);
    let cases: [Case; 8] = [
        (|node, _| node.learn(None), true),
        (|node, _| node.learn(Some(at(9, NO_URL))), true),
        (|node, _| node.learn(Some(PeerAddress { level: Level(99), ..at(2, NO_URL) })), true),
        (|node, _| node.learn(Some(at(2, "moved"))), false),
        (|node, _| node.learn(Some(PeerAddress { incarnation: None, ..at(2, NO_URL) })), false),
        (|node, _| _ = node.peers.life.stage.send_replace(Stage::Flushing), false),
        (|node, _| drop(node.peers.close_on_drop()), true),
        (|_, far| far.send(Frame::Hello(wire::Hello::default())), true),
    ];
    for (number, (change, ends)) in cases.into_iter().enumerate() {
        let (node, _ends) = Node::start();
        let (inbound, far) = inbound(&node);
        let mut running = pin!(inbound.run());
        assert!(poll(&mut running).is_none());
        change(&node, &far);
        assert_eq!(poll(&mut running).is_some(), ends, "case {number}");
    }
}

#[tokio::test]
async fn a_caller_that_the_catalog_knows_changes_nothing_of_what_that_says_and_a_link_that_stands_is_not_woken() {
    let (node, _ends) = Node::start();
    node.peers.set_link(TWO, Some(NO_URL));
    let hello = PeerIdentity { joined: Revision(10), ..PeerIdentity::founder(2) }.hello(ONE);
    caller(&node.shared, Some(wire::Hello { address: "moved".into(), ..hello })).unwrap();
    assert_eq!(node.other.known.borrow().catalog, Some(at(2, NO_URL)));
    assert!(poll(&mut pin!(node.other.dial_now.notified())).is_none());
}

#[tokio::test]
async fn each_refusal_is_logged_once_with_its_reason() {
    let (node, _ends) = Node::start();
    node.peers.set_given_up(vec![[3; 16]]);
    for number in [3, 4, 3, 4] {
        assert!(caller(&node.shared, Some(PeerIdentity::founder(number).hello(ONE))).is_err());
    }
    let reasons = [
        format!("given up: cluster {} was recovered without this directory of node 3", "07".repeat(16)),
        HandshakeError::Unknown { node: NodeId(4) }.to_string(),
    ];
    assert_eq!(node.lines.take(), reasons.map(|reason| format!("WARN peer refused reason={reason}")));
}
