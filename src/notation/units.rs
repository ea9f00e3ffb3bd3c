//! Parses durations and sizes as people write them: `7d`, `1h30m`, `10GB`.

use bytesize::ByteSize;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use std::time::Duration;

const DURATION_MS_MAX: u64 = 36_600 * 86_400_000;

/// Parses a duration greater than zero. It needs a unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    match parse_ms(text)? {
        0 => Err("the duration must be at least 1ms".to_owned()),
        ms => Ok(Duration::from_millis(ms)),
    }
}

/// Uses the same grammar as relative times such as `--from 1h30m`.
pub fn parse_ms(text: &str) -> Result<u64, String> {
    // 1:30:00 looks like a time of day.
    let span = text.parse::<Span>().ok().filter(|span| !text.contains(':') && !span.is_negative());
    let span = span.ok_or("expected a number and a unit, as in 500ms, 30s, 2m, 1h30m or 7d")?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err("months and years vary in length; use days, as in 30d or 365d".to_owned());
    }
    let end = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC).checked_add(span).ok();
    let ms = end.map(|end| end.timestamp().as_millisecond() as u64).filter(|ms| *ms <= DURATION_MS_MAX);
    ms.ok_or_else(|| "the duration must be at most 36600d, about a hundred years".to_owned())
}

/// A number, or no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit(pub Option<u64>);

pub fn age(text: &str) -> Result<Limit, String> {
    match text {
        "none" | "-1" => Ok(Limit(None)),
        text => duration(text).map(|age| Limit(Some(age.as_millis() as u64))),
    }
}

/// A smaller number without a unit is hardly meant as bytes.
const BYTES_WITHOUT_UNIT_MIN: u64 = 1_000_000;

pub fn bytes(text: &str) -> Result<Limit, String> {
    if matches!(text, "none" | "-1") {
        return Ok(Limit(None));
    }
    // Some people write a thousand as 1.000, and the library reads a size that is too large as the largest.
    let size = text.parse::<ByteSize>().ok().filter(|size| !text.contains('.') && size.0 < u64::MAX);
    let ByteSize(bytes) = size.ok_or("write a whole number and its unit, as in 500MB, 10GB or 1TiB")?;
    // It would take nearly all records away, for good.
    if !text.contains(char::is_alphabetic) && bytes < BYTES_WITHOUT_UNIT_MIN {
        return Err(format!("{bytes} bytes, or {bytes}GB? Write {bytes}B or {bytes}GB"));
    }
    Ok(Limit(Some(bytes)))
}

/// The value of a topic setting without its unit, as Kafka has it: `7d` becomes `604800000`. Other values stay as they are.
///
/// # Errors
/// If the setting is a duration or a size, and the value is neither that nor an integer.
pub fn plain_setting(name: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let limit = match name.rsplit('.').next() {
        _ if text.parse::<i64>().is_ok() => return Ok(value.to_owned()),
        Some("ms") => age(text),
        Some("bytes") => bytes(text),
        _ => return Ok(value.to_owned()),
    };
    let Limit(limit) = limit.map_err(|why| format!("{name} cannot be {value:?}: {why}"))?;
    Ok(limit.map_or("-1".to_owned(), |limit| limit.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_takes_only_the_units_that_its_name_implies() {
        for (name, value, plain) in [
            ("retention.ms", "7d", Some("604800000")),
            ("retention.ms", "none", Some("-1")),
            ("retention.ms", "10GB", None),
            ("retention.bytes", "10GB", Some("10000000000")),
            ("retention.bytes", "10", Some("10")),
            ("retention.bytes", "7d", None),
            ("local.retention.ms", "-2", Some("-2")),
            ("cleanup.policy", "7d", Some("7d")),
        ] {
            assert_eq!(plain_setting(name, value).ok().as_deref(), plain, "{name}={value}");
        }
    }
}
