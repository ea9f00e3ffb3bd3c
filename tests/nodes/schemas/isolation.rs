//! Only a change creates the registry's log, and only the registry can access its records.

use super::{call, get, register};
use crate::kafka::connections::{ask, connect};
use crate::recovery::{done, run};
use crate::rights::cases::kafka::{fetch, produce};
use crate::support::Cluster;
use balsa::kafka::apis::{DELETE_TOPICS, FETCH, PRODUCE};
use balsa::kafka::errors::NONE;
use balsa::kafka::messages::{
    DeletableTopic, DeleteTopicsRequest, DeleteTopicsResponse, FetchResponse, ProduceResponse,
};
use serde_json::{json, Value};
use std::net::SocketAddr;

const LOG: &str = ":schemas";
const INT: &str = r#""int""#;

async fn has_log(cluster: &Cluster) -> bool {
    let status = cluster.client().status(false).await.expect("a status");
    status.partitions.iter().any(|partition| partition.topic == LOG)
}

fn assert_kafka_is_refused(node: SocketAddr) {
    let produced: ProduceResponse = ask(&mut connect(node), PRODUCE, &produce(&[LOG]));
    assert_ne!(produced.responses[0].partitions[0].error_code, NONE, "Produce");
    let fetched: FetchResponse = ask(&mut connect(node), FETCH, &fetch(&[LOG]));
    assert_ne!(fetched.responses[0].partitions[0].error_code, NONE, "Fetch");
    let topics = vec![DeletableTopic { name: Some(LOG.into()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let deleted: DeleteTopicsResponse = ask(&mut connect(node), DELETE_TOPICS, &request);
    assert_ne!(deleted.responses[0].error_code, NONE, "DeleteTopics");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_no_users_topic_and_deletion_frees_no_id() {
    let cluster = Cluster::start("schemas-topic", 1).await;
    let node = cluster.nodes[0].client;
    for (path, status) in [("/subjects", 200), ("/config", 200), ("/schemas/ids/1", 404)] {
        assert_eq!(get(node, path).0, status, "{path}");
    }
    assert_eq!(call(node, "POST", "/subjects/a/versions", &json!({"schema": "{"})).0, 422);
    assert!(!has_log(&cluster).await, "reads and refused changes do not create the log");

    done(&cluster, "topic create _schemas");
    done(&cluster, "append _schemas unrelated");
    assert_eq!(register(node, "a", "AVRO", INT), 1);
    for line in [
        "read :schemas",
        "append :schemas x",
        "topic create :schemas",
        "topic delete :schemas",
        "topic trim :schemas --before 1",
        "topic alter :schemas --retention 1h",
        "topic alter :schemas --partitions 2",
    ] {
        assert!(!run(&cluster, line).status.success(), "{line}");
    }
    assert_eq!(get(node, "/topics/:schemas/records").0 / 100, 4);
    assert!(!done(&cluster, "topic list").contains(":schemas"));
    assert_kafka_is_refused(node);
    assert!(has_log(&cluster).await);

    for path in ["/subjects/a", "/subjects/a?permanent=true"] {
        assert_eq!(call(node, "DELETE", path, &Value::Null).0, 200);
    }
    assert_eq!(register(node, "b", "AVRO", r#""long""#), 2);
    done(&cluster, "topic delete :schemas --force");
    assert!(register(node, "c", "AVRO", INT) > 2);
    assert_eq!(get(node, "/subjects"), (200, json!(["c"])));
}
