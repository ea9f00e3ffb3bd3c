//! One pass over a partition: indexes the keys of the uncompacted records, then proposes all survivors in pieces.
//!
//! The last record of a pass always survives, even an expired tombstone. Consumers that read up to the end offset, such as
//! Kafka Connect, would otherwise wait for ever.
//!
//! A pass stays below the last stable offset. It ignores aborted batches and markers, and makes the survivors plain.

use super::keys::KeyIndex;
use super::plan::{plan, Plan};
use super::{Shared, Stop};
use balsa_batch::{self as batch, OpenBatch, PackedError, StoredRecord};
use balsa_common::ids::{Offset, ProducerId, TopicId};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, COMPACTED_PIECES_MAX, COMPACTED_PIECE_BYTES_MIN};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::driver::{CommandError, Committed, Leadership, ReadOutcome};
use balsa_server::router::{CommitMark, RouteError};
use balsa_server::stable_reader::is_committed;
use balsa_state::partition::{CompactionCommand, Keep, PartitionCommand, Pass};
use balsa_storage::segments::{ReadBatch, SegmentsError};
use slog::info;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::Arc;

/// Reading this many bytes is throttled like writing one.
const READS_PER_WRITE: usize = 8;
/// How often in a row a file may be replaced just before it is read.
const READ_TRIES: usize = 4;

struct Run {
    shared: Arc<Shared>,
    leader: Leadership,
    pass: Pass,
    /// The first offset that was uncompacted when this leader started.
    clean: Offset,
    reserved_bytes: u64,
}

/// Starts or resumes a pass if one is due, and runs it to its end.
pub(super) async fn run(shared: Arc<Shared>, leader: Leadership, topic: TopicId) -> Result<(), Stop> {
    let (router, group) = (&shared.router, leader.group);
    // A command that changes nothing yields the log's time, and applies the entries of earlier leaders.
    let now =
        commit(&shared, leader, PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) }).await?.timestamp;
    let catalog = router.fresh_catalog().await?;
    match plan(router, group, &catalog, topic, now).await? {
        None => return Ok(()),
        Some(Plan::Resume) => {}
        Some(Plan::Begin(begin)) => propose(&shared, leader, CompactionCommand::Begin(begin)).await?,
    }
    let state = router.partition(group).and_then(|view| view.compaction).ok_or(Stop::Interrupted)?;
    let Some(pass) = state.pass else { return Ok(()) };
    let mut run = Run { shared: shared.clone(), leader, pass, clean: state.clean, reserved_bytes: 0 };
    let keys = run.index_keys().await?;
    let old_bytes: u64 = state.pieces_from(pass.cursor).iter().map(|piece| u64::from(piece.bytes)).sum();
    run.reserve(old_bytes + keys.live_bytes).await?;
    // Small pieces delay appends less, but their number is limited.
    let piece_bytes = (state.bytes() + keys.live_bytes) as usize / (COMPACTED_PIECES_MAX / 4);
    run.write_survivors(&keys, piece_bytes.clamp(COMPACTED_PIECE_BYTES_MIN, BATCH_BYTES_DEFAULT)).await?;
    shared.metrics.compaction.passes.add(1);
    info!(shared.log, "partition compacted"; "group" => %group, "below" => %pass.through);
    Ok(())
}

/// Returns once the local view shows the command's effect.
async fn commit(shared: &Shared, leader: Leadership, command: PartitionCommand) -> Result<Committed, Stop> {
    let committed = shared.router.propose_as(leader, command.encode()).await?;
    let is_applied = shared.router.await_applied(CommitMark::of(leader.group, &committed)).await;
    is_applied.then_some(committed).ok_or(Stop::Interrupted)
}

async fn propose(shared: &Shared, leader: Leadership, command: CompactionCommand) -> Result<(), Stop> {
    match commit(shared, leader, PartitionCommand::Compaction(command)).await?.result {
        CommandResult::Rejected(Rejection::LimitReached { limit, .. }) => Err(Stop::Stuck(format!(
            "the partition's live records need more than {limit} entries of 1 MiB; delete keys, or use more partitions"
        ))),
        CommandResult::Rejected(Rejection::Conflict { .. } | Rejection::NotFound) => Err(Stop::Interrupted),
        CommandResult::Rejected(rejection) => Err(Stop::Stuck(rejection.to_string())),
        _ => Ok(()),
    }
}

