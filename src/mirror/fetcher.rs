//! Copies records. Each broker's partitions are divided among a few *lanes*. A lane fetches, appends what it got, and fetches
//! again, so the lanes' responses are all that is in memory.

use crate::batches::{convert, filler, split_large, Converted, LastBatch};
use crate::source::{check, Bound, Connection, SourcePartition};
use crate::supervisor::{Halt, Mirror};
use crate::Result;
use balsa_client::Client;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, ENTRY_COMMANDS_MAX};
use balsa_common::wire::internal::copy_request::{Append, Change};
use balsa_common::wire::internal::{copy_state::Phase, CopiedBatch, CopyState, TargetTopic};
use balsa_kafka::errors::OFFSET_OUT_OF_RANGE;
use balsa_kafka::messages::FetchedPartition;
use balsa_pipe::exit::Failure;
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

/// It is stored in the partition, and recognized there.
pub(crate) const MISSED_DELETES: &str =
    "the copy has lagged by more than the source's delete.retention.ms, so it may have \
    missed deletions; use `balsa mirror reset`, or --ignore-deletes";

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
    is_verified: Cell<bool>,
    /// An end offset of the source that the copy has yet to reach, and when it was current.
    goal: Cell<Option<(u64, Instant)>>,
    /// The schemas of lower offsets are copied.
    schemas_below: Cell<u64>,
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
            schemas_below: 0.into(),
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

    fn fetch_offset(&self) -> u64 {
        let (state, _) = &*self.state.borrow();
        state.end.saturating_sub((!self.is_verified.get() && state.last_timestamp >= 0).into())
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
            let mut copies = Vec::from_iter(self.active.borrow().values().filter(|it| it.lane == lane).cloned());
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
        let budget = self.args.rate.map_or(usize::MAX, |rate| rate as usize / 2).min(FETCHES_BYTES_MAX);
        let bytes_max = (budget / self.lanes.borrow().len()).clamp(*FETCH_BYTES.start(), *FETCH_BYTES.end());
        let (wanted, asked) = (Vec::from_iter(copies.iter().map(|it| (&it.source, it.fetch_offset()))), Instant::now());
        let responses = connection.fetch(&wanted, bytes_max).await?;
        let bytes = responses.iter().flatten().flat_map(|it| &it.records.0).map(|it| it.len() as u64).sum::<u64>();
        self.fetched_bytes.set(self.fetched_bytes.get() + bytes);
        let (mut next, received) = (asked + ROUND_MIN, Instant::now());
        if let Some(rate) = self.args.rate.filter(|_| bytes > 0) {
            self.next_fetch.set(self.next_fetch.get().max(asked) + Duration::from_secs_f64(bytes as f64 / rate as f64));
            next = next.max(self.next_fetch.get());
        }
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
        let (state, was_verified) = (copy.state(), copy.is_verified.get());
        let converted = convert(fetched, state.end).map_err(Halt::Blocked)?;
        self.check_batches(copy, &state, &converted)?;
        if copy.fetch_offset() < state.end {
            let Some(last) = converted.last_batch(&state, copy.tombstones_ms.is_some()) else { return Ok(()) };
            Box::pin(self.check_continuity(copy, last)).await?;
        }
        copy.is_verified.set(true);
        let [start, stable, source_end] =
            [fetched.log_start_offset, fetched.last_stable_offset, fetched.high_watermark].map(|it| it.max(0) as u64);
        if converted.batches.is_empty() {
            let is_due = !was_verified || start > state.start || copy.state.borrow().1.elapsed() >= REPORT_INTERVAL;
            // A report would clear the problem, although the next batch may still have it.
            if !is_due || (stable > state.end && !state.problem.is_empty()) {
                return Ok(());
            }
        }

        if let Some(schemas) = &self.schemas {
            let unchecked = converted.batches.iter().filter(|it| it.end > copy.schemas_below.get());
            let warn = || {
                self.warn(&format!(
                    "{} seems to use schemas that the source's registry does not show this user",
                    copy.source.topic
                ))
            };
            if schemas.require(unchecked, when.end, warn).await? {
                copy.schemas_below.set(stable);
            }
        }
        Box::pin(self.append(copy, converted.batches, start, (source_end, when.start))).await
    }

    async fn check_continuity(&self, copy: &Copy, last: LastBatch) -> Result<(), Halt> {
        let difference = match last {
            LastBatch::Other => Some(format!("it has another record at offset {} now", copy.state().end - 1)),
            LastBatch::Compacted if !self.args.ignore_deletes => {
                self.say(&format!(
                    "{}: the source has compacted the last copied record; comparing all keys",
                    copy.source
                ));
                crate::verify::difference(&self.source, &self.target, &copy.source, &copy.topic).await?
            }
            _ => None,
        };
        difference.map_or(Ok(()), |what| Err(Halt::Diverged(format!("the source was truncated or restored: {what}"))))
    }

    fn check_batches(&self, copy: &Copy, state: &CopyState, converted: &Converted) -> Result<(), Halt> {
        // Only Kafka refuses a fetch with an old epoch.
        if converted.batches.iter().any(|batch| (0..batch.epoch).contains(&copy.source.epoch)) {
            return Err(Halt::Outdated);
        }
        let may_have_expired = copy.tombstones_ms.is_some_and(|retention_ms| copy.lag_ms() > retention_ms);
        if may_have_expired && converted.has_gaps && state.end > state.start && !self.args.ignore_deletes {
            return Err(Halt::Blocked(MISSED_DELETES.into()));
        }
        Ok(())
    }

    async fn append(
        &self,
        copy: &Copy,
        mut rest: Vec<CopiedBatch>,
        source_start: u64,
        seen: (u64, Instant),
    ) -> Result<(), Halt> {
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
            self.stopped.borrow_mut().remove(&copy.source.key());
            // Another mirror may have come first.
            if rest.is_empty() || state.end != end {
                return Ok(());
            }
        }
    }

    /// The source does not have the offset: its retention has passed it, or it was truncated.
    async fn skip_deleted(&self, copy: &Copy) -> Result<(), Halt> {
        let (end, asked) = (copy.state().end, Instant::now());
        let start = self.source.bound(&copy.source, Bound::Start).await?;
        let source_end = self.source.bound(&copy.source, Bound::End).await?;
        // These requests name the topic, which may be another one by now.
        if self.source.refreshed(&copy.source).await? != copy.source {
            return Err(Halt::Outdated);
        }
        if source_end < end {
            return Err(Halt::truncated(source_end, end));
        }
        if start < end {
            return Err(
                Failure::unavailable(format!("offset {end} of {} is out of range in the source", copy.source)).into()
            );
        }
        copy.is_verified.set(true);
        let skip = (start > end).then(|| CopiedBatch { skips: true, ..filler(start) });
        self.append(copy, Vec::from_iter(skip), start, (source_end, asked)).await
    }
}
