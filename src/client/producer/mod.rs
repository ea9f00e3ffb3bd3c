//! A producer for one topic. It batches records per partition and pipelines them to the leaders, in order and without
//! duplicates.
//!
//! `send` encodes a record directly into its partition's open batch. A background task (`driver`) seals a batch when it
//! is full or has lingered, assigns its sequence number, and keeps it until it is acknowledged. After a leader change
//! it resends from the first unacknowledged batch. Batches keep their boundaries and sequence numbers, so the log
//! recognizes duplicates.
//!
//! Invariants: memory is limited to `buffer_bytes`, and `send` waits while the buffer is full. After a failure in one
//! partition the producer accepts no more records, because they would follow a gap. It never reopens an expired session
//! to resend a batch.

mod driver;
mod lane;
mod link;

use super::types::Receipt;
use super::{check_partition, Client, ClientError, Session};
use crate::Partitioner;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::limits::BATCH_RECORDS_MAX;
use driver::{Driver, ProducerRequest};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, Semaphore};
use tokio::time::Instant;

/// What holding one record costs besides its bytes.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// Which sessions a producer appends in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionChoice {
    /// A new session in each partition: retries never double a record.
    Anonymous,
    /// The session of this name in each partition: a later producer of the same name learns how far this one got.
    Named(String),
    /// None: one batch in flight per partition, and what may have happened is reported instead of retried.
    Off,
}

/// How a producer behaves.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// How long a batch that is not full waits for more records.
    pub linger: Duration,
    /// A batch is full at so many bytes. A larger record travels alone, up to what its topic allows.
    pub batch_bytes: usize,
    /// A batch is full at so many records.
    pub batch_records: usize,
    /// Bytes of records that may wait for their acknowledgement, or for their delivery to be taken.
    pub buffer_bytes: usize,
    /// Batches in flight per partition; the session's window bounds it too.
    pub in_flight_batches: usize,
    /// Sessions.
    pub session: SessionChoice,
    /// A batch that is not acknowledged after so long fails. The time restarts while the server reports a wait for a quota,
    /// or acknowledges the batches ahead of it.
    ///
    /// Until a producer has opened its first session, an outage fails it sooner, like a single call of its client.
    pub timeout: Duration,
}

impl Default for ProducerOptions {
    fn default() -> ProducerOptions {
        ProducerOptions {
            linger: Duration::from_millis(2),
            batch_bytes: 256 << 10,
            batch_records: BATCH_RECORDS_MAX,
            buffer_bytes: 32 << 20,
            in_flight_batches: 16,
            session: SessionChoice::Anonymous,
            timeout: Duration::from_secs(30),
        }
    }
}

/// A record to be appended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outgoing<'a> {
    /// Where to; `None`: where the key belongs, or in turn if there is none.
    pub partition: Option<u32>,
    /// The record.
    pub record: RecordRef<'a>,
}

/// What became of one batch of records. Batches of one partition are delivered in the order of their records.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// The partition.
    pub partition: u32,
    /// How many records.
    pub count: u32,
    /// When the first of them was given to the producer.
    pub since: Instant,
    /// Where they are, or why not.
    pub result: Result<Receipt, ClientError>,
}

/// Deliveries of a producer. Take them from another task than the one that sends: untaken ones hold on to the
/// producer's memory. Drop it if nobody wants them.
#[derive(Debug)]
pub struct Deliveries {
    queue: mpsc::UnboundedReceiver<Delivered>,
    /// Taken, and not given out yet.
    taken: std::vec::IntoIter<Delivery>,
    shared: Arc<Shared>,
}

/// Deliveries that became known together.
#[derive(Debug)]
struct Delivered {
    deliveries: Vec<Delivery>,
    charge: usize,
}

impl Deliveries {
    /// The next delivery; `None` once the producer has ended.
    pub async fn next(&mut self) -> Option<Delivery> {
        if let Some(delivery) = self.taken.next() {
            return Some(delivery);
        }
        let Delivered { deliveries, charge } = self.queue.recv().await?;
        self.shared.room.add_permits(charge);
        self.taken = deliveries.into_iter();
        self.taken.next()
    }
}

impl Drop for Deliveries {
    fn drop(&mut self) {
        self.queue.close();
        while let Ok(delivered) = self.queue.try_recv() {
            self.shared.room.add_permits(delivered.charge);
        }
    }
}

/// Appends records to one topic. Clones share everything; the last one dropped lets what is under way finish.
#[derive(Clone, Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<ProducerRequest>,
}

/// What senders and the driver share.
#[derive(Debug)]
struct Shared {
    topic: String,
    options: ProducerOptions,
    /// The topic's own bound of one batch.
    batch_bytes_max: usize,
    partitioner: Partitioner,
    lanes: Vec<Mutex<Filling>>,
    room: Semaphore,
    /// Records taken and not yet resolved.
    unresolved: AtomicU64,
    throttle_notices: AtomicU64,
    /// The partition that records without a key go to until its batch is sealed.
    sticky: AtomicU32,
    failed: OnceLock<ClientError>,
    /// Goes with each batch: a name and a token.
    fence: Option<(String, u64)>,
}

