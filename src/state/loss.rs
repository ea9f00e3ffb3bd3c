//! Builds the data-loss report: where each log ends after a restore or an unsafe recovery.

use super::catalog::{CatalogPartition, TopicKind};
use super::consumers::SetBack;
use balsa_common::clock::utc_text;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::ACCOUNT_BYTES_MAX;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// Consumer groups that are named for one partition.
const GROUPS_NAMED_MAX: usize = 5;

/// Where a partition's log ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ending {
    pub topic: Arc<str>,
    pub partition: u32,
    /// The first absent offset.
    pub tail: Offset,
    /// All acknowledged records below this offset are present. Later records may never have been committed, and a later
    /// leader may have acknowledged different records at those offsets.
    pub agreed: Offset,
    /// The log's time at its last entry; `None` if nothing is left of the log.
    pub time: Option<TimestampMs>,
    /// Records that were not trimmed, and are not there. They are the oldest ones, unless the log is compacted: then
    /// this range spans all missing records, and others may remain before it and within it.
    pub lacking: Range<Offset>,
    /// The consumer groups that had read further.
    pub set_back: Vec<SetBack>,
    /// The damage in a backup because of which the log ends here.
    pub damage: Option<String>,
    /// The last stable offset, if transactions are open at the end, and may be aborted although they had committed.
    pub stable: Option<Offset>,
    /// The backup had more, but the log ends before a commit that followed the restored committed offsets.
    pub is_cut: bool,
}

impl Ending {
    /// Of a partition of which nothing is left.
    #[must_use]
    pub fn of_nothing(partition: &CatalogPartition) -> Ending {
        let (topic, lacking) = (partition.topic_name.clone(), Offset::ZERO..Offset::ZERO);
        let (partition, tail, agreed) = (partition.number, Offset::ZERO, Offset::ZERO);
        Ending {
            topic,
            partition,
            tail,
            agreed,
            time: None,
            lacking,
            set_back: Vec::new(),
            damage: None,
            stable: None,
            is_cut: false,
        }
    }

    /// Whether something is lost for certain.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        self.time.is_none()
            || !self.lacking.is_empty()
            || !self.set_back.is_empty()
            || self.damage.is_some()
            || self.is_cut
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ending { topic, partition, tail, agreed, time, lacking, set_back, damage, stable, is_cut } = self;
        let when = |time: TimestampMs| match time {
            TimestampMs::ZERO => String::new(),
            time => format!(", written {}", utc_text(time)),
        };
        match (TopicKind::of(topic), time) {
            (TopicKind::Records, Some(time)) => write!(f, "{topic}/{partition} ends at offset {tail}{}", when(*time))?,
            (TopicKind::Records, None) => {
                write!(f, "{topic}/{partition} has nothing left, and begins at offset 0 again")?
            }
            (TopicKind::Keys, Some(time)) => {
                write!(f, "the key-value store ends at its last known change{}", when(*time))?
            }
            (TopicKind::Keys, None) => write!(f, "no key is left")?,
            (TopicKind::Consumers, Some(time)) => {
                write!(f, "committed offsets end at the last known commit{}", when(*time))?
            }
            (TopicKind::Consumers, None) => write!(f, "no committed offset is left")?,
            (TopicKind::Schemas, Some(time)) => {
                write!(f, "the schema registry ends at its last known change{}", when(*time))?
            }
            (TopicKind::Schemas, None) => write!(f, "no schema is left")?,
        }
        if agreed < tail && TopicKind::of(topic) == TopicKind::Records {
            write!(f, "; from offset {agreed} on, different records may have been acknowledged")?;
        }
        if let Some(stable) = stable {
            write!(f, "; from offset {stable} on, records of committed transactions may be lost")?;
        }
        if *is_cut {
            write!(f, "; later records are omitted to keep transactions whole")?;
        }
        if !lacking.is_empty() {
            write!(f, "; it lacks offsets {} to {}", lacking.start, lacking.end.0 - 1)?;
        }
        if let Some(damage) = damage {
            write!(f, "; the backup had more, but is damaged ({damage})")?;
        }
        for SetBack { group, was, .. } in set_back.iter().take(GROUPS_NAMED_MAX) {
            write!(f, "; consumer group {group:?} had read to {was}, and is rewound")?;
        }
        match set_back.len().saturating_sub(GROUPS_NAMED_MAX) {
            0 => Ok(()),
            more => write!(f, "; so are {more} more"),
        }
    }
}

/// The first line of a report, with a warning before its final colon.
#[must_use]
pub fn with_torn_transactions(head: &str) -> String {
    format!(
        "{}. Transactions may be torn, so that only some of their records and committed offsets remain:",
        head.trim_end_matches(':')
    )
}

/// The account that the catalog keeps: `head`, then a line for each ending. Certain losses come first, since the last
/// lines give way where there is no room.
#[must_use]
pub fn account(head: &str, endings: &[Ending]) -> String {
    const ROOM_FOR_THE_LAST_LINE: usize = 64;
    let mut text = head.to_owned();
    let ordered = endings.iter().filter(|ending| ending.is_loss()).chain(endings.iter().filter(|it| !it.is_loss()));
    for (written, ending) in ordered.enumerate() {
        let line = format!("\n{ending}");
        if text.len() + line.len() + ROOM_FOR_THE_LAST_LINE > ACCOUNT_BYTES_MAX {
            text += &format!("\nand {} more partitions", endings.len() - written);
            break;
        }
        text += &line;
    }
    text
}
