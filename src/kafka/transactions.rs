//! The requests of transactional producers, in Kafka's classic protocol (`transaction.version` below 2).
//!
//! These requests do not name their transaction. `delayed` keeps a late one from reaching the next.

use super::apis::{INIT_PRODUCER_ID, TXN_OFFSET_COMMIT};
use super::connection::{End, Header};
use super::consumers::{member_of, partition};
use super::delayed::Age;
use super::errors::*;
use super::messages::*;
use super::Handlers;
use balsa_access::{Kind, Operation};
use balsa_common::ids::{Offset, ProducerId};
use balsa_common::results::{Rejection, TransactionRejection};
use balsa_server::service::consumers::{Committed, GroupError, PartitionOffset};
use balsa_server::service::transactions::{Sender, TransactionError};
use balsa_server::service::{Cause, ServiceError, Target};

/// Why a request failed as a whole.
enum Failure {
    Code(i16),
    Coordinator(TransactionError),
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Failure {
        Failure::Coordinator(error)
    }
}

/// Negative numbers become ones that no producer holds.
fn identity(producer: i64, epoch: i16) -> (ProducerId, u16) {
    (ProducerId(u64::try_from(producer).unwrap_or(i64::MAX as u64)), u16::try_from(epoch).unwrap_or(i16::MAX as u16))
}

impl Handlers {
    /// InitProducerId with a transactional id.
    pub(super) async fn init_transactional(
        &self,
        header: &Header,
        id: &str,
        request: &InitProducerIdRequest,
    ) -> Result<(ProducerId, u16), i16> {
        self.admit_producer(id).map_err(|error| self.refuse_transaction(header, &error))?;
        let current = match (request.producer_id, request.producer_epoch) {
            (-1, -1) => None,
            (-1, _) | (_, -1) => {
                return Err(self.refuse(header, INVALID_REQUEST, &"a producer id and its epoch must be given together"))
            }
            (producer, epoch) => Some(identity(producer, epoch)),
        };
        let assigned =
            self.service.transactions().init(id, request.transaction_timeout_ms.max(0) as u32, current).await;
        assigned.map_err(|error| self.refuse_transaction(header, &error))
    }

