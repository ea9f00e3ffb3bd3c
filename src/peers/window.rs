//! Limits the data in flight on a link to what it carries in two round trips and 50 ms.
//!
//! Priority in the send queue is useless if seconds of entries are already in the socket. So the sender times some frames,
//! and scales the window by the result. While small appends share a fast link with a bulk load, it allows 2 ms instead, which costs
//! that load some throughput.

use super::outbox::Allowance;
use balsa_common::limits::{LINK_WINDOW_BATCHES, LINK_WINDOW_BYTES, PEER_BATCH_BYTES_MAX};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

const BYTES_MIN: usize = LINK_WINDOW_BYTES / 64;
/// How long a heartbeat may wait behind entries.
const QUEUEING_MAX: Duration = Duration::from_millis(50);
/// The same for a small append, as long as the window stays this large. A smaller one would starve a peer that is slow to reply.
const SHORT_QUEUEING_MAX: Duration = Duration::from_millis(2);
const SHORT_BYTES_MIN: usize = LINK_WINDOW_BYTES / 8;
/// For how long after a small append the next one is expected.
const SHORT_FOR: Duration = Duration::from_secs(1);

struct Sent {
    bytes: usize,
    timing: Option<Timing>,
}

struct Timing {
    sent_at: Instant,
    /// Including this frame.
    bytes_in_flight: usize,
    /// It measures the peer's health, not the link's capacity.
    is_probe: bool,
}

/// The frames that were sent and not yet acknowledged.
pub(super) struct Window {
    frames: VecDeque<Sent>,
    bytes: usize,
    bytes_max: usize,
    /// Those in flight after the last timed frame.
    untimed_bytes: usize,
    taken: u64,
    /// When the peer last acknowledged a frame, or was first given one.
    progress: Option<Instant>,
    /// The fastest so far. `None` while no replies are read.
    round_trip: Option<Duration>,
    /// By how much the last probe exceeded it.
    delay: Option<Duration>,
    last_small_append: Option<Instant>,
}

impl Window {
    pub fn new(round_trip: Option<Duration>) -> Window {
        let bytes_max = if round_trip.is_some() { BYTES_MIN } else { LINK_WINDOW_BYTES };
        let (frames, bytes, untimed_bytes, taken, progress, delay) = Default::default();
        Window { frames, bytes, bytes_max, untimed_bytes, taken, progress, round_trip, delay, last_small_append: None }
    }

    pub fn note_small_append(&mut self, now: Instant) {
        self.last_small_append = Some(now);
    }

    pub fn takes_frames(&self) -> bool {
        self.frames.len() < LINK_WINDOW_BATCHES
    }

