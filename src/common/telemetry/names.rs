//! Replaces Raft group ids in log lines with topic and partition.
//!
//! The lower layers cannot see the catalog, so they log the id, and the node's logger looks up the name. If the name is
//! unknown, as during startup, the id stays.

use super::fields::{Fields, Value};
use super::{listed, AUDIT};
use crate::ids::GroupId;
use slog::{o, BorrowedKV, Drain, Level, Logger, OwnedKVList, Record, RecordStatic};
use std::sync::{Arc, Mutex, PoisonError};

/// Groups that one line names.
const NAMED_MAX: usize = 5;
const CATALOG: &str = "(catalog)";

/// Finds a group's topic and partition.
type Lookup = Arc<dyn Fn(GroupId) -> Option<(Arc<str>, u32)> + Send + Sync>;

/// Cheap to clone.
/// Its lock is not that of `parking_lot`, because a logger must be unwind-safe.
#[derive(Clone, Default)]
pub struct GroupNames(Arc<Mutex<Option<Lookup>>>);

/// The first few of these groups, as the value of the key `partitions`.
pub fn some_groups(groups: impl ExactSizeIterator<Item = GroupId>) -> String {
    let more = if groups.len() > NAMED_MAX { ", ..." } else { "" };
    listed(groups.take(NAMED_MAX)) + more
}

impl GroupNames {
    /// A logger that names the groups under the keys `group` and `partitions`, and hands each line to `log`.
    pub fn logger(&self, log: Logger) -> Logger {
        Logger::root(Naming { names: self.clone(), log }.ignore_res(), o!())
    }

    /// From now on names are found so.
    pub fn set(&self, lookup: impl Fn(GroupId) -> Option<(Arc<str>, u32)> + Send + Sync + 'static) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(lookup));
    }

    fn find(&self, group: GroupId) -> Option<(Arc<str>, u32)> {
        let lookup = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        lookup?(group)
    }

    /// One word of what [`some_groups`] wrote, as `access/3`.
    fn name(&self, word: &str) -> String {
        match word.parse().map(GroupId) {
            Ok(GroupId::CATALOG) => CATALOG.to_owned(),
            Ok(group) => self.find(group).map_or(format!("group {group}"), |(topic, at)| format!("{topic}/{at}")),
            Err(_) => word.to_owned(),
        }
    }

    fn named(&self, fields: Fields) -> Fields {
        let mut named = Vec::new();
        for field in fields.0 {
            match field {
                ("group", Value::Number(0)) => named.push(("topic", Value::Text(CATALOG.to_owned()))),
                ("group", Value::Number(group)) => match self.find(GroupId(group)) {
                    Some((topic, partition)) => named.extend([
                        ("topic", Value::Text(topic.to_string())),
                        ("partition", Value::Number(partition.into())),
                    ]),
                    None => named.push(field),
                },
                ("partitions", Value::Text(groups)) => {
                    named.push(("partitions", Value::Text(listed(groups.split(", ").map(|word| self.name(word))))));
                }
                other => named.push(other),
            }
        }
        Fields(named)
    }
}

struct Naming {
    names: GroupNames,
    log: Logger,
}

impl Drain for Naming {
    type Ok = ();
    type Err = slog::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> slog::Result {
        if record.tag() == AUDIT || self.is_enabled(record.level()) {
            let fields = self.names.named(Fields::of(record, values)?);
            let place = RecordStatic { location: record.location(), tag: record.tag(), level: record.level() };
            Logger::log(&self.log, &Record::new(&place, record.msg(), BorrowedKV(&fields)));
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        self.log.is_enabled(level)
    }
}
