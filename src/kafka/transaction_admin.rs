//! Lists, describes and aborts transactions, for `kafka-transactions` and for Flink's recovery.

use super::codec::distinct;
use super::connection::{End, Header};
use super::errors::*;
use super::messages::*;
use super::transactions::with_codes;
use super::Handlers;
use balsa_access::Operation;
use balsa_server::service::consumers::GroupError;
use balsa_server::service::transactions::{TransactionDescription, TransactionError};
use balsa_state::consumers::Phase;
use std::collections::BTreeSet;

/// The states that a filter may name. The last two never occur in Balsa.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

fn state_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "Empty",
        Phase::Open => "Ongoing",
        Phase::Ending { commit: Some(_) } => "PrepareCommit",
        Phase::Ending { commit: None } => "PrepareAbort",
        Phase::Ended { committed: true } => "CompleteCommit",
        Phase::Ended { committed: false } => "CompleteAbort",
    }
}

impl Handlers {
    /// Clients ask every node, and join the lists.
    pub(super) async fn list_transactions(
        &self,
        header: &Header,
        request: ListTransactionsRequest,
    ) -> ListTransactionsResponse {
        let (all, error_code) = match self.service.transactions().list().await {
            Ok(all) => (all, NONE),
            Err(TransactionError::Other(GroupError::NotHere)) => (Vec::new(), self.code_of_empty_list(header).await),
            // The only code on which the admin client retries.
            Err(_) => (Vec::new(), COORDINATOR_LOAD_IN_PROGRESS),
        };
        let states = BTreeSet::from_iter(request.state_filters);
        let producers = BTreeSet::from_iter(request.producer_id_filters);
        let older_than_ms = u64::try_from(request.duration_filter).ok();
        let listed = all
            .into_iter()
            .filter(|it| older_than_ms.is_none() || it.age_ms > older_than_ms)
            .map(|TransactionDescription { id, state, .. }| ListedTransaction {
                transactional_id: id.to_string(),
                producer_id: state.producer.0 as i64,
                transaction_state: state_name(state.phase).into(),
            })
            .filter(|it| states.is_empty() || states.contains(&it.transaction_state))
            .filter(|it| producers.is_empty() || producers.contains(&it.producer_id));
        let transaction_states = listed.collect();
        let unknown_state_filters = states.into_iter().filter(|state| !STATES.contains(&state.as_str())).collect();
        ListTransactionsResponse { error_code, unknown_state_filters, transaction_states, throttle_time_ms: 0 }
    }

    /// An empty list is true only if the client also asks the coordinator. Otherwise Flink would leave transactions open.
    async fn code_of_empty_list(&self, header: &Header) -> i16 {
        let asks_others = !self.options.one_address && !header.caller.others.is_forwarded();
        match self.service.consumer_groups().coordinator_elsewhere().await {
            Ok(Some(hop)) if asks_others && self.service.up().contains(&hop.node()) => NONE,
            _ => COORDINATOR_LOAD_IN_PROGRESS,
        }
    }

    pub(super) async fn describe_transactions(
        &self,
        header: &Header,
        request: DescribeTransactionsRequest,
    ) -> Result<DescribeTransactionsResponse, End> {
        let mut transaction_states = Vec::new();
        for transactional_id in distinct(request.transactional_ids, String::clone) {
            let found = self.service.transactions().describe(&transactional_id).await;
            let failed = |error_code| DescribedTransaction { error_code, transactional_id, ..Default::default() };
            transaction_states.push(match found.map_err(|error| code_of_transaction(&error)) {
                Ok(Some(found)) => self.counted(header, to_described(found))?,
                Ok(None) => failed(TRANSACTIONAL_ID_NOT_FOUND),
                Err(code) => failed(code),
            });
        }
        Ok(DescribeTransactionsResponse { transaction_states, throttle_time_ms: 0 })
    }

