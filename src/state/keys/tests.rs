//! What the keys do, told as stories. That they do what etcd does is held by `tests/outside/etcd`, beside a real one.

mod costs;
mod loading;
mod model;
mod quota;
mod requests;
mod retention;
pub(super) mod snapshots;

use super::{KeysCommand, KeysMachine};
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::{LogIndex, Term, TimestampMs};
use balsa_common::limits::{KEYS_ANSWER_BYTES_MAX, KEYS_BYTES_MAX};
use balsa_common::results::{CommandResult, KeysRejection, Rejection};
use balsa_common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use balsa_group::machine::{Applied, EntryStamp, StateMachine};
use prost::Message;

/// A machine and the moment of its next command.
pub(super) struct Story {
    pub machine: KeysMachine,
    pub term: Term,
    pub now: TimestampMs,
}

pub(super) fn put(key: &str, value: &str, lease: i64) -> Request {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
}

pub(super) fn delete(key: &str, range_end: &str) -> Request {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}

pub(super) fn get(key: &str, range_end: &str, revision: i64) -> RangeRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    RangeRequest { key, range_end, revision, ..RangeRequest::default() }
}

pub(super) fn all(operations: impl IntoIterator<Item = Request>) -> Vec<RequestOp> {
    operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

impl Story {
    pub fn new() -> Story {
        Story { machine: KeysMachine::default(), term: Term(1), now: TimestampMs(1_000) }
    }

    pub fn apply(&mut self, command: &KeysCommand) -> Applied {
        let place = EntryStamp { index: LogIndex(9), term: self.term, timestamp: self.now };
        self.machine.apply(place, &command.encode())
    }

    fn done(&mut self, command: &KeysCommand) -> (u64, u64) {
        match self.apply(command).result {
            CommandResult::Stepped { value, tail } => (value, tail.0),
            other => panic!("{command:?}: {other}"),
        }
    }

    fn refused(&mut self, command: &KeysCommand) -> KeysRejection {
        match self.apply(command).result {
            CommandResult::Rejected(Rejection::Keys(rejection)) => rejection,
            other => panic!("{command:?}: {other}"),
        }
    }

    fn transact(&mut self, operations: impl IntoIterator<Item = Request>) -> TxnResponse {
        let request = TxnRequest { success: all(operations), ..TxnRequest::default() };
        let applied = self.apply(&KeysCommand::Transact(request));
        assert!(matches!(applied.result, CommandResult::Stepped { .. }), "{}", applied.result);
        TxnResponse::decode(applied.answer).expect("an answer")
    }

    /// Keys and values of a range, as of a revision.
    fn read(&self, from: &str, to: &str, revision: i64) -> Result<Vec<String>, KeysRejection> {
        let answer = self.machine.view().range(&get(from, to, revision))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(answer.kvs.iter().map(|key| format!("{}={}", text(&key.key), text(&key.value))).collect())
    }
}

#[test]
fn a_key_is_read_as_it_was_until_that_is_compacted() {
    let mut story = Story::new();
    story.transact([put("a", "1", 0), put("b", "1", 0)]);
    story.transact([put("a", "2", 0)]);
    story.transact([delete("a", "")]);
    story.transact([put("a", "3", 0)]);
    let read = |story: &Story, revision| story.read("a", "c", revision);
    assert_eq!(read(&story, 0).unwrap(), ["a=3", "b=1"]);
    assert_eq!(read(&story, 5), read(&story, 0));
    assert_eq!(read(&story, 4).unwrap(), ["b=1"]);
    assert_eq!(read(&story, 3).unwrap(), ["a=2", "b=1"]);
    assert_eq!(read(&story, 2).unwrap(), ["a=1", "b=1"]);
    assert_eq!(story.read("a", "b", 2).unwrap(), ["a=1"], "a range ends in the past as it does now");
    assert_eq!(read(&story, 6), Err(KeysRejection::FutureRevision));
    let before = story.machine.view().bytes();
    assert_eq!(story.done(&KeysCommand::Compact { revision: 4 }).0, 5);
    assert_eq!(read(&story, 3), Err(KeysRejection::Compacted));
    assert_eq!(read(&story, 4).unwrap(), ["b=1"]);
    assert!(story.machine.view().bytes() < before);
    assert_eq!(story.refused(&KeysCommand::Compact { revision: 4 }), KeysRejection::Compacted);
    assert_eq!(story.refused(&KeysCommand::Compact { revision: 6 }), KeysRejection::FutureRevision);
    let told: Vec<i64> = story.machine.view().changes_from(4).map(|change| change.mod_revision()).collect();
    assert_eq!(told, [4, 5], "whoever watches from there is told of the deletion");
}

#[test]
fn a_transaction_sees_the_state_before_it_and_changes_all_or_nothing() {
    let mut story = Story::new();
    story.transact([put("a", "1", 0)]);
    let is_new = |key: &str| Compare {
        key: key.to_owned().into(),
        target: CompareTarget::Create as i32,
        result: CompareResult::Equal as i32,
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Compare::default()
    };
    let nested = TxnRequest {
        compare: vec![is_new("b")],
        success: all([Request::RequestRange(get("b", "", 0))]),
        failure: all([put("c", "wrong", 0)]),
    };
    let answer = story.transact([put("b", "2", 0), Request::RequestTxn(nested)]);
    let Some(Response::ResponseTxn(nested)) = &answer.responses[1].response else { panic!("{answer:?}") };
    assert!(nested.succeeded, "compares see the state before");
    let Some(Response::ResponseRange(range)) = &nested.responses[0].response else { panic!("{answer:?}") };
    assert_eq!(range.kvs.len(), 1, "reads see what was done");
    assert_eq!(answer.header.expect("one").revision, 3);

    let spoilt = TxnRequest { success: all([put("c", "3", 0), put("d", "3", 77)]), ..TxnRequest::default() };
    assert_eq!(story.refused(&KeysCommand::Transact(spoilt)), KeysRejection::LeaseNotFound);
    assert_eq!(story.read("a", "\0", 0).unwrap(), ["a=1", "b=2"]);
    let revision = story.machine.view().revision();
    story.transact([Request::RequestRange(get("a", "", 0)), delete("x", "z")]);
    assert_eq!(story.machine.view().revision(), revision, "nothing was changed");
}

#[test]
fn nested_transactions_can_not_multiply_what_is_gone_through() {
    let mut story = Story::new();
    for number in 0..200 {
        story.transact((0..100).map(|at| put(&format!("{number}/{at}"), "", 0)));
    }
    let count = |revision| Request::RequestRange(RangeRequest { count_only: true, ..get("\0", "\0", revision) });
    let wide = |request: &dyn Fn() -> Request| {
        let nested = || TxnRequest { success: all((0..64).map(|_| request())), ..TxnRequest::default() };
        let success = all((0..64).map(|_| Request::RequestTxn(nested())));
        KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() })
    };
    assert_eq!(story.refused(&wide(&|| count(100))), KeysRejection::AnswerTooLarge);
    assert_eq!(story.refused(&wide(&|| Request::RequestRange(get("\0", "\0", 0)))), KeysRejection::AnswerTooLarge);
    story.transact([count(100), count(0)]);
}

