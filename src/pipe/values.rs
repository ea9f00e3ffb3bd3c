//! Parsers for option values that many commands share: durations, sizes and bounded integers.

use balsa_common::limits::{BATCH_BYTES_MAX, REPLICAS_MAX, TOPIC_PARTITIONS_MAX};
use clap::builder::TypedValueParser;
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

/// Parses `--linger`, which also accepts zero and, like Kafka's `linger.ms`, milliseconds without a unit.
pub(super) fn linger_ms(ms_max: u64) -> impl TypedValueParser<Value = u64> {
    move |text: &str| match text.parse().or_else(|_| parse_ms(text))? {
        ms if ms > ms_max => Err(format!("the duration must be at most {ms_max}ms")),
        ms => Ok(ms),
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

/// Parses an integer from `min` to `max`, inclusive.
pub fn between<T>(min: i64, max: i64) -> impl TypedValueParser<Value = T>
where
    T: TryFrom<i64> + Clone + Send + Sync + 'static,
{
    move |text: &str| {
        let number = text.parse::<i64>().ok().filter(|number| (min..=max).contains(number));
        number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| match max {
            i64::MAX => format!("expected an integer of at least {min}"),
            _ => format!("expected an integer from {min} to {max}"),
        })
    }
}

pub fn partition_count() -> impl TypedValueParser<Value = u32> {
    between(1, TOPIC_PARTITIONS_MAX as i64)
}

pub fn replication() -> impl TypedValueParser<Value = u32> {
    between(1, REPLICAS_MAX as i64)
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
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let scale: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" => 1_000,
        "kib" => 1 << 10,
        "m" | "mb" => 1_000_000,
        "mib" => 1 << 20,
        "g" | "gb" => 1_000_000_000,
        "gib" => 1 << 30,
        "t" | "tb" => 1_000_000_000_000,
        "tib" => 1 << 40,
        _ => return Err("write a whole number and its unit, as in 500MB, 10GB or 1TiB".to_string()),
    };
    let number: Option<u64> = number.parse().ok();
    let Some(bytes) = number.and_then(|number| number.checked_mul(scale)) else {
        return Err("write a whole number before the unit, as in 10GB".to_string());
    };
    // It would take nearly all records away, for good.
    if unit.is_empty() && bytes < BYTES_WITHOUT_UNIT_MIN {
        return Err(format!("{bytes} bytes, or {bytes}GB? Write {bytes}B or {bytes}GB"));
    }
    Ok(Limit(Some(bytes)))
}

/// Parses a batch size, with or without a unit.
pub fn batch_bytes() -> impl TypedValueParser<Value = u32> {
    |text: &str| match text.parse::<u64>().ok().or_else(|| bytes(text).ok()?.0) {
        Some(bytes) if (1..=BATCH_BYTES_MAX as u64).contains(&bytes) => Ok(bytes as u32),
        _ => Err(format!("expected a size from 1 to {BATCH_BYTES_MAX} bytes, as in 500kB or 16MiB")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::moment::duration_text;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    #[test]
    fn a_duration_is_the_sum_of_its_parts_and_survives_formatting() {
        let units = [
            (604_800_000, ["w", "week", "weeks"]),
            (86_400_000, ["d", "day", "days"]),
            (3_600_000, ["h", "hr", "hours"]),
            (60_000, ["m", "min", "minutes"]),
            (1_000, ["s", "sec", "seconds"]),
            (1, ["ms", "msec", "milliseconds"]),
        ];
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let (used, space) = (random.gen_range(1..64), ["", " "][random.gen_range(0..2)]);
            let (mut parts, mut ms) = (Vec::new(), 0);
            for (_, (scale, names)) in units.iter().enumerate().filter(|(at, _)| used & (1 << at) != 0) {
                let count: u64 = random.gen_range(1..2_000);
                parts.push(format!("{count}{space}{}", names[random.gen_range(0..3)]));
                ms += count * scale;
            }
            for text in [parts.join(space), duration_text(ms), format!("{ms}ms")] {
                assert_eq!(duration(&text), Ok(Duration::from_millis(ms)), "seed {seed}: {text}");
            }
        }
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, expected) in [
            ("10GB", 10_000_000_000),
            ("500MiB", 500 << 20),
            ("7B", 7),
            ("1 k", 1_000),
            ("2tib", 2 << 40),
            ("1000000", 1_000_000),
        ] {
            assert_eq!(bytes(text), Ok(Limit(Some(expected))), "{text}");
        }
        assert_eq!((bytes("none"), age("none")), (Ok(Limit(None)), Ok(Limit(None))));
        assert_eq!(age("7d"), Ok(Limit(Some(7 * 86_400_000))));
        for text in ["", "GB", "10 elephants", "-2", "99999999999TB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        let refused = bytes("10").expect_err("ten bytes are hardly meant");
        assert!(refused.contains("10 bytes, or 10GB?"), "{refused}");
    }

    #[test]
    fn ambiguous_negative_and_huge_durations_are_rejected() {
        for text in "|5|s|-1s|1s ago|0s|1us|1M|1mo|1y|01:30:00|36601d|7000000d|99999999999999999999s".split('|') {
            assert!(duration(text).is_err(), "{text}");
        }
        assert!(duration("36600d").is_ok());
    }
}
