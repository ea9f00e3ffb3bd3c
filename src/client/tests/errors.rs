//! What each failure says, to programs and to people.

use crate::error::check_address;
use crate::Outcome::{DidNotHappen, MayHaveHappened};
use crate::{ClientError, Leader, Reason};
use balsa_common::ids::{NodeId, Term};
use balsa_common::wire;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

#[test]
fn each_failure_has_its_words_and_says_whether_it_may_have_happened_and_may_pass() {
    let unreachable = |servers: &[&str]| ClientError::Unreachable {
        tried: servers.iter().map(|server| (server.to_string(), "down".to_owned())).collect(),
    };
    let (topic, outcome) = (|| "t".to_owned(), MayHaveHappened);
    let silent = "no answer within 70 ms; the last failure was: a did not answer in time";
    let behind = "not appended, because an earlier record of its partition failed: no";
    for (error, words, outcome, is_passing) in [
        (unreachable(&[]), "cannot reach any server: none is known", DidNotHappen, true),
        (unreachable(&["a", "b"]), "cannot reach a (down), b (down)", DidNotHappen, true),
        (
            ClientError::broken("a", "reset", outcome),
            "connection to a broke before the response arrived: reset",
            outcome,
            true,
        ),
        (ClientError::silent("a", Duration::from_millis(70)), silent, outcome, true),
        (ClientError::TimedOut { after_ms: 5, outcome, last: String::new() }, "no answer within 5 ms", outcome, true),
        (
            ClientError::BadAnswer { address: "a".into(), what: "odd".into(), outcome },
            "invalid response from a: odd",
            outcome,
            false,
        ),
        (ClientError::AfterFailure { first: "no".into(), outcome }, behind, outcome, false),
        (
            ClientError::RecordTooLarge { topic: topic(), bytes: 9, max: 8 },
            "the record needs a batch of 9 bytes; topic t allows 8",
            DidNotHappen,
            false,
        ),
        (
            ClientError::NoSuchPartition { topic: topic(), partition: 3, count: 2 },
            "topic t has no partition 3; it has 2, numbered from 0",
            DidNotHappen,
            false,
        ),
        (ClientError::Closed, "the producer, subscription or stream is closed", DidNotHappen, false),
    ] {
        assert_eq!((&*error.to_string(), error.outcome(), error.is_passing()), (words, outcome, is_passing));
        assert_eq!((error.reason(), error.leader(), error.is_of_server()), (None, None, true), "{error}");
        let unsent = if words == behind { MayHaveHappened } else { DidNotHappen };
        assert_eq!(error.of_nothing_sent().outcome(), unsent, "{words}");
    }
}

#[test]
fn an_address_is_refused_with_what_is_wrong_with_it() {
    let of_length = |bytes: usize| format!("{}:1", "x".repeat(bytes - 2));
    for (address, why) in [
        (of_length(300), None),
        ("[::1]:65535".into(), None),
        (of_length(301), Some("it is 301 bytes long; 300 are allowed")),
        ("a".into(), Some("it has no port")),
        (":1".into(), Some("it has no host")),
        ("a:0".into(), Some("\"0\" is not a port from 1 to 65535")),
    ] {
        let said = why.map(|why| {
            format!("{address:?} is not a valid server address: {why}; use host:port, as in 127.0.0.1:7400")
        });
        let refused = check_address(&address).err();
        assert!(refused.iter().all(|error| error.outcome() == DidNotHappen && !error.is_passing()));
        assert_eq!(refused.map(|error| error.to_string()), said);
    }
}

#[test]
fn a_status_without_details_is_told_by_its_innermost_cause() {
    let caused_by = |cause: Arc<dyn std::error::Error + Send + Sync>| {
        let mut status = Status::unavailable("transport error");
        status.set_source(cause);
        status
    };
    let broke = |cause: &str| format!("connection to a broke before the response arrived: {cause}");
    let wrong_port =
        "a serves no clients, or is too old for this call: it may be a node's peer port; the default client \
                      port is 7400";
    for (status, words, outcome, is_passing) in [
        (
            caused_by(Arc::new(tonic::ConnectError("refused".into()))),
            "cannot reach a (refused)".into(),
            DidNotHappen,
            true,
        ),
        (caused_by(Arc::new(std::io::Error::other("reset"))), broke("reset"), MayHaveHappened, true),
        (Status::unavailable("gone"), broke("gone"), MayHaveHappened, true),
        (Status::unavailable(""), broke(Code::Unavailable.description()), MayHaveHappened, true),
        (Status::not_found("no"), "a refused: no".into(), DidNotHappen, false),
        (Status::out_of_range("large"), "a refused: large".into(), MayHaveHappened, false),
        (Status::unauthenticated("who"), "a refused: who".into(), MayHaveHappened, false),
        (Status::unimplemented("packed"), "a refused: packed".into(), MayHaveHappened, false),
        (Status::unimplemented(""), wrong_port.into(), DidNotHappen, false),
    ] {
        let error = ClientError::from_status("a", &status);
        assert_eq!((error.to_string(), error.outcome(), error.is_passing()), (words, outcome, is_passing));
    }
}

#[test]
fn a_refusal_is_read_whole_from_among_other_details() {
    let leader = Some(wire::Leader { node: 2, term: 9, address: "b".into() });
    let detail = wire::ErrorDetail {
        leader,
        wanted: 3,
        limit: 4,
        ..super::detail(wire::Reason::Fenced, wire::Outcome::MayHaveHappened)
    };
    let any = |name: &str, value: Vec<u8>| wire::AnyDetail { type_url: name.into(), value: value.into() };
    let details = vec![any("google.rpc.RetryInfo", vec![]), any("balsa.v1.ErrorDetail", detail.encode_to_vec())];
    let details = wire::RpcStatus { details, ..Default::default() }.encode_to_vec();
    let error = ClientError::from_status("a", &Status::with_details(Code::Aborted, "too late", details.into()));
    let leader = Leader { node: NodeId(2), term: Term(9), address: "b".into() };
    assert_eq!((&*error.to_string(), error.leader()), ("too late", Some(&leader)));
    assert!(matches!(
        error,
        ClientError::Refused { reason: Reason::Fenced, outcome: MayHaveHappened, wanted: 3, limit: 4, .. }
    ));
}
