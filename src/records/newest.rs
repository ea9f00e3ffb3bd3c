//! Finds the last N records of a topic across all partitions, for `balsa read --last`.
//!
//! It reads at most N records from the end of each partition and keeps the newest by log time. Memory use is bounded by
//! N records plus a few batches. Where a partition has gaps, it first has to count records to find the Nth from the end.

use balsa_client::Tail;
use balsa_client::{Chunk, Client, ClientError, ReadFrom, Subscription, SubscriptionOptions};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_terminal::exit::Failure;
use futures::future::try_join_all;
use futures::{stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

const PARTITIONS_AT_ONCE: usize = 16;

/// Where a partition ended when the last records were asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) partition: u32,
    pub(super) start: Offset,
    /// From here on, each offset has a record.
    dense_from: Offset,
    pub(super) stable: Offset,
}

impl End {
    /// So many records before it, or where the partition starts. Offsets with gaps are searched backwards, in windows
    /// that double in size.
    pub(super) async fn back(
        &self,
        client: &Client,
        topic: &str,
        records: u64,
        stale: bool,
    ) -> Result<Offset, ClientError> {
        let mut from = Offset(self.stable.0.saturating_sub(records)).max(self.dense_from);
        let (mut missing, mut width) = (records - (self.stable.0 - from.0), records);
        while missing > 0 && from > self.start {
            let window = Offset(from.0.saturating_sub(width)).max(self.start)..from;
            (from, width) = (window.start, width.saturating_mul(2));
            let mut runs = VecDeque::new();
            let note = |chunk: Chunk| {
                runs.push_front((chunk.first, chunk.count));
                runs.truncate(missing as usize);
            };
            self.read(client, topic, window, stale, note).await?;
            for (first, count) in runs {
                if count >= missing {
                    return Ok(first.plus(count - missing));
                }
                missing -= count;
            }
        }
        Ok(from)
    }

    pub(super) async fn read(
        &self,
        client: &Client,
        topic: &str,
        offsets: Range<Offset>,
        stale: bool,
        mut each: impl FnMut(Chunk),
    ) -> Result<(), ClientError> {
        let options = SubscriptionOptions {
            partitions: Some(vec![self.partition]),
            from: ReadFrom::Offset(offsets.start),
            count_max: Some(offsets.end.0 - offsets.start.0),
            stale,
            ..SubscriptionOptions::default()
        };
        let mut records = Subscription::open_known(client, topic, options)?;
        while let Some(chunk) = records.next().await.transpose()?.filter(|chunk| chunk.first < offsets.end) {
            if chunk.count > 0 {
                each(Chunk { count: chunk.count.min(offsets.end.0 - chunk.first.0), ..chunk });
            }
        }
        Ok(())
    }
}

/// Where partitions end now.
pub(super) async fn ends(
    client: &Client,
    topic: &str,
    partitions: &[u32],
    stale: bool,
) -> Result<Vec<End>, ClientError> {
    let ends = partitions.iter().map(|partition| async move {
        let point = client.ask_tail((topic, *partition), stale, None).await?;
        let Tail { start, stable, .. } = Tail::from(&point);
        Ok(End { partition: *partition, start, dense_from: Offset(point.dense_from).max(start).min(stable), stable })
    });
    try_join_all(ends).await
}

/// The newest `wanted` records before these ends, oldest first.
pub(super) async fn newest(
    client: &Client,
    topic: &str,
    ends: &[End],
    wanted: u64,
    stale: bool,
) -> Result<Vec<Chunk>, Failure> {
    let kept = Mutex::new(Kept::of(wanted));
    let add = |chunk| kept.lock().add(chunk);
    let reads = ends.iter().map(|end| async move {
        let from = end.back(client, topic, wanted, stale).await?;
        end.read(client, topic, from..end.stable, stale, add).await
    });
    stream::iter(Vec::from_iter(reads)).buffer_unordered(PARTITIONS_AT_ONCE).try_collect::<()>().await?;
    Ok(kept.into_inner().chunks())
}

/// The newest records of those added.
struct Kept {
    wanted: u64,
    count: u64,
    /// By time, then partition and offset: a partition's records stay in order.
    chunks: BTreeMap<(TimestampMs, u32, Offset), Chunk>,
}

impl Kept {
    fn of(wanted: u64) -> Kept {
        Kept { wanted, count: 0, chunks: BTreeMap::new() }
    }

    fn add(&mut self, chunk: Chunk) {
        self.count += chunk.count;
        self.chunks.insert((chunk.timestamp, chunk.partition, chunk.first), chunk);
        while let Some(oldest) = self.chunks.first_entry() {
            if self.count - oldest.get().count < self.wanted {
                break;
            }
            self.count -= oldest.remove().count;
        }
    }

    fn chunks(self) -> Vec<Chunk> {
        let excess = self.count.saturating_sub(self.wanted);
        let mut chunks: Vec<Chunk> = self.chunks.into_values().collect();
        if let Some(oldest) = chunks.first_mut() {
            oldest.first = oldest.first.plus(excess);
            oldest.count -= excess;
        }
        chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn chunk(timestamp: u64, partition: u32, first: u64, count: u64) -> Chunk {
        Chunk { partition, first: Offset(first), count, timestamp: TimestampMs(timestamp), batch: Bytes::new() }
    }

    fn newest(wanted: u64, chunks: &[(u64, u32, u64, u64)]) -> Vec<(u32, u64, u64)> {
        let mut kept = Kept::of(wanted);
        for (timestamp, partition, first, count) in chunks {
            kept.add(chunk(*timestamp, *partition, *first, *count));
        }
        kept.chunks().iter().map(|chunk| (chunk.partition, chunk.first.0, chunk.count)).collect()
    }

    #[test]
    fn the_newest_are_kept_whatever_partition_they_lie_in() {
        let added = [(10, 0, 0, 3), (30, 0, 3, 2), (20, 1, 7, 4), (30, 1, 11, 1)];
        assert_eq!(newest(100, &added), [(0, 0, 3), (1, 7, 4), (0, 3, 2), (1, 11, 1)]);
        assert_eq!(newest(5, &added), [(1, 9, 2), (0, 3, 2), (1, 11, 1)]);
        assert_eq!(newest(3, &added), [(0, 3, 2), (1, 11, 1)]);
        assert_eq!(newest(1, &added), [(1, 11, 1)]);
        assert_eq!(newest(0, &added), []);
        assert_eq!(newest(5, &[]), []);
    }
}
