//! Leader epochs (KIP-320): which one a node reports, and whether the one in a request is current.
//!
//! A partition's epoch is the Raft term of its last known leader. A term without a leader is never reported: an isolated
//! candidate may be ahead of the real leader, and clients would then ignore that leader as outdated.
//!
//! When its epoch rises, librdkafka asks where the old one ended. If a fetch meanwhile returns later records, it takes the
//! answer for a truncation, and drops records that the application has not seen. So an epoch must rise only with an
//! election, and a fetch from before the election must fail.

use super::errors::{FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH};
use super::Handlers;
use balsa_common::ids::{GroupId, Term};
use balsa_common::limits::PARTITIONS_MAX;
use balsa_server::service::Target;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The terms that this node has reported, but the cluster metadata lacks. A leader may fail before it is recorded there.
#[derive(Clone, Default)]
pub(super) struct UnrecordedTerms(Arc<Mutex<BTreeMap<GroupId, Term>>>);

pub(super) fn to_epoch(term: Term) -> i32 {
    i32::try_from(term.0).unwrap_or(i32::MAX)
}

/// `None` if the client names no epoch. No leader has epoch 0, and some clients send it for none.
pub(super) fn to_term(epoch: i32) -> Option<Term> {
    u64::try_from(epoch).ok().filter(|epoch| *epoch > 0).map(Term)
}

impl Handlers {
    /// The term to report for a partition, given that of its leader, if it has one. It never falls while the node runs.
    pub(super) fn term_to_report(&self, group: GroupId, of_leader: Option<Term>) -> Term {
        let reads = self.service.reads();
        let mut unrecorded = self.unrecorded_terms.0.lock();
        let recorded = reads.recorded_term(group).unwrap_or_default();
        let Some(term) = unrecorded.remove(&group).max(of_leader).filter(|term| *term > recorded) else {
            return recorded;
        };
        // Nobody asks about deleted partitions again.
        if unrecorded.len() >= 2 * PARTITIONS_MAX {
            unrecorded.retain(|group, _| reads.recorded_term(*group).is_some());
        }
        unrecorded.insert(group, term);
        term
    }

    /// Refuses a request whose `current_leader_epoch` is not the local replica's term. Call it once the response is
    /// ready, because there may have been an election meanwhile.
    ///
    /// A follower that is behind the client passes, and then answers `NOT_LEADER_OR_FOLLOWER`. It may be isolated for
    /// good, and after `UNKNOWN_LEADER_EPOCH` Java's consumer would not look for another node.
    pub(super) fn check_epoch(&self, target: &Target, asked: Option<Term>) -> Result<(), i16> {
        let Some(asked) = asked else { return Ok(()) };
        match self.service.reads().local_term(target) {
            Some(local) if asked < local.term => Err(FENCED_LEADER_EPOCH),
            Some(local) if asked > local.term && local.is_leader => Err(UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }
}
