//! Numbers in decimal notation, without the rounding of `f64`.

use std::cmp::Ordering;
use std::fmt::LowerExp;
use std::str::FromStr;

/// `digits` times ten to the power of `exponent`. Equal numbers have equal fields, apart from the sign of zero.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decimal {
    is_negative: bool,
    /// Without zeros at either end.
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub fn parse(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let zeros = all.len() - all.trim_end_matches('0').len();
        let exponent = i64::from(exponent.parse::<i32>().ok()?) + zeros as i64 - fraction.len() as i64;
        let digits = all.trim_matches('0').to_owned();
        Some(Decimal {
            is_negative: text.starts_with('-'),
            exponent: if digits.is_empty() { 0 } else { exponent },
            digits,
        })
    }

    pub fn compare(&self, other: &Decimal) -> Ordering {
        let sign = |number: &Decimal| i8::from(!number.digits.is_empty()) * if number.is_negative { -1 } else { 1 };
        let magnitude = |number: &Decimal| number.exponent + number.digits.len() as i64;
        let by_size = (magnitude(self), &self.digits).cmp(&(magnitude(other), &other.digits));
        sign(self).cmp(&sign(other)).then(if self.is_negative { by_size.reverse() } else { by_size })
    }

    /// Without an exponent; `None` if that takes more than `zeros_max` zeros.
    pub fn to_plain(&self, zeros_max: usize) -> Option<String> {
        let shift = usize::try_from(self.exponent.unsigned_abs()).ok().filter(|shift| *shift <= zeros_max)?;
        let sign = if self.is_negative { "-" } else { "" };
        if self.exponent >= 0 {
            return Some(format!("{sign}0{}{}", self.digits, "0".repeat(shift)));
        }
        let padded = "0".repeat((shift + 1).saturating_sub(self.digits.len())) + &self.digits;
        let (whole, fraction) = padded.split_at(padded.len() - shift);
        Some(format!("{sign}{whole}.{fraction}"))
    }
}

/// The integer that `text` stands for, as `20.0` or `1e3` do.
pub fn integer(text: &str) -> Option<i128> {
    text.parse().ok().or_else(|| Decimal::parse(text)?.to_plain(40)?.parse().ok())
}

/// Whether the nearest `F` is printed as the same number.
pub fn survives<F: FromStr + LowerExp>(text: &str) -> bool {
    let printed = text.parse::<F>().ok().and_then(|float| Decimal::parse(&format!("{float:e}")));
    printed.is_some() && printed == Decimal::parse(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use apache_avro::BigDecimal;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    #[test]
    fn a_number_keeps_its_value_without_an_exponent() {
        for seed in 0..2_000 {
            let random = &mut StdRng::seed_from_u64(seed);
            let mut digits = || {
                String::from_iter((0..random.gen_range(1..25)).map(|_| ['0', '0', '1', '9'][random.gen_range(0..4)]))
            };
            let (whole, fraction) = (digits(), digits());
            let text = format!("{}{whole}.{fraction}e{}", ["", "-"][seed as usize % 2], random.gen_range(-30..30));
            let plain = Decimal::parse(&text).unwrap().to_plain(100).unwrap();
            let expected: BigDecimal = text.parse().unwrap();
            assert!(!plain.contains('e') && plain.parse::<BigDecimal>().unwrap() == expected, "{text} became {plain}");
            assert!(integer(&text).is_none_or(|integer| expected.cmp(&integer.into()).is_eq()), "{text}");
        }
        for text in ["", "-", ".", "1e", "0x1", "1e99999999999", "1e999999999", "1.5", "é"] {
            assert_eq!(integer(text), None, "{text}");
        }
    }
}
