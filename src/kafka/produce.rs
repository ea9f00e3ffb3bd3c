//! Handles Produce and InitProducerId. Regardless of `acks`, a successful response means that a majority has the
//! records on disk.

use super::codec::memory_of;
use super::connection::{End, Header};
use super::errors::{self, code_of, code_of_produced};
use super::messages::*;
use super::patience::{self, TOO_LATE};
use super::{client_id, one_address, Handlers};
use balsa_access::Operation;
use balsa_batch::{is_transactional, peek, BatchError, BatchProducer, PackedError};
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_common::results::TransactionRejection;
use balsa_server::service::{Acknowledgement, Cause, Service, ServiceError};
use bytes::Bytes;
use futures::future::{join_all, BoxFuture};
use std::future::{ready, Future};
use tokio::time::Instant;

/// With `acks=0` the client expects no response.
pub(super) const NO_ACKS: i16 = 0;

const MAGIC_AT: usize = 16;
/// The first version whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;

type PendingPartition = BoxFuture<'static, ProducedPartition>;

/// The sender of a transactional batch.
struct TransactionalWriter {
    id: String,
    producer: BatchProducer,
    version: i16,
}

impl TransactionalWriter {
    fn of(header: &Header, id: &str, batch: &[u8]) -> Option<TransactionalWriter> {
        let producer = peek(batch).filter(|_| is_transactional(batch))?.producer()?;
        // No producer has a longer id, and each batch would keep a copy.
        let is_possible = id.len() <= CONSUMER_NAME_BYTES_MAX;
        is_possible.then(|| TransactionalWriter { id: id.to_owned(), producer, version: header.version })
    }

    /// The partition knows only that this transaction is not open. Kafka's code also says why.
    fn code_of_refusal(&self, service: &Service) -> i16 {
        match service.transactions().why_not_holder(&self.id, self.producer.id, self.producer.epoch) {
            Some(TransactionRejection::Fenced) => errors::INVALID_PRODUCER_EPOCH,
            Some(_) => errors::INVALID_PRODUCER_ID_MAPPING,
            None if self.version >= ABORTABLE_FROM => errors::TRANSACTION_ABORTABLE,
            None => errors::INVALID_TXN_STATE,
        }
    }
}

impl Handlers {
    /// Submits the request's batches in order, and refuses those that still wait at the deadline. The returned future resolves
    /// to the response.
    pub(super) async fn produce(
        &self,
        header: &Header,
        mut request: ProduceRequest,
        deadline: Option<Instant>,
    ) -> Result<impl Future<Output = ProduceResponse> + Send + use<>, End> {
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let mut refused = match request.acks {
            -1..=1 => None,
            _ => Some((
                errors::INVALID_REQUIRED_ACKS,
                "acks must be 0, 1 or all; Balsa replicates to a majority in each case",
            )),
        };
        let first_batches = || header.caller.first_batches.lock();
        let mut elsewhere = first_batches().hold_back(&mut request.topics);
        if refused.is_none() && self.forwards_requests(header) {
            request.timeout_ms = patience::timeout_ms_until(deadline);
            for topic in self.forward_produce(header, &mut request).await {
                for partition in &topic.partitions {
                    first_batches().record(&topic.name, partition.index, partition.error_code);
                    self.count_refusal(header, &topic.name, partition)?;
                }
                elsewhere.push(topic);
            }
            let is_late = deadline.is_some_and(|deadline| Instant::now() > deadline);
            refused = is_late.then_some((errors::NOT_ENOUGH_REPLICAS, TOO_LATE));
        }
        let (mut outcomes, id, acks) = (Vec::new(), request.transactional_id.as_deref(), request.acks);
        for ProduceTopic { name, partitions } in request.topics {
            let mut of_topic: Vec<PendingPartition> = Vec::new();
            for ProducePartition { index, records } in partitions {
                let records = records.unwrap_or_default();
                let submitted = match refused.or_else(|| old_format(&records)).or_else(|| lacks_id(id, &records)) {
                    Some((code, text)) => Err(failed(index, code, text.to_owned())),
                    None => {
                        let submitted =
                            patience::before(deadline, self.submit(header, id, acks, &name, index, records)).await;
                        submitted.map_err(|error| match name.code_of(&error, code_of_produced(&error)) {
                            code @ errors::UNKNOWN_TOPIC_ID => {
                                failed(index, code, "no topic has this id: it was deleted".into())
                            }
                            code => ProducedPartition {
                                record_errors: offending_records(&error.cause),
                                ..failed(index, code, error.to_string())
                            },
                        })
                    }
                };
                if let Err(refusal) = &submitted {
                    self.count_refusal(header, &name, refusal)?;
                }
                of_topic.push(submitted.unwrap_or_else(|refusal| {
                    first_batches().record(&name, index, refusal.error_code);
                    let text = refusal.error_message.as_deref().unwrap_or_default();
                    self.refuse(
                        header,
                        refusal.error_code,
                        &format_args!("topic {:?}: {text}", name.named(&self.service)),
                    );
                    Box::pin(ready(refusal))
                }));
            }
            outcomes.push((name, of_topic));
        }
        Ok(async move {
            let mut responses = Vec::with_capacity(outcomes.len());
            for (name, partitions) in outcomes {
                responses.push(ProducedTopic { name, partitions: join_all(partitions).await });
            }
            one_address::merge(&mut responses, elsewhere);
            ProduceResponse { responses, throttle_time_ms: 0 }
        })
    }

