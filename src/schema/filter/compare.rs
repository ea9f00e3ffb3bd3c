//! Compares a scalar with a literal, by the scalar's type.

use super::Scalar;
use crate::number::Decimal;
use crate::TimeType;
use jiff::civil::{DateTime, Time};
use jiff::Timestamp;
use std::cmp::Ordering::{self, Equal, Greater, Less};

const DAY_NS: i128 = 86_400_000_000_000;
const DAYS_TO_1980: i128 = 3_652;
const DAYS_TO_10000: i128 = 2_932_897;
pub(super) const UNEQUAL: &[Ordering] = &[Less, Greater];
const NOT_A_TIME: &str = "is a time; compare it with one such as 2026-12-21T19:35:43Z";

/// An operator, and all that its literal can mean.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    pub accepted: &'static [Ordering],
    pub text: String,
    is_quoted: bool,
    number: Option<Decimal>,
    /// In nanoseconds since 1970, and since midnight.
    instant: Option<i128>,
    time_of_day: Option<i128>,
}

/// `None` if the two differ without an order. An error says why they cannot be compared.
pub(super) type Order = Result<Option<Ordering>, &'static str>;

fn begins_with_year(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', _, _, _, b'-' | b'/', ..])
}

/// As in 21.12.2026 or 12/21/2026, which sort wrongly as text.
fn has_year_last(text: &str) -> bool {
    let digits = text.split(['/', '.', '-']).map(|part| part.parse::<u16>().map_or(0, |_| part.len()));
    matches!(Vec::from_iter(digits)[..], [1 | 2, 1 | 2, 4])
}

/// As people write a number. With an exponent, a plus sign or a leading zero, text is more likely a code or a hash.
fn is_plain_number(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'))
}

/// ISO 8601, also with spaces or slashes. Without a zone, it is in UTC.
fn instant(text: &str) -> Option<i128> {
    if !begins_with_year(text) || text.len() > 80 {
        return None;
    }
    let (date, time) = text.split_at_checked(10).unwrap_or((text, "-01"));
    let text = date.replace('/', "-")
        + &time
            .replace("+0000 UTC", "+0000")
            .replace(" UTC", "Z")
            .replace(" GMT", "Z")
            .replace(" +", "+")
            .replace(" -", "-");
    // The parser of civil times would ignore a zone in brackets.
    let civil = || text.parse::<DateTime>().ok().filter(|_| !text.contains('['));
    let since = text.parse().ok().map(Timestamp::as_duration);
    Some(since.or_else(|| Some(civil()?.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0))))?.as_nanos())
}

fn time_of_day(text: &str) -> Option<i128> {
    let (hours, rest) = text.split_once(':').filter(|(hours, rest)| hours.len() <= 2 && !rest.contains(['+', '-']))?;
    Some(format!("{hours:0>2}:{rest}").parse::<Time>().ok()?.duration_since(Time::midnight()).as_nanos())
}

impl Comparison {
    pub fn new(accepted: &'static [Ordering], text: String, is_quoted: bool) -> Comparison {
        let year = || instant(&format!("{text}-01")).filter(|_| is_quoted && text.len() == 4);
        let (instant, time_of_day) = (instant(&text).or_else(year), time_of_day(&text));
        Comparison { accepted, number: Decimal::parse(&text.replace('_', "")), text, is_quoted, instant, time_of_day }
    }

    pub fn is_equality(&self) -> bool {
        self.accepted == [Equal] || self.accepted == UNEQUAL
    }

    pub fn accepts(&self, order: Order) -> bool {
        order.ok().flatten().map_or(self.accepted == UNEQUAL, |order| self.accepted.contains(&order))
    }

    pub fn order(&self, field: &str, kind: Scalar) -> Order {
        match kind {
            Scalar::Enum(_) if !self.is_equality() => Err("is an enum, which has no order; use = and OR"),
            _ if field == self.text => Ok(Some(Equal)),
            Scalar::Text => self.order_text(field),
            Scalar::Number => self.order_number(field),
            Scalar::Time(kind) => self.order_time(field, kind),
            Scalar::Duration => {
                let [field, literal] = [field, &self.text].map(|it| Decimal::parse(it.trim_end_matches('s')));
                field.zip(literal).map(|(one, other)| Some(one.compare(&other))).ok_or("is a duration such as 1.5s")
            }
            Scalar::Boolean => match self.text.to_lowercase().as_str() {
                literal @ ("true" | "false") => Ok(Some(field.cmp(literal))),
                _ => Err("is true or false"),
            },
            Scalar::Enum(true) => Ok(Some(field.cmp(&self.text))),
            Scalar::Enum(false) => Err("is an enum without this symbol"),
        }
    }

