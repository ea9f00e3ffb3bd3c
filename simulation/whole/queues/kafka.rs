//! A share consumer of Kafka's protocol. It keeps its member id, and opens a new share session after any error.

use super::super::clients::kafka::connection::Connection;
use super::super::clients::kafka::{done, to_coordinator, to_leader};
use super::super::clients::{Client, Log};
use super::super::compacted::batches::{self, Content};
use super::model::Event;
use super::{any_ack, any_source, confirm, receive, work, GROUP};
use balsa::batch;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use balsa::state::partition::{AckType, Holder};
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The epoch that leaves a group, or closes a session.
const FINAL_EPOCH: i32 = -1;
const RENEW_VERSION_MIN: i16 = 2;

struct Session {
    at: Connection,
    member: String,
    log: Log,
    epoch: i32,
    held: BTreeSet<u64>,
}

pub async fn run(mut client: Client) {
    let (member, mut epoch) = (format!("w{}", client.id), 0);
    client.shared.stage.lock().queues.members.insert(Holder::of_member(&member).0);
    while !client.stopped() {
        client.pause().await;
        let log = any_source(&mut client);
        epoch = heartbeat(&mut client, &member, &log, epoch).await.unwrap_or(0);
        if let Some(at) = to_leader(&mut client, &log.topic, log.partition).await {
            Session { at, member: member.clone(), log, epoch: 0, held: BTreeSet::new() }.run(&mut client).await;
        }
    }
}

async fn heartbeat(client: &mut Client, member: &str, log: &Log, epoch: i32) -> Option<i32> {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: if client.rng.gen_bool(0.2) { FINAL_EPOCH } else { epoch },
        rack_id: Some("r".into()),
        subscribed_topic_names: Some(vec![log.topic.clone()]),
    };
    let response = to_coordinator(client, GROUP).await?.ask(&request).await?;
    done(response.error_code).map(|()| response.member_epoch.max(0))
}

fn renews(acks: &[(u64, AckType)]) -> bool {
    acks.iter().any(|ack| ack.1 == AckType::Renew)
}

impl Session {
    /// Runs until it closes the session, or vanishes.
    async fn run(mut self, client: &mut Client) -> Option<()> {
        let holder = Holder::of_member(&self.member);
        while !client.stopped() && self.epoch != FINAL_EPOCH && client.rng.gen_bool(0.95) {
            let (mut acks, mut kind) = (Vec::new(), any_ack(client));
            for offset in &self.held {
                match client.rng.gen_range(0..10) {
                    0 => continue,
                    1 => kind = any_ack(client),
                    _ => {}
                }
                acks.push((*offset, kind));
            }
            match acks.first().copied() {
                Some((offset, _)) => work(client, &self.log, offset, holder).await,
                None => client.pause().await,
            }
            self.held.retain(|offset| !acks.iter().any(|ack| ack.0 == *offset && ack.1 != AckType::Renew));
            let code = match acks.is_empty() || client.rng.gen_bool(0.5) {
                true => self.fetch(client, &acks).await?,
                false => self.acknowledge(client, &acks).await?,
            };
            if code == errors::NONE {
                acks.iter().for_each(|ack| confirm(client, &self.log, ack.0, holder, Event::Ack(ack.1)));
            }
            self.epoch += i32::from(self.epoch != FINAL_EPOCH);
        }
        Some(())
    }

    fn topics(&self, acks: &[(u64, AckType)]) -> Vec<ShareTopic> {
        let batches = acks.chunk_by(|one, next| one.0 + 1 == next.0).map(|run| {
            let types = if run.iter().all(|ack| ack.1 == run[0].1) { &run[..1] } else { run };
            AcknowledgementBatch {
                first_offset: run[0].0 as i64,
                last_offset: run[run.len() - 1].0 as i64,
                acknowledge_types: types.iter().map(|ack| ack.1 as i8).collect(),
            }
        });
        let partition =
            SharePartition { partition_index: self.log.partition as i32, acknowledgement_batches: batches.collect() };
        vec![ShareTopic { topic_id: self.log.key.topic.to_be_bytes(), partitions: vec![partition] }]
    }

    /// Returns the error code of the acknowledgements.
    async fn acknowledge(&mut self, client: &mut Client, acks: &[(u64, AckType)]) -> Option<i16> {
        client.began("operation.share-acknowledge", &[self.log.group]);
        if !renews(acks) && client.rng.gen_bool(0.25) {
            self.epoch = FINAL_EPOCH;
        }
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: renews(acks),
            topics: self.topics(acks),
        };
        let mut response = self.at.ask_from(if renews(acks) { RENEW_VERSION_MIN } else { 0 }, &request).await?;
        done(response.error_code)?;
        Some(response.responses.pop()?.partitions.pop()?.error_code)
    }

    /// Returns the error code of the acknowledgements.
    async fn fetch(&mut self, client: &mut Client, acks: &[(u64, AckType)]) -> Option<i16> {
        client.began("operation.share-fetch", &[self.log.group]);
        let mut request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            max_bytes: 0,
            is_renew_ack: renews(acks),
            topics: self.topics(acks),
            ..Default::default()
        };
        // A renewal fetches nothing (KIP-1222).
        if !request.is_renew_ack {
            (request.min_bytes, request.batch_size) = (1, 4);
            request.max_wait_ms = client.rng.gen_range(0..500);
            request.max_bytes = client.rng.gen_range(1..8_000);
            request.max_records = client.rng.gen_range(1..12);
            request.share_acquire_mode = client.rng.gen_range(0..2);
            if self.epoch > 0 && client.rng.gen_bool(0.1) {
                let (topic_id, partitions) = (self.log.key.topic.to_be_bytes(), vec![self.log.partition as i32]);
                request.forgotten_topics_data = vec![AssignedTopic { topic_id, partitions }];
            }
        }
        let mut response = self.at.ask_from(if renews(acks) { RENEW_VERSION_MIN } else { 0 }, &request).await?;
        done(response.error_code)?;
        let Some(fetched) = response.responses.pop().and_then(|mut topic| topic.partitions.pop()) else {
            return acks.is_empty().then_some(errors::NONE);
        };
        done(fetched.error_code)?;
        let mut contents = BTreeMap::new();
        for batch in fetched.records.0.iter().filter(|bytes| !bytes.is_empty()).flat_map(batch::split) {
            contents.extend(batches::records(&batch).map(|record| (record.offset.0, Content::from(record))));
        }
        for acquired in &fetched.acquired_records {
            for offset in acquired.first_offset as u64..=acquired.last_offset as u64 {
                let (holder, count) = (Holder::of_member(&self.member), acquired.delivery_count as u8);
                receive(client, &self.log, offset, holder, count, contents.remove(&offset));
                self.held.insert(offset);
            }
        }
        Some(fetched.acknowledge_error_code)
    }
}
