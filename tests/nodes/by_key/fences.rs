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
