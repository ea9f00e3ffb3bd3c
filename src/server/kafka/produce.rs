//! Handles Produce and InitProducerId. Regardless of `acks`, a successful response means that a majority has the
//! records on disk.

use super::connection::Header;
use super::errors::{self, code_of, code_of_produced};
use super::messages::*;
use super::{one_address, Handlers};
use crate::common::access::Operation;
use crate::server::service::{Acknowledgement, ServiceError};
use bytes::Bytes;
use futures::future::{join_all, BoxFuture};
use std::future::{ready, Future};

/// With `acks=0` the client expects no response.
pub(super) const NO_ACKS: i16 = 0;

const MAGIC_AT: usize = 16;

type PendingPartition = BoxFuture<'static, ProducedPartition>;

impl Handlers {
    /// Submits the request's batches in order. The returned future resolves to the response.
    pub(super) async fn produce(
        &self,
        header: &Header,
        mut request: ProduceRequest,
    ) -> impl Future<Output = ProduceResponse> + Send + use<> {
        let refused = match request.acks {
            -1..=1 if request.transactional_id.is_none() => None,
            -1..=1 => Some((errors::INVALID_REQUEST, "Balsa has no transactions yet")),
            _ => Some((
                errors::INVALID_REQUIRED_ACKS,
                "acks must be 0, 1 or all; Balsa replicates to a majority in each case",
            )),
        };
        let elsewhere = match refused.is_none() && self.forwards_requests(header) {
            true => self.forward_produce(header, &mut request).await,
            false => Vec::new(),
        };
        let mut outcomes = Vec::new();
        for ProduceTopic { name, partitions } in request.topics {
            let mut of_topic: Vec<PendingPartition> = Vec::new();
            for ProducePartition { index, records } in partitions {
                let records = records.unwrap_or_default();
                let submitted = match refused.or_else(|| old_format(&records)) {
                    Some((code, text)) => Err((code, text.to_owned())),
                    None => {
                        let submitted = self.submit(&name, index, records).await;
                        submitted.map_err(|error| match name.code_of(&error, code_of(&error)) {
                            errors::UNKNOWN_TOPIC_ID => {
                                (errors::UNKNOWN_TOPIC_ID, "no topic has this id: it was deleted".into())
                            }
                            code => (code, error.to_string()),
                        })
                    }
                };
                of_topic.push(submitted.unwrap_or_else(|(code, text)| {
                    self.refuse(header, code, &format_args!("topic {:?}: {text}", name.named(&self.service)));
                    Box::pin(ready(failed(index, code, text)))
                }));
            }
            outcomes.push((name, of_topic));
        }
        async move {
            let mut responses = Vec::with_capacity(outcomes.len());
            for (name, partitions) in outcomes {
                responses.push(ProducedTopic { name, partitions: join_all(partitions).await });
            }
            elsewhere.into_iter().for_each(|topic| one_address::add(&mut responses, topic));
            ProduceResponse { responses, throttle_time_ms: 0 }
        }
    }

    async fn submit(&self, topic: &RecordsTopic, index: i32, batch: Bytes) -> Result<PendingPartition, ServiceError> {
        let target = self.target_of(Operation::Write, topic, index).await?;
        let (service, outcome) = (self.service.clone(), self.service.produce(&target, batch).await?);
        Ok(Box::pin(async move {
            let response_part = match outcome.await {
                Ok(Acknowledgement { receipt, .. }) => ProducedPartition {
                    index,
                    base_offset: receipt.offset.0 as i64,
                    log_append_time_ms: match service.timestamp_types(&target).has_log_time(receipt.offset) {
                        true if receipt.repeated => {
                            service.log_time_of(&target, receipt.offset).await.map_or(-1, |time| time.0 as i64)
                        }
                        true => receipt.timestamp.0 as i64,
                        false => -1,
                    },
                    ..ProducedPartition::default()
                },
                Err(error) => failed(index, code_of_produced(&error), error.to_string()),
            };
            // Without the log start offset, the Java producer retries forever under a closed epoch.
            ProducedPartition { log_start_offset: service.local_start_offset(&target).0 as i64, ..response_part }
        }))
    }

    pub(super) async fn init_producer_id(
        &self,
        header: &Header,
        request: InitProducerIdRequest,
    ) -> InitProducerIdResponse {
        let refused = |error_code| InitProducerIdResponse { error_code, ..InitProducerIdResponse::default() };
        if request.transactional_id.is_some() {
            return refused(self.refuse(header, errors::INVALID_REQUEST, &"Balsa has no transactions yet"));
        }
        match self.service.new_producer().await {
            Ok(id) => InitProducerIdResponse {
                producer_id: id.0 as i64,
                producer_epoch: 0,
                ..InitProducerIdResponse::default()
            },
            Err(error) if error.is_denial() => refused(code_of(&error)),
            // Clients retry on this code. On any other, they first look for a transaction coordinator.
            Err(_) => refused(errors::COORDINATOR_LOAD_IN_PROGRESS),
        }
    }
}

/// Refuses the message sets of Kafka before 0.11. Their magic byte is at the same position as a batch's.
fn old_format(records: &[u8]) -> Option<(i16, &'static str)> {
    let text =
        "the message format is older than magic 2; use a client for Kafka 0.11 or later, or raise its configured \
         protocol version";
    matches!(records.get(MAGIC_AT), Some(0 | 1)).then_some((errors::INVALID_RECORD, text))
}

/// The first partition of the response that has an error.
pub(super) fn refusal(response: &ProduceResponse) -> Option<&ProducedPartition> {
    response.responses.iter().flat_map(|topic| &topic.partitions).find(|partition| partition.error_code != errors::NONE)
}

pub(super) fn failed(index: i32, error_code: i16, text: String) -> ProducedPartition {
    ProducedPartition { index, error_code, error_message: Some(text), ..ProducedPartition::default() }
}
