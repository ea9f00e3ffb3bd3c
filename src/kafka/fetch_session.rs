//! Fetch sessions (KIP-227). After a full Fetch, requests and responses name only the partitions that have changed.
//!
//! A session only abbreviates. Each request is expanded to a full one, which is authorized and served like any other.
//! A connection has at most one session, which ends with it; clients then start again with a full Fetch.

use super::connection::Header;
use super::errors::{FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, NONE};
use super::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, RecordsTopic};
use super::topic_ref::RECORDS_BY_ID;
use super::Handlers;
use balsa_budget::Reservation;
use balsa_common::limits::PARTITIONS_MAX;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

const NO_SESSION: i32 = 0;
/// The epochs of full requests, which open a session or use none.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// Estimates of memory, including the unused parts of the maps.
const TOPIC_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 160;

#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    /// That of the last request.
    epoch: i32,
    has_topic_ids: bool,
    topics: BTreeMap<RecordsTopic, BTreeMap<i32, CachedPartition>>,
    last_rank: u64,
    memory: Option<Reservation>,
}

struct CachedPartition {
    request: FetchPartition,
    /// The start, last stable and end offsets that the client knows.
    reported: Option<[i64; 3]>,
    /// Partitions are read in this order. One that returns records moves to the end, so that none starves.
    rank: u64,
}

impl FetchSession {
    fn in_order(&self) -> Vec<FetchTopic> {
        let all = self.topics.iter().flat_map(|(topic, partitions)| partitions.values().map(move |it| (topic, it)));
        let mut all = Vec::from_iter(all);
        all.sort_unstable_by_key(|(_, cached)| cached.rank);
        let runs = all.chunk_by(|(one, _), (next, _)| one == next);
        runs.map(|run| FetchTopic {
            topic: run[0].0.clone(),
            partitions: run.iter().map(|(_, cached)| cached.request.clone()).collect(),
        })
        .collect()
    }

    /// Records what a response reports, and removes from an incremental one what the client already knows.
    fn abbreviate(&mut self, response: &mut FetchResponse) {
        let is_full = self.epoch == INITIAL_EPOCH;
        response.responses.retain_mut(|topic| {
            let Some(cached) = self.topics.get_mut(&topic.topic) else { return true };
            topic.partitions.retain(|found| {
                let Some(cached) = cached.get_mut(&found.partition_index) else { return true };
                let has_records = found.records.0.iter().any(|batch| !batch.is_empty());
                if has_records {
                    self.last_rank += 1;
                    cached.rank = self.last_rank;
                }
                let is_served = found.error_code == NONE && found.preferred_read_replica < 0;
                let offsets =
                    is_served.then_some([found.log_start_offset, found.last_stable_offset, found.high_watermark]);
                let has_changed = std::mem::replace(&mut cached.reported, offsets) != offsets;
                is_full || has_records || has_changed || !is_served
            });
            is_full || !topic.partitions.is_empty()
        });
    }
}

impl Handlers {
    /// A connection's fetches run one after another, so each can take the session out while it runs.
    pub(super) async fn fetch_in_session(
        &self,
        header: &Header,
        mut request: FetchRequest,
    ) -> (FetchResponse, Vec<Reservation>) {
        let slot = || header.caller.fetch_session.lock();
        let (id, has_topic_ids) = (request.session_id, header.version >= RECORDS_BY_ID);
        let named = slot().take_if(|session| session.id == id).filter(|session| session.has_topic_ids == has_topic_ids);
        let session = match (id, request.session_epoch) {
            // The node that forwards a request has expanded it.
            _ if header.caller.others.is_forwarded() => None,
            (_, INITIAL_EPOCH) => self.open_fetch_session(has_topic_ids, &request.topics),
            (_, FINAL_EPOCH) | (NO_SESSION, _) => None,
            _ => {
                let named = named.ok_or(FETCH_SESSION_ID_NOT_FOUND);
                match named.and_then(|session| self.resume_fetch_session(session, &mut request)) {
                    Ok(session) => Some(session),
                    Err(error_code) => return (FetchResponse { error_code, ..FetchResponse::default() }, Vec::new()),
                }
            }
        };
        let (mut response, rooms) = self.fetch_within_quota(header, request).await;
        // As in Kafka, a session ends without partitions, and does not begin with the empty response to a throttled client.
        let has_begun = |session: &FetchSession| session.epoch != INITIAL_EPOCH || !response.responses.is_empty();
        if let Some(mut session) = session.filter(|session| !session.topics.is_empty() && has_begun(session)) {
            session.abbreviate(&mut response);
            response.session_id = session.id;
            *slot() = Some(session);
        }
        (response, rooms)
    }

    /// `None` if there is no memory for it.
    fn open_fetch_session(&self, has_topic_ids: bool, topics: &[FetchTopic]) -> Option<FetchSession> {
        let id = (self.fetch_sessions_opened.fetch_add(1, Ordering::Relaxed) % i32::MAX as u32) as i32 + 1;
        self.update_fetch_session(FetchSession { id, has_topic_ids, ..FetchSession::default() }, topics, &[])
    }

    /// Expands an incremental request to a full one. An error ends the session.
    fn resume_fetch_session(&self, mut session: FetchSession, request: &mut FetchRequest) -> Result<FetchSession, i16> {
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        if request.session_epoch != session.epoch {
            return Err(INVALID_FETCH_SESSION_EPOCH);
        }
        let session = self.update_fetch_session(session, &request.topics, &request.forgotten_topics);
        session.inspect(|session| request.topics = session.in_order()).ok_or(FETCH_SESSION_ID_NOT_FOUND)
    }

    /// `None` if the session becomes too large.
    fn update_fetch_session(
        &self,
        mut session: FetchSession,
        changed: &[FetchTopic],
        forgotten: &[ForgottenTopic],
    ) -> Option<FetchSession> {
        if changed.iter().map(|topic| topic.partitions.len().max(1)).sum::<usize>() > PARTITIONS_MAX {
            return None;
        }
        for FetchTopic { topic, partitions } in changed {
            let cached = session.topics.entry(topic.clone()).or_default();
            for request in partitions {
                session.last_rank += 1;
                let new = CachedPartition { request: request.clone(), reported: None, rank: session.last_rank };
                cached.entry(request.partition).and_modify(|known| known.request = request.clone()).or_insert(new);
            }
        }
        for ForgottenTopic { topic, partitions } in forgotten {
            let Some(cached) = session.topics.get_mut(topic) else { continue };
            partitions.iter().for_each(|partition| _ = cached.remove(partition));
        }
        session.topics.retain(|_, partitions| !partitions.is_empty());

        // Names count for each partition, because a full request may repeat them that often.
        let sizes =
            session.topics.iter().map(|(topic, it)| TOPIC_BYTES + it.len() * (PARTITION_BYTES + topic.name().len()));
        drop(session.memory.take());
        session.memory = Some(self.service.memory().room_for_fetch_session(sizes.sum())?);
        Some(session)
    }
}