#[test]
fn a_lease_ends_only_if_its_own_leader_says_so_and_nobody_renewed_it() {
    let mut story = Story::new();
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 10 });
    story.transact([put("a", "1", 7), put("b", "1", 7)]);
    story.transact([put("b", "2", 0)]);
    let renewal = |story: &Story| story.machine.view().lease(7).expect("it is there").renewal;
    let expire = |term, renewal| KeysCommand::ExpireLeases { term: Term(term), leases: vec![(7, renewal)] };
    let granted = renewal(&story);
    assert_eq!(story.done(&KeysCommand::RenewLease { id: 7 }).0, 10);
    story.done(&expire(1, granted));
    story.term = Term(2);
    let renewed = renewal(&story);
    story.done(&expire(1, renewed));
    assert_eq!(story.read("a", "", 0).unwrap(), ["a=1"], "renewed since, or given up by a leader of before");
    story.done(&expire(2, renewed));
    assert_eq!(story.read("a", "c", 0).unwrap(), ["b=2"], "what left the lease stays");
    assert_eq!(story.refused(&KeysCommand::RenewLease { id: 7 }), KeysRejection::LeaseNotFound);
}

#[test]
fn only_the_last_renewal_of_a_lease_is_listed() {
    let mut story = Story::new();
    (7..=8).for_each(|id| _ = story.done(&KeysCommand::GrantLease { id, seconds: 10 }));
    story.done(&KeysCommand::RenewLease { id: 7 });
    let keys = story.machine.view();
    let after = |step| Vec::from_iter(keys.renewed_after(step).map(|(id, _)| id));
    assert_eq!([0, 2, 3].map(after), [vec![8, 7], vec![7], vec![]]);
}

