//! Converts the outcomes of forwarded commands to and from the peer protocol.

use super::handle::{CommitResult, Committed};
use super::CommandError;
use crate::effects::ProposeError;
use balsa_common::results::CommandResult;
use balsa_peers::{wire, ForwardError, NotSent, Responder};
use bytes::{Bytes, BytesMut};

/// What a failure's code on the wire says. The numbers are part of the protocol between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
enum FailureCode {
    /// It did not happen; another node leads, or none does.
    NotLeader = 1,
    /// It did not happen; too much is under way.
    Overloaded = 2,
    /// It did not happen; the disks are full.
    DiskFull = 3,
    /// It did not happen, and won't if it is tried again.
    Refused = 4,
    /// It may have happened.
    Unknown = 5,
}

/// Responds to a command that another node forwarded.
pub(super) fn answer(responder: Responder, outcome: CommitResult) {
    responder.answer(outcome.map(|committed| applied(&committed)).map_err(|error| failure(&error)));
}

fn applied(committed: &Committed) -> wire::Applied {
    let mut result = BytesMut::with_capacity(CommandResult::ENCODED_LEN);
    committed.result.encode(&mut result);
    wire::Applied {
        index: committed.index.0,
        term: committed.term.0,
        timestamp_ms: committed.timestamp.0,
        verdict: result.freeze(),
        chain: Bytes::copy_from_slice(&committed.chain.0),
        answer: committed.answer.clone(),
    }
}

fn failure(error: &CommandError) -> wire::Failure {
    let code = match error {
        error if error.may_have_happened() => FailureCode::Unknown,
        CommandError::DiskFull { .. } => FailureCode::DiskFull,
        CommandError::JournalFull => FailureCode::Overloaded,
        CommandError::NotHosted(_) | CommandError::DiskHangs | CommandError::ShuttingDown { .. } => {
            FailureCode::NotLeader
        }
        CommandError::Propose(error) if error.is_overload() => FailureCode::Overloaded,
        CommandError::Propose(error) if error.is_not_leader() => FailureCode::NotLeader,
        CommandError::Propose(_) => FailureCode::Refused,
    };
    let (leader_replica, term) = match error {
        CommandError::Propose(ProposeError::NotLeader { leader, term }) => {
            (leader.map_or(0, |leader| leader.0), term.0)
        }
        _ => (0, 0),
    };
    wire::Failure { code: code as u32, leader_replica, term, detail: 0 }
}

/// Whether a forwarded command may take effect despite the error. An unknown code from a later version counts as yes.
#[must_use]
pub fn may_have_happened(error: &ForwardError) -> bool {
    match error {
        ForwardError::NotSent(_) => false,
        ForwardError::Broken { .. } => true,
        ForwardError::Failure { failure, .. } => failure.code == 0 || failure.code >= FailureCode::Unknown as u32,
    }
}

/// Whether a forwarded command failed because of overload.
#[must_use]
pub fn is_overload(error: &ForwardError) -> bool {
    match error {
        ForwardError::NotSent(NotSent::Overloaded { .. }) => true,
        ForwardError::Failure { failure, .. } => failure.code == FailureCode::Overloaded as u32,
        ForwardError::NotSent(_) | ForwardError::Broken { .. } => false,
    }
}

/// Whether a forwarded command did not happen, and may succeed on another node or a little later.
#[must_use]
pub fn is_not_leader(error: &ForwardError) -> bool {
    match error {
        ForwardError::NotSent(not_sent) => !matches!(not_sent, NotSent::Overloaded { .. }),
        ForwardError::Failure { failure, .. } => failure.code == FailureCode::NotLeader as u32,
        ForwardError::Broken { .. } => false,
    }
}

/// Whether a forwarded command failed because the disks are full.
#[must_use]
pub fn is_disk_full(error: &ForwardError) -> bool {
    matches!(error, ForwardError::Failure { failure, .. } if failure.code == FailureCode::DiskFull as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{GroupId, NodeId, ReplicaId, Term};

    const NODE: NodeId = NodeId(2);

    /// All that the sender makes of it. Nothing: it did not happen, and another try is of no use.
    fn meaning(error: &ForwardError) -> String {
        let all = [
            (may_have_happened(error), "in doubt"),
            (is_not_leader(error), "elsewhere"),
            (is_overload(error), "later"),
            (is_disk_full(error), "full"),
        ];
        all.into_iter().filter_map(|(holds, word)| holds.then_some(word)).collect()
    }

    #[test]
    fn a_failure_keeps_its_meaning_and_its_code_between_nodes() {
        let (group, leader) = (GroupId(1), Some(ReplicaId(5)));
        let not_leader = CommandError::from(ProposeError::NotLeader { leader, term: Term(7) });
        assert_eq!(failure(&not_leader), wire::Failure { code: 1, leader_replica: 5, term: 7, detail: 0 });
        for (error, code, expected) in [
            (not_leader, 1, "elsewhere"),
            (ProposeError::TransferUnderWay { to: ReplicaId(5) }.into(), 1, "elsewhere"),
            (CommandError::NotHosted(group), 1, "elsewhere"),
            (CommandError::ShuttingDown { handed_over: false }, 1, "elsewhere"),
            (CommandError::JournalFull, 2, "later"),
            (ProposeError::TooManyWaiting { waiting: 2, limit: 1 }.into(), 2, "later"),
            (ProposeError::UncommittedFull { bytes: 2, limit: 1 }.into(), 2, "later"),
            (CommandError::DiskFull { group, full: vec![NODE] }, 3, "full"),
            (ProposeError::CommandTooLarge { bytes: 2, limit: 1 }.into(), 4, ""),
            (CommandError::ShuttingDown { handed_over: true }, 5, "in doubt"),
        ] {
            let failure = failure(&error);
            assert_eq!((failure.code, &*meaning(&ForwardError::Failure { node: NODE, failure })), (code, expected));
        }
    }

    #[test]
    fn only_what_was_never_sent_or_was_refused_in_known_words_did_not_happen() {
        let coded = |code| ForwardError::Failure { node: NODE, failure: wire::Failure { code, ..Default::default() } };
        for (error, expected) in [
            (NotSent::Unknown { node: NODE }.into(), "elsewhere"),
            (NotSent::NotConnected { node: NODE }.into(), "elsewhere"),
            (NotSent::Overloaded { node: NODE, held: 2, limit: 1 }.into(), "later"),
            (ForwardError::Broken { node: NODE }, "in doubt"),
            (coded(0), "in doubt"),
            (coded(6), "in doubt"),
        ] {
            assert_eq!(meaning(&error), expected, "{error}");
        }
    }

    #[test]
    fn a_result_goes_back_with_each_of_its_fields() {
        use balsa_common::ids::{Digest, LogIndex, TimestampMs};
        let result = CommandResult::Done { value: 4, extra: 5 };
        let (index, term, timestamp, chain) = (LogIndex(1), Term(2), TimestampMs(3), Digest([6; 32]));
        let sent = applied(&Committed { index, term, timestamp, result, chain, answer: "answer".into() });
        assert_eq!((sent.index, sent.term, sent.timestamp_ms, &sent.chain[..]), (1, 2, 3, &[6; 32][..]));
        assert_eq!((CommandResult::decode(&mut &sent.verdict[..]), sent.answer), (Some(result), "answer".into()));
    }
}
