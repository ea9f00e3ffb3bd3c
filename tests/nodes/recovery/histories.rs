//! A restored cluster shares nothing with the history that it replaces, and a backup never mixes two histories.

use super::{alone, append, copy_dir, done, files_below, found, found_and_start, numbers, run};
use crate::support::stream::{Stream, EVENTS};
use crate::support::{expect, json_lines, printed, wait_for, wait_until, Cluster, BALSA};
use balsa::client::{Bookmark, ClientError, KeyRange, Reason, Subscription, SubscriptionOptions};
use balsa::common::wire::{self, records_client::RecordsClient};
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Restores in the place of a cluster of one node, at its addresses.
pub(super) async fn restore_over(old: &mut Cluster, options: &str, name: &str) -> Cluster {
    old.nodes[0].kill();
    let mut new = Cluster::laid_out(name, 1);
    (new.nodes[0].config, new.nodes[0].client) = (old.nodes[0].config.clone(), old.nodes[0].client);
    found_and_start(&format!("restore {options}"), &mut new).await;
    new
}

/// Takes a backup, and returns its name.
fn back_up(cluster: &Cluster, folder: &str) -> u64 {
    json_lines(&run(cluster, &format!("backup {folder} -o json")))[0]["time_ms"].as_u64().expect("its time")
}

fn folder_of(cluster: &Cluster) -> String {
    cluster.scratch.0.join("backups").display().to_string()
}

