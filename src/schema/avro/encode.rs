//! Converts JSON to Avro's binary encoding. It accepts the decoder's output, and a label on any union's value.

use super::logical::{Logical, DECIMAL_LENGTH_MAX};
use super::model::{Field, Members, Shape, Type, TypeId, Types, Union};
use super::{check_limit, excerpt, refuse, within, AvroSchema, Budget, Violation, DECODED_BYTES_MAX, NESTING_MAX};
use crate::number::{survives, Decimal};
use crate::value::{self, Json};
use std::str::FromStr;

const TEXT_BYTES_PER_STEP: usize = 64;

pub fn encode(schema: &AvroSchema, json: &str, interrupt: &crate::Interrupt) -> Result<Vec<u8>, Violation> {
    let value = Json::parse(json)?;
    let budget = Budget { interrupt: interrupt.clone(), ..Budget::for_record(json.len()) };
    let mut encoder = Encoder { types: &schema.types, bytes: Vec::new(), budget, in_default: false, roundings: None };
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
    /// The numbers that were rounded so far. Counted only while a union has a choice of branches.
    roundings: Option<usize>,
}

impl Encoder<'_> {
    fn encode(&mut self, id: TypeId, value: &Json<'_>, depth: usize) -> Result<(), Violation> {
        let text_bytes = match value {
            Json::String(text) => text.len(),
            Json::Number(digits) => digits.len(),
            _ => 0,
        };
        self.budget.spend(1 + text_bytes / TEXT_BYTES_PER_STEP)?;
        check_limit("the record's nesting", depth, NESTING_MAX)?;
        match (&self.types[id], value) {
            (Type::Union(union), _) => self.encode_union(union, value, depth),
            (Type::Record { fields, .. }, Json::Object(members)) => self.encode_record(fields, members, depth),
            (Type::Array(id), Json::Array(items)) => {
                self.encode_block(items.iter().enumerate(), |this, (index, item)| {
                    this.encode(*id, item, depth + 1).map_err(|violation| within(&format!("[{index}]"), violation))
                })
            }
            (Type::Map(id), Json::Object(members)) => self.encode_block(members.iter(), |this, (key, item)| {
                this.budget.spend(key.len() / TEXT_BYTES_PER_STEP)?;
                this.write_bytes(key.as_bytes());
                this.encode(*id, item, depth + 1)
                    .map_err(|violation| within(&format!("[{:?}]", excerpt(key)), violation))
            }),
            (expected, _) => self.encode_scalar(expected, value),
        }?;
        check_limit("the record's size in bytes", self.bytes.len(), DECODED_BYTES_MAX)
    }

    fn encode_scalar(&mut self, expected: &Type, value: &Json<'_>) -> Result<(), Violation> {
        if let (Some(roundings), Json::Number(number)) = (&mut self.roundings, value) {
            *roundings += usize::from(!self.in_default && rounding(expected, number) > 0);
        }
        let wrong = || mismatch(expected.label(), value);
        match (expected, value) {
            (Type::Null, Json::Null) => {}
            (Type::Boolean, Json::Bool(flag)) => self.bytes.push(u8::from(*flag)),
            (Type::Int | Type::Long, Json::Number(number)) if !is_integer(number) => {
                let found = "a number with a fraction, an exponent or more than 64 bits";
                return Err(refuse(format!("expected {}, found {found}", expected.label())));
            }
            (Type::Int, Json::Number(number)) => self.write_long(number.parse::<i32>().map_err(|_| wrong())?.into()),
            (Type::Long, Json::Number(number)) => self.write_long(number.parse().map_err(|_| wrong())?),
            (Type::Float, _) => self.bytes.extend(self.convert_float::<f32>(value).ok_or_else(wrong)?.to_le_bytes()),
            (Type::Double, _) => self.bytes.extend(self.convert_float::<f64>(value).ok_or_else(wrong)?.to_le_bytes()),
            (Type::String, Json::String(text)) => self.write_bytes(text.as_bytes()),
            (Type::Bytes(logical), _) => self.write_bytes(&self.convert_bytes(*logical, value, 0)?),
            (Type::Fixed { size, logical, name }, _) => match self.convert_bytes(*logical, value, *size)? {
                bytes if bytes.len() == *size => self.bytes.extend(bytes),
                bytes => return Err(refuse(format!("{} takes {size} bytes, not {}", name.full, bytes.len()))),
            },
            (Type::Enum { symbols, name, .. }, Json::String(symbol)) => match symbols.index_of(symbol) {
                Some(index) => self.write_long(index as i64),
                None => return Err(refuse(format!("{:?} is not a symbol of {}", excerpt(symbol), name.full))),
            },
            _ => return Err(wrong()),
        }
        Ok(())
    }

    fn convert_float<F: FromStr + Into<f64> + Copy>(&self, value: &Json<'_>) -> Option<F> {
        match value {
            Json::Number(number) => number.parse().ok().filter(|float: &F| (*float).into().is_finite()),
            // Java allows any number in quotes as a default.
            Json::String(text) if self.in_default || ["NaN", "Infinity", "-Infinity"].contains(&&**text) => {
                text.parse().ok()
            }
            _ => None,
        }
    }

    fn convert_bytes(&self, logical: Logical, value: &Json<'_>, size_min: usize) -> Result<Vec<u8>, Violation> {
        match (logical, value) {
            (_, Json::String(text)) if self.in_default => Logical::Plain.to_bytes(text, size_min),
            (_, Json::String(text)) => logical.to_bytes(text, size_min),
            (Logical::Decimal { .. }, Json::Number(number)) => {
                let plain = Decimal::parse(number).and_then(|number| number.to_plain(DECIMAL_LENGTH_MAX));
                logical.to_bytes(&plain.ok_or_else(|| mismatch("a decimal with fewer digits", value))?, size_min)
            }
            _ => Err(mismatch("a string", value)),
        }
    }

    fn encode_record(
        &mut self,
        fields: &Members<Field>,
        members: &value::Members<'_>,
        depth: usize,
    ) -> Result<(), Violation> {
        self.budget.spend(members.len())?;
        // A misspelt field would otherwise silently get its default.
        if let Some(unknown) = members.keys().find(|name| !self.in_default && fields.index_of(name).is_none()) {
            return Err(within(unknown, refuse("the schema has no such field")));
        }
        fields.list().iter().try_for_each(|(name, field)| {
            let result = match (members.get(name.as_str()), &field.default) {
                (Some(value), _) => self.encode(field.type_id, value, depth + 1),
                (None, Some(default)) => self.encode_default(field.type_id, default, depth + 1),
                (None, None) => Err(refuse("the field is missing and has no default")),
            };
            result.map_err(|violation| within(name, violation))
        })
    }

    fn encode_default(&mut self, id: TypeId, default: &serde_json::Value, depth: usize) -> Result<(), Violation> {
        let text = default.to_string();
        self.budget.spend(text.len() / TEXT_BYTES_PER_STEP)?;
        let default = &Json::parse(&text)?;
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

    fn encode_union(&mut self, union: &Union, value: &Json<'_>, depth: usize) -> Result<(), Violation> {
        let number = if let (Json::Number(number), false) = (value, self.in_default) { Some(*number) } else { None };
        let takes_integers = || ["int", "long"].iter().any(|label| union.branches.index_of(label).is_some());
        let may_round = !number.is_some_and(|number| is_integer(number) && takes_integers());
        let (candidates, value) = self.candidates(union, value);
        let rank =
            |index: usize| number.map_or(0, |number| rounding(&self.types[union.branches.list()[index].1], number));
        let mut candidates = Vec::from_iter(candidates.map(|index| (rank(index), index)));
        self.budget.spend(candidates.len() / 16)?;
        candidates.sort_by_key(|(rounding, _)| *rounding);
        let (start, outer_roundings) = (self.bytes.len(), self.roundings);
        let has_choice = candidates.len() > 1 && number.is_none();
        let (mut closest, mut rounded) = (None::<Violation>, None);
        for (_, index) in candidates.into_iter().filter(|(rounding, _)| may_round || *rounding == 0) {
            self.roundings = if has_choice { Some(0) } else { outer_roundings };
            self.write_long(index as i64);
            let result = self.encode(union.branches.list()[index].1, value, depth);
            let is_exact = !has_choice || std::mem::replace(&mut self.roundings, outer_roundings) == Some(0);
            let violation = match result {
                Ok(()) if is_exact => return Ok(()),
                Ok(()) => {
                    rounded = rounded.or(Some(self.bytes.split_off(start)));
                    continue;
                }
                Err(violation) => violation,
            };
            self.budget.spend(1)?;
            self.bytes.truncate(start);
            // The branch that failed deepest is probably the one that the user meant.
            let reach = |violation: &Violation| violation.field.matches(['.', '[']).count();
            closest = closest.filter(|closest| reach(closest) >= reach(&violation)).or(Some(violation));
        }
        if let Some(bytes) = rounded {
            self.bytes.extend(bytes);
            self.roundings = outer_roundings.map(|count| count + 1);
            return Ok(());
        }
        Err(closest.unwrap_or_else(|| {
            let labels: Vec<&str> = union.branches.list().iter().take(8).map(|(label, _)| label.as_str()).collect();
            let more = if labels.len() < union.branches.list().len() { ", ..." } else { "" };
            mismatch(&format!("one of [{}{more}]", labels.join(", ")), value)
        }))
    }

    /// The branches to try, and the value without its label.
    fn candidates<'v>(
        &self,
        union: &'v Union,
        value: &'v Json<'v>,
    ) -> (impl Iterator<Item = usize> + 'v, &'v Json<'v>) {
        let members = if let Json::Object(members) = value { Some(members) } else { None };
        let single = members.filter(|members| members.len() == 1 && !self.in_default);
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

/// Ranks the branches for a number: those that keep its digits come first, and `double` rounds less than `float`.
fn rounding(branch: &Type, number: &str) -> u8 {
    match branch {
        Type::Double if !survives::<f64>(number) => 1,
        Type::Float if !survives::<f32>(number) => 2,
        _ => 0,
    }
}

fn is_integer(number: &str) -> bool {
    number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok()
}

fn mismatch(expected: &str, value: &Json<'_>) -> Violation {
    refuse(format!("expected {expected}, found {}", value.describe()))
}
