//! What each error says, and what a caller may conclude from it.

use super::lone::id;
use crate::effects::{ProposeError, UnknownCommand};
use crate::host::{CommandError, HostError};
use crate::inbound::StepRejection;
use crate::membership::{ChangeRejection, MemberChange};
use crate::replica::ReplicaError;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Term};
use balsa_common::level::Level;
use balsa_storage::segments::SegmentsError;

const GROUP: GroupId = GroupId(7);

#[test]
fn a_command_without_a_result_says_why_and_whether_it_may_have_happened_or_may_be_tried_elsewhere_or_later() {
    use ProposeError::*;
    let (index, term, leader) = (LogIndex(9), Term(4), Some(id(2)));
    for (error, meaning, text) in [
        (NotLeader { leader, term }, "elsewhere", "replica is not the leader in term 4; the leader is 2.1"),
        (NotLeader { leader: None, term }, "elsewhere", "replica is not the leader in term 4; the leader is unknown"),
        (TransferUnderWay { to: id(3) }, "elsewhere", "leadership is being transferred to 3.1"),
        (Superseded { index, term, by: Term(5) }, "elsewhere", "entry 9 of term 4 was superseded by one of term 5"),
        (TooManyWaiting { waiting: 3, limit: 2 }, "later", "3 commands or reads are pending; the limit is 2"),
        (UncommittedFull { bytes: 3, limit: 2 }, "later", "3 bytes are queued or uncommitted; the limit is 2"),
        (
            LostLeadership { index, term, leader },
            "in doubt",
            "leadership of term 4 was lost before entry 9 was known to be committed; the leader is 2.1",
        ),
        (NoVoterThere { node: NodeId(5) }, "", "no voter of the group is on node 5"),
        (CommandTooLarge { bytes: 3, limit: 2 }, "", "command is 3 bytes; the limit is 2"),
        (ProposeError::UnknownCommand { kind: 8 }, "", "this version does not support command type 8"),
        (NoQuorum { leader, silent: Vec::new() }, "", "no majority answers; the leader is 2.1"),
        (
            NoQuorum { leader, silent: vec![id(1), id(3)] },
            "",
            "no majority answers; silent: 1.1, 3.1; the leader is 2.1",
        ),
        (Change(ChangeRejection::NoVoter), "", "no voter would remain"),
        (Removed, "elsewhere", "replica was removed from its group"),
    ] {
        let (is_overload, error) = (error.is_overload(), CommandError::from(error));
        let found = [error.may_have_happened(), error.is_not_leader(), is_overload];
        assert_eq!((found, &*error.to_string()), (["in doubt", "elsewhere", "later"].map(|it| it == meaning), text));
    }
}

#[test]
fn a_command_that_a_node_refuses_may_have_happened_only_if_it_was_handed_over() {
    use CommandError::*;
    let full = DiskFull { group: GROUP, full: vec![NodeId(2)] };
    for (error, meaning, text) in [
        (NotHosted(GROUP), "elsewhere", "this node hosts no replica of group 7"),
        (full, "", "the disk of node 2 is full: group 7 has no majority of replicas with free space above the reserve"),
        (JournalFull, "", "the WAL's backlog is at its limit; the disk cannot keep up"),
        (ShuttingDown { handed_over: false }, "", "the node is shutting down"),
        (ShuttingDown { handed_over: true }, "in doubt", "the node is shutting down"),
    ] {
        let found = [error.may_have_happened(), error.is_not_leader()];
        assert_eq!((found, &*error.to_string()), (["in doubt", "elsewhere"].map(|it| it == meaning), text));
    }
}

#[test]
fn a_host_ends_as_corruption_only_if_stored_data_is_damaged_or_gone() {
    let (group, index) = (GROUP, LogIndex(9));
    let segments = |source| HostError::Segments { group, source };
    for (error, is_corruption) in [
        (segments(SegmentsError::Corrupt { file: "2.seg".into(), position: 0, what: "a frame" }), true),
        (segments(SegmentsError::SyncFailed { file: "2.seg".into(), source: std::io::ErrorKind::Other.into() }), false),
        (HostError::Recovery { group, reason: String::new() }, true),
        (HostError::SyncHung { waited_ms: 1 }, false),
        (HostError::UnknownCommand { group, source: UnknownCommand { index, kind: 8 } }, false),
        (HostError::NewerState { group, source: ReplicaError::Newer { level: Level(9), known: Level(1) } }, false),
        (HostError::CatalogDiffers { index }, false),
    ] {
        assert_eq!(error.is_corruption(), is_corruption, "{error}");
    }
}

#[test]
fn only_what_a_late_message_of_a_sound_peer_causes_is_ordinary() {
    use StepRejection::*;
    assert!([NotLeader, MayNotCampaign, NotMember { from: id(2) }].iter().all(StepRejection::is_ordinary));
    let unsound = [
        Kind { kind: 1 },
        Malformed("term"),
        TooLarge { bytes: 2, limit: 1 },
        SecondLeader { from: id(2), term: 3, leader: id(3) },
        BeyondLog { index: 2, last: 1 },
        Forked { index: 2 },
        Snapshot { index: 2, reason: String::new() },
    ];
    assert!(!unsound.iter().any(StepRejection::is_ordinary));
}

#[test]
fn a_change_of_members_says_what_becomes_of_which_node() {
    use MemberChange::*;
    let said = [AddLearner(id(1)), Promote(id(2)), Demote(id(3)), Remove(id(4))].map(|change| change.to_string());
    assert_eq!(
        said,
        ["node 1 joins as a learner", "node 2 is promoted to voter", "node 3 is demoted to learner", "node 4 leaves"]
    );
}
