//! What is open when a right goes.

use super::caller::{base64, Call, Caller};
use super::cases::kafka::{batch, fetch};
use super::changes::REFUSED;
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{wait_for, BALSA};
use balsa::kafka::apis::{FETCH, METADATA};
use balsa::kafka::errors::TOPIC_AUTHORIZATION_FAILED;
use balsa::kafka::messages::{FetchRequest, FetchResponse, MetadataRequest, MetadataResponse};
use serde_json::{json, Value};
use std::fs::File;
use std::process::{Command, Stdio};
use tonic::{Code, Status};

const RIGHTS: &str = "read,write topic orders keys /app/*";

pub async fn open(ann: &Caller, path: &str, message: Value) -> Call {
    let mut call = ann.open(path, &message).await.unwrap_or_else(|status| panic!("{path}: {status}"));
    call.next().await.unwrap_or_else(|status| panic!("{path}: {status}"));
    call
}

pub fn code_of(answer: Result<Value, Status>) -> Code {
    answer.map_or_else(|status| status.code(), |message| panic!("it goes on: {message}"))
}

async fn put(administrator: &Caller, key: &str) {
    administrator.call("/etcdserverpb.KV/Put", &json!({"key": base64(key)})).await.expect("a key");
}

/// Of four nodes one has no replica of the topic, and one none of the keys: they pass streams on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_watches_reads_and_streams_end_with_their_right_on_every_node() {
    let secure = Secure::start("rights-streams", 4, "one_address = true");
    secure.add_user("ann", &["read keys /other"]);
    secure.administer("topic create orders");
    let administrator = Caller::administrator(&secure).await;
    let append = json!({"append": {"topic": "orders", "batch": base64(batch("x"))}});
    administrator.call("/etcdserverpb.Lease/LeaseGrant", &json!({"ID": 7, "TTL": 3_600})).await.expect("a lease");
    let leader = json!({"key": base64("/app/queue/7"), "lease": 7});
    administrator.call("/etcdserverpb.KV/Put", &leader).await.expect("a key");
    for node in 0..4 {
        secure.administer(&format!("grant ann {RIGHTS}"));
        let (ann, queue) = (Caller::at(&secure, node, "ann").await, json!({"name": base64("/app/queue")}));
        let mut appends = open(&ann, "/balsa.v1.Log/AppendStream", append.clone()).await;
        let tail = ann.call("/balsa.v1.Log/Tail", &json!({"topic": "orders"})).await.expect("a tail")["tail"].take();
        let last = tail.as_str().unwrap().parse::<i64>().unwrap() - 1;
        let mut read =
            open(&ann, "/balsa.v1.Log/Read", json!({"topic": "orders", "offset": last, "follow": true})).await;
        let mut events = ann.events("/topics/orders/records?from=latest", "event: start").await;
        let mut renewals = open(&ann, "/etcdserverpb.Lease/LeaseKeepAlive", json!({"ID": 7})).await;
        let mut observer = open(&ann, "/v3electionpb.Election/Observe", queue.clone()).await;
        let watch = |key: &str, id: u32| json!({"create_request": {"key": base64(key), "watch_id": id}});
        let mut watches = open(&ann, "/etcdserverpb.Watch/Watch", watch("/app/key", 1)).await;
        watches.send(&watch("/other", 2));
        watches.next().await.expect("the second watch");
        let mut request = FetchRequest { max_wait_ms: 5_000, min_bytes: 1, ..fetch(&["orders"]) };
        request.topics[0].partitions[0].fetch_offset = last + 1;
        let (mut kafka, waits) = (ann.kafka().await, json!({"topic": "orders", "offset": last + 1, "wait_ms": 50_000}));
        let fetched = tokio::spawn(async move { kafka.ask::<FetchResponse>(FETCH, &request).await });
        let [locked, polled] =
            [("/v3lockpb.Lock/Lock", queue), ("/balsa.v1.Records/ReadRecords", waits)].map(|(path, message)| {
                let ann = ann.clone();
                tokio::spawn(async move { ann.call(path, &message).await })
            });

        secure.administer(&format!("revoke ann {RIGHTS}"));
        // They end though nothing happens to what they wait for.
        for ended in [read.next().await, observer.next().await, locked.await.unwrap(), polled.await.unwrap()] {
            assert_eq!(code_of(ended), Code::PermissionDenied, "node {node}");
        }
        events.until(r#""status":403"#).await;
        let cancelled = watches.next().await.expect("the stream stays");
        assert_eq!((&cancelled["watch_id"], &cancelled["canceled"]), (&json!("1"), &json!(true)), "{cancelled}");
        put(&administrator, "/app/key").await;
        put(&administrator, "/other").await;
        assert_eq!(watches.next().await.expect("an event")["watch_id"], "2");
        appends.send(&append);
        assert_eq!(appends.next().await.expect("an outcome")["failure"]["code"], Code::PermissionDenied as i32);
        renewals.send(&json!({"ID": 7}));
        assert_eq!(code_of(renewals.next().await), Code::PermissionDenied);
        administrator.call("/balsa.v1.Log/Append", &append["append"]).await.expect("a record");
        let fetched = fetched.await.unwrap().expect("an answer").responses.remove(0).partitions.remove(0);
        assert_eq!((fetched.error_code, fetched.records.0.concat().len()), (TOPIC_AUTHORIZATION_FAILED, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_open_ends_when_rights_go_on_and_when_its_password_changes() {
    let secure = Secure::start("rights-password", 1, "");
    secure.administer("rights off");
    secure.add_user("ann", &[RIGHTS]);
    secure.administer("topic create orders");
    let ann = Caller::at(&secure, 0, "ann").await;
    for (caller, change) in [
        (ann.as_user(""), "rights on".to_owned()),
        (ann, format!("user password ann --password-file {}", secure.password_file())),
    ] {
        let mut read =
            open(&caller, "/balsa.v1.Log/Read", json!({"topic": "orders", "latest": true, "follow": true})).await;
        let mut watch =
            open(&caller, "/etcdserverpb.Watch/Watch", json!({"create_request": {"key": base64("/app/key")}})).await;
        let mut catalog = open(&caller, "/balsa.v1.Cluster/WatchCatalog", json!({})).await;
        let (mut kafka, metadata) = (caller.kafka().await, MetadataRequest::default());
        assert!(kafka.ask::<MetadataResponse>(METADATA, &metadata).await.is_some());

        secure.administer(&change);
        assert_eq!(code_of(read.next().await), Code::Unauthenticated);
        // etcd's clients open another one after this code, and log in for it.
        assert_eq!(code_of(watch.next().await), Code::Unavailable);
        let ended = loop {
            if let Err(status) = catalog.next().await {
                break status.code();
            }
        };
        assert_eq!(ended, Code::Unauthenticated);
        assert!(kafka.ask::<MetadataResponse>(METADATA, &metadata).await.is_none());
    }
}

#[test]
fn commands_that_follow_end_with_code_9_when_their_right_or_their_user_goes() {
    let secure = Secure::start("rights-following", 1, "");
    secure.administer("topic create orders");
    for change in [format!("revoke ann {RIGHTS}"), "user remove ann".to_owned()] {
        secure.balsa_as(ADMINISTRATOR, "user remove ann");
        secure.add_user("ann", &[RIGHTS, "read group billing"]);
        let lines = ["kv watch /app/key", "read orders --follow", "read orders --follow --as billing"];
        let mut commands = lines.map(|line| {
            let output = secure.cluster.scratch.0.join(line.replace('/', ""));
            let mut command = Command::new(BALSA);
            command.args(line.split(' ')).args(["--servers", &secure.cluster.servers()[0], "--tls-ca", &secure.ca()]);
            command.envs([("BALSA_USER", "ann"), ("BALSA_PASSWORD", PASSWORD)]).stderr(Stdio::null());
            (command.stdout(File::create(&output).expect("a file")).spawn().expect("it starts"), output)
        });
        wait_for("each to print something", || {
            secure.administer("kv put /app/key 1");
            secure.balsa_fed(&["append", "orders"], b"one\n");
            commands.iter().all(|(_, output)| output.metadata().expect("its output").len() > 0).then_some(())
        });
        secure.administer(&change);
        for (line, (child, _)) in lines.iter().zip(&mut commands) {
            let ended = wait_for(&format!("the end of {line}"), || child.try_wait().expect("its state"));
            assert_eq!(ended.code(), Some(REFUSED), "{line} after {change}");
        }
    }
}

/// Within TLS a browser speaks HTTP/2, and sends the user's certificate with what any page posts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_page_posts_to_a_call_of_grpc_is_refused_and_what_a_proxy_passes_on_is_not() {
    let secure = Secure::start("rights-pages", 1, "");
    let (mut page, path) = (Caller::administrator(&secure).await, "/balsa.v1.Topics/ListTopics");
    page.headers.push(("origin", "https://elsewhere.example.org".into()));
    assert_eq!(page.http(path, Some(&json!({}))).await.0, 403);
    assert_eq!(page.http("/v3/kv/range", Some(&json!({"key": "YQ=="}))).await.0, 403);
    page.call(path, &json!({})).await.expect("no page can send gRPC's own type");
}
