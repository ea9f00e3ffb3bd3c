//! A Kafka producer that sends prepared requests: one connection to each leader, and one partition in each request.

use super::requests::{self, Produce};
use super::{batches, on_one_thread};
use crate::failure::Failure;
use crate::load::{Acks, Load, Measured, Timing, Window};
use crate::usage::Probe;
use bytes::Buf;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, Semaphore};
use tokio::task::JoinSet;

/// For the first records, and for the requests that are in flight at the end.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A greater length means that the server does not speak Kafka's protocol.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The topic to load.
#[derive(Clone, Debug)]
pub struct Target {
    /// Addresses, separated by commas. The first is asked for Metadata.
    pub servers: String,
    pub topic: &'static str,
    pub partitions: usize,
}

/// Keeps `load.in_flight` requests in flight at each leader, and measures.
///
/// # Errors
/// `Failed` or `Io` if a request fails or has no response.
pub async fn load(target: Target, keyed: bool, load: &Load, timing: Timing, probe: Probe) -> Result<Measured, Failure> {
    let load = *load;
    on_one_thread(async move {
        let batches = batches::for_partitions(target.partitions, load.batch, &load.record(), keyed);
        let leaders = connect_when_ready(&target, keyed).await?;
        let window = Window::begin(timing);
        let mut tasks = JoinSet::new();
        for Leader { socket, partitions } in leaders {
            let requests = partitions.into_iter().map(|at| Produce::new(target.topic, at, batches[at].clone()));
            tasks.spawn(saturate(socket, requests.collect(), load, window));
        }
        let (acks, usage) = tokio::try_join!(collect(tasks, window), async { Ok(window.usage(probe).await) })?;
        acks.measured(&window, usage)
    })
    .await
}

pub(crate) struct Leader {
    pub socket: TcpStream,
    pub partitions: Vec<usize>,
}

/// Retries, because Metadata can name the leader of a new partition before that accepts records.
pub(crate) async fn connect_when_ready(target: &Target, keyed: bool) -> Result<Vec<Leader>, Failure> {
    let deadline = tokio::time::Instant::now() + DELIVERY_TIMEOUT;
    loop {
        let attempt = tokio::time::timeout_at(deadline, connect(target, keyed)).await;
        match attempt.map_err(|error| Failure::of("the first records", error))? {
            Err(_) if tokio::time::Instant::now() + 2 * RETRY_EVERY < deadline => tokio::time::sleep(RETRY_EVERY).await,
            result => return result,
        }
    }
}

/// Connects to the leaders, and passes one empty record through every partition.
async fn connect(target: &Target, keyed: bool) -> Result<Vec<Leader>, Failure> {
    let mut bootstrap = open(target.servers.split(',').next().unwrap_or_default()).await?;
    let metadata = exchange(&mut bootstrap, requests::metadata(target.topic)).await?;
    let batches = batches::for_partitions(target.partitions, 1, b"", keyed);
    let mut leaders = Vec::new();
    for (address, partitions) in requests::leaders(&metadata, target.partitions)? {
        let mut socket = open(&address).await?;
        for &at in &partitions {
            let request = Produce::new(target.topic, at, batches[at].clone());
            request.check(&exchange(&mut socket, request.bytes()).await?)?;
        }
        leaders.push(Leader { socket, partitions });
    }
    Ok(leaders)
}

/// Sends the requests in turn until the window is over, and waits for all their responses.
async fn saturate(mut socket: TcpStream, requests: Vec<Produce>, load: Load, window: Window) -> Result<Acks, Failure> {
    let (reader, mut writer) = socket.split();
    let free_slots = &Semaphore::new(load.in_flight);
    let (sent, mut in_flight) = mpsc::channel(load.in_flight);
    let requests = requests.iter().cycle();
    // A large request takes long to write. Responses are read meanwhile, so that their latency does not include it.
    let write = async move {
        for request in requests {
            free_slots.acquire().await.expect("the semaphore is never closed").forget();
            let now = Instant::now();
            if window.is_over(now) {
                break;
            }
            sent.try_send((request, now)).expect("the channel has room for every slot");
            writer.write_all_buf(&mut request.bytes()).await.map_err(Failure::io("send a Produce request"))?;
        }
        Ok::<(), Failure>(())
    };
    let read = async {
        let mut reader = BufReader::new(reader);
        let mut acks = Acks::default();
        while let Some((request, since)) = in_flight.recv().await {
            request.check(&receive(&mut reader).await?)?;
            free_slots.add_permits(1);
            let now = Instant::now();
            if window.holds(now) {
                acks.note(now - since, load.batch);
            }
        }
        Ok(acks)
    };
    Ok(tokio::try_join!(write, read)?.1)
}

pub(super) async fn collect(mut tasks: JoinSet<Result<Acks, Failure>>, window: Window) -> Result<Acks, Failure> {
    let mut total = Acks::default();
    loop {
        let next = tokio::time::timeout_at(window.end() + DELIVERY_TIMEOUT, tasks.join_next()).await;
        let Some(acks) = next.map_err(|error| Failure::of("the last responses", error))? else { return Ok(total) };
        total.add(&acks.map_err(|error| Failure::of("a client task", error))??);
    }
}

async fn open(address: &str) -> Result<TcpStream, Failure> {
    let socket = TcpStream::connect(address).await.map_err(Failure::io(format!("connect to {address}")))?;
    socket.set_nodelay(true).map_err(Failure::io("set TCP_NODELAY"))?;
    Ok(socket)
}

pub(crate) async fn exchange(socket: &mut TcpStream, mut request: impl Buf) -> Result<Vec<u8>, Failure> {
    socket.write_all_buf(&mut request).await.map_err(Failure::io("send a Kafka request"))?;
    receive(socket).await
}

async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Failure> {
    let failed = |error| Failure::of("reading a Kafka response", error);
    let length = socket.read_u32().await.map_err(failed)? as usize;
    if length > RESPONSE_BYTES_MAX {
        return Err(Failure::Failed(format!("a response has {length} bytes; the limit is {RESPONSE_BYTES_MAX}")));
    }
    let mut response = vec![0; length];
    socket.read_exact(&mut response).await.map_err(failed)?;
    Ok(response)
}