    /// A refused batch may have had no bytes, and its outcome stays in memory until the client reads it.
    pub(super) fn count_refusal(
        &self,
        header: &Header,
        topic: &RecordsTopic,
        outcome: &ProducedPartition,
    ) -> Result<(), End> {
        match outcome.error_code {
            errors::NONE => Ok(()),
            _ => self.count_memory(header, memory_of(topic) + memory_of(outcome)),
        }
    }

    async fn submit(
        &self,
        header: &Header,
        transactional_id: Option<&str>,
        acks: i16,
        topic: &RecordsTopic,
        index: i32,
        batch: Bytes,
    ) -> Result<PendingPartition, ServiceError> {
        let target = self.target_of(&header.catalog_read, Operation::Write, topic, index).await?;
        let fence = header.fenced_id.as_deref().map_or(Ok(None), client_id::fence_of).map_err(Cause::Invalid)?;
        let writer = transactional_id.and_then(|id| TransactionalWriter::of(header, id, &batch));
        let (service, outcome) =
            (self.service.clone(), self.service.appends().produce_as(transactional_id, fence, &target, batch).await?);
        if acks == NO_ACKS {
            service.appends().record_unacknowledged(&target);
        }
        Ok(Box::pin(async move {
            let response_part = match outcome.await {
                Ok(Acknowledgement { receipt, .. }) => ProducedPartition {
                    index,
                    base_offset: receipt.offset.0 as i64,
                    log_append_time_ms: match service.reads().timestamp_types(&target).has_log_time(receipt.offset) {
                        true if receipt.repeated => {
                            service.reads().log_time_of(&target, receipt.offset).await.map_or(-1, |time| time.0 as i64)
                        }
                        true => receipt.timestamp.0 as i64,
                        false => -1,
                    },
                    ..ProducedPartition::default()
                },
                Err(error) => match code_of_produced(&error) {
                    errors::INVALID_TXN_STATE => {
                        let code = writer.map_or(errors::INVALID_TXN_STATE, |writer| writer.code_of_refusal(&service));
                        failed(index, code, error.to_string())
                    }
                    code => failed(index, code, error.to_string()),
                },
            };
            // Without the log start offset, the Java producer retries forever under a closed epoch.
            ProducedPartition {
                log_start_offset: service.appends().local_start_offset(&target).0 as i64,
                ..response_part
            }
        }))
    }

    pub(super) async fn init_producer_id(
        &self,
        header: &Header,
        request: InitProducerIdRequest,
    ) -> InitProducerIdResponse {
        let assigned = match &request.transactional_id {
            Some(id) => self.init_transactional(header, id, &request).await,
            None => match self.service.appends().new_producer().await {
                Ok(producer) => Ok((producer, 0)),
                Err(error) if error.is_denial() => Err(code_of(&error)),
                // Clients retry on this code. On any other, they first look for a transaction coordinator.
                Err(_) => Err(errors::COORDINATOR_LOAD_IN_PROGRESS),
            },
        };
        match assigned {
            Ok((producer, epoch)) => InitProducerIdResponse {
                producer_id: producer.0 as i64,
                producer_epoch: epoch as i16,
                ..InitProducerIdResponse::default()
            },
            Err(error_code) => InitProducerIdResponse { error_code, ..InitProducerIdResponse::default() },
        }
    }
}

/// Clients blame only these records of a rejected batch, and show the partition's message for each.
fn offending_records(cause: &Cause) -> Vec<RecordError> {
    use BatchError::{HeadersTooMany, KeyTooLong, OffsetDeltaWrong, RecordAttributes, RecordBroken, RecordTimestamp};
    let numbers = match cause {
        Cause::KeyMissing { records, .. } | Cause::TimestampOutOfRange { records, .. } => &records[..],
        Cause::Packed(PackedError::RecordTooLong { number, .. }) => std::slice::from_ref(number),
        Cause::Batch(error) | Cause::Packed(PackedError::Batch(error)) => match error {
            RecordBroken { number, .. }
            | RecordAttributes { number, .. }
            | OffsetDeltaWrong { number, .. }
            | RecordTimestamp { number, .. }
            | KeyTooLong { number, .. }
            | HeadersTooMany { number, .. } => std::slice::from_ref(number),
            _ => &[],
        },
        _ => &[],
    };
    numbers.iter().map(|number| RecordError { batch_index: *number as i32, message: None }).collect()
}

/// Refuses the message sets of Kafka before 0.11. Their magic byte is at the same position as a batch's.
fn old_format(records: &[u8]) -> Option<(i16, &'static str)> {
    let text =
        "the message format is older than magic 2; use a client for Kafka 0.11 or later, or raise its configured \
         protocol version";
    matches!(records.get(MAGIC_AT), Some(0 | 1)).then_some((errors::INVALID_RECORD, text))
}

fn lacks_id(transactional_id: Option<&str>, batch: &[u8]) -> Option<(i16, &'static str)> {
    let text = "the batch is transactional, but the request has no transactional id";
    (transactional_id.is_none() && is_transactional(batch))
        .then_some((errors::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, text))
}

/// The first partition of the response that has an error.
pub(super) fn refusal(response: &ProduceResponse) -> Option<&ProducedPartition> {
    response.responses.iter().flat_map(|topic| &topic.partitions).find(|partition| partition.error_code != errors::NONE)
}

pub(super) fn failed(index: i32, error_code: i16, text: String) -> ProducedPartition {
    ProducedPartition {
        index,
        error_code,
        error_message: Some(errors::shortened(text)),
        ..ProducedPartition::default()
    }
}
