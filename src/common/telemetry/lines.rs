//! Formats a log record as one line of text or JSON.

use super::fields::{Fields, Value};
use super::AUDIT;
use crate::clock::{utc_date, utc_time_of_day, Clock};
use crate::ids::TimestampMs;
use serde_json::json;
use slog::{Drain, Level, OwnedKVList, Record};
use std::io::{self, IsTerminal, Write as _};

/// `log_format` of the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// `Dec 21 19:35:43.123 INFO what happened, key: value`
    #[default]
    Text,
    /// `{"time":"2026-12-21T19:35:43.123Z","level":"info","message":"what happened","key":"value"}`
    Json,
}

/// Writes each record to standard error.
pub(super) struct Lines {
    format: LogFormat,
    clock: Clock,
    coloured: bool,
}

impl Lines {
    pub fn new(format: LogFormat) -> Lines {
        Lines { format, clock: Clock::default(), coloured: io::stderr().is_terminal() }
    }

    fn line(&self, now: TimestampMs, record: &Record<'_>, values: &OwnedKVList) -> Result<String, slog::Error> {
        let (time, level) = (Time::at(now), record.level().as_short_str());
        Ok(match self.format {
            _ if record.tag() == AUDIT => record.msg().to_string(),
            LogFormat::Json => json_line(&time, record, values)?,
            LogFormat::Text if self.coloured => {
                format!("{} \x1b[{}m{level}\x1b[0m {}", time.short(), colour(record.level()), message(record, values)?)
            }
            LogFormat::Text => format!("{} {level} {}", time.short(), message(record, values)?),
        })
    }
}

impl Drain for Lines {
    type Ok = ();
    type Err = slog::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> slog::Result {
        let line = self.line(self.clock.now(), record, values)?;
        Ok(io::stderr().write_all((line + "\n").as_bytes())?)
    }
}

/// What a record says, with its keys and values, in one line: clients choose names, which may hold line breaks.
///
/// # Errors
/// If one of the values can't be written as text.
pub fn message(record: &Record<'_>, values: &OwnedKVList) -> Result<String, slog::Error> {
    let fields = Fields::of(record, values)?.0.into_iter().map(|(key, value)| format!(", {key}: {value}"));
    let (text, mut line) = (record.msg().to_string() + &fields.collect::<String>(), String::new());
    for character in text.chars() {
        match character.is_control() {
            true => line.extend(character.escape_default()),
            false => line.push(character),
        }
    }
    Ok(line)
}

