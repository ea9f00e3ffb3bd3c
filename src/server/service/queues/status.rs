//! Collects the state of a share group's queues from the nodes that have them.

use crate::common::ids::{Offset, TopicId};
use crate::state::partition::QueueCounts;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueStatus {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: u32,
    /// All earlier records are finished.
    pub start: Offset,
    pub counts: QueueCounts,
}
