//! What becomes of commands that another node passes on, and when its lane ends.

use super::*;
use crate::tests::by_hand::{poll, stream, Node, DEADLINE, ONE, TWO};
use crate::{Events, PeerIdentity};
use std::pin::pin;
use tokio::time::timeout;

/// Commands of these lengths. Each has its place, counted from one, as its number, and ten more as its group.
fn requests(lengths: &[usize]) -> wire::ForwardFrame {
    let request = |(number, bytes): (u64, &usize)| wire::ForwardRequest {
        number,
        group: number + 10,
        command: vec![0; *bytes].into(),
    };
    let requests = (1..).zip(lengths).map(request).collect();
    wire::ForwardFrame { frame: Some(Frame::Requests(wire::ForwardRequests { requests })) }
}

async fn next(replies: &mut ForwardStream) -> Option<Reply> {
    timeout(DEADLINE, replies.next()).await.unwrap()?.unwrap().reply
}

#[tokio::test]
async fn commands_are_handed_on_in_their_order_and_answered_as_they_end_until_the_asker_goes() {
    let ((mut node, _ends), (frames, incoming), turns) = (Node::start(), stream(), Arc::new(Semaphore::new(1)));
    let hello = wire::ForwardFrame { frame: Some(Frame::Hello(PeerIdentity::founder(2).hello(ONE))) };
    [hello, requests(&[]), requests(&[5, 6, 7, 8])].into_iter().for_each(|frame| frames.send(frame).unwrap());
    let turn = turns.clone().try_acquire_owned().unwrap();
    let mut replies = accept(node.shared.clone(), turn, incoming).await.unwrap();
    assert_eq!(next(&mut replies).await, Some(Reply::Hello(PeerIdentity::founder(1).hello(TWO))));
    let Ok(Some(PeerEvent::Forwarded(taken))) = timeout(DEADLINE, node.events.recv()).await else {
        panic!("they come")
    };
    let seen = Vec::from_iter(taken.iter().map(|one| (one.from, one.group.0, one.command.len())));
    assert_eq!((seen, turns.available_permits()), (vec![(TWO, 11, 5), (TWO, 12, 6), (TWO, 13, 7), (TWO, 14, 8)], 1));

    let [first, second, third, _unanswered] = <[Forwarded; 4]>::try_from(taken).unwrap().map(|one| one.respond);
    let (applied, failure) = (wire::Applied { index: 5, ..Default::default() }, wire::Failure::default());
    third.answer(Ok(applied.clone()));
    first.answer(Err(failure));
    drop(second);
    let outcomes = [(3, Some(Outcome::Applied(applied))), (1, Some(Outcome::Failure(failure))), (2, None)];
    let answers = outcomes.map(|(number, outcome)| wire::ForwardAnswer { number, outcome }).into();
    assert_eq!(next(&mut replies).await, Some(Reply::Answers(wire::ForwardAnswers { answers })));
    drop(frames);
    assert_eq!(next(&mut replies).await, None);
}

#[tokio::test]
async fn a_lane_ends_when_nobody_takes_its_commands() {
    let ((mut node, _ends), (frames, incoming)) = (Node::start(), stream());
    node.events.close();
    frames.send(requests(&[1])).unwrap();
    let receiving = receive(&node.shared, TWO, incoming, mpsc::unbounded_channel().0);
    assert_eq!(poll(&mut pin!(receiving)).as_deref(), Some("this node no longer processes peer messages"));
}

#[tokio::test]
async fn only_loops_that_have_one_of_the_groups_get_commands() {
    let ((mut node, _ends), (frames, incoming)) = (Node::start(), stream());
    frames.send(requests(&[0; 3])).unwrap();
    assert!(poll(&mut pin!(receive(&node.shared, TWO, incoming, mpsc::unbounded_channel().0))).is_none());
    let (takers, mut loops): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(1)).unzip();
    Events::new(takers, |group, _| group.0 as usize % 2).send(node.events.try_recv().unwrap()).await.unwrap();
    let groups = loops.iter_mut().map(|end| match end.try_recv() {
        Ok(PeerEvent::Forwarded(commands)) => Some(Vec::from_iter(commands.iter().map(|command| command.group.0))),
        _ => None,
    });
    assert_eq!(Vec::from_iter(groups), [Some(vec![12]), Some(vec![11, 13]), None]);
}
