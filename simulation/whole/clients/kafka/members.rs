//! Consumers that share partitions. Each joins, reads its assignment and commits offsets. It then leaves, disappears,
//! or pauses and resumes as if nothing had happened. They support different assignment strategies. Some are static, and
//! rejoin under the same name.

use super::super::super::stage::now_us;
use super::super::{Client, Log};
use super::connection::Connection;
use super::{done, to_coordinator};
use crate::history::{Outcome, SharedPosition};
use crate::rule;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use balsa::server::service::consumers::assigned;
use bytes::{Buf, BufMut, Bytes};
use madsim::time::sleep;
use rand::seq::SliceRandom;
use rand::Rng;
use std::time::Duration;

pub(super) const GROUP: &str = "team";
/// After so long a silence a member is given up: the shortest time that is taken.
pub(super) const SESSION_MS: i32 = 6_000;
/// So long the others wait for a member to join again.
const REBALANCE_MS: i32 = 2_000;
const JOIN_WAIT: Duration = Duration::from_secs(10);
/// All members know the first.
const STRATEGIES: [&str; 3] = ["roundrobin", "range", "sticky"];

/// A consumer, and its place in a group once it has one.
#[derive(Clone, Default)]
pub(super) struct Member {
    pub group: String,
    pub session_ms: i32,
    pub instance: Option<String>,
    pub id: String,
    pub generation: i32,
}

/// What a member is given.
pub(super) struct Share {
    pub partitions: Vec<(String, u32)>,
    /// Names the leader's division that it is a part of.
    division: Option<u64>,
}

impl Member {
    pub fn new(group: &str, session_ms: i32) -> Member {
        Member { group: group.into(), session_ms, ..Member::default() }
    }

    /// The oldest version of a request that will do, if this is the first with a static member's name.
    fn version_min(&self, named_from: i16) -> i16 {
        self.instance.as_ref().map_or(1, |_| named_from)
    }

