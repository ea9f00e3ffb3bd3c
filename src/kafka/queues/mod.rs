//! ShareFetch and ShareAcknowledge (KIP-932). The second is handled as a fetch of no records.
//!
//! A request updates its session (`sessions`), submits its acknowledgements, and acquires records (`fetch`). Its response
//! (`response`) waits for the outcome of every acknowledgement, because clients take the absence of an error as confirmation.

mod fetch;
pub(super) mod response;
mod sessions;

pub(super) use sessions::{ConnectionSessions, ShareSessions};

use super::connection::Header;
use super::errors::*;
use super::leader_epochs::to_epoch;
use super::messages::*;
use super::{dialled, number, offset, Handlers};
use balsa_access::{Kind, Operation};
use balsa_budget::Reservation;
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_server::service::queues::{AckOutcome, Submitted};
use balsa_server::service::{CatalogRead, Cause, ServiceError, Target, CONFIRMATIONS_AT_ONCE};
use balsa_state::partition::{Ack, AckType};
use fetch::Fetch;
use futures::future::join_all;
use response::Outcomes;
use sessions::{Session, SessionUpdate, CLOSE, OPEN};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The wait of a fetch that has failed, or that has several leaders to ask.
const SHORT_WAIT: Duration = Duration::from_millis(100);

/// Types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A topic's id and a partition's index.
type PartitionKey = ([u8; 16], i32);
/// Each partition that a request names, with its acknowledgements if it has any.
type Named = BTreeMap<PartitionKey, Vec<AcknowledgementBatch>>;
type PendingAcks = Vec<(PartitionKey, Result<Submitted<AckOutcome>, ServiceError>)>;

impl Handlers {
    /// The response, and the memory that its batches take until the client has them.
    pub(super) async fn share_fetch(
        &self,
        header: &Header,
        request: ShareFetchRequest,
    ) -> (ShareFetchResponse, Vec<Reservation>) {
        let (pause, mut outcomes) = (wait_of(&request).min(SHORT_WAIT), Outcomes::default());
        let response = Box::pin(self.share(header, request, &mut outcomes)).await.unwrap_or_else(|(code, reason)| {
            if matches!(code, INVALID_REQUEST | SHARE_SESSION_LIMIT_REACHED) {
                self.log_refusal(header, &reason);
            }
            ShareFetchResponse { error_code: code, error_message: Some(reason), ..Default::default() }
        });
        // Clients repeat a failed fetch at once.
        if !pause.is_zero() && is_futile(&response) && !header.caller.others.is_forwarded() {
            tokio::time::sleep(pause).await;
        }
        (response, outcomes.rooms)
    }

