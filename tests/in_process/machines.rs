//! A user's state machine on real topics, and over HTTP. `src/client/machine/tests` has what copies do among themselves.

use crate::faults::serving_alone;
use crate::support::{http, wait_until, Scratch};
use balsa::client::{NewTopic, Retention};
use balsa::machine::{At, ErrorKind, Machine, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Joins texts, and replies with the length of all.
#[derive(Default, Serialize, Deserialize)]
struct Text(String);

impl StateMachine for Text {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: &At, more: String) -> usize {
        self.0 += &more;
        self.0.len()
    }
}

fn ask(address: SocketAddr, request: &str, headers: &str, body: &str) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let headers = format!("connection: close\r\ncontent-length: {}\r\n{headers}", body.len());
    let (status, _, body) = http::whole_answer(address, method, path, &headers, body).expect("an answer");
    (status, serde_json::from_str(&body).expect("JSON"))
}

fn status_under(address: SocketAddr, host: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).expect("it listens"), String::new());
    write!(stream, "GET /status HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").expect("it is taken");
    stream.read_to_string(&mut answer).expect("an answer");
    answer.split(' ').nth(1).expect("a status").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_that_would_lose_commands_or_their_order_are_refused() {
    let (node, client) = serving_alone().await;
    let (mut by_age, mut by_size) = (Retention::default(), Retention::default());
    (by_age.age_ms, by_size.bytes) = (Some(1 << 30), Some(1 << 30));
    for (machine, topic, partitions, retention) in [
        ("a", "a", 2, Retention::default()),
        ("b", "b.snapshots", 2, Retention::default()),
        ("c", "c", 1, by_age),
        ("d", "d.snapshots", 1, by_size),
    ] {
        let new = NewTopic { partitions: Some(partitions), ..NewTopic::default() };
        client.create_topic(topic, &new).await.expect("it is new");
        let change = balsa::client::TopicChange { retention: Some(retention), ..Default::default() };
        client.alter_topic(topic, &change).await.expect("it is there");
        let refused = client.machine::<Text>(machine).await.map(drop).expect_err("it does not fit");
        assert!(
            refused.kind() == ErrorKind::Unfit && refused.to_string().contains(&format!("topic {topic} ")),
            "{refused}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_keep_to_the_batches_of_both_topics_and_stop_when_their_log_is_deleted() {
    let ((node, client), scratch) = (serving_alone().await, Scratch::new("machines"));
    for (topic, bytes) in [("text", 8_192), ("text.snapshots", 2_048)] {
        let new = NewTopic { batch_bytes_max: Some(bytes), ..NewTopic::default() };
        client.create_topic(topic, &new).await.expect("it is new");
    }
    let open = |folder: &str| {
        let options = MachineOptions::default().folder(scratch.0.join(folder)).trim_log(Duration::ZERO);
        Machine::<Text>::open(&client, "text", options.checkpoint_every(Duration::from_millis(40)))
    };
    let (a, b) = (open("a").await.expect("it opens"), open("b").await.expect("it opens"));
    assert_eq!(a.call("x".repeat(8_000)).await.expect_err("it does not fit").kind(), ErrorKind::TooLarge);
    assert_eq!(a.call("x".repeat(7_900)).await.expect("it fits"), 7_900);
    wait_until("a trim", || async { client.tail("text", 0, false).await.ok().filter(|span| span.start.0 > 1) }).await;
    let new = client.machine::<Text>("text").await.expect("it begins from the shared snapshot");
    assert_eq!(new.query_stale(|text| text.0.len()).await.expect("it runs").value, 7_900);

    let no_folder = open("a/name").await.map(drop).expect_err("it is a file");
    assert!(no_folder.kind() == ErrorKind::Unfit && no_folder.to_string().contains("a/name: "), "{no_folder}");

    let name = b.status().await.copy;
    drop(b);
    let b = wait_until("its folder", || async { open("b").await.ok() }).await;
    assert_eq!(b.status().await.copy, name);
    client.delete_topic("text").await.expect("it is there");
    assert_eq!(a.stopped().await.kind(), ErrorKind::Cluster);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_in_other_languages_call_and_query_over_http_and_pages_do_not() {
    let (node, client) = serving_alone().await;
    let options = MachineOptions::default().checkpoint_every(Duration::from_secs(3_600));
    let machine = Machine::<Text>::open(&client, "text", options).await.expect("its topics are made");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(
        async move { machine.serve(listener, |text, path| (path == "the/text").then(|| json!(text.0))).await },
    );

    let session = ask(address, "POST /sessions", "", "").1["session"].clone();
    let numbered = format!("POST /call?number=0&session={session}");
    let first = ask(address, &numbered, "", "\u{feff}\"ab\"");
    assert_eq!((first.0, &first.1["reply"], first.1["offset"].is_u64()), (200, &json!(2), true));
    assert_eq!(ask(address, &numbered, "", "\"ab\""), first);
    assert_eq!(ask(address, "POST /call", "", "\"c\"").1["reply"], 3);
    for (request, headers, body, status, kind, may_have_happened) in [
        ("POST /call", "", "7", 400, "not-understood", false),
        ("POST /call?session=1", "", "\"d\"", 400, "not-understood", false),
        ("POST /call?session=1&number=0", "", "\"d\"", 410, "forgotten", true),
        ("POST /call", "origin: https://example.org\r\n", "", 403, "unfit", false),
        ("GET /query/other", "", "", 404, "not-understood", false),
        ("GET /query/the/text?stale=false", "", "", 400, "not-understood", false),
    ] {
        let (answered, body) = ask(address, request, headers, body);
        assert_eq!(
            (answered, &body["kind"], &body["may_have_happened"]),
            (status, &json!(kind), &json!(may_have_happened))
        );
    }
    assert_eq!(ask(address, "GET /query/the/text", "", ""), (200, json!({"answer": "abc", "age_ms": 0})));
    let hosts = ["localhost:1", "[::1]:1", "example.org", "10.0.0.1"];
    assert_eq!(hosts.map(|host| status_under(address, host)), ["200", "200", "403", "403"]);
    node.stop().await;
    for stale in ["stale", "stale=true"] {
        assert_eq!(ask(address, &format!("GET /query/the/text?{stale}"), "", "").1["answer"], "abc");
    }
}
