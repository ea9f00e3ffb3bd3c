//! One pass over a partition: indexes the keys of the uncompacted records, checks that the survivors fit on the disks, and
//! proposes them in pieces. A pass that does not fit writes nothing.

use super::keys::KeyIndex;
use super::plan::{Plan, Planner};
use super::source::Source;
use super::space::{Disks, Forecast, Outlook, Room};
use super::{Shared, Stop};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{ProducerId, TopicId};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, COMPACTED_PIECES_MAX, COMPACTED_PIECE_BYTES_MIN};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::driver::{Committed, Leadership};
use balsa_server::router::CommitMark;
use balsa_state::partition::{Begin, CompactionCommand, Keep, PartitionCommand, Pass};
use slog::{info, warn};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

/// With this many times the stored bytes free, the survivors are not measured first.
const PLENTY: u64 = 8;
/// The disks are checked at least once in this many bytes.
const BUDGET_BYTES_MAX: u64 = 32 << 20;
/// How long the nodes take to report the space that a write has used.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// How long a pass waits for the deletion of the segments that it has replaced.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10);

struct Run<'a> {
    source: Source<'a>,
    leader: Leadership,
    keys: KeyIndex,
    piece_bytes: usize,
    /// The most disk space that the pass needs, if it was measured.
    needed: Option<u64>,
    /// See [`Room::usable`].
    gives_back: u64,
    /// This pass's part of [`Shared::reserved_bytes`].
    reserved: u64,
    /// Bytes that may be written before the disks are checked again.
    budget: u64,
}

/// Starts or resumes a pass if one is due, and runs it to its end.
pub(super) async fn run(shared: Arc<Shared>, leader: Leadership, topic: TopicId) -> Result<(), Stop> {
    let (router, group) = (&shared.router, leader.group);
    // A command that changes nothing yields the log's time, and applies the entries of earlier leaders.
    let now =
        commit(&shared, leader, PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) }).await?.timestamp;
    let catalog = router.fresh_catalog().await?;
    let outlook = Outlook::of(router, group, &Disks::now(router).await?).await?;
    let planner = Planner::new(router, &catalog, (topic, group), now)?;
    let command = match planner.plan(&outlook).await? {
        None | Some(Plan::NoteTime) => return Ok(()),
        Some(Plan::Defer(command)) => return propose(&shared, leader, command).await,
        Some(Plan::Begin(begin)) => return begin_pass(&shared, leader, &planner, begin).await,
        Some(Plan::Resume(command)) => command,
    };
    if let Some(command) = command {
        propose(&shared, leader, command).await?;
    }
    let Some(pass) = open_pass(&shared, leader)? else { return Ok(()) };
    let Pass { cursor, through, horizon, .. } = pass;
    let source = Source { shared: &shared, group, cursor, clean: planner.clean, through, horizon };
    let stop = match async { Run::prepare(source, leader, &planner, true).await?.write_survivors(pass).await }.await {
        Err(stop @ (Stop::NoSpace(_) | Stop::Stuck(_))) => stop,
        ended => return ended,
    };
    // Newer records may have deleted enough keys for another pass to succeed.
    let planner = Planner::new(router, &catalog, (topic, group), now)?;
    let may_replace = matches!(stop, Stop::NoSpace(_)) || planner.state.requested > pass.planned_at;
    match planner.plan_new(&outlook).await {
        Ok(Some(Plan::Begin(begin))) if may_replace && begin.through > through => {
            begin_pass(&shared, leader, &planner, begin).await
        }
        _ => Err(stop),
    }
}

async fn begin_pass(shared: &Shared, leader: Leadership, planner: &Planner<'_>, begin: Begin) -> Result<(), Stop> {
    let (cursor, clean, horizon) = (planner.view.start, planner.clean, planner.horizon());
    let source = Source { shared, group: leader.group, cursor, clean, through: begin.through, horizon };
    let mut run = Run::prepare(source, leader, planner, false).await?;
    propose(shared, leader, CompactionCommand::Begin(begin)).await?;
    let Some(pass) = open_pass(shared, leader)? else { return Ok(()) };
    (run.source.cursor, run.source.horizon) = (pass.cursor, pass.horizon);
    run.write_survivors(pass).await
}

