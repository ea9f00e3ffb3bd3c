//! Finds a stream's start and end offset in each partition.

use super::mark::{Hashes, Mark};
use super::partition::Partitions;
use super::wanted::{Pick, Place, Wanted};
use crate::streams::Format;
use balsa_client::ReadFrom;
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::limits::EVENT_PARTITIONS_MAX;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::ops::Range;
use tonic::Status;

/// Partitions that are asked for their ends at a time.
pub(super) const ASKED_MAX: usize = 64;
/// Partitions that are read at a time, for the age of one record. Each takes room for a batch.
const READ_MAX: usize = 16;

/// What is left to be read of one partition.
pub(super) struct Span {
    pub partition: u32,
    /// The Raft group whose offsets these are.
    pub group: GroupId,
    pub next: Offset,
    /// Of a stream that follows: the last stable offset when it began.
    pub end: Offset,
    /// Nobody asked for `next` by number, and nothing was read yet: a trim may move it.
    pub may_start_later: bool,
    /// The hash chain at the record before `next`, if that is known.
    pub hash: Option<u64>,
}

/// Records of one batch, with the log's time and the place of their span.
struct Run {
    time: TimestampMs,
    span: usize,
    offsets: Range<Offset>,
}

pub(super) async fn find(partitions: &Partitions, wanted: &Wanted) -> Result<Vec<Span>, Status> {
    let numbers = wanted.partitions.clone().unwrap_or(0..=partitions.count().await? - 1);
    partitions.target(*numbers.end()).await?;
    let count = numbers.clone().count();
    hold_count(partitions, wanted, count)?;
    let mut groups = Vec::with_capacity(count);
    for number in numbers.clone() {
        groups.push(partitions.target(number).await?.group());
    }
    for place in [Some(&wanted.from), wanted.until.as_ref()].into_iter().flatten() {
        match place {
            Place::Offsets(offsets, Some(mark))
                if mark.topic != partitions.mark(groups.iter().take(offsets.len()).copied()) =>
            {
                return Err(Status::out_of_range(format!(
                    "the event id is no longer valid: {} was restored or recreated, or one of its partitions was \
                     recovered",
                    partitions.topic
                )));
            }
            // An event's id has fewer if partitions were added since.
            Place::Offsets(offsets, mark) if offsets.len() > count || (offsets.len() < count && mark.is_none()) => {
                let (topic, given) = (&partitions.topic, offsets.len());
                let why = format!("expected one offset for each of the {count} partitions of {topic}, but got {given}");
                return Err(Status::invalid_argument(why + "; or select one partition"));
            }
            _ => {}
        }
    }
    let groups: Vec<(u32, GroupId)> = numbers.zip(groups).collect();
    let mut spans = spans_of(partitions, wanted, &groups).await?;
    match (wanted.pick, &wanted.began) {
        (None, _) => {}
        (Some(pick), None) => narrow(partitions, &mut spans, pick).await?,
        // The stream ends where it would have ended without the break.
        (Some(pick), Some(began)) => {
            let unbroken = Wanted { from: began.clone(), skips: true, ..wanted.clone() };
            let mut whole = spans_of(partitions, &unbroken, &groups).await?;
            narrow(partitions, &mut whole, pick).await?;
            spans.iter_mut().zip(whole).for_each(|(span, whole)| span.end = whole.end.max(span.next));
        }
    }
    check_history(partitions, wanted, &mut spans).await?;
    Ok(spans)
}

async fn spans_of(partitions: &Partitions, wanted: &Wanted, groups: &[(u32, GroupId)]) -> Result<Vec<Span>, Status> {
    let spans = stream::iter(groups.to_vec()).enumerate().map(|(place, of)| span_of(partitions, wanted, place, of));
    spans.buffered(ASKED_MAX).try_collect().await
}

