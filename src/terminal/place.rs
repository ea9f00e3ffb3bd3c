//! Parses the value of `--from`, `--until` and `--before`: an offset, a time, `earliest` or `latest`.

use super::exit::Failure;
use balsa_client::{Client, ReadFrom, Tail};
use balsa_common::clock::Clock;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_notation::moment::{moment_text, typed_moment};

/// A place, and how it was asked for.
#[derive(Clone, Debug)]
pub struct OffsetArgument {
    option: &'static str,
    pub at: ReadFrom,
}

impl OffsetArgument {
    /// Reads the value of `option`.
    ///
    /// # Errors
    /// If it is no place: a usage error that shows what is one.
    pub fn parse(option: &'static str, text: &str) -> Result<OffsetArgument, Failure> {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let at = match text {
            "earliest" | "beginning" | "start" => ReadFrom::Earliest,
            "latest" | "end" => ReadFrom::Latest,
            _ if digits => {
                let offset =
                    text.parse().map_err(|_| Failure::usage(format!("{option} {text}: the offset is too large")))?;
                ReadFrom::Offset(Offset(offset))
            }
            _ => ReadFrom::Time(typed_moment(text, &Clock::default()).map_err(|error| {
                Failure::usage(format!("{option} takes earliest, latest, an offset or a time: {error}"))
            })?),
        };
        Ok(OffsetArgument { option, at })
    }

    /// The partitions of a topic in which the place has a meaning: the one asked for, or all.
    ///
    /// # Errors
    /// If it is an offset and the topic has several partitions, or there is no such topic.
    pub async fn partitions(&self, client: &Client, topic: &str, partition: Option<u32>) -> Result<Vec<u32>, Failure> {
        if let Some(partition) = partition {
            return Ok(vec![partition]);
        }
        let count = client.describe_topic(topic).await?.partitions.len() as u32;
        match self.at {
            ReadFrom::Offset(offset) if count > 1 => {
                let option = self.option;
                Err(self.explain(Failure::usage(format!(
                    "an offset belongs to one partition, and {topic} has {count}: add --partition N to {option} {offset}"
                ))))
            }
            _ => Ok((0..count).collect()),
        }
    }

    /// A failure to find the place, with what was most likely meant if the offset is a time.
    pub fn explain(&self, failure: Failure) -> Failure {
        let ReadFrom::Offset(offset) = self.at else { return failure };
        let Some((time, unit)) = as_time(offset) else { return failure };
        let option = self.option;
        failure.advised(&format!("{offset} looks like a time in {unit}; if it is one, write {option} {time}"))
    }
}

/// The offset that a place means in a partition, and where that partition starts and ends.
pub async fn find(client: &Client, topic: &str, partition: u32, at: ReadFrom) -> Result<(Offset, Tail), Failure> {
    let ends = client.tail(topic, partition, false).await?;
    let offset = match at {
        ReadFrom::Earliest => ends.start,
        ReadFrom::Latest => ends.stable,
        ReadFrom::Offset(offset) => offset,
        ReadFrom::Time(time) => client.offset_for_time(topic, partition, time).await?,
    };
    Ok((offset, ends))
}

/// The time from 2001 to 2099 that a number would be, and its unit.
fn as_time(offset: Offset) -> Option<(String, &'static str)> {
    let units =
        [(1_000, 1, "seconds"), (1, 1, "milliseconds"), (1, 1_000, "microseconds"), (1, 1_000_000, "nanoseconds")];
    units.into_iter().find_map(|(times, per_ms, unit)| {
        let ms = offset.0.checked_mul(times)? / per_ms;
        let time = moment_text(TimestampMs(ms))?;
        (1_000_000_000_000..4_070_908_800_000).contains(&ms).then_some((time, unit))
    })
}

/// The offset that a place means in a partition; one that is given as a number must lie within it.
pub async fn offset_at(client: &Client, topic: &str, partition: u32, at: ReadFrom) -> Result<Offset, Failure> {
    let (offset, Tail { start, tail, .. }) = find(client, topic, partition, at).await?;
    if matches!(at, ReadFrom::Offset(_)) && !(start..=tail).contains(&offset) {
        return Err(Failure::usage(format!("{topic}/{partition} has offsets from {start} to {tail}, not {offset}")));
    }
    Ok(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_times_and_ends_are_told_apart() {
        let at = |text| {
            OffsetArgument::parse("--from", text).map(|place| place.at).map_err(|failure| failure.message().to_string())
        };
        assert_eq!(at("earliest"), Ok(ReadFrom::Earliest));
        assert_eq!(["beginning", "start", "end"].map(at), ["earliest", "earliest", "latest"].map(at));
        assert_eq!(at("latest"), Ok(ReadFrom::Latest));
        assert_eq!(at("1797881743"), Ok(ReadFrom::Offset(Offset(1_797_881_743))));
        assert_eq!(at("@1797881743"), Ok(ReadFrom::Time(TimestampMs(1_797_881_743_000))));
        assert!(at("").unwrap_err().contains("--from takes earliest, latest, an offset or a time"));
        assert!(at("99999999999999999999").unwrap_err().contains("too large"));
    }

    #[test]
    fn a_number_that_looks_like_a_time_is_told_in_its_unit() {
        let time = |number| as_time(Offset(number));
        let told = |time: &str, unit| Some((time.to_string(), unit));
        assert_eq!(time(1_797_881_743), told("2026-12-21T19:35:43Z", "seconds"));
        assert_eq!(time(1_797_881_743_250), told("2026-12-21T19:35:43.25Z", "milliseconds"));
        assert_eq!(time(1_797_881_743_250_000), told("2026-12-21T19:35:43.25Z", "microseconds"));
        assert_eq!(time(1_797_881_743_250_000_000), told("2026-12-21T19:35:43.25Z", "nanoseconds"));
        for offset in [0, 1_000_000, 999_999_999, 99_999_999_999, u64::MAX] {
            assert_eq!(time(offset), None, "{offset}");
        }
    }
}