    pub(super) async fn share_acknowledge(
        &self,
        header: &Header,
        request: ShareAcknowledgeRequest,
    ) -> ShareAcknowledgeResponse {
        let ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics } = request;
        let request =
            ShareFetchRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics, ..Default::default() };
        self.share_fetch(header, request).await.0.into()
    }

    async fn share(
        &self,
        header: &Header,
        mut request: ShareFetchRequest,
        outcomes: &mut Outcomes,
    ) -> Result<ShareFetchResponse, Refusal> {
        let mut named = Named::new();
        for ShareTopic { topic_id, partitions } in std::mem::take(&mut request.topics) {
            for SharePartition { partition_index, acknowledgement_batches } in partitions {
                named.entry((topic_id, partition_index)).or_default().extend(acknowledgement_batches);
                outcomes.of((topic_id, partition_index));
            }
        }
        let update = self.session_update(header, &mut request, &named)?;
        let (session, keys) = self.sessions.update(&self.service, update)?;
        session.opened().await;
        let only_accepts =
            named.values().flatten().flat_map(|it| &it.acknowledge_types).all(|kind| matches!(*kind, GAP | ACCEPT));
        let mut pending = self.submit_acks(&session, named, request.is_renew_ack).await;
        // Accepts can share a commit with the acquisition. After any other type, the fetch must see its effect.
        if !only_accepts {
            confirm(std::mem::take(&mut pending), outcomes).await;
        }
        if request.max_records > 0 && !request.is_renew_ack {
            // The response has no throttle time, because clients would also delay their acknowledgements.
            if let Some(max_bytes) = header.allowed_bytes(request.max_bytes).await {
                request.max_bytes = max_bytes;
                let fetch =
                    Fetch { handlers: self, header, request: &request, session: &session, outcomes: &mut *outcomes };
                header.caller.unless_gone(Box::pin(fetch.run(keys))).await;
            }
            if let Some(service) = header.metered() {
                service
                    .quotas()
                    .charge_consumed(outcomes.partitions.values().flat_map(|it| &it.records.0).map(|it| it.len()));
            }
        }
        confirm(pending, outcomes).await;
        if request.share_session_epoch == CLOSE {
            session.close().await;
        }
        let node_endpoints = if self.options.one_address { Vec::new() } else { self.add_leader_hints(outcomes).await };
        let lock_ms = outcomes.lock_ms.unwrap_or_else(|| self.service.queues().queue_settings(&session.group).lock_ms);
        Ok(ShareFetchResponse {
            acquisition_lock_timeout_ms: lock_ms as i32,
            responses: outcomes.take_topics(),
            node_endpoints,
            ..Default::default()
        })
    }

    /// Validates and authorizes a request, and takes out its forgotten partitions.
    fn session_update(
        &self,
        header: &Header,
        request: &mut ShareFetchRequest,
        named: &Named,
    ) -> Result<SessionUpdate, Refusal> {
        let member =
            (valid_id("group", request.group_id.as_deref())?, valid_id("member", request.member_id.as_deref())?);
        self.service.access().permit(Operation::Read, Kind::Group, &member.0).map_err(to_refusal)?;
        let (epoch, is_fetch) = (request.share_session_epoch, header.api.key == super::apis::SHARE_FETCH);
        if epoch == OPEN && !is_fetch {
            return Err((INVALID_SHARE_SESSION_EPOCH, "only ShareFetch can open a share session".into()));
        }
        if epoch == OPEN && named.values().any(|batches| !batches.is_empty()) {
            return Err((INVALID_REQUEST, "the first request of a share session cannot acknowledge records".into()));
        }
        let mut forgotten = Vec::new();
        for AssignedTopic { topic_id, partitions } in std::mem::take(&mut request.forgotten_topics_data) {
            forgotten.extend(partitions.into_iter().map(|index| (topic_id, index)));
        }
        let added = if is_fetch { named.keys().copied().collect() } else { Vec::new() };
        Ok(SessionUpdate { member, epoch: (!header.caller.others.is_forwarded()).then_some(epoch), added, forgotten })
    }

    async fn share_target(&self, (topic, partition): PartitionKey) -> Result<Target, ServiceError> {
        self.target_of(&CatalogRead::default(), Operation::Read, &TopicRef::Id(topic), partition).await
    }

    /// Partitions proceed concurrently, because one that another node leads waits for its commit here.
    async fn submit_acks(&self, session: &Session, named: Named, may_renew: bool) -> PendingAcks {
        let (mut submitting, mut pending) = (Vec::new(), PendingAcks::new());
        for (key, batches) in named {
            if !batches.is_empty() {
                submitting.push(async move { (key, self.submit_to(session, key, &batches, may_renew).await) });
            }
            if submitting.len() == CONFIRMATIONS_AT_ONCE {
                pending.extend(join_all(std::mem::take(&mut submitting)).await);
            }
        }
        pending.extend(join_all(submitting).await);
        pending
    }

    async fn submit_to(
        &self,
        session: &Session,
        key: PartitionKey,
        batches: &[AcknowledgementBatch],
        may_renew: bool,
    ) -> Result<Submitted<AckOutcome>, ServiceError> {
        let target = self.share_target(key).await?;
        let acks = to_acks(batches, may_renew)?;
        self.service.queues().acknowledge(&session.group, session.holder, &target, acks).await
    }

    /// Names the leader of each partition that has moved away, and returns the addresses of those leaders.
    async fn add_leader_hints(&self, outcomes: &mut Outcomes) -> Vec<Broker> {
        let mut endpoints = BTreeMap::new();
        for (key, partition) in &mut outcomes.partitions {
            if ![partition.error_code, partition.acknowledge_error_code].contains(&NOT_LEADER_OR_FOLLOWER) {
                continue;
            }
            let topic = self.service.topics().topic_with_id_known(key.0).unwrap_or_default();
            if self.service.leads_elsewhere(&topic, key.1 as u32).is_none() {
                continue;
            }
            let leader = self.share_target(*key).await.ok().and_then(|target| self.service.leader(&target));
            if let Some(leader) = leader.filter(|leader| !leader.address.is_empty()) {
                let (node_id, (host, port)) = (number(leader.node), dialled(&leader.address));
                let leader_epoch = to_epoch(leader.term);
                partition.current_leader = LeaderIdAndEpoch { leader_id: node_id, leader_epoch };
                let rack = self.service.nodes().rack_of(leader.node).as_deref().map(Into::into);
                endpoints.insert(node_id, Broker { node_id, host, port, rack });
            }
        }
        endpoints.into_values().collect()
    }
}

