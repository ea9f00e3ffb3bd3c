//! The sessions that fit beyond the limit.

use super::*;
use balsa_common::limits::UNNAMED_SESSIONS_RESERVED;
use balsa_group::machine::Command;

#[test]
fn named_sessions_leave_a_reserve_for_unnamed_ones() {
    let full = Rejection::LimitReached { which: Bound::Sessions as u64, limit: SESSIONS_MAX as u64 };
    let open = |name: Option<&str>| {
        PartitionCommand::decode(&PartitionCommand::open_session(name.map(Into::into)).command).unwrap()
    };
    assert_eq!(PartitionCommand::level_of(&open(None).encode()), Some(Level(6)));
    for (named, unnamed) in [(SESSIONS_MAX, UNNAMED_SESSIONS_RESERVED), (1, SESSIONS_MAX - 1)] {
        let mut story = Story::new();
        (0..named).for_each(|number| _ = story.open(Some(&number.to_string())));
        if named == SESSIONS_MAX {
            assert_eq!(
                [story.refused(PartitionCommand::OpenSession { name: None }), story.refused(open(Some("new")))],
                [full; 2]
            );
        }
        (0..unnamed).for_each(|_| assert!(matches!(story.run(open(None)), CommandResult::Done { .. })));
        assert_eq!(story.refused(open(None)), full);
        story.assert_restored();
    }
}
