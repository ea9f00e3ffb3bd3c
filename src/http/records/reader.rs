//! Reads a stream's partitions in turn, and writes their records to the client.
//!
//! Only one partition is read at a time. A stream therefore keeps at most one read response in memory, regardless of
//! the number of partitions and the client's speed.
//!
//! Invariant: an event id contains the offsets after the last records that were sent or deliberately skipped.

use super::decode::{DecodedFields, Decoder};
use super::mark::{Hashes, Mark};
use super::partition::{Found, Partitions};
use super::search;
use super::spans::{self, Span};
use super::wanted::{Pick, Wanted};
use crate::streams::{event, is_passing, Format, Sink};
use balsa_batch::{self as batch, Record};
use balsa_client::json_record::JsonRecord;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_schema::Filter;
use balsa_server::service::Service;
use balsa_storage::segments::ReadBatch;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde_json::json;
use std::collections::VecDeque;
use std::fmt::Write;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};
use tonic::{Code, Status};

/// What is written goes out at this size, or when nothing else is ready.
const CHUNK_BYTES: usize = 128 << 10;
/// With more partitions an id would be far longer than most records: only the last event of a chunk has one.
const ID_ON_EACH_EVENT_MAX: usize = 64;
/// Other nodes wait for so many partitions of a stream. More would fill the connection that all passed-on requests share:
/// those are asked in turn.
const WAITING_ELSEWHERE_MAX: usize = 8;
const WAIT_ELSEWHERE: Duration = Duration::from_secs(30);
const ASK_EACH_ELSEWHERE: Duration = Duration::from_millis(2);
/// Before a partition is asked again that had nothing to say, and between chunks with long ids.
const PAUSE: Duration = Duration::from_millis(100);
/// A stream with an end gives up on a partition after so long.
const STALL_MAX: Duration = Duration::from_secs(10);
/// How often the stream looks for new partitions, and says how far it came through records that nobody wants.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A stream that skips sends about so many records between two pauses, of so many partitions.
const GLANCE_RECORDS: u64 = 100;
const GLANCE_PARTITIONS: usize = 20;
/// The number of records that are searched together.
const SEARCHED_AT_ONCE: usize = 512;

#[derive(Serialize)]
pub(super) struct DecodedRecord<'a> {
    #[serde(flatten)]
    pub record: JsonRecord<'a>,
    #[serde(flatten)]
    pub decoded: DecodedFields,
}

pub(crate) struct Reader {
    partitions: Partitions,
    wanted: Wanted,
    decoder: Decoder,
    spans: Vec<Span>,
    /// Places in `spans`. Each one that is not at its end is in one of the two.
    ready: VecDeque<usize>,
    waiting: FuturesUnordered<BoxFuture<'static, usize>>,
    /// How many partitions other nodes have, as last counted.
    elsewhere: usize,
    chunk: Vec<u8>,
    /// Whether the offsets have moved since the last id.
    has_moved: bool,
    skipped: u64,
    progressed: Instant,
    warnings: Vec<String>,
}

impl Reader {
    pub async fn open(service: &Service, topic: &str, wanted: Wanted) -> Result<Reader, Status> {
        let partitions = Partitions::of(service, topic).await?;
        let spans = spans::find(&partitions, &wanted).await?;
        let (ready, waiting, chunk) = Default::default();
        let (elsewhere, has_moved, skipped, progressed) = (0, false, 0, Instant::now());
        let decoder = Decoder::new(service.clone());
        Ok(Reader {
            partitions,
            wanted,
            decoder,
            spans,
            ready,
            waiting,
            elsewhere,
            chunk,
            has_moved,
            skipped,
            progressed,
            warnings: Vec::new(),
        })
    }

