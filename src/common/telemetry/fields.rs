//! The keys and values of a log record, in the order of the source.

use slog::{Key, OwnedKVList, Record, Serializer, KV};
use std::fmt::{self, Arguments};

#[derive(Default)]
pub(super) struct Fields(pub Vec<(Key, Value)>);

pub(super) enum Value {
    Number(u64),
    Text(String),
}

impl Fields {
    /// Those of the logger come first.
    pub fn of(record: &Record<'_>, values: &OwnedKVList) -> Result<Fields, slog::Error> {
        let mut fields = Fields::default();
        record.kv().serialize(record, &mut fields)?;
        values.serialize(record, &mut fields)?;
        fields.0.reverse(); // slog goes from the last to the first
        Ok(fields)
    }
}

impl Serializer for Fields {
    /// Ids, offsets and terms are logged by their `Display`.
    fn emit_arguments(&mut self, key: Key, value: &Arguments<'_>) -> slog::Result {
        let text = value.to_string();
        let number = text.parse().ok().filter(|number: &u64| number.to_string() == text);
        self.0.push((key, number.map_or(Value::Text(text), Value::Number)));
        Ok(())
    }

    /// A name stays text, also one of digits.
    fn emit_str(&mut self, key: Key, value: &str) -> slog::Result {
        self.0.push((key, Value::Text(value.to_owned())));
        Ok(())
    }

    fn emit_none(&mut self, _: Key) -> slog::Result {
        Ok(())
    }
}

impl KV for Fields {
    fn serialize(&self, _: &Record<'_>, serializer: &mut dyn Serializer) -> slog::Result {
        self.0.iter().rev().try_for_each(|(key, value)| match value {
            Value::Number(number) => serializer.emit_u64(key, *number),
            Value::Text(text) => serializer.emit_str(key, text),
        })
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Number(number) => number.fmt(f),
            Value::Text(text) => text.fmt(f),
        }
    }
}
