//! What a node does when it is called: acknowledgements, bounds, its loops, and introductions.

use super::calling::{deaf, greeting};
use super::*;
use balsa::peers::wire::{forward_frame::Frame, link_reply::Reply};
use balsa::peers::{introduce, Events, IntroduceError, Introduction};

async fn client(to: SocketAddr) -> PeersClient<tonic::transport::Channel> {
    PeersClient::new(tonic::transport::Endpoint::from_shared(format!("http://{to}")).unwrap().connect().await.unwrap())
}

/// Node 2 passes on commands of these groups and lengths, a frame for each list. The lane stays open.
async fn lane(to: SocketAddr, frames: &[&[(u64, usize)]]) -> tonic::Streaming<wire::ForwardReply> {
    let request =
        |&(group, bytes): &(u64, usize)| wire::ForwardRequest { number: group, group, command: vec![0; bytes].into() };
    let requests = frames.iter().map(|all| wire::ForwardRequests { requests: all.iter().map(request).collect() });
    let frames = [Frame::Hello(greeting())].into_iter().chain(requests.map(Frame::Requests));
    let frames = Vec::from_iter(frames.map(|frame| wire::ForwardFrame { frame: Some(frame) }));
    let frames = futures::StreamExt::chain(futures::stream::iter(frames), futures::stream::pending());
    within(client(to).await.forward(frames)).await.unwrap().into_inner()
}

/// Otherwise its sender would take a quiet link for lost.
#[tokio::test]
async fn the_last_batches_before_a_pause_are_acknowledged_and_a_large_one_is_taken() {
    let mut one = lone_node().await;
    let (frames, replies) = raw_link(one.address, vec![hello(|_| {})]).await;
    let mut replies = replies.unwrap();
    for (number, bytes) in [(1, 0), (2, 5 << 20), (3, 0)] {
        frames.send(batch(vec![message(2, 1, number, bytes)])).unwrap();
        while within(replies.message()).await.unwrap().unwrap().reply != Some(Reply::Received(number)) {}
    }
    assert_eq!(one.sequences_through(3).await, [1, 2, 3]);
}

#[tokio::test]
async fn a_stream_that_does_not_greet_is_not_kept() {
    let one = lone_node().await;
    let (_frames, answer) = raw_link(one.address, Vec::new()).await;
    assert_eq!(answer.expect_err("refused").code(), tonic::Code::DeadlineExceeded);
}

#[tokio::test]
async fn each_loop_gets_the_commands_of_its_groups_in_their_order() {
    let ((_socket, nowhere), server) = (deaf(), peer_server(0).await);
    let (at, peers) = (server.local_address(), addresses(&[(2, nowhere)]));
    let (takers, mut loops): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(4)).unzip();
    let options = PeersOptions {
        me: identity(1, 1),
        address: at.to_string(),
        peers,
        seed: 1,
        timeout_factor: 1,
        sequences: Default::default(),
        log: silent_logger(),
    };
    let _one = Peers::start(server, options, Events::new(takers, |group, loops| group.0 as usize % loops));
    let _replies = lane(at, &[&[(5, 0), (4, 0), (2, 0), (1, 0)]]).await;
    for (place, groups) in [(1, [4, 1]), (2, [5, 2])] {
        let Some(PeerEvent::Forwarded(taken)) = within(loops[place].recv()).await else { panic!("commands come") };
        assert_eq!(Vec::from_iter(taken.iter().map(|command| command.group.0)), groups);
    }
    assert!(loops[0].is_empty());
}

#[tokio::test]
async fn a_node_with_twice_as_much_unanswered_as_it_may_send_is_cut_off() {
    const MOST_OF_HALF: usize = limits::FORWARD_HELD_BYTES_MAX / 2 - 100;
    let mut one = lone_node().await;
    let large: &[_] = &[(1, MOST_OF_HALF)];
    let mut replies = lane(one.address, &[large, large, large, large, &[(2, 1_000)]]).await;
    let mut held = Vec::new();
    while held.len() < 4 {
        held.extend(one.forwarded().await);
    }
    while let Ok(Some(_)) = within(replies.message()).await {}
    assert!(one.events.is_empty());
}

#[tokio::test]
async fn four_questions_for_pieces_are_answered_at_a_time_and_a_piece_may_be_large() {
    let (mut one, mut two) = pair(64).await;
    one.up(2).await;
    two.up(1).await;
    let ask = || tokio::spawn(one.peers.fetch(NodeId(2), GroupId(3), Piece::Size));
    for _ in 0..2 {
        let (asking, mut asked) = ([(); 4].map(|()| ask()), Vec::new());
        while asked.len() < 4 {
            if let PeerEvent::Asked(question) = two.event().await {
                asked.push(question);
            }
        }
        assert_eq!(within(ask()).await.unwrap(), None);
        let piece = Bytes::from(vec![7; 5 << 20]);
        asked.pop().unwrap().answer(piece.clone());
        drop(asked);
        let answers = within(futures::future::try_join_all(asking)).await.unwrap();
        assert!(answers.into_iter().flatten().eq([piece]));
    }
}

#[tokio::test]
async fn a_node_introduces_itself_with_its_last_word_and_whoever_has_none_says_why() {
    let said = |node, cluster_id| Introduction {
        node: NodeId(node),
        cluster_id,
        founders: BTreeMap::new(),
        level: Level::NEWEST,
    };
    let ask =
        async |at: SocketAddr, limit| within(introduce(&at.to_string(), None, NodeId(2), &said(1, None), limit)).await;
    let (two, (_socket, nowhere)) = (peer_server(0).await, deaf());
    assert!(matches!(ask(nowhere, DEADLINE).await, Err(IntroduceError::Unreachable { .. })));
    assert!(matches!(ask(two.local_address(), DEADLINE).await, Err(IntroduceError::Refused { .. })));
    for cluster in [None, Some(ClusterId([9; 16]))] {
        two.introduce_as(said(2, cluster));
        assert_eq!(ask(two.local_address(), DEADLINE).await.unwrap(), said(2, cluster));
    }
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    assert!(ask(silent.local_addr().unwrap(), Duration::from_millis(50)).await.is_err());
}
