//! The settings of a share group, decoded from the catalog.

use std::sync::Arc;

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
    /// `None`: the default of the worker's protocol.
    pub start: Option<QueueStart>,
    /// `None`: the default of the worker's protocol.
    pub reads_committed: Option<bool>,
    pub dead_letters: Option<Arc<str>>,
    /// Whether a dead letter contains the record.
    pub copies_records: bool,
}