/// Finds the hashes that event ids need, and fails if the id that the client has sent follows other records.
async fn check_history(partitions: &Partitions, wanted: &Wanted, spans: &mut [Span]) -> Result<(), Status> {
    let given = match &wanted.from {
        Place::Offsets(offsets, Some(Mark { hashes: Some(hashes), .. })) => Some((offsets.len(), *hashes)),
        _ => None,
    };
    if wanted.skips || (given.is_none() && wanted.format == Format::Lines) {
        return Ok(());
    }
    let places: Vec<(u32, Offset)> = spans.iter().map(|span| (span.partition, span.next)).collect();
    let hashes = stream::iter(places).map(|(partition, next)| partitions.hash_before(partition, next));
    let hashes: Vec<Option<u64>> = hashes.buffered(READ_MAX).try_collect().await?;
    if given.is_some_and(|(count, given)| given.contradicts(Hashes::of(hashes.iter().take(count).copied()))) {
        return Err(Status::out_of_range(format!(
            "{} no longer has the records that were read before this id; its nodes may have been rolled back to \
             older copies of their data directories",
            partitions.topic
        )));
    }
    spans.iter_mut().zip(hashes).for_each(|(span, hash)| span.hash = hash);
    Ok(())
}

pub(super) fn hold_count(partitions: &Partitions, wanted: &Wanted, count: usize) -> Result<(), Status> {
    if wanted.format == Format::Lines || count <= EVENT_PARTITIONS_MAX {
        return Ok(());
    }
    let (topic, last) = (&partitions.topic, EVENT_PARTITIONS_MAX - 1);
    Err(Status::invalid_argument(format!(
        "an event stream covers at most {EVENT_PARTITIONS_MAX} partitions, but {count} of {topic} were \
         requested; add partition=0-{last}"
    )))
}

async fn span_of(
    partitions: &Partitions,
    wanted: &Wanted,
    place: usize,
    (partition, group): (u32, GroupId),
) -> Result<Span, Status> {
    let of = |where_: &Place| match where_ {
        Place::Alike(alike) => *alike,
        Place::Offsets(offsets, _) => offsets.get(place).map_or(ReadFrom::Earliest, |offset| ReadFrom::Offset(*offset)),
    };
    let (from, until) = (of(&wanted.from), wanted.until.as_ref().map_or(ReadFrom::Latest, of));
    // A stream that follows from a known place comes to every record, whatever tail it begins with. It wakes no partition.
    let needs_tail = wanted.until.is_some() || wanted.pick.is_some() || from == ReadFrom::Latest;
    let mut kept = partitions.offsets(partition, wanted.stale || !needs_tail).await?;
    if let ReadFrom::Offset(offset) = from {
        if offset > kept.tail {
            kept = partitions.offsets(partition, false).await?;
        }
        if offset > kept.tail {
            let why = format!(
                "{}/{partition} ends at offset {}; offset {offset} does not exist",
                partitions.topic, kept.tail
            );
            return Err(Status::out_of_range(why));
        }
        if offset < kept.start && !wanted.skips {
            return Err(trimmed(partitions, partition, offset, kept.start));
        }
    }
    let mut offsets = [kept.start, kept.stable];
    for (offset, place) in offsets.iter_mut().zip([from, until]) {
        *offset = match place {
            ReadFrom::Earliest => kept.start,
            ReadFrom::Latest => kept.stable,
            ReadFrom::Offset(offset) => offset.min(kept.tail).max(kept.start),
            ReadFrom::Time(time) => partitions.offset_for_time(partition, time).await?,
        };
    }
    let ([next, end], may_start_later) = (offsets, matches!(from, ReadFrom::Earliest | ReadFrom::Time(_)));
    // A later end would wait for an open transaction.
    Ok(Span { partition, group, next, end: end.min(kept.stable).max(next), may_start_later, hash: None })
}

pub(super) fn trimmed(partitions: &Partitions, partition: u32, wanted: Offset, start: Offset) -> Status {
    Status::out_of_range(format!("{}/{partition} starts at offset {start}; {wanted} was trimmed", partitions.topic))
}

