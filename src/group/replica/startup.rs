//! Starts a replica from what the journal recovered, and refuses a log that contradicts itself.

use super::{check_level, Replica, ReplicaError, ReplicaOptions, TermAndVote};
use crate::contacts::Contacts;
use crate::elections::Elections;
use crate::entry;
use crate::log_time::LogTime;
use crate::log_view::LogView;
use crate::machine::StateMachine;
use crate::membership;
use crate::proposals::Proposals;
use crate::quiescence::Quiescence;
use crate::reads::Reads;
use crate::terms::TermRuns;
use balsa_common::ids::{LogIndex, Term};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::RecoveredGroup;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};
use raft::{RawNode, INVALID_ID};
use slog::{Drain, Logger};
use std::collections::VecDeque;

/// The logger for the Raft library, whose messages are useful only for debugging.
fn raft_log(log: &Logger) -> Logger {
    if log.is_debug_enabled() {
        return log.clone();
    }
    Logger::root(slog::LevelFilter::new(log.clone(), slog::Level::Error).ignore_res(), slog::o!())
}

impl<S: StateMachine> Replica<S> {
    /// Brings a replica up from what the journal recovered and the terms of what the segments keep: runs of first index
    /// and term that end at the base, the first one starting right before the first kept entry.
    ///
    /// # Errors
    /// If what was recovered contradicts itself.
    pub fn new(
        options: ReplicaOptions,
        recovered: RecoveredGroup,
        kept_terms: Vec<(LogIndex, Term)>,
        log: Logger,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::with_machine(options, recovered, None, kept_terms, log)
    }

    /// The same with the `loaded` state of the base, if the base does not contain it.
    pub(crate) fn with_machine(
        options: ReplicaOptions,
        recovered: RecoveredGroup,
        loaded: Option<S>,
        kept_terms: Vec<(LogIndex, Term)>,
        log: Logger,
    ) -> Result<Replica<S>, ReplicaError> {
        let RecoveredGroup { base, mut hard_state, entries, .. } = recovered;
        check_level::<S>(&base.state, options.level)?;
        let machine = loaded.map_or_else(|| S::restore(&base.state), Ok);
        let machine = machine.map_err(|reason| ReplicaError::State { index: base.index, reason })?;
        let terms =
            TermRuns::from_runs(&kept_terms, base.index).ok_or(ReplicaError::Unusable("terms of kept entries"))?;
        if terms.term_of(base.index) != Some(base.term) || base.index == LogIndex::ZERO {
            return Err(ReplicaError::Unusable("base"));
        }
        if !membership::is_sound(&base.conf_state) {
            return Err(ReplicaError::Unusable("configuration"));
        }
        let last = check_entries(&base, &entries)?;
        // A base moves without the hard state: its index was committed, whatever that says.
        hard_state.commit = hard_state.commit.max(base.index.0);
        if hard_state.commit > last.0 {
            return Err(ReplicaError::CommitBeyondLog { commit: LogIndex(hard_state.commit), last });
        }
        // A base is journaled together with the hard state of its term, or after it: no sound journal gives this.
        if hard_state.term < base.term.0 {
            (hard_state.term, hard_state.vote) = (base.term.0, INVALID_ID); // never voted in the base's term
        }
        if entries.last().is_some_and(|entry| entry.term > hard_state.term) {
            return Err(ReplicaError::Unusable("term: a vote may be lost"));
        }
        // What is not applied yet was stamped all the same.
        let commands = entries.iter().rev().filter(|entry| entry.entry_type() == EntryType::EntryNormal);
        let stamped = commands.map(|entry| entry::decode(&entry.data)).find_map(|payload| Some(payload?.timestamp));
        let last = base.timestamp.max(stamped.unwrap_or_default());
        let term_and_vote = TermAndVote { term: hard_state.term, vote: hard_state.vote, unsynced: None };
        let view = LogView::new(hard_state, base.conf_state.clone(), terms, entries, options.log_cache_bytes_max);
        let raw_node = RawNode::new(&options.raft_config(base.index), view, &raft_log(&log))
            .map_err(|error| ReplicaError::Raft(error.to_string()))?;
        let slack_ms = options.election_ticks as u64 * options.tick_ms;
        let mut elections = Elections::new(options.seed, options.election_ticks);
        if base.conf_state.voters == [options.id.0] && base.conf_state.voters_outgoing.is_empty() {
            elections.hurry(0, raw_node.raft.term); // there is nobody to wait for
        }
        let mut replica = Replica {
            reads: Reads::new(options.id, options.boot),
            time: LogTime::new(options.tick_ms, slack_ms, last),
            elections,
            options,
            raw_node,
            machine,
            applied: Base { state: Bytes::new(), ..base },
            milestone: None,
            proposals: Proposals::default(),
            full: None,
            ticks: 0,
            slowdown: 1,
            writing_since: 0,
            quiescence: Quiescence::default(),
            term_and_vote,
            unsynced_log: None,
            incoming: None,
            restored: None,
            installing: None,
            persisted: 0,
            answers: Vec::new(),
            view_changed: true,
            left: false,
            left_told: false,
            last_change: base.index,
            commits_written: VecDeque::new(),
            durable_commit: hard_state.commit,
            told_commit: hard_state.commit,
            contacts: Contacts::default(),
            health: None,
            may_lead: true,
            never_leads: false,
            step_down_at: None,
            deferred_transfer: None,
            led: None,
            upgrade_term: None,
            leader: INVALID_ID,
            log,
        };
        replica.meet_members();
        Ok(replica)
    }
}

/// Entries must follow the base and each other; returns the last index.
fn check_entries(base: &Base, entries: &[Entry]) -> Result<LogIndex, ReplicaError> {
    let mut last = (base.index, base.term.0);
    for entry in entries {
        if entry.index != last.0 .0 + 1 {
            return Err(ReplicaError::Gap { after: last.0, found: LogIndex(entry.index) });
        }
        if entry.term < last.1 {
            return Err(ReplicaError::Unusable("terms of entries"));
        }
        last = (LogIndex(entry.index), entry.term);
    }
    Ok(last.0)
}
