//! Pending proposals: commands are queued for the current turn, and then wait until their entry is applied.
//!
//! Raft never proposes an entry twice, so (index, term) identifies it permanently. Once a *different* entry is applied
//! at that index, the command did not happen and never will. Until then a deposed leader cannot know the outcome, so it
//! waits for a bounded time and then responds "may have happened". Coalescing commands changes no outcome: each has its
//! own result.

use super::effects::{Answer, ProposeError, Token};
use super::entry::{Commands, HEADER_LEN};
use balsa_common::ids::{Digest, LogIndex, ReplicaId, Term, TimestampMs};
use balsa_common::limits::{ENTRY_COALESCED_BYTES_MAX, ENTRY_COMMANDS_MAX};
use balsa_common::results::CommandResult;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The commands of one turn that go into one entry, with their waiting callers.
pub(super) struct Batch {
    pub(super) commands: Vec<Commands>,
    pub(super) tokens: Vec<TokenWaiter>,
}

/// A caller that waits for some commands.
#[derive(Clone, Copy)]
pub(super) struct TokenWaiter {
    pub(super) token: Token,
    pub(super) commands: u32,
}

/// The callers that wait for one entry.
struct Waiting {
    /// They wait for the entry's commands, in order.
    tokens: Vec<TokenWaiter>,
    proposed_tick: u64,
}

/// What applying an entry came to, for those who wait for it.
#[derive(Clone, Copy)]
pub(super) struct AppliedEntry<'a> {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) timestamp: TimestampMs,
    pub(super) chain: Digest,
    /// One for each command.
    pub(super) results: &'a [CommandResult],
    /// The same, or nothing if none of them says anything besides its result.
    pub(super) answers: &'a [Bytes],
}

/// All commands under way in one replica.
#[derive(Default)]
pub(super) struct Proposals {
    queue: VecDeque<(Commands, Token)>,
    queued_bytes: u64,
    waiting: BTreeMap<(LogIndex, Term), Waiting>,
    /// Commands in `queue`.
    queued_count: usize,
    /// Commands in `waiting`.
    waiting_count: usize,
    /// When the leadership ended under which the waiting ones were proposed, if it did.
    lost_at_tick: Option<u64>,
}

