//! The plan for each thing that a source can say.

use super::*;
use crate::batches::tests::{plain, response};

const ORIGIN: Origin<'_> = Origin { cluster: "east", topic_id: [1; 16] };
const LOG: SourceLog<'_> = SourceLog { origin: ORIGIN, epoch: Some(3), compacts: false, ignores_deletes: false };

/// Its last batch is `plain(3..6, 100)`.
fn copy_of(origin: Origin<'_>) -> CopyState {
    CopyState {
        phase: Phase::Copying.into(),
        source_cluster: origin.cluster.into(),
        source_topic: origin.topic_id.to_vec().into(),
        end: 6,
        last_epoch: 3,
        last_timestamp: 102,
        ..CopyState::default()
    }
}

#[test]
fn an_import_continues_only_its_own_copy() {
    let target = |stage: Stage| TargetTopic { stage: stage.into(), partitions: 2, ..TargetTopic::default() };
    let (backup, again) = (Origin { cluster: BACKUP, ..ORIGIN }, Origin { topic_id: [2; 16], ..ORIGIN });
    let plan =
        |origin, partitions, copied| topic("t", origin, partitions, Some(&target(Stage::Copying)), &copy_of(copied));
    for (origin, partitions, copied) in [(ORIGIN, 2, ORIGIN), (ORIGIN, 3, ORIGIN), (backup, 2, backup)] {
        assert_eq!(plan(origin, partitions, copied), Ok(Action::Copy));
    }
    for (origin, partitions) in [(ORIGIN, 0), (ORIGIN, 1), (again, 2)] {
        assert!(matches!(plan(origin, partitions, ORIGIN), Ok(Action::Stop(_))));
    }
    let other_backup = Origin { cluster: BACKUP, ..again };
    for (origin, partitions, copied) in
        [(backup, 2, ORIGIN), (ORIGIN, 2, backup), (backup, 3, backup), (other_backup, 2, backup)]
    {
        assert!(matches!(plan(origin, partitions, copied), Ok(Action::Refuse(_))));
    }
    assert!(plan(Origin { cluster: "west", ..ORIGIN }, 2, ORIGIN).is_err());
    let unbegun = |name, target: Option<TargetTopic>| topic(name, ORIGIN, 2, target.as_ref(), &CopyState::default());
    assert_eq!(unbegun("t", None), Ok(Action::Copy));
    assert_eq!(unbegun("t", Some(target(Stage::Promoted))), Ok(Action::Promoted));
    assert!(matches!(unbegun("t", Some(target(Stage::Local))), Ok(Action::Refuse(_))));
    assert!(matches!(unbegun("no name", None), Ok(Action::Refuse(_))));
}

#[test]
fn a_copy_resumes_only_once_the_source_has_shown_its_last_batch() {
    let state = copy_of(ORIGIN);
    assert!(matches!(partition(&LOG, &CopyState::default(), Seen::Leader), Step::Begin));
    assert!(matches!(partition(&LOG, &state, Seen::Leader), Step::AskEpochEnd(3)));
    assert!(matches!(partition(&SourceLog { epoch: Some(2), ..LOG }, &state, Seen::Leader), Step::Blocked(_)));
    assert!(matches!(partition(&LOG, &state, Seen::EpochEnd(Some(5))), Step::Diverged(_)));
    assert!(matches!(partition(&LOG, &state, Seen::EpochEnd(Some(6))), Step::Fetch));
    assert_eq!([false, true].map(|is_verified| fetch_offset(&state, is_verified)), [5, 6]);
    let after = |records: &[bytes::Bytes]| {
        partition(&LOG, &state, Seen::Fetched { response: &response(records.concat()), is_verified: false })
    };
    assert!(matches!(after(&[]), Step::Fetch));
    assert!(matches!(after(&[plain(3..6, 200), plain(6..8, 200)]), Step::Diverged(_)));
    assert!(matches!(after(&[plain(6..8, 200)]), Step::Compare));
    let Step::Append(converted) = after(&[plain(3..6, 100), plain(6..8, 200)]) else { panic!("it is the same log") };
    assert_eq!(Vec::from_iter(converted.batches.iter().map(|it| it.end)), [8]);
}

#[test]
fn offsets_that_the_source_has_trimmed_are_skipped_and_lost_ones_end_the_copy() {
    let plan = |log| partition(&LOG, &copy_of(ORIGIN), Seen::Bounds(log));
    assert!(matches!(plan(0..5), Step::Diverged(_)));
    assert!(matches!(plan(5..9), Step::Retry(_)));
    assert!(matches!(plan(6..9), Step::Append(it) if it.batches.is_empty()));
    assert!(matches!(plan(8..9), Step::Append(it) if it.batches[0].skips && it.batches[0].end == 8));
}