fn json_line(time: &Time, record: &Record<'_>, values: &OwnedKVList) -> Result<String, slog::Error> {
    let level = record.level().as_str().to_lowercase(); // as `log_level` has it
    let (time, message) = (time.rfc3339(), json!(record.msg().to_string()));
    let fields = Fields::of(record, values)?.0.into_iter().map(|(key, value)| match value {
        Value::Number(number) => format!(",{}:{number}", json!(key)),
        Value::Text(text) => format!(",{}:{}", json!(key), json!(text)),
    });
    Ok(format!(r#"{{"time":"{time}","level":"{level}","message":{message}{}}}"#, fields.collect::<String>()))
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

/// A moment in UTC.
struct Time {
    year: u64,
    /// From 1, as the day is.
    month: u64,
    day: u64,
    /// As `19:35:43.123`.
    of_day: String,
}

impl Time {
    fn at(now: TimestampMs) -> Time {
        let (year, month, day) = utc_date(now);
        Time { year, month, day, of_day: format!("{}.{:03}", utc_time_of_day(now), now.0 % 1_000) }
    }

    fn short(&self) -> String {
        const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
        format!("{} {:02} {}", MONTHS[self.month as usize - 1], self.day, self.of_day)
    }

    fn rfc3339(&self) -> String {
        format!("{}-{:02}-{:02}T{}Z", self.year, self.month, self.day, self.of_day)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (ms, short, whole) in [
            (0, "Jan 01 00:00:00.000", "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "Feb 28 23:59:59.999", "2000-02-28T23:59:59.999Z"),
            (951_827_415_250, "Feb 29 12:30:15.250", "2000-02-29T12:30:15.250Z"),
            (951_868_800_000, "Mar 01 00:00:00.000", "2000-03-01T00:00:00.000Z"),
            (1_797_881_743_123, "Dec 21 19:35:43.123", "2026-12-21T19:35:43.123Z"),
            (4_107_542_400_000, "Mar 01 00:00:00.000", "2100-03-01T00:00:00.000Z"),
        ] {
            let time = Time::at(TimestampMs(ms));
            assert_eq!((time.short().as_str(), time.rfc3339().as_str()), (short, whole));
        }
    }

    #[test]
    fn a_record_is_one_line_whatever_its_values_hold_and_only_numbers_are_numbers() {
        let values = slog::OwnedKVList::from(slog::o!("node" => 1));
        let check = |record: &Record<'_>| {
            assert_eq!(
                message(record, &values).unwrap(),
                r#"it came, node: 1, name: a\n"b", digits: 7, id: 8, hex: 09"#
            );
            let json = concat!(
                r#"{"time":"1970-01-01T00:00:00.000Z","level":"info","message":"it came","#,
                r#""node":1,"name":"a\n\"b\"","digits":"7","id":8,"hex":"09"}"#,
            );
            assert_eq!(json_line(&Time::at(TimestampMs(0)), record, &values).unwrap(), json);
        };
        let fields = slog::kv!("name" => "a\n\"b\"", "digits" => "7", "id" => 8, "none" => None::<u32>);
        check(&slog::record!(Level::Info, "", &format_args!("it came"), slog::b!(fields, "hex" => %"09")));
    }

    #[test]
    fn each_month_has_its_name() {
        let months = Vec::from_iter((0..12).map(|month| Time::at(TimestampMs(month * 31 * 86_400_000)).short()));
        let names = Vec::from_iter(months.iter().map(|time| &time[..3])).join(" ");
        assert_eq!(names, "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec");
    }

    #[test]
    fn a_level_is_named_as_in_the_configuration_and_a_message_is_escaped_as_values_are() {
        let values = slog::OwnedKVList::from(slog::o!());
        let check = |record: &Record<'_>| {
            assert_eq!(message(record, &values).unwrap(), r#""a"\r\u{1b}"#);
            let line = json_line(&Time::at(TimestampMs(0)), record, &values).unwrap();
            assert!(line.ends_with(r#""level":"warning","message":"\"a\"\r\u001b"}"#), "{line}");
        };
        check(&slog::record!(Level::Warning, "", &format_args!("\"a\"\r\x1b"), slog::b!()));
    }

    #[test]
    fn a_line_has_colour_only_as_text_on_a_terminal_and_one_of_the_audit_stands_as_it_is() {
        let line = |format, coloured, record: &Record<'_>| {
            Lines { coloured, ..Lines::new(format) }.line(TimestampMs(5), record, &slog::o!().into()).unwrap()
        };
        let forms = |record: &Record<'_>| {
            [(LogFormat::Text, false), (LogFormat::Text, true), (LogFormat::Json, true)]
                .map(|(format, coloured)| line(format, coloured, record))
        };
        let expected = [
            "Jan 01 00:00:00.005 ERRO it failed, id: 8",
            "Jan 01 00:00:00.005 \x1b[31mERRO\x1b[0m it failed, id: 8",
            r#"{"time":"1970-01-01T00:00:00.005Z","level":"error","message":"it failed","id":8}"#,
        ];
        assert_eq!(forms(&slog::record!(Level::Error, "", &format_args!("it failed"), slog::b!("id" => 8))), expected);
        assert_eq!(forms(&slog::record!(Level::Info, AUDIT, &format_args!("{{}}"), slog::b!("id" => 8))), ["{}"; 3]);
    }
}