impl Proposals {
    /// Commands queued or waiting.
    pub(super) fn count(&self) -> usize {
        self.queued_count + self.waiting_count
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Bytes of the queued commands.
    pub(super) fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    pub(super) fn enqueue(&mut self, commands: Commands, token: Token) {
        self.queued_bytes += commands.entry_len() as u64;
        self.queued_count += commands.count() as usize;
        self.queue.push_back((commands, token));
    }

    /// The next commands that share an entry: as many as its bounds allow, at least one.
    pub(super) fn next_batch(&mut self) -> Option<Batch> {
        let room = self.queue.len().min(ENTRY_COMMANDS_MAX);
        let mut batch = Batch { commands: Vec::with_capacity(room), tokens: Vec::with_capacity(room) };
        let (mut bytes, mut count) = (HEADER_LEN, 0);
        while let Some((commands, _)) = self.queue.front() {
            bytes += commands.entry_len();
            count += commands.count();
            let full = bytes > ENTRY_COALESCED_BYTES_MAX || count as usize > ENTRY_COMMANDS_MAX;
            if full && !batch.commands.is_empty() {
                break;
            }
            let (commands, token) = self.queue.pop_front()?;
            self.queued_bytes -= commands.entry_len() as u64;
            self.queued_count -= commands.count() as usize;
            batch.tokens.push(TokenWaiter { token, commands: commands.count() });
            batch.commands.push(commands);
        }
        (!batch.commands.is_empty()).then_some(batch)
    }

    /// Whether anybody waits for an entry. Nobody does at a follower.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Refuses all that is still queued: it was never proposed.
    pub(super) fn refuse_queued(&mut self, error: &ProposeError, answers: &mut Vec<(Token, Answer)>) {
        (self.queued_bytes, self.queued_count) = (0, 0);
        answers.extend(self.queue.drain(..).map(|(_, token)| (token, Answer::Failed(error.clone()))));
    }

    /// An entry was proposed for these.
    pub(super) fn wait(&mut self, index: LogIndex, term: Term, tokens: Vec<TokenWaiter>, tick: u64) {
        self.waiting_count += tokens.iter().map(|waiter| waiter.commands as usize).sum::<usize>();
        self.waiting.insert((index, term), Waiting { tokens, proposed_tick: tick });
    }

    /// An entry was applied: those who wait for it have their results, those who wait for another one at its place
    /// learn that theirs did not happen.
    pub(super) fn applied(&mut self, entry: AppliedEntry<'_>, told: &mut Vec<(Token, Answer)>) {
        let AppliedEntry { index, term: by, timestamp, chain, mut results, mut answers } = entry;
        while let Some(first) = self.waiting.first_entry() {
            let (at, term) = *first.key();
            if at > index {
                break;
            }
            assert!(at == index, "entry {at} was applied without a response to its pending proposals");
            let waiting = first.remove();
            if term != by {
                self.fail(waiting.tokens, &ProposeError::Superseded { index, term, by }, told);
                continue;
            }
            for TokenWaiter { token, commands } in waiting.tokens {
                let own = results.split_off(..commands as usize);
                let own = own.unwrap_or_else(|| panic!("entry {index} has a result for each command"));
                self.waiting_count -= own.len();
                told.extend(joined(own).map(|(commands, result)| {
                    // What is told of together has no answers.
                    let answer = answers.split_off(..commands as usize).and_then(|own| own.first().cloned());
                    let answer = answer.unwrap_or_default();
                    (token, Answer::Applied { index, term, timestamp, result, commands, chain, answer })
                }));
            }
            assert!(results.is_empty(), "entry {index} has a result for each command");
        }
    }

    /// A snapshot covers everything through `index`: what became of those entries can't be told from it.
    pub(super) fn covered(&mut self, index: LogIndex, leader: Option<ReplicaId>, answers: &mut Vec<(Token, Answer)>) {
        let lost: Vec<_> = self.waiting.range(..=(index, Term(u64::MAX))).map(|(key, _)| *key).collect();
        self.lose(lost, leader, answers);
    }

    /// This replica no longer leads the term in which the waiting ones were proposed.
    pub(super) fn leadership_lost(&mut self, tick: u64) {
        self.lost_at_tick = Some(tick);
    }

    /// Gives up on those of lost leaderships that have waited long enough. `term` is the one led now, if any.
    pub(super) fn expire(
        &mut self,
        tick: u64,
        timeout_ticks: u64,
        led: Option<Term>,
        leader: Option<ReplicaId>,
        answers: &mut Vec<(Token, Answer)>,
    ) {
        let Some(lost_at) = self.lost_at_tick else { return };
        let overdue = |waiting: &Waiting| tick > lost_at.max(waiting.proposed_tick + timeout_ticks);
        let of_lost = self.waiting.iter().filter(|((_, term), _)| Some(*term) != led);
        let lost: Vec<_> = of_lost.filter(|(_, waiting)| overdue(waiting)).map(|(key, _)| *key).collect();
        self.lose(lost, leader, answers);
        if self.waiting.keys().all(|(_, term)| Some(*term) == led) {
            self.lost_at_tick = None;
        }
    }

    /// This replica stops: what was queued did not happen, what waits may have.
    pub(super) fn abandon(&mut self, answers: &mut Vec<(Token, Answer)>) {
        self.refuse_queued(&ProposeError::Removed, answers);
        let all: Vec<_> = self.waiting.keys().copied().collect();
        self.lose(all, None, answers);
    }

    fn lose(&mut self, keys: Vec<(LogIndex, Term)>, leader: Option<ReplicaId>, answers: &mut Vec<(Token, Answer)>) {
        for (index, term) in keys {
            let Some(waiting) = self.waiting.remove(&(index, term)) else { continue };
            self.fail(waiting.tokens, &ProposeError::LostLeadership { index, term, leader }, answers);
        }
    }

    /// Tells those who waited that theirs failed.
    fn fail(&mut self, waiters: Vec<TokenWaiter>, error: &ProposeError, answers: &mut Vec<(Token, Answer)>) {
        for TokenWaiter { token, commands } in waiters {
            self.waiting_count -= commands as usize;
            answers.push((token, Answer::Failed(error.clone())));
        }
    }
}

/// Results of commands that were proposed together, with how many each is for: batches that were appended one behind
/// the other are told of as one of all their records.
fn joined(results: &[CommandResult]) -> impl Iterator<Item = (u32, CommandResult)> + '_ {
    let follows = |one: &CommandResult, next: &CommandResult| match (one, next) {
        (CommandResult::Appended { offset, count }, CommandResult::Appended { offset: next, .. }) => {
            offset.plus((*count).into()) == *next
        }
        _ => false,
    };
    results.chunk_by(follows).map(|chunk| match (chunk[0], chunk[chunk.len() - 1]) {
        (CommandResult::Appended { offset, .. }, CommandResult::Appended { offset: last, count }) => {
            let count = (last.0 - offset.0) as u32 + count;
            (chunk.len() as u32, CommandResult::Appended { offset, count })
        }
        (result, _) => (1, result),
    })
}

