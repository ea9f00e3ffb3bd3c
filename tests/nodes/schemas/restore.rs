//! Restored records keep the meaning of their schema ids.

use super::{get, register};
use crate::recovery::backups::between;
use crate::recovery::{done, found_and_start, run};
use crate::support::{expect, Cluster};
use serde_json::json;

/// Registers a record whose only field has the subject's name.
fn add(cluster: &Cluster, subject: &str) -> u32 {
    let schema = json!({"type": "record", "name": "R", "fields": [{"name": subject, "type": "long"}]});
    register(cluster.nodes[0].client, subject, "AVRO", &schema.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_refused_if_its_schema_id_has_another_meaning_and_a_missing_id_is_reserved() {
    let (old, new) = (Cluster::start("schemas-topic-old", 1).await, Cluster::start("schemas-topic-new", 1).await);
    let folder = old.scratch.0.join("backups").display().to_string();
    let restore = |cluster: &Cluster, rest: &str| run(cluster, &format!("restore {folder} --topic {rest}"));
    add(&old, "price");
    done(&old, "topic create t --partitions 1");
    done(&old, "topic create plain --partitions 1");
    done(&old, r#"append t --schema price {"price":7}"#);
    done(&old, "append plain text");
    done(&old, &format!("backup {folder}"));

    let empty = Cluster::start("schemas-topic-empty", 1).await;
    expect(&restore(&empty, "t"), 0, &["schema id 1", "lacks"]);
    assert_eq!(add(&empty, "age"), 2);
    expect(&run(&empty, "read t-restored --decode"), 1, &[]);

    assert_eq!(add(&new, "age"), 1);
    expect(&restore(&new, "t"), 4, &["schema id 1", "--force"]);
    assert!(!done(&new, "topic list").contains("t-restored"));
    expect(&restore(&new, "t --force"), 0, &["schema id 1", "differently"]);
    for unaffected in [restore(&old, "t"), restore(&new, "plain")] {
        expect(&unaffected, 0, &[]);
        assert!(!String::from_utf8_lossy(&unaffected.stderr).contains("schema id"), "{unaffected:?}");
    }

    // A cluster that has only reserved the id passes its meaning on.
    let second = old.scratch.0.join("second").display().to_string();
    done(&empty, &format!("backup {second}"));
    expect(&run(&new, &format!("restore {second} --topic t-restored --as hop")), 4, &["schema id 1"]);

    done(&old, "topic delete :schemas --force");
    add(&old, "recreated");
    done(&old, &format!("backup {folder}"));
    expect(&restore(&new, "t --as forgotten"), 0, &["backup lacks"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_the_registry_that_existed_at_its_time() {
    let old = Cluster::start("schemas-recreated", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    add(&old, "deleted");
    done(&old, &format!("backup {folder}"));
    let before = between();
    done(&old, "topic delete :schemas --force");
    add(&old, "recreated");
    let after = between();
    done(&old, &format!("backup {folder}"));

    for (moment, subject) in [(before, "deleted"), (after, "recreated")] {
        let mut new = Cluster::laid_out(&format!("schemas-at-{subject}"), 1);
        found_and_start(&format!("restore {folder} --at @{moment}"), &mut new).await;
        assert_eq!(get(new.nodes[0].client, "/subjects").1, json!([subject]));
    }
}