/// The batches of one partition that the driver has not taken yet.
#[derive(Debug, Default)]
struct Filling {
    open: Option<Sealed>,
    full: VecDeque<Sealed>,
    /// The driver was told to look, and has not yet.
    told: bool,
}

/// A batch whose records are known, but not yet its place in the session.
#[derive(Debug)]
struct Sealed {
    builder: BatchBuilder,
    /// That of its last record.
    input_digest: Option<u64>,
    charge: usize,
    since: Instant,
}

impl Producer {
    /// A producer for `topic`. Sessions are opened when a partition gets its first record.
    ///
    /// # Errors
    /// If there is no such topic, or no server answers.
    pub async fn open(
        client: &Client,
        topic: &str,
        options: ProducerOptions,
    ) -> Result<(Producer, Deliveries), ClientError> {
        Producer::open_fenced(client, topic, options, None).await
    }

    /// The same for the holder of a lock: each batch is refused if a higher token was seen under that fence. A fence has a
    /// name and a token, see [`super::Lock::token`].
    ///
    /// # Errors
    /// As for [`Producer::open`].
    pub async fn open_fenced(
        client: &Client,
        topic: &str,
        options: ProducerOptions,
        fence: Option<(String, u64)>,
    ) -> Result<(Producer, Deliveries), ClientError> {
        let described = client.describe_topic(topic).await?;
        let batch_bytes_max = described.batch_bytes_allowed();
        let buffer_bytes = options.buffer_bytes.max(2 * batch_bytes_max).min(Semaphore::MAX_PERMITS >> 1);
        let shared = Arc::new(Shared {
            topic: topic.to_string(),
            batch_bytes_max,
            partitioner: described.index.unwrap_or_default(),
            lanes: described.partitions.iter().map(|_| Mutex::default()).collect(),
            room: Semaphore::new(buffer_bytes),
            unresolved: AtomicU64::new(0),
            throttle_notices: AtomicU64::new(0),
            sticky: AtomicU32::new((client.shared.jitter.next() >> 33) as u32),
            failed: OnceLock::new(),
            options,
            fence,
        });
        let (commands, inbox) = mpsc::unbounded_channel();
        let (outbox, queue) = mpsc::unbounded_channel();
        let driver = Driver::new(client.clone(), shared.clone(), inbox, outbox);
        tokio::spawn(driver.run());
        Ok((Producer { shared: shared.clone(), commands }, Deliveries { queue, taken: Vec::new().into_iter(), shared }))
    }

    /// How many partitions the topic had when this producer was opened.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.shared.lanes.len() as u32
    }

    /// How it chooses the partition of a key.
    #[must_use]
    pub fn partitioner(&self) -> Partitioner {
        self.shared.partitioner
    }

    /// How often a server has reported that this producer waits for its quota.
    #[must_use]
    pub fn throttle_notices(&self) -> u64 {
        self.shared.throttle_notices.load(Ordering::Relaxed)
    }

    /// Records taken and neither acknowledged nor failed yet.
    #[must_use]
    pub fn unresolved(&self) -> u64 {
        self.shared.unresolved.load(Ordering::Acquire)
    }

    /// Opens the session of one partition now, if it is not open, and tells its first free sequence: how many records
    /// the session has appended there.
    ///
    /// # Errors
    /// If the partition does not exist or the session cannot be opened.
    pub async fn session(&self, partition: u32) -> Result<Session, ClientError> {
        check_partition(&self.shared.topic, partition, self.partitions())?;
        let (answer, session) = oneshot::channel();
        self.commands.send(ProducerRequest::OpenSession { partition, answer }).map_err(|_| ClientError::Closed)?;
        session.await.map_err(|_| self.failure())?
    }

    /// Takes a record. Waits while the producer's memory is in use. The acknowledgement comes as a delivery.
    ///
    /// # Errors If the record is over a limit or its partition does not exist (nothing else is affected), or the
    /// producer has failed.
    pub async fn send(&self, outgoing: Outgoing<'_>) -> Result<(), ClientError> {
        self.take(outgoing, None).await
    }

    /// The same in a named session, with a digest of all input for this partition through this record. The session
    /// keeps that of its last record, also after it has expired, so a later run can check that it has the same input.
    ///
    /// # Errors
    /// As for [`Producer::send`].
    pub async fn send_input(&self, outgoing: Outgoing<'_>, input_digest: u64) -> Result<(), ClientError> {
        self.take(outgoing, Some(input_digest)).await
    }

    async fn take(&self, outgoing: Outgoing<'_>, input_digest: Option<u64>) -> Result<(), ClientError> {
        let shared = &*self.shared;
        if let Some(failure) = shared.failed.get() {
            return Err(failure.clone());
        }
        let partition = match outgoing.partition {
            Some(partition) => {
                check_partition(&self.shared.topic, partition, self.partitions())?;
                partition
            }
            None => shared.partition_for(outgoing.record.key),
        };
        let charge = shared.charge_of(&outgoing.record)?;
        match shared.room.try_acquire_many(charge) {
            Ok(room) => room.forget(),
            Err(_) => shared.room.acquire_many(charge).await.map_err(|_| self.failure())?.forget(),
        }
        match shared.put(partition, outgoing.record, input_digest, charge as usize) {
            Ok(false) if !self.commands.is_closed() => Ok(()),
            Ok(_) => self.commands.send(ProducerRequest::Look { partition }).map_err(|_| self.failure()),
            Err(error) => {
                shared.room.add_permits(charge as usize);
                Err(error)
            }
        }
    }

    /// Waits until every record taken so far is acknowledged or has failed; nothing lingers meanwhile.
    ///
    /// # Errors
    /// The producer's first failure.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let (done, flushed) = oneshot::channel();
        self.commands.send(ProducerRequest::Flush { done }).map_err(|_| self.failure())?;
        flushed.await.map_err(|_| self.failure())?;
        self.shared.failed.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    fn failure(&self) -> ClientError {
        self.shared.failed.get().cloned().unwrap_or(ClientError::Closed)
    }
}

