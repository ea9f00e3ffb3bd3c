//! Follows a decoded message through its schema, for filters.

use super::field::Mapping;
use super::ProtobufSchema;
use crate::filter::{Declared, Member, Scalar};
use prost_reflect::{FieldDescriptor, Kind};

#[derive(Clone)]
pub struct ProtobufPart(Kind);

impl ProtobufSchema {
    pub(crate) fn declared(&self, message: Option<&str>) -> Declared<'static> {
        self.find_message(message).map_or(Declared::Unknown, |it| Declared::Protobuf(ProtobufPart(Kind::Message(it))))
    }
}

/// An unset field that tracks its presence has no value, unless the schema gives it one.
fn default_of(field: &FieldDescriptor) -> Option<String> {
    let text = match (&field.field_descriptor_proto().default_value, field.kind()) {
        (Some(text), _) => text.clone(),
        _ if field.supports_presence() || field.is_list() || field.is_map() => return None,
        (_, Kind::Enum(values)) => values.default_value().name().into(),
        (_, Kind::String | Kind::Bytes) => String::new(),
        (_, Kind::Bool) => "false".into(),
        _ => "0".into(),
    };
    serde_json::to_string(&text).ok()
}

impl ProtobufPart {
    pub(crate) fn member(&self, name: &str) -> Option<Member<'static>> {
        let message = self.0.as_message().filter(|it| Mapping::of(it) == Mapping::Fields)?;
        let of = |field: &FieldDescriptor| Declared::Protobuf(ProtobufPart(field.kind()));
        if message.is_map_entry() {
            return Some(Member { declared: of(&message.map_entry_value_field()), ..Member::default() });
        }
        let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))?;
        Some(Member { declared: of(&field), name: Some(field.json_name().into()), default: default_of(&field) })
    }

    pub(crate) fn scalar(&self, literal: &str) -> Option<Scalar> {
        match &self.0 {
            Kind::Message(it) if Mapping::of(it) == Mapping::Wrapper => {
                ProtobufPart(it.get_field(1)?.kind()).scalar(literal)
            }
            Kind::Message(it) if it.full_name() == "google.protobuf.Timestamp" => {
                Some(Scalar::Time(crate::TimeType::Rfc3339))
            }
            Kind::Message(it) => (it.full_name() == "google.protobuf.Duration").then_some(Scalar::Duration),
            Kind::Enum(values) => Some(Scalar::Enum(values.get_value_by_name(literal).is_some())),
            Kind::String | Kind::Bytes => Some(Scalar::Text),
            Kind::Bool => Some(Scalar::Boolean),
            _ => Some(Scalar::Number),
        }
    }
}
