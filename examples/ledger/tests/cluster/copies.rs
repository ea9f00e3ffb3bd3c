//! Copies in this process that go wrong, on a real node.

use crate::support::{wait_until, Cluster};
use balsa::client::{Client, NewTopic, Outcome};
use balsa::machine::{At, ErrorKind, Machine, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(30);

/// Miscounts by `ERROR` whenever it adds 7, and panics at 13.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const ERROR: u64> {
    sum: u64,
    /// Makes the snapshot larger than a batch.
    padding: String,
}

impl<const ERROR: u64> StateMachine for Sum<ERROR> {
    type Command = u64;
    type Reply = u64;
    fn apply(&mut self, _: &At, number: u64) -> u64 {
        assert!(number != 13, "an unlucky number");
        self.sum += number + if number == 7 { ERROR } else { 0 };
        self.padding = "x".repeat(if number == 1_000 { 3 << 20 } else { self.padding.len() });
        self.sum
    }
}

fn options(folder: &Path) -> MachineOptions {
    MachineOptions::default().folder(folder).checkpoint_every(Duration::from_millis(200)).trim_log(Duration::ZERO)
}

async fn open<const ERROR: u64>(cluster: &Cluster, client: &Client, folder: &str) -> Machine<Sum<ERROR>> {
    Machine::open(client, "sum", options(&cluster.dir.join(folder))).await.unwrap()
}

async fn start_of(client: &Client) -> u64 {
    client.tail("sum", 0, false).await.unwrap().start.0
}

#[tokio::test]
async fn two_equal_copies_condemn_a_third_which_then_begins_from_their_state() {
    let cluster = Cluster::start("condemned", 1);
    let client = cluster.client(LONG);
    let (one, _two) = tokio::join!(open::<0>(&cluster, &client, "one"), open::<0>(&cluster, &client, "two"));
    let wrong = open::<1>(&cluster, &client, "wrong").await;
    one.call(7).await.unwrap();
    assert_eq!(wrong.stopped().await.kind(), ErrorKind::Differs);
    assert_eq!(wrong.query(|state| state.sum).await.unwrap_err().kind(), ErrorKind::Differs);
    let mut files = std::fs::read_dir(cluster.dir.join("wrong")).unwrap();
    assert!(files.any(|file| file.unwrap().file_name().to_string_lossy().starts_with("differed-at-")));
    assert_eq!(one.call(1_000).await.unwrap(), 1_007);

    drop(wrong);
    let end = one.status().await.offset;
    wait_until("a trim", async || start_of(&client).await >= end - 1).await;
    let again = open::<1>(&cluster, &client, "wrong").await;
    assert_eq!(again.query(|state| (state.sum, state.padding.len())).await.unwrap(), (1_007, 3 << 20));
}

#[tokio::test]
async fn a_machine_stops_while_no_two_copies_are_equal() {
    let cluster = Cluster::start("disputed", 1);
    let (client, hasty) = (cluster.client(LONG), cluster.client(Duration::from_secs(2)));
    let (one, two) = (open::<1>(&cluster, &client, "one").await, open::<2>(&cluster, &client, "two").await);
    one.call(7).await.unwrap();
    wait_until("the dispute", async || two.status().await.disputed_at.is_some()).await;
    let three = open::<0>(&cluster, &hasty, "three").await;
    let refused = three.call(1).await.unwrap_err();
    assert_eq!((refused.kind(), refused.outcome()), (ErrorKind::Disputed, Outcome::DidNotHappen), "{refused}");
    assert_eq!(one.query_stale(|state| state.sum).await.unwrap_err().kind(), ErrorKind::Disputed);
    wait_until("three reports", async || one.status().await.copies.len() == 3).await;
    assert!(["one", "two", "three"].iter().all(|copy| cluster.dir.join(copy).join("snapshot").exists()));
    assert_eq!(start_of(&client).await, 0);

    let _passing = client.machine::<Sum<1>>("sum").await.unwrap();
    assert_eq!(three.call(1).await.unwrap_err().kind(), ErrorKind::Disputed, "a copy without a folder has no say");

    let four = open::<0>(&cluster, &client, "four").await;
    assert_eq!(four.call(1).await.unwrap(), 8);
    assert_eq!((one.stopped().await.kind(), two.stopped().await.kind()), (ErrorKind::Differs, ErrorKind::Differs));
}

