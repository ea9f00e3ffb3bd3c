//! Marks the topics that a mirror has filled. The mark is a kept setting that clients can neither see nor set.
//!
//! It decides whether a mirror may still change a topic's settings and committed offsets. Each partition decides by itself who
//! may append.

use super::view::Catalog;
use balsa_common::ids::TopicId;

pub const MIRROR_SETTING: &str = "balsa.mirror";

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

    /// Whether a topic is mirrored and not yet fully promoted.
    #[must_use]
    pub fn is_mirrored(&self, topic: TopicId) -> bool {
        self.mirror_stage(topic).is_some_and(|stage| stage != MirrorStage::Promoted)
    }
}
