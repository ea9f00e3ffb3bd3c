//! Lets records go that a topic keeps no longer, in the partitions that this node leads.
//!
//! Where a log starts is agreed on like everything else in it, so all replicas have the same records. How old a record
//! is follows from the log's time alone. This node's clock only says when it is worth to ask for that: the time that
//! counts is the stamp of an entry, which no clock gives that a majority speaks against. So a clock that is wrong costs
//! an entry now and then, and no record.
//!
//! Where the log's time jumps ahead, records don't age by that: see `state::partition`. To a node that has started anew all
//! time since the last entry looks like a jump. So a partition in which nothing happens gets an entry now and then.
//!
//! What a topic keeps may change while it is looked at. So the newest settings are read right before anything goes, and
//! the partition refuses what follows older ones than it was told of.
//!
//! A partition in which nothing is old costs a look a minute, and is not woken for it, but for those few entries.

use crate::common::clock::Clock;
use crate::common::ids::{Offset, ProducerId};
use crate::common::results::CommandResult;
use crate::group::driver::{Committed, Leadership};
use crate::server::coordinator::duty::{Duty, Next, Tick};
use crate::server::router::Router;
use crate::state::catalog::{Topic, TopicKind, TopicSettings};
use crate::state::partition::PartitionCommand;
use slog::{debug, info, Logger};
use std::time::Duration;

/// How often a partition with records gets an entry, in the time for which it keeps them.
const ENTRIES_IN_RETENTION: u64 = 8;
/// How often each partition is looked at. The simulator has no minutes to spare.
const ROUND: Duration = if cfg!(madsim) { Duration::from_secs(1) } else { Duration::from_secs(20) };

pub(super) struct Retention {
    pub router: Router,
    pub clock: Clock,
    pub log: Logger,
}

impl Duty for Retention {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let keeps_all = |settings: &TopicSettings| settings.retention_ms.or(settings.retention_bytes).is_none();
        let topics = tick.catalog.topics().filter(|topic| topic.kind() == TopicKind::Records);
        for topic in
            topics.filter(|topic| !keeps_all(&topic.settings) && !tick.catalog.keeps_all_by_policy(&topic.name))
        {
            for leader in topic.groups.iter().filter_map(|group| tick.leadership(*group)) {
                if let Some(offset) = self.expired(leader, topic.settings).await {
                    self.trim(leader, topic, offset).await;
                }
            }
        }
        Next::After(ROUND)
    }
}

impl Retention {
    /// The first offset that is to be kept, if something is below it.
    async fn expired(&self, leader: Leadership, settings: TopicSettings) -> Option<Offset> {
        let (driver, group) = (self.router.driver(), leader.group);
        let start = driver.look(group, |view| view.start)?;
        let by_size = match settings.retention_bytes {
            Some(bytes) => driver.offset_leaving(group, bytes).await.ok()?,
            None => start,
        };
        let by_age = match settings.retention_ms {
            Some(age) => self.older_than(leader, age, start).await.unwrap_or(start),
            None => start,
        };
        Some(by_size.max(by_age)).filter(|offset| *offset > start)
    }

    async fn older_than(&self, leader: Leadership, age: u64, start: Offset) -> Option<Offset> {
        let (driver, group) = (self.router.driver(), leader.group);
        let (now, mut view) = (self.clock.now(), driver.view(group)?);
        let known = view.borrow().machine.partition()?;
        let is_silent = known.tail > start && now.0.saturating_sub(known.timestamp.0) > age / ENTRIES_IN_RETENTION;
        let guess = driver.offset_for_time(group, known.jumps.ago(now, age)).await.ok()?.ok()?;
        if guess <= start && !is_silent {
            return None;
        }
        // A question that changes nothing, for the time at which it is asked.
        let question = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) };
        let answer = self.router.propose_as(leader, question.encode()).await.ok()?;
        // With the jump that this very entry may have brought.
        let known = view.wait_for(|view| view.applied >= answer.index).await.ok()?.machine.partition()?;
        driver.offset_for_time(group, known.jumps.ago(answer.timestamp, age)).await.ok()?.ok()
    }

    async fn trim(&self, leader: Leadership, topic: &Topic, offset: Offset) {
        let Ok(catalog) = self.router.fresh_catalog().await else { return };
        let is_outdated = catalog.topic_by_id(topic.id).is_none_or(|now| now.settings != topic.settings)
            || catalog.keeps_all_by_policy(&topic.name);
        if is_outdated {
            return;
        }
        let command = match catalog.as_of() {
            Some(as_of) => PartitionCommand::LetGo { as_of, offset },
            None => PartitionCommand::TrimTo { offset },
        };
        match self.router.propose_as(leader, command.encode()).await {
            Ok(Committed { result: CommandResult::Rejected(reason), .. }) => {
                debug!(self.log, "retention skipped: the topic's settings have changed"; "reason" => %reason);
            }
            Ok(_) => info!(self.log, "retention deleted old records"; "group" => %leader.group, "below" => %offset),
            Err(error) => debug!(self.log, "cannot apply retention now"; "reason" => %error),
        }
    }
}

#[cfg(test)]
mod tests;
