//! A single-member consumer group whose topic is deleted and recreated while it reads, and the checks that every
//! consumer group must pass after all faults end.

use super::super::super::stage::now_us;
use super::super::Client;
use super::connection::Connection;
use super::members::{self, Member};
use super::{done, to_any, to_coordinator, topics};
use crate::rule;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use std::time::Duration;

/// No member of these groups is ever given up for its silence.
const LONG_SESSION_MS: i32 = 1_800_000;
const TRIES_MAX: usize = 6;

/// Repeats a step until it succeeds, each time at the node that coordinates then.
macro_rules! insist {
    ($client:ident, $member:ident, |$at:ident| $step:expr) => {{
        let mut result = None;
        for _ in 0..TRIES_MAX {
            $client.pause().await;
            let Some(mut connection) = to_coordinator($client, &$member.group).await else { continue };
            let $at = &mut connection;
            result = $step.await;
            if result.is_some() {
                break;
            }
        }
        result?
    }};
}

pub async fn run(mut client: Client) {
    for number in 0.. {
        client.rest().await;
        if client.stopped() {
            return;
        }
        let name = format!("own-{}-{number}", client.id);
        client.shared.given().groups.insert(name.clone());
        outlive_topic(&mut client, &name).await;
        topics::clear_away(&mut client, &name).await;
    }
}

/// The group and the topic have the same name.
async fn outlive_topic(client: &mut Client, name: &str) -> Option<()> {
    let (mut member, all) = (Member::new(name, LONG_SESSION_MS), [(name.to_owned(), 0)]);
    topics::create(client, name, Vec::new()).await?;
    insist!(client, member, |at| member.join(client, at, &all));
    insist!(client, member, |at| commit(at, &member, (name, 0), 5));
    insist!(client, member, |at| is_in_use(client, at, &member));
    expect_offset(client, &member, (name, 0), Some(5)).await?;

    topics::delete(&mut to_any(client).await?, name).await?;
    topics::create(client, name, Vec::new()).await?;
    // It has not noticed, and commits what it read in the old topic.
    commit(&mut to_coordinator(client, name).await?, &member, (name, 0), 7).await;
    // A new member begins a new generation for certain.
    insist!(client, member, |at| async {
        member.id.clear();
        member.join(client, at, &all).await
    });
    client.think().await;
    client.shared.stage.hit("kafka.topic-made-again");
    expect_offset(client, &member, (name, 0), None).await?;

    insist!(client, member, |at| commit(at, &member, (name, 0), 3));
    member.leave(&mut to_coordinator(client, name).await?).await?;
    insist!(client, member, |at| async { done(delete_offset(at, name).await?) });
    expect_offset(client, &member, (name, 0), None).await
}

async fn commit(at: &mut Connection, member: &Member, place: (&str, u32), offset: u64) -> Option<()> {
    done(at.ask(&member.commit(place, offset)).await?.topics[0].partitions[0].error_code)
}

async fn expect_offset(client: &mut Client, member: &Member, place: (&str, u32), due: Option<u64>) -> Option<()> {
    let found = insist!(client, member, |at| member.look_up(client, at, place));
    client.expect(rule::AS_MODELLED, found == due, || {
        format!("finds offset {found:?} of group {} in {place:?}; {due:?} was committed there", member.group)
    });
    Some(())
}

/// A group with a member is listed and described, and keeps its offsets.
async fn is_in_use(client: &Client, at: &mut Connection, member: &Member) -> Option<()> {
    client.began("operation.kafka-describe-group", &[]);
    let name = &member.group;
    let described = describe(at, name).await?;
    // A deposed coordinator describes what it last knew.
    described.members.iter().find(|one| one.member_id == member.id)?;
    let listed = at
        .ask(&ListGroupsRequest {
            states_filter: vec!["Dead".into(), described.group_state],
            types_filter: vec!["classic".into()],
        })
        .await?;
    listed.groups.iter().find(|group| group.group_id == *name)?;
    let codes = [delete_group(at, name).await?, delete_offset(at, name).await?];
    client.expect(rule::AS_MODELLED, codes[0] != errors::NONE, || format!("deleted group {name}, which it is in"));
    Some(())
}

async fn describe(at: &mut Connection, group: &str) -> Option<DescribedGroup> {
    let request = DescribeGroupsRequest { groups: vec![group.into()], include_authorized_operations: true };
    at.ask(&request).await?.groups.pop()
}

async fn delete_group(at: &mut Connection, group: &str) -> Option<i16> {
    Some(at.ask(&DeleteGroupsRequest { groups_names: vec![group.into()] }).await?.results[0].error_code)
}

/// Of the group in the topic of its name.
async fn delete_offset(at: &mut Connection, name: &str) -> Option<i16> {
    let partitions = [0, 1].map(|partition_index| PartitionIndex { partition_index }).into();
    let topics = vec![OffsetDeleteTopic { name: name.into(), partitions }];
    let answer = at.ask(&OffsetDeleteRequest { group_id: name.into(), topics }).await?;
    Some(answer.topics.first().map_or(answer.error_code, |topic| topic.partitions[0].error_code))
}

/// Joins, resets and deletes every group that a client used. Says for which of them that takes too long.
pub async fn ends(mut client: Client, bound: Duration) -> Result<(), String> {
    let groups = client.shared.given().groups.clone();
    for group in groups.iter().map(String::as_str).chain([members::GROUP]) {
        let until_us = now_us() + bound.as_micros() as u64;
        let mut member = Member::new(group, members::SESSION_MS);
        while end(&mut client, &mut member).await.is_none() {
            if now_us() > until_us {
                return Err(format!("group {group} can't be joined, reset and deleted within {bound:?}"));
            }
            client.pause().await;
        }
    }
    Ok(())
}

async fn end(client: &mut Client, member: &mut Member) -> Option<()> {
    let (log, at) = (client.log(), &mut to_coordinator(client, &member.group).await?);
    let place = (log.topic.as_str(), log.partition);
    member.join(client, at, &[]).await?;
    member.leave(at).await?;
    commit(at, member, place, 1).await?;
    expect_offset(client, member, place, Some(1)).await?;
    done(delete_group(at, &member.group).await?)?;
    expect_offset(client, member, place, None).await
}
