//! The types of a Protobuf message's fields.

use super::field::Mapping;
use super::names::declared;
use super::ProtobufSchema;
use crate::{FieldType, FieldTypes, TimeType, Violation};
use prost_reflect::{FieldDescriptor, Kind};

impl ProtobufSchema {
    pub(crate) fn field_types(&self, message: Option<&str>) -> Result<FieldTypes, Violation> {
        let mut types = FieldTypes::default();
        types.root.nested = true;
        for field in self.find_message(message)?.fields() {
            let name = declared(field.name()).to_owned();
            // Otherwise the JSON name is only the camel-case spelling.
            if !field.json_name().replace('_', "").eq_ignore_ascii_case(&name.replace('_', "")) {
                types.named.insert(field.json_name().to_owned(), field_type(&field));
            }
            types.named.insert(name, field_type(&field));
        }
        Ok(types)
    }
}

fn field_type(field: &FieldDescriptor) -> FieldType {
    // Null leaves any field unset.
    let nullable = FieldType { null: true, ..FieldType::default() };
    match field.kind() {
        _ if field.is_list() || field.is_map() => FieldType { nested: true, ..nullable },
        Kind::Message(message) if message.full_name() == "google.protobuf.Timestamp" => {
            FieldType { time: Some(TimeType::Rfc3339), ..nullable }
        }
        Kind::Message(message) => match (Mapping::of(&message), message.get_field(1)) {
            (Mapping::Wrapper, Some(value)) => field_type(&value),
            _ => FieldType { nested: true, ..nullable },
        },
        Kind::String | Kind::Bytes => FieldType { text: true, ..nullable },
        Kind::Bool => FieldType { boolean: true, ..nullable },
        _ => FieldType { number: true, ..nullable },
    }
}