    /// Adds all partitions or none.
    pub(super) async fn add_partitions_to_txn(
        &self,
        header: &Header,
        request: AddPartitionsToTxnRequest,
    ) -> Result<AddPartitionsToTxnResponse, End> {
        let AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics } = request;
        let added = async {
            let sender = self.sender(header, &transactional_id, producer_id, producer_epoch)?;
            let found = self.targets_in(header, &topics).await?;
            if found.iter().any(Result::is_err) {
                return Ok(found.into_iter().map(|it| it.err().unwrap_or(OPERATION_NOT_ATTEMPTED)).collect());
            }
            let targets: Vec<Target> = found.into_iter().flatten().collect();
            self.service.transactions().add(sender, &targets, None).await?;
            Ok::<_, Failure>(vec![NONE; targets.len()])
        };
        let codes = added.await;
        Ok(AddPartitionsToTxnResponse { topics: self.by_partition(header, topics, codes)?, throttle_time_ms: 0 })
    }

    /// Each partition, or the code that says why the producer cannot write to it.
    async fn targets_in(&self, header: &Header, topics: &[TxnTopic]) -> Result<Vec<Result<Target, i16>>, Failure> {
        let mut targets = Vec::new();
        for TxnTopic { name, partitions } in topics {
            for index in partitions {
                let target = self.target(&header.catalog_read, Operation::Write, name, *index).await;
                match target.map_err(|error| code_of_read(&error)) {
                    known @ (Ok(_) | Err(UNKNOWN_TOPIC_OR_PARTITION | TOPIC_AUTHORIZATION_FAILED)) => {
                        targets.push(known)
                    }
                    Err(_) => return Err(Failure::Code(COORDINATOR_NOT_AVAILABLE)),
                }
            }
        }
        Ok(targets)
    }

    pub(super) async fn add_offsets_to_txn(
        &self,
        header: &Header,
        request: AddOffsetsToTxnRequest,
    ) -> Result<AddOffsetsToTxnResponse, End> {
        let AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id } = request;
        let added = async {
            let sender = self.sender(header, &transactional_id, producer_id, producer_epoch)?;
            self.service.transactions().add(sender, &[], Some(&group_id)).await?;
            Ok::<_, Failure>(NONE)
        };
        let error_code = added.await.or_else(|failure| self.code_or_end(header, failure))?;
        Ok(AddOffsetsToTxnResponse { error_code, throttle_time_ms: 0 })
    }

    pub(super) async fn end_txn(&self, header: &Header, request: EndTxnRequest) -> Result<EndTxnResponse, End> {
        let EndTxnRequest { transactional_id, producer_id, producer_epoch, committed } = request;
        let ended = async {
            let sender = self.sender(header, &transactional_id, producer_id, producer_epoch)?;
            self.service.transactions().end(sender, committed).await?;
            Ok::<_, Failure>(NONE)
        };
        let error_code = ended.await.or_else(|failure| self.code_or_end(header, failure))?;
        Ok(EndTxnResponse { error_code, throttle_time_ms: 0 })
    }

    pub(super) async fn txn_offset_commit(
        &self,
        header: &Header,
        request: TxnOffsetCommitRequest,
    ) -> Result<TxnOffsetCommitResponse, End> {
        let codes = self.hold_offsets(header, &request).await;
        let topics = request.topics.into_iter().map(|TxnOffsetCommitTopic { name, partitions }| TxnTopic {
            name,
            partitions: partitions.iter().map(|it| it.partition_index).collect(),
        });
        Ok(TxnOffsetCommitResponse { topics: self.by_partition(header, topics.collect(), codes)?, throttle_time_ms: 0 })
    }

    /// Returns a code for each offset.
    async fn hold_offsets(&self, header: &Header, request: &TxnOffsetCommitRequest) -> Result<Vec<i16>, Failure> {
        let sender = self.sender(header, &request.transactional_id, request.producer_id, request.producer_epoch)?;
        let mut offsets = Vec::new();
        for TxnOffsetCommitTopic { name, partitions } in &request.topics {
            offsets.extend(partitions.iter().map(|it| PartitionOffset {
                topic: name.clone(),
                partition: partition(it.partition_index),
                offset: u64::try_from(it.committed_offset).ok().map(Offset),
                epoch: super::consumers::stored_epoch(it.committed_offset, it.committed_leader_epoch),
                text: it.committed_metadata.as_deref().unwrap_or_default().into(),
            }));
        }
        let member = member_of(&request.member_id, &request.group_instance_id, request.generation_id);
        let outcomes = self.service.transactions().commit_offsets(sender, &request.group_id, member, offsets).await?;
        let codes = outcomes.into_iter().map(|outcome| match outcome {
            // Producers abort on this code, whereas `REBALANCE_IN_PROGRESS` is fatal for them.
            Committed::MadeAgain => ILLEGAL_GENERATION,
            outcome => self.code_of_offset(header, outcome),
        });
        Ok(codes.collect())
    }

    /// Checks the permission on the id, before anything else in a request.
    fn admit_producer(&self, id: &str) -> Result<(), TransactionError> {
        Ok(self.service.access().permit(Operation::Write, Kind::TransactionalId, id)?)
    }

    fn sender<'a>(&self, header: &'a Header, id: &'a str, producer: i64, epoch: i16) -> Result<Sender<'a>, Failure> {
        self.admit_producer(id)?;
        // A live client retries on the same connection.
        if header.age == Age::Unknown {
            return Err(Failure::Code(COORDINATOR_LOAD_IN_PROGRESS));
        }
        let (producer, epoch) = identity(producer, epoch);
        Ok(Sender { id, producer, epoch, connection: Some(&header.caller.delays.order) })
    }

    fn by_partition(
        &self,
        header: &Header,
        topics: Vec<TxnTopic>,
        codes: Result<Vec<i16>, Failure>,
    ) -> Result<Vec<OffsetCommittedTopic>, End> {
        Ok(match codes {
            Ok(codes) => with_codes(topics, codes.into_iter()),
            Err(failure) => with_codes(topics, std::iter::repeat(self.code_or_end(header, failure)?)),
        })
    }

    fn code_or_end(&self, header: &Header, failure: Failure) -> Result<i16, End> {
        match failure {
            Failure::Code(code) => Ok(code),
            Failure::Coordinator(TransactionError::Rejected(TransactionRejection::Stale)) => {
                match header.caller.delays.overtaken() {
                    true => Err(End::Overtaken),
                    false => Ok(COORDINATOR_LOAD_IN_PROGRESS),
                }
            }
            Failure::Coordinator(error) => Ok(self.refuse_transaction(header, &error)),
        }
    }

    /// The code that Kafka has for an error in this request and version.
    fn refuse_transaction(&self, header: &Header, error: &TransactionError) -> i16 {
        if let TransactionError::Other(GroupError::Service(ServiceError {
            cause: Cause::Rejected { rejection: Rejection::LimitReached { .. }, .. },
            ..
        })) = error
        {
            // The client only retries until it times out.
            self.log_refusal(header, error);
        }
        let code = match (code_of_transaction(error), header.api.key, header.version) {
            (PRODUCER_FENCED, TXN_OFFSET_COMMIT, _)
            | (PRODUCER_FENCED, INIT_PRODUCER_ID, ..=3)
            | (PRODUCER_FENCED, _, ..=1) => INVALID_PRODUCER_EPOCH,
            (INVALID_TXN_STATE, TXN_OFFSET_COMMIT, 4..) => TRANSACTION_ABORTABLE,
            (code, ..) => code,
        };
        self.refuse(header, code, error)
    }
}

/// Gives the partitions these codes, in order.
pub(super) fn with_codes(topics: Vec<TxnTopic>, mut codes: impl Iterator<Item = i16>) -> Vec<OffsetCommittedTopic> {
    let answered = topics.into_iter().map(|TxnTopic { name, partitions }| {
        let coded = partitions.into_iter().zip(&mut codes);
        let partitions = coded.map(|(partition_index, error_code)| PartitionError { partition_index, error_code });
        OffsetCommittedTopic { name: name.into(), partitions: partitions.collect() }
    });
    answered.collect()
}
