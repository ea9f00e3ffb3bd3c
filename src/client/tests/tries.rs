//! What the tries of one operation amount to, and how long it goes on by default.

use crate::calls::Tries;
use crate::Outcome::{DidNotHappen, MayHaveHappened};
use crate::{
    ClientError, ClientOptions, LockOptions, ProducerOptions, ReadFrom, Reason, SessionChoice, SubscriptionOptions,
};
use std::time::Duration;

/// Each try is written as `server:failure`.
fn tries(story: &str) -> Tries {
    let mut tries = Tries::default();
    for (server, failure) in story.split(' ').map(|one| one.split_once(':').unwrap()) {
        let refusal = |reason| ClientError::refusal(reason, failure.into(), 0, 0);
        let error = match failure {
            "down" | "gone" => ClientError::Unreachable { tried: vec![(server.into(), failure.into())] },
            "broke" => ClientError::broken(server, "reset", MayHaveHappened),
            "silent" => ClientError::silent(server, Duration::ZERO),
            "alone" => refusal(Reason::NoQuorum),
            "stopping" => refusal(Reason::ShuttingDown),
            _ => refusal(Reason::NoLeader),
        };
        tries.note(server, error);
    }
    tries
}

#[test]
fn an_operation_that_gives_up_tells_the_failure_that_says_most_and_whether_any_try_may_have_happened() {
    let late = |last| format!("no answer within 70 ms; the last failure was: {last}");
    for (story, words, outcome) in [
        ("a:down b:down a:gone", "cannot reach b (down), a (gone)".into(), DidNotHappen),
        ("a:electing b:down", "electing".into(), DidNotHappen),
        ("a:electing b:alone", "alone".into(), DidNotHappen),
        ("a:electing b:silent", "electing".into(), MayHaveHappened),
        ("a:broke b:electing c:down", "electing".into(), MayHaveHappened),
        ("a:electing b:broke", late("connection to b broke before the response arrived: reset"), MayHaveHappened),
        ("a:broke b:silent", late("b did not answer in time"), MayHaveHappened),
    ] {
        let tries = tries(story);
        let settled = tries.settle(ClientError::refusal(Reason::Fenced, String::new(), 0, 0));
        let error = tries.give_up(Duration::from_millis(70));
        assert_eq!((error.to_string(), error.outcome(), settled.outcome()), (words, outcome, outcome), "{story}");
    }
}

#[test]
fn there_is_no_majority_once_each_server_is_down_or_says_so_and_only_silence_buys_more_time() {
    // Whether nobody was reached, whether there is no majority, and the silences.
    for (story, expected) in [
        ("a:down b:down", (true, false, 0)),
        ("a:alone", (false, false, 0)),
        ("a:alone b:down", (false, true, 0)),
        ("a:stopping b:stopping", (false, true, 0)),
        ("a:alone b:electing", (false, false, 0)),
        ("a:alone b:broke", (false, false, 0)),
        ("a:alone b:down a:down", (false, false, 0)),
        ("a:silent b:silent a:alone", (false, false, 2)),
        ("a:silent b:alone a:down", (false, true, 1)),
    ] {
        let tries = tries(story);
        assert_eq!((tries.none_reached(), tries.without_quorum(2), tries.silences), expected, "{story}");
    }
}

#[test]
fn options_have_their_documented_defaults() {
    let ClientOptions { timeout, connect_timeout, unreachable_timeout, attempt_timeout, seed } = Default::default();
    assert_eq!(
        [timeout, connect_timeout, unreachable_timeout, attempt_timeout],
        [30, 2, 3, 1].map(Duration::from_secs)
    );
    assert_ne!(seed, ClientOptions::default().seed, "clients do not come back in step");

    let it = ProducerOptions::default();
    assert_eq!((it.linger.as_millis(), it.timeout.as_millis(), it.session), (2, 30_000, SessionChoice::Anonymous));
    assert_eq!(
        [it.batch_bytes, it.batch_records, it.buffer_bytes, it.in_flight_batches],
        [256 << 10, 100_000, 32 << 20, 16]
    );

    let it = SubscriptionOptions::default();
    assert_eq!((it.partitions, it.from, it.count_max), (None, ReadFrom::Earliest, None));
    assert_eq!((it.follow, it.stale, it.silence.as_millis()), (false, false, 10_000));

    let it = LockOptions::default();
    assert_eq!((it.lease.as_millis(), it.wait), (10_000, None));
}
