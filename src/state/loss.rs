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
    /// Why stored records are left out.
    pub damage: Option<String>,
    /// The last stable offset, if transactions are open at the end, and may be aborted although they had committed.
    pub stable: Option<Offset>,
    /// The backup had more, but the log ends before a commit that followed the restored committed offsets.
    pub is_cut: bool,
    /// The share groups whose queues existed at the time of the restore, and are not restored.
    pub absent_queues: Vec<Arc<str>>,
}

/// Something that the old cluster had at the time of a restore, and that no [`Ending`] shows to be missing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Absent {
    pub kind: AbsentKind,
    /// Of the topic or partition; empty for the signing key.
    pub name: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AbsentKind {
    SigningKey,
    Topic,
    /// One that was added after the backup, and had no records by the time.
    Partition,
    /// Those between a partition's end and the time.
    Records,
    /// Those in a partition that was added after the backup.
    CommittedOffsets,
}

impl AbsentKind {
    /// Programs rely on these names.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AbsentKind::SigningKey => "signing_key",
            AbsentKind::Topic => "topic",
            AbsentKind::Partition => "partition",
            AbsentKind::Records => "records",
            AbsentKind::CommittedOffsets => "committed_offsets",
        }
    }
}

impl fmt::Display for Absent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match self.kind {
            AbsentKind::SigningKey => write!(f, "the backup omits the token signing key, so all tokens are invalid"),
            AbsentKind::Topic => write!(f, "the topic {name} that was created after that backup is absent"),
            AbsentKind::Partition => write!(f, "{name} is absent: it was added later, and had no records by that time"),
            AbsentKind::Records => write!(f, "{name} may lack records: no usable backup has it up to that time"),
            AbsentKind::CommittedOffsets => {
                write!(f, "{name} has no committed offsets: it was added after that backup")
            }
        }
    }
}

impl Ending {
    /// Of a partition of which nothing is left.
    #[must_use]
    pub fn of_nothing(partition: &CatalogPartition) -> Ending {
        Ending::empty(partition.topic_name.clone(), partition.number)
    }

    #[must_use]
    pub fn empty(topic: Arc<str>, partition: u32) -> Ending {
        let (tail, agreed, lacking) = (Offset::ZERO, Offset::ZERO, Offset::ZERO..Offset::ZERO);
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
            absent_queues: Vec::new(),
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
            || !self.absent_queues.is_empty()
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ending { topic, partition, tail, agreed, time, lacking, set_back, damage, stable, is_cut, absent_queues } =
            self;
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
        for group in absent_queues {
            write!(f, "; the queue of share group {group:?} is absent")?;
        }
        if !lacking.is_empty() {
            write!(f, "; it lacks offsets {} to {}", lacking.start, lacking.end.0 - 1)?;
        }
        if let Some(damage) = damage {
            write!(f, "; some stored records cannot be used ({damage})")?;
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

/// The first line of a report, and a line for each absent thing. They leave half of the report to the endings.
#[must_use]
pub fn with_absent(head: &str, absent: &[Absent]) -> String {
    let mut text = head.to_owned();
    for (written, one) in absent.iter().enumerate() {
        if text.len() > ACCOUNT_BYTES_MAX / 2 {
            return format!("{text}\nand {} more are absent", absent.len() - written);
        }
        text += &format!("\n{one}");
    }
    text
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
