//! The rules of a machine's log, without a cluster. `examples/ledger` has the tests with nodes, real and simulated.

mod calls;
mod cluster;
mod copies;
mod faults;
mod formats;
mod http;
mod programs;
mod stage;

use super::applier::{Applier, Step};
use super::checkpoints::Checkpoints;
use super::record::{session_of, Call, CallId, Entry, Note, Report};
use super::sessions::{Answer, ANSWERS_MAX, SESSIONS_MAX};
use super::snapshot::{difference, Snapshot};
use super::{At, ErrorKind, MachineError, StateMachine};
use balsa_common::ids::TimestampMs;
use balsa_common::random::Random;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Adds numbers. Version 2 brings those above 100, and begins by doubling the sum.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const OLDEST: u32, const NEWEST: u32>(u64);

impl<const OLDEST: u32, const NEWEST: u32> StateMachine for Sum<OLDEST, NEWEST> {
    type Command = u64;
    type Reply = u64;
    const OLDEST_VERSION: u32 = OLDEST;
    const VERSION: u32 = NEWEST;

    fn apply(&mut self, _: &At, number: u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn version_of(number: &u64) -> u32 {
        1 + u32::from(*number > 100)
    }

    fn begin_version(&mut self, _: &At) {
        self.0 *= 2;
    }
}

type Story = Applier<Sum<1, 2>>;

impl<M: StateMachine> Applier<M> {
    fn take(&mut self, entry: Entry) -> Result<Step, MachineError> {
        self.step(self.next, TimestampMs(7), entry)
    }

    /// Gives the note's offset.
    fn noted(&mut self, note: Note) -> u64 {
        self.take(Entry::Note(note)).unwrap();
        self.next.0 - 1
    }

    fn open(&mut self) -> u64 {
        session_of(self.noted(Note::Open { version: 1, salt: 3 }), 3)
    }

