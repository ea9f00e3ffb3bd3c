//! Parses times as people write them: `2026-12-21 19:35:43`, the output of `date`, `3 minutes
//! ago`.
//!
//! A time without a zone is UTC on a server. On the command line it is refused if the machine's zone would give it another
//! meaning. Other ambiguous input is refused with a suggestion.

use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// What [`moment`] understands, for messages.
const FORMS: &str =
    "2026-12-21, \"2026-12-21 19:35:43 UTC\", 2026-12-21T19:35:43+01:00, what `date` prints, @1797881743, \
                     10m (ten minutes ago), \"3 hours ago\" or yesterday";

/// The manual's forms other than ISO 8601, without their zone: what `date` prints in the English locales and with `-R`,
/// and the logs of web servers. jiff's parser for RFC 2822 is not used, because it takes CST for Chicago's everywhere.
const FORMATS: [&str; 9] = [
    "%a %b %e %H:%M:%S %Y",
    "%a %b %e %I:%M:%S %p %Y",
    "%a %e %b %H:%M:%S %Y",
    "%a %e %b %I:%M:%S %p %Y",
    "%a %e %b %Y %H:%M:%S",
    "%a %e %b %Y %I:%M:%S %p",
    "%a, %e %b %Y %H:%M:%S",
    "%e/%b/%Y:%H:%M:%S",
    "%Y/%m/%d %H:%M:%S",
];

/// A Unix time above this would be after the year 5000 in seconds, so it is read as milliseconds.
const SECONDS_MAX: f64 = 1e11;

/// Formats a duration in the largest unit that fits.
pub fn duration_text(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    let unit = units.into_iter().find(|(_, scale)| ms > 0 && ms.is_multiple_of(*scale));
    unit.map_or(format!("{ms}ms"), |(unit, scale)| format!("{}{unit}", ms / scale))
}

/// Reads a moment. Those before 1970 are taken for its beginning: no record is older.
///
/// # Errors
/// If it is none, or can be read in two ways: what to write instead.
pub fn moment(text: &str, clock: &Clock) -> Result<TimestampMs, String> {
    moment_in(text, clock.now(), &TimeZone::UTC)
}

/// Reads a moment that was typed on this machine.
///
/// # Errors
/// As [`moment`], and if it has no zone and the machine's differs from UTC at that time.
pub fn typed_moment(text: &str, clock: &Clock) -> Result<TimestampMs, String> {
    unambiguous_moment(text, clock.now(), &TimeZone::system())
}

fn unambiguous_moment(text: &str, now: TimestampMs, here: &TimeZone) -> Result<TimestampMs, String> {
    let in_utc = moment_in(text, now, &TimeZone::UTC)?;
    let local = moment_in(text, now, here)?;
    if local == in_utc {
        return Ok(in_utc);
    }
    let [local, in_utc] = [(local, here), (in_utc, &TimeZone::UTC)].map(|(moment, zone)| {
        let moment = Timestamp::from_millisecond(moment.0 as i64).unwrap_or_default();
        moment.display_with_offset(zone.to_offset(moment)).to_string()
    });
    Err(format!("{text:?} has no time zone, and this machine is not on UTC: write {local} or {in_utc}"))
}

/// `zone` applies if the text names none.
fn moment_in(text: &str, now: TimestampMs, zone: &TimeZone) -> Result<TimestampMs, String> {
    let text = text.trim();
    let now = Timestamp::from_millisecond(now.0 as i64).map_err(|error| error.to_string())?;
    let moment = match since_epoch(text).or_else(|| relative(text, now, zone)) {
        Some(moment) => moment,
        None => absolute(text, zone)?,
    };
    Ok(TimestampMs(u64::try_from(moment.as_millisecond()).unwrap_or(0)))
}

/// A moment in UTC, in a form that everybody can read.
pub fn moment_text(moment: TimestampMs) -> Option<String> {
    Timestamp::from_millisecond(i64::try_from(moment.0).ok()?).ok().map(|moment| moment.to_string())
}

/// `@1797881743`, as `date -d` takes it; with a fraction, or in milliseconds as well.
fn since_epoch(text: &str) -> Option<Timestamp> {
    let number = text.strip_prefix('@')?;
    let plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let number: f64 = number.parse().ok().filter(|_| plain)?;
    let ms = if number < SECONDS_MAX { number * 1e3 } else { number };
    Timestamp::from_millisecond(ms.round() as i64).ok()
}

