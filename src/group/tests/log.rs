//! Raft's window on the log: what is in memory, and what is believed of what comes back from the segments.

use super::lone::{base, change, command, id, voters, BASE, TERM};
use crate::effects::Fetch;
use crate::log_view::LogView;
use crate::membership::MemberChange;
use crate::terms::TermRuns;
use balsa_common::ids::{LogIndex, Term};
use balsa_common::limits::REPLICAS_MAX;
use prost::Message as _;
use raft::eraftpb::Entry;
use raft::{Error, GetEntriesContext, Storage, StorageError};

const LAST: u64 = 25;

fn entries(range: std::ops::Range<u64>) -> Vec<Entry> {
    range.map(|index| command(index, "trim 0")).collect()
}

/// The entries behind `BASE` through `LAST`, none of them applied.
fn log() -> LogView {
    let terms = TermRuns::empty(LogIndex(BASE), Term(TERM));
    LogView::new(Default::default(), voters(&[1]), terms, entries(BASE + 1..LAST + 1), usize::MAX)
}

/// The same, all applied and in segments.
fn cold() -> LogView {
    let mut log = log();
    log.applied_to(LogIndex(LAST), LogIndex(BASE));
    log.forget_applied();
    log
}

fn get(log: &LogView, low: u64, high: u64, bytes_max: u64) -> raft::Result<Vec<Entry>> {
    log.entries(low, high, bytes_max, GetEntriesContext::empty(true))
}

/// Asks for entries that are not in memory. Returns the number of the fetch.
fn want(log: &mut LogView, low: u64, high: u64) -> u64 {
    assert_eq!(get(log, low, high, u64::MAX), Err(Error::Store(StorageError::LogTemporarilyUnavailable)));
    match log.take_wanted()[..] {
        [Fetch::Entries { number, .. }] => number,
        ref other => panic!("{other:?}"),
    }
}

fn snapshot_index(log: &LogView, least: u64) -> Option<u64> {
    log.snapshot(least, 2).ok().map(|snapshot| snapshot.get_metadata().index)
}

#[test]
fn as_many_entries_are_given_as_fit_and_one_at_least() {
    let (log, size) = (log(), entries(6..7)[0].encoded_len() as u64);
    assert_eq!([0, 2 * size - 1, 2 * size].map(|bytes| get(&log, 6, 9, bytes).unwrap().len()), [1, 1, 2]);
    assert_eq!(get(&log, BASE, 9, u64::MAX), Err(Error::Store(StorageError::Compacted)));
    let errors = [StorageError::Compacted, StorageError::Unavailable].map(|error| Err(Error::Store(error)));
    assert_eq!([BASE - 1, LAST + 1].map(|index| log.term(index)), errors);
}

#[test]
fn entries_that_are_replaced_leave_nothing_behind() {
    let mut log = log();
    log.hold(&[change(LAST + 1, &[MemberChange::AddLearner(id(2))])]);
    assert!(log.has_change_within(LAST, LAST + 1) && !log.has_change_within(LAST - 1, LAST));
    log.hold(&[Entry { term: TERM + 1, ..command(LAST, "trim 0") }]);
    assert_eq!((log.last_index(), log.term(LAST), log.held()), (Ok(LAST), Ok(TERM + 1), (0, 0)));
    assert!(!log.has_change_within(LAST - 1, LAST + 1));
    log.hold(&[Entry { term: TERM + 1, ..change(LAST + 1, &[]) }]);
    assert!(!log.has_change_within(LAST + 1, LAST + 2), "its commit is written");
}

#[test]
fn what_comes_back_from_the_segments_is_used_only_if_it_is_what_was_asked_for() {
    let other_term = vec![Entry { term: TERM - 1, ..command(6, "trim 0") }];
    for wrong in [Vec::new(), entries(6..10), entries(7..8), other_term] {
        let mut log = cold();
        let number = want(&mut log, 6, 9);
        assert!(log.fetched(number, wrong).is_empty());
        want(&mut log, 6, 9);
    }
    let mut log = cold();
    let (first, second) = (want(&mut log, 6, 9), want(&mut log, 10, 12));
    assert_eq!(
        [(second, 10..12), (first, 6..8)].map(|(number, range)| log.fetched(number, entries(range)).len()),
        [1, 1]
    );
    assert_eq!(get(&log, 6, 9, u64::MAX), Ok(entries(6..8)));
    log.forget_fetched();
    want(&mut log, 6, 9);
}

