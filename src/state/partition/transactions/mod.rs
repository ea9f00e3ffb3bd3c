//! The transactions of a partition: which are open, and which were aborted.
//!
//! The coordinator (`state::consumers::transactions`) opens a transaction here with `Begin`, and ends it with a marker.
//! A batch is accepted only in between, so a late one cannot open a transaction that nobody ends. Both commands name the
//! transaction's number, so a late or repeated one changes nothing.
//!
//! Aborted records stay in the log, and readers need the list of aborts for as long. The leader therefore moves old aborts
//! into log entries, called *pages*. A page follows its markers in the log, so it is never deleted before them.

mod aborts;
mod command;
mod snapshot;
#[cfg(test)]
pub(super) mod tests;

pub use aborts::{Abort, AbortPage};
pub(super) use command::KINDS;
pub use command::{Decision, Marker, TransactionCommand};
pub(super) use snapshot::LEN_MAX;

use super::bound::Bound;
use super::state::{PartitionMachine, PartitionView};
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ProducerId, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{ABORTS_MAX, ABORT_PAGES_MAX, OPEN_TRANSACTIONS_MAX};
use balsa_common::results::{CommandResult, Rejection, TransactionRejection};
use balsa_common::shared_map::SharedMap;
use balsa_group::machine::StateMachine;
use std::sync::Arc;

pub const LEVEL_OF_TRANSACTIONS: Level = Level(4);
/// Producers whose last marker is remembered. For others, the leader's sweep ends what a late `Begin` opens.
const ENDED_MAX: usize = if cfg!(madsim) { 2 } else { 1_024 };
/// Older interruptions are merged into one.
const INTERRUPTED_MAX: usize = 16;
const DONE: CommandResult = CommandResult::Done { value: 0, extra: 0 };

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transactions {
    pub open: SharedMap<ProducerId, OpenTransaction>,
    /// Invariant: the lowest `first` in `open`.
    first_unstable: Option<Offset>,
    ended: SharedMap<ProducerId, Ended>,
    /// By the offset of the marker.
    aborts: SharedMap<Offset, Abort>,
    /// Older aborts, by the offset of the last marker.
    pages: SharedMap<Offset, AbortPage>,
    /// The stable offset and the tail at each restore or recovery that interrupted a transaction, oldest first.
    interrupted: Vec<(Offset, Offset)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    pub epoch: u16,
    pub number: u64,
    /// The offset of its first record, if it has one.
    pub first: Option<Offset>,
    /// In log time.
    pub began: TimestampMs,
}

/// A producer's last marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Ended {
    epoch: u16,
    number: u64,
    time: TimestampMs,
}

impl Transactions {
    /// Whether a reader at this offset may have seen a commit that a restore or recovery has undone. The hash chain cannot
    /// show that, because the lost marker came after the reader's offset.
    #[must_use]
    pub fn was_interrupted_before(&self, offset: Offset) -> bool {
        self.interrupted.iter().any(|(stable, tail)| *stable < offset && offset <= *tail)
    }

    fn begin(&mut self, producer: ProducerId, new: OpenTransaction) -> Result<CommandResult, Rejection> {
        if self.ended.get(&producer).is_some_and(|ended| ended.number >= new.number) {
            return Err(TransactionRejection::Concurrent.into());
        }
        match self.open.get(&producer) {
            Some(open) if open.number == new.number => return Ok(DONE),
            // Records of one transaction must never become part of another.
            Some(open) if open.number > new.number || open.first.is_some() => {
                return Err(TransactionRejection::Concurrent.into())
            }
            Some(_) => {}
            None if self.open.len() >= OPEN_TRANSACTIONS_MAX => {
                return Err(Bound::OpenTransactions.reached(OPEN_TRANSACTIONS_MAX as u64))
            }
            // A marker never fails for lack of space.
            None if self.open.len() + self.aborts.len() >= ABORTS_MAX => {
                return Err(Bound::Aborts.reached(ABORTS_MAX as u64))
            }
            None => {}
        }
        self.open.insert(producer, new);
        Ok(DONE)
    }

    /// The transaction that accepts a producer's batches.
    fn accepting(&self, producer: ProducerId, epoch: u16) -> Result<OpenTransaction, Rejection> {
        let open = self.open.get(&producer).copied();
        let current = open.map(|open| open.epoch).max(self.ended.get(&producer).map(|ended| ended.epoch));
        if let Some(current) = current.filter(|current| *current > epoch) {
            return Err(Rejection::SessionEpochOld { epoch: epoch.into(), current: current.into() });
        }
        open.filter(|open| open.epoch == epoch).ok_or(TransactionRejection::InvalidState.into())
    }

    fn close(&mut self, marker: &Marker, at: Offset) {
        let Some(first) = self.open.remove(&marker.producer).and_then(|open| open.first) else { return };
        if marker.commit.is_none() {
            self.aborts.insert(at, Abort { producer: marker.producer, first, marker: at });
        }
        self.find_first_unstable();
    }

    fn find_first_unstable(&mut self) {
        self.first_unstable = self.open.values().filter_map(|open| open.first).min();
    }