    /// Joins the group, and gets its share of these partitions once the leader has divided them.
    pub async fn join(&mut self, client: &mut Client, at: &mut Connection, all: &[(String, u32)]) -> Option<Share> {
        let usual = std::mem::replace(&mut at.wait_max, JOIN_WAIT);
        client.began("operation.join-group", &[]);
        let mut strategies = STRATEGIES[..client.rng.gen_range(1..=3)].to_vec();
        strategies.shuffle(&mut client.rng);
        let joined = self.enter(at, &strategies).await?;
        self.generation = joined.generation_id;
        let strategy = joined.protocol_name.clone().unwrap_or_default();
        let is_common =
            strategies.contains(&&*strategy) && joined.members.iter().all(|one| one.metadata == strategy.as_bytes());
        client.expect(rule::ONE_DIVISION, is_common, || format!("knows {strategies:?}, and is told {joined:?}"));
        let members = if joined.leader == self.id && !joined.skip_assignment { joined.members } else { Vec::new() };
        let (division, count) = (client.shared.moment(), members.len());
        let assignments = members.into_iter().enumerate().map(|(rank, member)| {
            let share: Vec<_> = all.iter().skip(rank).step_by(count).collect();
            SyncAssignment { member_id: member.member_id, assignment: assignment(&share, division) }
        });
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(strategy),
            assignments: assignments.collect(),
        };
        let synced = at.ask_from(self.version_min(3), &request).await?;
        at.wait_max = usual;
        done(synced.error_code)?;
        let division = synced.assignment.last_chunk::<8>().map(|bytes| (&bytes[..]).get_u64());
        Some(Share { partitions: assigned(&synced.assignment), division })
    }

    async fn enter(&mut self, at: &mut Connection, strategies: &[&'static str]) -> Option<JoinGroupResponse> {
        let protocol = |name: &&'static str| JoinProtocol { name: (*name).into(), metadata: Bytes::from(*name) };
        loop {
            let request = JoinGroupRequest {
                group_id: self.group.clone(),
                session_timeout_ms: self.session_ms,
                rebalance_timeout_ms: REBALANCE_MS,
                member_id: self.id.clone(),
                group_instance_id: self.instance.clone(),
                protocol_type: "consumer".into(),
                protocols: strategies.iter().map(protocol).collect(),
                reason: Some("it wants to read".into()),
            };
            let joined = at.ask_from(self.version_min(5), &request).await?;
            self.id.clone_from(&joined.member_id);
            match joined.error_code {
                errors::NONE => return Some(joined),
                errors::MEMBER_ID_REQUIRED => {}
                errors::UNKNOWN_MEMBER_ID | errors::FENCED_INSTANCE_ID => self.id.clear(),
                _ => return None,
            }
        }
    }

    pub fn commit(&self, (topic, partition): (&str, u32), offset: u64) -> OffsetCommitRequest {
        let partition = OffsetCommitPartition {
            partition_index: partition as i32,
            committed_offset: offset as i64,
            committed_leader_epoch: 1,
            committed_metadata: Some(offset.to_string()),
        };
        OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id: if self.id.is_empty() { -1 } else { self.generation },
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            retention_time_ms: 1,
            topics: vec![OffsetCommitTopic { name: topic.into(), partitions: vec![partition] }],
        }
    }

    /// The committed offset, if there is one.
    pub async fn look_up(&self, client: &Client, at: &mut Connection, place: (&str, u32)) -> Option<Option<u64>> {
        let wanted = OffsetFetchTopic { name: place.0.into(), partition_indexes: vec![place.1 as i32] };
        let (group_id, topics) = (self.group.clone(), Some(vec![wanted]));
        let groups = vec![OffsetFetchGroup {
            group_id: group_id.clone(),
            topics: topics.clone(),
            member_id: Some(String::new()),
            member_epoch: 0,
        }];
        let mut answer = at.ask(&OffsetFetchRequest { group_id, topics, groups, require_stable: true }).await?;
        let group = answer.groups.pop();
        let (code, topics) = group.map_or((answer.error_code, answer.topics), |one| (one.error_code, one.topics));
        let found = done(code).map(|()| &topics[0].partitions[0])?;
        done(found.error_code)?;
        let offset = u64::try_from(found.committed_offset).ok();
        let metadata = offset.map(|offset| offset.to_string()).unwrap_or_default();
        client.expect(rule::AS_MODELLED, found.metadata == Some(metadata), || format!("finds {found:?}"));
        Some(offset)
    }

    pub async fn heartbeat(&self, at: &mut Connection) -> Option<i16> {
        let Member { group, instance, id, generation, .. } = self.clone();
        let request =
            HeartbeatRequest { group_id: group, generation_id: generation, member_id: id, group_instance_id: instance };
        Some(at.ask_from(self.version_min(3), &request).await?.error_code)
    }

    pub async fn leave(&mut self, at: &mut Connection) -> Option<()> {
        let member_id = std::mem::take(&mut self.id);
        let leaving =
            LeavingMember { member_id, group_instance_id: self.instance.clone(), reason: Some("it is done".into()) };
        let (group_id, member_id) = (self.group.clone(), leaving.member_id.clone());
        let left = at.ask(&LeaveGroupRequest { group_id, member_id, members: vec![leaving] }).await?;
        done(left.members.first().map_or(left.error_code, |member| member.error_code))
    }
}

/// In the layout of Kafka's consumers, with the number of the division as its user data.
fn assignment(partitions: &[&(String, u32)], division: u64) -> Bytes {
    let mut bytes = vec![0, 0];
    bytes.put_u32(partitions.len() as u32);
    for (topic, partition) in partitions {
        bytes.put_u16(topic.len() as u16);
        bytes.put_slice(topic.as_bytes());
        bytes.put_u32(1);
        bytes.put_u32(*partition);
    }
    bytes.put_u32(8);
    bytes.put_u64(division);
    bytes.into()
}

