//! Parsers for option values that many commands share: durations, sizes and bounded integers.

use balsa_common::limits::{BATCH_BYTES_MAX, REPLICAS_MAX, TOPIC_PARTITIONS_MAX};
use clap::builder::TypedValueParser;

pub use balsa_notation::units::{age, bytes, duration, parse_ms, Limit};

/// Parses `--linger`, which also accepts zero and, like Kafka's `linger.ms`, milliseconds without a unit.
pub fn linger_ms(ms_max: u64) -> impl TypedValueParser<Value = u64> {
    move |text: &str| match text.parse().or_else(|_| parse_ms(text))? {
        ms if ms > ms_max => Err(format!("the duration must be at most {ms_max}ms")),
        ms => Ok(ms),
    }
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

/// Parses a batch size, with or without a unit.
pub fn batch_bytes() -> impl TypedValueParser<Value = u32> {
    size_up_to(BATCH_BYTES_MAX as u64)
}

/// Parses a topic's limit on batches. It has the range of Kafka's setting, and the cluster lowers it if it must.
pub fn batch_limit() -> impl TypedValueParser<Value = u32> {
    size_up_to(i32::MAX as u64)
}

fn size_up_to(max: u64) -> impl TypedValueParser<Value = u32> {
    move |text: &str| match text.parse::<u64>().ok().or_else(|| bytes(text).ok()?.0) {
        Some(bytes) if (1..=max).contains(&bytes) => Ok(bytes as u32),
        _ => Err(format!("expected a size from 1 to {max} bytes, as in 500kB or 16MiB")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_notation::moment::duration_text;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use std::time::Duration;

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
            ("4Gi", 4 << 30),
            ("1000000", 1_000_000),
        ] {
            assert_eq!(bytes(text), Ok(Limit(Some(expected))), "{text}");
        }
        assert_eq!((bytes("none"), age("none")), (Ok(Limit(None)), Ok(Limit(None))));
        assert_eq!(age("7d"), Ok(Limit(Some(7 * 86_400_000))));
        for text in ["", "GB", "10 elephants", "-2", "1.000MB", "1,5GB", " 10 ", "99999999999TB"] {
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
