//! Conditional writes and linearizable reads by key: Balsa's on an indexed topic, and etcd's on its keys.
//!
//! Each client has its own key, so a conflict or a missing key fails the measurement.

use crate::cheap::calls::{self, Prepared};
use crate::failure::Failure;
use crate::keys::{call, channel_to, messages as etcd, Numbers, TXN};
use crate::lanes::{drive, Lane};
use crate::load::{Load, Measured, Mode, Timing};
use crate::usage::Probe;
use async_trait::async_trait;
use std::sync::atomic::Ordering;
use tokio::sync::Mutex;
use tonic::transport::Channel;

pub(crate) const APPEND_TO_KEY: &str = "/balsa.v1.Records/AppendToKey";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const READ_KEY: &str = "/balsa.v1.Records/ReadKey";

/// Where the keys are.
#[derive(Clone, Debug)]
pub enum Store {
    Etcd,
    /// An indexed topic of Balsa.
    Topic(String),
}

/// Loads the nodes that listen there, which get the connections in turn, and measures.
///
/// # Errors
/// That of the first call that fails.
pub async fn load(
    urls: &[String],
    store: Store,
    connections: usize,
    numbers: &Numbers,
    load: &Load,
    timing: Timing,
    probe: Probe,
) -> Result<Measured, Failure> {
    let urls = Vec::from_iter(urls.iter().cycle().take(connections).cloned());
    let channels = urls.iter().map(|url| channel_to(url)).collect::<Result<Vec<_>, _>>()?;
    let mut lanes = Vec::new();
    for channel in channels.iter().cycle().take(load.in_flight) {
        let client = Client {
            channel: channel.clone(),
            store: store.clone(),
            key: format!("client-{}", numbers.fetch_add(1, Ordering::Relaxed)),
            value: load.record(),
            reads: load.mode == Mode::Lookup,
            last: Mutex::default(),
        };
        client.swap().await?;
        lanes.push((client, 1));
    }
    if load.cheap {
        let lookups = lanes.iter().zip(urls.iter().cycle()).map(|((client, _), url)| client.prepare_lookup(url));
        let lookups = lookups.collect::<Result<_, _>>()?;
        return calls::look_up(urls, lookups, load, timing, probe).await;
    }
    drive(lanes, load, timing, probe).await
}

/// The only user of one key.
struct Client {
    channel: Channel,
    store: Store,
    /// Also the name of its session in Balsa.
    key: String,
    value: Vec<u8>,
    reads: bool,
    last: Mutex<LastWrite>,
}

/// The condition of the next write. By default, the key must be absent.
#[derive(Default)]
struct LastWrite {
    etcd_revision: i64,
    balsa_version: Option<String>,
    balsa_sequence: u64,
}

impl Client {
    /// Writes the key if it is unchanged since this client's last write.
    async fn swap(&self) -> Result<(), Failure> {
        let mut last = self.last.lock().await;
        match &self.store {
            Store::Etcd => self.swap_in_etcd(&mut last).await,
            Store::Topic(topic) => self.swap_in_topic(topic, &mut last).await,
        }
    }

    async fn swap_in_etcd(&self, last: &mut LastWrite) -> Result<(), Failure> {
        let key = self.key.clone().into_bytes();
        let compare =
            etcd::Compare { target: etcd::MOD_REVISION, key: key.clone(), mod_revision: Some(last.etcd_revision) };
        let put = etcd::Operation { put: Some(etcd::Put { key, value: self.value.clone() }) };
        let request = etcd::Txn { compare: vec![compare], success: vec![put] };
        let done: etcd::TxnDone = call(&self.channel, TXN, request).await?;
        let header = done.header.filter(|_| done.succeeded);
        last.etcd_revision = header.ok_or_else(|| Failure::of(&self.key, "the key has changed"))?.revision;
        Ok(())
    }

    async fn swap_in_topic(&self, topic: &str, last: &mut LastWrite) -> Result<(), Failure> {
        last.balsa_sequence += 1;
        let request = balsa::AppendToKey {
            topic: topic.to_string(),
            key: self.key.clone(),
            records: vec![balsa::Record { value: self.value.clone() }],
            if_absent: last.balsa_version.is_none(),
            if_version: last.balsa_version.take(),
            session: self.key.clone(),
            sequence: last.balsa_sequence,
        };
        let done: balsa::Appended = call(&self.channel, APPEND_TO_KEY, request).await?;
        last.balsa_version = done.version;
        Ok(())
    }

    async fn look_up(&self) -> Result<(), Failure> {
        let key = self.key.clone();
        let found: Found = match &self.store {
            Store::Etcd => call(&self.channel, RANGE, etcd::Range { key }).await?,
            Store::Topic(topic) => call(&self.channel, READ_KEY, balsa::ReadKey { topic: topic.clone(), key }).await?,
        };
        found.check()
    }

    fn prepare_lookup(&self, url: &str) -> Result<Prepared, Failure> {
        let key = self.key.clone();
        match &self.store {
            Store::Etcd => Prepared::new(url, RANGE, &etcd::Range { key }),
            Store::Topic(topic) => Prepared::new(url, READ_KEY, &balsa::ReadKey { topic: topic.clone(), key }),
        }
    }
}

#[async_trait]
impl Lane for Client {
    async fn append(&self) -> Result<(), Failure> {
        if self.reads {
            self.look_up().await
        } else {
            self.swap().await
        }
    }
}

/// etcd's `RangeResponse` and Balsa's `ReadKeyResponse` have their records under the same field number.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Found {
    #[prost(message, repeated, tag = "2")]
    records: Vec<etcd::Nothing>,
}

impl Found {
    pub(crate) fn check(&self) -> Result<(), Failure> {
        (self.records.len() == 1).then_some(()).ok_or_else(|| Failure::of("a lookup", "the key is absent"))
    }
}

/// The fields of `balsa.proto` that we need.
pub(crate) mod balsa {
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Record {
        #[prost(bytes = "vec", tag = "2")]
        pub value: Vec<u8>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct AppendToKey {
        #[prost(string, tag = "1")]
        pub topic: String,
        #[prost(string, tag = "2")]
        pub key: String,
        #[prost(message, repeated, tag = "3")]
        pub records: Vec<Record>,
        #[prost(string, optional, tag = "4")]
        pub if_version: Option<String>,
        #[prost(bool, tag = "5")]
        pub if_absent: bool,
        #[prost(string, tag = "7")]
        pub session: String,
        #[prost(uint64, tag = "8")]
        pub sequence: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Appended {
        #[prost(string, optional, tag = "2")]
        pub version: Option<String>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct ReadKey {
        #[prost(string, tag = "1")]
        pub topic: String,
        #[prost(string, tag = "2")]
        pub key: String,
    }
}
