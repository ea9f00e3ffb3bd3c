//! Reads and appends by key: the public calls, and those with which a node asks another's replica.

use super::records::{plain_record, record_to_wire};
use super::{encode, GrpcService};
use balsa_access::Operation;
use balsa_common::ids::Offset;
use balsa_common::wire::append_to_key_request::Condition;
use balsa_common::wire::{self, internal};
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, Conditions, KeyAppend, KeyCondition, KeyQuery, ServiceError, Target};
use balsa_state::partition::{IdempotencyKey, RequestId};
use prost::Message;
use tonic::{Request, Response};

fn invalid(why: impl Into<String>) -> ServiceError {
    Cause::Invalid(why.into()).into()
}

impl GrpcService {
    pub(super) async fn read_by_key(
        &self,
        request: wire::ReadKeyRequest,
    ) -> Result<wire::ReadKeyResponse, ServiceError> {
        let query =
            KeyQuery { key: request.key, history_from: request.history_from.map(Offset), ..KeyQuery::default() };
        let found = self.service.indexes().read_key(&request.topic, &query).await?;
        let records = found.records().map(|(record, version)| wire::KeyRecord {
            record: Some(record_to_wire(record, version.time)),
            version: version.to_string(),
        });
        Ok(wire::ReadKeyResponse {
            partition: found.partition,
            records: records.collect(),
            next_offset: (found.next < found.tail).then_some(found.next.0),
        })
    }

    pub(super) async fn append_by_key(
        &self,
        mut request: wire::AppendToKeyRequest,
    ) -> Result<wire::AppendToKeyResponse, ServiceError> {
        let appends = self.service.appends();
        let id = (!request.session.is_empty()).then(|| RequestId {
            key: appends.session_key(request.session.as_bytes()),
            sequence: request.sequence,
            fingerprint: IdempotencyKey::of([&request.encode_to_vec()[..]]).to_number(),
        });
        let key = match request.condition.take() {
            None => None,
            Some(Condition::IfAbsent(true)) => Some(KeyCondition::Absent),
            Some(Condition::IfAbsent(false)) => return Err(invalid("if_absent can only be true")),
            Some(Condition::IfVersion(text)) => Some(KeyCondition::Version(text.parse().map_err(invalid)?)),
        };
        if request.records.iter().any(|record| record.key.as_ref().is_some_and(|key| *key != request.key)) {
            return Err(invalid("a record has another key than the request"));
        }
        let fence =
            request.fence.map(|fence| balsa_server::service::fence_of((fence.name, fence.token))).transpose()?;
        let append = KeyAppend {
            key: request.key,
            records: request.records.into_iter().map(plain_record).collect(),
            id,
            conditions: Conditions { expected_offset: None, fence, key },
        };
        let (done, version) = appends.append_to_key(&request.topic, append).await?;
        Ok(wire::AppendToKeyResponse {
            receipt: Some(encode::receipt(request.topic, done)),
            version: version.map(|version| version.to_string()),
        })
    }

    /// Both nodes must mean the same Raft group, or a verdict about one topic would count for its successor.
    async fn asked_for(
        &self,
        operation: Operation,
        asked: Option<internal::IndexedPartition>,
    ) -> Result<Target, ServiceError> {
        let internal::IndexedPartition { topic, partition, group } = asked.unwrap_or_default();
        let target = self.service.target_for(operation, &topic, partition).await?;
        (target.group().0 == group).then_some(target).ok_or_else(|| Cause::UnknownTopic(topic).into())
    }
}

impl internal::indexes_server::Indexes for GrpcService {
    async fn find_key(&self, request: Request<internal::FindKeyRequest>) -> Reply<internal::FindKeyResponse> {
        let internal::FindKeyRequest { partition, key, history_from, is_stale, omits_record } = request.into_inner();
        let target = self.asked_for(Operation::Read, partition).await?;
        let query = KeyQuery { key, history_from: history_from.map(Offset), is_stale, omits_record };
        let found = self.service.indexes().find_for_node(&target, &query).await?;
        let records = found.batches.into_iter().map(|read| internal::FoundRecord {
            batch: read.batch,
            time_ms: read.timestamp.0,
            hash: read.hash,
        });
        Ok(Response::new(internal::FindKeyResponse {
            records: records.collect(),
            version: found.version.map(|version| version.to_string()),
            is_in_transaction: found.is_in_transaction,
            next: found.next.0,
            stable: found.stable.0,
            tail: found.tail.0,
        }))
    }

    async fn find_saved(&self, request: Request<internal::FindSavedRequest>) -> Reply<internal::FindSavedResponse> {
        let internal::FindSavedRequest { partition, key, is_stale } = request.into_inner();
        let target = self.asked_for(Operation::Write, partition).await?;
        let key = IdempotencyKey(key[..].try_into().map_err(|_| invalid("the key of a request has 16 bytes"))?);
        let saved = self.service.appends().find_saved(&target, key, is_stale, true).await?;
        Ok(Response::new(internal::FindSavedResponse { saved: saved.to_bytes() }))
    }

    async fn index_progress(
        &self,
        request: Request<internal::IndexProgressRequest>,
    ) -> Reply<internal::IndexProgressResponse> {
        let internal::IndexProgressRequest { partition, index_name } = request.into_inner();
        let target = self.asked_for(Operation::Describe, partition).await?;
        let progress = self.service.indexes().progress(&target, &index_name, true).await?;
        Ok(Response::new(internal::IndexProgressResponse {
            start: progress.start.0,
            indexed: progress.indexed.0,
            tail: progress.tail.0,
            misplaced: progress.misplaced.map(|offset| offset.0),
        }))
    }
}
