//! Parsers for option values that many commands share: durations and bounded integers.

use balsa_common::limits::{BATCH_BYTES_MAX, REPLICAS_MAX, TOPIC_PARTITIONS_MAX};
use clap::builder::TypedValueParser;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use std::time::Duration;

const DURATION_MS_MAX: u64 = 36_600 * 86_400_000;

/// Parses a duration greater than zero. It needs a unit.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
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
pub(super) fn parse_ms(text: &str) -> Result<u64, String> {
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
pub(super) fn between<T>(min: i64, max: i64) -> impl TypedValueParser<Value = T>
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

pub(super) fn partition_count() -> impl TypedValueParser<Value = u32> {
    between(1, TOPIC_PARTITIONS_MAX as i64)
}

pub(super) fn replication() -> impl TypedValueParser<Value = u32> {
    between(1, REPLICAS_MAX as i64)
}

/// Parses a batch size, with or without a unit.
pub(super) fn batch_bytes() -> impl TypedValueParser<Value = u32> {
    |text: &str| match text.parse::<u64>().ok().or_else(|| super::topic::bytes(text).ok()?.0) {
        Some(bytes) if (1..=BATCH_BYTES_MAX as u64).contains(&bytes) => Ok(bytes as u32),
        _ => Err(format!("expected a size from 1 to {BATCH_BYTES_MAX} bytes, as in 500kB or 16MiB")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{meaning, parse};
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
    fn a_batch_size_may_have_a_unit() {
        for line in ["topic create t --batch-bytes-max", "topic alter t --batch-bytes-max", "append t --batch-bytes"] {
            assert_eq!(meaning(&format!("{line}=16MiB")), meaning(&format!("{line}=16777216")));
            for size in ["17MB", "4GiB", "0B", "none", "-1", "MiB"] {
                assert!(parse(&format!("{line}={size}")).is_err(), "{line}={size}");
            }
        }
    }

    #[test]
    fn ambiguous_negative_and_huge_durations_are_rejected() {
        for text in "|5|s|-1s|1s ago|0s|1us|1M|1mo|1y|01:30:00|36601d|7000000d|99999999999999999999s".split('|') {
            assert!(duration(text).is_err(), "{text}");
        }
        assert!(duration("36600d").is_ok());
    }

    #[test]
    fn every_duration_option_accepts_the_same_spellings_and_only_linger_needs_no_unit() {
        for line in [
            "status --timeout=?",
            "append t --linger=?",
            "backup b --keep=?",
            "bench append --linger=?",
            "bench append --duration=? --warmup=?",
            "bench failover --pause=?",
            "bench idle --duration=?",
            "bench read --duration=?",
            "certificate authority --valid=?",
            "lock l --wait=? --lease=? -- true",
            "topic create t --retention=?",
            "up --faults kill --fault-every=? --fault-for=?",
            "user token --for=?",
        ] {
            let with = |value| line.replace('?', value);
            for spelling in ["1.5s", "1s500ms", "1500msec"] {
                assert_eq!(meaning(&with(spelling)), meaning(&with("1500ms")));
            }
            for (bare, spelled) in [("1500", "1500ms"), ("0", "0s")] {
                match line.contains("--linger") {
                    true => assert_eq!(meaning(&with(bare)), meaning(&with(spelled))),
                    false => assert!(parse(&with(bare)).is_err(), "{line}"),
                }
            }
        }
    }
}