    /// The sum that is replied, or the refusal.
    fn add(&mut self, (session, number, done_below): (u64, u64, u64), json: &'static str) -> Result<u64, Answer> {
        let call = Some(Call { id: CallId { session, number }, done_below, version: None });
        match self.take(Entry::Command { call, json: json.into() }).unwrap() {
            Step::Answered(_, Answer::Reply { reply, .. }) => Ok(reply.as_u64().unwrap()),
            Step::Answered(_, refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn checkpoint(&mut self) -> u64 {
        self.take(Entry::Command { call: None, json: "0".into() }).unwrap();
        let after = self.books.checkpoints.newest().map(|newest| newest.offset);
        assert_eq!(self.take(Entry::Note(Note::Checkpoint { after })).unwrap(), Step::Checkpoint);
        self.next.0 - 1
    }

    fn report(&mut self, checkpoint: u64, copy: &str, digest: &str, stored: bool) {
        self.noted(Note::Digest {
            checkpoint,
            report: Report { copy: copy.into(), life: 0, digest: digest.into(), stored, knows: 1 },
        });
    }

    fn saved(&self) -> Snapshot {
        self.snapshot("topic", TimestampMs(7)).unwrap()
    }
}

#[test]
fn a_retry_hears_the_same_also_from_a_restored_copy() {
    let mut story = Story::default();
    let session = story.open();
    assert_eq!((story.add((session, 2, 1), "5"), story.add((session, 1, 1), "7")), (Ok(5), Ok(12)));
    let mut restored = Story::restore(&story.saved()).unwrap();
    assert_eq!((restored.add((session, 2, 1), "5"), restored.add((session, 3, 3), "1")), (Ok(5), Ok(13)));
    assert_eq!(restored.add((session, 2, 1), "5"), Err(Answer::TooOld));
}

#[test]
fn what_is_forgotten_is_refused_and_never_applied_again() {
    let mut story = Story::default();
    let (idle, busy) = (story.open(), story.open());
    assert_eq!(story.add((idle, 0, 0), "1"), Ok(1));
    assert_eq!(story.add((idle + 1, 0, 0), "1"), Err(Answer::NoSession), "of another log, at the same offset");
    (0..=ANSWERS_MAX as u64).for_each(|number| assert_eq!(story.add((busy, number, 0), "0"), Ok(1)));
    assert_eq!((story.add((busy, 0, 0), "9"), story.add((busy, 1, 0), "9")), (Err(Answer::TooOld), Ok(1)));
    (2..=SESSIONS_MAX).for_each(|_| _ = story.open());
    assert_eq!((story.add((idle, 0, 0), "1"), story.add((busy, u64::MAX, 0), "1")), (Err(Answer::NoSession), Ok(2)));
}

#[test]
fn two_programs_are_equal_until_the_later_version_begins() {
    let (mut old, mut new) = (Applier::<Sum<1, 1>>::default(), Story::default());
    assert_eq!(old.open(), new.open());
    let of_new_program = || Note::Open { version: 2, salt: 3 };
    let session = session_of(old.noted(of_new_program()).max(new.noted(of_new_program())), 3);
    for (number, json, answer) in
        [(1, "3", Ok(3)), (2, "500", Err(Answer::NotUnderstood)), (3, "{", Err(Answer::NotUnderstood))]
    {
        assert_eq!(
            (old.add((session, number, 0), json), new.add((session, number, 0), json)),
            (answer.clone(), answer)
        );
    }
    assert_eq!(old.saved().digest, new.saved().digest);
    assert_eq!(old.take(Entry::Note(Note::Version(2))).unwrap_err().kind(), ErrorKind::Version);
    assert_eq!(Applier::<Sum<2, 2>>::restore(&new.saved()).err().unwrap().kind(), ErrorKind::Version);

    [2, 2, 1].into_iter().for_each(|version| _ = new.noted(Note::Version(version)));
    assert_eq!(
        (new.add((session, 2, 0), "500"), new.add((session, 4, 0), "500")),
        (Err(Answer::NotUnderstood), Ok(506))
    );
    assert_eq!(Applier::<Sum<2, 2>>::restore(&new.saved()).unwrap().state.0, 506);
}

/// Notes the versions that begin, with their offsets.
#[derive(Default, Serialize, Deserialize)]
struct Begun(Vec<(u32, u64)>);

impl StateMachine for Begun {
    type Command = ();
    type Reply = ();
    const VERSION: u32 = 5;

    fn apply(&mut self, _: &At, (): ()) {}

    fn begin_version(&mut self, at: &At) {
        self.0.push((at.version, at.offset.0));
    }
}

#[test]
fn each_version_begins_once_and_in_order_also_where_a_note_passes_over_some() {
    let mut story = Applier::<Begun>::default();
    story.open();
    [4, 3, 4, 5].into_iter().for_each(|version| _ = story.noted(Note::Version(version)));
    assert_eq!((story.version, story.state.0), (5, vec![(2, 1), (3, 1), (4, 1), (5, 4)]));
}

#[test]
fn the_first_record_sets_the_version_and_no_earlier_one_begins() {
    let open = |version| Entry::Note(Note::Open { version, salt: 0 });
    let command = Entry::Command { call: None, json: "null".into() };
    for (first, version) in [(open(3), 3), (open(0), 1), (Entry::Note(Note::Version(4)), 4), (command, 1)] {
        let mut story = Applier::<Begun>::default();
        story.take(first).unwrap();
        story.take(open(5)).unwrap();
        assert_eq!((story.version, story.state.0), (version, vec![]));
    }
    assert_eq!(Applier::<Begun>::default().take(open(6)).unwrap_err().kind(), ErrorKind::Version);
    assert_eq!(Applier::<Sum<2, 2>>::default().take(open(1)).unwrap_err().kind(), ErrorKind::Version);
}

#[test]
fn a_caller_is_done_with_no_number_beyond_the_one_that_it_sends() {
    let mut story = Story::default();
    let session = story.open();
    assert_eq!(story.add((session, 5, 9), "1"), Ok(1));
    let answers = [4, 5, 6].map(|number| story.add((session, number, 0), "1"));
    assert_eq!(answers, [Err(Answer::TooOld), Ok(1), Ok(2)]);
}

#[test]
fn the_session_that_gives_way_is_the_one_that_was_used_longest_ago() {
    let mut story = Story::default();
    let [used, idle, next] = [(); 3].map(|()| story.open());
    (3..SESSIONS_MAX).for_each(|_| _ = story.open());
    assert_eq!(story.add((used, 0, 0), "1"), Ok(1), "there is room for all so far");
    story.open();
    let answers = [idle, next, used].map(|session| story.add((session, 1, 0), "1"));
    assert_eq!(answers, [Err(Answer::NoSession), Ok(2), Ok(3)]);
}

#[test]
fn a_new_version_is_worth_a_checkpoint_and_the_last_eight_wait_for_reports() {
    let mut story = Story::default();
    let checkpoints = [(); 9].map(|()| story.checkpoint());
    for checkpoint in &checkpoints[..2] {
        assert!(story.books.checkpoints.newest_agreed().is_none());
        ["one", "two"].into_iter().for_each(|copy| story.report(*checkpoint, copy, "a", true));
    }
    assert_eq!(story.books.checkpoints.newest_agreed().map(|agreed| agreed.offset), Some(checkpoints[1]));
    assert!(!story.books.checkpoints.is_wanted());
    story.noted(Note::Version(2));
    assert!(story.books.checkpoints.is_wanted());
}

#[test]
fn the_first_digest_that_two_copies_report_stands_and_a_later_agreement_ends_a_dispute() {
    let mut story = Story::default();
    let (first, second) = (story.checkpoint(), story.checkpoint());
    story.report(first, "one", "a", true);
    story.report(first, "two", "b", true);
    story.report(second, "one", "c", true);
    assert_eq!(story.books.checkpoints.disputed(), Some(first));
    for (copy, digest) in [("two", "c"), ("three", "d"), ("four", "d")] {
        story.report(second, copy, digest, true);
    }
    story.noted(Note::Shared { checkpoint: second, digest: "d".into(), from: 0 });
    let checkpoints = &story.books.checkpoints;
    assert_eq!((checkpoints.disputed(), checkpoints.at(second).unwrap().agreed.as_deref()), (None, Some("c")));
    assert!(checkpoints.shared.is_none(), "that is not the agreed snapshot");
}

#[test]
fn of_checkpoints_that_are_asked_for_at_once_the_first_counts() {
    let mut story = Story::default();
    let first = story.checkpoint();
    assert_eq!(story.take(Entry::Note(Note::Checkpoint { after: Some(first) })).unwrap(), Step::Nothing, "no change");
    story.take(Entry::Command { call: None, json: "1".into() }).unwrap();
    assert_eq!(story.take(Entry::Note(Note::Checkpoint { after: None })).unwrap(), Step::Nothing);
}

#[test]
fn no_command_is_applied_while_no_two_copies_are_equal() {
    let mut story = Story::default();
    let (session, checkpoint) = (story.open(), story.checkpoint());
    story.report(checkpoint, "one", "a", true);
    story.report(checkpoint, "one", "a", true);
    assert!(story.books.checkpoints.newest_agreed().is_none(), "nobody agrees with itself");
    assert_eq!(story.add((session, 1, 0), "1"), Ok(1));
    (0..100).for_each(|copy| story.report(checkpoint, &copy.to_string(), &copy.to_string(), true));
    story.noted(Note::Version(2));
    assert_eq!((story.add((session, 2, 0), "1"), story.add((session, 1, 0), "1")), (Err(Answer::Disputed), Ok(1)));
    story.report(checkpoint, "two", "99", true);
    assert_eq!((story.add((session, 2, 0), "1"), story.add((session, 3, 0), "1")), (Err(Answer::Disputed), Ok(2)));
}

#[test]
fn the_log_may_go_only_below_a_snapshot_that_is_shared_whole_and_in_two_files() {
    let mut story = Story::default();
    let (first, second) = (story.checkpoint(), story.checkpoint());
    story.report(first, "one", "a", true);
    story.noted(Note::Shared { checkpoint: first, digest: "a".into(), from: 10 });
    assert!(story.books.checkpoints.shared.is_none(), "nobody agrees yet");
    story.report(first, "two", "a", false);
    story.report(first, "wrong", "b", true);
    story.noted(Note::Shared { checkpoint: first, digest: "a".into(), from: 10 });
    assert_eq!(story.books.checkpoints.may_trim_to(), None);
    story.report(first, "three", "a", true);
    assert_eq!(story.books.checkpoints.may_trim_to(), Some(first));

    ["one", "two"].into_iter().for_each(|copy| story.report(second, copy, "c", true));
    story.noted(Note::Shared { checkpoint: second, digest: "c".into(), from: 9 });
    assert_eq!(story.books.checkpoints.may_trim_to(), Some(first), "its first pieces may be trimmed");
    story.noted(Note::Shared { checkpoint: second, digest: "c".into(), from: 11 });
    story.noted(Note::Shared { checkpoint: first, digest: "a".into(), from: 12 });
    assert_eq!(story.books.checkpoints.may_trim_to(), Some(second));
}

#[test]
fn a_snapshot_has_its_bytes_and_any_damage_shows() {
    let mut story = Story::default();
    let session = story.open();
    assert_eq!(story.add((session, 1, 1), "5"), Ok(5));
    let golden = concat!(
        r#"{"format":1,"topic":"topic","offset":1,"time":7,"version":1}"#,
        "\n",
        r#"{"checkpoints":{"changes":1,"recent":[],"shared":null},"#,
        r#""sessions":{"3":{"answers":{"1":{"reply":{"offset":1,"reply":5}}},"floor":1,"used_at":1}}}"#,
        "\n5"
    );
    assert_eq!(String::from_utf8_lossy(&story.saved().bytes), golden);
    let (file, mut random) = (story.saved().to_file(), Random::new(1));
    assert!(Snapshot::from_file(&file.clone().into()).is_some());
    for _ in 0..2_000 {
        let (mut damaged, at) = (file.clone(), random.draw() as usize % file.len());
        match random.draw() % 2 {
            0 => damaged.truncate(at),
            _ => damaged[at] ^= 1 << (random.draw() % 8),
        }
        assert!(Snapshot::from_file(&Bytes::from(damaged)).is_none());
    }
}

#[test]
fn a_difference_is_named_by_its_path() {
    let named = |one: &str, other: &str| difference(one.as_bytes(), other.as_bytes(), ["here", "there"]);
    assert_eq!(named(r#"{"a":1,"b":[1,{"c":2}]}"#, r#"{"a":1,"b":[1,{"c":3}]}"#), "state.b[1].c is 2 here and 3 there");
    assert_eq!(named("{}", r#"{"a":[]}"#), "state.a is missing here and [] there");
    assert_eq!(named("abc", "abd"), "the snapshots differ at byte 2");
}

#[test]
fn a_checkpoint_keeps_32_reports_and_the_first_two_that_are_equal_among_them() {
    let mut checkpoints = Checkpoints::default();
    checkpoints.changed();
    assert!(checkpoints.begin(5, 1, None));
    let mut report = |copy: u32, digest: u32| {
        checkpoints
            .report(5, Report { copy: copy.to_string(), life: 0, digest: digest.to_string(), stored: true, knows: 1 });
        checkpoints.changed();
        let newest = checkpoints.newest().unwrap();
        (newest.reports.len(), newest.agreeing().count(), checkpoints.is_wanted())
    };
    assert_eq!((0..40).fold(None, |_, copy| Some(report(copy, copy))), Some((32, 0, false)));
    assert_eq!([report(40, 8), report(41, 8)], [(32, 2, true); 2]);
}

#[test]
fn a_snapshot_is_shared_once_and_the_next_may_begin_where_it_did() {
    let mut story = Story::default();
    let (first, second) = (story.checkpoint(), story.checkpoint());
    for (checkpoint, from, counts) in [(first, 10, (first, 10)), (first, 11, (first, 10)), (second, 10, (second, 10))] {
        ["one", "two"].into_iter().for_each(|copy| story.report(checkpoint, copy, "a", true));
        story.noted(Note::Shared { checkpoint, digest: "a".into(), from });
        assert_eq!(story.books.checkpoints.shared.map(|shared| (shared.checkpoint, shared.from)), Some(counts));
    }
}

#[test]
fn a_program_says_whether_it_is_too_old_or_too_new_for_a_log() {
    let refusal = |version| Applier::<Sum<2, 3>>::default().take(Entry::Note(Note::Version(version))).unwrap_err();
    let too_new =
        "version 1 is active at offset 0; this program supports 2 to 3: it needs a snapshot from one of these versions";
    let too_old = "version 4 is active at offset 0; this program supports 2 to 3: upgrade the program";
    assert_eq!([1, 4].map(|version| refusal(version).to_string()), [too_new, too_old]);
}

#[test]
fn a_note_of_the_version_that_holds_is_no_change() {
    let mut story = Story::default();
    story.checkpoint();
    story.noted(Note::Version(1));
    assert!(!story.books.checkpoints.is_wanted());
}
