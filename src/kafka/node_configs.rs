//! The settings of a Kafka broker that have a true value in Balsa. Programs size their topics, timeouts and health checks
//! by them. All are read-only.

use super::configs::{set, type_code, BOOL, INT, LIST, LONG, SHORT, TEXT};
use super::connection::IDLE_TIMEOUT;
use super::messages::DescribedConfig;
use super::Handlers;
use balsa_access::Operation;
use balsa_common::ids::NodeId;
use balsa_common::limits::{
    BATCH_BYTES_DEFAULT, CONSUMERS_KEPT_MS, KAFKA_PRODUCE_BYTES_MAX, OFFSET_METADATA_CHARS_MAX, PRODUCER_EXPIRY_MS,
    TRANSACTIONAL_ID_KEPT_MS, TRANSACTION_TIMEOUT_MS_MAX,
};
use balsa_server::service::ServiceError;
use balsa_state::catalog::{
    Cleanup, SettingType, TopicSettingType, TopicSettings, GROUP_SETTINGS, REPLICATION_DEFAULT,
};

/// A broker's names for the defaults of the topic settings that have an effect.
const TOPIC_DEFAULTS: [(&str, &str); 12] = [
    ("compression.type", "compression.type"),
    ("log.cleaner.delete.retention.ms", Cleanup::DELETE_RETENTION),
    ("log.cleaner.max.compaction.lag.ms", Cleanup::LAG_MAX),
    ("log.cleaner.min.cleanable.ratio", Cleanup::DIRTY_RATIO),
    ("log.cleaner.min.compaction.lag.ms", Cleanup::LAG_MIN),
    ("log.cleanup.policy", Cleanup::POLICY),
    ("log.message.timestamp.type", "message.timestamp.type"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("log.roll.ms", Cleanup::SEGMENT_MS),
    ("log.segment.bytes", Cleanup::SEGMENT_BYTES),
    ("message.max.bytes", "max.message.bytes"),
];

const CONSTANTS: [(&str, &str, i8); 15] = [
    ("auto.leader.rebalance.enable", "true", BOOL),
    ("controlled.shutdown.enable", "true", BOOL),
    ("delete.topic.enable", "true", BOOL),
    ("group.consumer.assignors", "uniform,range", LIST),
    ("group.coordinator.rebalance.protocols", "classic,consumer,share", LIST),
    ("group.initial.rebalance.delay.ms", "0", INT),
    // Without it kafka-ui changes settings by the older request, which resets what it does not name.
    ("inter.broker.protocol.version", "3.9", TEXT),
    ("log.cleaner.enable", "true", BOOL),
    ("log.retention.hours", "-1", INT),
    ("offsets.topic.num.partitions", "1", INT),
    ("process.roles", "broker,controller", LIST),
    ("transaction.partition.verification.enable", "true", BOOL),
    ("transaction.state.log.num.partitions", "1", INT),
    ("transaction.two.phase.commit.enable", "false", BOOL),
    ("unclean.leader.election.enable", "false", BOOL),
];

/// The broker's setting that has the default for a topic's.
pub(super) fn broker_name(setting: &str) -> Option<String> {
    let listed = TOPIC_DEFAULTS.iter().find(|(_, of_topic)| *of_topic == setting).map(|(name, _)| *name);
    let name = listed.or(match (setting, setting.split('.').next()?) {
        ("file.delete.delay.ms", _) => Some("log.segment.delete.delay.ms"),
        ("flush.messages", _) => Some("log.flush.interval.messages"),
        ("segment.index.bytes", _) => Some("log.index.size.max.bytes"),
        (_, "compression" | "max" | "min" | "unclean") => Some(setting),
        _ => None,
    });
    let has_prefix =
        ["index.", "local.", "message.", "preallocate", "remote.copy."].iter().any(|it| setting.starts_with(it));
    name.map(String::from).or_else(|| has_prefix.then(|| format!("log.{setting}")))
}

fn fixed(name: &str, value: impl ToString, config_type: i8) -> DescribedConfig {
    DescribedConfig { read_only: true, ..set(name, value.to_string(), config_type, false) }
}

/// The defaults and limits of the group settings.
fn group_configs() -> Vec<DescribedConfig> {
    let mut configs = Vec::new();
    for (name, kind) in GROUP_SETTINGS.into_iter().filter(|(name, _)| !name.contains("assignment")) {
        let (SettingType::Number { default, min, max }, Some((protocol, setting))) = (kind, name.split_once('.'))
        else {
            continue;
        };
        for (bound, value) in [("", default), ("min.", min), ("max.", max)] {
            configs.push(fixed(&format!("group.{protocol}.{bound}{setting}"), value, INT));
        }
        if name == "consumer.session.timeout.ms" {
            // The classic protocol has the same limits.
            configs.extend([
                fixed("group.min.session.timeout.ms", min, INT),
                fixed("group.max.session.timeout.ms", max, INT),
            ]);
        }
    }
    configs
}

impl Handlers {
    /// `name` is a node id, or empty for the settings that all nodes share.
    pub(super) fn configs_of_node(&self, name: &str) -> Result<Vec<DescribedConfig>, ServiceError> {
        self.service.access().permit_cluster(Operation::DescribeConfigs)?;
        let (defaults, (_, nodes)) = (self.defaults(), self.service.nodes().nodes_known());
        // Programs compare these counts with the number of brokers that they see.
        let visible = if self.options.one_address { 1 } else { nodes.len() as u32 };
        let replication = REPLICATION_DEFAULT.min(visible);
        let internal = self.service.consumer_groups().replication().min(visible);
        let mut configs = vec![
            fixed("auto.create.topics.enable", defaults.creates_topics(), BOOL),
            fixed("connections.max.idle.ms", IDLE_TIMEOUT.as_millis(), LONG),
            fixed("default.replication.factor", replication, INT),
            fixed("min.insync.replicas", replication / 2 + 1, INT),
            fixed("num.partitions", defaults.partitions(), INT),
            fixed("offset.metadata.max.bytes", OFFSET_METADATA_CHARS_MAX, INT),
            fixed("offsets.retention.minutes", CONSUMERS_KEPT_MS / 60_000, INT),
            fixed("offsets.topic.replication.factor", internal, SHORT),
            fixed("producer.id.expiration.ms", PRODUCER_EXPIRY_MS, INT),
            fixed("remote.log.storage.system.enable", self.service.archives().is_enabled(), BOOL),
            fixed("sasl.enabled.mechanisms", self.mechanisms().join(","), LIST),
            fixed("socket.request.max.bytes", KAFKA_PRODUCE_BYTES_MAX, INT),
            fixed("transaction.max.timeout.ms", TRANSACTION_TIMEOUT_MS_MAX, INT),
            fixed("transaction.state.log.min.isr", internal / 2 + 1, INT),
            fixed("transaction.state.log.replication.factor", internal, SHORT),
            fixed("transactional.id.expiration.ms", TRANSACTIONAL_ID_KEPT_MS, INT),
        ];
        if let Some((node, address)) = nodes.iter().find(|(node, _)| name.parse().map(NodeId) == Ok(*node)) {
            configs.extend([fixed("broker.id", node, INT), fixed("node.id", node, INT)]);
            let listener = self.service.listener().unwrap_or("CLIENT");
            configs.push(fixed("advertised.listeners", format_args!("{listener}://{address}"), LIST));
            configs.extend(self.service.nodes().rack_of(*node).map(|zone| fixed("broker.rack", zone, TEXT)));
        }
        configs.extend(CONSTANTS.map(|(name, value, kind)| fixed(name, value, kind)));
        let settings =
            TopicSettings { retention_ms: self.service.topics().default_retention_ms(), ..Default::default() };
        configs.extend(TOPIC_DEFAULTS.into_iter().filter_map(|(name, setting)| {
            let kind = TopicSettingType::of(setting)?;
            let (value, _) = kind.value(setting, settings, BATCH_BYTES_DEFAULT as u32, &Default::default());
            Some(fixed(name, value, type_code(kind)))
        }));
        configs.extend(group_configs());
        configs.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(configs)
    }
}
