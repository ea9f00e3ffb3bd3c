//! What a node without a replica asks one that has it, for a read or an append by key.

use super::Hop;
use crate::service::{Cause, IndexProgress, KeyQuery, KeyRecords, Target};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::internal::{self as wire, indexes_client::IndexesClient};
use balsa_state::partition::{IdempotencyKey, Saved};
use balsa_storage::segments::ReadBatch;
use std::future::Future;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

fn to_wire(target: &Target) -> Option<wire::IndexedPartition> {
    let (topic, partition) = target.name();
    Some(wire::IndexedPartition { topic: topic.into(), partition, group: target.group().0 })
}

impl Hop {
    /// None of these calls changes anything, so every failure means *try again*.
    async fn ask<T, R, F>(
        &self,
        target: &Target,
        request: T,
        call: impl FnOnce(Channel, Request<T>) -> F,
    ) -> Result<R, Cause>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let why = match self.call(request, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => status.message().to_owned(),
            Err(lost) => lost.reason,
        };
        Err(self.unanswered(target, why))
    }

    fn unanswered(&self, target: &Target, why: String) -> Cause {
        Cause::ReplicaUnavailable { what: target.to_string(), node: self.node, why }
    }

    pub(crate) async fn find_key(self, target: &Target, query: &KeyQuery) -> Result<KeyRecords, Cause> {
        let request = wire::FindKeyRequest {
            partition: to_wire(target),
            key: query.key.clone(),
            history_from: query.history_from.map(|offset| offset.0),
            is_stale: query.is_stale,
            omits_record: query.omits_record,
        };
        let call = |channel, request| async move {
            IndexesClient::new(channel).max_decoding_message_size(2 * RECORDS_MESSAGE_BYTES_MAX).find_key(request).await
        };
        let found = self.ask(target, request, call).await?;
        let malformed = || self.unanswered(target, "its response is malformed".into());
        let batches = found.records.into_iter().map(|it| ReadBatch::of(it.batch, TimestampMs(it.time_ms), it.hash));
        Ok(KeyRecords {
            partition: target.name().1,
            batches: batches.collect::<Option<_>>().ok_or_else(malformed)?,
            version: found.version.map(|text| text.parse()).transpose().map_err(|_| malformed())?,
            is_in_transaction: found.is_in_transaction,
            next: Offset(found.next),
            stable: Offset(found.stable),
            tail: Offset(found.tail),
            room: None,
        })
    }

    pub(crate) async fn find_saved(self, target: &Target, key: IdempotencyKey, is_stale: bool) -> Result<Saved, Cause> {
        let request = wire::FindSavedRequest { partition: to_wire(target), key: key.0.to_vec().into(), is_stale };
        let call = |channel, request| async move { IndexesClient::new(channel).find_saved(request).await };
        let found = self.ask(target, request, call).await?;
        Saved::from_bytes(&found.saved).ok_or_else(|| self.unanswered(target, "its response is malformed".into()))
    }

    pub(crate) async fn index_progress(self, target: &Target, index_name: &str) -> Result<IndexProgress, Cause> {
        let request = wire::IndexProgressRequest { partition: to_wire(target), index_name: index_name.into() };
        let call = |channel, request| async move { IndexesClient::new(channel).index_progress(request).await };
        let found = self.ask(target, request, call).await?;
        Ok(IndexProgress {
            start: Offset(found.start),
            indexed: Offset(found.indexed),
            tail: Offset(found.tail),
            misplaced: found.misplaced.map(Offset),
        })
    }
}
