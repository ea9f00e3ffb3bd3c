//! The slog root: where log lines go and how they look.
//!
//! Lines go to standard error; data alone goes to standard output. The level comes from the command line or the
//! configuration. Nothing here is global: a logger is handed down.

use crate::common::clock::Clock;
use crate::common::ids::TimestampMs;
use slog::{o, Drain, Key, Level, Logger, OwnedKVList, Record, Serializer, KV};
use std::fmt::{Arguments, Write as _};
use std::io::{self, IsTerminal, Write as _};

/// The tag of records that say who did what. Each is one line of JSON, whatever the log's level and format.
pub const AUDIT: &str = "audit";

/// A logger that writes human-readable lines of at least `level` to standard error.
pub fn stderr_logger(level: Level) -> Logger {
    let lines = Lines { clock: Clock::default(), coloured: io::stderr().is_terminal() };
    let drain = slog_async::Async::new(lines.fuse()).chan_size(4096).build().fuse();
    Logger::root(drain.filter(move |record| record.tag() == AUDIT || record.level().is_at_least(level)).fuse(), o!())
}

/// Writes each record as one line: `Dec 21 19:35:43.123 INFO what happened, key: value`.
struct Lines {
    clock: Clock,
    coloured: bool,
}

impl Drain for Lines {
    type Ok = ();
    type Err = slog::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> slog::Result {
        let (level, time) = (record.level(), time_of(self.clock.now()));
        let text = message(record, values)?;
        let line = match self.coloured {
            _ if record.tag() == AUDIT => format!("{}\n", record.msg()),
            true => format!("{time} \x1b[{}m{}\x1b[0m {text}\n", colour(level), level.as_short_str()),
            false => format!("{time} {} {text}\n", level.as_short_str()),
        };
        Ok(io::stderr().write_all(line.as_bytes())?)
    }
}

/// What a record says, with its keys and values.
///
/// # Errors
/// If one of the values can't be written as text.
pub fn message(record: &Record<'_>, values: &OwnedKVList) -> Result<String, slog::Error> {
    let mut text = Text(record.msg().to_string());
    record.kv().serialize(record, &mut text)?;
    values.serialize(record, &mut text)?;
    Ok(text.0)
}

struct Text(String);

impl Serializer for Text {
    fn emit_arguments(&mut self, key: Key, value: &Arguments<'_>) -> slog::Result {
        Ok(write!(self.0, ", {key}: {value}")?)
    }
}

/// The code that terminals know for a level's colour.
fn colour(level: Level) -> u8 {
    match level {
        Level::Critical => 35,
        Level::Error => 31,
        Level::Warning => 33,
        Level::Info => 32,
        Level::Debug => 36,
        Level::Trace => 34,
    }
}

/// Day and time in UTC, as `Dec 21 19:35:43.123`.
fn time_of(now: TimestampMs) -> String {
    /// Years begin in March here, so that the leap day is a year's last.
    const MONTHS: [&str; 12] = ["Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Jan", "Feb"];
    const DAYS_TO_MARCH_OF_YEAR_0: u64 = 719_468;
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let (days, ms) = (now.0 / 86_400_000, now.0 % 86_400_000);
    let day = (days + DAYS_TO_MARCH_OF_YEAR_0) % DAYS_IN_400_YEARS;
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (seconds, thousandths) = (ms / 1_000, ms % 1_000);
    let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    format!("{} {day:02} {hour:02}:{minute:02}:{second:02}.{thousandths:03}", MONTHS[month as usize])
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

/// A logger that drops everything.
pub fn silent_logger() -> Logger {
    Logger::root(slog::Discard, o!())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (ms, expected) in [
            (0, "Jan 01 00:00:00.000"),
            (951_782_399_999, "Feb 28 23:59:59.999"),
            (951_827_415_250, "Feb 29 12:30:15.250"),
            (951_868_800_000, "Mar 01 00:00:00.000"),
            (1_797_881_743_123, "Dec 21 19:35:43.123"),
            (4_107_542_400_000, "Mar 01 00:00:00.000"),
        ] {
            assert_eq!(time_of(TimestampMs(ms)), expected);
        }
    }
}