impl Shared {
    fn filling(&self, partition: u32) -> MutexGuard<'_, Filling> {
        self.lanes[partition as usize].lock()
    }

    fn partition_for(&self, key: Option<&[u8]>) -> u32 {
        let count = self.lanes.len() as u32;
        match key {
            Some(key) => self.partitioner.partition(key, count),
            None => self.sticky.load(Ordering::Relaxed) % count.max(1),
        }
    }

    fn charge_of(&self, record: &RecordRef<'_>) -> Result<u32, ClientError> {
        let headers = record.headers.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + 10);
        let body = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + headers.sum::<usize>();
        let bytes = body + RECORD_OVERHEAD_BYTES;
        if body > self.batch_bytes_max {
            let (topic, max) = (self.topic.clone(), self.batch_bytes_max);
            return Err(ClientError::RecordTooLarge { topic, bytes, max });
        }
        Ok(bytes as u32)
    }

    /// Adds a record to the open batch of its partition. Says whether the driver has something new to look at.
    fn put(
        &self,
        partition: u32,
        record: RecordRef<'_>,
        input_digest: Option<u64>,
        charge: usize,
    ) -> Result<bool, ClientError> {
        let mut filling = self.filling(partition);
        let mut look = false;
        if let Some(open) = &filling.open {
            if open.builder.bytes_with(&record) > self.options.batch_bytes.min(self.batch_bytes_max) {
                let sealed = filling.open.take();
                filling.full.extend(sealed);
                self.turn(partition);
                look = true;
            }
        }
        let mut open = filling.open.take().unwrap_or_else(|| {
            look = true;
            Sealed { builder: BatchBuilder::new(), input_digest: None, charge: 0, since: Instant::now() }
        });
        let bytes = open.builder.bytes_with(&record);
        let pushed = if bytes > self.batch_bytes_max {
            let (topic, max) = (self.topic.clone(), self.batch_bytes_max);
            Err(ClientError::RecordTooLarge { topic, bytes, max })
        } else {
            open.builder.push(record).map_err(ClientError::Record)
        };
        if pushed.is_ok() {
            open.charge += charge;
            open.input_digest = input_digest;
            self.unresolved.fetch_add(1, Ordering::AcqRel);
        }
        if open.builder.len() >= self.options.batch_records.clamp(1, BATCH_RECORDS_MAX) {
            filling.full.push_back(open);
            self.turn(partition);
            look = true;
        } else if !open.builder.is_empty() {
            filling.open = Some(open);
        }
        pushed.map(|()| look && !std::mem::replace(&mut filling.told, true))
    }

    /// Records without a key go to the next partition from here on.
    fn turn(&self, partition: u32) {
        let sticky = self.sticky.load(Ordering::Relaxed);
        if sticky % (self.lanes.len() as u32).max(1) == partition {
            self.sticky.store(sticky.wrapping_add(1), Ordering::Relaxed);
        }
    }

    /// The driver looks from here on: it is to be told of what comes now.
    fn look(&self, partition: u32) {
        self.filling(partition).told = false;
    }

    /// A batch to send next: one that is full, or the open one if it was begun at `ripe` or before. No time: any.
    fn take(&self, partition: u32, ripe: Option<Instant>) -> Option<Sealed> {
        let mut filling = self.filling(partition);
        if let Some(full) = filling.full.pop_front() {
            return Some(full);
        }
        let taken = filling.open.take_if(|open| ripe.is_none_or(|ripe| open.since <= ripe));
        if taken.is_some() {
            self.turn(partition);
        }
        taken
    }

    /// When the open batch of a partition was begun, if there is one; now, if a full one waits.
    fn waiting_since(&self, partition: u32) -> Option<Instant> {
        let filling = self.filling(partition);
        filling.full.front().or(filling.open.as_ref()).map(|sealed| sealed.since)
    }
}
