//! A copy's answers over HTTP.

use super::stage::{Plain, Stage};
use crate::machine::{MachineError, MachineOptions};
use balsa_net::dial;
use serde_json::{json, Value};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

/// A copy that listens there and knows the query `sum`, and its address on loopback.
async fn serving(listens: Ipv4Addr) -> (Stage, String, JoinHandle<MachineError>) {
    let (stage, listener) = (Stage::default(), tokio::net::TcpListener::bind((listens, 0)).await.unwrap());
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    let address = format!("127.0.0.1:{}", listener.local_addr().unwrap().port());
    let queries = |sum: &Plain, path: &str| (path == "sum").then(|| json!(sum.0));
    (stage, address, tokio::spawn(async move { copy.serve(listener, queries).await }))
}

async fn ask(address: &str, request: &str, body: &str) -> (u16, Value) {
    ask_with(address, request, &format!("host: {address}"), body).await
}

async fn ask_with(address: &str, request: &str, headers: &str, body: &str) -> (u16, Value) {
    let (mut stream, mut answer) = (dial::stream(address, Duration::from_secs(60), None).await.unwrap(), String::new());
    let head = format!("{request} HTTP/1.1\r\n{headers}\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    stream.read_to_string(&mut answer).await.unwrap();
    (answer[9..12].parse().unwrap(), serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap())
}

fn refusal(status: u16, kind: &str, error: &str) -> (u16, Value) {
    (status, json!({"error": error, "kind": kind, "may_have_happened": false}))
}

#[tokio::test]
async fn a_copy_tells_its_status_and_the_age_of_an_answer_over_http_until_it_stops() {
    let (stage, address, serving) = serving(Ipv4Addr::LOCALHOST).await;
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
    assert_eq!(serving.await.unwrap().to_string(), "the state machine panicked at offset 2: bad luck");
}

#[tokio::test]
async fn a_numbered_call_is_applied_once_and_words_that_make_no_sense_are_refused() {
    let (_stage, address, _serving) = serving(Ipv4Addr::LOCALHOST).await;
    let reply = |offset: u64, reply: u64| (200, json!({"offset": offset, "reply": reply}));
    let sum = || (200, json!({"answer": 11, "age_ms": 0}));
    let unclear = |error| refusal(400, "not-understood", error);
    let both = "to deduplicate retries, give both a client session and a sequence number: ?session=N&number=N";
    let forgotten =
        "the state machine does not know session 4, or no longer has the result of this call; the command may have \
         happened";
    for (request, body, expected) in [
        ("POST /sessions", "", (200, json!({"session": 3}))),
        ("POST /call?session=3&number=1", "5", reply(1, 5)),
        ("POST /call?number=1&session=3", "5", reply(1, 5)),
        ("POST /call?session=3&number=2", "\u{feff}6", reply(3, 11)),
        ("POST /call?session=3", "1", unclear(both)),
        ("POST /call?number=3", "1", unclear(both)),
        ("POST /call?session=3&number=x", "1", unclear(both)),
        (
            "POST /call",
            "",
            unclear(
                "the body is not a valid command for this state machine: EOF while parsing a value at line 1 column 0",
            ),
        ),
        (
            "POST /call?session=4&number=1",
            "1",
            (410, json!({"error": forgotten, "kind": "forgotten", "may_have_happened": true})),
        ),
        ("GET /query/sum", "", sum()),
        ("GET /query/sum?stale=true", "", sum()),
        ("GET /query/sum?stale=false", "", unclear("the only parameter of a query is ?stale")),
        ("GET /query/sum/part", "", refusal(404, "not-understood", "no \"sum/part\"")),
    ] {
        assert_eq!(ask(&address, request, body).await, expected, "{request}");
    }
}

#[tokio::test]
async fn no_web_page_is_answered_and_on_loopback_no_foreign_name() {
    let (_stage, local, _serving) = serving(Ipv4Addr::LOCALHOST).await;
    let (_stage, open, _serving) = serving(Ipv4Addr::UNSPECIFIED).await;
    let refused = refusal(403, "unfit", "requests from web pages and requests for unknown host names are refused");
    for (headers, is_answered) in [
        ("host: LocalHost:80", [true, true]),
        ("host: [::1]:80", [true, true]),
        ("host: 127.0.0.2", [true, true]),
        ("host: localhost.example", [false, true]),
        ("host: 192.0.2.1", [false, true]),
        ("host: localhost\r\norigin: null", [false, false]),
    ] {
        for (address, is_answered) in [&local, &open].into_iter().zip(is_answered) {
            let answer = ask_with(address, "GET /query/sum", headers, "").await;
            let expected = if is_answered { (200, json!({"answer": 0, "age_ms": 0})) } else { refused.clone() };
            assert_eq!(answer, expected, "{headers}");
        }
    }
}
