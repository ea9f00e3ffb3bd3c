//! A log that goes on without a replica is the log that a replica makes.

use super::lone::*;
use super::notes::Notes;
use crate::membership::MemberChange::{AddLearner, Promote, Remove};
use crate::rebuild::Rebuilding;
use balsa_common::ids::{Digest, LogIndex, Offset, Term, TimestampMs};
use balsa_storage::segments::Frame;
use raft::eraftpb::Entry;

fn begun() -> Rebuilding<Notes> {
    Rebuilding::begin(&base(BASE, voters(&[1, 2, 3]))).unwrap()
}

/// Entries of each kind, two of them with stamps that go back.
fn entries() -> Vec<Entry> {
    let empty = Entry { index: 7, term: TERM, ..Entry::default() };
    let (early, early_change) = (Entry { index: 9, ..command(1, "append y") }, change(1, &[Promote(id(4))]));
    vec![command(6, "append x"), empty, change(8, &[AddLearner(id(4))]), early, Entry { index: 10, ..early_change }]
}

/// A replica that has applied entries, and the frames that it made of them.
fn applied(entries: Vec<Entry>) -> (Lone, Vec<Frame>) {
    let mut lone = Lone::follower();
    let (term, commit) = entries.last().map(|last| (last.term, last.index)).unwrap();
    lone.step(raft::eraftpb::Message { term, ..append(entries, commit) });
    let frames = lone.effects.iter().flat_map(|effects| effects.frames.clone()).collect();
    (lone, frames)
}

#[test]
fn entries_and_stored_frames_amount_to_what_a_replica_makes_of_them() {
    let ((lone, frames), mut committed, mut followed) = (applied(entries()), begun(), begun());
    assert_eq!(Vec::from_iter(entries().iter().map(|entry| committed.commit(entry).unwrap())), frames);
    frames.iter().for_each(|frame| followed.follow(frame).unwrap());
    assert_eq!([committed.base(), followed.base()], [lone.replica.base(), lone.replica.base()]);
}

#[test]
fn a_frame_of_another_log_is_refused() {
    let (_, frames) = applied(entries());
    let refusal = |change: fn(&mut Frame)| {
        let (mut log, mut frame) = (begun(), frames[3].clone());
        frames[..3].iter().for_each(|frame| log.follow(frame).unwrap());
        change(&mut frame);
        log.follow(&frame).unwrap_err()
    };
    assert_eq!(refusal(|frame| frame.index = LogIndex(10)), "entry 10 does not follow entry 8");
    assert_eq!(refusal(|frame| frame.term = Term(TERM - 1)), "entry 9 does not follow entry 8");
    assert_eq!(refusal(|frame| frame.timestamp = TimestampMs(7)), "entry 9 does not follow entry 8");
    assert!(refusal(|frame| frame.chain = Digest([1; 32])).contains("hash chain"));
    assert!(refusal(|frame| frame.items.clear()).contains("a different result"));
}

#[test]
fn an_entry_that_is_not_the_next_one_or_of_a_later_version_is_refused() {
    let refusal = |entry| begun().commit(&entry).unwrap_err();
    assert!(refusal(command(7, "trim 0")).contains("does not follow"));
    assert!(refusal(Entry { term: TERM - 1, ..command(6, "trim 0") }).contains("does not follow"));
    assert!(refusal(command(6, "unknown 0")).contains("later version"));
    assert!(refusal(Entry { data: vec![2].into(), ..command(6, "") }).contains("later version"));
}

#[test]
fn a_log_is_handed_to_new_voters_by_entries_that_any_replica_can_apply() {
    let half_way = change(6, &[Remove(id(3)), Promote(id(4))]);
    for (first, added) in [(command(6, "append x"), 4), (half_way, 5)] {
        let mut log = begun();
        let mut frames = vec![log.commit(&first).unwrap()];
        let now = (Term(TERM + 1), TimestampMs(90));
        frames.extend(log.hand_over(now, vec!["trim 1".into()], &[id(8), id(9)]).unwrap());
        let base = log.base();
        assert_eq!((frames.len() - 1, &base.conf_state, base.timestamp), (added, &voters(&[8, 9]), now.1));
        let mut followed = begun();
        frames.iter().for_each(|frame| followed.follow(frame).unwrap());
        assert_eq!((followed.machine().start, followed.base()), (1, base));
    }
}

#[test]
fn a_log_is_handed_over_only_in_a_later_term_and_to_strangers() {
    let hand_over = |term, to| begun().hand_over((Term(term), TimestampMs(1)), Vec::new(), &[id(to)]);
    assert!(hand_over(TERM, 8).is_err() && hand_over(TERM + 1, 2).is_err() && hand_over(TERM + 1, 8).is_ok());
}

#[test]
fn what_remains_of_a_replica_includes_entries_that_it_never_heard_to_be_committed() {
    let mut lone = Lone::follower();
    lone.step(append(vec![command(6, "append x"), command(7, "append y")], 6));
    let end = lone.replica.remains().end((LogIndex(6), Offset(1))).unwrap();
    assert_eq!((end.agreed, end.base.tail, end.base.index), (Offset(1), Offset(2), LogIndex(7)));
}
