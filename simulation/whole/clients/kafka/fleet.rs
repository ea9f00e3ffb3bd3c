//! Static members of one consumer group, which repeatedly restart at about the same time.
//!
//! They read and check nothing. The rules check what the coordinator commits meanwhile.

use super::super::Client;
use super::connection::Connection;
use super::{done, to_coordinator};
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::Bytes;
use futures::future::join_all;
use madsim::time::{sleep, timeout};
use rand::seq::SliceRandom;
use rand::Rng;
use std::time::Duration;

const GROUP: &str = "fleet";
/// The first versions that have a static member's name: of JoinGroup, and of the other requests.
const NAMED_FROM: i16 = 5;
const NAMED_IN_OTHERS_FROM: i16 = 3;
const HEARTBEAT: Duration = Duration::from_millis(900);
/// Within so many milliseconds all programs start.
const SPREADS_MS: [u64; 3] = [1, 10, 100];

pub async fn run(mut client: Client) {
    let size = client.rng.gen_range(2..=5);
    while !client.stopped() {
        client.think().await;
        let spread_ms = *SPREADS_MS.choose(&mut client.rng).expect("there are some");
        let mut programs = Vec::new();
        for number in 0..size {
            let Some(at) = to_coordinator(&mut client, GROUP).await else { break };
            let start = Duration::from_micros(client.rng.gen_range(0..spread_ms * 1_000));
            programs.push(take_part(at, format!("instance-{number}"), start));
        }
        client.began("operation.restart-fleet", &[programs.len() as u64]);
        let life = Duration::from_millis(client.rng.gen_range(500..4_000));
        let _ = timeout(life, join_all(programs)).await;
    }
}

/// One life of a member's program.
async fn take_part(mut at: Connection, instance: String, start: Duration) -> Option<()> {
    sleep(start).await;
    let mut member =
        HeartbeatRequest { group_id: GROUP.into(), group_instance_id: Some(instance), ..Default::default() };
    loop {
        let mut code = join(&mut at, &mut member).await?;
        while code == errors::NONE {
            sleep(HEARTBEAT).await;
            code = at.ask_from(NAMED_IN_OTHERS_FROM, &member).await?.error_code;
        }
        if code != errors::REBALANCE_IN_PROGRESS {
            return None;
        }
    }
}

/// Notes the member's id and generation. Returns the code with which it is given its share.
async fn join(at: &mut Connection, member: &mut HeartbeatRequest) -> Option<i16> {
    let request = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 1_500,
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: Bytes::from("nothing") }],
        ..JoinGroupRequest::default()
    };
    let joined = at.ask_from(NAMED_FROM, &request).await?;
    done(joined.error_code)?;
    (member.member_id, member.generation_id) = (joined.member_id, joined.generation_id);
    let shares =
        joined.members.into_iter().map(|one| SyncAssignment { member_id: one.member_id, assignment: Bytes::new() });
    let request = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        assignments: shares.collect(),
        ..SyncGroupRequest::default()
    };
    Some(at.ask_from(NAMED_IN_OTHERS_FROM, &request).await?.error_code)
}