#[cfg(test)]
mod tests {
    use super::super::entry::CommandsBuilder;
    use super::*;
    use balsa_common::ids::Offset;
    use balsa_common::results::Rejection;

    #[test]
    fn batches_proposed_together_are_told_of_together_where_they_lie_one_behind_the_other() {
        let appended = |offset, count| CommandResult::Appended { offset: Offset(offset), count };
        let refused = CommandResult::Rejected(Rejection::Malformed);
        let repeated = CommandResult::Repeated { offset: Offset(3), count: 1 };
        let told = |results: &[CommandResult]| joined(results).collect::<Vec<_>>();
        assert_eq!(told(&[appended(5, 2)]), [(1, appended(5, 2))]);
        assert_eq!(told(&[appended(5, 2), appended(7, 1), appended(8, 4)]), [(3, appended(5, 7))]);
        assert_eq!(
            told(&[appended(5, 2), refused, refused, appended(7, 1), repeated]),
            [(1, appended(5, 2)), (1, refused), (1, refused), (1, appended(7, 1)), (1, repeated)]
        );
    }

    #[test]
    fn each_waiter_has_the_verdicts_of_its_own_commands() {
        let mut builder = CommandsBuilder::default();
        (0..3).for_each(|_| builder.push(|_| ()));
        let mut proposals = Proposals::default();
        proposals.enqueue(Bytes::new().into(), 1);
        proposals.enqueue(builder.take().expect("three"), 2);
        assert_eq!(proposals.count(), 4);
        let batch = proposals.next_batch().expect("all of them");
        assert_eq!((proposals.count(), proposals.queued_bytes()), (0, 0));
        proposals.wait(LogIndex(7), Term(1), batch.tokens, 0);
        assert_eq!(proposals.count(), 4);
        let appended = |offset, count| CommandResult::Appended { offset: Offset(offset), count };
        let results = [0, 1, 2, 3].map(|offset| appended(offset, 1));
        let (timestamp, chain) = (TimestampMs::ZERO, Digest::default());
        let mut answers = Vec::new();
        let says = |what: &'static str| Bytes::from_static(what.as_bytes());
        let said = ["", "b", "", "d"].map(says);
        let entry =
            AppliedEntry { index: LogIndex(7), term: Term(1), timestamp, chain, results: &results, answers: &said };
        proposals.applied(entry, &mut answers);
        let told: Vec<_> = answers
            .iter()
            .map(|(token, answer)| match answer {
                Answer::Applied { result, commands, .. } => (*token, *commands, *result),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(told, [(1, 1, appended(0, 1)), (2, 3, appended(1, 3))]);
        assert_eq!(proposals.count(), 0);
    }
}
