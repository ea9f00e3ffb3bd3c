//! What a record is given beside its bytes, and how an append ends. `tests/nodes/cli/transcripts` has what it sends.

use super::*;
use balsa_client::Outcome;
use balsa_common::ids::TimestampMs;
use std::process::ExitCode;

fn args() -> AppendOptions {
    AppendOptions { topic: "t".into(), ..AppendOptions::default() }
}

/// The exit code and the message of a failure.
fn refusal(result: Result<(), Failure>) -> String {
    let Err(failure) = result else { return "none".into() };
    let (message, exit) = (failure.message().to_owned(), failure.without_words().report());
    format!("{}: {message}", (0..=9).find(|code| exit == ExitCode::from(*code)).unwrap())
}

#[tokio::test]
async fn a_record_keeps_its_headers_and_its_own_time_and_else_has_the_present_one() {
    let (args, began, mut seen) = (AppendOptions { json: true, ..args() }, Clock::default().now(), Vec::new());
    let text = br#"{"value":"v","timestamp":7,"headers":{"by":"me"}} {"value":"w"}"#;
    let (mut feed, input) = (Feed::new(&args, 1, None).unwrap(), Input::of_pipe(&text[..], args.form(1).unwrap()));
    let note = async |feed: &mut Feed<'_>, item: &Item<'_>| {
        let headers = item.headers();
        let record = feed.record(item, &headers);
        seen.push((record.timestamp.min(began), record.headers.len()));
        Ok(())
    };
    assert!(matches!(feed.send_all(input, std::future::pending(), note).await, End::AtEof));
    assert_eq!(seen, [(TimestampMs(7), 1), (began, 0)]);
}

#[test]
fn an_append_with_a_record_whose_outcome_is_open_ends_as_unknown() {
    let args = AppendOptions { session: Some("s".into()), ..args() };
    let mut feed = Feed::new(&args, 1, None).unwrap();
    feed.line = 4;
    let bad = || End::BadInput(Failure::usage("wrong"));
    for (end, unknown, expected) in [
        (End::AtEof, 0, "none"),
        (End::AtEof, 1, "6: timed out waiting for acknowledgements\n  AGAIN"),
        (End::Interrupted, 0, "1: interrupted after line 4\n  AGAIN"),
        (End::Interrupted, 1, "6: interrupted\n  AGAIN"),
        (End::Failed, 0, "1: appending stopped"),
        (bad(), 0, "2: wrong"),
        (bad(), 1, "6: wrong"),
    ] {
        let mut tally = Tally::default();
        tally.unknown = unknown;
        let expected = expected.replace("AGAIN", "run the same command again to resume: nothing is appended twice");
        assert_eq!(refusal(conclude(&args, &feed, tally, end, Duration::ZERO)), expected);
    }
}

#[test]
fn the_first_failure_counts_that_is_more_than_behind_another() {
    let (mut tally, mut printer) = (Tally::default(), Printer::new(&Common::default(), &args()));
    let behind = || ClientError::AfterFailure { first: String::new(), outcome: Outcome::DidNotHappen };
    let open = |after_ms| ClientError::TimedOut { after_ms, outcome: Outcome::MayHaveHappened, last: String::new() };
    for (count, error) in [(1, behind()), (2, open(5)), (4, behind()), (8, open(6))] {
        tally.note(&mut printer, count, Err(error));
    }
    assert_eq!((tally.refused, tally.unknown, tally.acknowledged), (5, 10, 0));
    assert_eq!(tally.failure.unwrap().to_string(), "no answer within 5 ms");
}
