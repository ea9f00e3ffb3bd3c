//! Validates peer messages before Raft sees them. Raft 0.7 aborts on many messages that a correct peer never sends, and
//! a message must never kill the process.
//!
//! The sender's identity was checked when it connected. Delayed and duplicate messages pass, because Raft handles them.
//! Those that it mishandles are corrected rather than rejected, see [`repair`].

use super::cap::JournalCap;
use super::reads::CONTEXT_LEN;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::limits::{ENTRY_BYTES_MAX, RAFT_MESSAGE_BYTES_MAX};
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{Raft, StateRole, Storage};

/// Largest index or term taken from outside: beyond any log, and far from overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// How far a message's term may be ahead: more elections than a replica can have missed. One message with a term near
/// the last one would leave its group without terms to elect anybody in.
const TERM_LEAP_MAX: u64 = 1 << 32;

/// Whether a message holds a snapshot for which a disk with so many free bytes has no room; it needs `beside` more than
/// its own. Such a one is dropped, and its leader sends it again: a replica that waited for room with a snapshot in
/// hand would not even vote. No mark: a disk of a simulation is seldom so full at the moment when a snapshot comes.
#[must_use]
pub fn lacks_room(message: &Message, free_bytes: u64, beside: u64) -> bool {
    let bytes = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len() as u64);
    bytes > 0 && free_bytes < bytes + beside
}

/// Whether a message brings entries to a journal whose disk is behind: in memory they would pile up. Such a message is
/// dropped, and its leader sends it again. What is waited for is the disk alone, and no commit: nodes that are all
/// behind still get on. The catalog's entries are few.
#[must_use]
pub(crate) fn overloads(cap: &JournalCap, group: GroupId, message: &Message) -> bool {
    let bytes = message.entries.iter().map(|entry| entry.data.len()).sum();
    brings_entries(message) && group != GroupId::CATALOG && cap.is_behind(group, bytes)
}

/// Whether a message brings more entries than its Raft group may add to a journal that is over its cap. Otherwise they
/// are counted.
pub(crate) fn exceeds_share(cap: &mut JournalCap, group: GroupId, message: &Message) -> bool {
    brings_entries(message) && !cap.take_share(group, message.entries.iter().map(|entry| entry.data.len()).sum())
}

/// Whether a message brings any. Those that ask for a read, and that answer it, carry its context as an entry.
#[must_use]
pub(crate) fn brings_entries(message: &Message) -> bool {
    message.msg_type() == MessageType::MsgAppend && !message.entries.is_empty()
}

/// Whether a message may bring its entries into the journal of a full disk. Beyond the journal's cap they would pile up
/// in memory, too: nothing moves to segments. Such a message is dropped, and its leader sends it again. What the
/// catalog is told is little, and may make room; and so is what comes for a group that is `stuck` without this node,
/// since no majority has room: its leader takes in no more records, but its own first entry, without which nobody can
/// read, and trims.
pub(crate) fn goes_by(cap: &mut JournalCap, group: GroupId, stuck: bool, message: &Message) -> bool {
    let bytes = message.entries.iter().map(|entry| entry.data.len()).sum();
    !brings_entries(message) || cap.lets_by(group, stuck || group == GroupId::CATALOG, bytes)
}