    /// Unlike Kafka, it lists only the producers that have a transaction open in the partition.
    pub(super) async fn describe_producers(
        &self,
        header: &Header,
        request: DescribeProducersRequest,
    ) -> Result<DescribeProducersResponse, End> {
        let whole = |topics| DescribeProducersRequest { topics };
        let here = |topic, index| self.producers_in(header, topic, index);
        let topics = self
            .answer_anywhere(header, request.topics, whole, |it: DescribeProducersResponse| it.topics, here, 1)
            .await?;
        Ok(DescribeProducersResponse { topics, throttle_time_ms: 0 })
    }

    async fn producers_in(&self, header: &Header, topic: String, partition_index: i32) -> PartitionProducers {
        let open = async {
            let target = self.target(&header.catalog_read, Operation::Read, &topic, partition_index).await?;
            self.service.transactions().open_in_partition(&target).await
        };
        let open = open.await.map_err(|error| (code_of_read(&error), error.to_string()));
        let producers = open.iter().flatten().map(|(producer, open)| ActiveProducer {
            producer_id: producer.0 as i64,
            producer_epoch: open.epoch.into(),
            last_timestamp: open.began.0 as i64,
            current_txn_start_offset: open.first.map_or(-1, |first| first.0 as i64),
            ..ActiveProducer::default()
        });
        let active_producers = producers.collect();
        let (error_code, error_message) = to_fields(open.map(drop));
        PartitionProducers { partition_index, error_code, error_message, active_producers }
    }

    /// Aborts the whole transaction, and fences its producer. A marker in one partition would tear it apart.
    pub(super) async fn write_txn_markers(
        &self,
        header: &Header,
        request: WriteTxnMarkersRequest,
    ) -> WriteTxnMarkersResponse {
        let mut markers = Vec::new();
        for marker in request.markers {
            let code = match self.abort_by(header, &marker).await.unwrap_or_else(|error| code_of_transaction(&error)) {
                // The client believes that it talks to a partition's leader.
                NOT_COORDINATOR | COORDINATOR_NOT_AVAILABLE => NOT_LEADER_OR_FOLLOWER,
                code => code,
            };
            let topics = with_codes(marker.topics, std::iter::repeat(code));
            markers.push(WrittenTxnMarker { producer_id: marker.producer_id, topics });
        }
        WriteTxnMarkersResponse { markers }
    }

    async fn abort_by(&self, header: &Header, marker: &TxnMarker) -> Result<i16, TransactionError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        if marker.transaction_result {
            return Ok(self.refuse(header, INVALID_REQUEST, &"only its producer can commit a transaction"));
        }
        let transactions = self.service.transactions();
        let all = transactions.list().await?;
        let Some(found) = all.iter().find(|it| it.state.producer.0 as i64 == marker.producer_id) else {
            return Ok(INVALID_TXN_STATE);
        };
        let is_named = found.partitions.iter().any(|(topic, number)| {
            marker.topics.iter().any(|it| it.name == *topic && it.partitions.contains(&(*number as i32)))
        });
        Ok(match found.state.phase {
            Phase::Ending { commit: None } | Phase::Ended { committed: false } => NONE,
            _ if found.state.epoch as i16 != marker.producer_epoch => INVALID_PRODUCER_EPOCH,
            Phase::Open if is_named => match transactions.abort(found).await? {
                true => NONE,
                false => INVALID_TXN_STATE,
            },
            _ => INVALID_TXN_STATE,
        })
    }
}

fn to_described(TransactionDescription { id, state, partitions, .. }: TransactionDescription) -> DescribedTransaction {
    let topics = partitions.chunk_by(|one, next| one.0 == next.0).map(|of_topic| DescribedTxnTopic {
        topic: of_topic[0].0.clone(),
        partitions: of_topic.iter().map(|(_, number)| *number as i32).collect(),
    });
    DescribedTransaction {
        error_code: NONE,
        transactional_id: id.to_string(),
        transaction_state: state_name(state.phase).into(),
        transaction_timeout_ms: state.timeout_ms as i32,
        transaction_start_time_ms: if state.began.0 == 0 { -1 } else { state.began.0 as i64 },
        producer_id: state.producer.0 as i64,
        producer_epoch: state.epoch as i16,
        topics: topics.collect(),
    }
}
