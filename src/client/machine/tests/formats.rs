//! What copies leave for each other and for people: records, and pieces of snapshots.

use super::stage::{Plain, Stage, TOPIC_ID};
use crate::machine::applier::Applier;
use crate::machine::record::{session_of, Call, CallId, Entry, Note, Report, Unsent};
use crate::machine::snapshot::{difference, digest, short, Head, Snapshot};
use crate::machine::snapshot_topic;
use crate::machine::surroundings::Topic;
use crate::machine::{At, MachineOptions, StateMachine};
use balsa_common::ids::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

#[test]
fn records_have_their_golden_text() {
    let text = |Unsent { header: (key, text), value, .. }| format!("{key}={text} {}", String::from_utf8_lossy(&value));
    let call = Call { id: CallId { session: 7, number: 5 }, done_below: 3, version: None };
    assert_eq!(text(Unsent::command(call, "1".into())), "balsa.call=7:5:3 1");
    let versioned = Unsent::command(Call { version: Some(2), ..call }, "1".into());
    assert_eq!(versioned.second_header, Some(("balsa.version", "2".into())));
    let report = Report { copy: "a".into(), life: 2, digest: "d".into(), stored: true, knows: 3 };
    for (note, golden) in [
        (Note::Open { version: 2, salt: 3 }, r#"{"open":{"version":2,"salt":3}}"#),
        (Note::Version(2), r#"{"version":2}"#),
        (Note::Applied(vec![3..5, 7..8]), r#"{"applied":[{"start":3,"end":5},{"start":7,"end":8}]}"#),
        (Note::Checkpoint { after: Some(5) }, r#"{"checkpoint":{"after":5}}"#),
        (
            Note::Digest { checkpoint: 5, report },
            r#"{"digest":{"checkpoint":5,"report":{"copy":"a","life":2,"digest":"d","stored":true,"knows":3}}}"#,
        ),
        (
            Note::Shared { checkpoint: 5, digest: "d".into(), from: 9 },
            r#"{"shared":{"checkpoint":5,"digest":"d","from":9}}"#,
        ),
    ] {
        assert_eq!(text(Unsent::note(&note)), format!("balsa.note= {golden}"));
    }
}

#[test]
fn a_session_is_its_offset_and_its_salt_in_53_bits() {
    assert_eq!(
        [session_of(1, 2), session_of((1 << 37) - 1, u16::MAX), session_of(1 << 37, 0)],
        [65_538, (1 << 53) - 1, 0]
    );
}

/// Keeps where its last command lay.
#[derive(Default, Serialize, Deserialize)]
struct Witness(u64, u64, u32);

impl StateMachine for Witness {
    type Command = ();
    type Reply = ();
    const VERSION: u32 = 3;

    fn apply(&mut self, at: &At, (): ()) {
        *self = Witness(at.offset.0, at.time.0, at.version);
    }
}

#[test]
fn a_command_is_told_its_offset_the_logs_time_and_the_version_that_holds() {
    let mut applier = Applier::<Witness>::default();
    applier.noted(Note::Version(2));
    applier.step(Offset(5), TimestampMs(70), Entry::Command { call: None, json: "null".into() }).unwrap();
    assert_eq!(applier.state_bytes().unwrap(), b"[5,70,2]");
    let At { offset, time, version } = At::new(Offset(5), TimestampMs(70), 2);
    assert_eq!((offset.0, time.0, version), (5, 70, 2));
}

#[test]
fn a_state_may_have_newlines_and_a_later_format_is_not_read() {
    let snapshot = Snapshot::of(Head::new("t", 1, 2, 3), b"books", b"two\nlines\n");
    let read = Snapshot::from_file(&snapshot.to_file().into()).unwrap();
    assert_eq!(read.parts(), (&b"books"[..], &b"two\nlines\n"[..]));
    let later = String::from_utf8_lossy(&snapshot.bytes).replace(r#""format":1"#, r#""format":2"#);
    assert!(Snapshot::checked(later.clone().into(), &digest(later.as_bytes())).is_none());
}

#[test]
fn a_difference_in_length_or_in_form_alone_is_named_and_long_values_are_cut() {
    let named = |one: &str, other: &str| difference(one.as_bytes(), other.as_bytes(), ["here", "there"]);
    assert_eq!(named("[1]", "[1,2]"), "state[1] is missing here and 2 there");
    assert_eq!(named("[1,2]", "[1]"), "state[1] is 2 here and missing there");
    assert_eq!(named("[1]", "[ 1]"), "the snapshots differ at byte 1");
    let long = "é".repeat(200);
    assert_eq!((short(&long), short(&format!("{long}x"))), (long.clone(), format!("{long}...")));
}

#[tokio::test]
async fn snapshots_are_put_together_from_pieces_that_come_twice_or_mixed_and_those_of_other_logs_are_left_out() {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    let world = &*copy.shared.world;
    for (topic, offset, from) in [(TOPIC_ID, 5, 0), (TOPIC_ID, 9, 2), ("another id", 7, 4), (TOPIC_ID, 11, 6)] {
        let snapshot = Snapshot::of(Head::new(topic, offset, 0, 1), b"", &[7; 200]);
        assert_eq!(snapshot_topic::put(world, &snapshot).await.unwrap(), Offset(from));
    }
    let pieces = stage.change(|world| std::mem::take(&mut world.logs[1].chunks));
    for piece in [1, 2, 1, 4, 6, 6, 0, 5, 3] {
        world.append(Topic::Snapshots, pieces[piece].batch.clone()).await.unwrap();
    }
    assert_eq!(Vec::from_iter(snapshot_topic::all(world).await.unwrap().iter().map(|it| it.head.offset)), [9, 5]);
}