/// Why a message was not taken. Nothing happened to the replica.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StepRejection {
    /// It is for another replica, or from this one.
    #[error("message from replica {from} to replica {to} reached replica {me}")]
    Misdirected {
        /// Its sender.
        from: ReplicaId,
        /// Its receiver.
        to: ReplicaId,
        /// This replica.
        me: ReplicaId,
    },
    /// Raft sends no such message from node to node, or this version doesn't.
    #[error("message type {kind} is not valid between peers")]
    Kind {
        /// The kind's number.
        kind: i32,
    },
    /// A field has a value that no sound peer sends.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// Its entries exceed what one message may hold.
    #[error("message has {bytes} bytes of entries; the limit is {limit}")]
    TooLarge {
        /// Their size.
        bytes: u64,
        /// The bound.
        limit: u64,
    },
    /// Another replica leads the same term. One of the two has lost its vote.
    #[error("replica {from} claims to lead term {term}, which replica {leader} leads")]
    SecondLeader {
        /// The sender.
        from: ReplicaId,
        /// The term.
        term: u64,
        /// Who leads it.
        leader: ReplicaId,
    },
    /// It speaks of entries as held here that are not: this replica's log, or the sender's, has lost some.
    #[error("message treats entry {index} as replicated, but the log ends at {last}")]
    BeyondLog {
        /// The index.
        index: u64,
        /// Where the log ends.
        last: u64,
    },
    /// The leader has another entry where this replica has committed one: a majority voted with older copies of its disks.
    #[error("the leader's entry {index} differs from the one that this replica has committed")]
    Forked {
        /// The index.
        index: u64,
    },
    /// A snapshot that can't be taken up.
    #[error("snapshot at {index} is unusable: {reason}")]
    Snapshot {
        /// Its index.
        index: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// A read is asked of the leader, over one hop, and this replica does not lead.
    #[error("replica is not the leader, and a read is forwarded only once")]
    NotLeader,
    /// Asked to campaign at once, but it must not now.
    #[error("replica may not campaign now")]
    MayNotCampaign,
    /// Not from a member, as far as this replica knows.
    #[error("response from replica {from}, which is not a member")]
    NotMember {
        /// The sender.
        from: ReplicaId,
    },
}

impl StepRejection {
    /// Whether sound peers cause this in the ordinary course of things, by a message that comes late. Not worth a
    /// warning.
    #[must_use]
    pub(crate) fn is_ordinary(&self) -> bool {
        match self {
            StepRejection::NotLeader | StepRejection::MayNotCampaign | StepRejection::NotMember { .. } => true,
            // For, or from, an earlier replica of the same node.
            StepRejection::Misdirected { from, to, me } => to.node() == me.node() && from.node() != me.node(),
            StepRejection::Kind { .. }
            | StepRejection::Malformed(_)
            | StepRejection::TooLarge { .. }
            | StepRejection::SecondLeader { .. }
            | StepRejection::BeyondLog { .. }
            | StepRejection::Forked { .. }
            | StepRejection::Snapshot { .. } => false,
        }
    }
}

/// Holds a message against the rules. Returns its kind.
///
/// # Errors
/// The rule it breaks.
pub(super) fn check<T: Storage>(raft: &Raft<T>, message: &Message) -> Result<MessageType, StepRejection> {
    if message.to != raft.id || message.from == raft.id || message.from == 0 {
        let [from, to, me] = [message.from, message.to, raft.id].map(ReplicaId);
        return Err(StepRejection::Misdirected { from, to, me });
    }
    let kind = MessageType::try_from(message.msg_type).map_err(|_| StepRejection::Kind { kind: message.msg_type })?;
    check_fields(kind, message)?;
    if message.term > raft.term + TERM_LEAP_MAX {
        return Err(StepRejection::Malformed("the term is implausibly far ahead"));
    }
    match kind {
        MessageType::MsgAppend => {
            check_leader(raft, message)?;
            check_entries(message)?;
            check_same_history(raft, message)?;
        }
        MessageType::MsgHeartbeat => {
            check_leader(raft, message)?;
            check_within_log(raft, message.term >= raft.term, message.commit)?;
        }
        MessageType::MsgSnapshot => {
            check_leader(raft, message)?;
            if message.get_snapshot().get_metadata().index > NUMBER_MAX {
                return Err(StepRejection::Malformed("an index or term is out of range"));
            }
        }
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
            let answers = message.term == raft.term && raft.state == StateRole::Leader;
            check_within_log(raft, answers && !message.reject, message.index)?;
            check_within_log(raft, answers, message.commit)?;
        }
        MessageType::MsgReadIndex if raft.state != StateRole::Leader => return Err(StepRejection::NotLeader),
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => check_read(message)?,
        MessageType::MsgTimeoutNow => {
            if message.term > raft.term || (message.term == raft.term && message.from != raft.leader_id) {
                return Err(StepRejection::Malformed("only a replica's leader may ask it to campaign"));
            }
        }
        MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => {}
        // Local to a node; proposals and transfers are asked of leaders only, by means of our own.
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader => return Err(StepRejection::Kind { kind: message.msg_type }),
    }
    Ok(kind)
}

