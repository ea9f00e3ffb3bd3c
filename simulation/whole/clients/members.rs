//! Consumers that share partitions, through Kafka's protocol: each joins, reads what it is given, commits how far it
//! has come, and leaves, vanishes, or falls silent and goes on as if nothing had been.

use super::super::machine::client_address;
use super::super::stage::now_us;
use super::{Client, Log};
use crate::history::{Outcome, SharedPosition};
use balsa::server::kafka::apis::{self, Api};
use balsa::server::kafka::asking::{exchange, Asked};
use balsa::server::kafka::codec::Field;
use balsa::server::kafka::errors;
use balsa::server::kafka::messages::*;
use bytes::Bytes;
use madsim::net::TcpStream;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

const GROUP: &str = "team";
/// After so long a silence a member is given up: the shortest time that is taken.
const SESSION_MS: i32 = 6_000;
/// So long the others wait for a member to join again.
const REBALANCE_MS: i32 = 2_000;
const JOIN_WAIT: Duration = Duration::from_secs(10);

/// A connection to a node.
pub struct Connection {
    stream: TcpStream,
    wait_max: Duration,
}

impl Connection {
    pub async fn to(address: SocketAddr, wait_max: Duration) -> Option<Connection> {
        let stream = timeout(wait_max, TcpStream::connect(address)).await.ok()?.ok()?;
        Some(Connection { stream, wait_max })
    }

    /// The answer, if one comes in time.
    pub async fn ask<T: Field>(&mut self, key: i16, request: &impl Field) -> Option<T> {
        let api = Api::of(key).expect("it is served");
        let asked = Asked { api, version: *api.versions.end(), correlation: 1, client: "simulated" };
        let answer = exchange(&mut self.stream, asked.request(request));
        let answer = timeout(self.wait_max, answer).await.ok()?.ok()?;
        Some(asked.answer(answer).expect("a node's answers make sense"))
    }
}

/// A place in the group.
struct Member {
    id: String,
    generation: i32,
    /// What it is given to read, and how far it has come.
    places: Vec<(Log, u64)>,
}

pub async fn run(mut client: Client) {
    let mut id = String::new();
    while !client.stopped() {
        client.think().await;
        let Some(mut coordinator) = find_coordinator(&mut client).await else { continue };
        let Some(mut member) = join(&mut client, &mut coordinator, &mut id).await else { continue };
        if begin(&mut client, &mut coordinator, &mut member).await.is_some() {
            take_part(&mut client, &mut coordinator, &mut member).await;
        }
        if client.rng.gen_bool(0.5) {
            id.clear();
        }
    }
}

async fn find_coordinator(client: &mut Client) -> Option<Connection> {
    let (node, wait_max) = (client.node(), client.wait_max());
    client.began("operation.find-coordinator", &[]);
    let mut any = Connection::to(client_address(node), wait_max).await?;
    let wanted = FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..FindCoordinatorRequest::default() };
    let found: FindCoordinatorResponse = any.ask(apis::FIND_COORDINATOR, &wanted).await?;
    let found = found.coordinators.into_iter().find(|one| one.error_code == errors::NONE)?;
    let address = format!("{}:{}", found.host, found.port).parse().expect("an address");
    Connection::to(address, wait_max).await
}

/// Joins the group, and gets its share once the leader has divided all.
async fn join(client: &mut Client, coordinator: &mut Connection, id: &mut String) -> Option<Member> {
    let usual = std::mem::replace(&mut coordinator.wait_max, JOIN_WAIT);
    client.began("operation.join-group", &[]);
    let mut joined: JoinGroupResponse;
    loop {
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinProtocol { name: "in turns".into(), metadata: Bytes::new() }],
            ..JoinGroupRequest::default()
        };
        joined = coordinator.ask(apis::JOIN_GROUP, &request).await?;
        *id = joined.member_id.clone();
        match joined.error_code {
            errors::NONE => break,
            errors::MEMBER_ID_REQUIRED => {}
            errors::UNKNOWN_MEMBER_ID => id.clear(),
            _ => return None,
        }
    }
    let logs = client.shared.logs.clone();
    let members = if joined.leader == *id { joined.members } else { Vec::new() };
    let share = |at: usize| (at..logs.len()).step_by(members.len()).map(|log| log as u8).collect();
    let assignments = members.iter().enumerate();
    let assignments =
        assignments.map(|(at, one)| SyncAssignment { member_id: one.member_id.clone(), assignment: share(at) });
    let request = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: id.clone(),
        assignments: assignments.collect(),
        ..SyncGroupRequest::default()
    };
    let synced: SyncGroupResponse = coordinator.ask(apis::SYNC_GROUP, &request).await?;
    coordinator.wait_max = usual;
    let places = synced.assignment.iter().map(|at| (logs[usize::from(*at)].clone(), 0)).collect();
    let member = Member { id: id.clone(), generation: joined.generation_id, places };
    (synced.error_code == errors::NONE).then_some(member)
}

