//! Required, listed and removed fences.

use super::*;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_can_be_required_listed_and_removed() {
    let cluster = Cluster::start("fence-required", 1).await;
    done(&cluster, "topic create t --require-fence nightly");
    done(&cluster, "topic alter t --partitions 2");
    let post = |query: &str| send(&cluster, "POST", &format!("t/records?{query}"), &[], "value").status;
    for partition in [0, 1] {
        assert_eq!(post(&format!("partition={partition}")), 412);
        assert_eq!(post(&format!("partition={partition}&fence=other:9")), 412);
        assert_eq!(post(&format!("partition={partition}&fence=nightly:1")), 200);
    }
    assert_eq!(send(&cluster, "PUT", "t/fences/nightly?token=999", &[], "").status, 200);
    assert_eq!(post("partition=1&fence=nightly:2"), 412);
    assert_eq!(send(&cluster, "GET", "t/fences", &[], "").json()["fences"], json!([{"name": "nightly", "token": 999}]));
    done(&cluster, "topic fences t --remove nightly");
    done(&cluster, "topic alter t --partitions 3");
    for partition in 0..3 {
        assert_eq!(post(&format!("partition={partition}&fence=nightly:2")), 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_that_is_fenced_in_only_some_partitions_is_told_to_stop() {
    let cluster = Cluster::start("fence-partial", 1).await;
    done(&cluster, "topic create t --partitions 2");
    assert_eq!(send(&cluster, "POST", "t/records?partition=1&fence=f:2", &[], "new holder").status, 200);
    let lines = String::from_iter((0..20).map(|key| format!("{{\"key\":\"{key}\",\"value\":\"v\"}}\n")));
    for _ in 0..2 {
        let refused = send(&cluster, "POST", "t/records?format=records&fence=f:1", &["idempotency-key: a"], &lines);
        assert_eq!((refused.status, &refused.json()["outcome"]), (412, &json!("may_have_happened")), "{refused:?}");
    }
}
