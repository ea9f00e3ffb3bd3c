//! Members of one group with `group.protocol=consumer`. They lose responses, revoke slowly, and repeat old requests.
//!
//! A member cannot know when its session expires, since a deposed coordinator may still answer it. So it compares what it
//! holds with the committed state, until that has removed it. `rules::generations` checks that committed owners are unique.

use super::super::{Client, Log};
use super::connection::Connection;
use super::members::{Member, SESSION_MS};
use super::{done, to_any, to_coordinator};
use crate::rule::{self, Rule};
use balsa::common::ids::TopicId;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use balsa::server::service::consumers::subscribers::by_topic;
use balsa::state::catalog::TopicKind;
use balsa::state::consumers::{ConsumerGroup, TopicPartition};
use madsim::time::{sleep, timeout};
use rand::seq::SliceRandom;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const GROUP: &str = "subscribers";
const GROUP_RESOURCE: i8 = 32;
const REBALANCE_MS: i32 = 4_000;
const LEAVE: i32 = -1;
const LEAVE_FOR_RESTART: i32 = -2;
/// The first version of OffsetCommit with a member epoch.
const COMMIT_VERSION_MIN: i16 = 9;
/// Allows for an election, and for the sessions of dead members of both protocols. Those begin up to 75 s after the
/// election if a node stays silent, as one does that was replaced.
const SETTLED_BOUND: Duration = Duration::from_secs(40 + 75);

/// One member id, from its join until it leaves, dies or is removed.
#[derive(Debug, Default)]
struct Consumer {
    id: String,
    instance: Option<String>,
    has_pattern: bool,
    assignor: Option<String>,
    epoch: u32,
    assigned: BTreeSet<TopicPartition>,
    /// What it reads, each with the epoch at which it began.
    held: BTreeMap<TopicPartition, u32>,
    /// The coordinator on this connection has accepted a heartbeat.
    is_known: bool,
}

fn partition_of(log: &Log) -> TopicPartition {
    (TopicId(log.key.topic.to_be_bytes()), log.partition)
}

/// The committed state of the group, and whether it has ever removed this member id.
fn committed(client: &Client, id: &str) -> Option<(Arc<ConsumerGroup>, bool)> {
    let kept = client.shared.stage.lock();
    let agreed = kept.rules.agreed(kept.rules.catalog()?.internal_group(TopicKind::Consumers)?)?;
    let group = agreed.view()?.consumers()?.group(GROUP).cloned().unwrap_or_default();
    Some((group, agreed.generations.has_removed(id)))
}

impl Consumer {
    fn new(client: &mut Client, instance: Option<String>) -> Consumer {
        let id = format!("s{}-{}", client.id, client.shared.moment());
        let assignor = ["uniform", "range"].get(client.rng.gen_range(0..3_usize)).map(|name| (*name).to_owned());
        Consumer { id, instance, assignor, has_pattern: client.rng.gen_bool(0.3), ..Consumer::default() }
    }

    fn expect(&self, client: &Client, rule: Rule, holds: bool, what: impl FnOnce() -> String) {
        client.expect(rule, holds, || {
            format!("{}; it is {self:?}; (committed group, was removed): {:?}", what(), committed(client, &self.id))
        });
    }

