//! The text of `bytes` and `fixed` values, which depends on their logical type.

use super::{check_limit, excerpt, refuse, Violation};
use apache_avro::{BigDecimal, Decimal, Schema, Uuid};
use serde_json::{json, Value};

/// For digits and for bytes, since converting between them takes quadratic time.
const DECIMAL_LENGTH_MAX: usize = 1000;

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
        let Some(logical_type) = json["logicalType"].as_str() else { return Logical::Plain };
        // The library gets no names or nested values from the user.
        let reduced = json!({
            "type": json["type"], "name": "F", "size": size, "logicalType": logical_type,
            "precision": json["precision"].as_u64(), "scale": json.get("scale").map_or(Some(0), Value::as_u64),
        });
        match Schema::parse(reduced) {
            Ok(Schema::Decimal(decimal)) if decimal.precision.get().max(size.unwrap_or(0)) <= DECIMAL_LENGTH_MAX => {
                Logical::Decimal { precision: decimal.precision.get(), scale: decimal.scale }
            }
            Ok(Schema::Uuid(_)) if size.is_some() => Logical::Uuid,
            _ => Logical::Plain,
        }
    }

    pub fn to_text(self, bytes: &[u8]) -> Result<String, Violation> {
        match self {
            Logical::Plain => Ok(bytes.iter().copied().map(char::from).collect()),
            Logical::Uuid => Ok(Uuid::from_slice(bytes).map_err(|_| refuse("a UUID has 16 bytes"))?.to_string()),
            // Schemas often give a decimal an empty default.
            Logical::Decimal { .. } if bytes.is_empty() => self.to_text(&[0]),
            Logical::Decimal { scale, .. } => {
                check_limit("the decimal's size in bytes", bytes.len(), DECIMAL_LENGTH_MAX)?;
                let unscaled = Decimal::new(bytes).map_err(|error| refuse(format!("invalid decimal: {error}")))?;
                Ok(BigDecimal::new(unscaled.into(), scale as i64).to_plain_string())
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
    let integer: BigDecimal = format!("{sign}0{whole}{fraction:0<scale$}").parse().map_err(|_| invalid())?;
    Ok(integer.into_bigint_and_exponent().0.to_signed_bytes_be())
}
