//! Unique names through a log alone: whoever claims a name first has it, and everybody who reads the log agrees on who
//! that is. The topic must not be compacted, because compaction keeps the last claim instead of the first.

use balsa::batch::{Record, RecordRef};
use balsa::client::views::{Fold, View, ViewOptions};
use balsa::client::{Client, ClientOptions, Outgoing, Producer, ProducerOptions};
use bytes::Bytes;
use std::error::Error;
use std::path::Path;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Where `balsa up` listens, after `balsa topic create names`.
    let who = std::env::args().nth(1).unwrap_or_else(|| "me".into());
    let servers = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"].map(String::from).into();
    let owner = claim(servers, "names", "the-best-name", &who, Path::new("balsa-views")).await?;
    println!("the-best-name belongs to {owner}");
    Ok(())
}

/// Decides about claims in the order of the log: the first one counts.
struct FirstClaim;

impl Fold for FirstClaim {
    fn name(&self) -> &str {
        "first-claim"
    }

    fn definition(&self) -> String {
        "a name belongs to whoever claimed it first".into()
    }

    fn key(&self, record: &Record) -> Option<Bytes> {
        record.key.clone()
    }

    fn value(&self, before: Option<&[u8]>, record: &Record) -> Option<Bytes> {
        before.map(Bytes::copy_from_slice).or_else(|| record.value.clone())
    }
}

/// Claims a name, and returns whose it is. May be repeated: a second claim changes nothing.
pub async fn claim(
    servers: Vec<String>,
    topic: &str,
    name: &str,
    who: &str,
    dir: &Path,
) -> Result<String, Box<dyn Error>> {
    let client = Client::connect(servers, ClientOptions::default())?;
    let (producer, _) = Producer::open(&client, topic, ProducerOptions::default()).await?;
    // By its key each claim for a name goes to the same partition, where it has its place among the others.
    let record = RecordRef { key: Some(name.as_bytes()), value: Some(who.as_bytes()), ..RecordRef::default() };
    producer.send(Outgoing { record, partition: None }).await?;
    producer.flush().await?;
    // What was acknowledged is read by everybody who goes to the end of the log from here on.
    let view = View::open(&client, topic, FirstClaim, ViewOptions::new(dir)).await?;
    view.reach_end().await?;
    let owner = view.get(name.as_bytes())?.ok_or("the claim is not there")?;
    view.close().await;
    Ok(String::from_utf8_lossy(&owner.value).into_owned())
}
