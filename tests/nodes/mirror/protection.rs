//! A copy carries what protects its records, or is refused.

use super::*;
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{printed, said};

fn import(cluster: &Cluster, topic: &str, count: u64) {
    let lines = String::from_iter((0..count).map(|number| format!("line {number}\n")));
    support::run(cluster, &format!("append {topic} -p 0 --session import"), &lines);
}

fn post(cluster: &Cluster, topic: &str) -> String {
    let headers = "idempotency-key: once\r\nconnection: close\r\ncontent-length: 6\r\n";
    let path = format!("/topics/{topic}/records?partition=0");
    let (status, _, body) = http::whole_answer(cluster.nodes[0].client, "POST", &path, headers, "posted").unwrap();
    assert_eq!(status, 200, "{body}");
    body
}

/// A session, an idempotency key, and a fence from before the second partition.
fn fill(cluster: &Cluster) {
    done(cluster, "topic create t");
    import(cluster, "t", 100);
    post(cluster, "t");
    done(cluster, "topic fence t nightly=7");
    done(cluster, "topic alter t --partitions 2");
}

fn assert_guarded(cluster: &Cluster, topic: &str) {
    let read = || [1, 0].map(|partition| done(cluster, &format!("read {topic} -p {partition}"))).concat();
    let before = read();
    import(cluster, topic, 100);
    post(cluster, topic);
    for partition in [1, 0] {
        let stale = run(cluster, &format!("append {topic} stale --fence nightly=6 -p {partition}"));
        assert_eq!(stale.status.code(), Some(4), "{topic}/{partition}: {}", said(&stale));
    }
    assert_eq!(read(), before);
    import(cluster, topic, 101);
    assert_eq!(read(), before + "line 100\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_gets_sessions_keys_and_fences_and_leaves_its_source_in_use() {
    let pair = Pair::start("guards", 1).await;
    fill(&pair.source);
    // As from a lock in a cluster that was a standby itself.
    done(&pair.source, &format!("topic fence t failback={}", (2_u64 << 44) + 5));
    pair.mirror("run --once", 0, &[]);
    pair.mirror("promote --drill", 0, &[]);
    assert_guarded(&pair.target, "t");
    assert_guarded(&pair.source, "t");
    // The next holder's token is above the copied fence.
    let locked =
        pair.target.balsa(&["lock", "nightly", "--", BALSA, "append", "t", "new", "--fence", "nightly", "-p", "1"]);
    expect(&locked, 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_promotion_has_the_session_key_and_fence_of_its_last_record() {
    let pair = Pair::start("forced-guards", 1).await;
    done(&pair.source, "topic create t --partitions 2");
    let mirror = pair.spawn();
    import(&pair.source, "t", 100);
    post(&pair.source, "t");
    for partition in [1, 0] {
        done(&pair.source, &format!("append t held --fence nightly=7 -p {partition}"));
    }
    let count = || printed(&run(&pair.target, "read t")).lines().count();
    wait_for("the records", || (count() == 103).then_some(()));
    drop(mirror);
    pair.mirror("promote --force", 0, &[]);
    assert_guarded(&pair.target, "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fences_that_would_refuse_the_targets_lock_holders_are_missing_until_that_is_accepted() {
    let pair = Pair::start("low-locks", 1).await;
    fill(&pair.source);
    done(&pair.target, "kv put used key");
    pair.mirror("run --once", 4, &["--accept fences:t"]);
    pair.mirror("promote --drill --accept fences", 0, &[]);
    done(&pair.target, "append t new --fence nightly=3 -p 0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_topic_has_its_sessions_keys_and_fences_also_with_other_offsets() {
    let cluster = Cluster::start("restore-guards", 1).await;
    let backups = cluster.scratch.0.join("backups").display().to_string();
    fill(&cluster);
    done(&cluster, "topic trim t -p 0 --before 90");
    done(&cluster, &format!("backup {backups}"));
    for (name, option) in [("kept", " --keep-offsets"), ("renumbered", "")] {
        done(&cluster, &format!("restore {backups} --topic t --as {name}{option}"));
        assert_guarded(&cluster, name);
    }
    let offset = |topic| serde_json::from_str::<Value>(&post(&cluster, topic)).unwrap().to_string();
    assert!(offset("kept").contains(":100") && offset("renumbered").contains(":10"), "{}", offset("renumbered"));
    done(&cluster, &format!("backup {backups}"));
    done(&cluster, &format!("backup verify {backups}"));
}

/// The arguments with which a mirror reads a secure source.
fn from(source: &Secure) -> String {
    let (file, servers, ca) =
        (source.certificates.path("client.properties"), source.cluster.servers().join(","), source.ca());
    let login = format!("sasl.mechanism=PLAIN\nsasl.username={ADMINISTRATOR}\nsasl.password={PASSWORD}");
    std::fs::write(
        &file,
        format!("bootstrap.servers={servers}\nsecurity.protocol=SASL_SSL\nssl.ca.location={ca}\n{login}"),
    )
    .unwrap();
    format!("--from-config {file} --topics .*")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_copy_is_made_that_a_denied_or_removed_user_could_read() {
    let (source, standby) = (Secure::start("exposed-source", 1, ""), Secure::start("exposed-standby", 1, ""));
    for cluster in [&source, &standby] {
        cluster.add_user("intern", &[]);
        cluster.administer(&format!("user add boss --role root --password-file {}", cluster.password_file()));
    }
    for line in [
        "topic create payroll",
        "append payroll secret",
        "grant * read topic *",
        "grant --deny intern all topic payroll",
    ] {
        source.administer(line);
    }
    let (open, copy) = (Cluster::start("exposed-open", 1).await, format!("mirror run --once {}", from(&source)));
    expect(&run(&open, &format!("{copy} --acls")), 4, &["--accept acls:off"]);
    assert!(open.client().list_topics().await.unwrap().is_empty());
    done(&open, &format!("{copy} --accept acls:off"));
    expect(&standby.balsa_as(ADMINISTRATOR, &copy), 4, &["--acls"]);

    standby.administer(&format!("{copy} --acls"));
    expect(&standby.balsa_as("intern", "read payroll"), 9, &[]);
    assert_eq!(printed(&standby.balsa_as("boss", "read payroll")), "secret\n");
    source.administer("user remove boss");
    standby.administer(&format!("{copy} --acls"));
    expect(&standby.balsa_as("boss", "read payroll"), 9, &[]);
    source.add_user("boss", &[]);
    expect(&standby.balsa_as(ADMINISTRATOR, &format!("{copy} --acls")), 4, &["user forget"]);

    let backups = source.cluster.scratch.0.join("backups").display().to_string();
    source.administer(&format!("backup {backups}"));
    let restore = format!("restore {backups} --topic payroll");
    expect(&source.balsa_as(ADMINISTRATOR, &restore), 4, &["intern", "--accept acls"]);
    expect(&run(&open, &restore), 4, &["permissions are off"]);
    source.administer("grant --deny intern all topic payroll-restored");
    source.administer(&restore);
}
