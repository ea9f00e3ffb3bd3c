//! Gives fields and extensions one interface, for the encoder and the decoder.

use super::names::declared;
use prost::encoding::WireType;
use prost_reflect::{ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

/// The key under which a message's JSON has the fields that its schema does not declare: their bytes, in base64.
pub(super) const UNKNOWN_KEY: &str = "@unknown";

pub(super) enum Field {
    Own(FieldDescriptor),
    Extension(ExtensionDescriptor),
}

/// The two descriptors share no trait.
macro_rules! either {
    ($($method:ident -> $result:ty),*) => {
        $(pub fn $method(&self) -> $result {
            match self {
                Field::Own(field) => field.$method(),
                Field::Extension(field) => field.$method(),
            }
        })*
    };
}

impl Field {
    either!(number -> u32, json_name -> &str, full_name -> &str, kind -> Kind, supports_presence -> bool);
    either!(is_list -> bool, is_map -> bool, is_group -> bool, is_packed -> bool);

    pub fn name(&self) -> &str {
        declared(self.full_name().rsplit('.').next().unwrap_or_default())
    }

    pub fn wire_type(&self) -> WireType {
        if self.is_group() {
            WireType::StartGroup
        } else {
            self.kind().wire_type()
        }
    }

    pub fn oneof_index(&self) -> Option<i32> {
        let Field::Own(field) = self else { return None };
        field.field_descriptor_proto().oneof_index
    }
}

/// How a message appears in JSON.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mapping {
    /// An object with its fields.
    Fields,
    /// `google.protobuf.Empty`: the same, but not inside an `Any`.
    Empty,
    /// The value of its only field.
    Wrapper,
    Any,
    /// `Struct` or `ListValue`: the object or array in its only field.
    Container,
    /// `Value`: whichever of its fields is set.
    Value,
    /// Another well-known type, which `prost-reflect` converts.
    Library,
}

impl Mapping {
    pub fn of(message: &MessageDescriptor) -> Mapping {
        let Some(name) = message.full_name().strip_prefix("google.protobuf.") else { return Mapping::Fields };
        match (name, name.strip_suffix("Value")) {
            ("Any", _) => Mapping::Any,
            ("Empty", _) => Mapping::Empty,
            ("Timestamp" | "Duration" | "FieldMask", _) => Mapping::Library,
            // A schema can declare other messages with these names.
            ("Struct" | "ListValue", _) if message.get_field(1).is_some_and(|it| it.is_map() || it.is_list()) => {
                Mapping::Container
            }
            ("Value", _) if (1..=6).all(|number| message.get_field(number).is_some_and(is_kind_of_value)) => {
                Mapping::Value
            }
            (_, Some("Double" | "Float" | "Int64" | "UInt64" | "Int32" | "UInt32" | "Bool" | "String" | "Bytes")) => {
                message.get_field(1).map_or(Mapping::Fields, |_| Mapping::Wrapper)
            }
            _ => Mapping::Fields,
        }
    }
}

/// Whether the field can be one of a `Value`. One that led back to a `Value` without a container would recurse forever.
fn is_kind_of_value(field: FieldDescriptor) -> bool {
    let is_container = |message: &MessageDescriptor| {
        matches!(message.name(), "Struct" | "ListValue") && Mapping::of(message) == Mapping::Container
    };
    !field.is_list() && field.kind().as_message().is_none_or(is_container)
}

pub(super) fn is_null(kind: &Kind) -> bool {
    kind.as_enum().is_some_and(|values| values.full_name() == "google.protobuf.NullValue")
}

/// The type of an `Any`'s content.
pub(super) fn content_type(any: &MessageDescriptor, url: &str) -> Result<MessageDescriptor, super::Violation> {
    let name = url.rsplit('/').next().unwrap_or_default();
    let missing = || super::Violation::new("", format!("the schema lacks the type '{name:.512}'"));
    any.parent_pool().get_message_by_name(name).ok_or_else(missing)
}
