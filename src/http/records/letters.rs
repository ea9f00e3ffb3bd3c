//! Lists one share group's dead letters for the web page, and says which of them were sent back.
//!
//! Groups can share a dead-letter topic, so it is searched backwards from its end, for a limited time.

use super::partition::Partitions;
use super::reader::records_within;
use balsa_access::{Kind, Operation};
use balsa_batch::Record;
use balsa_common::ids::Offset;
use balsa_server::service::queues::REQUEUE_SUFFIX;
use balsa_server::service::{Service, DEAD_LETTER_PREFIX};
use balsa_server::survey;
use serde::Serialize;
use serde_json::{json, Value};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use tonic::Status;

const LETTERS_MAX: usize = 50;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
/// The offsets that are read of one partition before the next has its turn.
const WINDOW_OFFSETS: u64 = 2_000;

#[derive(Serialize)]
struct Letter {
    partition: u32,
    offset: u64,
    timestamp: u64,
    is_sent: bool,
    /// The headers that say which job failed and why, without their prefix.
    context: BTreeMap<String, String>,
}

struct Search<'a> {
    partitions: Partitions,
    share_group: &'a str,
    /// The first offset in each partition that was not sent back.
    progress: BTreeMap<u32, Offset>,
    /// Those that are left come first, then the newest.
    letters: Vec<Letter>,
    left: u64,
}

/// `left` is null, and `is_sent` means nothing, if the user may not see which letters were sent or the coordinator is down.
pub(crate) async fn dead_letters(service: &Service, share_group: &str) -> Result<Value, Status> {
    let settings = service.consumer_groups().group_settings(share_group).await?;
    let Some(topic) = settings.dead_letter_topic().map(|topic| topic.to_string()) else { return Ok(json!({})) };
    let partitions = Partitions::of(service, &topic).await?;
    let progress = progress_of(service, share_group, &topic).await;
    let knows_progress = progress.is_some();
    let mut search =
        Search { partitions, share_group, progress: progress.unwrap_or_default(), letters: Vec::new(), left: 0 };
    let is_complete = tokio::time::timeout(SEARCH_TIME_MAX, search.run()).await.ok().transpose()?.is_some();
    let left = knows_progress.then_some(search.left);
    Ok(json!({"topic": topic, "letters": search.letters, "left": left, "is_complete": is_complete}))
}

async fn progress_of(service: &Service, share_group: &str, topic: &str) -> Option<BTreeMap<u32, Offset>> {
    let name = format!("{share_group}{REQUEUE_SUFFIX}");
    if !service.access().may(Operation::Describe, Kind::Group, &name) {
        return None;
    }
    let committed = survey::consumer_group(service, name, false).await.ok()?.unwrap_or_default().positions;
    Some(committed.into_iter().filter(|it| it.topic == topic).map(|it| (it.partition, Offset(it.offset))).collect())
}

impl Search<'_> {
    async fn run(&mut self) -> Result<(), Status> {
        let mut unread = VecDeque::new();
        for partition in 0..self.partitions.count().await? {
            let bounds = self.partitions.offsets(partition, true).await?;
            unread.push_back((partition, bounds.start..bounds.stable));
        }
        while let Some((partition, offsets)) = unread.pop_front() {
            let start = Offset(offsets.end.0.saturating_sub(WINDOW_OFFSETS)).max(offsets.start);
            self.read(partition, start..offsets.end).await?;
            let has_enough = start <= self.first_left(partition) && self.letters.len() == LETTERS_MAX;
            if start > offsets.start && !has_enough {
                unread.push_back((partition, offsets.start..start));
            }
        }
        Ok(())
    }

    fn first_left(&self, partition: u32) -> Offset {
        self.progress.get(&partition).copied().unwrap_or(Offset::ZERO)
    }

    async fn read(&mut self, partition: u32, mut offsets: Range<Offset>) -> Result<(), Status> {
        while !offsets.is_empty() {
            let found = self.partitions.fetch(partition, offsets.start).await?;
            if found.next <= offsets.start {
                return Err(Status::unavailable(format!("the replica of {}/{partition} lags", self.partitions.topic)));
            }
            for (record, (timestamp, _)) in records_within(found.batches, offsets.clone()) {
                let context = context_of(&record);
                if context.get("group").is_some_and(|group| group == self.share_group) {
                    let is_sent = record.offset < self.first_left(partition);
                    self.left += u64::from(!is_sent);
                    self.letters.push(Letter {
                        partition,
                        offset: record.offset.0,
                        timestamp: timestamp.0,
                        is_sent,
                        context,
                    });
                }
            }
            self.letters.sort_by_key(|letter| (letter.is_sent, Reverse((letter.timestamp, letter.offset))));
            self.letters.truncate(LETTERS_MAX);
            offsets.start = found.next;
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn context_of(record: &Record) -> BTreeMap<String, String> {
    let mut context = BTreeMap::new();
    for header in record.headers.clone() {
        let key = header.key_escaped();
        if let (Some(name), Some(value)) = (key.strip_prefix(DEAD_LETTER_PREFIX), header.value.as_deref()) {
            context.insert(name.to_owned(), format!("{:.2000}", String::from_utf8_lossy(value)));
        }
    }
    context
}
