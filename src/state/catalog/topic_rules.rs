//! The topic settings that Kafka does not have: the key index, a required fence, and the retry period.
//!
//! Lookups by key need every key to be in its own partition. That is checked once, for the records from before the index,
//! and the result is a hidden setting. It names what was checked, so that it never counts for another index.

use super::kept::KeptSettings;
use super::topic_settings::{KeptType, TopicSettingType};
use super::view::{Catalog, Topic};
use crate::partition::{IndexRule, Rules};
use balsa_batch::Partitioner;
use balsa_common::ids::Offset;
use balsa_common::limits::{IDEMPOTENCY_KEY_KEPT_MS, NAME_BYTES_MAX, RETRY_PERIOD_MS_MIN};
use std::fmt;

/// The name of the partitioner, or `none`.
pub const KEY_INDEX: &str = "balsa.key.index";
/// Allows retention and trims in an indexed topic.
pub const FORGETS_KEYS: &str = "balsa.key.index.forgets.keys";
pub const REQUIRED_FENCE: &str = "balsa.required.fence";
pub const RETRY_PERIOD: &str = "balsa.retry.period.ms";
/// Hidden: the catalog's revision when the index was last changed.
pub const INDEX_SINCE: &str = "balsa.key.index.since";
/// Hidden: an index's name, and either `ok` or the partition and offset of a misplaced key.
pub const INDEX_CHECKED: &str = "balsa.key.index.checked";

/// They are listed only if they are set, and a request that restores all defaults leaves them alone. The comments
/// become the manual's table.
pub const OWN_SETTINGS: [(&str, TopicSettingType); 4] = [
    // Indexes the topic's keys, for lookups and conditions by key. The value is the hash by which all producers must
    // choose a key's partition: `murmur2`, `crc32` or `fnv1a`. Options: --index and --no-index. See
    // docs/records-by-key.md.
    (KEY_INDEX, TopicSettingType::Kept(KeptType::Text { default: "none" })),
    // Allows retention and trims in an indexed topic. A key whose records are gone is absent. Option: --forget-keys.
    (FORGETS_KEYS, TopicSettingType::Kept(KeptType::Flag { default: false })),
    // The name of a fence. The topic refuses appends that carry no token for it. Option: --require-fence.
    (REQUIRED_FENCE, TopicSettingType::Kept(KeptType::Text { default: "" })),
    // How long a partition remembers an idempotency key, and so recognizes a retry. It is at least one second, and at
    // most the default. Option: --retry-period.
    (RETRY_PERIOD, TopicSettingType::Kept(KeptType::Long { default: IDEMPOTENCY_KEY_KEPT_MS as i64 })),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexCheck {
    Pending,
    Passed,
    Misplaced { partition: u32, offset: Offset },
}

/// Tells a topic's index from its earlier ones, and from that of an earlier topic with its name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IndexName<'a> {
    topic: u32,
    partitioner: Partitioner,
    partitions: usize,
    since: &'a str,
}

impl<'a> IndexName<'a> {
    /// The reverse of `to_string`. Each lookup compares a name, and parsing takes no memory.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<IndexName<'a>> {
        let (topic, rest) = text.split_once('-')?;
        let (rest, since) = rest.rsplit_once('-')?;
        let (partitioner, partitions) = rest.rsplit_once('-')?;
        let topic = u32::from_str_radix(topic, 16).ok()?;
        Some(IndexName { topic, partitioner: partitioner.parse().ok()?, partitions: partitions.parse().ok()?, since })
    }
}

impl fmt::Display for IndexName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}-{}-{}", self.topic, self.partitioner, self.partitions, self.since)
    }
}

pub(super) fn check_value(name: &str, value: &str) -> Result<(), String> {
    let periods = RETRY_PERIOD_MS_MIN..=IDEMPOTENCY_KEY_KEPT_MS;
    match name {
        KEY_INDEX if value != "none" => value.parse::<Partitioner>().map(drop),
        REQUIRED_FENCE if value.len() > NAME_BYTES_MAX => Err(format!("{name} has at most {NAME_BYTES_MAX} bytes")),
        RETRY_PERIOD if !value.parse().is_ok_and(|ms| periods.contains(&ms)) => {
            Err(format!("{name} is {value}; {} to {} are allowed", periods.start(), periods.end()))
        }
        _ => Ok(()),
    }
}

/// The partitioner of an indexed topic.
#[must_use]
pub fn index_partitioner(kept: &KeptSettings) -> Option<Partitioner> {
    kept.get(KEY_INDEX)?.parse().ok()
}

/// Whether the topic is indexed, and nobody has accepted that it forgets keys.
#[must_use]
pub fn keeps_keys(kept: &KeptSettings) -> bool {
    index_partitioner(kept).is_some() && kept.get(FORGETS_KEYS).is_none_or(|value| &**value != "true")
}

impl Catalog {
    #[must_use]
    pub fn rules(&self, topic: &Topic, partition: u32) -> Rules {
        let Some(kept) = self.kept_settings(topic.id) else { return Rules::default() };
        let partitions = topic.groups.len() as u32;
        let index = |partitioner| IndexRule { partitioner, partitions, partition, keeps_keys: keeps_keys(kept) };
        Rules {
            retry_period_ms: kept.get(RETRY_PERIOD).and_then(|ms| ms.parse().ok()).unwrap_or(IDEMPOTENCY_KEY_KEPT_MS),
            required_fence: kept.get(REQUIRED_FENCE).filter(|name| !name.is_empty()).cloned(),
            index: index_partitioner(kept).map(index),
        }
    }

    pub fn indexed_topics(&self) -> impl Iterator<Item = &std::sync::Arc<Topic>> {
        self.kept
            .iter()
            .filter(|(_, kept)| index_partitioner(kept).is_some())
            .filter_map(|(id, _)| self.topic_by_id(*id))
    }

    /// `None` if the topic has no index.
    #[must_use]
    pub fn index_name(&self, topic: &Topic) -> Option<IndexName<'_>> {
        let kept = self.kept_settings(topic.id)?;
        Some(IndexName {
            topic: u128::from_le_bytes(topic.id.0) as u32,
            partitioner: index_partitioner(kept)?,
            partitions: topic.groups.len(),
            since: kept.get(INDEX_SINCE).map_or("0", |since| since),
        })
    }

    /// `None` if the topic has no index.
    #[must_use]
    pub fn index_check(&self, topic: &Topic) -> Option<IndexCheck> {
        let name = self.index_name(topic)?;
        let stored = self.kept_settings(topic.id)?.get(INDEX_CHECKED).map_or("", |checked| checked);
        let result = stored.split_once(' ').filter(|(checked, _)| IndexName::parse(checked) == Some(name));
        let parsed = || match result?.1.split_once(' ') {
            None => Some(IndexCheck::Passed),
            Some((partition, offset)) => {
                Some(IndexCheck::Misplaced { partition: partition.parse().ok()?, offset: Offset(offset.parse().ok()?) })
            }
        };
        Some(parsed().unwrap_or(IndexCheck::Pending))
    }
}

impl IndexCheck {
    /// The value of [`INDEX_CHECKED`].
    #[must_use]
    pub fn to_setting(self, index_name: IndexName<'_>) -> Option<String> {
        match self {
            IndexCheck::Pending => None,
            IndexCheck::Passed => Some(format!("{index_name} ok")),
            IndexCheck::Misplaced { partition, offset } => Some(format!("{index_name} {partition} {offset}")),
        }
    }
}
