//! A producer's state for one partition: its session, and the unacknowledged batches in order.
//!
//! Invariant: exactly `queue[..sent]` are in flight on the current link, in order. A retry sets `sent = 0` and leaves
//! the batches unchanged, so that the log recognizes duplicates.

use super::super::{ClientError, Session};
use super::{Sealed, SessionChoice};
use balsa_common::backoff::Backoff;
use balsa_common::limits::REQUEST_BATCHES_MAX;
use bytes::Bytes;
use std::collections::vec_deque::{Drain, VecDeque};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Batches share a request up to so many bytes. Larger ones are not worth the copy.
const TOGETHER_BYTES_MAX: usize = 64 << 10;

/// One partition's state in a producer.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) session: SessionState,
    /// Who waits for the session to be open.
    pub(super) openers: Vec<oneshot::Sender<Result<Session, ClientError>>>,
    /// Sequence of the next batch's first record.
    pub(super) next_sequence: u64,
    /// Batches not acknowledged yet, by sequence.
    pub(super) queue: VecDeque<Pending>,
    /// How many of them are out.
    pub(super) sent: usize,
    /// The link they are out on.
    pub(super) link: Option<u64>,
    /// Where to go once nothing is out: a leader told of by an answer.
    pub(super) hint: Option<String>,
    pub(super) retry_at: Option<Instant>,
    pub(super) backoff: Backoff,
    /// Since when the first batch that is out has waited, or was last asked about.
    pub(super) silent_since: Option<Instant>,
    /// How often that was too long, since the last answer.
    pub(super) stalls: u32,
    /// When the timeouts last restarted.
    pub(super) restarted_at: Option<Instant>,
    pub(super) last_failure: String,
    pub(super) failed: bool,
    pub(super) dirty: bool,
    pub(super) timer: Option<Instant>,
    /// When the session last showed a sign of life.
    pub(super) used_at: Option<Instant>,
}

/// A partition's session.
#[derive(Debug, Default)]
pub(super) enum SessionState {
    #[default]
    Closed,
    Opening,
    Open(Session),
}

/// A batch on its way.
#[derive(Debug)]
pub(super) struct Pending {
    /// Number of the request that carried it last; zero before the first.
    pub(super) number: u64,
    /// Its place among the batches of that request.
    pub(super) place: u32,
    pub(super) batch: Bytes,
    pub(super) input_digest: Option<u64>,
    pub(super) count: u32,
    pub(super) charge: usize,
    pub(super) since: Instant,
    pub(super) deadline: Instant,
    /// Some try of it was not answered with *did not happen*.
    pub(super) open: bool,
}

impl Lane {
    /// Gives a sealed batch its place in the session and queues it.
    pub(super) fn push(&mut self, sealed: Sealed, timeout: Duration) {
        let Sealed { mut builder, input_digest, charge, since } = sealed;
        let count = builder.len() as u32;
        if let SessionState::Open(session) = &self.session {
            builder.producer(session.producer_id.into(), session.epoch, self.next_sequence as u32);
        }
        self.next_sequence += u64::from(count);
        let batch = builder.build();
        self.queue.push_back(Pending {
            number: 0,
            place: 0,
            batch,
            input_digest,
            count,
            charge,
            since,
            deadline: self.restarted_at.map_or(since, |at| at.max(since)) + timeout,
            open: false,
        });
    }

    /// Restarts the timeouts. A quota or a narrow link must slow the producer down, and not fail it or drive it to another
    /// node. Only the first batch can time out, and each acknowledgement restarts the time of the next.
    pub(super) fn restart_timeouts(&mut self, now: Instant, timeout: Duration) {
        (self.restarted_at, self.silent_since, self.stalls) = (Some(now), Some(now), 0);
        if let Some(first) = self.queue.front_mut() {
            first.deadline = now + timeout;
        }
    }

    /// How many batches may be unacknowledged.
    pub(super) fn in_flight_max(&self, asked: usize, choice: &SessionChoice) -> usize {
        match (&self.session, choice) {
            // Without a session order is kept by waiting for each answer.
            (_, SessionChoice::Off) => 1,
            (SessionState::Open(session), _) => asked.clamp(1, session.window_batches as usize),
            _ => 0,
        }
    }

    /// Whether the session may have been forgotten for want of use. Only asked while nothing is under way, so that
    /// opening another can't repeat anything.
    pub(super) fn session_is_stale(&self, now: Instant) -> bool {
        let SessionState::Open(session) = &self.session else { return false };
        let half = Duration::from_millis(session.expires_after_ms / 2);
        session.expires_after_ms > 0 && self.used_at.is_some_and(|used| now.saturating_duration_since(used) > half)
    }

    /// Where the batch is that a request carried at `place`.
    pub(super) fn position(&self, number: u64, place: u32) -> Option<usize> {
        self.queue.iter().position(|pending| (pending.number, pending.place) == (number, place))
    }

