//! Appends a copy's records to the log. Records that are queued together share a batch.
//!
//! The queue needs no limit: each record has a waiting caller, or is dropped unsent.

use super::record::Unsent;
use super::surroundings::{Surroundings, Topic};
use crate::ClientError;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::Offset;
use balsa_common::limits::BATCH_RECORDS_MAX;
use futures::{stream, StreamExt};
use tokio::sync::{mpsc, oneshot};

/// Batches under way.
const IN_FLIGHT: usize = 2;

type Receipt = oneshot::Sender<Result<Offset, ClientError>>;

pub(super) struct Writer(mpsc::UnboundedSender<(Unsent, Receipt)>);

pub(super) struct Queue {
    records: mpsc::UnboundedReceiver<(Unsent, Receipt)>,
    /// It did not fit into the last batch.
    left_over: Option<(Unsent, Receipt)>,
}

pub(super) fn channel() -> (Writer, Queue) {
    let (sender, records) = mpsc::unbounded_channel();
    (Writer(sender), Queue { records, left_over: None })
}

impl Writer {
    /// Never ends once the copy has stopped; callers wait for that too.
    pub async fn append(&self, record: Unsent) -> Result<Offset, ClientError> {
        let (receipt, appended) = oneshot::channel();
        let _ = self.0.send((record, receipt));
        match appended.await {
            Ok(appended) => appended,
            Err(_) => std::future::pending().await,
        }
    }
}

/// Adds a record, unless it would take a batch that has some beyond its size.
pub(super) fn push(batch: &mut BatchBuilder, record: &Unsent, world: &dyn Surroundings) -> Result<bool, ClientError> {
    let headers = [&record.header].into_iter().chain(&record.second_header);
    let headers = Vec::from_iter(headers.map(|(name, text)| (*name, Some(text.as_bytes()))));
    let (timestamp, bytes_max) = (world.time_of_day(), world.setting().batch_bytes);
    let record = RecordRef { key: None, value: Some(&record.value), headers: &headers, timestamp };
    if !batch.is_empty() && (batch.bytes_with(&record) > bytes_max || batch.len() == BATCH_RECORDS_MAX) {
        return Ok(false);
    }
    batch.push(record).map(|()| true).map_err(ClientError::Record)
}

impl Queue {
    pub async fn run(self, world: &dyn Surroundings) {
        let batches =
            stream::unfold(self, |mut queue| async { queue.next_batch(world).await.map(|batch| (batch, queue)) });
        let send = |(batch, receipts): (BatchBuilder, Vec<Receipt>)| async move {
            let appended = world.append(Topic::Log, batch.build()).await;
            for (number, receipt) in (0..).zip(receipts) {
                let _ = receipt.send(appended.clone().map(|first| first.plus(number)));
                // its caller may be gone
            }
        };
        batches.for_each_concurrent(IN_FLIGHT, send).await;
    }

    async fn next_batch(&mut self, world: &dyn Surroundings) -> Option<(BatchBuilder, Vec<Receipt>)> {
        let (mut batch, mut receipts) = (BatchBuilder::new(), Vec::new());
        loop {
            let (record, receipt) = match self.left_over.take().or_else(|| self.records.try_recv().ok()) {
                Some(next) => next,
                None if receipts.is_empty() => self.records.recv().await?,
                None => break,
            };
            if receipt.is_closed() {
                continue;
            }
            match push(&mut batch, &record, world) {
                Ok(true) => receipts.push(receipt),
                Ok(false) => {
                    self.left_over = Some((record, receipt));
                    break;
                }
                Err(error) => drop(receipt.send(Err(error))),
            }
        }
        Some((batch, receipts))
    }
}