/// Corrects messages that Raft 0.7 mishandles. `None` if the message should be dropped.
///
/// A delayed rejection could lower a leader's next index to or below the follower's match index (fixed only on raft's
/// master branch). So a rejection at or below the match index is dropped, and one above it is clamped to it.
///
/// A delayed pre-vote grant was counted for the current campaign, although it was given for an earlier term, before the
/// voter knew of the log or the leader that would make it refuse (Ongaro 2014, 9.6). A grant carries the requested
/// term; a rejection carries its sender's own term, and is left to Raft.
pub(super) fn repair<T: Storage>(raft: &Raft<T>, mut message: Message) -> Option<Message> {
    let grants = message.msg_type() == MessageType::MsgRequestPreVoteResponse && !message.reject;
    if grants && message.term != raft.term + 1 {
        return None;
    }
    let rejects = message.msg_type() == MessageType::MsgAppendResponse && message.reject;
    if !rejects || raft.state != StateRole::Leader || message.term != raft.term {
        return Some(message);
    }
    let matched = raft.prs().get(message.from).map_or(0, |progress| progress.matched);
    if matched > 0 && message.index <= matched {
        return None;
    }
    if message.reject_hint < matched {
        message.reject_hint = matched;
        message.log_term = 0;
    }
    Some(message)
}

fn check_fields(kind: MessageType, message: &Message) -> Result<(), StepRejection> {
    let numbers =
        [message.term, message.log_term, message.index, message.commit, message.reject_hint, message.commit_term];
    if numbers.iter().any(|number| *number > NUMBER_MAX) {
        return Err(StepRejection::Malformed("an index or term is out of range"));
    }
    // Raft takes a message of term zero for a local one, except reads, which carry none.
    if (message.term == 0) != (kind == MessageType::MsgReadIndex) {
        return Err(StepRejection::Malformed("term"));
    }
    if message.request_snapshot != 0 {
        return Err(StepRejection::Malformed("snapshot requests are not supported"));
    }
    if (kind == MessageType::MsgSnapshot) != message.snapshot.is_some() {
        return Err(StepRejection::Malformed("snapshot"));
    }
    let may_hold_entries =
        matches!(kind, MessageType::MsgAppend | MessageType::MsgReadIndex | MessageType::MsgReadIndexResp);
    if !may_hold_entries && !message.entries.is_empty() {
        return Err(StepRejection::Malformed("entries"));
    }
    if message.context.len() > CONTEXT_LEN {
        return Err(StepRejection::Malformed("context"));
    }
    Ok(())
}

fn check_leader<T: Storage>(raft: &Raft<T>, message: &Message) -> Result<(), StepRejection> {
    let leader = if raft.state == StateRole::Leader { raft.id } else { raft.leader_id };
    if message.term == raft.term && leader != 0 && leader != message.from {
        // Not within the budget of damage: a vote was lost.
        let (from, leader) = (ReplicaId(message.from), ReplicaId(leader));
        return Err(StepRejection::SecondLeader { from, term: message.term, leader });
    }
    Ok(())
}

fn check_within_log<T: Storage>(raft: &Raft<T>, applies: bool, index: u64) -> Result<(), StepRejection> {
    let last = raft.raft_log.last_index();
    if applies && index > last {
        return Err(StepRejection::BeyondLog { index, last });
    }
    Ok(())
}

/// Raft acknowledges an append below its commit index unseen, and so would vouch for entries that it does not have.
fn check_same_history<T: Storage>(raft: &Raft<T>, message: &Message) -> Result<(), StepRejection> {
    let log = &raft.raft_log;
    let theirs = message.entries.iter().map(|entry| (entry.index, entry.term));
    let theirs = [(message.index, message.log_term)].into_iter().chain(theirs);
    // A deposed leader may have entries that were replaced.
    let last_committed = theirs.take_while(|(index, _)| *index <= log.committed).last();
    match last_committed.filter(|_| message.term >= raft.term) {
        Some((index, term)) if log.term(index).is_ok_and(|own| own != 0 && own != term) => {
            Err(StepRejection::Forked { index })
        }
        _ => Ok(()),
    }
}

