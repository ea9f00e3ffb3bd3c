//! Commits offsets for `balsa read --as`, periodically and on exit. Only printed records are committed, so delivery is
//! at least once: after a crash the next run may repeat records, but never skips one.

use super::exit::Failure;
use super::place::offset_at;
use balsa_client::{Chunk, Client, ClientError, GroupPosition, ReadFrom};
use balsa_common::ids::Offset;
use std::collections::BTreeMap;
use std::future::Future;
use std::time::{Duration, Instant};

/// Time between two commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Positions in a topic, for a group.
pub(super) struct Progress {
    group: String,
    topic: String,
    topic_id: String,
    /// Behind the last record written, which may wait to be printed.
    written: BTreeMap<u32, Offset>,
    printed: BTreeMap<u32, Offset>,
    /// By this command: at first it commits where it begins, so that its full lag is visible.
    committed: BTreeMap<u32, Offset>,
    last_commit: Instant,
}

impl Progress {
    /// Where the group resumes in each partition: where it stopped, or at `from` if it never was there.
    pub(super) async fn of(
        client: &Client,
        group: &str,
        topic: &str,
        partitions: &[u32],
        from: ReadFrom,
    ) -> Result<Progress, Failure> {
        let known = client.consumer_group(group).await?;
        if known.as_ref().is_some_and(|known| known.is_share_group) {
            return Err(Failure::failed(format!(
                "{group} is a share group, and reading as it would discard its jobs; choose another name, or use `balsa work`"
            )));
        }
        if let Some(members) = known.as_ref().map(|known| known.members.len()).filter(|members| *members > 0) {
            return Err(Failure::failed(format!(
                "consumer group {group} has active members ({members}); choose another name, or stop them"
            )));
        }
        let (topic_id, mut begins) = (client.describe_topic(topic).await?.id, BTreeMap::new());
        for partition in partitions {
            let is_its = |one: &&GroupPosition| one.topic == topic && one.partition == *partition;
            let position = known.as_ref().and_then(|known| known.positions.iter().find(is_its));
            let start = client.tail(topic, *partition, false).await?.start;
            let offset = match position {
                Some(position) if position.offset < start => {
                    let (first, last) = (position.offset, start.0 - 1);
                    eprintln!("{topic}/{partition}: offsets {first} to {last} were trimmed before {group} read them");
                    start
                }
                Some(position) => position.offset,
                None => offset_at(client, topic, *partition, from).await?,
            };
            begins.insert(*partition, offset);
        }
        let (group, topic, last_commit) = (group.to_string(), topic.to_string(), Instant::now());
        let committed = BTreeMap::new();
        Ok(Progress { group, topic, topic_id, written: begins.clone(), printed: begins, committed, last_commit })
    }

    /// Where to read on, by partition.
    pub(super) fn positions(&self) -> impl Iterator<Item = (u32, Offset)> + '_ {
        self.printed.iter().map(|(partition, offset)| (*partition, *offset))
    }

    pub(super) fn wrote(&mut self, chunk: &Chunk) {
        self.written.insert(chunk.partition, chunk.first.plus(chunk.count));
    }

    /// All that was written is printed.
    pub(super) fn flushed(&mut self) {
        self.printed.clone_from(&self.written);
    }

    pub(super) fn is_due(&self) -> bool {
        self.last_commit.elapsed() >= COMMIT_INTERVAL
    }

    /// Waits for `next`, and commits what was printed when that is due: no further record may ever come.
    pub(super) async fn keep_until<T>(
        &mut self,
        client: &Client,
        next: impl Future<Output = T>,
    ) -> Result<T, ClientError> {
        let mut next = std::pin::pin!(next);
        if let Some(left) = COMMIT_INTERVAL.checked_sub(self.last_commit.elapsed()) {
            if let Ok(next) = tokio::time::timeout(left, &mut next).await {
                return Ok(next);
            }
        }
        self.commit(client).await?;
        Ok(next.await)
    }

    pub(super) async fn commit(&mut self, client: &Client) -> Result<(), ClientError> {
        self.last_commit = Instant::now();
        let moved = self.printed.iter().filter(|(partition, offset)| self.committed.get(partition) != Some(offset));
        let topic = &self.topic;
        let position = |(partition, offset): (&u32, &Offset)| GroupPosition {
            topic: topic.clone(),
            partition: *partition,
            offset: *offset,
        };
        let positions: Vec<GroupPosition> = moved.map(position).collect();
        if !positions.is_empty() {
            // A commit names the topic, and would skip records of a new one with that name.
            if client.describe_topic(topic).await?.id != self.topic_id {
                client.check_topic_is(topic, &self.topic_id).await?;
            }
            client.set_positions_of_type(&self.group, Some(false), &positions).await?;
            self.committed.clone_from(&self.printed);
        }
        Ok(())
    }
}
