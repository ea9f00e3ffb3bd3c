//! Messages that wait a moment, because later traffic will probably make them unnecessary or share their cost.
//!
//! **Commit notices.** An entry is committed and acknowledged as soon as the leader sees it on a majority. Followers learn
//! the commit index with the next append. A separate message would cost as much as an append, and under load the next
//! append follows immediately. If none follows shortly, the driver sends the commit index, so that readers on followers
//! are not delayed. It skips this when many groups are affected at once; their next appends or heartbeats carry the index
//! within three ticks.
//!
//! **Messages to spare followers**, which a majority does not need; see `host/spares.rs`.

use balsa_common::ids::{GroupId, LogIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The length of a moment.
pub const SEND_DELAY: Duration = Duration::from_millis(5);
/// Groups that send a commit notice in one moment at most.
const NOTICES_MAX: usize = 16;

/// The groups that have something to send when the moment is over.
#[derive(Default)]
pub(crate) struct Delayed {
    /// With the commit index that the followers knew when the moment began.
    pub commit_notices: BTreeMap<GroupId, LogIndex>,
    pub spares: BTreeSet<GroupId>,
}

impl Delayed {
    /// Returns true if a moment begins. [`Delayed::take`] must be called when it is over.
    #[must_use]
    pub fn note(&mut self, group: GroupId, commits_told: Option<LogIndex>, has_waiting: bool) -> bool {
        let was_empty = self.is_empty();
        if let Some(told) = commits_told {
            self.commit_notices.entry(group).or_insert(told);
        }
        if has_waiting {
            self.spares.insert(group);
        }
        was_empty && !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.commit_notices.is_empty() && self.spares.is_empty()
    }

    /// Ends the moment. Some of the groups may have sent their messages meanwhile.
    pub fn take(&mut self) -> Delayed {
        let mut due = std::mem::take(self);
        if due.commit_notices.len() > NOTICES_MAX {
            due.commit_notices.clear(); // no mark: no simulated node leads so many groups
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_begins_with_its_first_message_and_keeps_the_first_index_of_each_group() {
        let (mut delayed, told) = (Delayed::default(), |index| Some(LogIndex(index)));
        assert!(!delayed.note(GroupId(7), None, false));
        assert!(delayed.note(GroupId(7), told(3), false));
        assert!(!delayed.note(GroupId(8), told(5), true) && !delayed.note(GroupId(7), told(4), false));
        let due = delayed.take();
        assert_eq!(due.commit_notices, BTreeMap::from([(GroupId(7), LogIndex(3)), (GroupId(8), LogIndex(5))]));
        assert_eq!(due.spares, BTreeSet::from([GroupId(8)]));
        assert!(delayed.note(GroupId(7), None, true), "the next moment begins");
    }

    #[test]
    fn many_groups_send_to_their_spares_but_no_commit_notices() {
        for (groups, notices) in [(16, 16), (17, 0)] {
            let mut delayed = Delayed::default();
            (0..groups).for_each(|group| _ = delayed.note(GroupId(group), Some(LogIndex(1)), true));
            let due = delayed.take();
            assert_eq!((due.commit_notices.len(), due.spares.len() as u64), (notices, groups));
        }
    }
}
