//! The settings of a share group, decoded from the catalog.

use super::WorkQueues;
use balsa_state::catalog::GroupSettings;
use balsa_state::partition::Queue;
use std::sync::Arc;

/// The text is stored as it was given.
const DURATION_BYTES_MAX: usize = 64;

/// Where a new queue begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueueStart {
    Earliest,
    Latest,
    Ago { ms: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueSettings {
    pub session_ms: u32,
    pub heartbeat_ms: u32,
    pub lock_ms: u32,
    pub deliveries_max: u8,
    /// Per partition.
    pub in_flight_max: u32,
    pub may_renew: bool,
    /// `None`: the earliest record, except for Kafka's workers in a group without [safe defaults](Queue::has_safe_defaults).
    pub start: Option<QueueStart>,
    /// `None`: yes, with the same exception.
    pub reads_committed: Option<bool>,
    pub dead_letters: Option<Arc<str>>,
    /// Whether a dead letter contains the record.
    pub copies_records: bool,
    /// Whether failed records stay in their queue, because they neither get a dead letter nor may be dropped.
    pub keeps_failed: bool,
}

impl QueueSettings {
    /// The limit of a queue's records in flight. Kept records take no locks away, so only the state machine's bound stops
    /// a queue that has many of them.
    pub(super) fn in_flight_max_of(&self, queue: &Queue) -> u32 {
        let kept = if self.keeps_failed { queue.counts(queue.first_unread()).failed } else { 0 };
        self.in_flight_max + kept as u32
    }
}

impl WorkQueues<'_> {
    /// As this node has applied them. It does not authorize.
    #[must_use]
    pub fn queue_settings(self, group: &str) -> QueueSettings {
        let settings = self.router.catalog().group_settings(group);
        QueueSettings {
            session_ms: settings.share_session_ms(),
            heartbeat_ms: settings.share_heartbeat_ms(),
            lock_ms: settings.number(GroupSettings::LOCK),
            deliveries_max: settings.number(GroupSettings::DELIVERIES) as u8,
            in_flight_max: settings.number(GroupSettings::IN_FLIGHT),
            may_renew: settings.is_enabled(GroupSettings::RENEW),
            start: settings.get(GroupSettings::START).and_then(QueueStart::parse),
            reads_committed: settings.get(GroupSettings::ISOLATION).map(|level| level == "read_committed"),
            dead_letters: settings.dead_letter_topic().cloned(),
            copies_records: settings.is_enabled(GroupSettings::COPY_RECORDS),
            keeps_failed: settings.keeps_failed(),
        }
    }
}

impl QueueStart {
    /// Reads a value of `share.auto.offset.reset`.
    pub(in crate::service) fn parse(value: &str) -> Option<QueueStart> {
        match value {
            "earliest" => Some(QueueStart::Earliest),
            "latest" => Some(QueueStart::Latest),
            _ => duration_ms(value.strip_prefix("by_duration:")?).map(|ms| QueueStart::Ago { ms }),
        }
    }
}

/// Reads ISO 8601's `PnDTnHnMn.nS`, in either case. As in Kafka, there are no weeks, months or years.
fn duration_ms(text: &str) -> Option<u64> {
    if text.len() > DURATION_BYTES_MAX || text.ends_with(['P', 'p', 'T', 't']) {
        return None;
    }
    let text = text.strip_prefix(['P', 'p'])?;
    let (days, time) = text.split_once(['T', 't']).unwrap_or((text, ""));
    sum_ms(days, &[('D', 86_400)])?.checked_add(sum_ms(time, &[('H', 3_600), ('M', 60), ('S', 1)])?)
}

/// Adds up numbers that are followed by these units, in this order. Only seconds may have a fraction.
fn sum_ms(mut text: &str, units: &[(char, u64)]) -> Option<u64> {
    let mut sum = 0_u64;
    for &(unit, seconds) in units {
        let Some((number, rest)) = text.split_once([unit, unit.to_ascii_lowercase()]) else { continue };
        let (whole, fraction) = number.split_once(['.', ',']).filter(|_| seconds == 1).unwrap_or((number, ""));
        sum = sum.checked_add(whole.parse::<u64>().ok()?.checked_mul(seconds * 1_000)?)?;
        let mut digit_ms = 100;
        for digit in fraction.chars() {
            sum = sum.checked_add(u64::from(digit.to_digit(10)?) * digit_ms)?;
            digit_ms /= 10;
        }
        text = rest;
    }
    text.is_empty().then_some(sum)
}