    pub async fn run(mut self, sink: &Sink) -> Result<(), Status> {
        // In a topic with gaps this is an upper bound: an exact count would read everything twice.
        let offsets: u64 = self.spans.iter().map(|span| span.end.0 - span.next.0).sum();
        let records = offsets.min(self.wanted.pick.map_or(u64::MAX, Pick::count));
        self.tell("start", json!({"records": records}));
        self.flush(sink).await;
        let ended = self.read_all(sink).await;
        let ended = ended
            .and_then(|()| self.wanted.filter.iter().try_for_each(Filter::check).map_err(Status::invalid_argument));
        if ended.is_ok() {
            self.warn();
            self.tell("end", json!({}));
        }
        self.flush(sink).await;
        ended
    }

    async fn read_all(&mut self, sink: &Sink) -> Result<(), Status> {
        self.look_around().await?;
        for place in 0..self.spans.len() {
            self.schedule(place, self.spans[place].end, Duration::ZERO).await;
        }
        let mut looked = Instant::now();
        while !self.ready.is_empty() || !self.waiting.is_empty() {
            if self.ready.is_empty() {
                self.ready.extend(timeout(LOOK_EVERY, self.waiting.next()).await.ok().flatten());
            }
            while let Some(Some(place)) = self.waiting.next().now_or_never() {
                self.ready.push_back(place);
            }
            let turns = if self.wanted.skips { self.ready.len().min(GLANCE_PARTITIONS) } else { self.ready.len() };
            let places = Vec::from_iter(self.ready.drain(..turns));
            if self.wanted.skips {
                self.skip_excess(&places).await;
            }
            for place in places {
                self.read(place, sink).await?;
            }
            let is_due = looked.elapsed() >= LOOK_EVERY;
            if self.follows() && self.ready.is_empty() {
                self.warn();
            }
            if is_due || self.ready.is_empty() || !self.chunk.is_empty() {
                self.flush(sink).await;
            }
            if is_due {
                looked = Instant::now();
                self.look_around().await?;
            }
            let is_long = self.wanted.format == Format::Events && self.spans.len() > ID_ON_EACH_EVENT_MAX;
            if self.follows() && turns > 0 && (self.wanted.skips || (is_long && self.ready.is_empty())) {
                sleep(if self.wanted.skips { 2 * PAUSE } else { PAUSE }).await;
            }
        }
        Ok(())
    }

    /// Sends the filter's warnings if they have changed.
    fn warn(&mut self) {
        let warnings = Vec::from_iter(self.wanted.filter.iter().flat_map(Filter::warnings));
        if warnings != self.warnings {
            let json = json!({"warnings": warnings});
            match self.wanted.format {
                Format::Lines if self.wanted.warns => self.push(&json),
                _ => self.tell("warnings", json),
            }
            self.warnings = warnings;
        }
    }

    fn follows(&self) -> bool {
        self.wanted.until.is_none()
    }

    /// Takes in partitions that were added, and fails if the topic is gone or a partition was recovered.
    async fn look_around(&mut self) -> Result<(), Status> {
        let count = self.partitions.count().await?;
        if self.follows() && self.wanted.partitions.is_none() {
            spans::hold_count(&self.partitions, &self.wanted, count as usize)?;
            for partition in self.spans.len() as u32..count {
                let group = self.partitions.target(partition).await?.group();
                self.ready.push_back(self.spans.len());
                self.spans.push(Span {
                    partition,
                    group,
                    next: Offset::ZERO,
                    end: Offset::ZERO,
                    may_start_later: false,
                    hash: None,
                });
            }
        }
        self.elsewhere = 0;
        for span in &self.spans {
            self.partitions.hold_group(span.partition, span.group).await?;
            self.elsewhere += usize::from(!self.partitions.is_here(span.partition).await);
        }
        Ok(())
    }

