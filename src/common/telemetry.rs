//! The root logger, and formatting helpers for log lines.
//!
//! Logs go to standard error; only data goes to standard output. The log level comes from the command line or the
//! configuration. There is no global logger: callers pass one down.
//!
//! Each event has one line. A warning or error ends with the key `advice`, which says what to do or where to look. A
//! Raft group is logged under the key `group`, which [`GroupNames`] turns into topic and partition.

mod fields;
mod lines;
mod names;
mod queue;

pub use lines::{message, LogFormat};
pub use names::{some_groups, GroupNames};
pub use queue::FlushOnDrop;

use lines::Lines;
use slog::{o, Drain, Level, Logger, Never, OwnedKVList, Record};

/// The tag of records that say who did what. Each is one line of JSON, whatever the log's level and format.
pub const AUDIT: &str = "audit";

/// A logger that writes lines of at least `level` to standard error, on a thread of its own.
pub fn stderr_logger(level: Level, format: LogFormat) -> (Logger, FlushOnDrop) {
    let (drain, flush) = queue::queue(Lines::new(format).ignore_res());
    (Logger::root(AtLeast { level, drain }, o!()), flush)
}

/// A logger that has written each line when the call returns: for the last words of a process.
pub fn direct_logger(format: LogFormat) -> Logger {
    Logger::root(Lines::new(format).ignore_res(), o!())
}

/// A logger that drops everything.
pub fn silent_logger() -> Logger {
    Logger::root(slog::Discard, o!())
}

/// Lets records of a level pass, and those of the audit. Unlike a filter by closure it tells which levels are on: Raft's
/// own lines are logged only if `debug` is.
struct AtLeast<D> {
    level: Level,
    drain: D,
}

impl<D: Drain<Ok = (), Err = Never>> Drain for AtLeast<D> {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        match record.tag() == AUDIT || self.is_enabled(record.level()) {
            true => self.drain.log(record, values),
            false => Ok(()),
        }
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.is_at_least(self.level)
    }
}

/// An error with all its causes, in one line. A cause that its effect quotes already is not said twice.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !line.ends_with(&text) {
            line = format!("{line}: {text}");
        }
        cause = error.source();
    }
    line
}

/// Several things in one line, parted by commas.
pub fn listed<T: std::fmt::Display>(things: impl IntoIterator<Item = T>) -> String {
    let things: Vec<String> = things.into_iter().map(|thing| thing.to_string()).collect();
    things.join(", ")
}

/// As [`listed`], but names only so many: "a, b and 3 more".
pub fn listed_up_to<T: std::fmt::Display>(most: usize, things: impl ExactSizeIterator<Item = T>) -> String {
    match things.len().saturating_sub(most) {
        0 => listed(things),
        more => format!("{} and {more} more", listed(things.take(most))),
    }
}

