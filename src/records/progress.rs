//! Commits offsets for `balsa read --as`, periodically and on exit. A record is committed only once it has left this
//! process, and the pipe if it is printed to one. So after a crash the next run may repeat records, but never skips one.

use balsa_client::{Client, ClientError, GroupPosition, ReadFrom};
use balsa_common::ids::Offset;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::place::offset_at;
use futures::future::try_join_all;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::time::{Duration, Instant};

/// Time between two commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Positions in a topic, for a group.
pub(super) struct Progress {
    group: String,
    topic: String,
    topic_id: String,
    /// In the order of the output. The size of the buffer and the pipe bounds it.
    undelivered: VecDeque<Printed>,
    delivered: BTreeMap<u32, Offset>,
    /// By this command: at first it commits where it begins, so that its full lag is visible.
    committed: BTreeMap<u32, Offset>,
    last_commit: Instant,
}

/// The output up to `position` has a partition's records up to `next`.
struct Printed {
    position: u64,
    partition: u32,
    next: Offset,
}

impl Progress {
    /// Where the group resumes in each partition: where it stopped, or at `from` if it never was there.
    ///
    /// # Errors
    /// If records were trimmed before the group read them, unless `skips_trimmed`.
    pub(super) async fn of(
        client: &Client,
        group: &str,
        topic: &str,
        partitions: &[u32],
        from: ReadFrom,
        skips_trimmed: bool,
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
        let positions = known.iter().flat_map(|known| &known.positions).filter(|one| one.topic == topic);
        let positions = BTreeMap::from_iter(positions.map(|one| (one.partition, one)));
        let look_up = |partition: &u32| {
            let (partition, position) = (*partition, positions.get(partition).copied());
            async move {
                let start = match position {
                    Some(_) => client.tail(topic, partition, false).await?.start,
                    None => offset_at(client, topic, partition, from).await?,
                };
                Ok::<_, Failure>((partition, position, start))
            }
        };
        for (partition, position, start) in try_join_all(Vec::from_iter(partitions.iter().map(look_up))).await? {
            let offset = match position {
                Some(position) if position.offset < start => {
                    let (first, last) = (position.offset, start.0 - 1);
                    let loss =
                        format!("{topic}/{partition}: offsets {first} to {last} were trimmed before {group} read them");
                    if !skips_trimmed {
                        return Err(Failure::not_found(loss).advised("add --skip-trimmed to continue without them"));
                    }
                    eprintln!("{loss}");
                    start
                }
                Some(position) => position.offset,
                None => start,
            };
            begins.insert(partition, offset);
        }
        let (group, topic, last_commit) = (group.to_string(), topic.to_string(), Instant::now());
        let committed = BTreeMap::new();
        Ok(Progress { group, topic, topic_id, undelivered: VecDeque::new(), delivered: begins, committed, last_commit })
    }

    /// Where to read on, by partition.
    pub(super) fn positions(&self) -> impl Iterator<Item = (u32, Offset)> + '_ {
        self.delivered.iter().map(|(partition, offset)| (*partition, *offset))
    }

    /// The partition's records before `next` have been printed to `out`, or filtered out.
    pub(super) fn printed(&mut self, out: &Out, partition: u32, next: Offset) {
        let position = out.position();
        let mut at_position = self.undelivered.iter_mut().rev().take_while(|it| it.position == position);
        match at_position.find(|it| it.partition == partition) {
            Some(same) => same.next = next,
            None => self.undelivered.push_back(Printed { position, partition, next }),
        }
    }

    /// Finds out which records have been delivered.
    pub(super) fn advance(&mut self, out: &Out) {
        let delivered = out.delivered();
        let count = self.undelivered.partition_point(|it| it.position <= delivered);
        self.delivered.extend(self.undelivered.drain(..count).map(|it| (it.partition, it.next)));
    }

    pub(super) fn is_due(&self) -> bool {
        self.last_commit.elapsed() >= COMMIT_INTERVAL
    }

    /// Waits for `next`, and meanwhile commits what is delivered: no further record may ever come.
    pub(super) async fn keep_until<T>(
        &mut self,
        client: &Client,
        out: &Out,
        next: impl Future<Output = T>,
    ) -> Result<T, ClientError> {
        let mut next = std::pin::pin!(next);
        loop {
            match tokio::time::timeout(COMMIT_INTERVAL.saturating_sub(self.last_commit.elapsed()), &mut next).await {
                Ok(next) => return Ok(next),
                Err(_) => self.commit(client, out).await?,
            }
        }
    }

    pub(super) async fn commit(&mut self, client: &Client, out: &Out) -> Result<(), ClientError> {
        self.last_commit = Instant::now();
        self.advance(out);
        let moved = self.delivered.iter().filter(|(partition, offset)| self.committed.get(partition) != Some(offset));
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
            self.committed.clone_from(&self.delivered);
        }
        Ok(())
    }
}
