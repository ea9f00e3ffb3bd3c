//! Throttles the Kafka clients for a while, and leaves a generous default quota for everything that follows.

use super::super::super::clients::fields::sent;
use super::super::super::clients::kafka::done;
use super::super::super::clients::stubs;
use super::super::Judged;
use super::{Scene, COMMITTED, LATE_TOPIC};
use crate::rule;
use balsa::common::wire::{self, quotas_client::QuotasClient};
use balsa::kafka::messages::*;
use madsim::time::{sleep, timeout};
use std::time::Duration;
use tonic::Status;

/// All simulated Kafka clients have this id.
const CLIENT_ID: &str = "simulated";
const PRODUCE_RATE: u64 = 8_000;
/// Less than the consumers need to keep up.
const CONSUME_RATE: u64 = 100;
const DEFAULT_RATE: u64 = 20_000;
const RECORD_BYTES: usize = 1_000;
const SECONDS: u64 = 5;

pub(super) async fn check(scene: &Scene<'_>) -> Judged {
    let cluster = scene.cluster;
    let set = async || set_quotas(scene).await.ok_or_else(|| "the request fails".to_owned());
    cluster.until(rule::LIVENESS, "quotas are set", set).await?;
    sleep(COMMITTED).await;
    let mut bytes = 0;
    let _ = timeout(Duration::from_secs(SECONDS), flood(scene, &mut bytes)).await;
    // The bucket starts with one second of the quota.
    if !(PRODUCE_RATE * (SECONDS - 1)..=PRODUCE_RATE * (SECONDS + 1)).contains(&bytes) {
        return Err((rule::QUOTA_HOLDS, format!("{bytes} bytes pass in {SECONDS} s; the quota is {PRODUCE_RATE}")));
    }
    let relax = async || relax_quotas(cluster.machine(1).id).await.map_err(|status| status.message().to_owned());
    cluster.until(rule::LIVENESS, "quotas are changed", relax).await?;
    scene.consumers_catch_up().await
}

/// Also validates their removal, which must have no effect.
async fn set_quotas(scene: &Scene<'_>) -> Option<()> {
    let mut at = scene.connect(1).await?;
    for remove in [false, true] {
        let op = |key: &str, rate: u64| QuotaOp { key: key.into(), value: (rate as f64).to_bits() as i64, remove };
        let ops = vec![op("producer_byte_rate", PRODUCE_RATE), op("consumer_byte_rate", CONSUME_RATE)];
        let entity = vec![QuotaEntity { entity_type: "client-id".into(), entity_name: Some(CLIENT_ID.into()) }];
        let request = AlterQuotasRequest { entries: vec![QuotaAlteration { entity, ops }], validate_only: remove };
        done(at.ask(&request).await?.entries.pop()?.error_code)?;
    }
    Some(())
}

/// Ignores throttle times. Refused requests count too, because they are charged, and the leader may move.
async fn flood(scene: &Scene<'_>, bytes: &mut u64) -> Option<()> {
    let mut at = scene.connect(scene.leader(LATE_TOPIC, 0)?).await?;
    let partitions = vec![ProducePartition { index: 0, records: Some(stubs::batch(1, 1, RECORD_BYTES, None)) }];
    let topics = vec![ProduceTopic { name: LATE_TOPIC.into(), partitions }];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topics };
    loop {
        at.ask(&request).await?;
        *bytes += RECORD_BYTES as u64;
    }
}

async fn relax_quotas(machine: u32) -> Result<(), Status> {
    let mut stub = QuotasClient::new(stubs::channel(machine));
    let client_id = Some(wire::QuotaName { name: CLIENT_ID.into(), is_default: false });
    let quota = Some(wire::ClientQuota { client_id, ..Default::default() });
    stub.set_quota(sent(wire::SetQuotaRequest { quota, remove_produce: true, remove_consume: true })).await?;
    let quota = Some(wire::ClientQuota {
        user: Some(wire::QuotaName { name: String::new(), is_default: true }),
        client_id: None,
        produce_bytes_per_second: Some(DEFAULT_RATE),
        consume_bytes_per_second: Some(DEFAULT_RATE),
    });
    stub.set_quota(sent(wire::SetQuotaRequest { quota: quota.clone(), ..Default::default() })).await?;
    let listed = stub.list_quotas(sent(wire::ListQuotasRequest {})).await?.into_inner().quotas;
    if listed != Vec::from_iter(quota) {
        return Err(Status::internal(format!("the list is {listed:?}")));
    }
    Ok(())
}
