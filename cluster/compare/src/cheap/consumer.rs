//! A Kafka consumer that lags: it reads the start of every partition again and again, with one connection to each leader.
//!
//! It has no fetch session, and decodes only the headers of batches.

use super::producer::{collect, connect_when_ready, exchange, Leader, Target};
use super::requests::{self, Fetched, Produce};
use super::{batches, on_one_thread};
use crate::failure::Failure;
use crate::load::{Acks, Load, Measured, Timing, Window};
use crate::usage::Probe;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Records in all partitions together: far more than a server keeps in its own memory.
const RECORDS: usize = 2_700_000;

/// Fills the topic unless it has enough records, and measures how fast they are read.
///
/// # Errors
/// `Failed` or `Io` if a request fails or has no response.
pub async fn load(target: Target, load: &Load, timing: Timing, probe: Probe) -> Result<Measured, Failure> {
    let load = *load;
    on_one_thread(async move {
        let end = (RECORDS / target.partitions) as i64;
        let mut consumers = Vec::new();
        for Leader { socket, partitions } in connect_when_ready(&target, false).await? {
            let offsets = partitions.into_iter().map(|partition| (partition, 0)).collect();
            let mut consumer = Consumer { socket, topic: target.topic, offsets, response: Vec::new() };
            consumer.fill(&load, end).await?;
            consumers.push(consumer);
        }
        let window = Window::begin(timing);
        let tasks = JoinSet::from_iter(consumers.into_iter().map(|consumer| consumer.read(end, window)));
        let (acks, usage) = tokio::try_join!(collect(tasks, window), async { Ok(window.usage(probe).await) })?;
        acks.measured(&window, usage)
    })
    .await
}

struct Consumer {
    socket: TcpStream,
    topic: &'static str,
    /// Each partition with its next offset, in the order of the next request.
    offsets: Vec<(usize, i64)>,
    response: Vec<u8>,
}

impl Consumer {
    async fn fill(&mut self, load: &Load, end: i64) -> Result<(), Failure> {
        let batch = batches::for_partitions(1, load.batch, &load.record(), false).remove(0);
        for Fetched { partition, high_watermark, .. } in self.fetch().await? {
            let request = Produce::new(self.topic, partition, batch.clone());
            for _ in (high_watermark..end).step_by(load.batch) {
                request.check(&exchange(&mut self.socket, request.bytes()).await?)?;
            }
        }
        Ok(())
    }

    async fn read(mut self, end: i64, window: Window) -> Result<Acks, Failure> {
        let mut acks = Acks::default();
        while !window.is_over(Instant::now()) {
            let since = Instant::now();
            let fetched = self.fetch().await?;
            let (mut records, mut served) = (0, 0);
            for (at, ((_, offset), fetched)) in self.offsets.iter_mut().zip(fetched).enumerate() {
                let Some(next) = fetched.next_offset else { continue };
                records += (next - *offset) as usize;
                *offset = if next < end { next } else { 0 };
                served = at + 1;
            }
            // As in Java's consumer, the partitions that were served go last.
            self.offsets.rotate_left(served);
            if window.holds(Instant::now()) {
                acks.note(since.elapsed(), records);
            }
        }
        Ok(acks)
    }

    async fn fetch(&mut self) -> Result<Vec<Fetched>, Failure> {
        let failed = |error| Failure::of("a Fetch request", error);
        self.socket.write_all(&requests::fetch(self.topic, &self.offsets)).await.map_err(failed)?;
        let length = self.socket.read_u32().await.map_err(failed)? as usize;
        if length > 2 * requests::FETCH_BYTES_MAX as usize {
            return Err(Failure::Failed(format!("a Fetch response has {length} bytes")));
        }
        self.response.resize(length.max(self.response.len()), 0);
        self.socket.read_exact(&mut self.response[..length]).await.map_err(failed)?;
        let fetched = requests::fetched(&self.response[..length])?;
        match fetched.iter().map(|it| it.partition).eq(self.offsets.iter().map(|(partition, _)| *partition)) {
            true => Ok(fetched),
            false => Err(Failure::Failed("a Fetch response has other partitions than its request".to_string())),
        }
    }
}
