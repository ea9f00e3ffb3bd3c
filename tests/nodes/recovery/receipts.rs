//! `balsa receipt` says whether the log has a receipt's records, and never guesses.

use super::histories::restore_over;
use super::{done, run};
use crate::support::{expect, json_lines, printed, wait_until, Cluster};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, Outgoing, Receipt, ReceiptState};
use balsa::ids::ProducerId;

fn append(cluster: &Cluster, line: &str) -> String {
    done(cluster, &format!("append {line} -o json"))
}

/// Checks the exit code, and returns the state of each receipt.
fn states(cluster: &Cluster, receipts: &[&str], code: i32) -> Vec<String> {
    let output = cluster.balsa_fed(&["receipt", "-o", "json"], receipts.concat().as_bytes());
    expect(&output, code, &[]);
    json_lines(&output).iter().map(|line| line["state"].as_str().expect("a state").to_owned()).collect()
}

/// Appends one batch twice, and returns the second receipt.
async fn append_twice(cluster: &Cluster, topic: &str) -> Receipt {
    let client = cluster.client();
    let session = client.open_session(topic, 0, "").await.expect("a session");
    let mut batch = BatchBuilder::new();
    batch.producer(ProducerId(session.producer_id), session.epoch, session.next_sequence);
    batch.push(RecordRef { value: Some(b"twice"), ..RecordRef::default() }).expect("it is valid");
    let batch = batch.build();
    let conditions = AppendConditions::default();
    let first = client.append(topic, 0, batch.clone(), &conditions).await.expect("it is appended");
    let second = client.append(topic, 0, batch, &conditions).await.expect("it is acknowledged again");
    assert!(second.repeated && second.offset == first.offset && second.hash != first.hash);
    second
}

async fn state(cluster: &Cluster, topic: &str, receipt: &Receipt) -> ReceiptState {
    cluster.client().check_receipt(topic, receipt).await.expect("it is checked")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_a_receipt_tells_kept_records_from_lost_and_replaced_ones() {
    let mut old = Cluster::start("receipts-old", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    done(&old, "topic create t");
    let kept = append(&old, "t kept");
    done(&old, &format!("backup {folder}"));
    let later = append(&old, "t later");
    done(&old, "topic create new");
    let in_new_topic = append(&old, "new one");
    assert_eq!(states(&old, &[&kept, &later, &in_new_topic], 0), ["present"; 3]);

    let new = restore_over(&mut old, &folder, "receipts-new").await;
    assert_eq!(done(&new, &format!("receipt {kept}")), "t/0 offsets 0..1: yes (present)\n");
    assert_eq!(states(&new, &[&kept, &later, &in_new_topic], 4), ["present", "lost", "lost"]);
    let same_value = append(&new, "t later");
    assert_eq!(states(&new, &[&later, &same_value], 4), ["replaced", "present"]);
    done(&new, "topic trim t --before 1");
    assert_eq!(states(&new, &[&kept, &same_value], 6), ["trimmed", "present"]);
    assert_eq!(states(&new, &[&kept, &later], 4), ["trimmed", "replaced"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_receipt_of_a_repeated_append_is_confirmed_only_by_a_log_that_outlasted_the_retry() {
    let mut old = Cluster::start("receipts-repeated", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    done(&old, "topic create t");
    let followed = append_twice(&old, "t").await;
    old.nodes[0].kill();
    old.nodes[0].start();
    old.wait_until_up().await;
    assert_eq!(state(&old, "t", &followed).await, ReceiptState::Present, "an election changes nothing");
    let last = append_twice(&old, "t").await;
    done(&old, &format!("backup {folder}"));
    let later = append_twice(&old, "t").await;
    for receipt in [&followed, &last, &later] {
        assert_eq!(state(&old, "t", receipt).await, ReceiptState::Present);
    }

    let new = restore_over(&mut old, &folder, "receipts-repeated-new").await;
    assert_eq!(state(&new, "t", &followed).await, ReceiptState::Present);
    // The record itself is the proof if the retry came in the same millisecond.
    assert_ne!(state(&new, "t", &last).await.is_present(), Some(false));
    assert_eq!(state(&new, "t", &later).await, ReceiptState::Lost);
    append(&new, "t other");
    assert_eq!(state(&new, "t", &later).await, ReceiptState::Replaced);

    done(&new, "topic delete t");
    done(&new, "topic create t");
    append(&new, "t other");
    assert_eq!(state(&new, "t", &followed).await, ReceiptState::Replaced);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_keeps_the_proof_of_the_records_that_survive() {
    let cluster = Cluster::start("receipts-compacted", 1).await;
    done(&cluster, "topic create t --compact");
    let overwritten = append(&cluster, "t 1 --key a");
    let survivor = append(&cluster, "t 1 --key b");
    let both = printed(&cluster.balsa_fed(&["append", "t", "--key-separator", "=", "-o", "json"], b"a=2\nc=1\n"));
    let newest = append(&cluster, "t 2 --key c");
    assert_eq!(states(&cluster, &[&overwritten, &survivor, &both, &newest], 0)[..4], ["present"; 4]);
    done(&cluster, "topic compact t");
    assert_eq!(states(&cluster, &[&survivor, &newest], 0), ["present"; 2]);
    assert_eq!(states(&cluster, &[&overwritten], 6), ["compacted"]);
    assert_eq!(states(&cluster, &[&both], 6).last().map(String::as_str), Some("compacted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_in_a_transaction_is_present_only_once_that_commits() {
    let cluster = Cluster::start("receipts-transactions", 1).await;
    done(&cluster, "topic create t");
    let committed = printed(&cluster.balsa_fed(&["append", "t", "--atomic", "-o", "json"], b"a\nb\n"));
    let mut transaction = cluster.client().transaction().await.expect("it begins");
    transaction.receipts = Some(Vec::new());
    let record = RecordRef { value: Some(b"c"), ..RecordRef::default() };
    transaction.append("t", Outgoing { partition: Some(0), record }).await.expect("it is taken");
    transaction.flush().await.expect("it is appended");
    let open = transaction.receipts.take().expect("they are kept").remove(0);
    assert_eq!(state(&cluster, "t", &open).await, ReceiptState::Unstable);
    transaction.abort().await.expect("it is aborted");
    let ended = wait_until("the abort's marker", || async {
        Some(state(&cluster, "t", &open).await).filter(|state| *state != ReceiptState::Unstable)
    });
    assert_eq!(ended.await, ReceiptState::Lost);
    expect(&run(&cluster, &format!("receipt {committed}")), 0, &[]);
}
