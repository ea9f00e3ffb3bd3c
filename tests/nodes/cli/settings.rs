//! Settings, the default retention, dry runs and leases, against real nodes.

use crate::recovery::{done, run};
use crate::support::secure::Secure;
use crate::support::{expect, json_lines, printed, wait_for, Cluster};
use serde_json::{json, Value};

fn config(cluster: &Cluster, topic: &str) -> Value {
    json_lines(&run(cluster, &format!("topic describe {topic} -o json")))[0]["config"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_take_effect_and_an_invalid_one_changes_nothing() {
    let cluster = Cluster::start("cli-settings", 1).await;
    done(&cluster, "topic create t --config cleanup.policy=compact --config max.message.bytes=2000 --if-not-exists");
    assert!(!run(&cluster, "append t keyless").status.success(), "a compacted topic needs keys");
    for invalid in ["typo=1", "retention.ms=soon", "cleanup.policy=never", "min.insync.replicas=3"] {
        for command in ["create u", "alter t"] {
            let line = format!("topic {command} --config flush.ms=1 --config {invalid}");
            expect(&run(&cluster, &line), 2, &[invalid.split('=').next().expect("a name")]);
        }
    }
    expect(&run(&cluster, "topic alter t --delete-config typo"), 2, &["typo"]);
    expect(&run(&cluster, "topic describe u"), 3, &[]);
    done(&cluster, "topic create t --if-not-exists --config flush.ms=1");
    assert_eq!(config(&cluster, "t"), json!({"cleanup.policy": "compact", "max.message.bytes": "2000"}));

    done(&cluster, "topic alter t --delete-config cleanup.policy --config retention.ms=86400000");
    for larger in ["--batch-bytes-max 50MB", "--config max.message.bytes=50MB"] {
        expect(&run(&cluster, &format!("topic alter t {larger}")), 0, &["50000000", "16 MiB"]);
        assert_eq!(config(&cluster, "t")["max.message.bytes"], "16777216");
    }
    done(&cluster, "topic alter t --delete-config max.message.bytes");
    assert_eq!(config(&cluster, "t"), json!({"retention.ms": "86400000"}));
    expect(&run(&cluster, "topic alter t --config flush.ms=1"), 0, &["flush.ms", "no effect"]);
    assert!(printed(&run(&cluster, "topic describe t")).contains("flush.ms=1  (no effect"));
    done(&cluster, "append t keyless");
    expect(&run(&cluster, "topic trim t --before 2200-01-01T00:00:00Z"), 2, &["future"]);
    expect(&run(&cluster, "topic delete t --dry-run"), 0, &["1 record,"]);
    expect(&run(&cluster, "topic delete t"), 0, &["1 record,"]);

    let limit = || json_lines(&run(&cluster, "partition throttle -o json"))[0]["bytes_per_second"].clone();
    assert!(printed(&run(&cluster, "partition throttle 50MB/s")).contains("50MB/s"));
    expect(&run(&cluster, "partition throttle 50B"), 2, &["100000"]);
    assert_eq!(limit(), json!(50_000_000));
    done(&cluster, "partition throttle none");
    assert_eq!(limit(), Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_new_plain_topics_get_the_default_retention() {
    let cluster = Cluster::start("cli-default-retention", 1).await;
    done(&cluster, "topic create old");
    done(&cluster, "topic defaults --retention 1h");
    expect(&run(&cluster, "topic create plain"), 0, &["deleted after 1h"]);
    for arguments in [
        "sized --retention-bytes 1GB",
        "own --retention 1s",
        "unlimited --retention none",
        "unlimited2 --config retention.ms=-1",
        "table --compact",
        "table2 --config cleanup.policy=compact,delete",
    ] {
        done(&cluster, &format!("topic create {arguments}"));
    }
    // State machines and `balsa work` create their topics this way.
    cluster.client().create_topic("library", &Default::default()).await.expect("it is new");
    done(&cluster, "kv put creates the-internal-topic");
    done(&cluster, "topic defaults --retention none");
    done(&cluster, "topic create later");

    let topics = json_lines(&run(&cluster, "topic list -o json"));
    let limited = topics.iter().filter_map(|topic| Some((topic["topic"].as_str()?, topic["retention_ms"].as_u64()?)));
    assert_eq!(Vec::from_iter(limited), [("own", 1_000), ("plain", 3_600_000), ("sized", 3_600_000)]);

    for (name, kept_ms) in [("sized", Value::Null), ("own", json!(1_000))] {
        done(&cluster, &format!("topic alter {name} --compact"));
        let topics = json_lines(&run(&cluster, "topic list -o json"));
        assert_eq!(topics.iter().find(|topic| topic["topic"] == name).expect(name)["retention_ms"], kept_ms, "{name}");
    }

    done(&cluster, "topic alter plain --config cleanup.policy=compact");
    expect(&run(&cluster, "topic alter plain --delete-config cleanup.policy"), 2, &["retention.ms=3600000"]);
    done(&cluster, "topic alter plain --delete-config cleanup.policy --config retention.ms=3600000");
    for surprised in [
        "topic create plain --if-not-exists --retention none",
        "work old --as g --dead-letters plain --until-empty -- true",
    ] {
        expect(&run(&cluster, surprised), 0, &["warning", "1h"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_expires_with_its_lease() {
    let cluster = Cluster::start("cli-lease", 1).await;
    let lease = json_lines(&run(&cluster, "kv put a v --lease 1h -o json"))[0]["lease"].as_i64().expect("an id");
    assert!(lease < 1 << 53, "a double would round {lease}");
    done(&cluster, &format!("kv put b v --lease {lease:016x}"));
    // On a busy machine the lease may expire before the put.
    wait_for("a brief key", || run(&cluster, "kv put brief v --lease 2s").status.success().then_some(()));
    wait_for("the key to expire", || (run(&cluster, "kv get brief").status.code() == Some(3)).then_some(()));
    assert_eq!(json_lines(&run(&cluster, "kv get b -o json"))[0]["lease"], lease);
}

#[test]
fn settings_need_their_own_permission_and_a_denial_names_the_key() {
    let secure = Secure::start("cli-settings-rights", 1, "");
    secure.add_user("ann", &["describe topic t group g"]);
    for line in [
        "topic create t --config flush.ms=7",
        "topic create failed",
        "consumers reset g t --to earliest --share-group",
        "consumers alter g --dead-letters failed",
    ] {
        secure.administer(line);
    }
    let shown = || {
        [("topic describe t", "flush.ms=7"), ("consumers describe g", "topic.name=failed")].map(|(line, setting)| {
            let output = secure.balsa_as("ann", line);
            expect(&output, 0, &[]);
            printed(&output).contains(setting)
        })
    };
    assert_eq!(shown(), [false; 2]);
    secure.administer("grant ann describe-configs topic t group g");
    assert_eq!(shown(), [true; 2]);
    expect(&secure.balsa_as("ann", "topic alter t --config flush.ms=8"), 9, &["alter-configs"]);
    expect(&secure.balsa_as("ann", "topic defaults --retention 1s"), 9, &["alter-configs"]);

    for line in ["kv get /x", "kv put /x v", "kv delete /x --prefix", "kv watch /x", "lock /x -- true", "kv txn"] {
        let input: &[u8] = if line == "kv txn" { b"\nput /x v\n" } else { b"" };
        expect(&secure.balsa_at(&secure.cluster.servers().join(","), "ann", line, input), 9, &["\"/x"]);
    }
}
