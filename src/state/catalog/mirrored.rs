//! Marks the topics that a mirror has filled. The mark is a kept setting that clients can neither see nor set.
//!
//! It decides whether a mirror may still change a topic's settings and committed offsets. Each partition decides by itself who
//! may append.
//!
//! Two more such marks stop a topic that has moved to another cluster, and say which partitions inherit fences.

use super::view::Catalog;
use super::KeptSettings;
use balsa_common::ids::TopicId;

pub const MIRROR_SETTING: &str = "balsa.mirror";
/// Set while a topic refuses appends, because a promotion has moved it to another cluster.
pub const MOVED_SETTING: &str = "balsa.moved";
/// The number of partitions before any were added.
pub const INITIAL_PARTITIONS_SETTING: &str = "balsa.initial.partitions";

/// Whether a partition was added later, and so takes a fence that it has not seen from the first one.
#[must_use]
pub fn inherits_fences(kept: &KeptSettings, partition: u32) -> bool {
    kept.get(INITIAL_PARTITIONS_SETTING)
        .and_then(|count| count.parse().ok())
        .is_some_and(|count: u32| partition >= count)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MirrorStage {
    Copying = 1,
    /// Only the promotion may copy committed offsets.
    Promoting = 2,
    Promoted = 3,
}

impl MirrorStage {
    pub const ALL: [MirrorStage; 3] = [MirrorStage::Copying, MirrorStage::Promoting, MirrorStage::Promoted];

    /// As it is stored.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            MirrorStage::Copying => "copying",
            MirrorStage::Promoting => "promoting",
            MirrorStage::Promoted => "promoted",
        }
    }
}

impl Catalog {
    /// `None` for a topic that was never mirrored.
    #[must_use]
    pub fn mirror_stage(&self, topic: TopicId) -> Option<MirrorStage> {
        let name = self.kept_settings(topic)?.get(MIRROR_SETTING)?;
        MirrorStage::ALL.into_iter().find(|stage| stage.name() == &**name)
    }

    #[must_use]
    pub fn has_moved(&self, topic: TopicId) -> bool {
        self.kept_settings(topic).is_some_and(|kept| kept.contains_key(MOVED_SETTING))
    }

    /// Whether a topic is mirrored and not yet fully promoted.
    #[must_use]
    pub fn is_mirrored(&self, topic: TopicId) -> bool {
        self.mirror_stage(topic).is_some_and(|stage| stage != MirrorStage::Promoted)
    }
}
