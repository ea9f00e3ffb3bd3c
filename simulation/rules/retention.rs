//! The rules for retention: unless a client trims it, a record is deleted only when it reaches the topic's retention
//! age. Age is measured in log time, excluding jumps and regardless of any clock. If no clock was wrong, it is also
//! measured in true time.
//!
//! Retention may change during a run. A pending change may or may not apply; an acknowledged change must.
//!
//! The input is the entries that a partition's replicas apply. All replicas apply the same entries, so each is checked
//! once.

use crate::rule::{self, Rule};
use balsa_common::ids::GroupId;
use balsa_common::results::CommandResult;
use balsa_group::entry;
use balsa_group::observe::Observed;
use balsa_state::partition::PartitionCommand;
use balsa_storage::segments::Frame;
use std::collections::BTreeMap;

/// What is past its time may stay so much longer: partitions are looked at now and then.
const LATE_MS: u64 = 10_000;
/// By so much the log's time may be behind while all clocks are right: a leader may have stood still.
const BEHIND_MS: u64 = 10_000;

struct Kept {
    /// The shortest that may hold, of what was acknowledged last and what is under way.
    retention_ms: u64,
    /// The shortest that may have held before that.
    before_ms: u64,
    /// Of the last entry that was looked at.
    index: u64,
    start: u64,
    /// The log's time of each batch, and when it was first written, by the offset behind it.
    times: BTreeMap<u64, (u64, u64)>,
    /// When a leader wrote its entries, by index.
    written: BTreeMap<u64, u64>,
}

/// See the module's text.
#[derive(Default)]
pub struct Retentions {
    groups: BTreeMap<GroupId, Kept>,
    /// A clock was wrong: if only by a little, leaders may have stamped with it, and the log's time is not the true one.
    was_clock_wrong: bool,
}

impl Retentions {
    /// A partition that is empty still keeps its records for so long from now on.
    pub fn keeps(&mut self, group: GroupId, retention_ms: u64) {
        let (times, written) = (BTreeMap::new(), BTreeMap::new());
        let kept = Kept { retention_ms, before_ms: retention_ms, index: 0, start: 0, times, written };
        self.groups.insert(group, kept);
    }

    /// A topic may keep its records for no longer than that from now on.
    pub fn may_keep(&mut self, group: GroupId, retention_ms: u64) {
        if let Some(kept) = self.groups.get_mut(&group) {
            kept.retention_ms = kept.retention_ms.min(retention_ms);
        }
    }

    /// That was acknowledged, and holds.
    pub fn holds(&mut self, group: GroupId, retention_ms: u64) {
        if let Some(kept) = self.groups.get_mut(&group) {
            kept.before_ms = std::mem::replace(&mut kept.retention_ms, retention_ms);
        }
    }

    pub fn clock_is_wrong(&mut self) {
        self.was_clock_wrong = true;
    }

    /// A step of a replica. Answers where its log was trimmed though nobody `asked`, or what was seen if a rule is
    /// broken.
    pub fn observe(
        &mut self,
        true_ms: u64,
        group: GroupId,
        observed: &Observed<'_>,
        asked: impl Fn(u64) -> bool,
    ) -> Result<Vec<u64>, (Rule, String)> {
        let Observed::Taken { effects, term, leads, .. } = observed else { return Ok(Vec::new()) };
        let Some(kept) = self.groups.get_mut(&group) else { return Ok(Vec::new()) };
        for entry in effects.write.entries.iter().filter(|entry| *leads && entry.term == term.0) {
            kept.written.insert(entry.index, true_ms);
        }
        let now_ms = Some(true_ms).filter(|_| !self.was_clock_wrong);
        let mut trimmed = Vec::new();
        for frame in &effects.frames {
            if frame.index.0 > kept.index {
                kept.index = frame.index.0;
                let written_ms = kept.written.remove(&frame.index.0).unwrap_or(true_ms);
                kept.apply(frame, written_ms, now_ms, &asked, &mut trimmed)?;
            }
        }
        Ok(trimmed)
    }

    /// A record that should have gone long ago.
    pub fn overdue(&self, now_ms: u64) -> Option<String> {
        self.groups.iter().find_map(|(group, kept)| {
            let (end, (time, _)) = kept.times.range(kept.start + 1..).next()?;
            let age_ms = now_ms.saturating_sub(*time);
            (age_ms > kept.retention_ms + LATE_MS).then(|| {
                format!(
                    "what lies below offset {end} of group {group} is {age_ms} ms old; {} are kept",
                    kept.retention_ms
                )
            })
        })
    }
}

impl Kept {
    fn apply(
        &mut self,
        frame: &Frame,
        written_ms: u64,
        now_ms: Option<u64>,
        asked: impl Fn(u64) -> bool,
        trimmed: &mut Vec<u64>,
    ) -> Result<(), (Rule, String)> {
        let Some(payload) = entry::decode(&frame.data) else { return Ok(()) };
        for (command, item) in payload.commands.iter().zip(&frame.items) {
            match (item.result, PartitionCommand::decode(&command.bytes)) {
                (CommandResult::Appended { offset, count }, _) => {
                    self.times.insert(offset.0 + u64::from(count), (frame.timestamp.0, written_ms));
                }
                (
                    CommandResult::Done { value: start, .. },
                    Ok(PartitionCommand::TrimTo { offset } | PartitionCommand::LetGo { offset, .. }),
                ) => {
                    let last = self.times.range(offset.0..).next().filter(|_| start > self.start);
                    let last = last.map(|(_, times)| *times);
                    self.start = self.start.max(start);
                    if asked(offset.0) {
                        continue;
                    }
                    trimmed.push(offset.0);
                    let Some((stamp_ms, written_ms)) = last else { continue };
                    let age_ms = frame.timestamp.0.saturating_sub(stamp_ms);
                    let true_age_ms = now_ms.map_or(u64::MAX, |now_ms| now_ms.saturating_sub(written_ms) + BEHIND_MS);
                    self.check_age(age_ms.min(true_age_ms)).map_err(|(rule, what)| {
                        (rule, format!("entry {} lets go of all below offset {offset}, {what}", frame.index))
                    })?;
                }
                (CommandResult::Done { value: jumped_ms, .. }, Ok(PartitionCommand::Jump { .. })) => {
                    self.times.values_mut().for_each(|(time, _)| *time += jumped_ms);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_age(&self, age_ms: u64) -> Result<(), (Rule, String)> {
        let Kept { retention_ms, before_ms, .. } = *self;
        if age_ms >= retention_ms {
            return Ok(());
        }
        let what = format!("which is {age_ms} ms old at the last; {retention_ms} are kept");
        match age_ms >= before_ms {
            true => Err((rule::SETTING_HOLDS, format!("{what}, and {before_ms} were before that was acknowledged"))),
            false => Err((rule::RETENTION, what)),
        }
    }
}