fn open_pass(shared: &Shared, leader: Leadership) -> Result<Option<Pass>, Stop> {
    Ok(shared.router.partition(leader.group).and_then(|view| view.compaction).ok_or(Stop::Interrupted)?.pass)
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

impl<'a> Run<'a> {
    /// Indexes the keys, and reserves disk space. A pass that filled the disks would stop all appends, and could not finish.
    async fn prepare(
        source: Source<'a>,
        leader: Leadership,
        planner: &Planner<'_>,
        is_open: bool,
    ) -> Result<Run<'a>, Stop> {
        let (shared, keys) = (source.shared, source.index_keys().await?);
        let bytes_max = planner.state.bytes() + keys.live_bytes;
        // Small pieces delay appends less, but their number is limited.
        let piece_bytes =
            (bytes_max as usize / (COMPACTED_PIECES_MAX / 4)).clamp(COMPACTED_PIECE_BYTES_MIN, BATCH_BYTES_DEFAULT);
        let mut run = Run { source, leader, keys, piece_bytes, needed: None, gives_back: 0, reserved: 0, budget: 0 };
        let others = || shared.reserved_bytes.load(Ordering::Relaxed);
        let plenty = (PLENTY * bytes_max).max(planner.state.bytes() + run.keys.uncompressed_bytes);
        if is_open || run.room().await?.usable(0) <= plenty + others() {
            let (needed, saved) = run.measure(planner).await?;
            // Only the end of an open pass frees what it has written.
            (run.needed, run.gives_back) = (Some(needed), if is_open { u64::MAX } else { saved });
            while let Err(stop) = run.room().await?.check(needed + others(), run.gives_back) {
                if others() == 0 {
                    return Err(stop);
                }
                sleep(REPORT_DELAY).await;
            }
        }
        run.reserved = run.needed.unwrap_or(bytes_max);
        shared.reserved_bytes.fetch_add(run.reserved, Ordering::Relaxed);
        Ok(run)
    }

    async fn room(&self) -> Result<Room, Stop> {
        let router = &self.source.shared.router;
        Disks::now(router).await?.room_for(router, self.leader.group)
    }

    /// The most disk space that the pass needs at any moment, and the bytes that it saves in the end.
    async fn measure(&self, planner: &Planner<'_>) -> Result<(u64, u64), Stop> {
        let Source { shared, group, cursor, clean, through, .. } = self.source;
        let mut forecast = Forecast::of(&shared.router, group, &planner.state, clean).await?;
        let (mut unread, mut replaced) = (cursor..through, 0);
        while !unread.is_empty() {
            let (wanted, batches) = self.source.read_next(&mut unread).await?;
            for read in batches {
                let (survivors, _) = self.source.survivors(&self.keys, &read, &wanted)?;
                replaced += Keep::len_of(&read) as u64;
                forecast.write(survivors.iter().map(Keep::len_of).sum::<usize>() as u64, read.end());
            }
        }
        Ok((forecast.peak, replaced.saturating_sub(forecast.written)))
    }

    async fn write_survivors(mut self, Pass { number, .. }: Pass) -> Result<(), Stop> {
        let Source { shared, group, cursor, through, .. } = self.source;
        let empty = |from| Keep { pass: number, from, ..Keep::default() };
        let (mut unread, mut piece, mut bytes, mut grown) = (cursor..through, empty(cursor), 0, 0);
        while !unread.is_empty() {
            let (wanted, batches) = self.source.read_next(&mut unread).await?;
            for read in batches {
                let (survivors, has_tombstones) = self.source.survivors(&self.keys, &read, &wanted)?;
                // Later savings make up for growth first.
                let owed = grown + survivors.iter().map(|kept| kept.batch.len() as u64).sum::<u64>();
                piece.saved_bytes += (read.batch.len() as u64).saturating_sub(owed);
                grown = owed.saturating_sub(read.batch.len() as u64);
                for kept in survivors {
                    let is_full = bytes + Keep::len_of(&kept) > self.piece_bytes;
                    if let Some(last) = piece.batches.last().filter(|_| is_full) {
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
        if grown > 0 {
            shared.service.topics().add_compaction_growth(group, grown);
            shared.metrics.compaction.grown_bytes.add(grown);
        }
        if grown > BATCH_BYTES_DEFAULT as u64 {
            warn!(shared.log, "batches have grown in a compaction pass"; "group" => %group, "bytes" => grown,
                "advice" => "Balsa compresses less well than the producer; see `balsa manual compaction/disk-space`");
        }
        self.write(Keep { to: through, ..piece }).await?;
        shared.metrics.compaction.passes.add(1);
        info!(shared.log, "partition compacted"; "group" => %group, "below" => %through);
        Ok(())
    }

    async fn write(&mut self, piece: Keep) -> Result<(), Stop> {
        let (shared, bytes) = (self.source.shared, piece.batches.iter().map(Keep::len_of).sum());
        shared.pace.wait(&shared.metrics, bytes).await;
        self.await_space(bytes as u64).await?;
        propose(shared, self.leader, CompactionCommand::Keep(piece)).await?;
        shared.metrics.compaction.written_bytes.add(bytes as u64);
        Ok(())
    }

    /// Appends take space too, and the deletions that the pass counts on may be late.
    async fn await_space(&mut self, bytes: u64) -> Result<(), Stop> {
        let (until, mut backoff) = (Instant::now() + DELETION_TIMEOUT, Backoff::BACKGROUND);
        while self.budget < bytes {
            let mut room = self.room().await?;
            if room.usable(self.gives_back) / PLENTY < self.reserved {
                sleep(REPORT_DELAY).await;
                room = self.room().await?;
            }
            match (room.check(bytes, self.gives_back), self.needed) {
                (Ok(()), _) => self.budget = bytes.max(BUDGET_BYTES_MAX.min(room.usable(self.gives_back) / 2)),
                // The next attempt measures, and may borrow from the reserve.
                (Err(_), None) => return Err(Stop::Interrupted),
                (Err(_), Some(needed)) if Instant::now() >= until => room.check(needed.max(bytes), self.gives_back)?,
                (Err(_), Some(_)) => backoff.wait().await,
            }
        }
        self.budget -= bytes;
        Ok(())
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.source.shared.reserved_bytes.fetch_sub(self.reserved, Ordering::Relaxed);
    }
}