    /// Gives a partition its next turn: at once if it has records before `tail`, else once it has some.
    async fn schedule(&mut self, place: usize, tail: Offset, mut pause: Duration) {
        let Span { partition, next, end, .. } = self.spans[place];
        if !self.follows() && next >= end {
            return;
        }
        if next < tail {
            return self.ready.push_back(place);
        }
        let mut wait = WAIT_ELSEWHERE;
        if self.follows() && self.elsewhere > WAITING_ELSEWHERE_MAX && !self.partitions.is_here(partition).await {
            (pause, wait) = (PAUSE.max(ASK_EACH_ELSEWHERE * self.elsewhere as u32), Duration::ZERO);
        }
        let (partitions, follows) = (self.partitions.clone(), self.follows());
        let waiting = async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            if follows {
                partitions.await_record(partition, next, wait).await;
            }
            place
        };
        self.waiting.push(waiting.boxed());
    }

    /// Skips the oldest of these partitions' new records, if together they have more than [`GLANCE_RECORDS`].
    async fn skip_excess(&mut self, places: &[usize]) {
        let mut ends = Vec::new();
        let mut backlogs = Vec::new();
        for &place in places {
            let Span { partition, next, end, .. } = self.spans[place];
            // What was there at the start was asked for.
            if next < end {
                continue;
            }
            // The fetch reports a failure.
            if let Ok(bounds) = self.partitions.offsets(partition, true).await {
                ends.push((place, bounds.stable));
                backlogs.push(bounds.stable.0.saturating_sub(next.0));
            }
        }
        let share = largest_share(backlogs);
        for (place, end) in ends {
            self.skip_to(place, Offset(end.0.saturating_sub(share)));
        }
    }

    /// One turn of a partition.
    async fn read(&mut self, place: usize, sink: &Sink) -> Result<(), Status> {
        let Span { partition, group, next: before, .. } = self.spans[place];
        let fetched = self.fetch(place).await;
        let (tail, failure) = match self.partitions.hold_group(partition, group).await.and(fetched) {
            Ok(found) => (self.write(place, found, sink).await?, None),
            Err(status) if is_passing(&status) => (before, Some(status)),
            Err(status) => return Err(status),
        };
        let next = self.spans[place].next;
        if next > before {
            self.progressed = Instant::now();
            self.schedule(place, tail, Duration::ZERO).await;
        } else if self.follows() || self.progressed.elapsed() < STALL_MAX {
            self.schedule(place, before, PAUSE).await;
        } else {
            let lags = || Status::unavailable(format!("the replica of {}/{partition} lags", self.partitions.topic));
            return Err(failure.unwrap_or_else(lags));
        }
        Ok(())
    }

    async fn fetch(&mut self, place: usize) -> Result<Found, Status> {
        let Span { partition, next, may_start_later, .. } = self.spans[place];
        let fetched = match &self.wanted.key {
            Some(key) if self.partitions.has_index() => self.partitions.fetch_key(partition, key, next).await,
            _ => self.partitions.fetch(partition, next).await,
        };
        match fetched {
            Err(status) if status.code() == Code::OutOfRange => {
                let kept = self.partitions.offsets(partition, true).await?;
                if kept.start > next && !may_start_later && !self.wanted.skips {
                    return Err(spans::trimmed(&self.partitions, partition, next, kept.start));
                }
                // Otherwise the replica has yet to come as far as the one that was read before.
                self.skip_to(place, kept.start);
                Ok(Found { batches: Vec::new(), next, tail: kept.stable })
            }
            found => found,
        }
    }

    fn skip_to(&mut self, place: usize, offset: Offset) {
        let Span { next, hash, .. } = &mut self.spans[place];
        if offset > *next {
            self.skipped += if self.wanted.skips { offset.0 - next.0 } else { 0 };
            (*next, *hash, self.has_moved) = (offset, None, true);
        }
    }

    /// Returns the tail.
    async fn write(&mut self, place: usize, found: Found, sink: &Sink) -> Result<Offset, Status> {
        let Span { partition, next, end, .. } = self.spans[place];
        let end = if self.follows() { Offset(u64::MAX) } else { end };
        let mut unread = records_within(found.batches, next..end);
        loop {
            let (records, stamps): (Vec<Record>, Vec<Stamp>) = unread.by_ref().take(SEARCHED_AT_ONCE).unzip();
            let matches = match &mut self.wanted.filter {
                _ if records.is_empty() => break,
                Some(filter) => search::matches(filter, &mut self.decoder, &records).await?,
                None => vec![true; records.len()],
            };
            for ((record, (timestamp, hash)), is_match) in records.into_iter().zip(stamps).zip(matches) {
                let span = &mut self.spans[place];
                (span.next, span.hash) = (record.offset.plus(1), Some(hash));
                (span.may_start_later, self.has_moved) = (false, true);
                if is_match && self.wanted.matches(record.key.as_deref(), record.value.as_deref()) {
                    let topic = self.partitions.topic.clone();
                    let json = JsonRecord::of(&topic, partition, timestamp, &record);
                    if self.wanted.decodes {
                        let decoded = self.decoder.decode(&record).await;
                        self.push(&DecodedRecord { record: json, decoded });
                    } else {
                        self.push(&json);
                    }
                }
                if self.chunk.len() >= CHUNK_BYTES {
                    self.flush(sink).await;
                }
            }
        }
        self.decoder.finish_fetch();
        let (span, covered) = (&mut self.spans[place], found.next.min(end));
        if covered > span.next {
            // The rest is a gap, and the stream's end may be inside it.
            (span.next, span.hash, self.has_moved) = (covered, None, true);
        }
        Ok(found.tail)
    }

    fn push(&mut self, record: &impl Serialize) {
        let is_event = self.wanted.format == Format::Events;
        if is_event && self.spans.len() <= ID_ON_EACH_EVENT_MAX {
            self.push_id();
        }
        self.chunk.extend_from_slice(if is_event { b"data: " } else { b"" });
        serde_json::to_writer(&mut self.chunk, record).expect("a vector takes all");
        self.chunk.extend_from_slice(if is_event { b"\n\n" } else { b"\n" });
    }

    fn push_id(&mut self) {
        let mut id = "id: ".to_owned();
        self.spans.iter().for_each(|span| write!(id, "{},", span.next).expect("a string takes all"));
        id.pop();
        let mark = Mark {
            topic: self.partitions.mark(self.spans.iter().map(|span| span.group)),
            hashes: (!self.wanted.skips).then(|| Hashes::of(self.spans.iter().map(|span| span.hash))),
        };
        self.chunk.extend_from_slice(format!("{id}~{mark}\n").as_bytes());
        self.has_moved = false;
    }

    /// An event that is no record. Lines have none.
    fn tell(&mut self, name: &str, json: serde_json::Value) {
        if self.wanted.format == Format::Events {
            self.push_id();
            self.chunk.extend_from_slice(event(name, json).as_bytes());
        }
    }

    async fn flush(&mut self, sink: &Sink) {
        if self.skipped > 0 {
            let skipped = std::mem::take(&mut self.skipped);
            self.tell("skipped", json!({"records": skipped}));
        } else if self.has_moved && self.wanted.format == Format::Events {
            // It becomes a line of the last event. Without one, a browser takes the id all the same.
            self.chunk.pop();
            self.push_id();
            self.chunk.push(b'\n');
        }
        if !self.chunk.is_empty() {
            sink.send(std::mem::take(&mut self.chunk)).await;
        }
    }
}

