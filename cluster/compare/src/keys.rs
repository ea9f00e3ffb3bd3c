//! Loads on keys, over etcd's API: puts, transactions of puts, and puts that many watchers are told of. etcd and Balsa are
//! loaded by the same code.

use crate::cheap;
use crate::failure::Failure;
use crate::lanes::{drive, open_lanes, Lane};
use crate::load::{Load, Measured, Mode, Timing};
use crate::usage::Probe;
use async_trait::async_trait;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use tokio::sync::{mpsc, Semaphore};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::StreamExt;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// Numbers of the next keys.
pub type Numbers = Arc<AtomicU64>;

/// As many keys are put in turn, where old ones have to leave room.
pub(crate) const KEYS: u64 = 10_000;
/// Who is told of each put.
pub(crate) const WATCHERS: u32 = 1_000;

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Puts a load to the node that listens there, and measures.
///
/// # Errors
/// The first call's that fails.
pub async fn load(
    url: &str,
    connections: usize,
    numbers: &Numbers,
    load: &Load,
    timing: Timing,
    probe: Probe,
) -> Result<Measured, Failure> {
    let puts = || async { Ok(Puts::new(channel_to(url)?, numbers, load)) };
    let watched = || async { Watched::open(url, connections, puts().await?).await };
    match load.mode {
        _ if load.cheap => cheap::calls::put(url, connections, load, timing, probe).await,
        Mode::Watched => drive(open_lanes(load, connections, watched).await?, load, timing, probe).await,
        _ => drive(open_lanes(load, connections, puts).await?, load, timing, probe).await,
    }
}

/// Puts over one connection.
pub struct Puts {
    channel: Channel,
    numbers: Numbers,
    /// Keys come again after so many.
    keys: u64,
    value: Vec<u8>,
    batch: usize,
}

impl Puts {
    pub fn new(channel: Channel, numbers: &Numbers, load: &Load) -> Puts {
        let keys = if matches!(load.mode, Mode::Keys | Mode::Watched) { KEYS } else { u64::MAX };
        Puts { channel, numbers: numbers.clone(), keys, value: load.record(), batch: load.batch }
    }

    fn put(&self) -> messages::Put {
        let key = self.numbers.fetch_add(1, Ordering::Relaxed) % self.keys;
        messages::Put::numbered(key, &self.value)
    }
}

#[async_trait]
impl Lane for Puts {
    async fn append(&self) -> Result<(), Failure> {
        if self.batch == 1 {
            let _: messages::Nothing = call(&self.channel, PUT, self.put()).await?;
            return Ok(());
        }
        let puts = (0..self.batch).map(|_| messages::Operation { put: Some(self.put()) }).collect();
        let request = messages::Txn { compare: Vec::new(), success: puts };
        let done: messages::TxnDone = call(&self.channel, TXN, request).await?;
        done.succeeded.then_some(()).ok_or_else(|| Failure::Failed("etcd did not carry out a transaction".to_string()))
    }
}

/// One who puts, and many who are told: the next put goes out when all have heard of the one before.
struct Watched {
    puts: Puts,
    /// One for each time that somebody is told.
    told: Arc<Semaphore>,
    _watching: JoinSet<Result<(), Failure>>,
}

impl Watched {
    async fn open(url: &str, connections: usize, puts: Puts) -> Result<Watched, Failure> {
        let channels = (0..connections).map(|_| channel_to(url)).collect::<Result<Vec<_>, _>>()?;
        let (told, begun, mut watching) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)), JoinSet::new());
        for watcher in 0..WATCHERS as usize {
            watching.spawn(watch(channels[watcher % connections].clone(), begun.clone(), told.clone()));
        }
        let all = begun.acquire_many(WATCHERS).await.map_err(|error| Failure::of("watchers", error))?;
        all.forget();
        Ok(Watched { puts, told, _watching: watching })
    }
}

#[async_trait]
impl Lane for Watched {
    async fn append(&self) -> Result<(), Failure> {
        self.puts.append().await?;
        let all = self.told.acquire_many(WATCHERS).await.map_err(|error| Failure::of("watchers", error))?;
        all.forget();
        Ok(())
    }
}

