//! Converts Avro's binary encoding to JSON. It allocates only for bytes that it has read, never for a declared length.

use super::model::{Field, Members, Shape, Type, TypeId, Types, Union};
use super::{check_limit, excerpt, refuse, within, AvroSchema, Budget, Violation, DECODED_BYTES_MAX, NESTING_MAX};
use serde::{Deserialize, Serialize};

const TRUNCATED: &str = "the record is truncated";

pub fn decode(schema: &AvroSchema, payload: &[u8]) -> Result<String, Violation> {
    let budget = Budget::for_record(payload.len());
    let mut decoder = Decoder { types: &schema.types, input: Input(payload), json: Vec::new(), budget };
    match &schema.types[schema.root] {
        // Confluent's serializers write top-level bytes without a length.
        Type::Bytes(logical) => print(&mut decoder.json, logical.to_text(decoder.input.read(payload.len())?)?),
        _ => decoder.decode(schema.root, 1)?,
    }
    decoder.check_size()?;
    match decoder.input.0.len() {
        0 => Ok(String::from_utf8(decoder.json).expect("JSON is UTF-8")),
        extra => Err(refuse(format!("the value takes only {} of {} bytes", payload.len() - extra, payload.len()))),
    }
}

struct Decoder<'a> {
    types: &'a Types,
    input: Input<'a>,
    json: Vec<u8>,
    /// Nulls and empty records consume no input.
    budget: Budget,
}

impl Decoder<'_> {
    fn decode(&mut self, id: TypeId, depth: usize) -> Result<(), Violation> {
        check_limit("the record's nesting", depth, NESTING_MAX)?;
        self.budget.spend(1)?;
        match &self.types[id] {
            Type::Record { fields, .. } => self.decode_record(fields, depth),
            Type::Union(union) => self.decode_union(union, depth),
            Type::Array(items) => self.decode_blocks(*b"[]", |this, index| {
                this.decode(*items, depth + 1).map_err(|violation| within(&format!("[{index}]"), violation))
            }),
            Type::Map(values) => self.decode_blocks(*b"{}", |this, _| {
                let key = this.input.read_string()?;
                print_key(&mut this.json, key);
                this.decode(*values, depth + 1).map_err(|violation| within(&format!("[{:?}]", excerpt(key)), violation))
            }),
            scalar => self.decode_scalar(scalar),
        }?;
        self.check_size()
    }

    fn check_size(&self) -> Result<(), Violation> {
        check_limit("the record's size as JSON in bytes", self.json.len(), DECODED_BYTES_MAX)
    }

    fn decode_scalar(&mut self, scalar: &Type) -> Result<(), Violation> {
        let Decoder { input, json, .. } = self;
        match scalar {
            Type::Boolean => match input.read_array()? {
                [byte @ (0 | 1)] => print(json, byte == 1),
                [byte] => return Err(refuse(format!("a boolean must be 0 or 1, not {byte}"))),
            },
            Type::Int => print(json, i32::try_from(input.read_long()?).map_err(|_| refuse("the int exceeds 32 bits"))?),
            Type::Long => print(json, input.read_long()?),
            Type::Float => print_float(json, f32::from_le_bytes(input.read_array()?)),
            Type::Double => print_float(json, f64::from_le_bytes(input.read_array()?)),
            Type::String => print(json, input.read_string()?),
            Type::Bytes(logical) => print(json, logical.to_text(input.read_bytes()?)?),
            Type::Fixed { size, logical, .. } => print(json, logical.to_text(input.read(*size)?)?),
            Type::Enum { symbols, .. } => print(json, &input.read_member(symbols, "enum symbol")?.0),
            _ => json.extend(b"null"),
        }
        Ok(())
    }

    fn decode_record(&mut self, fields: &Members<Field>, depth: usize) -> Result<(), Violation> {
        self.json.push(b'{');
        for (index, (name, field)) in fields.list().iter().enumerate() {
            self.json.extend((index > 0).then_some(b','));
            print_key(&mut self.json, name);
            self.decode(field.type_id, depth + 1).map_err(|violation| within(name, violation))?;
        }
        self.json.push(b'}');
        Ok(())
    }

    fn decode_blocks(
        &mut self,
        [open, close]: [u8; 2],
        decode_item: impl Fn(&mut Self, usize) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        self.json.push(open);
        let mut index = 0;
        while let count @ 1.. = self.input.read_block_count()? {
            for _ in 0..count {
                self.json.extend((index > 0).then_some(b','));
                decode_item(self, index)?;
                index += 1;
            }
        }
        self.json.push(close);
        Ok(())
    }

    fn decode_union(&mut self, union: &Union, depth: usize) -> Result<(), Violation> {
        let (label, branch) = self.input.read_member(&union.branches, "union branch")?;
        let start = self.json.len();
        self.decode(*branch, depth)?;
        if self.types[*branch].shape().is_some_and(|shape| is_ambiguous(union, shape, &self.json[start..])) {
            let value = self.json.split_off(start);
            self.json.push(b'{');
            print_key(&mut self.json, label);
            self.json.extend(value);
            self.json.push(b'}');
        }
        Ok(())
    }
}