/// Looks up where those before it have come to.
async fn begin(client: &mut Client, coordinator: &mut Connection, member: &mut Member) -> Option<()> {
    for (log, offset) in &mut member.places {
        let invoked_us = client.began("operation.look-up-shared-position", &[]);
        let partition_indexes = vec![log.partition as i32];
        let topics = Some(vec![OffsetFetchTopic { name: log.topic.clone(), partition_indexes }]);
        let groups = vec![OffsetFetchGroup { group_id: GROUP.into(), topics }];
        let request = OffsetFetchRequest { groups, ..OffsetFetchRequest::default() };
        let found: OffsetFetchResponse = coordinator.ask(apis::OFFSET_FETCH, &request).await?;
        let found = found.groups.into_iter().next().filter(|group| group.error_code == errors::NONE)?;
        let position = found.topics[0].partitions[0].committed_offset;
        let position = u64::try_from(position).ok();
        note(client, log, member.generation, invoked_us, position, None);
        *offset = position.unwrap_or_default();
    }
    Some(())
}

async fn take_part(client: &mut Client, coordinator: &mut Connection, member: &mut Member) {
    while !client.stopped() {
        client.think().await;
        match client.rng.gen_range(0..20) {
            0 => return,
            1 => {
                client.began("operation.leave-group", &[]);
                let members = vec![LeavingMember { member_id: member.id.clone(), ..LeavingMember::default() }];
                let request = LeaveGroupRequest { group_id: GROUP.into(), members, ..LeaveGroupRequest::default() };
                let _: Option<LeaveGroupResponse> = coordinator.ask(apis::LEAVE_GROUP, &request).await;
                return;
            }
            // Others are given its partitions, and it commits as if nothing had been.
            2 => sleep(Duration::from_millis(client.rng.gen_range(1_000..2 * SESSION_MS as u64))).await,
            3..6 => {
                if begin(client, coordinator, member).await.is_none() {
                    return;
                }
            }
            6..10 => {
                let request = HeartbeatRequest {
                    group_id: GROUP.into(),
                    generation_id: member.generation,
                    member_id: member.id.clone(),
                    group_instance_id: None,
                };
                let lives: Option<HeartbeatResponse> = coordinator.ask(apis::HEARTBEAT, &request).await;
                if lives.is_none_or(|lives| lives.error_code != errors::NONE) {
                    return;
                }
            }
            _ if member.places.is_empty() => {}
            _ => {
                if !commit(client, coordinator, member).await {
                    return;
                }
            }
        }
    }
}

/// Whether it was taken.
async fn commit(client: &mut Client, coordinator: &mut Connection, member: &mut Member) -> bool {
    let at = client.rng.gen_range(0..member.places.len());
    let (log, offset) = &mut member.places[at];
    *offset += client.rng.gen_range(1..100);
    let invoked_us = client.began("operation.commit-shared-position", &[*offset]);
    let partition = OffsetCommitPartition {
        partition_index: log.partition as i32,
        committed_offset: *offset as i64,
        ..OffsetCommitPartition::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id: member.generation,
        member_id: member.id.clone(),
        topics: vec![OffsetCommitTopic { name: log.topic.clone(), partitions: vec![partition] }],
        ..OffsetCommitRequest::default()
    };
    let committed: Option<OffsetCommitResponse> = coordinator.ask(apis::OFFSET_COMMIT, &request).await;
    let is_taken = committed.is_some_and(|told| told.topics[0].partitions[0].error_code == errors::NONE);
    let outcome = if is_taken { Outcome::Ok(()) } else { Outcome::Unknown };
    note(client, log, member.generation, invoked_us, Some(*offset), Some(outcome));
    is_taken
}

fn note(
    client: &Client,
    log: &Log,
    generation: i32,
    invoked_us: u64,
    offset: Option<u64>,
    change: Option<Outcome<()>>,
) {
    let (partition, generation, returned_us) = (log.key, generation as u32, now_us());
    let seen = SharedPosition { partition, generation, invoked_us, returned_us, offset, change };
    client.told(&[offset.unwrap_or_default()], || format!("{seen:?}"));
    client.shared.stage.lock().history.shared.push(seen);
}