/// Reads `t` to its end. Returns how many records that were, and the bookmark there.
async fn read(cluster: &Cluster, from: Option<Bookmark>) -> Result<(u64, Bookmark), ClientError> {
    let bookmarks = from.map(|bookmark| (0, bookmark)).into_iter().collect();
    let mut reader = Subscription::resume(&cluster.client(), "t", SubscriptionOptions::default(), bookmarks).await?;
    let mut count = 0;
    while let Some(chunk) = reader.next().await {
        count += chunk?.count;
    }
    Ok((count, reader.bookmark(0).expect("it has read, or was resumed")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_id_of_an_earlier_history_is_used_again_whichever_backup_is_restored() {
    let mut clusters = vec![Cluster::start("histories-ids", 1).await];
    let folder = folder_of(&clusters[0]);
    done(&clusters[0], "topic create kept");
    let older = back_up(&clusters[0], &folder);
    done(&clusters[0], "kv put colour green");
    let newer = back_up(&clusters[0], &folder);

    let (mut producers, mut groups, mut revision) = (BTreeSet::new(), BTreeSet::new(), 0);
    for next in [Some(newer), Some(newer), Some(older), None] {
        let (history, cluster) = (clusters.len(), clusters.last_mut().expect("there is one"));
        let client = cluster.client();
        done(cluster, "topic create again");
        assert!(groups.insert(client.describe_topic("again").await.expect("it is there").partitions[0].group));
        for topic in ["kept", "again"] {
            let session = client.open_session(topic, 0, "producer").await.expect("a session");
            assert!(producers.insert((topic, session.producer_id)), "{topic} in history {history}");
        }
        done(cluster, "kv put token 1");
        let now = client.keys().read(&KeyRange::one("token"), None, None).await.expect("read").revision;
        assert!(now > std::mem::replace(&mut revision, now), "history {history}");
        if let Some(next) = next {
            let new =
                restore_over(cluster, &format!("{folder} --backup {next}"), &format!("histories-ids-{history}")).await;
            clusters.push(new);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_that_outlives_its_topic_exits_without_waiting_for_more_input() {
    let mut old = Cluster::start("histories-producer", 1).await;
    let folder = folder_of(&old);
    back_up(&old, &folder);
    done(&old, "topic create t");
    let mut command = Command::new(BALSA);
    command.args(["append", "t", "--servers", &old.servers()[0]]).stdin(Stdio::piped()).stderr(Stdio::null());
    let mut producer = command.spawn().expect("it runs");
    let mut input = producer.stdin.take().expect("its input");
    writeln!(input, "0").expect("it is written");
    wait_for("its record", || (numbers(&old, "t") == [0]).then_some(()));

    let new = restore_over(&mut old, &folder, "histories-producer-new").await;
    done(&new, "topic create t");
    append(&new, "t", 10..15);
    writeln!(input, "1").expect("it is written");
    assert!(!wait_for("its exit", || producer.try_wait().expect("its state")).success());
    assert_eq!(numbers(&new, "t"), Vec::from_iter(10..15));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_continues_after_a_restore_only_if_all_that_it_has_read_is_still_there() {
    let mut old = Cluster::start("histories-readers", 1).await;
    let (folder, view) = (folder_of(&old), format!("view t list --dir {}", old.scratch.0.join("views").display()));
    let put = |cluster: &Cluster, lines: &str| {
        expect(&cluster.balsa_fed(&["append", "t", "--key-separator", "="], lines.as_bytes()), 0, &[]);
    };
    done(&old, "topic create t");
    put(&old, "a=1\n");
    let (_, early) = read(&old, None).await.expect("it is read");
    back_up(&old, &folder);
    put(&old, "a=lost\nb=lost\n");
    let (_, late) = read(&old, None).await.expect("it is read");
    assert_eq!(done(&old, &view), "a\tlost\nb\tlost\n");
    let (address, path) = (old.nodes[0].client, "/topics/t/records?from=3");
    let mut events = Stream::open(address, path, EVENTS);
    events.expect("start");
    let page = async |bookmark| {
        let mut records = RecordsClient::connect(format!("http://{address}")).await.expect("it listens");
        let request = wire::ReadRecordsRequest { topic: "t".into(), count_max: 2, bookmark, ..Default::default() };
        records.read_records(request).await.map(|answer| answer.into_inner())
    };
    let first = page(Some(wire::Bookmark::default())).await.expect("a page");
    assert_eq!(page(first.bookmark).await.expect("the next page").records[0].offset, 2);

    let new = restore_over(&mut old, &folder, "histories-readers-new").await;
    put(&new, "c=2\nd=3\ne=4\n");
    assert_eq!(read(&new, Some(early)).await.expect("its record is still there").0, 3);
    let stored: Bookmark = late.to_string().parse().expect("it is read back");
    assert_eq!(read(&new, Some(stored)).await.expect_err("it is refused").reason(), Some(Reason::OffsetPastTail));
    assert_eq!(page(first.bookmark).await.expect_err("it is refused").code(), tonic::Code::OutOfRange);
    assert_eq!(Stream::resume(address, path, &events.id).status, 410);
    let rebuilt = run(&new, &view);
    expect(&rebuilt, 0, &["was restored or recovered"]);
    assert_eq!(printed(&rebuilt), "a\t1\nc\t2\nd\t3\ne\t4\n");

    let (_, end) = read(&new, None).await.expect("it is read");
    done(&new, "topic delete t");
    done(&new, "topic create t");
    append(&new, "t", 0..9);
    assert_eq!(read(&new, Some(end)).await.expect_err("it is another topic").reason(), Some(Reason::OffsetPastTail));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_backup_nor_a_reader_continues_after_all_nodes_went_back_to_cold_copies() {
    let mut cluster = Cluster::start("histories-ahead", 1).await;
    let (folder, cold) = (folder_of(&cluster), cluster.scratch.0.join("cold"));
    done(&cluster, "topic create t");
    append(&cluster, "t", 0..10);
    cluster.nodes[0].stop();
    copy_dir(&cluster.nodes[0].dir, &cold);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    (10..20).for_each(|number| append(&cluster, "t", number..number + 1));
    let (_, bookmark) = read(&cluster, None).await.expect("it is read");
    let (address, path) = (cluster.nodes[0].client, "/topics/t/records?from=latest");
    let mut events = Stream::open(address, path, EVENTS);
    events.expect("start");
    assert_eq!(Stream::resume(address, path, &events.id).status, 200);
    back_up(&cluster, &folder);
    cluster.nodes[0].stop();
    copy_dir(&cold, &cluster.nodes[0].dir);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;

    // First the cluster's log is shorter than the folder's, and then longer.
    for count in [1, 15] {
        (0..count).for_each(|number| append(&cluster, "t", 100 + number..101 + number));
        expect(&run(&cluster, &format!("backup {folder}")), 7, &["different histories"]);
        assert_eq!(read(&cluster, Some(bookmark)).await.expect_err("refused").reason(), Some(Reason::OffsetPastTail));
        assert_eq!(Stream::resume(address, path, &events.id).status, 410);
    }
    assert_eq!(json_lines(&alone(&format!("backup list {folder} -o json"))).len(), 1);
    back_up(&cluster, &format!("{folder}-2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_gives_the_most_that_a_damaged_folder_has() {
    let old = Cluster::start("histories-damage", 1).await;
    let folder = folder_of(&old);
    let files_of_a = || -> Vec<PathBuf> {
        files_below(folder.as_ref())
            .into_iter()
            .filter(|file| file.parent().is_some_and(|it| it.ends_with("1")))
            .collect()
    };
    done(&old, "topic create a");
    done(&old, "topic create b");
    let mut names = Vec::new();
    for round in 0..3 {
        ["a", "b"].iter().for_each(|topic| append(&old, topic, round * 10..round * 10 + 10));
        names.push(back_up(&old, &folder));
    }
    let (restore, newest) = (format!("restore {folder}"), files_of_a().pop().expect("a file"));
    let mut content = fs::read(&newest).expect("it is read");
    let last_value = content.windows(2).rposition(|bytes| bytes == b"29").expect("the last record");
    content[last_value] ^= 1;
    fs::write(&newest, content).expect("it is damaged");

    let mut new = Cluster::laid_out("histories-damage-forced", 1);
    expect(&found(&restore, &mut new), 7, &["nothing was restored", "--force"]);
    let endings = found_and_start(&format!("{restore} --force"), &mut new).await;
    assert_eq!([numbers(&new, "a"), numbers(&new, "b")], [Vec::from_iter(0..20), Vec::from_iter(0..30)]);
    let damaged = Vec::from_iter(endings.iter().filter(|it| !it["damage"].is_null()).map(|it| &it["topic"]));
    assert_eq!(damaged, ["a"]);
    assert!(done(&new, "recover show").contains(&newest.display().to_string()));

    // The backup before the time needs nothing of the damaged one after it.
    fs::remove_file(newest).expect("it is gone");
    let mut new = Cluster::laid_out("histories-damage-floor", 1);
    found_and_start(&format!("{restore} --at @{}", names[2] - 1), &mut new).await;
    assert_eq!([numbers(&new, "a"), numbers(&new, "b")], [Vec::from_iter(0..20), Vec::from_iter(0..30)]);

    let mut new = Cluster::laid_out("histories-damage-named", 1);
    expect(&found(&format!("{restore} --backup 17"), &mut new), 3, &["backup list"]);
    found_and_start(&format!("{restore} --backup {}", names[0]), &mut new).await;
    assert_eq!(numbers(&new, "b"), Vec::from_iter(0..10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_leaves_the_newest_backup_before_its_period() {
    let cluster = Cluster::start("histories-keep", 1).await;
    let folder = folder_of(&cluster);
    let listed = || {
        let lines = json_lines(&alone(&format!("backup list {folder} -o json")));
        Vec::from_iter(lines.iter().map(|line| line["time_ms"].as_u64().expect("a time")))
    };
    done(&cluster, "topic create t");
    let names = [(); 3].map(|()| back_up(&cluster, &folder));
    let now = || std::time::UNIX_EPOCH.elapsed().expect("the clock").as_millis() as u64;
    wait_until("all three to be older than the period", || async { (now() > names[2] + 3_500).then_some(()) }).await;
    let newest = back_up(&cluster, &format!("{folder} --keep 3s"));
    assert_eq!(listed(), [names[2], newest]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime; run: cargo test --test nodes -- --ignored recovery::"]
async fn a_tool_whose_clock_is_ahead_removes_no_backup_and_ages_no_record() {
    let old = Cluster::start("histories-clock", 1).await;
    let (folder, mut new) = (folder_of(&old), Cluster::laid_out("histories-clock-new", 1));
    let ahead = |line: String| {
        let mut command = Command::new("faketime");
        command.args(["-f", "+40d", BALSA]).args(line.split(' ')).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        expect(&command.env("BALSA_SERVERS", &old.servers()[0]).output().expect("faketime runs"), 0, &[]);
    };
    done(&old, "topic create t --retention 7d");
    append(&old, "t", 0..10);
    (0..3).for_each(|_| _ = back_up(&old, &folder));
    ahead(format!("backup {folder} --keep 30d"));
    back_up(&old, &format!("{folder} --keep 30d"));
    assert_eq!(json_lines(&alone(&format!("backup list {folder} -o json"))).len(), 5);

    let (dir, node) = (new.scratch.0.join("new"), &mut new.nodes[0]);
    ahead(format!("restore {folder} --dir {} --old-nodes-gone --config {}", dir.display(), node.config.display()));
    node.config = files_below(&dir).into_iter().find(|file| file.ends_with("node.toml")).expect("its configuration");
    node.start();
    new.wait_until_serving().await;
    append(&new, "t", 10..11);
    let records = json_lines(&run(&new, "read t -o json"));
    let times = Vec::from_iter(records.iter().map(|record| record["timestamp"].as_u64().expect("a time")));
    assert!(times.len() == 11 && times[10] - times[0] < 86_400_000, "{times:?}");
}

#[test]
fn a_backup_goes_to_no_url_and_to_no_folder_that_looks_like_a_subcommand() {
    let cluster = tokio::runtime::Runtime::new().expect("a runtime").block_on(Cluster::start("histories-where", 1));
    let here = cluster.scratch.0.join("here");
    fs::create_dir(&here).expect("it is made");
    let backup = |folder: &str| {
        let mut command = Command::new(BALSA);
        command
            .args(["backup", folder, "--servers", &cluster.servers()[0]])
            .current_dir(&here)
            .output()
            .expect("it runs")
    };
    expect(&backup("gs://bucket/x"), 2, &["URL"]);
    expect(&backup("ls"), 2, &["./ls"]);
    assert_eq!(fs::read_dir(&here).expect("it is there").count(), 0);
    let full_path = here.canonicalize().expect("it is there").join("ls");
    assert!(printed(&backup("./ls")).contains(&full_path.display().to_string()));
}