fn check_read(message: &Message) -> Result<(), StepRejection> {
    match &message.entries[..] {
        [entry] if entry.data.len() == CONTEXT_LEN => Ok(()),
        _ => Err(StepRejection::Malformed("a read must have exactly one context")),
    }
}

fn check_entries(message: &Message) -> Result<(), StepRejection> {
    let limit = RAFT_MESSAGE_BYTES_MAX + ENTRY_BYTES_MAX as u64;
    let bytes: u64 = message.entries.iter().map(|entry| entry.data.len() as u64).sum();
    if bytes > limit {
        return Err(StepRejection::TooLarge { bytes, limit });
    }
    // Raft 0.7 gives term 0 to whatever its log does not hold: such an append would match anywhere past the log's end,
    // and abort there. Every log starts behind an entry that has a term.
    if message.log_term == 0 {
        return Err(StepRejection::Malformed("an append must identify the preceding entry"));
    }
    let mut previous = (message.index, message.log_term);
    for entry in &message.entries {
        if entry.index != previous.0 + 1 || entry.term < previous.1 || entry.term > message.term {
            return Err(StepRejection::Malformed("entries are not consecutive"));
        }
        check_entry(entry)?;
        previous = (entry.index, entry.term);
    }
    Ok(())
}

fn check_entry(entry: &Entry) -> Result<(), StepRejection> {
    if entry.data.len() > ENTRY_BYTES_MAX || !entry.context.is_empty() {
        return Err(StepRejection::Malformed("entry"));
    }
    match EntryType::try_from(entry.entry_type) {
        Ok(EntryType::EntryNormal) => Ok(()),
        Ok(EntryType::EntryConfChangeV2) if ConfChangeV2::decode(entry.data.clone()).is_ok() => Ok(()),
        _ => Err(StepRejection::Malformed("invalid entry type")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_storage::journal::GroupWrite;
    use raft::eraftpb::Snapshot;

    #[test]
    fn only_a_snapshot_needs_room_and_it_needs_its_own_bytes_and_some() {
        let snapshot = Snapshot { data: vec![0; 100].into(), ..Snapshot::default() };
        let with_snapshot = Message { snapshot: Some(Box::new(snapshot)), ..Message::default() };
        assert!(lacks_room(&with_snapshot, 149, 50));
        assert!(!lacks_room(&with_snapshot, 150, 50));
        let vote = Message { snapshot: Some(Box::default()), ..Message::default() };
        assert!(!lacks_room(&vote, 0, 50) && !lacks_room(&Message::default(), 0, 50));
    }

    /// Or followers on full disks would never be told from where they can answer reads.
    #[test]
    fn beyond_the_cap_an_append_waits_unless_its_group_is_stuck_and_a_read_never_does() {
        let of_kind = |kind: MessageType| {
            let entry = Entry { data: vec![7; 20].into(), ..Entry::default() };
            let mut message = Message { entries: vec![entry], ..Message::default() };
            message.set_msg_type(kind);
            message
        };
        let (append, group) = (of_kind(MessageType::MsgAppend), GroupId(7));
        let mut cap = JournalCap::new(64 << 10, 1);
        assert!(goes_by(&mut cap, group, false, &append));
        cap.reported(true);
        assert!(!goes_by(&mut cap, group, false, &append));
        assert!(goes_by(&mut cap, group, true, &append) && goes_by(&mut cap, GroupId::CATALOG, false, &append));
        while goes_by(&mut cap, group, true, &append) {}
        assert!(!overloads(&cap, group, &append));
        let write = GroupWrite { entries: append.entries.clone(), ..GroupWrite::default() };
        cap.adds(&write, false);
        cap.submitted(0);
        assert!(overloads(&cap, group, &append) && !overloads(&cap, GroupId::CATALOG, &append));
        for kind in [MessageType::MsgReadIndex, MessageType::MsgReadIndexResp] {
            assert!(goes_by(&mut cap, group, false, &of_kind(kind)) && !overloads(&cap, group, &of_kind(kind)));
        }
    }
}