    fn order_number(&self, field: &str) -> Order {
        match (&self.number, field) {
            (Some(_), "Infinity") => Ok(Some(Greater)),
            (Some(_), "-Infinity") => Ok(Some(Less)),
            (Some(number), _) => Ok(Decimal::parse(field).map(|field| field.compare(number))),
            _ if matches!(&*self.text, "NaN" | "Infinity" | "-Infinity") => {
                Ok(field.parse::<f64>().ok().partial_cmp(&self.text.parse().ok()))
            }
            _ if self.instant.is_some() => Err("is a number, and no schema makes it a time; compare it with a number"),
            _ => Err("is a number; compare it with one"),
        }
    }

    fn order_time(&self, field: &str, kind: TimeType) -> Order {
        let count: i128 = field.parse().unwrap_or_default();
        match kind {
            TimeType::Rfc3339 => self.order_instant(instant(field).unwrap_or(i128::MAX)),
            _ if self.instant.is_none() && self.has_other_unit(count, kind) => Err(NOT_A_TIME),
            _ if self.number.is_some() && self.instant.is_none() => self.order_number(field),
            TimeType::TimeOfDay { unit_ns } => {
                Ok(Some((count * i128::from(unit_ns)).cmp(&self.time_of_day.ok_or("is a time of day such as 19:35")?)))
            }
            TimeType::Timestamp { unit_ns } | TimeType::LocalTimestamp { unit_ns } => {
                self.order_instant(count * i128::from(unit_ns))
            }
            TimeType::Date => self.order_instant(count * DAY_NS),
        }
    }

    /// Whether the literal seems to be a year, a date without separators, or in another unit.
    fn has_other_unit(&self, count: i128, kind: TimeType) -> bool {
        let plausible = match kind {
            TimeType::Date => DAYS_TO_1980..10_000_000,
            TimeType::Timestamp { unit_ns } | TimeType::LocalTimestamp { unit_ns } => {
                DAYS_TO_1980 * DAY_NS / i128::from(unit_ns)..DAYS_TO_10000 * DAY_NS / i128::from(unit_ns)
            }
            _ => return false,
        };
        plausible.contains(&count)
            && self
                .text
                .parse()
                .is_ok_and(|literal| (1..i64::MAX.into()).contains(&literal) && !plausible.contains(&literal))
    }

    /// As in SQL, a date stands for its midnight.
    fn order_instant(&self, field: i128) -> Order {
        let literal = self.instant.ok_or(NOT_A_TIME)?;
        match self.is_equality() && (self.text.len() < 10 || self.text.len() == 10 && field % DAY_NS != 0) {
            true => Err("is more precise than this date; select a range with >= and <"),
            false => Ok(Some(field.cmp(&literal))),
        }
    }

    /// For text whose time of day is absent or cannot be read. Its date decides, unless the literal is within that day.
    fn order_day(&self, field: &str) -> Order {
        let day = instant(field.get(..10).unwrap_or(field)).zip(self.instant);
        match day.filter(|(day, literal)| !(day + 1..day + DAY_NS).contains(literal)) {
            Some((day, literal)) if day == literal && field.len() > 10 => Ok(Some(Greater)),
            Some((day, literal)) => Ok(Some(day.cmp(&literal))),
            None => Err("is not a time such as 2026-12-21T19:35:43Z"),
        }
    }

    /// Text may hold a time or a number. With quotes, equality is exact.
    fn order_text(&self, field: &str) -> Order {
        let is_equality = self.is_equality();
        if is_equality && self.text.contains('*') {
            let would_match =
                self.text.split('*').try_fold(field, |rest, part| Some(rest.split_once(part)?.1)).is_some();
            return if would_match {
                Err("is compared without wildcards; use : to find a part of it")
            } else {
                Ok(None)
            };
        }
        if let Some(field) =
            instant(field).filter(|_| field.len() >= 10 && (!is_equality || !self.is_quoted || self.instant.is_some()))
        {
            return self.order_instant(field);
        }
        let is_number = || match is_equality {
            true => is_plain_number(field) && is_plain_number(&self.text),
            false => Decimal::parse(field).is_some() || matches!(field, "NaN" | "Infinity" | "-Infinity"),
        };
        match self.time_of_day.and_then(|literal| Some(time_of_day(field)?.cmp(&literal))) {
            _ if is_equality && self.is_quoted => Ok(Some(field.cmp(&self.text))),
            Some(order) => Ok(Some(order)),
            _ if !self.is_quoted && is_number() => self.order_number(field),
            _ if is_equality => Ok(Some(field.cmp(&self.text))),
            _ if self.instant.is_some() && (!self.is_quoted || self.text.len() >= 10) => self.order_day(field),
            _ if !self.is_quoted && has_year_last(&self.text) => {
                Err("cannot be ordered by such a date; write it as 2026-12-21, or use quotes to compare text")
            }
            _ if self.number.is_some() && !self.is_quoted => Err("is not a number; use quotes to compare text"),
            _ => Ok(Some(field.cmp(&self.text))),
        }
    }
}
