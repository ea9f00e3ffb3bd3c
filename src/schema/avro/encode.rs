//! Converts JSON to Avro's binary encoding. It accepts the decoder's output, and a label on any union's value.

use super::logical::Logical;
use super::model::{Field, Members, Shape, Type, TypeId, Types, Union};
use super::{
    check_limit, check_unique_keys, excerpt, refuse, within, AvroSchema, Budget, Violation, DECODED_BYTES_MAX,
    NESTING_MAX,
};
use serde_json::{Map, Number, Value};
use std::str::FromStr;

const TEXT_BYTES_PER_STEP: usize = 64;

pub fn encode(schema: &AvroSchema, json: &str) -> Result<Vec<u8>, Violation> {
    check_limit("the record's size as JSON in bytes", json.len(), DECODED_BYTES_MAX)?;
    let value = serde_json::from_str(json).map_err(|error| refuse(format!("invalid JSON: {error}")))?;
    check_unique_keys(json)?;
    let budget = Budget::for_record(json.len());
    let mut encoder = Encoder { types: &schema.types, bytes: Vec::new(), budget, in_default: false };
    match &schema.types[schema.root] {
        // Confluent's deserializers expect top-level bytes without a length.
        Type::Bytes(logical) => encoder.convert_bytes(*logical, &value, 0),
        _ => encoder.encode(schema.root, &value, 1).map(|()| encoder.bytes),
    }
}

struct Encoder<'a> {
    types: &'a Types,
    bytes: Vec<u8>,
    /// Nested defaults, and attempts at the branches of nested unions, multiply.
    budget: Budget,
    /// A default has no labels, and gives a logical type's underlying value.
    in_default: bool,
}