/// "node 1", or "nodes 1, 2".
#[must_use]
pub fn nodes_text(nodes: &[super::ids::NodeId]) -> String {
    format!("node{} {}", if nodes.len() == 1 { "" } else { "s" }, listed(nodes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::GroupId;
    use fields::Fields;
    use slog::{debug, info, warn};
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Kept(Arc<Mutex<Vec<String>>>);

    impl Drain for Kept {
        type Ok = ();
        type Err = Never;

        fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
            let fields =
                Fields::of(record, values).unwrap().0.into_iter().map(|(key, value)| format!(" {key}={value}"));
            self.0.lock().unwrap().push(format!("{}{}", record.msg(), String::from_iter(fields)));
            Ok(())
        }
    }

    /// The lines that a node of this level writes. It knows group 1 as `orders/3`.
    fn lines(level: Level, log: impl FnOnce(&Logger)) -> Vec<String> {
        let (kept, names) = (Kept::default(), GroupNames::default());
        names.set(|group| (group == GroupId(1)).then(|| ("orders".into(), 3)));
        log(&names.logger(Logger::root(AtLeast { level, drain: kept.clone() }, o!())));
        let lines = kept.0.lock().unwrap().clone();
        lines
    }

    #[test]
    fn lines_below_the_level_are_dropped_but_for_those_of_the_audit() {
        let log = |log: &Logger| {
            debug!(log, "debug");
            info!(log, "info");
            info!(log, #AUDIT, "audit");
            warn!(log, "warning"; "advice" => "none");
        };
        assert_eq!(lines(Level::Info, log), ["info", "audit", "warning advice=none"]);
        assert_eq!(lines(Level::Error, log), ["audit"]);
    }

    #[test]
    fn groups_are_named_where_their_names_are_known() {
        let named = lines(Level::Info, |log| {
            (0..3).for_each(|group| info!(log, "one"; "group" => %GroupId(group), "term" => 7));
            for count in [5_u32, 6] {
                info!(log, "many"; "partitions" => some_groups((0..count).map(|group| GroupId(group.into()))));
            }
        });
        let many = "many partitions=(catalog), orders/3, group 2, group 3, group 4";
        let one = ["one topic=(catalog) term=7", "one topic=orders partition=3 term=7", "one group=2 term=7"];
        assert_eq!(named, [&one[..], &[many, &format!("{many}, ...")]].concat());
    }

    #[test]
    fn a_long_list_says_how_many_it_leaves_out() {
        assert_eq!([2, 3].map(|count| listed_up_to(2, 0..count)), ["0, 1", "0, 1 and 1 more"]);
    }

    #[test]
    fn an_error_is_told_with_each_cause_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("{0}")]
        struct Link(&'static str, #[source] Option<Box<Link>>);
        let links = ["it failed", "no answer: refused", "refused", "no route"].into_iter().rev();
        let error = links.fold(None, |cause, text| Some(Box::new(Link(text, cause))));
        assert_eq!(chain(&error.unwrap()), "it failed: no answer: refused: no route");
    }

    #[test]
    fn a_nodes_logger_tells_which_levels_are_on_and_keeps_the_tag_and_the_level_of_a_line() {
        #[derive(Clone, Default)]
        struct Heads(Arc<Mutex<Vec<(Level, String)>>>);
        impl Drain for Heads {
            type Ok = ();
            type Err = Never;

            fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
                self.0.lock().unwrap().push((record.level(), record.tag().to_owned()));
                Ok(())
            }
        }
        let heads = Heads::default();
        let log =
            GroupNames::default().logger(Logger::root(AtLeast { level: Level::Info, drain: heads.clone() }, o!()));
        assert_eq!([Level::Debug, Level::Info].map(|level| log.is_enabled(level)), [false, true]);
        info!(log, #AUDIT, "audit");
        warn!(log, "warning"; "advice" => "none");
        assert_eq!(*heads.0.lock().unwrap(), [(Level::Info, AUDIT.to_owned()), (Level::Warning, String::new())]);
    }

    #[test]
    fn a_line_keeps_the_keys_of_its_logger_and_a_consumer_group_of_digits_is_no_partition() {
        let named = lines(Level::Info, |log| {
            info!(log.new(o!("group" => 1_u64)), "led"; "term" => 7);
            info!(log, "joined"; "group" => "1");
            info!(log, "lost"; "partitions" => some_groups([GroupId(1)].into_iter()));
        });
        assert_eq!(named, ["led topic=orders partition=3 term=7", "joined group=1", "lost partitions=orders/3"]);
    }

    #[test]
    fn one_node_and_several_are_told_apart() {
        let nodes = [1, 2].map(crate::ids::NodeId);
        assert_eq!([nodes_text(&nodes[..1]), nodes_text(&nodes)], ["node 1", "nodes 1, 2"]);
    }

    #[test]
    fn only_numbers_and_what_prints_as_one_are_numbers_also_behind_the_naming_of_groups() {
        #[derive(Clone, Default)]
        struct Numbers(Arc<Mutex<Vec<&'static str>>>);
        impl Drain for Numbers {
            type Ok = ();
            type Err = Never;

            fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
                let fields = Fields::of(record, values).unwrap().0.into_iter();
                let numbers = fields.filter(|(_, value)| matches!(value, fields::Value::Number(_)));
                self.0.lock().unwrap().extend(numbers.map(|(key, _)| key));
                Ok(())
            }
        }
        let (numbers, names) = (Numbers::default(), GroupNames::default());
        names.set(|_| Some(("2024".into(), 3)));
        let log = names.logger(Logger::root(numbers.clone(), o!()));
        info!(log, "led"; "group" => %GroupId(1), "user" => "7", "term" => 7, "below" => -1);
        assert_eq!(*numbers.0.lock().unwrap(), ["partition", "term"]);
    }
}