    /// Takes the next batches that are not out, to go out in one request of that number: small ones travel together,
    /// unless they have a digest. `None` if all are out.
    pub(super) fn next_request(&mut self, number: u64) -> Option<Bytes> {
        let (mut bytes, mut count) = (0, 0);
        let mut has_digest = false;
        for pending in self.queue.iter_mut().skip(self.sent).take(REQUEST_BATCHES_MAX) {
            bytes += pending.batch.len();
            has_digest |= pending.input_digest.is_some();
            if count > 0 && (bytes > TOGETHER_BYTES_MAX || has_digest) {
                break;
            }
            (pending.number, pending.place) = (number, count);
            count += 1;
        }
        let mut together = self.queue.range(self.sent..self.sent + count as usize).map(|pending| &pending.batch);
        self.sent += count as usize;
        match count {
            0 => None,
            1 => together.next().cloned(),
            _ => Some(together.map(|batch| &batch[..]).collect::<Vec<_>>().concat().into()),
        }
    }

    /// Takes the first batches off, as acknowledged.
    pub(super) fn acknowledge(&mut self, batches: usize, now: Instant) -> Drain<'_, Pending> {
        self.sent = self.sent.saturating_sub(batches);
        self.backoff.reset();
        self.stalls = 0;
        self.silent_since = Some(now);
        self.used_at = Some(now);
        self.queue.drain(..batches)
    }

    /// Goes back to the first unacknowledged batch, to send all again after `wait`. `open`: those that were out may
    /// have been appended.
    pub(super) fn rewind(&mut self, wait: Duration, open: bool, now: Instant) {
        for pending in self.queue.iter_mut().take(self.sent) {
            pending.open |= open;
        }
        self.sent = 0;
        self.link = None;
        self.stalls = 0;
        self.silent_since = None;
        self.retry_at = Some(now + wait);
    }

    /// Whether some try of the first batch is without a definite answer.
    pub(super) fn first_is_open(&self) -> bool {
        self.sent > 0 || self.queue.front().is_some_and(|pending| pending.open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_batch::{BatchBuilder, RecordRef};

    /// With a batch of one record for each of these sizes of values.
    fn lane_with(sizes: &[usize]) -> Lane {
        let session = Session {
            input_digest: None,
            producer_id: 7,
            epoch: 0,
            next_sequence: 0,
            records: 0,
            window_batches: 4,
            expires_after_ms: 60_000,
        };
        let mut lane = Lane { session: SessionState::Open(session), ..Lane::default() };
        for size in sizes {
            let mut builder = BatchBuilder::new();
            builder.push(RecordRef { value: Some(&vec![0; *size]), ..RecordRef::default() }).unwrap();
            lane.push(Sealed { builder, input_digest: None, charge: 0, since: Instant::now() }, Duration::ZERO);
        }
        lane
    }

    #[test]
    fn small_batches_share_a_request_and_a_large_one_travels_alone() {
        let requests = |sizes: &[usize]| {
            let mut lane = lane_with(sizes);
            Vec::from_iter((1..).map_while(|number| Some(balsa_batch::split(&lane.next_request(number)?).count())))
        };
        assert_eq!(requests(&[30_000, 30_000, 30_000, 100_000, 1, 1]), [2, 1, 1, 2]);
    }

    #[test]
    fn an_answer_finds_its_batch_by_the_latest_request_alone() {
        let mut lane = lane_with(&[1, 1, 1]);
        lane.next_request(1);
        lane.acknowledge(1, Instant::now());
        assert_eq!([0, 1, 2].map(|place| lane.position(1, place)), [None, Some(0), Some(1)]);
        lane.rewind(Duration::ZERO, false, Instant::now());
        lane.next_request(2);
        assert_eq!([lane.position(1, 1), lane.position(2, 1)], [None, Some(1)]);
    }

    #[test]
    fn a_batch_may_have_happened_while_it_is_out_and_for_good_once_a_try_was_lost() {
        let mut lane = lane_with(&[100_000, 100_000]);
        assert!(!lane.first_is_open());
        for (is_lost, is_open) in [(false, false), (true, true), (false, true)] {
            lane.next_request(1);
            assert!(lane.first_is_open());
            lane.rewind(Duration::ZERO, is_lost, Instant::now());
            assert_eq!((lane.first_is_open(), lane.queue[1].open), (is_open, false), "the second was never out");
        }
    }

    #[test]
    fn a_session_is_stale_half_its_time_after_its_last_acknowledgement() {
        let (mut lane, began) = (lane_with(&[1]), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        (lane.used_at, lane.stalls) = (Some(began), 3);
        assert_eq!([29, 31].map(|now| lane.session_is_stale(at(now))), [false, true]);
        lane.acknowledge(1, at(20));
        assert_eq!([49, 51].map(|now| lane.session_is_stale(at(now))), [false, true]);
        assert_eq!((lane.stalls, lane.silent_since), (0, Some(at(20))), "its leader is not silent either");
    }
}
