//! Copies records. Each broker's partitions are divided among a few *lanes*. A lane fetches, appends what it got, and fetches
//! again, so the lanes' responses are all that is in memory.

use crate::source::{check, Bound, Connection, SourcePartition};
use crate::supervisor::{Halt, Mirror};
use crate::Result;
use balsa_client::Client;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, ENTRY_COMMANDS_MAX};
use balsa_common::wire::internal::copy_request::{Append, Begin, Change};
use balsa_common::wire::internal::{copy_state::Phase, CopiedBatch, CopyState, TargetTopic};
use balsa_import::batches::{cut_at_refused, split_large, Converted};
use balsa_import::plan::{self, Seen, SourceLog, Step};
use balsa_kafka::errors::OFFSET_OUT_OF_RANGE;
use balsa_kafka::messages::FetchedPartition;
use balsa_state::partition::Guards;
use balsa_terminal::exit::Failure;
use futures::{stream, StreamExt};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

const LANES_PER_BROKER: u8 = 4;
/// Of all lanes' responses together, and of one.
const FETCHES_BYTES_MAX: usize = 32 << 20;
const FETCH_BYTES: std::ops::RangeInclusive<usize> = 16 << 10..=4 << 20;
const APPENDS_AT_ONCE: usize = 64;
/// Lets records collect near the end of the log.
const ROUND_MIN: Duration = Duration::from_millis(10);
const IDLE_LANE_POLL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A broker's address, and a number.
pub(crate) type Lane = (Option<Rc<str>>, u8);

/// One partition, for as long as the source has the same leader and nothing fails.
pub(crate) struct Copy {
    pub source: SourcePartition,
    pub topic: Rc<TargetTopic>,
    pub tombstones_ms: Option<u64>,
    pub lane: Lane,
    /// As the target last reported it, and when.
    state: RefCell<(CopyState, Instant)>,
    /// The source still has the last batch that was copied.
    pub is_verified: Cell<bool>,
    /// Only a comparison can tell that. Meanwhile its lane leaves it out.
    pub awaits_comparison: Cell<bool>,
    /// An append has succeeded, if only to report the lag and follow a trim.
    pub has_reported: Cell<bool>,
    /// Where the copy ended when its guards were last read.
    pub guarded_end: Cell<Option<u64>>,
    /// The guards that the copy is known to have.
    pub guards: RefCell<Guards>,
    /// The source's first page of outcomes that is not copied yet.
    pub next_page: Cell<u64>,
    /// As last seen.
    pub source_start: Cell<u64>,
    /// The offset of an open transaction that the copy has reached, and since when.
    pub transaction: Cell<Option<(u64, Instant)>>,
    /// An end offset of the source that the copy has yet to reach, and when it was current.
    goal: Cell<Option<(u64, Instant)>>,
    /// The source had all lower offsets by this time.
    written: Cell<(u64, Instant)>,
}

impl Copy {
    pub fn new(source: SourcePartition, topic: Rc<TargetTopic>, tombstones_ms: Option<u64>) -> Copy {
        let number = source.topic.bytes().fold(source.number as u8, u8::wrapping_add) % LANES_PER_BROKER;
        let (lane, state) = ((source.leader.clone(), number), RefCell::new((CopyState::default(), Instant::now())));
        Copy {
            source,
            topic,
            tombstones_ms,
            lane,
            state,
            is_verified: false.into(),
            goal: None.into(),
            awaits_comparison: false.into(),
            has_reported: false.into(),
            guarded_end: Cell::default(),
            guards: RefCell::default(),
            next_page: 0.into(),
            source_start: 0.into(),
            transaction: None.into(),
            written: (0, Instant::now()).into(),
        }
    }

    pub fn state(&self) -> CopyState {
        self.state.borrow().0.clone()
    }

    /// The end of the copy, once it is known to continue the source's log.
    pub fn verified_end(&self) -> Option<u64> {
        self.is_verified.get().then(|| self.state.borrow().0.end)
    }

