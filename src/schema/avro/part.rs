//! Follows a decoded record through its schema, for filters.

use super::logical::Logical;
use super::model::{Shape, Type, TypeId};
use super::AvroSchema;
use crate::filter::{Declared, Member, Scalar};
use serde::Deserialize;

#[derive(Clone, Copy)]
pub struct AvroPart<'a>(&'a AvroSchema, TypeId);

impl AvroSchema {
    pub(crate) fn declared(&self) -> Declared<'_> {
        Declared::Avro(AvroPart(self, self.root))
    }
}

impl<'a> AvroPart<'a> {
    fn at(self, id: TypeId) -> Declared<'a> {
        Declared::Avro(AvroPart(self.0, id))
    }

    pub(crate) fn branch(self, json: &str) -> (Declared<'a>, Option<&'a str>) {
        let Type::Union(union) = &self.0.types[self.1] else { return (self.at(self.1), None) };
        let first_key = json
            .strip_prefix('{')
            .and_then(|rest| String::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok());
        if let Some((label, id)) = first_key.and_then(|key| union.branches.list().get(union.branches.index_of(&key)?)) {
            return (self.at(*id), Some(label));
        }
        let shape = match json.as_bytes()[0] {
            b'{' => Shape::Object,
            b'[' => Shape::Array,
            b't' | b'f' => Shape::Boolean,
            b'"' if union.by_shape.contains_key(&Shape::String) => Shape::String,
            _ => Shape::Number,
        };
        (
            union
                .by_shape
                .get(&shape)
                .map_or(Declared::Unknown, |indexes| self.at(union.branches.list()[indexes[0]].1)),
            None,
        )
    }

    pub(crate) fn item(self) -> Declared<'a> {
        let Type::Array(items) = self.0.types[self.1] else { return Declared::Unknown };
        self.at(items)
    }

    pub(crate) fn member(self, name: &str) -> Option<Member<'a>> {
        let id = match &self.0.types[self.1] {
            Type::Map(values) => *values,
            Type::Record { fields, .. } => fields.list()[fields.index_of(name)?].1.type_id,
            _ => return None,
        };
        Some(Member { declared: self.at(id), ..Member::default() })
    }

    pub(crate) fn scalar(self, literal: &str) -> Scalar {
        match &self.0.types[self.1] {
            Type::Boolean => Scalar::Boolean,
            Type::Int | Type::Long => self.0.types.times.get(&self.1).copied().map_or(Scalar::Number, Scalar::Time),
            Type::Float
            | Type::Double
            | Type::Bytes(Logical::Decimal { .. })
            | Type::Fixed { logical: Logical::Decimal { .. }, .. } => Scalar::Number,
            Type::Enum { symbols, .. } => Scalar::Enum(symbols.index_of(literal).is_some()),
            _ => Scalar::Text,
        }
    }
}