/// Watches all keys.
async fn watch(channel: Channel, begun: Arc<Semaphore>, told: Arc<Semaphore>) -> Result<(), Failure> {
    // The requests must end with this task. hyper keeps a call open while they last, and the server would keep sending
    // to its watcher during all later measurements.
    let (_keeps_open, more) = mpsc::channel(1);
    let requests = tokio_stream::once(messages::Watch::of_all_keys()).chain(ReceiverStream::new(more));
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(|error| Failure::of("a watcher", error))?;
    let path = PathAndQuery::from_static(WATCH);
    let codec: ProstCodec<messages::Watch, messages::Watched> = ProstCodec::default();
    let answers = client.streaming(tonic::Request::new(requests), path, codec).await;
    let mut answers = answers.map_err(|status| Failure::of("a watcher", status))?.into_inner();
    while let Some(answer) = answers.message().await.map_err(|status| Failure::of("a watcher", status))? {
        begun.add_permits(usize::from(answer.created));
        told.add_permits(answer.events.len());
    }
    Ok(())
}

/// A connection to one node.
///
/// # Errors
/// If that is no address.
pub fn channel_to(url: &str) -> Result<Channel, Failure> {
    let endpoint = Endpoint::from_shared(url.to_string()).map_err(|error| Failure::of("etcd", error))?;
    Ok(endpoint.tcp_nodelay(true).connect_lazy())
}

/// The node that leads.
///
/// # Errors
/// If none does.
pub async fn leader_of(channels: &[Channel]) -> Result<usize, Failure> {
    for (at, channel) in channels.iter().enumerate() {
        let status: Result<messages::Status, _> =
            call(channel, "/etcdserverpb.Maintenance/Status", messages::Nothing {}).await;
        let Ok(status) = status else { continue };
        if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok(at);
        }
    }
    Err(Failure::Failed("etcd has no leader".to_string()))
}

pub(crate) async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> Result<A, Failure>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut client = Grpc::new(channel.clone());
    client.ready().await.map_err(|error| Failure::of(path, error))?;
    let answer =
        client.unary(tonic::Request::new(request), PathAndQuery::from_static(path), ProstCodec::default()).await;
    Ok(answer.map_err(|status| Failure::of(path, status))?.into_inner())
}

/// The few messages of etcd's that we need, with its field numbers. What we don't name is skipped when it comes.
pub(crate) mod messages {
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Nothing {}

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Put {
        #[prost(bytes = "vec", tag = "1")]
        pub key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub value: Vec<u8>,
    }

    impl Put {
        pub fn numbered(key: u64, value: &[u8]) -> Put {
            Put { key: format!("{key:016x}").into_bytes(), value: value.to_vec() }
        }
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct PutDone {
        #[prost(message, optional, tag = "1")]
        pub header: Option<Header>,
    }

    /// A `RequestOp`; of its alternatives we know the put, which on the wire is an optional field like any other.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Operation {
        #[prost(message, optional, tag = "2")]
        pub put: Option<Put>,
    }

    /// A linearizable read of one key.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Range {
        #[prost(string, tag = "1")]
        pub key: String,
    }

    /// The `target` of a comparison with the revision of a key's last change, which is 0 if the key is absent.
    pub const MOD_REVISION: i32 = 2;

    /// A comparison for equality.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Compare {
        #[prost(int32, tag = "2")]
        pub target: i32,
        #[prost(bytes = "vec", tag = "3")]
        pub key: Vec<u8>,
        #[prost(int64, optional, tag = "6")]
        pub mod_revision: Option<i64>,
    }

    /// A transaction that does nothing if a comparison fails.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Txn {
        #[prost(message, repeated, tag = "1")]
        pub compare: Vec<Compare>,
        #[prost(message, repeated, tag = "2")]
        pub success: Vec<Operation>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct TxnDone {
        #[prost(message, optional, tag = "1")]
        pub header: Option<Header>,
        #[prost(bool, tag = "2")]
        pub succeeded: bool,
    }

    /// A `WatchRequest` that creates a watch.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Watch {
        #[prost(message, optional, tag = "1")]
        pub create: Option<WatchCreate>,
    }

    impl Watch {
        pub fn of_all_keys() -> Watch {
            Watch { create: Some(WatchCreate { key: vec![0], range_end: vec![0] }) }
        }
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct WatchCreate {
        #[prost(bytes = "vec", tag = "1")]
        pub key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub range_end: Vec<u8>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Watched {
        #[prost(bool, tag = "3")]
        pub created: bool,
        #[prost(message, repeated, tag = "11")]
        pub events: Vec<Nothing>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Header {
        #[prost(uint64, tag = "2")]
        pub member_id: u64,
        #[prost(int64, tag = "3")]
        pub revision: i64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Status {
        #[prost(message, optional, tag = "1")]
        pub header: Option<Header>,
        #[prost(uint64, tag = "4")]
        pub leader: u64,
    }
}
