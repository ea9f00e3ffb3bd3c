//! Converts a cell to the JSON that its field expects. A cell that does not convert becomes a string, which the schema
//! then accepts or rejects.

use crate::input::lines::beginning;
use balsa_schema::{FieldType, TimeType};
use jiff::civil::{DateTime, Time};
use jiff::Timestamp;
use serde::de::IgnoredAny;
use std::cell::Cell;
use std::ops::Range;

const DAY_NS: i128 = 86_400_000_000_000;
/// About 1980 to 2200. A timestamp's number outside these years has another unit, or is a date without separators.
const PLAUSIBLE_NS: Range<i128> = 3_652 * DAY_NS..84_000 * DAY_NS;

/// What is known about the decimal mark.
#[derive(Clone, Copy)]
pub(super) enum DecimalMark {
    /// From the option or an earlier cell. All numbers must use it.
    Known(char),
    /// In a comma-separated file, 1.234 is a fraction, but 2.000 is in doubt.
    ProbablyPoint,
    Unknown,
}

pub(super) fn write_string(text: &str, json: &mut Vec<u8>) {
    serde_json::to_writer(json, text).expect("writing to memory succeeds");
}

pub(super) fn write(cell: &str, field: FieldType, mark: &Cell<DecimalMark>, json: &mut Vec<u8>) -> Result<(), String> {
    match convert(cell, field, mark).map_err(|problem| format!("{:?} {problem}", beginning(cell.as_bytes())))? {
        Some(converted) => json.extend(converted.as_bytes()),
        None => write_string(cell, json),
    }
    Ok(())
}

fn convert(cell: &str, field: FieldType, mark: &Cell<DecimalMark>) -> Result<Option<String>, &'static str> {
    if cell.is_empty() && field.null {
        return Ok(Some("null".into()));
    }
    if field.text {
        return Ok(None);
    }
    let cell = cell.trim();
    if let Some(kind) = field.time {
        return time(cell, kind).map(Some);
    }
    if let Some(number) = field.number.then(|| number(cell, mark)).transpose()?.flatten() {
        return Ok(Some(number));
    }
    let is_any = |words: [&str; 4]| field.boolean && words.iter().any(|word| word.eq_ignore_ascii_case(cell));
    Ok(if is_any(["true", "t", "yes", "1"]) {
        Some("true".into())
    } else if is_any(["false", "f", "no", "0"]) {
        Some("false".into())
    } else {
        let is_nested = field.nested && cell.starts_with(['[', '{']);
        (is_nested && serde_json::from_str::<IgnoredAny>(cell).is_ok()).then(|| cell.to_owned())
    })
}

fn number(cell: &str, known: &Cell<DecimalMark>) -> Result<Option<String>, &'static str> {
    let (with_point, with_comma) = (number_with(cell, '.'), number_with(cell, ','));
    if with_point == with_comma {
        return Ok(with_point);
    }
    let mark = match known.get() {
        DecimalMark::Known(mark) => mark,
        _ if with_comma.is_none() => '.',
        _ if with_point.is_none() => ',',
        DecimalMark::ProbablyPoint if !cell.contains(',') && !cell.ends_with(".000") => '.',
        _ => return Err("is ambiguous; add --decimal-mark . or --decimal-mark ,"),
    };
    known.set(DecimalMark::Known(mark));
    let number = if mark == '.' { with_point } else { with_comma };
    number.map(Some).ok_or("has another decimal mark than --decimal-mark gives, or than earlier numbers were read with")
}

/// Rewrites a number in JSON's syntax, without rounding it.
fn number_with(cell: &str, mark: char) -> Option<String> {
    let (sign, unsigned) = match cell.strip_prefix(['-', '\u{2212}']) {
        Some(unsigned) => ("-", unsigned),
        None => ("", cell.strip_prefix('+').unwrap_or(cell)),
    };
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, format!("e{}", exponent.parse::<i32>().ok()?)),
        None => (unsigned, String::new()),
    };
    let (whole, fraction) = mantissa.split_once(mark).unwrap_or((mantissa, ""));
    let separator = whole.chars().find(|c| matches!(c, '.' | ',' | '\'' | ' ' | '\u{a0}' | '\u{202f}'));
    let groups = Vec::from_iter(whole.split(|c| Some(c) == separator));
    let are_thousands = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
    if separator.is_some() && (!are_thousands || whole.starts_with('0') || !exponent.is_empty()) {
        return None;
    }
    let whole = groups.concat();
    if whole.len() + fraction.len() == 0 || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    let point = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{whole:0>1}{point}{fraction}{exponent}"))
}

/// A date must not be a number, because spreadsheets count days from 1900 and Avro from 1970.
fn time(cell: &str, kind: TimeType) -> Result<String, &'static str> {
    let civil = || Some(cell.parse::<DateTime>().ok()?.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0)));
    let not_a_timestamp = "is not a time such as 2026-12-21 19:35:43";
    let instant = || {
        let with_offset = cell.parse().ok().map(Timestamp::as_duration);
        // The parser of civil times would ignore a zone in brackets.
        with_offset.or_else(|| civil().filter(|_| !cell.contains('['))).ok_or(not_a_timestamp)
    };
    let (since, unit_ns) = match (kind, cell.parse::<i64>()) {
        (TimeType::Rfc3339, _) => {
            return Ok(format!("\"{}\"", Timestamp::from_duration(instant()?).or(Err(not_a_timestamp))?));
        }
        (TimeType::Date, _) => (civil().ok_or("is not a date such as 2026-12-21")?, DAY_NS),
        (TimeType::TimeOfDay { .. }, Ok(count)) => return Ok(count.to_string()),
        (TimeType::Timestamp { unit_ns } | TimeType::LocalTimestamp { unit_ns }, Ok(count))
            if count == 0 || PLAUSIBLE_NS.contains(&(i128::from(count) * i128::from(unit_ns))) =>
        {
            return Ok(count.to_string());
        }
        (TimeType::TimeOfDay { unit_ns }, _) => {
            let time: Time = cell.parse().or(Err("is not a time such as 19:35:43"))?;
            (time.duration_since(Time::midnight()), unit_ns.into())
        }
        (TimeType::LocalTimestamp { unit_ns }, _) => (civil().ok_or(not_a_timestamp)?, unit_ns.into()),
        (TimeType::Timestamp { unit_ns }, _) => (instant()?, unit_ns.into()),
    };
    match since.as_nanos() % unit_ns {
        0 => Ok((since.as_nanos() / unit_ns).to_string()),
        _ => Err("is more precise than its field"),
    }
}