pub async fn run(mut client: Client) {
    let logs = client.shared.logs.clone();
    let all: Vec<_> = logs.iter().map(|log| (log.topic.clone(), log.partition)).collect();
    let instance = client.rng.gen_bool(0.4).then(|| format!("instance-{}", client.id));
    let (mut member, mut before) = (Member { instance, ..Member::new(GROUP, SESSION_MS) }, None::<Member>);
    while !client.stopped() {
        client.think().await;
        let Some(mut at) = to_coordinator(&mut client, GROUP).await else { continue };
        let Some(share) = member.join(&mut client, &mut at, &all).await else { continue };
        judge_share(&client, &member, &share);
        let replaced = before.replace(member.clone()).filter(|one| one.instance.is_some() && one.id != member.id);
        if let Some(replaced) = replaced {
            let is_heard = replaced.heartbeat(&mut at).await == Some(errors::NONE);
            client.expect(rule::ONE_DIVISION, !is_heard, || format!("{} goes on beside {}", replaced.id, member.id));
        }
        let given = logs.iter().zip(&all).filter(|(_, place)| share.partitions.contains(place));
        let mut places: Vec<(Log, u64)> = given.map(|(log, _)| (log.clone(), 0)).collect();
        take_part(&mut client, &mut at, &mut member, &mut places).await;
        if client.rng.gen_bool(0.5) {
            member.id.clear(); // its program starts again
        }
    }
}

/// All members of a generation have their shares from one division.
fn judge_share(client: &Client, member: &Member, share: &Share) {
    // A group that holds nothing may be forgotten, and counts from one again.
    let is_kept = client.shared.stage.lock().history.shared.iter().any(|one| one.change == Some(Outcome::Ok(())));
    let mut first = share.division;
    if let Some(division) = share.division.filter(|_| is_kept) {
        first = Some(*client.shared.given().divisions.entry(member.generation).or_insert(division));
    }
    client.expect(rule::ONE_DIVISION, share.division.is_some() && first == share.division, || {
        format!("has a share of {:?} in generation {}, another member of {first:?}", share.division, member.generation)
    });
}

/// Looks up where those before it have come to.
async fn begin(client: &Client, at: &mut Connection, member: &Member, places: &mut [(Log, u64)]) -> Option<()> {
    for (log, next) in places {
        let invoked_us = client.began("operation.look-up-shared-position", &[]);
        let offset = member.look_up(client, at, (&log.topic, log.partition)).await?;
        note(client, log, member, invoked_us, offset, None);
        *next = offset.unwrap_or_default();
    }
    Some(())
}

async fn take_part(
    client: &mut Client,
    at: &mut Connection,
    member: &mut Member,
    places: &mut [(Log, u64)],
) -> Option<()> {
    begin(client, at, member, places).await?;
    while !client.stopped() {
        client.think().await;
        match client.rng.gen_range(0..21) {
            0 => return None,
            1 => {
                client.began("operation.leave-group", &[]);
                return member.leave(at).await;
            }
            // Others are given its partitions, and it commits as if nothing had been.
            2 => sleep(Duration::from_millis(client.rng.gen_range(1_000..2 * SESSION_MS as u64))).await,
            3..6 => begin(client, at, member, places).await?,
            6..10 => done(member.heartbeat(at).await?)?,
            // It goes on in its generation, whoever coordinates by now.
            10 => *at = to_coordinator(client, GROUP).await?,
            _ => {
                if let Some((log, offset)) = places.choose_mut(&mut client.rng) {
                    *offset += client.rng.gen_range(1..100);
                    commit(client, at, member, log, *offset).await?;
                }
            }
        }
    }
    Some(())
}

async fn commit(client: &Client, at: &mut Connection, member: &Member, log: &Log, offset: u64) -> Option<()> {
    let invoked_us = client.began("operation.commit-shared-position", &[offset]);
    let request = member.commit((&log.topic, log.partition), offset);
    let answer = at.ask_from(member.version_min(7), &request).await;
    let taken = answer.and_then(|answer| done(answer.topics[0].partitions[0].error_code));
    note(client, log, member, invoked_us, Some(offset), Some(taken.map_or(Outcome::Unknown, Outcome::Ok)));
    taken
}

fn note(client: &Client, log: &Log, of: &Member, invoked_us: u64, offset: Option<u64>, change: Option<Outcome<()>>) {
    let (partition, generation, returned_us) = (log.key, of.generation as u32, now_us());
    let seen = SharedPosition { partition, generation, invoked_us, returned_us, offset, change };
    client.told(&[offset.unwrap_or_default()], || format!("{seen:?}"));
    client.shared.stage.lock().history.shared.push(seen);
}