impl Encoder<'_> {
    fn encode(&mut self, id: TypeId, value: &Value, depth: usize) -> Result<(), Violation> {
        self.budget.spend(1 + value.as_str().map_or(0, str::len) / TEXT_BYTES_PER_STEP)?;
        check_limit("the record's nesting", depth, NESTING_MAX)?;
        match (&self.types[id], value) {
            (Type::Union(union), _) => self.encode_union(union, value, depth),
            (Type::Record { fields, .. }, Value::Object(members)) => self.encode_record(fields, members, depth),
            (Type::Array(id), Value::Array(items)) => {
                self.encode_block(items.iter().enumerate(), |this, (index, item)| {
                    this.encode(*id, item, depth + 1).map_err(|violation| within(&format!("[{index}]"), violation))
                })
            }
            (Type::Map(id), Value::Object(members)) => self.encode_block(members.iter(), |this, (key, item)| {
                this.budget.spend(key.len() / TEXT_BYTES_PER_STEP)?;
                this.write_bytes(key.as_bytes());
                this.encode(*id, item, depth + 1)
                    .map_err(|violation| within(&format!("[{:?}]", excerpt(key)), violation))
            }),
            (expected, _) => self.encode_scalar(expected, value),
        }?;
        check_limit("the record's size in bytes", self.bytes.len(), DECODED_BYTES_MAX)
    }

    fn encode_scalar(&mut self, expected: &Type, value: &Value) -> Result<(), Violation> {
        let wrong = || mismatch(expected.label(), value);
        match (expected, value) {
            (Type::Null, Value::Null) => {}
            (Type::Boolean, Value::Bool(flag)) => self.bytes.push(u8::from(*flag)),
            // The parser may have rounded the number, so the message does not quote it.
            (Type::Int | Type::Long, _) if value.is_f64() => {
                let found = "a number with a fraction, an exponent or more than 64 bits";
                return Err(refuse(format!("expected {}, found {found}", expected.label())));
            }
            (Type::Int, _) => self.write_long(value.as_i64().filter(|n| i32::try_from(*n).is_ok()).ok_or_else(wrong)?),
            (Type::Long, _) => self.write_long(value.as_i64().ok_or_else(wrong)?),
            (Type::Float, _) => self.bytes.extend(self.convert_float::<f32>(value).ok_or_else(wrong)?.to_le_bytes()),
            (Type::Double, _) => self.bytes.extend(self.convert_float::<f64>(value).ok_or_else(wrong)?.to_le_bytes()),
            (Type::String, Value::String(text)) => self.write_bytes(text.as_bytes()),
            (Type::Bytes(logical), _) => self.write_bytes(&self.convert_bytes(*logical, value, 0)?),
            (Type::Fixed { size, logical, name }, _) => match self.convert_bytes(*logical, value, *size)? {
                bytes if bytes.len() == *size => self.bytes.extend(bytes),
                bytes => return Err(refuse(format!("{} takes {size} bytes, not {}", name.full, bytes.len()))),
            },
            (Type::Enum { symbols, name, .. }, Value::String(symbol)) => match symbols.index_of(symbol) {
                Some(index) => self.write_long(index as i64),
                None => return Err(refuse(format!("{:?} is not a symbol of {}", excerpt(symbol), name.full))),
            },
            _ => return Err(wrong()),
        }
        Ok(())
    }

    fn convert_float<F: FromStr + Into<f64> + Copy>(&self, value: &Value) -> Option<F> {
        match value {
            // A cast from `f64` would round twice.
            Value::Number(number) => number.to_string().parse().ok().filter(|float: &F| (*float).into().is_finite()),
            // Java allows any number in quotes as a default.
            Value::String(text) if self.in_default || ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()) => {
                text.parse().ok()
            }
            _ => None,
        }
    }

    fn convert_bytes(&self, logical: Logical, value: &Value, size_min: usize) -> Result<Vec<u8>, Violation> {
        match (logical, value) {
            (_, Value::String(text)) if self.in_default => Logical::Plain.to_bytes(text, size_min),
            (_, Value::String(text)) => logical.to_bytes(text, size_min),
            (Logical::Decimal { .. }, Value::Number(number)) => logical.to_bytes(&decimal_text(number)?, size_min),
            _ => Err(mismatch("a string", value)),
        }
    }

    fn encode_record(
        &mut self,
        fields: &Members<Field>,
        members: &Map<String, Value>,
        depth: usize,
    ) -> Result<(), Violation> {
        self.budget.spend(members.len())?;
        // A misspelt field would otherwise silently get its default.
        if let Some(unknown) = members.keys().find(|name| !self.in_default && fields.index_of(name).is_none()) {
            return Err(within(unknown, refuse("the schema has no such field")));
        }
        fields.list().iter().try_for_each(|(name, field)| {
            let result = match (members.get(name), &field.default) {
                (Some(value), _) => self.encode(field.type_id, value, depth + 1),
                (None, Some(default)) => self.encode_default(field.type_id, default, depth + 1),
                (None, None) => Err(refuse("the field is missing and has no default")),
            };
            result.map_err(|violation| within(name, violation))
        })
    }

    fn encode_default(&mut self, id: TypeId, default: &Value, depth: usize) -> Result<(), Violation> {
        if self.in_default {
            return self.encode(id, default, depth);
        }
        self.in_default = true;
        let result = self.encode(id, default, depth);
        self.in_default = false;
        result.map_err(|violation| refuse(format!("the field is missing and its default is invalid: {violation}")))
    }

    fn encode_block<T>(
        &mut self,
        mut items: impl ExactSizeIterator<Item = T>,
        encode_item: impl Fn(&mut Self, T) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        if items.len() > 0 {
            self.write_long(items.len() as i64);
        }
        items.try_for_each(|item| encode_item(self, item))?;
        self.write_long(0);
        Ok(())
    }

    fn encode_union(&mut self, union: &Union, value: &Value, depth: usize) -> Result<(), Violation> {
        let takes_integers = || ["int", "long"].iter().any(|label| union.branches.index_of(label).is_some());
        let integer = value.as_number().and_then(Number::as_i128).filter(|_| !self.in_default && takes_integers());
        let (candidates, value) = self.candidates(union, value);
        let start = self.bytes.len();
        let mut closest: Option<Violation> = None;
        for index in candidates {
            let branch = union.branches.list()[index].1;
            if integer.is_some_and(|integer| would_round(&self.types[branch], integer)) {
                continue;
            }
            self.write_long(index as i64);
            let Err(violation) = self.encode(branch, value, depth) else { return Ok(()) };
            self.budget.spend(1)?;
            self.bytes.truncate(start);
            // The branch that failed deepest is probably the one that the user meant.
            let reach = |violation: &Violation| violation.field.matches(['.', '[']).count();
            closest = closest.filter(|closest| reach(closest) >= reach(&violation)).or(Some(violation));
        }
        Err(closest.unwrap_or_else(|| {
            let labels: Vec<&str> = union.branches.list().iter().take(8).map(|(label, _)| label.as_str()).collect();
            let more = if labels.len() < union.branches.list().len() { ", ..." } else { "" };
            mismatch(&format!("one of [{}{more}]", labels.join(", ")), value)
        }))
    }

    /// The branches to try, and the value without its label.
    fn candidates<'v>(&self, union: &'v Union, value: &'v Value) -> (impl Iterator<Item = usize> + 'v, &'v Value) {
        let single = value.as_object().filter(|members| members.len() == 1 && !self.in_default);
        let labelled =
            single.into_iter().flatten().find_map(|(key, inner)| Some((union.branches.index_of(key)?, inner)));
        let shapes = match Shape::from(value) {
            _ if labelled.is_some() => [None, None],
            // A decimal can be a number, and a float can be "NaN".
            Shape::Number => [Some(Shape::Number), Some(Shape::String)],
            Shape::String => [Some(Shape::String), Some(Shape::Number)],
            shape => [Some(shape), None],
        };
        let fitting = shapes.into_iter().filter_map(|shape| union.by_shape.get(&shape?)).flatten().copied();
        let (index, inner) = labelled.unzip();
        (fitting.chain(index), inner.unwrap_or(value))
    }

    fn write_long(&mut self, number: i64) {
        let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
        while zigzag >= 0x80 {
            self.bytes.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.bytes.push(zigzag as u8);
    }

    fn write_bytes(&mut self, bytes: &[u8]) {
        self.write_long(bytes.len() as i64);
        self.bytes.extend(bytes);
    }
}

fn would_round(branch: &Type, integer: i128) -> bool {
    match branch {
        Type::Float => integer as f32 as i128 != integer,
        Type::Double => integer as f64 as i128 != integer,
        _ => false,
    }
}

/// The JSON parser has rounded a fraction to `f64`, so the digits of a long one are unreliable.
fn decimal_text(number: &Number) -> Result<String, Violation> {
    let Some(float) = number.as_f64().filter(|_| number.is_f64()) else { return Ok(number.to_string()) };
    let text = float.to_string();
    match text.trim_start_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count() > f64::DIGITS as usize {
        true => Err(refuse(format!("a decimal with more than {} digits must be a string", f64::DIGITS))),
        false => Ok(text),
    }
}

fn mismatch(expected: &str, value: &Value) -> Violation {
    let found = match value {
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        Value::String(text) => format!("{:?}", excerpt(text)),
        scalar => scalar.to_string(),
    };
    refuse(format!("expected {expected}, found {found}"))
}