/// Whether the encoder could choose another branch for `json` unless it is labelled.
fn is_ambiguous(union: &Union, shape: Shape, json: &[u8]) -> bool {
    match (shape, json) {
        _ if union.by_shape[&shape].len() > 1 => true,
        (Shape::Number, [b'"', ..]) => union.by_shape.contains_key(&Shape::String),
        (Shape::Object, [b'{', members @ ..]) => {
            let first_key = String::deserialize(&mut serde_json::Deserializer::from_slice(members));
            first_key.is_ok_and(|key| union.branches.index_of(&key).is_some())
        }
        _ => false,
    }
}

fn print(json: &mut Vec<u8>, scalar: impl Serialize) {
    serde_json::to_writer(json, &scalar).expect("writing a scalar to memory cannot fail");
}

fn print_key(json: &mut Vec<u8>, key: &str) {
    print(json, key);
    json.push(b':');
}

fn print_float(json: &mut Vec<u8>, number: impl Serialize + Into<f64> + Copy) {
    match number.into() {
        f64::INFINITY => print(json, "Infinity"),
        f64::NEG_INFINITY => print(json, "-Infinity"),
        wide if wide.is_nan() => print(json, "NaN"),
        _ => print(json, number),
    }
}

/// The unread bytes.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn read(&mut self, size: usize) -> Result<&'a [u8], Violation> {
        self.0.split_off(..size).ok_or_else(|| refuse(TRUNCATED))
    }

    fn read_array<const SIZE: usize>(&mut self) -> Result<[u8; SIZE], Violation> {
        self.read(SIZE)?.try_into().map_err(|_| refuse(TRUNCATED))
    }

    fn read_long(&mut self) -> Result<i64, Violation> {
        let mut zigzag = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.read_array()?;
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte <= 1) {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(refuse("the integer exceeds 64 bits"))
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], Violation> {
        let size = self.read_long()?;
        self.read(usize::try_from(size).map_err(|_| refuse(format!("the length {size} is invalid")))?)
    }

    fn read_string(&mut self) -> Result<&'a str, Violation> {
        std::str::from_utf8(self.read_bytes()?).map_err(|_| refuse("the string is not UTF-8"))
    }

    fn read_block_count(&mut self) -> Result<u64, Violation> {
        let count = self.read_long()?;
        if count < 0 {
            self.read_long()?; // the block's size, for readers that skip it
        }
        Ok(count.unsigned_abs())
    }

    fn read_member<'m, T>(&mut self, members: &'m Members<T>, what: &str) -> Result<&'m (String, T), Violation> {
        let index = self.read_long()?;
        let member = usize::try_from(index).ok().and_then(|index| members.list().get(index));
        member.ok_or_else(|| refuse(format!("no {what} has the index {index}")))
    }
}
