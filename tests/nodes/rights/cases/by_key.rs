//! Keys and fences. The topic has no index, which only a permitted caller is told.

use super::{grpc, outcome_of_status, Case, Request, TOPIC};
use serde_json::json;

const READ: &[&str] = &["read topic orders"];
const WRITE: &[&str] = &["write topic orders"];
const DESCRIBE: &[&str] = &["describe topic orders"];
const ALTER: &[&str] = &["alter topic orders"];

fn http(name: &'static str, method: &'static str, path: &'static str) -> Request {
    Request::new(name, method.to_owned(), move |caller| async move {
        let status = caller.status(method, &format!("/topics/{TOPIC}{path}"), None).await;
        (outcome_of_status(status), status.to_string())
    })
}

pub fn cases() -> Vec<Case> {
    let internal = |path| grpc(path, json!({"partition": {"topic": TOPIC}}));
    let change = "PUT and DELETE /topics/{topic}/keys/{*key}";
    vec![
        grpc("/balsa.v1.Records/ReadKey", json!({"topic": TOPIC})).needs(READ).or_fails("no index"),
        grpc("/balsa.v1.Records/AppendToKey", json!({"topic": TOPIC, "records": [{}]}))
            .needs(WRITE)
            .or_fails("no index"),
        grpc("/balsa.v1.Topics/DescribeIndex", json!({"topic": TOPIC})).needs(DESCRIBE),
        grpc("/balsa.v1.Log/ListFences", json!({"topic": TOPIC})).needs(DESCRIBE),
        grpc("/balsa.v1.Log/RemoveFence", json!({"topic": TOPIC, "name": "f"})).needs(ALTER),
        // They name another Raft group than the partition's.
        internal("/balsa.internal.Indexes/FindKey").needs(READ).or_fails(TOPIC),
        internal("/balsa.internal.Indexes/FindSaved").needs(WRITE).or_fails(TOPIC),
        internal("/balsa.internal.Indexes/IndexProgress").needs(DESCRIBE).or_fails(TOPIC),
        http("/topics/{topic}", "GET", "").needs(DESCRIBE),
        http("/topics/{topic}/keys/{*key}", "GET", "/keys/k").needs(READ).or_fails("400"),
        http(change, "PUT", "/keys/k").needs(WRITE).or_fails("400"),
        http(change, "DELETE", "/keys/k").needs(WRITE).or_fails("400"),
        http("/topics/{topic}/fences", "GET", "/fences").needs(DESCRIBE),
        http("PUT /topics/{topic}/fences/{*name}", "PUT", "/fences/g?token=1").needs(WRITE),
        http("DELETE /topics/{topic}/fences/{*name}", "DELETE", "/fences/g").needs(ALTER).or_fails("404"),
    ]
}
