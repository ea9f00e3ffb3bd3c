//! A backup holds all that was acknowledged before it began, and a restore gives that back or names what is damaged.

use super::{alone, append, done, files_below, found, found_and_start, numbers, replicas_agree, run};
use crate::support::numbers::Numbers;
use crate::support::secure::Secure;
use crate::support::{expect, free_ports, json_lines, noise, printed, said, wait_for, Cluster};
use balsa::client::KeyRange;
use balsa::group::machine::StateMachine;
use balsa::ids::GroupId;
use balsa::state::Machine;
use balsa::storage::disk::{replace_file, sim::SimDisk};
use balsa::storage::segments::SegmentSource;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock").as_millis()
}

/// A moment behind all that was done so far, and before all that follows.
pub fn between() -> u128 {
    let moment = now_ms() + 100; // a log's time is a tick off at most
    wait_for("the moment to pass", || (now_ms() > moment + 100).then_some(()));
    moment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_and_a_kill_is_restored_with_all_that_was_acknowledged_before_it() {
    let mut old = Cluster::start("backup-load", 3).await;
    let folder = old.scratch.0.join("backups");
    done(&old, "topic create events --partitions 3");
    done(&old, "topic create orders --retention 7d");
    done(&old, "topic create idle");
    done(&old, "kv put colour green");
    append(&old, "orders", 0..500);
    done(&old, "read orders --as billing -n 200");
    expect(&old.balsa_fed(&["append", "orders", "--session", "job"], b"500\n501\n"), 0, &[]);
    let load = Numbers::start(old.servers(), "events", 3);
    load.go_on().await;
    done(&old, &format!("backup {}", folder.display()));
    let first: BTreeMap<_, _> =
        files_below(&folder).into_iter().map(|file| (fs::read(&file).expect("read"), file)).collect();

    old.nodes[0].kill();
    load.go_on().await;
    let tail = old.client().tail("events", 1, false).await.expect("the tail").tail.0;
    done(&old, &format!("backup {}", folder.display()));
    assert!(first.iter().all(|(content, file)| fs::read(file).expect("read") == *content), "files never change");
    let is_private =
        |file: &std::path::PathBuf| fs::metadata(file).expect("it is there").permissions().mode() & 0o077 == 0;
    assert!(files_below(&folder).iter().all(is_private));
    done(&old, "kv put colour red");
    let revision = old.client().keys().read(&KeyRange::one("colour"), None, None).await.expect("read").revision;
    load.end(&old.servers()[1]).await;
    assert_eq!(printed(&alone(&format!("backup verify {}", folder.display()))).matches("is intact").count(), 2);
    assert_eq!(json_lines(&alone(&format!("backup list {} -o json", folder.display()))).len(), 2);

    let mut new = Cluster::laid_out("backup-load-new", 3);
    let endings = found_and_start(&format!("restore {}", folder.display()), &mut new).await;
    assert_eq!(new.nodes[0].id, 1001);
    let ending = endings.iter().find(|it| it["topic"] == "events" && it["partition"] == 1).expect("it is named");
    let restored = done(&new, "read events -p 1 -o json");
    assert!(ending["tail"].as_u64() >= Some(tail) && ending["tail"] == restored.lines().count());
    assert!(
        done(&old, "read events -p 1 -o json").starts_with(&restored),
        "offsets, times and values are the old ones"
    );
    assert_eq!(done(&new, "read orders --as billing -n 1"), "200\n");
    assert_eq!(done(&new, "kv get colour"), "green\n");
    expect(&new.balsa_fed(&["append", "orders", "--session", "job"], b"500\n501\n502\n"), 0, &[]);
    assert_eq!(numbers(&new, "orders"), Vec::from_iter(0..503), "a named session goes on where it was");

    let keys = new.client().keys();
    assert!(keys.read(&KeyRange::one("colour"), None, None).await.expect("read").revision > revision + (1 << 43));
    let refused = keys.watch(KeyRange::one("colour"), Some(revision + 1)).next().await.expect_err("it is compacted");
    assert!(refused.to_string().contains("has been compacted"), "{refused}");
    assert!(done(&new, "status").contains("balsa recover show"));
    assert!(done(&new, "recover show").contains("orders/0 ends at offset 502"));
    assert!(!done(&new, "status").contains("balsa recover show"));

    // Whoever comes later replays the old log, with its changes of members.
    new.lay_out_joining(1004).start();
    new.wait_until_up().await;
    for topic in ["orders", "idle"] {
        done(&new, &format!("topic alter {topic} --replication 4"));
        replicas_agree(&new, topic, 4);
    }
    new.nodes.iter_mut().for_each(|node| node.kill());
    new.nodes.iter_mut().for_each(|node| node.start());
    new.wait_until_up().await;
    assert_eq!(numbers(&new, "orders").len(), 503);
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_goes_back_to_a_moment_between_two_backups_also_behind_a_trim() {
    let old = Cluster::start("backup-at", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    done(&old, "topic create orders");
    done(&old, "topic create deleted");
    done(&old, "topic defaults --retention 1h");
    let too_early = between();
    append(&old, "orders", 0..100);
    done(&old, "kv put colour green");
    done(&old, &format!("backup {folder}"));
    append(&old, "orders", 100..200);
    done(&old, "kv put colour red");
    let moment = between();
    append(&old, "orders", 200..300);
    done(&old, "topic trim orders --before 250");
    done(&old, "topic create later");
    done(&old, "topic delete deleted");
    done(&old, &format!("backup {folder}"));

    let mut new = Cluster::laid_out("backup-at-new", 1);
    expect(&found(&format!("restore {folder} --at @{too_early}"), &mut new), 3, &["no backup covers that time"]);
    found_and_start(&format!("restore {folder} --at @{moment}"), &mut new).await;
    assert_eq!(numbers(&new, "orders"), Vec::from_iter(0..200));
    assert_eq!(done(&new, "kv get colour"), "green\n");
    assert_eq!(json_lines(&run(&new, "topic defaults -o json"))[0]["retention_ms"], 3_600_000);
    assert_eq!(new.client().describe_topic("orders").await.expect("it exists").retention.age_ms, None);
    expect(&run(&new, "topic describe later"), 3, &[]);
    assert!(done(&new, "recover show").contains("but deleted/0 only as far as intact backups have them"));
    let beside = format!("restore {folder} --dir {}/missing/..", old.scratch.0.display());
    expect(&alone(&beside), 4, &["is not empty"]);

    // The restored cluster's backups lie beside the old ones, and it can be restored in turn.
    append(&new, "orders", 200..210);
    done(&new, &format!("backup {folder}"));
    let mut third = Cluster::laid_out("backup-at-third", 3);
    expect(&found(&format!("restore {folder}"), &mut third), 4, &["several clusters", "--cluster"]);
    let id = new.client().status(false).await.expect("the status").cluster_id;
    found_and_start(&format!("restore {folder} --cluster {}", &id[..8]), &mut third).await;
    assert_eq!((third.nodes[0].id, numbers(&third, "orders")), (2001, Vec::from_iter(0..210)));
    done(&third, "topic alter orders --replication 3");
    replicas_agree(&third, "orders", 3);

    let (only, mut single) = (third.scratch.0.join("backups"), Cluster::laid_out("backup-at-single", 1));
    let taken = json_lines(&run(&third, &format!("backup {} -o json", only.display()))).remove(0);
    let inside = format!("restore {}/{}", only.display(), taken["cluster"].as_str().expect("its id"));
    expect(&found(&inside, &mut single), 3, &[&format!("passed to `balsa backup`: {}\n", only.display())]);
    expect(&found(&format!("restore {}", only.display()), &mut single), 0, &[]);
    single.nodes[0].start();
    let status = wait_for("it to lack replicas", || {
        Some(printed(&run(&single, "status"))).filter(|it| it.contains("another replica"))
    });
    assert!(status.contains("topic alter orders --replication") && !status.contains("room"), "{status}");

    // A restore that is killed has written no configuration yet.
    fs::remove_file(&single.nodes[0].config).expect("it is gone");
    let up = format!("up --port {} --dir {}", free_ports(30), single.scratch.0.join("new").display());
    expect(&alone(&up), 4, &["did not finish"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_the_earlier_backup_where_the_later_one_begins_behind_the_moment() {
    let old = Cluster::start_with("backup-gap", 1, "segment_bytes = 4194304").await;
    let folder = old.scratch.0.join("backups").display().to_string();
    done(&old, "topic create orders");
    append(&old, "orders", 0..100);
    done(&old, &format!("backup {folder}"));
    let moment = between();
    let long = format!("{}\n", "x".repeat(50_000)).repeat(120);
    expect(&old.balsa_fed(&["append", "orders"], long.as_bytes()), 0, &[]);
    let is_full = |file: &std::path::PathBuf| {
        file.extension().is_some_and(|it| it == "seg") && fs::metadata(file).is_ok_and(|it| it.len() > 3 << 20)
    };
    let first = wait_for("a full segment", || files_below(&old.nodes[0].dir).into_iter().find(is_full));
    done(&old, "topic trim orders --before latest");
    wait_for("that segment to go", || (!first.exists()).then_some(()));
    done(&old, &format!("backup {folder}"));

    let mut new = Cluster::laid_out("backup-gap-new", 1);
    found_and_start(&format!("restore {folder} --at @{moment}"), &mut new).await;
    assert_eq!(numbers(&new, "orders"), Vec::from_iter(0..100));
    assert!(done(&new, "recover show").contains("but orders/0 only as far as intact backups have them"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn there_is_no_backup_while_a_partition_can_not_be_copied() {
    let mut old = Cluster::start("backup-partial", 3).await;
    let folder = old.scratch.0.join("backups");
    done(&old, "topic create orders --replication 1");
    append(&old, "orders", 0..10);
    let host = old.leader_of("orders", 0).await;
    old.nodes[host].kill();
    wait_for("the catalog to go on", || run(&old, "topic list").status.success().then_some(()));
    // On a busy machine the timeout may end an earlier step.
    wait_for("a backup that fails at the partition", || {
        let failed = run(&old, &format!("backup {} --timeout 3s", folder.display()));
        assert!(!failed.status.success(), "{failed:?}");
        said(&failed).contains("orders/0 cannot be copied").then_some(())
    });
    assert!(files_below(&folder).iter().all(|file| file.extension().is_none_or(|it| it != "list")));

    old.nodes[host].start();
    old.wait_until_up().await;
    done(&old, &format!("backup {}", folder.display()));
    assert_eq!(printed(&alone(&format!("backup verify {}", folder.display()))).matches("is intact").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_is_new_is_written_what_is_trimmed_is_thinned_out_and_damage_is_named() {
    let old = Cluster::start("backup-files", 1).await;
    let folder = old.scratch.0.join("backups");
    let backup =
        |options: &str| json_lines(&run(&old, &format!("backup {} -o json{options}", folder.display()))).remove(0);
    let segments = || files_below(&folder).into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
    let large =
        || segments().filter(|file| fs::metadata(file).expect("it is there").len() > 1 << 20).collect::<Vec<_>>();
    done(&old, "topic create large");
    for round in 0..3 {
        let line = |number| {
            noise((round * 100 + number) as u64, 50_000)
                .iter()
                .map(|byte| (b'a' + byte % 26) as char)
                .collect::<String>()
        };
        let lines: String = (0..30).map(|number| line(number) + "\n").collect();
        expect(&old.balsa_fed(&["append", "large"], lines.as_bytes()), 0, &[]);
        assert!((1_500_000..1_600_000).contains(&backup("")["copied_bytes"].as_u64().expect("a number")));
    }
    assert_eq!((backup("")["copied_bytes"].as_u64(), large().len()), (Some(0), 3));

    let (victim, verify) = (large().remove(1), format!("backup verify {}", folder.display()));
    let (whole, name) = (fs::read(&victim).expect("read"), victim.display().to_string());
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    fs::write(&victim, &flipped).expect("written");
    expect(&run(&old, &format!("backup {} --keep 1ms", folder.display())), 7, &[&name, "delete the damaged files"]);
    let mut new = Cluster::laid_out("backup-files-new", 1);
    for damaged in [Some(flipped), Some(whole[..whole.len() - 9].to_vec()), fs::read(&large()[0]).ok(), None] {
        damaged.map_or_else(|| fs::remove_file(&victim), |damaged| fs::write(&victim, damaged)).expect("done");
        let verified = alone(&verify);
        expect(&verified, 7, &["3 of 4 backups"]);
        assert!(printed(&verified).contains(&format!("large/0: {name}")), "{}", printed(&verified));
        expect(&found(&format!("restore {}", folder.display()), &mut new), 7, &[&name, "nothing was restored"]);
        assert!(files_below(&new.scratch.0.join("new")).is_empty());
    }
    backup(" --keep 1ms");
    expect(&alone(&verify), 0, &[]);

    done(&old, "topic trim large --before 60");
    let sizes = [backup(" --keep 1ms"), backup(" --keep 1ms")].map(|told| told["bytes"].as_u64().expect("a number"));
    assert!(sizes[0] > 4_500_000 && sizes[1] < 3_200_000, "{sizes:?}");
    let on_disk: u64 = segments().map(|file| fs::metadata(file).expect("it is there").len()).sum();
    assert_eq!(on_disk, sizes[1], "nothing else is left");
    found_and_start(&format!("restore {}", folder.display()), &mut new).await;
    assert_eq!(done(&new, "read large -v"), done(&old, "read large -v"));
    done(&new, "kv put first key");
    let revision = new.client().keys().read(&KeyRange::one("first"), None, None).await.expect("read").revision;
    assert!(revision > 1 << 44, "the old cluster may have given out revisions behind its last backup");
}

#[test]
fn users_and_rights_come_back_but_no_token_is_valid_in_both_clusters() {
    let old = Secure::start("backup-rights", 1, "");
    let folder = old.cluster.scratch.0.join("backups").display().to_string();
    old.administer("topic create orders");
    old.administer("append orders one");
    old.add_user("billing", &["read topic orders", "describe cluster"]);
    expect(&old.balsa_as("billing", &format!("backup {folder}")), 9, &["backup cluster"]);
    old.add_user("archive", &["backup cluster"]);
    let token = old.cluster.scratch.0.join("token");
    fs::write(&token, printed(&old.balsa_as("billing", "user token"))).expect("a file");
    let read_by_token = format!("read orders --token-file {}", token.display());
    old.administer(&format!("backup {folder}"));
    expect(&old.balsa_as("archive", &format!("backup {folder}-other --keep 1h")), 0, &[]);
    expect(&old.balsa_as("archive", "role assign root archive"), 9, &[]);

    for folder in [folder.clone(), format!("{folder}-other")] {
        assert_eq!(signing_key(&files_below(folder.as_ref())), Some([0; 32]));
    }

    let mut new = Secure::around("backup-rights-new", Cluster::laid_out("backup-rights-new", 1));
    expect(&found(&format!("restore {folder}"), &mut new.cluster), 2, &["access control is on"]);
    new.cluster.nodes[0].set_tls(&new.certificates.settings_of_both("only", "only"));
    expect(&found(&format!("restore {folder}"), &mut new.cluster), 0, &[]);
    new.cluster.nodes[0].start();
    new.wait_until_up();
    assert_eq!(printed(&new.balsa_as("billing", "read orders")), "one\n");
    expect(&new.balsa_as("billing", "append orders two"), 9, &[]);
    expect(&new.balsa_as("", "read orders"), 9, &[]);
    let new_key = signing_key(&files_below(&new.cluster.nodes[0].dir.join("groups/0")));
    assert!(new_key.is_some_and(|key| key != [0; 32]));
    expect(&new.balsa_as("", &read_by_token), 9, &[]);
    fs::write(&token, printed(&new.balsa_as("billing", "user token"))).expect("a file");
    assert_eq!(printed(&new.balsa_as("", &read_by_token)), "one\n");
    expect(&old.balsa_as("", &read_by_token), 9, &[]);
}

/// From the segment with the cluster metadata, which is Raft group 0.
fn signing_key(files: &[PathBuf]) -> Option<[u8; 32]> {
    let is_catalog = |file: &&PathBuf| {
        file.parent().is_some_and(|dir| dir.ends_with("0")) && file.extension().is_some_and(|it| it == "seg")
    };
    let (disk, path) = (SimDisk::new(), Path::new("/catalog.seg"));
    let content = fs::read(files.iter().find(is_catalog)?).ok()?;
    let base = futures::FutureExt::now_or_never(async {
        replace_file(&disk, path, content.into()).await.ok()?;
        SegmentSource::open(&disk, path, GroupId::CATALOG).await.ok()
    })??
    .base;
    Machine::restore(&base.state).ok()?.view().catalog()?.access().secret().copied()
}
