//! How commands are numbered and put into frames, and what their askers are told.

use super::*;
use crate::tests::by_hand::{at, poll, stream, undisturbed, Node, NO_URL, TWO};
use crate::PeerEvent;
use std::pin::pin;

/// Node 1 and its lane to node 2, whose link stands at this address.
fn lane(address: &str) -> (Node, Lane) {
    let (node, ends) = Node::start();
    node.peers.set_link(TWO, Some(address));
    let (shared, peer, up, log) =
        (node.shared.clone(), node.other.clone(), node.other.up.subscribe(), node.lines.log());
    (node, Lane { shared, peer, node: TWO, calls: ends.calls, up, waiting: VecDeque::new(), log })
}

fn answers(answers: Vec<(u64, Option<Outcome>)>) -> wire::ForwardReply {
    let answers = answers.into_iter().map(|(number, outcome)| wire::ForwardAnswer { number, outcome }).collect();
    wire::ForwardReply { reply: Some(Reply::Answers(wire::ForwardAnswers { answers })) }
}

#[tokio::test]
async fn commands_are_numbered_in_their_order_a_frame_ends_at_a_megabyte_and_one_that_was_given_up_is_left_out() {
    let ((node, mut lane), (frames, mut sent), (_replier, replies)) = (lane(NO_URL), mpsc::channel(9), stream());
    let half = (512 << 10) - 64;
    let call = |(group, bytes)| node.other.call(GroupId(group), vec![0; bytes].into(), false).unwrap();
    let mut calls = Vec::from([(9, half), (8, 1), (7, half), (6, half), (5, half - 1), (4, 0), (3, 0)].map(call));
    calls.remove(1);
    assert!(poll(&mut pin!(lane.carry(frames, replies, &mut Asked::new()))).is_none());
    let next = || {
        let Some(Frame::Requests(frame)) = sent.try_recv().ok()?.frame else { panic!("commands come") };
        Some(Vec::from_iter(frame.requests.iter().map(|it| (it.number, it.group, it.command.len()))))
    };
    let expected = [vec![(1, 9, half), (2, 7, half)], vec![(3, 6, half), (4, 5, half - 1), (5, 4, 0)], vec![(6, 3, 0)]];
    assert_eq!(Vec::from_iter(std::iter::from_fn(next)), expected);
}

#[tokio::test]
async fn each_answer_reaches_its_asker_and_gives_the_room_of_its_command_back() {
    let ((node, mut lane), (frames, _sent), (replier, replies)) = (lane(NO_URL), mpsc::channel(9), stream());
    let (mut asked, mut calls) =
        (Asked::new(), [(); 4].map(|()| node.other.call(GroupId(1), "ab".into(), false).unwrap()));
    let mut carrying = pin!(lane.carry(frames, replies, &mut asked));
    assert!(poll(&mut carrying).is_none());
    let applied = wire::Applied { index: 5, ..wire::Applied::default() };
    let failure = wire::Failure { code: 4, leader_replica: 9, term: 2, detail: 1 };
    let outcomes =
        [(3, Outcome::Applied(applied.clone())), (99, Outcome::Failure(failure)), (1, Outcome::Failure(failure))];
    replier
        .send(answers(outcomes.into_iter().map(|(number, it)| (number, Some(it))).chain([(4, None)]).collect()))
        .unwrap();
    assert!(poll(&mut carrying).is_none());
    let (failed, broken) = (ForwardError::Failure { node: TWO, failure }, ForwardError::Broken { node: TWO });
    let told = calls.each_mut().map(|call| call.try_recv().ok());
    assert_eq!(told, [Some(Err(failed)), None, Some(Ok(applied)), Some(Err(broken))]);
    assert_eq!(node.other.calls_room.available_permits(), limits::FORWARD_HELD_BYTES_MAX - 66);
}

#[tokio::test]
async fn commands_for_which_no_lane_opens_did_not_happen() {
    let (node, lane) = lane(NO_URL);
    let mut calls = [(); 3].map(|()| node.other.call(GroupId(1), Bytes::new(), false).unwrap());
    let mut running = pin!(lane.run());
    assert!(poll(&mut running).is_none());
    let unsent = Err(NotSent::NotConnected { node: TWO }.into());
    assert_eq!(calls.each_mut().map(|call| call.try_recv().ok()), [(); 3].map(|()| Some(unsent.clone())));
}

#[tokio::test]
async fn a_command_is_sent_only_to_the_life_that_the_catalog_knows_and_may_have_happened_once_it_was() {
    let (broken, unsent) = (ForwardError::Broken { node: TWO }, NotSent::NotConnected { node: TWO }.into());
    for (life, expected) in [(2, broken), (9, unsent)] {
        let outcome = undisturbed(async || {
            let (mut two, there) = Node::second().await;
            let (one, lane) = lane(&there);
            one.learn(Some(at(life, &there)));
            tokio::spawn(lane.run());
            let mut asking = pin!(one.peers.forward(TWO, GroupId(1), "command".into()));
            tokio::select! {
                biased;
                outcome = &mut asking => outcome,
                Some(PeerEvent::Forwarded(_unanswered)) = two.events.recv() => {
                    one.peers.set_link(TWO, None);
                    asking.await
                }
            }
        });
        assert_eq!(outcome.await, Err(expected));
    }
}
