//! Keeps a SQLite table of the newest value of each key. The place in the log is written in the same transaction as the
//! rows, so each record counts once, whatever ends the program.
//!
//! On a compacted topic, run it more often than the tombstone retention, or it may miss deletions.

use balsa::client::{Client, ClientOptions, ReadFrom, Subscription, SubscriptionOptions};
use balsa::ids::Offset;
use rusqlite::{params, Connection, OptionalExtension};
use std::error::Error;
use std::path::Path;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Where `balsa up` listens.
    let servers = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"].map(String::from).into();
    sqlite_table(servers, "users", Path::new("users.sqlite")).await
}

/// Brings the table up to the end of the topic.
pub async fn sqlite_table(servers: Vec<String>, topic: &str, file: &Path) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(servers, ClientOptions::default())?;
    let mut table = Connection::open(file)?;
    table.execute_batch(
        "CREATE TABLE IF NOT EXISTS entries (key BLOB PRIMARY KEY, value BLOB, time INTEGER NOT NULL) WITHOUT ROWID;
         CREATE TABLE IF NOT EXISTS places (partition INTEGER PRIMARY KEY, next INTEGER NOT NULL);",
    )?;
    for partition in 0..client.describe_topic(topic).await?.partitions.len() as u32 {
        let next: Option<i64> =
            table.query_row("SELECT next FROM places WHERE partition = ?", [partition], |row| row.get(0)).optional()?;
        let options = SubscriptionOptions {
            partitions: Some(vec![partition]),
            from: next.map_or(ReadFrom::Earliest, |next| ReadFrom::Offset(Offset(next as u64))),
            ..SubscriptionOptions::default()
        };
        let mut records = Subscription::open(&client, topic, options).await?;
        while let Some(chunk) = records.next().await {
            let chunk = chunk?;
            let transaction = table.transaction()?;
            for record in chunk.records() {
                let Some(key) = record.key.as_deref() else { continue };
                // A value that is null was deleted. Once a topic gets more partitions, a key may have records in two of
                // them: the newest counts, whichever is read first.
                transaction.execute(
                    "INSERT INTO entries VALUES (?1, ?2, ?3)
                     ON CONFLICT (key) DO UPDATE SET value = ?2, time = ?3 WHERE ?3 >= time",
                    params![key, record.value.as_deref(), chunk.timestamp.0 as i64],
                )?;
            }
            let next = (chunk.first.0 + chunk.count) as i64;
            transaction.execute("REPLACE INTO places VALUES (?, ?)", params![partition, next])?;
            transaction.commit()?;
        }
    }
    Ok(())
}