/// How many records each partition may send. What a partition with a smaller backlog leaves goes to the others.
fn largest_share(mut backlogs: Vec<u64>) -> u64 {
    backlogs.sort_unstable();
    let mut left = GLANCE_RECORDS;
    for (served, &backlog) in backlogs.iter().enumerate() {
        let share = left / (backlogs.len() - served) as u64;
        if backlog > share {
            return share;
        }
        left -= backlog;
    }
    GLANCE_RECORDS
}

/// The log time and hash of a record's batch.
type Stamp = (TimestampMs, u64);

pub(super) fn records_within(
    batches: Vec<ReadBatch>,
    offsets: Range<Offset>,
) -> impl Iterator<Item = (Record, Stamp)> + Send {
    let of_batch = |read: ReadBatch| batch::records(&read.batch).zip(std::iter::repeat((read.timestamp, read.hash)));
    batches.into_iter().flat_map(of_batch).filter(move |(record, _)| offsets.contains(&record.offset))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Query;
    use crate::streams::Slot;
    use crate::{Http, Origins};
    use balsa_server::stub::serving::{small, ServingNode};
    use http_body_util::BodyExt;

    /// A stream that is to bring three records of `t`, and has so long `left` of its ten seconds without any.
    async fn stalled(stub: &ServingNode, path: &str, left: Duration) -> axum::body::Body {
        let (head, ()) = http::Request::get(path).body(()).unwrap().into_parts();
        let wanted = Wanted::of(Query::of(&head.uri), &head, Format::Lines).unwrap();
        let mut reader = Reader::open(&stub.service, "t", wanted).await.unwrap();
        (reader.spans[0].end, reader.progressed) = (Offset(3), Instant::now() - STALL_MAX + left);
        let origins = Origins::new(Vec::new(), &[]);
        let slot =
            Slot::take(&Http::new(Default::default(), Default::default(), origins, None).0, &stub.service, &head)
                .unwrap();
        let write = |sink| async move { reader.run(&sink).await };
        slot.stream(stub.service.clone(), Format::Lines, |_| Ok(()), write).into_body()
    }

    #[tokio::test]
    async fn a_stream_of_the_first_records_that_resumes_ends_where_it_would_have_ended() {
        let stub = ServingNode::among(1).await;
        stub.append(stub.topic("t", 1, 1)[0], small(9));
        for (id, rest) in [("3", 3..4), ("4", 4..4)] {
            let request = http::Request::get("/?from=1&first=3").header("last-event-id", id);
            let (head, ()) = request.body(()).unwrap().into_parts();
            let wanted = Wanted::of(Query::of(&head.uri), &head, Format::Events).unwrap();
            let span = Reader::open(&stub.service, "t", wanted).await.unwrap().spans.remove(0);
            assert_eq!(span.next.0..span.end.0, rest);
        }
    }

    #[tokio::test]
    async fn a_stream_that_follows_never_gives_up_on_a_replica_that_lags() {
        let stub = ServingNode::among(1).await;
        let group = stub.topic("t", 1, 1)[0];
        let mut body = stalled(&stub, "/?follow", Duration::ZERO).await;
        balsa_server::stub::settle().await;
        stub.append(group, small(1));
        assert!(body.frame().await.unwrap().unwrap().data_ref().unwrap().starts_with(br#"{"topic""#));
    }

    #[tokio::test]
    async fn a_stream_with_an_end_gives_up_on_a_replica_that_lags_only_when_nothing_has_come_for_ten_seconds() {
        // The replica has applied so many of the three records that the stream is to bring.
        for (applied, ends_with) in [(0, "the replica of t/0 lags"), (1, r#""offset":2"#)] {
            let stub = ServingNode::among(1).await;
            let group = stub.topic("t", 1, 1)[0];
            (0..applied).for_each(|_| stub.append(group, small(1)));
            let mut body = stalled(&stub, "/", PAUSE / 2).await;
            if applied > 0 {
                body.frame().await;
                assert!(timeout(2 * PAUSE, body.frame()).await.is_err(), "it waits for the others");
                stub.append(group, small(2));
            }
            let text = body.collect().await.unwrap().to_bytes();
            let text = String::from_utf8_lossy(&text);
            assert!(text.lines().last().unwrap().contains(ends_with), "{text}");
        }
    }
}
