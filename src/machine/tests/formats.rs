//! What copies leave for each other and for people: records, pieces of snapshots, and the answers over HTTP.

use super::stage::{Plain, Stage, TOPIC_ID};
use crate::common::dial;
use crate::common::ids::{Offset, TimestampMs};
use crate::machine::applier::Applier;
use crate::machine::record::{session_of, Call, CallId, Entry, Note, Report, Unsent};
use crate::machine::shelf;
use crate::machine::snapshot::{difference, digest, short, Head, Snapshot};
use crate::machine::surroundings::Topic;
use crate::machine::{At, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn records_have_their_golden_text() {
    let text = |Unsent { header: (key, text), value }| format!("{key}={text} {}", String::from_utf8_lossy(&value));
    let call = Call { id: CallId { session: 7, number: 5 }, done_below: 3 };
    assert_eq!(text(Unsent::command(call, "1".into())), "balsa.call=7:5:3 1");
    let report = Report { copy: "a".into(), life: 2, digest: "d".into(), stored: true, knows: 3 };
    for (note, golden) in [
        (Note::Open { version: 2, salt: 3 }, r#"{"open":{"version":2,"salt":3}}"#),
        (Note::Version(2), r#"{"version":2}"#),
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
        assert_eq!(shelf::put(world, &snapshot).await.unwrap(), Offset(from));
    }
    let pieces = stage.change(|world| std::mem::take(&mut world.logs[1].chunks));
    for piece in [1, 2, 1, 4, 6, 6, 0, 5, 3] {
        world.append(Topic::Snapshots, pieces[piece].batch.clone()).await.unwrap();
    }
    assert_eq!(Vec::from_iter(shelf::all(world).await.unwrap().iter().map(|it| it.head.offset)), [9, 5]);
}

async fn ask(address: &str, request: &str, body: &str) -> (u16, Value) {
    let (mut stream, mut answer) = (dial::stream(address, Duration::from_secs(60), None).await.unwrap(), String::new());
    let head = format!("{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    stream.read_to_string(&mut answer).await.unwrap();
    (answer[9..12].parse().unwrap(), serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap())
}

#[tokio::test]
async fn a_copy_tells_its_status_and_the_age_of_an_answer_over_http_until_it_stops() {
    let (stage, listener) = (Stage::default(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (copy, address) =
        (stage.copy::<Plain>("a", MachineOptions::default()), listener.local_addr().unwrap().to_string());
    let serving = tokio::spawn(async move { copy.serve(listener, |sum, _| Some(json!(sum.0))).await });
    assert_eq!(ask(&address, "POST /call?", "5").await, (200, json!({"offset": 1, "reply": 5})));
    let status = json!({
        "copy": "a", "offset": 2, "version": 1, "oldest_version_needed": null, "copies": [], "agreed_at": null,
        "disputed_at": null, "trouble": null,
    });
    assert_eq!(ask(&address, "GET /status", "").await, (200, status));

    stage.change(|world| world.is_down = true);
    stage.pass(3).await;
    assert_eq!(ask(&address, "GET /query/sum?stale", "").await, (200, json!({"answer": 5, "age_ms": 3_000})));
    // Neither body is a command that fits, and only the second is beyond what is read at all.
    let [padded, too_long] = [0, 1].map(|more| format!("x{}", " ".repeat((1 << 20) - 1 + more)));
    for (request, body, status, kind, may_have_happened) in [
        ("GET /query/sum", "", 503, "cluster", false),
        ("POST /call", "1000000", 413, "too-large", false),
        ("POST /call", &padded, 400, "not-understood", false),
        ("POST /call", &too_long, 413, "too-large", false),
        ("POST /call", "13", 504, "panicked", true),
    ] {
        let (answered, body) = ask(&address, request, body).await;
        assert_eq!(
            (answered, &body["kind"], &body["may_have_happened"]),
            (status, &json!(kind), &json!(may_have_happened))
        );
        assert!(body["error"].is_string());
    }
    assert_eq!(serving.await.unwrap().to_string(), "the machine panicked at offset 2: bad luck");
}
