//! What those who propose are told, and in which term a leader's decisions count.

use super::nodes::{alone, three, until, EVEN, GROUP};
use super::records::{append, Records};
use crate::driver::handle::queues;
use crate::driver::{Append, CommandError, DriverHandle, Leadership, TailPoint, Waiter};
use crate::entry::CommandsBuilder;
use crate::membership::MemberChange;
use balsa_common::clock::Clock;
use balsa_common::ids::{NodeId, Offset, ReplicaId, Term};
use balsa_common::results::{CommandResult, Rejection};
use balsa_storage::disk::sim::OperationKind;
use balsa_storage::journal::{Journal, JournalOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

#[tokio::test]
async fn answer_view_tail_and_figures_tell_of_the_same_log() {
    let node = alone(|_| ()).await;
    node.fill(4).await;
    node.trim(2).await;
    let last = node.fill(5).await;
    assert_eq!(last.result, CommandResult::Appended { offset: Offset(4), count: 1 });
    let (start, tail, chain, me) = (Offset(2), Offset(5), last.chain, ReplicaId::founding(node.id));
    assert_eq!(node.driver.tail(GROUP).await, Ok(TailPoint { start, tail, chain, applied: last.index }));

    let view = node.view(GROUP);
    assert_eq!((view.id, view.leader, view.term, view.applied), (me, Some(me), last.term, last.index));
    assert_eq!((view.start, view.tail, view.chain), (start, tail, chain));
    let [figures] = node.driver.figures().await.unwrap()[..] else { panic!("it hosts one replica") };
    assert_eq!((figures.group, figures.start, figures.tail, figures.led.records), (GROUP, start, tail, 5));
    assert_eq!(node.driver.stored_bytes(GROUP).await, Ok(figures.bytes));
}

#[tokio::test]
async fn each_batch_of_a_request_gets_one_outcome_in_order() {
    let node = alone(|_| ()).await;
    let outcomes = async |group| {
        let mut commands = CommandsBuilder::default();
        for command in [append(0), append(1), "nonsense".into(), append(2), append(3), append(4)] {
            commands.push(|into| into.extend_from_slice(&command));
        }
        let (to, mut settled) = mpsc::unbounded_channel();
        let (commands, waiter) = (commands.take().unwrap(), Waiter::Numbered { number: 5, first: 10, to });
        node.driver.append_all(&mut vec![Append { group, term: None, commands, waiter }]).await.unwrap();
        let mut all = Vec::new();
        while let Some(one) = settled.recv().await {
            all.push((one.number, one.first, one.batches, one.outcome.map(|committed| committed.result)));
        }
        all
    };
    let appended = |offset, count| Ok(CommandResult::Appended { offset: Offset(offset), count });
    let refused = CommandResult::Rejected(Rejection::Malformed);
    let expected = [(5, 10, 2, appended(0, 2)), (5, 12, 1, Ok(refused)), (5, 13, 3, appended(2, 3))];
    assert_eq!(outcomes(GROUP).await, expected);
    assert_eq!(outcomes(EVEN).await, [(5, 10, 6, Err(CommandError::NotHosted(EVEN)))]);
}

#[tokio::test]
async fn what_a_leader_decided_counts_in_its_term_alone() {
    let [leader, follower, _third] = three().await;
    let (driver, view) = (&leader.driver, leader.view(GROUP));
    let learner = ReplicaId::founding(NodeId(4));
    let change = || vec![MemberChange::AddLearner(learner)];
    for term in [Term(view.term.0 - 1), view.term.next()] {
        let other = Leadership { group: GROUP, term };
        let refusals = [
            driver.propose(GROUP, Some(term), append(0)).await.unwrap_err(),
            driver.change_members(other, change()).await.unwrap_err(),
            driver.transfer(GROUP, Some(term), follower.id).await.unwrap_err(),
        ];
        assert!(refusals.iter().all(CommandError::is_not_leader), "{refusals:?}");
        assert!(driver.membership(other).await.unwrap().is_none());
    }
    assert_eq!(leader.view(GROUP).applied, view.applied);

    let present = Leadership { group: GROUP, term: view.term };
    driver.propose(GROUP, Some(view.term), append(0)).await.unwrap();
    driver.change_members(present, change()).await.unwrap();
    assert_eq!(driver.membership(present).await.unwrap().unwrap().conf.learners, [learner.0]);
    assert!(follower.driver.membership(present).await.unwrap().is_none());
    driver.transfer(GROUP, Some(view.term), follower.id).await.unwrap();
    // A transfer lapses after an election timeout, or if the follower has yet to apply the change.
    let leads = async || driver.transfer(GROUP, None, follower.id).await.is_err() && follower.is_leader(GROUP);
    until("the follower leads", leads).await;
}

#[tokio::test]
async fn a_leadership_is_told_once_and_by_the_leader_alone() {
    let [mut first, mut second, mut third] = three().await;
    let term = first.fill(3).await.term;
    assert_eq!(first.led.try_recv(), Ok(Leadership { group: GROUP, term }));
    first.driver.transfer(GROUP, None, second.id).await.unwrap();
    until("the second one leads", async || !second.led.is_empty()).await;
    assert_eq!(second.led.try_recv(), Ok(Leadership { group: GROUP, term: second.view(GROUP).term }));
    assert!([&mut first, &mut second, &mut third].iter_mut().all(|node| node.led.try_recv().is_err()));
}

#[tokio::test]
async fn a_followers_tail_has_all_that_was_acknowledged() {
    let [leader, follower, _third] = three().await;
    for count in 1..=5 {
        let last = leader.fill(count).await;
        let point = TailPoint { start: Offset(0), tail: Offset(count), chain: last.chain, applied: last.index };
        assert_eq!(follower.driver.tail(GROUP).await, Ok(point));
    }
}

#[tokio::test]
async fn a_leader_whose_clock_is_ahead_of_both_others_stamps_their_time() {
    const HOUR_MS: u64 = 3_600_000;
    let [leader, _second, _third] = three().await;
    let began = Clock::default().now();
    until("word of both others", async || leader.status().await.free.len() == 2).await;
    leader.driver.tail(GROUP).await.unwrap(); // the group's own loop has heard them too
    leader.clock.set_skew_ms(HOUR_MS as i64);
    // What is free on its own disk is looked at in a tick, as its clock is.
    leader.disk.set_capacity(Some(1 << 30));
    until("a tick", async || leader.status().await.disk.free_bytes < 1 << 30).await;
    let stamped = leader.fill(1).await.timestamp;
    assert!(stamped.0.abs_diff(began.0) < HOUR_MS / 2, "{stamped} after {began}");
}

#[tokio::test]
async fn when_a_loop_ends_only_what_was_handed_to_it_may_have_happened() {
    let (to_it, mut ends) = queues::<Records>();
    let driver = DriverHandle::new(vec![to_it]);
    let ask = async || {
        let leadership = Leadership { group: GROUP, term: Term(1) };
        let asked = futures::join!(driver.propose(GROUP, None, append(0)), driver.change_members(leadership, vec![]));
        [asked.0, asked.1].map(Result::unwrap_err)
    };
    let end = async move {
        drop((ends.appends.recv().await, ends.commands.recv().await));
    };
    let ended = |handed_over| [(); 2].map(|()| CommandError::ShuttingDown { handed_over });
    assert_eq!(futures::join!(ask(), end).0, ended(true));
    assert_eq!(ask().await, ended(false));
}

/// A program of an earlier level would stop at such an entry.
#[tokio::test]
async fn a_state_is_told_of_a_jump_of_the_clock_once_the_node_serves() {
    const HOUR_MS: u64 = 3_600_000;
    let node = alone(|_| ()).await;
    let began = node.fill(1).await.timestamp;
    node.clock.set_skew_ms(HOUR_MS as i64);
    let stamp = async || node.driver.propose(GROUP, None, append(0)).await.unwrap().timestamp;
    until("the log's time follows", async || stamp().await.0 >= began.0 + HOUR_MS).await;
    assert_ne!(node.view(GROUP).machine, 0);
}

#[tokio::test]
async fn what_no_majority_has_is_neither_applied_nor_durable_and_a_backup_is_told_both() {
    let [leader, second, third] = three().await;
    let agreed = leader.fill(2).await.index;
    for node in [&second, &third] {
        node.disk.set_delay(OperationKind::Sync, Duration::from_secs(3_600));
    }
    let mut proposed = Box::pin(leader.driver.propose(GROUP, None, append(2)));
    assert!(futures::poll!(&mut proposed).is_pending());
    until("it is in the log", async || !leader.driver.rest(GROUP).await.unwrap().1.is_empty()).await;
    let (applied, rest) = leader.driver.rest(GROUP).await.unwrap();
    assert_eq!((applied, rest[0].index), (agreed, agreed.next().0));
    let base = leader.driver.agreed_base(GROUP).await.unwrap();
    let end = leader.driver.log_end(GROUP).await.unwrap().unwrap();
    assert_eq!([base.tail, end.agreed, end.base.tail], [2, 2, 3].map(Offset));
    assert!(leader.view(GROUP).durable_commit <= agreed);
}

#[tokio::test]
async fn a_restart_applies_at_least_what_the_view_called_durable() {
    let node = alone(|_| ()).await;
    let first = node.fill(1).await.index;
    node.fill(4).await;
    let durable = node.view(GROUP).durable_commit;
    assert!(durable >= first, "later entries took its commit to the disk");
    let (dir, disk) = ("/data/journal".into(), Arc::new(node.disk.restart()));
    let (_, recovered) = Journal::open(disk, dir, JournalOptions::default()).await.unwrap();
    assert!(recovered.groups[&GROUP].hard_state.commit >= durable.0);
}

#[tokio::test]
async fn a_leaders_status_names_who_lags_and_who_is_being_fed() {
    let [leader, _second, _third] = three().await;
    let (leadership, learner) = (Leadership { group: GROUP, term: leader.view(GROUP).term }, NodeId(4));
    let change = vec![MemberChange::AddLearner(ReplicaId::founding(learner))];
    leader.driver.change_members(leadership, change).await.unwrap();
    until("it is told", async || {
        leader.driver.propose(GROUP, None, append(0)).await.unwrap();
        let status = leader.status().await;
        let lags =
            status.lags.get(&GROUP).is_some_and(|lags| lags.iter().any(|(node, by)| *node == learner && *by > 0));
        lags && status.fed.iter().map(|(node, _)| *node).eq([learner])
    })
    .await;
}
