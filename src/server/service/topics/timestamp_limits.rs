//! Refuses records whose producer's timestamp is further from the node's clock than their topic allows.

use crate::service::{Cause, Target};
use balsa_batch::OpenBatch;
use balsa_common::clock::Clock;
use balsa_state::catalog::{Catalog, Topic, TIMESTAMP_AFTER_MAX, TIMESTAMP_BEFORE_MAX};
use bytes::Bytes;
use std::sync::Arc;

/// As in Kafka, the default of both settings.
const UNLIMITED_MS: u64 = i64::MAX as u64;

pub(in crate::service) struct TimestampLimits {
    before_ms: u64,
    after_ms: u64,
    clock: Clock,
}

impl TimestampLimits {
    /// `None` if there is no limit, or if readers see the append time anyway.
    pub fn of(catalog: &Catalog, topic: &Topic, clock: &Clock) -> Option<Arc<TimestampLimits>> {
        let kept = catalog.kept_settings(topic.id).filter(|_| !topic.settings.has_log_time)?;
        let limit = |name: &str| kept.get(name).and_then(|value| value.parse().ok()).unwrap_or(UNLIMITED_MS);
        let before_ms = limit(TIMESTAMP_BEFORE_MAX);
        let after_ms = limit(TIMESTAMP_AFTER_MAX);
        let is_limited = before_ms.min(after_ms) < UNLIMITED_MS;
        is_limited.then(|| Arc::new(TimestampLimits { before_ms, after_ms, clock: clock.clone() }))
    }
}

impl Target {
    /// Checks a valid batch. A record without a timestamp passes.
    pub(in crate::service) fn check_timestamps(&self, batch: &Bytes) -> Result<(), Cause> {
        let Some(limits) = &self.timestamp_limits else { return Ok(()) };
        let now = limits.clock.now().0;
        let allowed = now.saturating_sub(limits.before_ms)..=now.saturating_add(limits.after_ms);
        let open = OpenBatch::of(batch)?;
        let stored = open.records()?;
        let timestamps = (0..).zip(&stored).filter_map(|(number, record)| Some((number, open.create_time(record)?)));
        let outside = Vec::from_iter(timestamps.filter(|(_, timestamp)| !allowed.contains(timestamp)));
        let Some(&(_, timestamp)) = outside.first() else { return Ok(()) };
        let (setting, limit_ms) = match timestamp < now {
            true => (TIMESTAMP_BEFORE_MAX, limits.before_ms),
            false => (TIMESTAMP_AFTER_MAX, limits.after_ms),
        };
        let what = format!(
            "timestamp {timestamp} is {} ms from the node's clock, but topic {:?} has {setting}={limit_ms}",
            timestamp.abs_diff(now),
            self.topic.name
        );
        Err(Cause::TimestampOutOfRange { what, records: outside.into_iter().map(|(number, _)| number).collect() })
    }
}
