//! The operator of the compacted topic changes its settings through `balsa.v1` and Kafka's protocol, and requests passes.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::kafka::{done, to_any};
use super::super::clients::{stubs, Client, Log};
use super::super::ending::LIVENESS_BOUND;
use super::super::options::Options;
use super::super::stage::{now_us, Stage};
use super::model::{Model, Permitted};
use super::TOPIC;
use crate::history::PartitionKey;
use crate::rule;
use balsa::common::wire;
use balsa::ids::GroupId;
use balsa::kafka::messages::*;
use madsim::time::{sleep, timeout};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;
use uuid::Uuid;

const OF_TOPIC: i8 = 2;
const NO_LIMIT: u64 = i64::MAX as u64;
const PATIENCE: Duration = Duration::from_secs(3);

/// Each change sets all of these, so it does not depend on earlier ones whose outcome is unknown.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    permitted: Permitted,
    lag_ms_max: u64,
    dirty_ratio_min: f64,
    retention_ms: Option<u64>,
}

impl Settings {
    /// A requested pass runs through the tail, and nothing expires.
    pub const ON_REQUEST: Settings = Settings {
        permitted: Permitted { compacts: true, deletes: false, lag_ms_min: 0, delete_retention_ms: 1_000 },
        lag_ms_max: NO_LIMIT,
        dirty_ratio_min: 0.5,
        retention_ms: None,
    };

    fn draw(options: &Options, rng: &mut StdRng) -> Settings {
        let compacts = rng.gen_bool(0.8);
        let permitted = Permitted {
            compacts,
            deletes: !compacts || rng.gen_bool(0.2),
            lag_ms_min: if rng.gen_bool(0.3) { rng.gen_range(1..4_000) } else { 0 },
            delete_retention_ms: if rng.gen_bool(0.8) { rng.gen_range(1..8_000) } else { 0 },
        };
        Settings {
            permitted,
            lag_ms_max: if rng.gen() { rng.gen_range(4_000..8_000) } else { NO_LIMIT },
            dirty_ratio_min: f64::from(rng.gen_range(1..6u32)) / 10.0,
            retention_ms: options.compacted_retention_ms,
        }
    }

    pub fn alteration(self) -> wire::AlterTopicRequest {
        let compaction = Some(wire::CompactionSettings {
            enabled: Some(self.permitted.compacts),
            tombstone_retention_ms: Some(self.permitted.delete_retention_ms),
            lag_ms_min: Some(self.permitted.lag_ms_min),
            lag_ms_max: Some(self.lag_ms_max),
            dirty_ratio_min: Some(self.dirty_ratio_min),
        });
        let retention =
            Some(wire::Retention { age_ms: self.retention_ms.filter(|_| self.permitted.deletes), bytes: None });
        wire::AlterTopicRequest { name: TOPIC.into(), retention, compaction, ..Default::default() }
    }

    /// Sets `retention.ms` under every policy, as Quix does.
    fn to_kafka(self, rng: &mut StdRng) -> AlterConfigsRequest {
        let policy = match self.permitted {
            Permitted { compacts: false, .. } => "delete",
            Permitted { deletes: false, .. } => "compact",
            _ => "compact,delete",
        };
        let configs = [
            ("cleanup.policy", policy.to_owned()),
            ("retention.ms", self.retention_ms.map_or(-1, |ms| ms as i64).to_string()),
            ("delete.retention.ms", self.permitted.delete_retention_ms.to_string()),
            ("min.compaction.lag.ms", self.permitted.lag_ms_min.to_string()),
            ("max.compaction.lag.ms", self.lag_ms_max.to_string()),
            ("min.cleanable.dirty.ratio", self.dirty_ratio_min.to_string()),
            (if rng.gen() { "segment.ms" } else { "segment.bytes" }, rng.gen_range(1_000..4_000).to_string()),
        ];
        let configs = configs.map(|(name, value)| ConfigValue { name: name.into(), value: Some(value) }).into();
        let resources = vec![AlterConfigsResource { resource_type: OF_TOPIC, resource_name: TOPIC.into(), configs }];
        AlterConfigsRequest { resources, validate_only: false }
    }
}

/// Creates the topic before the first fault, and gives the stage its model.
pub async fn create(options: &Options, stage: &Stage, client: &balsa::client::Client, seed: u64) -> Option<()> {
    let settings = Settings::draw(options, &mut StdRng::seed_from_u64(seed));
    let wire::AlterTopicRequest { name, retention, compaction, .. } = settings.alteration();
    let replication = options.nodes;
    let request =
        wire::CreateTopicRequest { name, partitions: 1, replication, retention, compaction, ..Default::default() };
    let log = create_topic(stage, client, request).await?.pop()?;
    stage.lock().compacted = Some((log, Model::new(settings.permitted, settings.retention_ms)));
    Some(())
}

/// Retries until the topic exists, and returns its partitions.
pub async fn create_topic(
    stage: &Stage,
    client: &balsa::client::Client,
    request: wire::CreateTopicRequest,
) -> Option<Vec<Log>> {
    let name = &request.name;
    let topic = loop {
        if let Err(status) = stubs::topics(1).create_topic(sent(request.clone())).await {
            stage.event(0, "topic", &[], || format!("{name}: {}", status.message()));
        }
        if let Ok(topic) = client.describe_topic(name).await {
            break topic;
        }
        (now_us() < 2 * LIVENESS_BOUND.as_micros() as u64).then_some(())?;
        sleep(Duration::from_millis(100)).await;
    };
    let id = Uuid::parse_str(&topic.id).expect("a topic's id is a UUID").as_u128();
    let logs = topic.partitions.iter().map(|it| {
        let key = PartitionKey { topic: id, partition: it.partition.into() };
        Log { topic: name.clone(), partition: it.partition, group: it.group.0, key }
    });
    Some(logs.collect())
}

