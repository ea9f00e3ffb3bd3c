//! Views of topics on a real cluster: what they answer, through kills and damage, and the examples of `docs/views.md`.

#[path = "../../examples/counts_per_minute.rs"]
#[allow(dead_code)]
mod counts_per_minute;
#[path = "../../examples/sqlite_table.rs"]
#[allow(dead_code)]
mod sqlite_table;

use crate::support::{admit_heavy, send_signal, wait_for, weblog, Cluster, Signal, BALSA};
use balsa::client::views::{Entry, Newest, View, ViewError, ViewOptions};
use balsa::client::NewTopic;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Between two looks at whether a process has ended.
const POLL: Duration = Duration::from_millis(5);
const RECORDS: usize = 6_000;
/// So many that a view is still being built when it is killed.
const RECORDS_FOR_KILLS: usize = 60_000;
/// How many records a table has for each of its keys.
const RECORDS_PER_KEY: usize = 6;
const KILLS: usize = 15;
const DAMAGES: u64 = 15;

/// A cluster with a topic of keyed records, and the newest value of each key.
async fn with_table(name: &str, records: usize) -> (Cluster, BTreeMap<String, String>) {
    let cluster = Cluster::start(name, 1).await;
    let new = NewTopic { partitions: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("users", &new).await.expect("the topic is created");
    let mut random = StdRng::seed_from_u64(7);
    let (mut table, mut lines) = (BTreeMap::new(), String::new());
    for number in 0..records {
        let (key, value) =
            (format!("user{}", random.gen_range(0..records / RECORDS_PER_KEY)), format!("value {number:0100}"));
        lines.extend([&key, "\t", &value, "\n"]);
        table.insert(key, value);
    }
    append(&cluster, "users", &lines);
    (cluster, table)
}

fn append(cluster: &Cluster, topic: &str, lines: &str) {
    let appended = cluster.balsa_fed(&["append", topic, "--key-separator", "\\t"], lines.as_bytes());
    assert!(appended.status.success(), "{appended:?}");
}

fn dir(cluster: &Cluster) -> PathBuf {
    cluster.scratch.0.join("views")
}

fn view(cluster: &Cluster, arguments: &[&str]) -> Output {
    let dir = dir(cluster);
    let dir = dir.to_str().expect("its name is text");
    cluster.balsa(&[&["view", "users", "--dir", dir], arguments].concat())
}

fn list(cluster: &Cluster) -> BTreeMap<String, String> {
    let listed = view(cluster, &["list"]);
    assert!(listed.status.success(), "{listed:?}");
    let text = String::from_utf8(listed.stdout).expect("keys and values are text");
    let pair = |line: &str| line.split_once('\t').map(|(key, value)| (key.to_owned(), value.to_owned()));
    text.lines().map(|line| pair(line).expect("a tab")).collect()
}

#[tokio::test]
async fn only_its_owner_can_open_a_view_also_one_that_an_earlier_release_made() {
    let (cluster, table) = with_table("views-private", RECORDS_PER_KEY).await;
    for _ in 0..2 {
        assert_eq!(list(&cluster), table);
        let folder = fs::read_dir(dir(&cluster).join("users")).unwrap().next().unwrap().unwrap().path();
        assert_eq!(fs::metadata(&folder).unwrap().permissions().mode() & 0o777, 0o700);
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// Each time there is something new to be seen, on top of what an earlier life has written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_is_killed_again_and_again_while_it_is_built_counts_each_record_once() {
    let _heavy = admit_heavy();
    let (cluster, mut table) = with_table("views-kills", RECORDS_FOR_KILLS).await;
    let mut random = StdRng::seed_from_u64(8);
    let dir = dir(&cluster);
    for kill in 0..KILLS {
        let mut lines = String::new();
        for number in 0..RECORDS_FOR_KILLS / 10 {
            let (key, value) = (
                format!("user{}", random.gen_range(0..RECORDS_FOR_KILLS / RECORDS_PER_KEY)),
                format!("{kill}/{number}"),
            );
            lines.extend([&key, "\t", &value, "\n"]);
            table.insert(key, value);
        }
        append(&cluster, "users", &lines);
        let mut building = Command::new(BALSA)
            .args(["view", "users", "describe", "--dir"])
            .arg(&dir)
            .env("BALSA_SERVERS", cluster.servers().join(","))
            .stdout(Stdio::null())
            .spawn()
            .expect("the program runs");
        let killed_at = Instant::now() + Duration::from_millis(random.gen_range(10..400));
        while building.try_wait().expect("it is ours").is_none() && Instant::now() < killed_at {
            tokio::time::sleep(POLL).await;
        }
        building.kill().expect("it is ours");
        building.wait().expect("it ends");
    }
    assert_eq!(list(&cluster), table);
}

/// Damages a file of the view as bad disks and cut copies do.
fn damage(dir: &Path, random: &mut StdRng) -> String {
    let mut files = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path()) {
            match entry.is_dir() {
                true => dirs.push(entry),
                false if entry.ends_with("lock") => {}
                false => files.push(entry),
            }
        }
    }
    files.sort();
    let file = &files[random.gen_range(0..files.len())];
    let content = fs::read(file).expect("a file of ours");
    let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let what = format!("{} of {used} bytes", file.display());
    let mut open = OpenOptions::new().write(true).open(file).expect("a file of ours");
    match random.gen_range(0..4) {
        0 => fs::remove_file(file).expect("it goes"),
        1 if used > 0 => open.set_len(random.gen_range(0..used) as u64).expect("it is cut"),
        _ if used > 0 => {
            let at = random.gen_range(0..used);
            open.seek(SeekFrom::Start(at as u64)).expect("a place in it");
            open.write_all(&[content[at] ^ 1 << random.gen_range(0..8)]).expect("a bit is flipped");
        }
        _ => fs::remove_file(file).expect("it goes"),
    }
    what
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_damaged_a_view_answers_right() {
    let (cluster, table) = with_table("views-damage", RECORDS).await;
    assert_eq!(list(&cluster), table);
    for seed in 0..DAMAGES {
        let damaged = damage(&dir(&cluster), &mut StdRng::seed_from_u64(seed));
        let (key, value) = table.iter().nth(seed as usize * 50).unwrap();
        assert_eq!(view(&cluster, &["get", key]).stdout, format!("{value}\n").as_bytes(), "after damage to {damaged}");
        assert!(list(&cluster) == table, "wrong behind damage {seed} to {damaged}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_goes_on_with_every_change_and_a_second_process_is_told_that_it_can_not_have_the_view() {
    let (cluster, mut table) = with_table("views-changes", RECORDS).await;
    let client = cluster.client();
    let options = ViewOptions::new(dir(&cluster));
    let open = View::open(&client, "users", Newest, options.clone()).await.expect("the view opens");
    open.reach_end().await.expect("it reaches the end");
    let refused = view(&cluster, &["get", "user1"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("in use by another process"), "{refused:?}");
    assert!(matches!(View::open(&client, "users", Newest, options).await, Err(ViewError::InUse(_))));

    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    let text = |entry: Entry| String::from_utf8_lossy(&entry.value).into_owned();
    let mut changes = open
        .list(b"user1", |key, entry| {
            seen.insert(String::from_utf8_lossy(&key).into_owned(), text(entry));
            true
        })
        .expect("it is listed");
    append(&cluster, "users", "user12\tnew\nuser2\tnot asked for\nuser1x\tnewer\n");
    let deletes = r#"{"key": "user13", "value": null}"#;
    assert!(cluster.balsa_fed(&["append", "users", "--json"], deletes.as_bytes()).status.success());
    table.extend([("user12".into(), "new".into()), ("user1x".into(), "newer".into())]);
    table.remove("user13");
    table.retain(|key, _| key.starts_with("user1"));
    while seen != table {
        for (key, entry) in changes.next().await.expect("the view is there") {
            let key = String::from_utf8_lossy(&key).into_owned();
            match entry {
                Some(entry) => drop(seen.insert(key, text(entry))),
                None => drop(seen.remove(&key)),
            }
        }
    }
    open.close().await;
    // Nothing but the view's own files is ever touched, and closing leaves them free at once.
    let bystander = dir(&cluster).join("users/newest/0123456789abcdef/notes.txt");
    fs::create_dir_all(bystander.parent().expect("a directory")).expect("it is made");
    fs::write(&bystander, "mine").expect("it is written");
    let again = View::open(&client, "users", Newest, ViewOptions::new(dir(&cluster))).await.expect("it opens");
    assert_eq!(again.built_anew(), None);
    again.reach_end().await.expect("it reaches the end");
    again.close().await;
    assert!(bystander.exists());
    assert_eq!(view(&cluster, &["get", "user12"]).stdout, b"new\n");
    assert_eq!(view(&cluster, &["get", "user13"]).status.code(), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_that_follows_prints_what_changes_and_a_deleted_key_without_a_tab() {
    let cluster = Cluster::start("views-follow", 1).await;
    cluster.client().create_topic("users", &NewTopic::default()).await.expect("the topic is created");
    append(&cluster, "users", "ann\t1\n");
    let out = cluster.scratch.0.join("followed");
    let mut following = Command::new(BALSA)
        .args(["view", "users", "list", "--follow", "--dir"])
        .arg(dir(&cluster))
        .env("BALSA_SERVERS", cluster.servers().join(","))
        .stdout(fs::File::create(&out).expect("a file"))
        .spawn()
        .expect("the program runs");
    let shows = |text: &str| wait_for(text, || (fs::read_to_string(&out).expect("text") == text).then_some(()));
    shows("ann\t1\n");
    append(&cluster, "users", "bob\t2\n");
    shows("ann\t1\nbob\t2\n");
    assert!(cluster.balsa(&["append", "users", "--json", r#"{"key":"ann","value":null}"#]).status.success());
    shows("ann\t1\nbob\t2\nann\n");
    append(&cluster, "users", "bob\t3\n");
    assert_eq!(view(&cluster, &["get", "bob"]).stdout, b"3\n", "the process that follows answers lookups");
    assert_eq!(view(&cluster, &["get", "ann"]).status.code(), Some(3));
    send_signal(following.id(), Signal::Interrupt);
    assert!(following.wait().expect("it ends").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_view_takes_up_new_partitions_and_knows_another_topic_of_its_name() {
    let cluster = Cluster::start("views-grown", 1).await;
    let client = cluster.client();
    client.create_topic("users", &NewTopic::default()).await.expect("the topic is created");
    let open = View::open(&client, "users", Newest, ViewOptions::new(dir(&cluster))).await.expect("it opens");
    let change = balsa::client::TopicChange { partitions: Some(3), ..Default::default() };
    client.alter_topic("users", &change).await.expect("it grows");
    append(&cluster, "users", &String::from_iter((0..30).map(|key| format!("user{key}\tvalue\n"))));
    open.reach_end().await.expect("it reaches the end");
    assert_eq!((open.standing().entries, open.standing().partitions.len()), (30, 3));
    let mut listed = 0;
    let list = open.list(b"", |_, _| {
        listed += 1;
        listed < 2
    });
    assert_eq!((list.is_ok(), listed), (true, 2), "a list ends when it is told to");

    client.delete_topic("users").await.expect("it goes");
    client.create_topic("users", &NewTopic::default()).await.expect("another one comes");
    assert!(matches!(open.reach_end().await, Err(ViewError::Replaced(_))));
    open.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_gap_a_view_says_what_it_counts_and_keeps_what_the_log_has_no_more() {
    let (cluster, _) = with_table("views-trimmed", RECORDS).await;
    list(&cluster);
    append(&cluster, "users", "late\tcomer\n");
    for partition in ["0", "1", "2"] {
        let trimmed = cluster.balsa(&["topic", "trim", "users", "--partition", partition, "--before", "latest"]);
        assert!(trimmed.status.success(), "{trimmed:?}");
    }
    let described = view(&cluster, &["describe", "-o", "json"]);
    assert!(String::from_utf8_lossy(&described.stderr).contains("was trimmed to offset"), "{described:?}");
    let described: serde_json::Value = serde_json::from_slice(&described.stdout).expect("JSON");
    let from: u64 =
        described["partitions"].as_array().expect("three").iter().filter_map(|one| one["from"].as_u64()).sum();
    assert_eq!((from, described["entries"].as_u64()), (RECORDS as u64 + 1, Some(0)));
    let kept = fs::read_dir(dir(&cluster).join("users/newest")).expect("the topic's folder");
    assert_eq!(kept.filter(|entry| entry.as_ref().is_ok_and(|entry| entry.path().extension().is_some())).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_do_what_their_page_says() {
    let (cluster, table) = with_table("views-examples", RECORDS).await;
    let file = cluster.scratch.0.join("users.sqlite");
    for _ in 0..2 {
        sqlite_table::sqlite_table(cluster.servers(), "users", &file).await.expect("it runs");
    }
    let sqlite = rusqlite::Connection::open(&file).expect("the table is there");
    let mut rows = sqlite
        .prepare("SELECT CAST(key AS TEXT), CAST(value AS TEXT) FROM entries WHERE value IS NOT NULL")
        .expect("a table");
    let rows = rows.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).expect("rows");
    assert_eq!(rows.collect::<Result<BTreeMap<String, String>, _>>().expect("text"), table);

    cluster.client().create_topic("access", &NewTopic::default()).await.expect("the topic is created");
    let lines = weblog::lines(3, 10_000, 50);
    let mut expected: BTreeMap<String, u64> = BTreeMap::new();
    for half in lines.chunks(5_000) {
        let text: String = half.iter().map(|line| line.text.clone() + "\n").collect();
        assert!(cluster.balsa_fed(&["append", "access"], text.as_bytes()).status.success());
        for line in half {
            let minute = line.text.split('[').nth(1).and_then(|rest| rest.get(..17)).expect("a time");
            *expected.entry(minute.to_owned()).or_default() += 1;
        }
        let dir = dir(&cluster);
        let counted = counts_per_minute::counts_per_minute(cluster.servers(), "access", &dir).await;
        assert_eq!(counted.expect("it runs"), expected);
    }
}