async fn confirm(pending: PendingAcks, outcomes: &mut Outcomes) {
    for (key, submitted) in pending {
        let outcome = match submitted {
            Ok(outcome) => outcome.await,
            Err(error) => Err(error),
        };
        outcomes.acknowledged(key, outcome);
    }
}

/// Whether a response has errors, and neither records nor a way for the client to do better.
fn is_futile(response: &ShareFetchResponse) -> bool {
    let partitions = || response.responses.iter().flat_map(|topic| &topic.partitions);
    !matches!(response.error_code, NONE | SHARE_SESSION_NOT_FOUND | INVALID_SHARE_SESSION_EPOCH)
        || (response.node_endpoints.is_empty()
            && partitions().any(|it| it.error_code != NONE)
            && partitions().all(|it| it.acquired_records.is_empty()))
}

fn wait_of(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(request.max_wait_ms.max(0) as u64).min(super::consume::WAIT_MAX)
}

fn valid_id(of: &str, id: Option<&str>) -> Result<Arc<str>, Refusal> {
    let id = id.filter(|id| (1..=CONSUMER_NAME_BYTES_MAX).contains(&id.len())).map(Arc::from);
    id.ok_or_else(|| (INVALID_REQUEST, format!("the {of} id must have 1 to {CONSUMER_NAME_BYTES_MAX} bytes")))
}

fn by_topic<T>(partitions: impl IntoIterator<Item = (PartitionKey, T)>) -> BTreeMap<[u8; 16], Vec<T>> {
    let mut topics = BTreeMap::<_, Vec<T>>::new();
    partitions.into_iter().for_each(|((topic, _), partition)| topics.entry(topic).or_default().push(partition));
    topics
}

/// Merges neighbours of the same type. The service checks their order.
fn to_acks(batches: &[AcknowledgementBatch], may_renew: bool) -> Result<Vec<Ack>, Cause> {
    let mut acks: Vec<Ack> = Vec::new();
    for &AcknowledgementBatch { first_offset: first, last_offset: last, ref acknowledge_types } in batches {
        let invalid = |what| Cause::Invalid(format!("the acknowledgement of offsets {first} to {last} {what}"));
        let count = (0..=last).contains(&first).then(|| last.abs_diff(first) + 1);
        let offsets_per_type = match (count, acknowledge_types.len() as u64) {
            (None, _) => return Err(invalid("has an invalid range")),
            (Some(count), 1) => count,
            (Some(count), types) if count == types => 1,
            _ => return Err(invalid("needs one type, or one for each offset")),
        };
        for (index, code) in acknowledge_types.iter().enumerate() {
            let kind = match *code {
                GAP | ACCEPT => AckType::Accept,
                RELEASE => AckType::Release,
                REJECT => AckType::Reject,
                RENEW if may_renew => AckType::Renew,
                _ => return Err(invalid("has an unknown type, or renews without IsRenewAck")),
            };
            let start = offset(first + index as i64);
            let offsets = start..start.plus(offsets_per_type);
            match acks.last_mut() {
                Some(before) if (before.offsets.end, before.kind) == (start, kind) => before.offsets.end = offsets.end,
                _ => acks.push(Ack { offsets, kind }),
            }
        }
    }
    Ok(acks)
}