impl Run {
    async fn index_keys(&self) -> Result<KeyIndex, Stop> {
        let (mut keys, mut unread) = (KeyIndex::default(), self.clean..self.pass.through);
        while !unread.is_empty() {
            let earlier = self.clean..unread.start;
            while !unread.is_empty() && !keys.is_full() {
                self.visit_next(&mut unread, |record, bytes| keys.add(record, bytes)).await?;
            }
            if unread.is_empty() {
                break;
            }
            let mut older = self.pass.cursor..unread.start;
            while !older.is_empty() {
                let mark = |record: &StoredRecord<'_>, bytes: u32| {
                    if keys.mark(record) && earlier.contains(&record.offset) {
                        keys.live_bytes = keys.live_bytes.saturating_sub(bytes.into());
                    }
                };
                self.visit_next(&mut older, mark).await?;
            }
            keys.clear();
        }
        Ok(keys)
    }

    /// Visits the next records, each with its share of its batch's size.
    async fn visit_next(
        &self,
        unread: &mut Range<Offset>,
        mut visit: impl FnMut(&StoredRecord<'_>, u32),
    ) -> Result<(), Stop> {
        let (wanted, batches) = self.read_next(unread).await?;
        for read in batches.into_iter().filter(|read| !batch::is_marker(&read.batch)) {
            let open = OpenBatch::of(&read.batch)?;
            let records = open.records()?;
            let bytes = Keep::len_of(&read).div_ceil(records.len().max(1)) as u32;
            records.iter().filter(|record| wanted.contains(&record.offset)).for_each(|record| visit(record, bytes));
        }
        Ok(())
    }

    /// Takes some offsets from the front of `unread`, and returns them with the batches that overlap them.
    async fn read_next(&self, unread: &mut Range<Offset>) -> Result<(Range<Offset>, Vec<ReadBatch>), Stop> {
        let (Shared { router, metrics, pace, .. }, from) = (&*self.shared, unread.start);
        let mut tries = 1..READ_TRIES;
        let (mut batches, aborts) = loop {
            let (outcome, aborts) = router.read_stable(self.leader.group, from, 4 * COMPACTED_PIECE_BYTES_MIN).await?;
            match outcome {
                ReadOutcome::Batches(batches) => break (batches, aborts),
                ReadOutcome::Trimmed { start: next } | ReadOutcome::Gap { end: next } => {
                    unread.start = next;
                    return Ok((next..next, Vec::new()));
                }
                ReadOutcome::Moved(_) if tries.next().is_some() => {}
                ReadOutcome::Moved(error) | ReadOutcome::Failed(error) => return Err(error.into()),
                ReadOutcome::NotYet => return Err(Stop::Interrupted),
            }
        };
        for read in &batches {
            // Records that a faulty read has skipped must not become a gap on all replicas.
            if read.base_offset > unread.start.max(self.clean) {
                return Err(Stop::Stuck(format!("the record at offset {} cannot be read", unread.start)));
            }
            unread.start = read.end();
        }
        batches.retain(|read| read.base_offset < unread.end);
        let bytes: usize = batches.iter().map(|read| read.batch.len()).sum();
        metrics.compaction.read_bytes.add(bytes as u64);
        pace.wait(metrics, bytes / READS_PER_WRITE).await;
        let is_last_marker = |read: &ReadBatch| read.end() == self.pass.through && batch::is_marker(&read.batch);
        batches.retain(|read| is_committed(read, &aborts) || is_last_marker(read));
        Ok((from..unread.start.min(unread.end), batches))
    }

    /// A pass that filled a disk would stop all appends, and could not finish.
    async fn reserve(&mut self, bytes: u64) -> Result<(), Stop> {
        self.reserved_bytes = bytes;
        let needed = bytes + self.shared.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        let (catalog, space) = (self.shared.router.catalog(), self.shared.router.room().await);
        let nodes = catalog.partition(self.leader.group).map(|partition| partition.nodes()).unwrap_or_default();
        match space.into_iter().find(|(node, usable)| nodes.contains(node) && *usable < needed) {
            None => Ok(()),
            Some((node, usable)) => Err(Stop::Stuck(format!(
                "node {node} needs {} MiB more disk space for a copy of the surviving records",
                (needed - usable).div_ceil(1 << 20)
            ))),
        }
    }

    async fn write_survivors(&self, keys: &KeyIndex, piece_bytes: usize) -> Result<(), Stop> {
        let Pass { number, cursor, through, .. } = self.pass;
        let empty = |from| Keep { pass: number, from, ..Keep::default() };
        let (mut unread, mut piece, mut bytes) = (cursor..through, empty(cursor), 0);
        while !unread.is_empty() {
            let (wanted, batches) = self.read_next(&mut unread).await?;
            for read in batches {
                let (survivors, has_tombstones) = self.survivors(keys, &read, &wanted)?;
                let kept_bytes = survivors.iter().map(|kept| kept.batch.len()).sum();
                piece.saved_bytes += read.batch.len().saturating_sub(kept_bytes) as u64;
                for kept in survivors {
                    if let Some(last) = piece.batches.last().filter(|_| bytes + Keep::len_of(&kept) > piece_bytes) {
                        let to = last.end().max(read.base_offset);
                        self.write(Keep { to, ..std::mem::replace(&mut piece, empty(to)) }).await?;
                        bytes = 0;
                    }
                    bytes += Keep::len_of(&kept);
                    piece.has_tombstones |= has_tombstones;
                    piece.batches.push(kept);
                }
            }
        }
        self.write(Keep { to: through, ..piece }).await
    }

    /// What remains of a batch, and whether that includes a tombstone that can expire.
    fn survivors(
        &self,
        keys: &KeyIndex,
        read: &ReadBatch,
        wanted: &Range<Offset>,
    ) -> Result<(Vec<ReadBatch>, bool), Stop> {
        if batch::is_marker(&read.batch) {
            return Ok((vec![read.clone()], false));
        }
        let open = OpenBatch::of(&read.batch)?;
        let mut records = open.records()?;
        let count = records.len();
        let can_expire = |record: &StoredRecord<'_>| record.is_tombstone && record.offset.next() < self.pass.through;
        let has_expired = |record: &StoredRecord<'_>| can_expire(record) && record.offset < self.pass.horizon;
        records.retain(|record| wanted.contains(&record.offset) && !has_expired(record) && !keys.is_superseded(record));
        let batches = match records.len() == count && !batch::is_transactional(&read.batch) {
            // A slice would keep the whole chunk that was read in memory, for each of a piece's batches.
            true => vec![read.batch.to_vec().into()],
            false => open.with_only(&records),
        };
        Ok((batches.into_iter().map(|batch| read.with_batch(batch)).collect(), records.iter().any(can_expire)))
    }

    async fn write(&self, piece: Keep) -> Result<(), Stop> {
        let bytes = piece.batches.iter().map(Keep::len_of).sum();
        self.shared.pace.wait(&self.shared.metrics, bytes).await;
        propose(&self.shared, self.leader, CompactionCommand::Keep(piece)).await?;
        self.shared.metrics.compaction.written_bytes.add(bytes as u64);
        Ok(())
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.shared.reserved_bytes.fetch_sub(self.reserved_bytes, Ordering::Relaxed);
    }
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Stop {
        match error {
            CommandError::DiskFull { .. } => Stop::Stuck(error.to_string()),
            _ => Stop::Interrupted,
        }
    }
}

impl From<RouteError> for Stop {
    fn from(error: RouteError) -> Stop {
        match error {
            RouteError::Here(error) => error.into(),
            RouteError::LevelTooLow { .. } => Stop::Stuck(error.to_string()),
            RouteError::NoLeader | RouteError::There(_) => Stop::Interrupted,
        }
    }
}

impl From<SegmentsError> for Stop {
    fn from(error: SegmentsError) -> Stop {
        Stop::Stuck(format!("the leader cannot read its log: {error}"))
    }
}

impl From<PackedError> for Stop {
    fn from(error: PackedError) -> Stop {
        Stop::Stuck(format!("a stored batch is invalid: {error}"))
    }
}