    pub async fn change(&self, target: &Client, change: Option<Change>) -> Result<CopyState> {
        let asked = Instant::now();
        let mut state = target.change_copy(&self.topic, self.source.number as u32, change).await?;
        // A slice would keep the buffer of the response.
        state.source_topic = state.source_topic.to_vec().into();
        self.state.replace((state.clone(), asked));
        Ok(state)
    }

    fn lag_ms(&self) -> u64 {
        let (state, asked) = &*self.state.borrow();
        state.lag_ms + asked.elapsed().as_millis() as u64
    }

    /// By the present retention of tombstones.
    pub fn has_lagged_too_long(&self) -> bool {
        self.tombstones_ms.is_some_and(|retention_ms| self.lag_ms() > retention_ms)
    }

    fn fetch_offset(&self) -> u64 {
        plan::fetch_offset(&self.state.borrow().0, self.is_verified.get())
    }

    /// The lag once the copy ends at `end`. `seen` is the source's latest end offset.
    fn lag_at(&self, end: u64, seen: (u64, Instant)) -> u64 {
        let reached = [Some(seen), self.goal.get()].into_iter().flatten().find(|(goal, _)| end >= *goal);
        self.goal.set([self.goal.get(), Some(seen)].into_iter().flatten().find(|(goal, _)| end < *goal));
        reached.map_or(self.lag_ms(), |(_, at)| at.elapsed().as_millis() as u64)
    }
}

impl Mirror {
    pub async fn run_lane(&self, lane: Lane) {
        let mut connection = None;
        loop {
            let mut copies = Vec::from_iter(
                self.active.borrow().values().filter(|it| it.lane == lane && !it.awaits_comparison.get()).cloned(),
            );
            if copies.is_empty() {
                connection = None;
                sleep(IDLE_LANE_POLL).await;
                continue;
            }
            // The first partitions may fill the response.
            let first = rand::random::<usize>() % copies.len();
            copies.rotate_left(first);
            if let Err(failure) = self.copy_once(&mut connection, &copies).await {
                connection = None;
                self.warn(failure.message());
                stream::iter(&copies).for_each(|copy| self.halt(copy, Halt::Outdated)).await;
            }
        }
    }

    async fn copy_once(&self, connection: &mut Option<Connection>, copies: &[Rc<Copy>]) -> Result<()> {
        let connection = match connection {
            Some(open) => open,
            None => connection.insert(Connection::open(copies[0].source.leader()?, &self.source.settings).await?),
        };
        connection.asks_append_times = self.source.is_balsa();
        let budget = self.args.rate.map_or(usize::MAX, |rate| rate as usize / 2).min(FETCHES_BYTES_MAX);
        let bytes_max = (budget / self.lanes.borrow().len()).clamp(*FETCH_BYTES.start(), *FETCH_BYTES.end());
        let (wanted, asked) = (Vec::from_iter(copies.iter().map(|it| (&it.source, it.fetch_offset()))), Instant::now());
        let responses = connection.fetch(&wanted, bytes_max).await?;
        let bytes = responses.iter().flatten().flat_map(|it| &it.records.0).map(|it| it.len() as u64).sum::<u64>();
        let (next, received) = (self.charge(bytes, asked).max(asked + ROUND_MIN), Instant::now());
        let answered = copies.iter().zip(responses).filter_map(|(copy, fetched)| Some((copy, fetched?)));
        let copying = stream::iter(answered).for_each_concurrent(APPENDS_AT_ONCE, async |(copy, fetched)| {
            if let Err(halt) = self.take_response(copy, &fetched, asked..received).await {
                self.halt(copy, halt).await;
            }
        });
        copying.await;
        sleep_until(next.into()).await;
        Ok(())
    }

    /// Counts a fetch, and returns when the rate limit allows the next.
    pub fn charge(&self, bytes: u64, asked: Instant) -> Instant {
        self.fetched_bytes.set(self.fetched_bytes.get() + bytes);
        let Some(rate) = self.args.rate.filter(|_| bytes > 0) else { return asked };
        self.next_fetch.set(self.next_fetch.get().max(asked) + Duration::from_secs_f64(bytes as f64 / rate as f64));
        self.next_fetch.get()
    }