pub async fn run(mut client: Client, log: Log) {
    while !client.stopped() {
        client.think().await;
        client.think().await;
        // A change or a trim that follows a request meets its pass.
        for _ in 0..[0, 0, 0, 1, 1, 10][client.rng.gen_range(0..6)] {
            client.began("operation.request-pass", &[]);
            let requested = request_pass(client.node()).await;
            client.told(&[requested.is_ok().into()], || format!("{TOPIC}: requests a pass: {requested:?}"));
            client.pause().await;
        }
        match client.rng.gen_range(0..20) {
            0..9 => {
                let settings = Settings::draw(&client.shared.options, &mut client.rng);
                configure(&mut client, settings).await
            }
            9..19 => describe(&mut client).await,
            _ => trim(&mut client, &log).await,
        };
    }
}

/// Requests a pass, and forbids it as soon as it has begun: with the policy `delete`, or with a long minimum lag.
pub async fn interrupt_passes(mut client: Client, log: Log) {
    let stage = client.shared.stage.clone();
    let open_pass = || stage.lock().rules.agreed(GroupId(log.group))?.view()?.partition()?.compaction?.pass;
    while !client.stopped() {
        configure(&mut client, Settings::ON_REQUEST).await;
        client.think().await;
        client.began("operation.request-pass", &[]);
        let _ = request_pass(client.node()).await;
        let begun = async {
            while open_pass().is_none() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let _ = timeout(PATIENCE, begun).await;
        let permitted = match client.rng.gen() {
            true => Permitted { compacts: false, deletes: true, ..Settings::ON_REQUEST.permitted },
            false => Permitted { lag_ms_min: 4_000, ..Settings::ON_REQUEST.permitted },
        };
        configure(&mut client, Settings { permitted, ..Settings::ON_REQUEST }).await;
        client.think().await;
    }
}

/// Asks once. `None` unless the change is acknowledged.
pub async fn configure(client: &mut Client, settings: Settings) -> Option<()> {
    client.began("operation.configure-compaction", &[]);
    if client.rng.gen_bool(0.4) {
        let node = client.node();
        ask(client, stubs::topics(node).alter_topic(sent(settings.alteration()))).await.ok()?;
        client.shared.stage.hit("compacted.configured");
    } else {
        let request = settings.to_kafka(&mut client.rng);
        done(to_any(client).await?.ask(&request).await?.responses[0].error_code)?;
        client.shared.stage.hit("compacted.configured-by-kafka");
    }
    client.told(&[], || format!("{TOPIC} has {settings:?}"));
    client.shared.stage.lock().compacted.as_mut()?.1.permitted = settings.permitted;
    Some(())
}

/// Returns the index of the request.
pub async fn request_pass(node: u32) -> Result<u64, String> {
    let request = sent(wire::CompactPartitionRequest { topic: TOPIC.into(), partition: 0 });
    let answer =
        timeout(PATIENCE, stubs::topics(node).compact_partition(request)).await.map_err(|_| "no answer in time")?;
    answer.map(|answer| answer.into_inner().request).map_err(|status| status.message().to_owned())
}

/// Also asks about a partition that is not compacted, which must refuse a pass.
async fn describe(client: &mut Client) -> Option<()> {
    let (Log { topic, partition, .. }, mut topics) = (client.log(), stubs::topics(client.node()));
    client.began("operation.describe-compaction", &[]);
    let request = sent(wire::DescribeCompactionRequest { topic: TOPIC.into(), partition: 0 });
    let status = ask(client, topics.describe_compaction(request)).await.ok()?;
    client.told(&[status.cleaned_up_to], || format!("{TOPIC}: {status:?}"));
    let is_in_order = status.cleaned_up_to <= status.tail && status.pass.iter().all(|it| it.through <= status.tail);
    client.expect(rule::AS_MODELLED, is_in_order, || format!("is told of {TOPIC}: {status:?}"));

    let request = sent(wire::CompactPartitionRequest { topic: topic.clone(), partition });
    let is_refused = ask(client, topics.compact_partition(request)).await.is_err();
    let request = sent(wire::DescribeCompactionRequest { topic, partition });
    let status = ask(client, topics.describe_compaction(request)).await.ok()?;
    client.expect(rule::AS_MODELLED, is_refused && !status.enabled && status.last_pass.is_none(), || {
        format!("requests a pass of a topic that is not compacted: {status:?}")
    });
    Some(())
}

pub async fn trim(client: &mut Client, log: &Log) -> Option<()> {
    let tail = client.shared.stage.lock().ledger.of(GroupId(log.group)).len() as u64;
    let offset = client.rng.gen_range(0..=tail);
    trim_to(client, log, offset).await
}

pub async fn trim_to(client: &mut Client, log: &Log, offset: u64) -> Option<()> {
    let node = client.node();
    client.began("operation.trim-sparse", &[offset]);
    client.shared.stage.trims(log.key, offset);
    let request = wire::TrimRequest { topic: log.topic.clone(), partition: log.partition, offset };
    ask(client, stubs::log(node).trim(request)).await.ok().map(drop)
}