/// Cuts the spans to the first or the last records of all.
///
/// One record of each partition says how old or young it gets. They are read in that order, until the next one has nothing
/// that beats what is picked.
async fn narrow(partitions: &Partitions, spans: &mut [Span], pick: Pick) -> Result<(), Status> {
    let one = pick.with_count(pick.count().min(1));
    let edges: Vec<_> = spans.iter().map(|span| (span.partition, span.next..span.end)).collect();
    let edges = stream::iter(edges).enumerate().map(|(place, of)| runs(partitions, place, of, one));
    let (mut edges, mut picked) = (edges.buffered(READ_MAX).try_concat().await?, Vec::<Run>::new());
    edges.sort_by_key(|run| pick.rank(run));
    let mut left = pick.count();
    for best in edges {
        if left == 0 && picked.last().is_some_and(|worst| pick.rank(worst) < pick.rank(&best)) {
            break;
        }
        let span = &spans[best.span];
        picked.extend(runs(partitions, best.span, (span.partition, span.next..span.end), pick).await?);
        left = pick.keep(&mut picked);
    }
    for span in spans.iter_mut() {
        Range { start: span.next, end: span.end } = pick.edge(span.next..span.end, 0);
    }
    for Run { span, offsets, .. } in picked {
        let span = &mut spans[span];
        (span.next, span.end) = (span.next.min(offsets.start), span.end.max(offsets.end));
    }
    Ok(())
}

/// The first or last records within some offsets of a partition. Gaps leave fewer records than offsets, so the
/// last ones are searched backwards, in windows that double in size.
async fn runs(
    partitions: &Partitions,
    place: usize,
    (partition, mut unread): (u32, Range<Offset>),
    pick: Pick,
) -> Result<Vec<Run>, Status> {
    let moved =
        || Status::unavailable(format!("{}/{partition} changed during the request; try again", partitions.topic));
    let is_last = matches!(pick, Pick::Last(_));
    let (mut runs, mut left, mut width) = (Vec::new(), pick.count(), pick.count());
    while left > 0 && !unread.is_empty() {
        let mut window = if is_last { pick.edge(unread.clone(), width) } else { unread.clone() };
        (unread.end, width) = (window.start, width.saturating_mul(2));
        while !window.is_empty() && (is_last || left > 0) {
            let found = match partitions.fetch(partition, window.start).await {
                Err(status) if status.code() == tonic::Code::OutOfRange => return Err(moved()),
                Ok(found) if found.next <= window.start => return Err(moved()),
                found => found?,
            };
            for batch in found.batches.iter().take_while(|batch| batch.base_offset < window.end) {
                let end = batch.base_offset.plus(batch.count.into()).min(window.end);
                let offsets = batch.base_offset.max(window.start).min(end)..end;
                runs.push(Run { time: batch.timestamp, span: place, offsets });
            }
            (window.start, left) = (found.next, pick.keep(&mut runs));
        }
    }
    Ok(runs)
}

impl Pick {
    pub(super) fn count(self) -> u64 {
        let (Pick::First(count) | Pick::Last(count)) = self;
        count
    }

    fn with_count(self, count: u64) -> Pick {
        match self {
            Pick::First(_) => Pick::First(count),
            Pick::Last(_) => Pick::Last(count),
        }
    }

    /// The first or last `count` of these offsets.
    fn edge(self, offsets: Range<Offset>, count: u64) -> Range<Offset> {
        match self {
            Pick::First(_) => offsets.start..offsets.end.min(offsets.start.plus(count)),
            Pick::Last(_) => Offset(offsets.end.0.saturating_sub(count)).max(offsets.start)..offsets.end,
        }
    }

    /// Lower for a run that is picked sooner.
    fn rank(self, run: &Run) -> [i128; 3] {
        let sign = if matches!(self, Pick::Last(_)) { -1 } else { 1 };
        [run.time.0, run.span as u64, run.offsets.start.0].map(|number| sign * i128::from(number))
    }

    /// Keeps only the picked records, sorted by rank. Returns how many are missing.
    fn keep(self, runs: &mut Vec<Run>) -> u64 {
        runs.sort_by_key(|run| self.rank(run));
        let mut left = self.count();
        runs.retain_mut(|run| {
            run.offsets = self.edge(run.offsets.clone(), left);
            left -= run.offsets.end.0 - run.offsets.start.0;
            !run.offsets.is_empty()
        });
        left
    }
}