    /// Takes the planned steps until there are batches to append, or the partition needs its next fetch.
    pub async fn follow_plan(&self, copy: &Copy, mut seen: Seen<'_>) -> Result<Option<Converted>, Halt> {
        let source = &copy.source;
        let log = SourceLog {
            origin: self.source.origin(source.topic_id),
            epoch: source.leader.as_ref().map(|_| source.epoch),
            compacts: copy.tombstones_ms.is_some(),
            ignores_deletes: self.args.ignore_deletes,
        };
        loop {
            seen = match plan::partition(&log, &copy.state(), seen) {
                Step::Begin => Box::pin(self.begin(copy)).await.map(|()| Seen::Leader)?,
                Step::AskEpochEnd(epoch) => Seen::EpochEnd(Box::pin(self.source.epoch_end(source, epoch)).await?),
                Step::Fetch => return Ok(None),
                Step::Compare => {
                    copy.awaits_comparison.set(true);
                    return Ok(None);
                }
                Step::Append(converted) => {
                    copy.is_verified.set(true);
                    return Ok(Some(converted));
                }
                Step::Promoted => {
                    self.promoted.borrow_mut().insert(source.key());
                    return Err(Halt::Outdated);
                }
                Step::Outdated => return Err(Halt::Outdated),
                Step::Retry(why) => return Err(Halt::Retry(Failure::unavailable(format!("{source}: {why}")))),
                Step::Blocked(why) => return Err(Halt::Blocked(why)),
                Step::Diverged(why) => return Err(Halt::Diverged(why)),
            }
        }
    }

    async fn begin(&self, copy: &Copy) -> Result<(), Halt> {
        let begin = Begin {
            source_cluster: self.source.cluster.clone(),
            source_topic: copy.source.topic_id.to_vec().into(),
            source_start: self.source.bound(&copy.source, Bound::Start).await?,
        };
        let state = copy.change(&self.target, Some(Change::Begin(begin))).await?;
        (state.phase() != Phase::NotBegun).then_some(()).ok_or(Halt::Outdated)
    }

    async fn take_response(
        &self,
        copy: &Copy,
        fetched: &FetchedPartition,
        when: std::ops::Range<Instant>,
    ) -> Result<(), Halt> {
        if fetched.error_code == OFFSET_OUT_OF_RANGE {
            return Box::pin(self.skip_deleted(copy)).await;
        }
        check(fetched.error_code, || format!("read {}", copy.source.topic))?;
        let (state, seen) = (copy.state(), Seen::Fetched { response: fetched, is_verified: copy.is_verified.get() });
        let Some(mut converted) = self.follow_plan(copy, seen).await? else { return Ok(()) };
        let [start, stable, source_end] =
            [fetched.log_start_offset, fetched.last_stable_offset, fetched.high_watermark].map(|it| it.max(0) as u64);
        let end = converted.batches.last().map_or(state.end, |last| last.end);
        let open = copy.transaction.get().filter(|(offset, _)| *offset == stable).unwrap_or((stable, when.end));
        copy.transaction.set((stable <= end && end < source_end).then_some(open));
        let start = self.start_to_follow(copy, start);
        if converted.batches.is_empty() {
            let is_due =
                !copy.has_reported.get() || start > state.start || copy.state.borrow().1.elapsed() >= REPORT_INTERVAL;
            // A report would clear the problem, although the next batch may still have it.
            if !is_due || (stable > state.end && !state.problem.is_empty()) {
                return Ok(());
            }
        }

        if end > copy.written.get().0 {
            copy.written.set((stable, when.end));
        }
        if let Some(schemas) = &self.schemas {
            if !Box::pin(schemas.require(&converted.batches, copy.written.get().1)).await? {
                self.warn(&format!(
                    "{} has binary keys or values, or schemas that the source's registry lacks",
                    copy.source.topic
                ));
            }
        }
        if self.may_miss_deletes(copy, &state, &converted) {
            Box::pin(self.note_gaps(&copy.source.key(), end, stable)).await?;
        }
        Box::pin(self.admit_fences_of(&mut converted.batches)).await?;
        Box::pin(self.append(copy, converted.batches, start, (source_end, when.start))).await
    }