/// `yesterday`, `10m`, `-15m`, `3 minutes ago`.
fn relative(text: &str, now: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    let local = now.to_zoned_datetime(zone.clone());
    let now = now.to_zoned_datetime(TimeZone::UTC);
    let moment = match text.to_ascii_lowercase().as_str() {
        "now" => now,
        "today" => local.start_of_day().ok()?,
        "yesterday" => local.yesterday().ok()?.start_of_day().ok()?,
        // 19:35 would also parse as a duration, and +10m is in the future.
        text if text.contains(':') || text.starts_with('+') => return None,
        _ => now.checked_sub(text.parse::<Span>().ok()?.abs()).ok()?,
    };
    Some(moment.timestamp())
}

/// A date, or date and time, whose zone is the last word or, as `date` prints it, the one before the year.
fn absolute(text: &str, default_zone: &TimeZone) -> Result<Timestamp, String> {
    if let Ok(moment) = text.parse() {
        return Ok(moment);
    }
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let zone_at = (1..words.len()).rev().take(2).find(|at| is_zone(words[*at]));
    let zone = zone_at.map(|at| words.remove(at).to_ascii_uppercase());
    let rest = words.join(" ");
    if year_is_last(&rest) {
        return Err(format!("{text:?} is an ambiguous date: write the year first, as in 2026-04-03"));
    }
    let spelled = || FORMATS.iter().find_map(|format| DateTime::strptime(format, &rest).ok());
    // A year of two digits is a mistake.
    let civil = rest.parse().ok().or_else(spelled).filter(|civil: &DateTime| civil.year() >= 1900);
    let civil = civil.ok_or_else(|| format!("{text:?} is not a valid time in a supported form; examples: {FORMS}"))?;
    match zone {
        Some(zone) => in_zone(civil, &zone),
        None => default_zone.to_timestamp(civil).map_err(|error| error.to_string()),
    }
}

/// `+0100`, `UTC`, `CET`.
fn is_zone(word: &str) -> bool {
    let name = word.len() <= 5 && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    word.starts_with(['+', '-']) || (name && !["AM", "PM"].iter().any(|half| half.eq_ignore_ascii_case(word)))
}

/// `03/04/2026`, `3.4.26`.
fn year_is_last(text: &str) -> bool {
    let date = text.split(' ').next().unwrap_or_default();
    let parts: Vec<&str> = date.split(['/', '.', '-']).collect();
    let short = |part: &&str| (1..=2).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    parts.len() == 3 && parts[..2].iter().all(short)
}

fn in_zone(civil: DateTime, zone: &str) -> Result<Timestamp, String> {
    let offset = match zone {
        "UTC" | "GMT" | "Z" => "Z",
        zone if zone.starts_with(['+', '-']) => zone,
        zone => return in_zone_of_this_machine(civil, zone, &TimeZone::system()),
    };
    let moment = format!("{civil}{offset}").parse();
    moment.map_err(|_| format!("{zone} is not a valid UTC offset: write it like +0100 or +01:00"))
}

