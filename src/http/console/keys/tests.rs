//! The pages of a listing add up to exactly the keys that the user may read.

use super::*;
use balsa_access::{AccessChange, Kind, Operation, Right};
use balsa_common::wire::etcd::etcdserverpb::{PutRequest, RequestOp};
use balsa_server::stub::callers::{grant, right};
use balsa_server::stub::serving::ServingNode;
use balsa_state::keys::{TxnOperation, TxnRequest};

/// Each hundred keys have one revision.
async fn store(keys: &[String]) -> ServingNode {
    let stub = ServingNode::with_keys(1).await;
    for keys in keys.chunks(100) {
        let put =
            |key: &String| PutRequest { key: key.clone().into(), value: "v".repeat(300).into(), ..Default::default() };
        let success = keys.iter().map(|key| RequestOp { request: Some(TxnOperation::RequestPut(put(key))) }).collect();
        stub.keys().await.transact(TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    stub
}

/// The rows of all pages: a key, or a folder and its count.
async fn rows(service: &Service, mut request: Value) -> Vec<String> {
    let mut rows = Vec::new();
    loop {
        let page = list(service, request.to_string().as_bytes()).await.unwrap();
        for row in page["rows"].as_array().unwrap() {
            rows.push(match row["key"].as_str() {
                Some(key) => percent_decode_str(key).decode_utf8_lossy().into_owned(),
                None => format!("{} {}", row["folder"].as_str().unwrap(), row["keys"]),
            });
        }
        if page["next"].is_null() {
            return rows;
        }
        request["from"] = page["next"].clone();
    }
}

#[tokio::test]
async fn pages_have_each_key_once_in_either_order_and_only_the_beginning_of_its_value() {
    let keys = Vec::from_iter((0..450).map(|number| format!("k{number:03}")));
    let stub = store(&keys).await;
    assert_eq!(rows(&stub.service, json!({})).await, keys);
    let newest_first = Vec::from_iter(keys.chunks(100).rev().flatten().cloned());
    assert_eq!(rows(&stub.service, json!({"is_newest_first": true})).await, newest_first);

    let page = list(&stub.service, b"{}").await.unwrap();
    assert_eq!(
        json!([page["keys"], page["rows"][0]["bytes"], page["rows"][0]["preview"]]),
        json!([450, 300, "v".repeat(200)])
    );
    let again = json!({"known_revision": page["revision"]}).to_string();
    assert!(list(&stub.service, again.as_bytes()).await.unwrap()["rows"].is_null());
}

#[tokio::test]
async fn no_name_or_count_depends_on_a_key_that_the_user_may_not_read() {
    let keys = ["/a/1", "/a/secret/1", "/a/secret/2", "/a/z", "/b/1", "/b/2", "/c/1", "/c/2"].map(String::from);
    let stub = store(&keys).await;
    assert_eq!(rows(&stub.service, json!({})).await, ["/a/ 4", "/b/ 2", "/c/ 2"]);
    let denial = Right { denies: true, ..right("ann", Operation::Read, Kind::Keys, "/a/secret/*") };
    stub.administer([
        grant("ann", Operation::Read, Kind::Keys, "/a/*"),
        grant("ann", Operation::Read, Kind::Keys, "/b/2"),
        grant("bob", Operation::Read, Kind::Keys, "/c/*"),
        AccessChange::Grant(denial),
        AccessChange::SwitchKeys(true),
    ])
    .await;
    let ann = stub.user("ann").await;
    assert_eq!(rows(&ann, json!({})).await, ["/a/ 2", "/b/2"]);
    assert_eq!(rows(&ann, json!({"prefix": "/a/"})).await, ["/a/1", "/a/z"]);
    assert_eq!(rows(&ann, json!({"is_newest_first": true})).await, ["/a/1", "/a/z", "/b/2"]);
    assert!(rows(&ann, json!({"prefix": "/c/"})).await.is_empty());
    let page = list(&ann, b"{}").await.unwrap();
    assert_eq!(json!([page["keys"], page["is_limited"]]), json!([3, true]));
}
