//! Tracks commits that followers have not been notified of.
//!
//! An entry is committed and acknowledged as soon as the leader sees it on a majority. Followers learn the commit index
//! with the next append. A separate message would cost as much as an append, and under load the next append follows
//! immediately. If none follows shortly, the driver sends the commit index, so that readers on followers are not
//! delayed. It skips this when many groups are affected at once; their next appends or heartbeats carry the index
//! within three ticks.

use balsa_common::ids::{GroupId, LogIndex};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a commit waits for an append that tells of it.
pub const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(5);
/// Groups told of in one moment at most.
const TOLD_MAX: usize = 16;

/// Groups led here whose followers lag behind the commit index, with the index that they knew when the moment began.
#[derive(Default)]
pub(crate) struct CommitNotices {
    told: BTreeMap<GroupId, LogIndex>,
}

impl CommitNotices {
    /// A group's followers know commits through `told` alone. True if a moment begins: [`CommitNotices::due`] is to be called
    /// when it is over.
    #[must_use]
    pub fn note(&mut self, group: GroupId, told: LogIndex) -> bool {
        let begins = self.told.is_empty();
        self.told.entry(group).or_insert(told);
        begins
    }

    /// The moment is over: the groups to tell of, unless they were told meanwhile.
    pub fn due(&mut self) -> BTreeMap<GroupId, LogIndex> {
        let due = std::mem::take(&mut self.told);
        if due.len() > TOLD_MAX {
            return BTreeMap::new(); // no mark: no simulated node leads so many groups
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_begins_with_its_first_group_and_of_many_none_is_told() {
        let mut commit_notices = CommitNotices::default();
        assert!(commit_notices.note(GroupId(7), LogIndex(3)));
        assert!(!commit_notices.note(GroupId(8), LogIndex(5)) && !commit_notices.note(GroupId(7), LogIndex(4)));
        assert_eq!(commit_notices.due(), BTreeMap::from([(GroupId(7), LogIndex(3)), (GroupId(8), LogIndex(5))]));
        for group in 0..=TOLD_MAX as u64 {
            assert_eq!(commit_notices.note(GroupId(group), LogIndex(1)), group == 0);
        }
        assert!(commit_notices.due().is_empty());
        (0..16).for_each(|group| _ = commit_notices.note(GroupId(group), LogIndex(1)));
        assert_eq!(commit_notices.due().len(), 16);
        assert!(commit_notices.note(GroupId(7), LogIndex(3)), "the next moment begins");
    }
}