#[test]
fn a_disk_that_hangs_piles_up_no_reads() {
    let mut log = cold();
    for low in (6..LAST).flat_map(|low| [low; 2 * REPLICAS_MAX]) {
        assert!(get(&log, low, LAST, u64::MAX).is_err());
    }
    let Fetch::Entries { number, .. } = log.take_wanted()[0] else { panic!("entries were asked for") };
    assert_eq!((log.held().1, log.fetched(number, entries(6..7)).len()), (REPLICAS_MAX, REPLICAS_MAX));
}

#[test]
fn a_base_is_sent_only_while_the_log_goes_on_from_it() {
    let mut log = log();
    log.applied_to(LogIndex(12), LogIndex(BASE));
    log.trim_to(LogIndex(9));
    assert_eq!(
        log.held().0,
        4 * (size_of::<Entry>() + entries(6..7)[0].data.len()),
        "trimmed entries leave the memory"
    );
    for (index, held) in [(7, None), (13, None), (8, Some(8)), (10, Some(10))] {
        log.hold_base(&base(index, voters(&[1])));
        assert_eq!(snapshot_index(&log, 0), held);
    }
    assert_eq!([10, 11].map(|least| snapshot_index(&log, least)), [Some(10), None]);
    for (first, held) in [(11, Some(10)), (12, None)] {
        log.trim_to(LogIndex(first));
        assert_eq!(snapshot_index(&log, 0), held);
    }
}

#[test]
fn an_installed_snapshot_leaves_nothing_of_the_log_before() {
    let mut log = log();
    log.hold(&[change(LAST + 1, &[])]);
    log.applied_to(LogIndex(12), LogIndex(10));
    log.hold_base(&base(BASE, voters(&[1])));
    want(&mut log, 6, 9);
    log.install(LogIndex(20), Term(TERM));
    assert_eq!((log.held(), log.has_change_within(0, 99), snapshot_index(&log, 0)), ((0, 0), false, None));
    log.hold_base(&base(20, voters(&[1])));
    assert_eq!(snapshot_index(&log, 0), Some(20));
}

#[test]
fn trimmed_and_truncated_terms_are_those_of_a_log_that_never_had_more() {
    let runs = |runs: &[(u64, u64)], last| {
        TermRuns::from_runs(&Vec::from_iter(runs.iter().map(|run| (LogIndex(run.0), Term(run.1)))), LogIndex(last))
    };
    let after = |act: fn(&mut TermRuns)| {
        let mut terms = runs(&[(2, 1), (3, 2), (6, 5)], 7);
        terms.iter_mut().for_each(act);
        terms
    };
    assert_eq!(after(|terms| terms.trim_to(LogIndex(2))), after(|_| ()));
    assert_eq!(after(|terms| terms.truncate_from(LogIndex(9))), after(|_| ()));
    assert_eq!(after(|terms| terms.trim_to(LogIndex(5))), runs(&[(4, 2), (6, 5)], 7));
    assert_eq!(after(|terms| terms.trim_to(LogIndex(6))), runs(&[(5, 2), (6, 5)], 7));
    assert_eq!(after(|terms| terms.trim_to(LogIndex(8))), runs(&[(7, 5)], 7));
    assert_eq!(after(|terms| terms.truncate_from(LogIndex(6))), runs(&[(2, 1), (3, 2)], 5));
}

#[test]
fn entries_of_a_later_leader_take_the_place_of_all_from_their_index_on() {
    let (mut log, later) = (log(), Entry { term: TERM + 1, ..command(8, "trim 1") });
    log.hold(std::slice::from_ref(&later));
    assert_eq!((get(&log, 7, 9, u64::MAX), log.last_index()), (Ok(vec![command(7, "trim 0"), later]), Ok(8)));
}

#[test]
fn a_fetch_names_the_range_and_the_bytes_that_raft_asked_for() {
    let mut log = cold();
    assert!(get(&log, 7, 9, 123).is_err());
    assert_eq!(log.take_wanted(), [Fetch::Entries { number: 1, lo: LogIndex(7), hi: LogIndex(9), bytes_max: 123 }]);
}
