//! Topic kinds: user topics with records, and Balsa's internal topics.
//!
//! An internal topic is identified by a name that is invalid for user topics. There is one of each kind, created on
//! first use. It is hidden from topic lists, but is placed, moved and repaired like any other topic.

use balsa_common::ids::NodeId;

/// See the module's text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum TopicKind {
    Records = 0,
    /// Keys with their versions, and leases: see `state::keys`.
    Keys = 1,
    /// Consumers that share topics, and how far they have come: see `state::consumers`.
    Consumers = 2,
    /// The schema registry's changes, stored as records.
    Schemas = 3,
}

/// The most replicas of an internal topic. Five tolerate two failures.
const REPLICATION: usize = 5;

impl TopicKind {
    /// All but the users' own.
    const OF_BALSA: [TopicKind; 3] = [TopicKind::Keys, TopicKind::Consumers, TopicKind::Schemas];

    /// Whether its data is the log itself, and not a state that the log leads to.
    #[must_use]
    pub fn has_records(self) -> bool {
        matches!(self, TopicKind::Records | TopicKind::Schemas)
    }

    /// The kind of that number, if it is not that of users' topics.
    #[must_use]
    pub fn from_code(code: u8) -> Option<TopicKind> {
        TopicKind::OF_BALSA.into_iter().find(|kind| *kind as u8 == code)
    }

    /// The kind of a topic with this name.
    #[must_use]
    pub fn of(name: &str) -> TopicKind {
        TopicKind::OF_BALSA.into_iter().find(|kind| kind.name() == name).unwrap_or(TopicKind::Records)
    }

    /// The name of the one topic of this kind; empty for users' topics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            TopicKind::Records => "",
            TopicKind::Keys => ":keys",
            TopicKind::Consumers => ":consumers",
            TopicKind::Schemas => ":schemas",
        }
    }

    /// How many replicas an internal topic is to have on so many nodes: an odd number, since one more than that
    /// would outlive no further loss.
    #[must_use]
    pub fn internal_replication(nodes: impl IntoIterator<Item = NodeId>) -> u32 {
        (nodes.into_iter().count().clamp(1, REPLICATION) as u32 - 1) / 2 * 2 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::validate_topic_name;

    #[test]
    fn internal_topics_have_the_largest_odd_number_of_replicas_up_to_five() {
        let on = |nodes| TopicKind::internal_replication((0..nodes).map(NodeId));
        assert_eq!([0, 1, 2, 3, 4, 5, 7].map(on), [1, 1, 1, 3, 3, 5, 5]);
    }

    #[test]
    fn no_users_topic_can_have_the_name_of_another_kind() {
        for kind in TopicKind::OF_BALSA {
            assert!(validate_topic_name(kind.name()).is_err());
            assert_eq!((TopicKind::of(kind.name()), TopicKind::from_code(kind as u8)), (kind, Some(kind)));
        }
        assert_eq!(TopicKind::of("keys"), TopicKind::Records);
        assert_eq!(TopicKind::from_code(0), None);
    }
}