#[test]
fn a_lease_has_its_full_time_again_after_a_change_of_leader() {
    let mut story = Story::new();
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 10 });
    let look = KeysCommand::LookAtLease { id: 7 };
    story.now = TimestampMs(4_000);
    assert_eq!(story.done(&look).0, 7_000);
    story.now = TimestampMs(20_000);
    assert_eq!(story.done(&look).0, 0, "its leader has yet to say so");
    story.term = Term(2);
    assert_eq!(story.done(&look).0, 10_000);
}

#[test]
fn history_goes_first_then_keys_are_refused_and_deleting_makes_room() {
    let mut story = Story::new();
    let piece = "x".repeat(KEYS_BYTES_MAX / 20);
    for _ in 0..100 {
        story.transact([put("a", &piece, 0)]);
    }
    assert!(story.machine.view().bytes() <= KEYS_BYTES_MAX && story.machine.view().compacted() > 0);
    let more = |number: usize| {
        let success = all([put(&format!("b{number:02}"), &piece, 0)]);
        KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() })
    };
    let room = (0..30).take_while(|number| matches!(story.apply(&more(*number)).result, CommandResult::Stepped { .. }));
    assert_eq!(room.count(), 18, "and `a`");
    assert_eq!(story.refused(&more(50)), KeysRejection::NoSpace);
    story.transact([delete("b00", "b05")]);
    story.done(&more(50));
    assert_eq!(story.machine.view().len(), 1 + 18 - 5 + 1);
}

#[test]
fn an_answer_that_is_too_large_changes_nothing() {
    let mut story = Story::new();
    let piece = "x".repeat(1_000);
    (0..15).for_each(|number| drop(story.transact([put(&number.to_string(), &piece, 0)])));
    let reads = (0..KEYS_ANSWER_BYTES_MAX / 15_000 + 1).map(|_| Request::RequestRange(get("0", "a", 0)));
    let success = all([put("new", "1", 0)].into_iter().chain(reads));
    let large = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() });
    assert_eq!(story.refused(&large), KeysRejection::AnswerTooLarge);
    assert_eq!(story.read("new", "", 0).unwrap(), [""; 0]);
}

#[test]
fn a_snapshot_has_these_bytes() {
    let mut story = Story::new();
    story.done(&KeysCommand::GrantLease { id: 7, seconds: 10 });
    story.transact([put("a", "1", 7)]);
    story.transact([put("b", "x", 0)]);
    story.transact([delete("b", "")]);
    story.transact([put("a", "23", 0)]);
    story.done(&KeysCommand::Compact { revision: 4 });
    let mut golden = vec![1];
    let numbers = |golden: &mut Vec<u8>, numbers: &[u64]| numbers.iter().for_each(|it| golden.extend(it.to_le_bytes()));
    numbers(&mut golden, &[5, 4, 6, 1, 1_000]);
    golden.extend(b"\x01\0\0\0");
    numbers(&mut golden, &[7, 10, 1, 1_000]);
    golden.extend(b"\x01\0\0\0");
    numbers(&mut golden, &[2, 2, 1, 7]);
    golden.extend(b"\x01\0\0\0a\x01\0\0\x001");
    golden.extend(b"\x02\0\0\0");
    numbers(&mut golden, &[0, 4, 0, 0]);
    golden.extend(b"\x01\0\0\0b\0\0\0\0");
    numbers(&mut golden, &[2, 5, 2, 0]);
    golden.extend(b"\x01\0\0\0a\x02\0\0\x0023");
    assert_eq!(story.machine.snapshot(), golden);
}