    fn remember(&mut self, &Marker { producer, epoch, number, .. }: &Marker, time: TimestampMs) {
        if self.ended.get(&producer).is_none_or(|ended| ended.number < number) {
            self.ended.insert(producer, Ended { epoch, number, time });
        }
        if self.ended.len() > ENDED_MAX {
            let oldest = self.ended.iter().map(|(producer, ended)| (ended.time, *producer)).min();
            self.ended.remove(&oldest.expect("the map is not empty").1);
        }
    }

    fn store(&mut self, index: LogIndex, aborts: &[Abort]) -> Result<CommandResult, Rejection> {
        let are_oldest = self.aborts.values().take(aborts.len()).eq(aborts);
        let page = AbortPage::of(index, aborts).filter(|_| are_oldest).ok_or(Rejection::NotFound)?;
        if self.pages.len() >= ABORT_PAGES_MAX {
            return Err(Bound::Aborts.reached(ABORTS_MAX as u64));
        }
        self.aborts.remove_before(&page.last_marker.next());
        self.pages.insert(page.last_marker, page);
        Ok(DONE)
    }

    /// Where readers of committed records must stop, if a transaction with records is open.
    fn barrier(&self, start: Offset) -> Option<Offset> {
        self.first_unstable.map(|first| first.max(start))
    }
}

impl PartitionMachine {
    /// Applies a command to a copy of the transactions, so that a rejection leaves them unchanged.
    pub(super) fn transact(
        &mut self,
        index: LogIndex,
        command: TransactionCommand,
    ) -> Result<CommandResult, Rejection> {
        let mut next = self.transactions.as_deref().cloned().unwrap_or_default();
        let result = match command {
            TransactionCommand::Begin { producer, epoch, number } => {
                next.begin(producer, OpenTransaction { epoch, number, first: None, began: self.timestamp })?
            }
            TransactionCommand::Produce { batch } => self.produce_in(&mut next, &batch)?,
            TransactionCommand::Marker(marker) => self.mark(&mut next, &marker)?,
            TransactionCommand::StoreAborts(aborts) => next.store(index, &aborts)?,
        };
        self.transactions = Some(Arc::new(next));
        Ok(result)
    }

    fn produce_in(&mut self, transactions: &mut Transactions, batch: &[u8]) -> Result<CommandResult, Rejection> {
        let producer = batch::peek(batch).and_then(|summary| summary.producer()).ok_or(Rejection::Malformed)?;
        let open = transactions.accepting(producer.id, producer.epoch)?;
        let result = self.produce(batch, true)?;
        if let (CommandResult::Appended { offset, .. }, None) = (result, open.first) {
            transactions.open.insert(producer.id, OpenTransaction { first: Some(offset), ..open });
            transactions.first_unstable.get_or_insert(offset);
        }
        Ok(result)
    }

    fn mark(&mut self, transactions: &mut Transactions, marker: &Marker) -> Result<CommandResult, Rejection> {
        transactions.remember(marker, self.timestamp);
        if transactions.open.get(&marker.producer).is_none_or(|open| open.number != marker.number) {
            return Ok(DONE);
        }
        let offset = self.extend(1)?;
        transactions.close(marker, offset);
        Ok(CommandResult::Appended { offset, count: 1 })
    }

    /// Refuses a plain batch among a producer's transactional ones. Some Kafka clients would drop it after an abort.
    pub(super) fn check_outside_transaction(&self, batch: &[u8]) -> Result<(), Rejection> {
        let first = self.transactions.as_ref().and_then(|it| it.open.get(&batch::peek(batch)?.producer()?.id)?.first);
        first.map_or(Ok(()), |_| Err(TransactionRejection::InvalidState.into()))
    }

    /// Records a restore or recovery.
    pub(super) fn interrupt_transactions(&mut self) {
        let Some(Transactions { first_unstable: Some(first), interrupted, .. }) =
            self.transactions.as_mut().map(Arc::make_mut)
        else {
            return;
        };
        if interrupted.len() == INTERRUPTED_MAX {
            interrupted[0].1 = interrupted.remove(1).1;
        }
        interrupted.push((*first, self.tail));
    }

    /// Forgets the aborts whose markers are trimmed or compacted.
    pub(super) fn forget_aborts(&mut self) {
        let below = self.log_start();
        if let Some(transactions) = self.transactions.as_mut().map(Arc::make_mut) {
            transactions.aborts.remove_before(&below);
            transactions.pages.remove_before(&below);
        }
    }

    pub(super) fn stable(&self) -> Offset {
        self.transactions.as_ref().and_then(|it| it.barrier(self.log_start())).unwrap_or(self.tail)
    }
}

impl PartitionView {
    /// The last stable offset, if an open transaction holds it back.
    #[must_use]
    pub fn barrier(&self) -> Option<Offset> {
        self.transactions.as_ref()?.barrier(self.needed().offset)
    }

    /// Whether a transactional batch below the tail is neither committed nor aborted yet.
    #[must_use]
    pub fn is_in_open_transaction(&self, read: &balsa_storage::segments::ReadBatch) -> bool {
        let first = || self.transactions.as_ref()?.open.get(&batch::peek(&read.batch)?.producer()?.id)?.first;
        first().is_some_and(|first| first <= read.base_offset)
    }

    /// The last stable offset: no record below it belongs to an open transaction. It is between the start and the tail.
    #[must_use]
    pub fn stable(&self) -> Offset {
        self.barrier().unwrap_or(self.tail)
    }
}
