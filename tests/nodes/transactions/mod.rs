//! Transactions on real nodes.

mod api;
mod backups;
mod monitoring;
mod readers;

use crate::support::{expect, printed, wait_until, Cluster};
use balsa::batch::RecordRef;
use balsa::client::{Client, LogTransaction, Outgoing};

/// A record from `value` or `key=value`.
fn record(partition: u32, word: &str) -> Outgoing<'_> {
    let (key, value) = word.split_once('=').map_or((None, word), |(key, value)| (Some(key.as_bytes()), value));
    Outgoing {
        partition: Some(partition),
        record: RecordRef { key, value: Some(value.as_bytes()), ..RecordRef::default() },
    }
}

/// Sends a record for each word.
async fn send(transaction: &mut LogTransaction, topic: &str, partition: u32, words: &str) {
    for word in words.split(' ') {
        transaction.append(topic, record(partition, word)).await.expect("it is buffered");
    }
    transaction.flush().await.expect("the records are sent");
}

/// An open transaction with these records in partition 0.
async fn open(client: &Client, topic: &str, words: &str) -> LogTransaction {
    let mut transaction = client.transaction().await.expect("it begins");
    send(&mut transaction, topic, 0, words).await;
    transaction
}

/// The values that `balsa read` prints, as words.
fn read(cluster: &Cluster, arguments: &str) -> String {
    let output = cluster.balsa(&Vec::from_iter(["read"].into_iter().chain(arguments.split_whitespace())));
    expect(&output, 0, &[]);
    printed(&output).trim_end().replace('\n', " ")
}

/// Waits until the markers of all transactions that have ended are written.
async fn markers_written(client: &Client) {
    let written =
        || async { client.list_transactions(false).await.ok()?.iter().all(|one| one.state == "open").then_some(()) };
    wait_until("the markers", written).await;
}