#[tokio::test]
async fn the_log_is_trimmed_only_below_a_snapshot_that_two_copies_have() {
    let cluster = Cluster::start("trimmed", 1);
    let client = cluster.client(LONG);
    let (one, _without_files) =
        (open::<0>(&cluster, &client, "one").await, client.machine::<Sum<0>>("sum").await.unwrap());
    for _ in 0..3 {
        let agreed = one.status().await.agreed_at;
        one.call(1).await.unwrap();
        wait_until("a checkpoint", async || one.status().await.agreed_at > agreed).await;
    }
    assert_eq!((one.status().await.oldest_version_needed, start_of(&client).await), (Some(1), 0));
    let _two = open::<0>(&cluster, &client, "two").await;
    wait_until("a trim", async || start_of(&client).await > 0).await;
}

#[tokio::test]
async fn a_panic_stops_the_copy_and_a_new_topic_owes_nothing_to_the_old_one() {
    let cluster = Cluster::start("panic", 1);
    let client = cluster.client(LONG);
    let (one, two) = (open::<0>(&cluster, &client, "one").await, open::<0>(&cluster, &client, "two").await);
    one.call(5).await.unwrap();
    wait_until("a shared snapshot", async || one.status().await.oldest_version_needed.is_some()).await;
    let error = one.call(13).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Panicked, Outcome::MayHaveHappened));
    assert!(error.to_string().contains("an unlucky number"), "{error}");
    assert_eq!(one.call(1).await.unwrap_err().outcome(), Outcome::DidNotHappen);

    drop((one, two));
    client.delete_topic("sum").await.unwrap();
    assert_eq!(open::<0>(&cluster, &client, "one").await.call(1).await.unwrap(), 1);
}

#[tokio::test]
async fn without_a_cluster_calls_fail_and_stale_answers_tell_their_age() {
    let mut cluster = Cluster::start("alone", 1);
    let client = cluster.client(LONG);
    let one = open::<0>(&cluster, &client, "one").await;
    one.call(5).await.unwrap();
    cluster.nodes[0] = None;
    assert!(one.query(|state| state.sum).await.is_err());
    assert_eq!(one.call(1).await.unwrap_err().outcome(), Outcome::DidNotHappen);
    let stale = one.query_stale(|state| state.sum).await.unwrap();
    assert!(stale.value == 5 && stale.age > Duration::from_secs(3), "{stale:?}");
    cluster.start_node(1);
    wait_until("the node", async || one.query(|_| ()).await.is_ok()).await;
    assert_eq!(one.call(1).await.unwrap(), 6);
}

#[tokio::test]
async fn a_topic_that_would_lose_commands_or_their_order_is_refused() {
    let cluster = Cluster::start("unfit", 1);
    let client = cluster.client(LONG);
    client.create_topic("wide", &NewTopic { partitions: Some(2), ..NewTopic::default() }).await.unwrap();
    assert!(cluster.balsa(&["topic", "create", "brief", "--retention", "7d"]).status.success());
    for (topic, cause) in [("wide", "2 partitions"), ("brief", "a retention"), ("no good", "contains ' '")] {
        let error = client.machine::<Sum<0>>(topic).await.err().unwrap();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn copies_whose_folders_were_cloned_are_compared_all_the_same() {
    let cluster = Cluster::start("cloned", 1);
    let client = cluster.client(LONG);
    for folder in ["one", "two", "wrong"] {
        std::fs::create_dir(cluster.dir.join(folder)).unwrap();
        std::fs::write(cluster.dir.join(folder).join("name"), "of-the-image").unwrap();
    }
    let (one, _two) = (open::<0>(&cluster, &client, "one").await, open::<0>(&cluster, &client, "two").await);
    let wrong = open::<1>(&cluster, &client, "wrong").await;
    one.call(7).await.unwrap();
    assert_eq!(tokio::time::timeout(LONG, wrong.stopped()).await.unwrap().kind(), ErrorKind::Differs);
}

#[tokio::test]
async fn nothing_is_trimmed_before_its_time() {
    let cluster = Cluster::start("patient", 1);
    let (client, keep, began) = (cluster.client(LONG), Duration::from_secs(3), std::time::Instant::now());
    let open = |folder| Machine::<Sum<0>>::open(&client, "sum", options(&cluster.dir.join(folder)).trim_log(keep));
    let (one, _two) = (open("one").await.unwrap(), open("two").await.unwrap());
    wait_until("a trim", async || one.call(1).await.is_ok() && start_of(&client).await > 0).await;
    assert!(began.elapsed() >= keep);
    let snapshots = client.tail("sum.snapshots", 0, false).await.unwrap();
    assert!((1..=4).contains(&(snapshots.tail.0 - snapshots.start.0)), "{snapshots:?}");
}
