//! The text of `bytes` and `fixed` values, which depends on their logical type.

use super::{check_limit, excerpt, refuse, Violation};
use num_bigint::{BigInt, Sign};
use serde_json::Value;
use uuid::Uuid;

/// For digits and for bytes, since converting between them takes quadratic time.
pub const DECIMAL_LENGTH_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Logical {
    /// One character for each byte, as in Avro's JSON encoding.
    Plain,
    Decimal {
        precision: usize,
        scale: usize,
    },
    Uuid,
}

impl Logical {
    /// `size` is that of a fixed. The specification says to ignore a logical type that is unknown or invalid.
    pub fn parse(json: &Value, size: Option<usize>) -> Logical {
        let number = |value: &Value| usize::try_from(value.as_u64()?).ok();
        let digits = number(&json["precision"]).zip(json.get("scale").map_or(Some(0), number));
        match (json["logicalType"].as_str(), digits) {
            (Some("decimal"), Some((precision @ 1..=DECIMAL_LENGTH_MAX, scale)))
                if scale <= precision && size.unwrap_or(0) <= DECIMAL_LENGTH_MAX =>
            {
                Logical::Decimal { precision, scale }
            }
            (Some("uuid"), _) if size == Some(16) => Logical::Uuid,
            _ => Logical::Plain,
        }
    }

    pub fn to_text(self, bytes: &[u8]) -> Result<String, Violation> {
        match self {
            Logical::Plain => Ok(bytes.iter().copied().map(char::from).collect()),
            Logical::Uuid => Ok(Uuid::from_slice(bytes).map_err(|_| refuse("a UUID has 16 bytes"))?.to_string()),
            Logical::Decimal { scale, .. } => {
                check_limit("the decimal's size in bytes", bytes.len(), DECIMAL_LENGTH_MAX)?;
                // No bytes count as zero: schemas often give a decimal an empty default.
                let unscaled = BigInt::from_signed_bytes_be(bytes);
                let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
                let digits = format!("{:0>1$}", unscaled.magnitude().to_string(), scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                Ok(format!("{sign}{whole}{}{fraction}", if scale > 0 { "." } else { "" }))
            }
        }
    }

    /// Pads a decimal to `size_min` bytes.
    pub fn to_bytes(self, text: &str, size_min: usize) -> Result<Vec<u8>, Violation> {
        match self {
            Logical::Plain => {
                let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
                bytes.map_err(|_| refuse("bytes must be characters from U+0000 to U+00FF"))
            }
            Logical::Uuid => match Uuid::try_parse(text) {
                Ok(uuid) => Ok(uuid.as_bytes().to_vec()),
                Err(_) => Err(refuse(format!("{:?} is not a UUID", excerpt(text)))),
            },
            Logical::Decimal { precision, scale } => {
                let bytes = unscaled(text, precision, scale)?;
                let sign = if bytes.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 };
                Ok([vec![sign; size_min.saturating_sub(bytes.len())], bytes].concat())
            }
        }
    }
}

/// In big-endian two's complement. Never rounds, and allows no exponent, which could expand to any size.
fn unscaled(text: &str, precision: usize, scale: usize) -> Result<Vec<u8>, Violation> {
    let invalid = || refuse(format!("{:?} is not a decimal such as \"-12.5\"", excerpt(text)));
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit()) {
        return Err(invalid());
    }
    let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    check_limit("the number of digits before the point", whole.len(), precision - scale)?;
    check_limit("the number of digits after the point", fraction.len(), scale)?;
    let integer: BigInt = format!("{sign}0{whole}{fraction:0<scale$}").parse().map_err(|_| invalid())?;
    Ok(integer.to_signed_bytes_be())
}

#[cfg(test)]
mod tests {
    use super::*;
    use apache_avro::{BigDecimal, Decimal, Schema};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::json;

    #[test]
    fn a_logical_type_applies_exactly_when_apache_avro_accepts_it() {
        let numbers = [json!(null), json!(0), json!(2), json!(3), json!(-1), json!(2.5), json!("2")];
        let digits = numbers.iter().flat_map(|precision| numbers.iter().map(move |scale| (precision, scale)));
        for (precision, scale) in digits {
            for (name, size) in [("decimal", None), ("decimal", Some(1)), ("uuid", Some(16)), ("uuid", Some(15))] {
                let kind = if size.is_some() { "fixed" } else { "bytes" };
                let mut json = json!({"type": kind, "name": "F", "size": size, "logicalType": name});
                for (key, value) in [("precision", precision), ("scale", scale)] {
                    if !value.is_null() {
                        json[key] = value.clone();
                    }
                }
                let expected = match Schema::parse(json.clone()).unwrap() {
                    Schema::Decimal(it) => Logical::Decimal { precision: it.precision.get(), scale: it.scale },
                    Schema::Uuid(_) => Logical::Uuid,
                    _ => Logical::Plain,
                };
                assert!(Logical::parse(&json, size) == expected, "{json}");
            }
        }
    }

    #[test]
    fn a_decimal_is_printed_as_apache_avro_prints_it_and_is_read_back() {
        for seed in 0..2_000 {
            let random = &mut StdRng::seed_from_u64(seed);
            let (length, scale) = (random.gen_range(1..12), random.gen_range(0..30));
            let bytes = Vec::from_iter((0..length).map(|_| [0, 0xff, random.gen()][random.gen_range(0..3)]));
            let decimal = Logical::Decimal { precision: 60, scale };
            let expected = BigDecimal::new(Decimal::new(&bytes).unwrap().into(), scale as i64).to_plain_string();
            assert_eq!(decimal.to_text(&bytes).unwrap(), expected, "seed {seed}");
            assert_eq!(decimal.to_bytes(&expected, length).unwrap(), bytes, "seed {seed}");
        }
    }
}
