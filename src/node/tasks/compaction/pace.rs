//! Throttles compaction while clients append, because their writes queue behind each piece.

use balsa_common::limits::COMPACTION_SECOND_BYTES;
use balsa_common::metrics::Metrics;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, Instant};

/// Clients count as active for this long after an append.
const BUSY_FOR: Duration = Duration::from_secs(1);

/// The lock is held during a pause, so the passes of a node take turns.
#[derive(Default)]
pub(super) struct Pace(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    appended_bytes: u64,
    /// Bytes that may be written without a pause. Clients append in bursts, so this is saved up.
    credit: u64,
    busy_until: Option<Instant>,
}

impl Pace {
    /// Waits until this many bytes may be written. Twice the appended bytes are free, so that compaction keeps up.
    pub async fn wait(&self, metrics: &Metrics, bytes: usize) {
        let mut seen = self.0.lock().await;
        let appended = metrics.appends.bytes.get();
        if seen.appended_bytes != appended {
            seen.busy_until = Some(Instant::now() + BUSY_FOR);
        }
        let earned = 2 * (appended - std::mem::replace(&mut seen.appended_bytes, appended));
        let free = (seen.credit + earned).min(COMPACTION_SECOND_BYTES);
        seen.credit = free.saturating_sub(bytes as u64);
        let owed = (bytes as u64).saturating_sub(free);
        if owed > 0 && seen.busy_until > Some(Instant::now()) {
            sleep(Duration::from_micros(owed * 1_000_000 / COMPACTION_SECOND_BYTES)).await;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_burst_of_appends_pays_for_twice_its_bytes_in_small_pieces() {
        let (pace, metrics) = (Pace::default(), Metrics::default());
        metrics.appends.bytes.add(4 << 20);
        assert!((0..8).all(|_| pace.wait(&metrics, 1 << 20).now_or_never().is_some()));
        metrics.appends.bytes.add(1);
        assert!(pace.wait(&metrics, 1 << 30).now_or_never().is_none());
    }
}
