//! The service for transactions. Other nodes forward all requests but `AddBatch` to the coordinator, at most once.

use super::{coordinator, encode, GrpcService};
use balsa_access::{Kind, Operation};
use balsa_common::ids::{Offset, ProducerId};
use balsa_common::results::{Rejection, TransactionRejection};
use balsa_common::wire::{self, transactions_client::TransactionsClient};
use balsa_server::hop::{Hop, LISTING_BYTES_MAX};
use balsa_server::rpc::Reply;
use balsa_server::service::consumers::{check_name, Committed, PartitionOffset};
use balsa_server::service::transactions::{Sender, TransactionDescription, TransactionError};
use balsa_server::service::{Acknowledgement, Cause, ServiceError};
use balsa_state::consumers::Phase;
use tonic::transport::Channel;
use tonic::{Request, Response};

impl GrpcService {
    /// The route to an id's coordinator; `None` if this node must answer.
    async fn coordinator_of<T>(
        &self,
        operation: Operation,
        id: &str,
        request: &Request<T>,
    ) -> Result<Option<Hop>, ServiceError> {
        check_name(id).map_err(|_| TransactionError::BadId)?;
        self.service.access().permit(operation, Kind::TransactionalId, id)?;
        coordinator(&self.service, request).await
    }
}

impl wire::transactions_server::Transactions for GrpcService {
    async fn begin_transaction(
        &self,
        mut request: Request<wire::BeginTransactionRequest>,
    ) -> Reply<wire::TransactionHandle> {
        let asked = request.get_mut();
        let previous = asked.previous.as_ref().map(|previous| sender(Some(previous))).transpose()?;
        let current = previous.map(|previous| (previous.producer, previous.epoch));
        asked.id = match (previous, asked.id.as_str()) {
            (Some(previous), id) if id.is_empty() || id == previous.id => previous.id.to_owned(),
            (Some(_), _) => return Err(invalid("the id differs from that of the previous transaction").into()),
            (None, "") => self.service.transactions().anonymous_id(),
            (None, id) => id.to_owned(),
        };
        if let Some(hop) = self.coordinator_of(Operation::Write, &request.get_ref().id, &request).await? {
            let call = |channel, asked| async move { there(channel).begin_transaction(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        let wire::BeginTransactionRequest { id, timeout_ms, .. } = request.into_inner();
        let (producer, epoch) = self.service.transactions().init(&id, timeout_ms, current).await?;
        Ok(Response::new(wire::TransactionHandle { id, producer_id: producer.0, epoch: epoch.into() }))
    }

    async fn add_partitions(&self, request: Request<wire::AddPartitionsRequest>) -> Reply<wire::AddPartitionsResponse> {
        let sender = sender(request.get_ref().transaction.as_ref())?;
        let mut targets = Vec::new();
        for wire::TopicPartition { topic, partition } in &request.get_ref().partitions {
            targets.push(self.service.target_for(Operation::Write, topic, *partition).await?);
        }
        if let Some(hop) = self.coordinator_of(Operation::Write, sender.id, &request).await? {
            let call = |channel, asked| async move { there(channel).add_partitions(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        targets.sort_by_key(|target| target.group());
        targets.dedup_by_key(|target| target.group());
        self.service.transactions().add(sender, &targets, None).await?;
        Ok(Response::new(wire::AddPartitionsResponse {}))
    }

    async fn add_batch(&self, request: Request<wire::AddBatchRequest>) -> Reply<wire::Receipt> {
        let wire::AddBatchRequest { transaction, topic, partition, batch, sequence } = request.into_inner();
        let sender = sender(transaction.as_ref())?;
        let target = self.service.target_for(Operation::Write, &topic, partition).await?;
        let receipt = self.service.transactions().append(sender, &target, &batch, sequence).await.map_err(as_fenced)?;
        Ok(Response::new(encode::receipt(topic, Acknowledgement { receipt, leader: self.service.leader(&target) })))
    }

    async fn add_offsets(&self, request: Request<wire::AddOffsetsRequest>) -> Reply<wire::AddOffsetsResponse> {
        let wire::AddOffsetsRequest { transaction, consumer_group, offsets } = request.get_ref();
        let sender = sender(transaction.as_ref())?;
        check_name(consumer_group).map_err(ServiceError::from)?;
        let mut pending = Vec::new();
        for wire::GroupPosition { topic, partition, offset } in offsets.clone() {
            self.service.target_for(Operation::Read, &topic, partition).await?;
            pending.push(PartitionOffset {
                topic,
                partition,
                offset: Some(Offset(offset)),
                epoch: -1,
                text: "".into(),
            });
        }
        if let Some(hop) = self.coordinator_of(Operation::Write, sender.id, &request).await? {
            let call = |channel, asked| async move { there(channel).add_offsets(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        let transactions = self.service.transactions();
        transactions.add(sender, &[], Some(consumer_group.as_str())).await?;
        let outcomes = transactions.commit_offsets(sender, consumer_group, None, pending).await?;
        if outcomes.iter().any(|outcome| *outcome != Committed::Yes) {
            return Err(invalid("a topic was deleted, or may no longer be read; abort the transaction").into());
        }
        Ok(Response::new(wire::AddOffsetsResponse {}))
    }

    async fn end_transaction(
        &self,
        request: Request<wire::EndTransactionRequest>,
    ) -> Reply<wire::EndTransactionResponse> {
        let sender = sender(request.get_ref().transaction.as_ref())?;
        if let Some(hop) = self.coordinator_of(Operation::Write, sender.id, &request).await? {
            let call = |channel, asked| async move { there(channel).end_transaction(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        self.service.transactions().end(sender, request.get_ref().commit).await?;
        Ok(Response::new(wire::EndTransactionResponse {}))
    }

    async fn list_transactions(
        &self,
        request: Request<wire::ListTransactionsRequest>,
    ) -> Reply<wire::ListTransactionsResponse> {
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move { there(channel).list_transactions(asked).await };
            return hop.for_read().call(request.into_inner(), call).await?;
        }
        let mut listed = self.service.transactions().list().await?;
        listed.retain(|one| request.get_ref().include_idle || one.state.is_active());
        let transactions = listed.into_iter().map(|one| self.transaction_to_wire(one)).collect();
        Ok(Response::new(wire::ListTransactionsResponse { transactions }))
    }

    async fn describe_transaction(
        &self,
        request: Request<wire::DescribeTransactionRequest>,
    ) -> Reply<wire::DescribeTransactionResponse> {
        let id = &request.get_ref().id;
        if let Some(hop) = self.coordinator_of(Operation::Describe, id, &request).await? {
            let call = |channel, asked| async move { there(channel).describe_transaction(asked).await };
            return hop.for_read().call(request.into_inner(), call).await?;
        }
        let transaction = self.service.transactions().describe(id).await?.map(|one| self.transaction_to_wire(one));
        Ok(Response::new(wire::DescribeTransactionResponse { transaction }))
    }

    async fn abort_transaction(
        &self,
        request: Request<wire::AbortTransactionRequest>,
    ) -> Reply<wire::AbortTransactionResponse> {
        let id = &request.get_ref().id;
        if let Some(hop) = self.coordinator_of(Operation::Write, id, &request).await? {
            let call = |channel, asked| async move { there(channel).abort_transaction(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        let transactions = self.service.transactions();
        let aborted = match transactions.describe(id).await? {
            Some(described) if described.state.phase == Phase::Open => transactions.abort(&described).await?,
            _ => false,
        };
        Ok(Response::new(wire::AbortTransactionResponse { aborted }))
    }
}

impl GrpcService {
    fn transaction_to_wire(&self, described: TransactionDescription) -> wire::TransactionStatus {
        let TransactionDescription { id, state, partitions, age_ms } = described;
        let phase = match state.phase {
            Phase::Empty => "empty",
            Phase::Open => "open",
            Phase::Ending { commit: Some(_) } => "committing",
            Phase::Ending { commit: None } => "aborting",
            Phase::Ended { committed: true } => "committed",
            Phase::Ended { committed: false } => "aborted",
        };
        let groups = state.offsets.keys().map(ToString::to_string);
        wire::TransactionStatus {
            id: id.to_string(),
            state: phase.into(),
            producer_id: state.producer.0,
            epoch: state.epoch.into(),
            timeout_ms: state.timeout_ms,
            age_ms,
            partitions: partitions
                .into_iter()
                .map(|(topic, partition)| wire::TopicPartition { topic, partition })
                .collect(),
            consumer_groups: groups
                .filter(|name| self.service.access().may(Operation::Describe, Kind::Group, name))
                .collect(),
        }
    }
}

/// The same service of another node.
fn there(channel: Channel) -> TransactionsClient<Channel> {
    TransactionsClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX)
}

fn invalid(what: &str) -> ServiceError {
    Cause::Invalid(what.into()).into()
}

fn sender(handle: Option<&wire::TransactionHandle>) -> Result<Sender<'_>, ServiceError> {
    // A batch has 63 and 15 bits for them.
    let valid = handle.filter(|it| i64::try_from(it.producer_id).is_ok() && i16::try_from(it.epoch).is_ok());
    let handle =
        valid.ok_or_else(|| invalid("the transaction is missing or invalid; pass what BeginTransaction returned"))?;
    check_name(&handle.id).map_err(|_| TransactionError::BadId)?;
    Ok(Sender {
        id: &handle.id,
        producer: ProducerId(handle.producer_id),
        epoch: handle.epoch as u16,
        connection: None,
    })
}

/// A partition reports a fenced producer as a session with an old epoch.
fn as_fenced(mut error: ServiceError) -> ServiceError {
    if let Cause::Rejected { rejection: rejection @ Rejection::SessionEpochOld { .. }, .. } = &mut error.cause {
        *rejection = TransactionRejection::Fenced.into();
    }
    error
}