    fn start_to_follow(&self, copy: &Copy, source_start: u64) -> u64 {
        copy.source_start.set(source_start);
        match self.holds_trims.get() {
            true => source_start.min(self.checkpoints.borrow().trim_limit(&copy.source.key(), Instant::now())),
            false => source_start,
        }
    }

    fn may_miss_deletes(&self, copy: &Copy, state: &CopyState, converted: &Converted) -> bool {
        copy.tombstones_ms.is_some() && converted.has_gaps && state.end > state.start && !self.args.ignore_deletes
    }

    async fn append(
        &self,
        copy: &Copy,
        mut rest: Vec<CopiedBatch>,
        source_start: u64,
        seen: (u64, Instant),
    ) -> Result<(), Halt> {
        let mut obstacle = None;
        loop {
            let (before, mut bytes) = (copy.state(), 0);
            let fitting = rest.iter().take(ENTRY_COMMANDS_MAX).take_while(|it| {
                bytes += it.batch.len();
                bytes <= BATCH_BYTES_DEFAULT || bytes == it.batch.len()
            });
            let mut batches = Vec::from_iter(rest.drain(..fitting.count()));
            if let Some(large) = batches.iter_mut().find(|it| it.batch.len() > BATCH_BYTES_MAX) {
                if !self.args.skip_large {
                    let why =
                        format!("the record at offset {} exceeds 16 MiB; --skip-large leaves it out", large.end - 1);
                    return Err(Halt::Blocked(why));
                }
                (large.batch, large.skips) = (Default::default(), true);
            }
            let end = batches.last().map_or(before.end, |last| last.end);
            let append = Append {
                expected_end: before.end,
                batches: batches.clone(),
                source_start,
                source_end: seen.0,
                lag_ms: copy.lag_at(end, seen),
            };
            let state = match copy.change(&self.target, Some(Change::Append(append))).await {
                Err(failure) if !failure.is_transient() && split_large(&mut batches) => {
                    rest.splice(..0, batches);
                    continue;
                }
                Err(failure) if !failure.is_transient() => {
                    let why = cut_at_refused(&mut batches, self.args.clear_old_timestamps).ok_or(failure)?;
                    rest.splice(..if why.is_some() { rest.len() } else { 0 }, batches);
                    obstacle = why.or(obstacle);
                    // Without batches, the append only reports the lag. That would clear a stored problem.
                    match obstacle.take_if(|_| rest.is_empty() && !before.problem.is_empty()) {
                        Some(why) => return Err(Halt::Blocked(why)),
                        None => continue,
                    }
                }
                state => state?,
            };
            if state.missed_offsets > before.missed_offsets {
                self.warn(&format!("{}: {}", copy.source, crate::status::missed_text(&state)));
            }
            if state.phase() != Phase::Copying
                || state.end < before.end
                || (0..state.last_epoch).contains(&copy.source.epoch)
            {
                return Err(Halt::Outdated);
            }
            copy.has_reported.set(true);
            self.stopped.borrow_mut().remove(&copy.source.key());
            // Another mirror may have come first.
            if rest.is_empty() || state.end != end {
                return obstacle.filter(|_| state.end == end).map(Halt::Blocked).map_or(Ok(()), Err);
            }
        }
    }

    /// The source does not have the offset: its retention has passed it, or it was truncated.
    async fn skip_deleted(&self, copy: &Copy) -> Result<(), Halt> {
        let asked = Instant::now();
        let start = self.source.bound(&copy.source, Bound::Start).await?;
        let source_end = self.source.bound(&copy.source, Bound::End).await?;
        // These requests name the topic, which may be another one by now.
        if self.source.refreshed(&copy.source).await? != copy.source {
            return Err(Halt::Outdated);
        }
        let Some(skip) = self.follow_plan(copy, Seen::Bounds(start..source_end)).await? else { return Ok(()) };
        self.append(copy, skip.batches, self.start_to_follow(copy, start), (source_end, asked)).await
    }
}