/// `date` prints the short name of the machine's own zone. Others can't be told from it: CST is one thing in Chicago
/// and another in Shanghai.
fn in_zone_of_this_machine(civil: DateTime, name: &str, here: &TimeZone) -> Result<Timestamp, String> {
    // In the hour that comes twice each year the name tells which of the two it is.
    let twice = [here.to_ambiguous_timestamp(civil).earlier(), here.to_ambiguous_timestamp(civil).later()];
    let has_name = |moment: &Timestamp| here.to_offset_info(*moment).abbreviation().eq_ignore_ascii_case(name);
    let named = twice.into_iter().flatten().find(has_name);
    named.ok_or_else(|| {
        format!("{name} is not this machine's time zone at that time: use a UTC offset instead, like +0100")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    fn read(text: &str) -> Result<u64, String> {
        moment(text, &Clock::default()).map(|moment| moment.0)
    }

    #[test]
    fn a_moment_is_read_however_it_is_written() {
        for (expected, texts) in [
            (0, ["1970-01-01", "1970-01-01T00:00:00Z", "@0", "1900-01-01", "Thu Jan  1 00:00:00 UTC 1970"].as_slice()),
            (
                951_827_415_250,
                &["2000-02-29T12:30:15.25Z", "2000-02-29 12:30:15,250", "@951827415.25", "@951827415250"],
            ),
            (1_797_811_200_000, &["2026-12-21", "2026-12-21 UTC", "2026-12-21 00:00"]),
            (
                1_797_881_743_000,
                &[
                    "2026-12-21 19:35:43",
                    "2026-12-21T19:35:43",
                    "2026-12-21t19:35:43z",
                    "2026-12-21 19:35:43Z",
                    "2026-12-21 19:35:43 UTC",
                    "2026-12-21 19:35:43 +0000",
                    "2026-12-21T20:35:43+01:00",
                    "2026-12-21T20:35:43+0100",
                    "2026-12-21T20:35:43+01",
                    "2026-12-21 14:05:43 -0530",
                    "  2026-12-21 19:35:43  ",
                    "Mon Dec 21 19:35:43 UTC 2026",
                    "Mon Dec 21 07:35:43 PM UTC 2026",
                    "Mon 21 Dec 19:35:43 GMT 2026",
                    "Mon 21 Dec 2026 07:35:43 PM UTC",
                    "Mon Dec 21 20:35:43 2026 +0100",
                    "Mon, 21 Dec 2026 19:35:43 +0000",
                    "2026-12-21 19:35:43 utc",
                    "mon dec 21 07:35:43 pm utc 2026",
                    "MON DEC 21 19:35:43 UTC 2026",
                    "21/Dec/2026:20:35:43 +0100",
                    "@1797881743",
                    "@1797881743000",
                ],
            ),
        ] {
            for text in texts {
                assert_eq!(read(text), Ok(expected), "{text}");
            }
        }
    }

    #[test]
    fn what_lies_back_counts_from_now() {
        let clock = Clock::default();
        let now = clock.now().0 as i64;
        let read = |text| read(text).map(|moment| moment as i64);
        let (minute, day) = (60_000, 86_400_000);
        for (text, ago) in [
            ("now", 0),
            ("-15m", 15 * minute),
            ("10m", 10 * minute),
            ("1h30m", 90 * minute),
            ("3 minutes ago", 3 * minute),
            ("1 day 2 hours ago", day + 120 * minute),
            ("2 weeks ago", 14 * day),
        ] {
            let back = now - read(text).expect(text);
            assert!(back <= ago && back + minute / 2 > ago, "{text} lies {back} ms back");
        }
        let midnight = now - now % day;
        assert!([midnight, midnight + day].contains(&read("today").unwrap()));
        assert!([midnight - day, midnight].contains(&read("Yesterday").unwrap()));
        assert_eq!(read("-36500d"), Ok(0), "no record is older than 1970");
    }

    #[test]
    fn what_is_no_moment_or_two_is_refused_with_the_form_to_write() {
        for (text, told) in [
            ("", "2026-12-21"),
            ("2026-13-01", "yesterday"),
            ("2026-02-29", "yesterday"),
            ("2026-11-21T25:00:00Z", "yesterday"),
            ("12", "yesterday"),
            ("-5", "yesterday"),
            ("+10m", "yesterday"),
            ("19:35", "yesterday"),
            ("19:35:43", "yesterday"),
            ("10M", "ten minutes ago"),
            ("@", "@1797881743"),
            ("@inf", "@1797881743"),
            ("Tue Dec 21 19:35:43 UTC 2026", "what `date` prints"),
            ("03/04/2026", "year first"),
            ("3.4.2026 10:00", "year first"),
            ("21-12-26", "year first"),
            ("3/4/26", "year first"),
            ("21/Dec/26:19:35:43", "not a valid time"),
            ("21 Dec 2026", "supported form; examples: 2026-12-21"),
            ("Dec 21 2026", "supported form; examples: 2026-12-21"),
            ("2026/12/21", "supported form; examples: 2026-12-21"),
            ("1899-12-31", "not a valid time"),
            ("a.b.2026", "not a valid time"),
            ("3.x.2026", "not a valid time"),
            ("3.4", "not a valid time"),
            ("2026-12-21 19:35:43 BERLIN", "not a valid time"),
            ("2026-12-21 19:35:43 xyz", "XYZ is not this machine's time zone"),
            ("2026-12-21 19:35:43 ABCDE", "ABCDE is not this machine's time zone"),
            ("2026-12-21 19:35:43 XYZ", "+0100"),
            ("2026-12-21 19:35:43 +1:0:0:0", "+0100"),
        ] {
            let refused = read(text).expect_err(text);
            assert!(refused.contains(told), "{text}: {refused}");
        }
    }

    /// Every spelling of random moments, in random offsets, is read as the moment it came from.
    #[test]
    fn what_is_printed_is_read_back() {
        let mut rng = StdRng::seed_from_u64(20);
        for _ in 0..2_000 {
            let second = rng.gen_range(0..4_102_444_800); // until 2100
            let moment = Timestamp::from_second(second).unwrap();
            let offset = jiff::tz::Offset::from_seconds(rng.gen_range(-14 * 4..=14 * 4) * 900).unwrap();
            let there = moment.to_zoned_datetime(offset.to_time_zone());
            for format in [
                "%Y-%m-%d %H:%M:%S %z",
                "%Y-%m-%dT%H:%M:%S%:z",
                "%a, %d %b %Y %H:%M:%S %z",
                "%a %b %e %H:%M:%S %Y %z",
                "%a %b %e %I:%M:%S %p %z %Y",
                "%d/%b/%Y:%H:%M:%S %z",
                "@%s",
            ] {
                let text = there.strftime(format).to_string();
                assert_eq!(read(&text), Ok(second as u64 * 1_000), "{text}");
            }
        }
    }

    #[test]
    fn a_duration_is_written_in_the_largest_that_fits() {
        for (text, ms) in
            [("1500ms", 1_500), ("90s", 90_000), ("61m", 3_660_000), ("25h", 90_000_000), ("7d", 604_800_000)]
        {
            assert_eq!(duration_text(ms), text);
        }
        assert_eq!(duration_text(0), "0ms");
    }

    #[test]
    fn today_and_yesterday_begin_at_midnight_in_utc() {
        let now: Timestamp = "2026-03-01T00:30:00Z".parse().unwrap();
        let read = ["today", "yesterday", "1h"].map(|text| relative(text, now, &TimeZone::UTC).unwrap().to_string());
        assert_eq!(read, ["2026-03-01T00:00:00Z", "2026-02-28T00:00:00Z", "2026-02-28T23:30:00Z"]);
    }

    #[test]
    fn a_time_without_a_zone_is_refused_where_the_machines_zone_would_change_it() {
        let london = TimeZone::posix("GMT0BST,M3.5.0/1,M10.5.0").unwrap();
        let summer = TimestampMs(1_782_907_200_000);
        let read = |text| unambiguous_moment(text, summer, &london);
        let refused = read("2026-07-01 12:00").unwrap_err();
        assert!(refused.ends_with("2026-07-01T12:00:00+01:00 or 2026-07-01T12:00:00+00:00"), "{refused}");
        assert!(read("yesterday").is_err() && read("2026-07-01").is_err());
        for text in ["2026-07-01T12:00:00+00:00", "2026-07-01 13:00 +0100", "@1782907200", "now"] {
            assert_eq!(read(text), Ok(summer), "{text}");
        }
        assert!(["2026-01-01 12:00", "2026-07-01 UTC", "200d"].into_iter().all(|text| read(text).is_ok()));
    }

    #[test]
    fn each_spelling_of_the_evening_is_the_evening() {
        for text in [
            "Mon 21 Dec 07:35:43 PM UTC 2026",
            "Mon 21 Dec 2026 19:35:43 GMT",
            "2026/12/21 19:35:43",
            "2026/12/21 19:35:43 Z",
            "2026/12/21 20:35:43 +01:00",
            "2026/12/21 18:35:43 -01:00",
        ] {
            assert_eq!(read(text), Ok(1_797_881_743_000), "{text}");
        }
        assert_eq!(read("Mon Dec 21 07:35:43 AM UTC 2026"), Ok(1_797_838_543_000));
    }

    #[test]
    fn a_number_counts_seconds_up_to_the_year_5000_and_is_exact_to_the_millisecond() {
        for (text, ms) in [("@1.001", 1_001), ("@99999999999", 99_999_999_999_000), ("@100000000000", 100_000_000_000)]
        {
            assert_eq!(read(text), Ok(ms), "{text}");
        }
        assert!(["@1e3", "@-5", "@+5"].iter().all(|text| read(text).is_err()));
        assert_eq!(moment_text(TimestampMs(1_797_881_743_250)).as_deref(), Some("2026-12-21T19:35:43.25Z"));
        assert_eq!(moment_text(TimestampMs(u64::MAX)), None);
    }

    #[test]
    fn the_name_of_the_machines_zone_tells_which_of_two_equal_hours_is_meant() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let read =
            |civil: &str, name| Some(in_zone_of_this_machine(civil.parse().unwrap(), name, &berlin).ok()?.to_string());
        assert_eq!(read("2026-10-25 02:30", "CEST").as_deref(), Some("2026-10-25T00:30:00Z"));
        assert_eq!(read("2026-10-25 02:30", "CET").as_deref(), Some("2026-10-25T01:30:00Z"));
        assert_eq!(read("2026-07-01 12:00", "CET"), None, "it is summer");
    }
}