    pub fn allowance(&self) -> Allowance {
        let frame_bytes = if self.bytes < self.bytes_max { PEER_BATCH_BYTES_MAX.min(self.bytes_max / 4) } else { 0 };
        Allowance { frame_bytes, append_bytes: self.bytes_max / 2 }
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Records a frame. Returns whether the peer should acknowledge it at once.
    pub fn sent(&mut self, bytes: usize, may_probe: bool, now: Instant) -> bool {
        if self.frames.is_empty() {
            self.progress = Some(now);
        }
        self.bytes += bytes;
        self.untimed_bytes += bytes;
        // With one probe at a time, a single pause gives a single slow result.
        let has_probe = || self.frames.iter().flat_map(|it| &it.timing).any(|it| it.is_probe);
        let is_probe = may_probe && self.bytes <= 2 * BYTES_MIN && !has_probe();
        let is_timed = self.round_trip.is_some() && (is_probe || self.untimed_bytes >= self.bytes_max / 4);
        if is_timed {
            self.untimed_bytes = 0;
        }
        let timing = is_timed.then_some(Timing { sent_at: now, bytes_in_flight: self.bytes, is_probe });
        self.frames.push_back(Sent { bytes, timing });
        is_timed
    }

    /// The peer has taken the first `through` frames of this stream. False if there were fewer.
    pub fn taken(&mut self, through: u64, now: Instant) -> bool {
        while self.taken < through {
            let Some(Sent { bytes, timing }) = self.frames.pop_front() else { return false };
            self.bytes -= bytes;
            self.untimed_bytes = self.untimed_bytes.min(self.bytes);
            self.taken += 1;
            self.progress = Some(now);
            timing.into_iter().for_each(|timing| self.adapt(timing, now));
        }
        true
    }

    fn adapt(&mut self, Timing { sent_at, bytes_in_flight, is_probe }: Timing, now: Instant) {
        let took = (now - sent_at).max(Duration::from_micros(1));
        let round_trip = *self.round_trip.insert(self.round_trip.map_or(took, |fastest| fastest.min(took)));
        if is_probe {
            self.delay = Some(took - round_trip);
            return;
        }
        // A short burst says little about a link's rate, so growth is limited.
        let bytes_within = |queueing: Duration| {
            (bytes_in_flight as f64 * (2 * round_trip + queueing).div_duration_f64(took).min(4.0)) as usize
        };
        let mut fitting = bytes_within(QUEUEING_MAX);
        if self.last_small_append.is_some_and(|at| now - at < SHORT_FOR) {
            fitting = fitting.min(bytes_within(SHORT_QUEUEING_MAX).max(SHORT_BYTES_MIN));
        }
        let was_late = fitting < bytes_in_flight;
        let fitting = fitting.clamp(BYTES_MIN, LINK_WINDOW_BYTES);
        self.bytes_max = if was_late { self.bytes_max.min(fitting) } else { self.bytes_max.max(fitting) };
    }

    pub fn take_delay(&mut self) -> Option<Duration> {
        self.delay.take()
    }

    /// For how long nothing in flight was acknowledged.
    pub fn silence(&self, now: Instant) -> Duration {
        self.progress.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps a link busy for ten seconds. Returns the share of its rate that was used, and the last frame's wait.
    fn saturate(window: &mut Window, bytes_per_second: f64, round_trip: Duration) -> (f64, Duration) {
        let began = Instant::now();
        let (mut now, mut free_at, mut replies, mut bytes) = (began, began, VecDeque::new(), 0);
        let (mut number, mut wait) = (window.taken, Duration::ZERO);
        loop {
            while window.allowance().frame_bytes > 0 && now - began < Duration::from_secs(10) {
                let frame = window.allowance().frame_bytes;
                free_at = free_at.max(now) + Duration::from_secs_f64(frame as f64 / bytes_per_second);
                (number, bytes, wait) = (number + 1, bytes + frame, free_at - now);
                replies.extend(window.sent(frame, false, now).then_some((number, free_at + round_trip)));
            }
            let Some((through, at)) = replies.pop_front() else { break };
            now = at;
            assert!(window.taken(through, now));
        }
        (bytes as f64 / bytes_per_second / (now - began).as_secs_f64(), wait)
    }

    #[test]
    fn the_window_follows_the_rate_of_a_link_so_that_it_is_full_and_its_queue_is_short() {
        for round_trip in [1, 50].map(Duration::from_millis) {
            let mut window = Window::new(Some(round_trip));
            for rate in [40e6, 1e6, 6e6] {
                let (used, wait) = saturate(&mut window, rate, round_trip);
                assert!(used > 0.9 && wait < 2 * QUEUEING_MAX + round_trip, "{rate}, {round_trip:?}: {used}, {wait:?}");
            }
        }
    }

    #[test]
    fn small_appends_shorten_the_queue_of_a_fast_link_while_they_last_and_leave_it_full() {
        let round_trip = Duration::from_micros(200);
        let mut window = Window::new(Some(round_trip));
        window.note_small_append(Instant::now() + Duration::from_secs(10));
        let (used, short) = saturate(&mut window, 200e6, round_trip);
        window.note_small_append(Instant::now());
        let (_, long) = saturate(&mut window, 200e6, round_trip);
        assert!(used > 0.9 && short < 2 * SHORT_QUEUEING_MAX && long > 4 * short, "{used}, {short:?}, {long:?}");
    }
}