    fn request(&self, client: &mut Client) -> ConsumerGroupHeartbeatRequest {
        let is_full = !self.is_known || self.epoch == 0 || client.rng.gen_bool(0.2);
        let mut names = Vec::from_iter(client.shared.logs.iter().map(|log| log.topic.clone()));
        names.dedup();
        let owned = by_topic(self.held.keys().copied()).into_iter().map(|(topic, numbers)| AssignedTopic {
            topic_id: topic.0,
            partitions: numbers.into_iter().map(|number| number as i32).collect(),
        });
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch as i32,
            instance_id: self.instance.clone(),
            rack_id: is_full.then(|| "r".to_owned()),
            rebalance_timeout_ms: if is_full { REBALANCE_MS } else { -1 },
            subscribed_topic_regex: (is_full && self.has_pattern).then(|| names.join("|")),
            subscribed_topic_names: (is_full && !self.has_pattern).then_some(names),
            server_assignor: self.assignor.clone().filter(|_| is_full),
            topic_partitions: (is_full || client.rng.gen_bool(0.8)).then(|| owned.collect()),
        }
    }

    /// Checks that its epoch and its partitions are committed.
    fn check(&self, client: &Client) {
        let Some((group, false)) = committed(client, &self.id).filter(|_| self.epoch != 0) else { return };
        let Some(record) = group.subscribers.get(&self.id).filter(|it| it.epoch >= self.epoch) else {
            self.expect(client, rule::ONE_OWNER, false, || "has an epoch that is not committed".into());
            return;
        };
        let owns_all = self.held.keys().all(|it| record.partitions.contains_key(it));
        self.expect(client, rule::ONE_OWNER, owns_all, || "reads a partition that it does not own".into());
        let is_in_step = match record.epoch == self.epoch {
            true => record.assigned().eq(self.assigned.iter().copied()),
            false => record.previous_epoch == self.epoch,
        };
        self.expect(client, rule::MEMBER_KEPT, is_in_step, || "has missed an assignment for good".into());
    }

    /// Acts on the response to a heartbeat. `None` if that is an error.
    fn receive(&mut self, client: &mut Client, response: &ConsumerGroupHeartbeatResponse) -> Option<()> {
        if [errors::FENCED_MEMBER_EPOCH, errors::UNKNOWN_MEMBER_ID].contains(&response.error_code) {
            let is_member = matches!(committed(client, &self.id), Some((_, false)));
            // An expiring member is unknown before its removal commits.
            let is_wrong = is_member && response.error_code == errors::FENCED_MEMBER_EPOCH;
            self.expect(client, rule::MEMBER_KEPT, !is_wrong, || format!("is fenced: {response:?}"));
            if !is_member {
                *self = Consumer::new(client, self.instance.clone());
            }
        }
        done(response.error_code)?;
        (self.epoch, self.is_known) = (response.member_epoch as u32, true);
        if let Some(assignment) = &response.assignment {
            self.assigned.clear();
            for topic in &assignment.topic_partitions {
                self.assigned.extend(topic.partitions.iter().map(|number| (TopicId(topic.topic_id), *number as u32)));
            }
        }
        for partition in &self.assigned {
            self.held.entry(*partition).or_insert(self.epoch);
        }
        self.check(client);
        Some(())
    }

    fn revoke(&mut self, client: &Client) {
        self.check(client);
        self.held.retain(|partition, _| self.assigned.contains(partition));
    }

    /// Sends a commit that the member made at `epoch`.
    async fn commit(&self, client: &Client, at: &mut Connection, log: &Log, epoch: u32) -> Option<()> {
        let (partition, offset) = (partition_of(log), client.shared.moment());
        let (id, instance) = (self.id.clone(), self.instance.clone());
        let member = Member { id, instance, generation: epoch as i32, ..Member::new(GROUP, SESSION_MS) };
        client.began("operation.subscriber-commit", &[log.group, epoch.into(), offset]);
        let before = owner(&committed(client, &self.id)?.0, partition);
        let response = at.ask_from(COMMIT_VERSION_MIN, &member.commit((&log.topic, log.partition), offset)).await?;
        let code = response.topics[0].partitions[0].error_code;
        let (group, was_removed) = committed(client, &self.id)?;
        let what = || format!("commits {partition:?} with epoch {epoch}, and gets {code}; its owner was {before:?}");
        client.told(&[code as u64], what);
        let since = self.held.get(&partition).filter(|_| !was_removed);
        let is_foreign = before == owner(&group, partition) && before.as_ref().is_some_and(|it| it.0 != self.id);
        if is_foreign || since.is_some_and(|since| *since > epoch) {
            self.expect(client, rule::OWNER_COMMITS, code != errors::NONE, what);
        } else if since.is_some() {
            self.expect(client, rule::OWNER_COMMITS, code != errors::STALE_MEMBER_EPOCH, what);
        }
        Some(())
    }

    /// Commits a partition that it does not hold with its previous epoch, as if it had just lost the partition.
    async fn commit_as_former_owner(&self, client: &Client, at: &mut Connection) -> Option<()> {
        let log = client.shared.logs.iter().find(|log| !self.held.contains_key(&partition_of(log)));
        let Some(log) = log.filter(|_| self.epoch > 1) else { return Some(()) };
        self.commit(client, at, log, self.epoch - 1).await
    }

    async fn leave(&self, client: &mut Client, at: &mut Connection, member_epoch: i32) {
        let request = ConsumerGroupHeartbeatRequest { member_epoch, ..self.request(client) };
        send(client, at, &request).await;
    }
}

/// The member that owns a partition, and since which epoch.
fn owner(group: &ConsumerGroup, partition: TopicPartition) -> Option<(String, u32)> {
    group.subscribers.iter().find_map(|(id, it)| Some((id.to_string(), it.partitions.get(&partition)?.since)))
}

async fn send(
    client: &Client,
    at: &mut Connection,
    request: &ConsumerGroupHeartbeatRequest,
) -> Option<ConsumerGroupHeartbeatResponse> {
    client.began("operation.subscriber-heartbeat", &[]);
    let response = at.ask_from(i16::from(request.subscribed_topic_regex.is_some()), request).await;
    client.told(&[response.as_ref().map_or(0, |it| it.member_epoch as u64)], || format!("{request:?}: {response:?}"));
    response
}

async fn describe(at: &mut Connection) -> Option<DescribedConsumerGroup> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into()], include_authorized_operations: true };
    at.ask(&request).await?.groups.pop()
}

