//! Acquires records for a ShareFetch: on this node, and with `one_address` on other leaders.
//!
//! Leaders are asked in turn until one has records. Asking all at once could lock more than the member has asked for.

use super::response::{code_of_share_fetch, reason, Outcomes};
use super::sessions::Session;
use super::{by_topic, wait_of, PartitionKey, SHORT_WAIT};
use crate::connection::Header;
use crate::errors::{Refusal, NONE, NOT_LEADER_OR_FOLLOWER};
use crate::messages::*;
use crate::Handlers;
use balsa_common::ids::NodeId;
use balsa_common::limits::QUEUE_RECORDS_MAX;
use balsa_server::service::queues::AcquireRequest;
use balsa_server::service::{ServiceError, Target};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::Duration;

type Partitions = BTreeMap<PartitionKey, Target>;

pub(super) struct Fetch<'a> {
    pub handlers: &'a Handlers,
    pub header: &'a Header,
    pub request: &'a ShareFetchRequest,
    pub session: &'a Arc<Session>,
    pub outcomes: &'a mut Outcomes,
}

impl Fetch<'_> {
    pub async fn run(mut self, keys: Vec<PartitionKey>) {
        let mut leaders = Vec::from_iter(self.by_leader(keys).await);
        let (count, wait) = (leaders.len(), wait_of(self.request));
        let rounds = match count {
            0 => return,
            _ if self.outcomes.has_fetch_errors() => vec![Duration::ZERO],
            1 => vec![wait],
            _ => vec![Duration::ZERO, wait.min(SHORT_WAIT) / count as u32],
        };
        leaders.rotate_left(self.session.fetches.fetch_add(1, Relaxed) % count);
        for wait in rounds {
            for (node, partitions) in &leaders {
                if *node == self.handlers.service.node() {
                    self.acquire_here(partitions, wait).await;
                } else if self.acquire_at(*node, partitions, wait).await.is_none() {
                    for key in partitions.keys() {
                        self.outcomes.fetch_failed(*key, (NOT_LEADER_OR_FOLLOWER, "the leader is unavailable".into()));
                    }
                }
                if self.outcomes.has_records() {
                    return;
                }
            }
            if self.outcomes.has_fetch_errors() {
                return;
            }
        }
    }

    /// Resolves and authorizes partitions, given in ascending order, and groups them by the node to ask.
    async fn by_leader(&mut self, keys: Vec<PartitionKey>) -> BTreeMap<NodeId, Partitions> {
        let (handlers, mut leaders) = (self.handlers, BTreeMap::<NodeId, Partitions>::new());
        // Each failed lookup asks a majority, so its error also stands for the topic's later partitions.
        let mut failed = BTreeMap::<[u8; 16], Refusal>::new();
        for key in keys {
            if let Some(refusal) = failed.get(&key.0) {
                self.outcomes.fetch_failed(key, refusal.clone());
                continue;
            }
            match handlers.share_target(key).await {
                Ok(target) => {
                    let leader = handlers.forwards_requests(self.header).then(|| handlers.service.leader(&target));
                    let node = leader.flatten().map_or(handlers.service.node(), |leader| leader.node);
                    leaders.entry(node).or_default().insert(key, target);
                }
                Err(error) => {
                    let refusal = self.refusal(&error);
                    failed.extend((key.1 >= 0).then(|| (key.0, refusal.clone())));
                    self.outcomes.fetch_failed(key, refusal);
                }
            }
        }
        leaders
    }

    fn refusal(&self, error: &ServiceError) -> Refusal {
        (self.handlers.refuse(self.header, code_of_share_fetch(error), error), reason(error))
    }

    async fn acquire_here(&mut self, partitions: &Partitions, wait: Duration) {
        let request = AcquireRequest {
            group: self.session.group.clone(),
            holder: self.session.holder,
            targets: partitions.values().cloned().collect(),
            records_max: (self.request.max_records as usize).min(QUEUE_RECORDS_MAX),
            bytes_max: self.request.max_bytes.max(0) as usize,
            wait,
            is_native: false,
        };
        let results = self.session.clone().acquire(self.handlers.service.clone(), request).await;
        for (key, result) in partitions.keys().zip(results) {
            match result.map_err(|error| self.refusal(&error)) {
                // The session's end releases these records.
                Ok(_) if self.session.is_closed() => {}
                Ok(acquired) => self.outcomes.acquired(*key, acquired, self.request.batch_size),
                Err(refusal) => self.outcomes.fetch_failed(*key, refusal),
            }
        }
    }

    async fn acquire_at(&mut self, node: NodeId, partitions: &Partitions, wait: Duration) -> Option<()> {
        let (service, asked) = (&self.handlers.service, self.header.asked());
        let topics = by_topic(
            partitions.keys().map(|key| (*key, SharePartition { partition_index: key.1, ..Default::default() })),
        );
        let topics = topics.into_iter().map(|(topic_id, partitions)| ShareTopic { topic_id, partitions }).collect();
        let request = ShareFetchRequest { topics, max_wait_ms: wait.as_millis() as i32, ..self.request.clone() };
        service.memory().await_room_to_forward().await.ok()?;
        let hop = service.hop(node);
        let answer = tokio::select! {
            biased;
            () = self.session.closed() => return None,
            answer = hop.while_reached(self.session.leaders.ask(&hop, asked.request(&request))) => answer.ok()?.ok()?,
        };
        let room = service.memory().charge_records(answer.len());
        let response = asked.answer::<ShareFetchResponse>(answer).ok().filter(|it| it.error_code == NONE)?;
        self.outcomes.rooms.push(room);
        self.outcomes.locked_for(response.acquisition_lock_timeout_ms as u32);
        for ShareFetchedTopic { topic_id, partitions } in response.responses {
            for theirs in partitions.into_iter().filter(|it| it.error_code != NONE || !it.acquired_records.is_empty()) {
                let ours = self.outcomes.of((topic_id, theirs.partition_index));
                (ours.error_code, ours.error_message) = (theirs.error_code, theirs.error_message);
                (ours.records, ours.acquired_records) = (theirs.records, theirs.acquired_records);
            }
        }
        Some(())
    }
}