async fn shorten_session(client: &mut Client) -> Option<()> {
    let set =
        |name: &str, ms: i32| ConfigOperation { name: name.into(), config_operation: 0, value: Some(ms.to_string()) };
    let configs = vec![set("consumer.heartbeat.interval.ms", 1_000), set("consumer.session.timeout.ms", SESSION_MS)];
    let resources = vec![IncrementalResource { resource_type: GROUP_RESOURCE, resource_name: GROUP.into(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response = to_any(client).await?.ask(&request).await?;
    client.told(&[], || format!("{response:?}"));
    done(response.responses[0].error_code)
}

/// The requests of which a copy may still arrive.
#[derive(Default)]
struct Delayed {
    heartbeats: Vec<ConsumerGroupHeartbeatRequest>,
    /// Each with its member id and epoch.
    commits: Vec<(String, u32, Log)>,
}

pub async fn run(mut client: Client) {
    while !client.stopped() && shorten_session(&mut client).await.is_none() {
        client.think().await;
    }
    let instance = client.rng.gen_bool(0.4).then(|| format!("i{}", client.id));
    let mut delayed = Delayed::default();
    while !client.stopped() {
        if client.rng.gen_bool(0.2) {
            be_classic(&mut client).await;
        }
        let mut consumer = Consumer::new(&mut client, instance.clone());
        client.think().await;
        while !client.stopped() && take_part(&mut client, &mut consumer, &mut delayed).await.is_none() {
            client.think().await;
        }
    }
}

async fn be_classic(client: &mut Client) -> Option<()> {
    let (mut at, mut member) = (to_coordinator(client, GROUP).await?, Member::new(GROUP, SESSION_MS));
    member.join(client, &mut at, &[]).await?;
    client.rest().await;
    member.leave(&mut at).await
}

/// Runs until the member leaves or dies. `None` if it must reconnect.
async fn take_part(client: &mut Client, consumer: &mut Consumer, delayed: &mut Delayed) -> Option<()> {
    let at = &mut to_coordinator(client, GROUP).await?;
    consumer.is_known = false;
    while !client.stopped() {
        let request = consumer.request(client);
        let response = send(client, at, &request).await;
        delayed.heartbeats.push(request);
        let response = response?;
        let is_lost = client.rng.gen_bool(if response.member_epoch > consumer.epoch as i32 { 0.3 } else { 0.1 });
        if !is_lost {
            consumer.receive(client, &response)?;
        }
        delayed.commits.retain(|it| it.0 == consumer.id);
        let log = client.log();
        if consumer.held.contains_key(&partition_of(&log)) {
            delayed.commits.push((consumer.id.clone(), consumer.epoch, log));
        }
        if client.rng.gen_bool(0.6) {
            consumer.revoke(client);
        }
        sleep(Duration::from_millis(response.heartbeat_interval_ms.clamp(400, 1_000) as u64)).await;
        match client.rng.gen_range(0..60) {
            0 => return Some(()),
            1 => break,
            2..5 if consumer.instance.is_some() => {
                consumer.leave(client, at, LEAVE_FOR_RESTART).await;
                return Some(());
            }
            5 => client.rest().await,
            6..9 => done(describe(at).await?.error_code)?,
            9..16 => {
                let recent = &delayed.heartbeats[delayed.heartbeats.len().saturating_sub(8)..];
                let copy = recent.choose(&mut client.rng)?;
                send(client, at, copy).await?;
            }
            16..36 => {
                if let Some((_, epoch, log)) = delayed.commits.choose(&mut client.rng) {
                    consumer.commit(client, at, log, *epoch).await?;
                }
            }
            36..48 => consumer.commit_as_former_owner(client, at).await?,
            _ => {}
        }
    }
    consumer.leave(client, at, LEAVE).await;
    Some(())
}

/// Once faults have ended, two new members must take over all partitions from whatever members remain.
pub async fn settles(mut client: Client) {
    let mut consumers = [Consumer::new(&mut client, None), Consumer::new(&mut client, None)];
    let settling = async {
        while settle(&mut client, &mut consumers).await.is_none() {
            client.pause().await;
        }
    };
    let is_settled = timeout(SETTLED_BOUND, settling).await.is_ok();
    consumers[0].expect(&client, rule::GROUP_SETTLES, is_settled, || {
        format!("has not settled with {:?} within {SETTLED_BOUND:?}", consumers[1])
    });
}

async fn settle(client: &mut Client, consumers: &mut [Consumer; 2]) -> Option<()> {
    shorten_session(client).await?;
    let at = &mut to_coordinator(client, GROUP).await?;
    consumers.iter_mut().for_each(|it| it.is_known = false);
    loop {
        for consumer in consumers.iter_mut() {
            let request = consumer.request(client);
            let response = send(client, at, &request).await?;
            if response.error_code == errors::GROUP_MAX_SIZE_REACHED {
                return Some(()); // other clients have filled `:consumers`
            }
            consumer.receive(client, &response)?;
            consumer.revoke(client);
        }
        let group = describe(at).await?;
        let holders = |log: &Log| consumers.iter().filter(|it| it.held.contains_key(&partition_of(log))).count();
        let are_all_held = client.shared.logs.iter().all(|log| holders(log) == 1);
        if are_all_held && group.group_state == "Stable" && group.members.len() == consumers.len() {
            break;
        }
        client.pause().await;
    }
    for consumer in consumers.iter() {
        consumer.commit_as_former_owner(client, at).await?;
    }
    client.shared.stage.hit("kafka.subscribers-settled");
    for consumer in consumers.iter() {
        consumer.leave(client, at, LEAVE).await;
    }
    Some(())
}
