//! The types of an Avro record's fields.

use super::logical::Logical;
use super::model::{Type, TypeId};
use super::AvroSchema;
use crate::{FieldType, FieldTypes, TimeType};
use serde_json::Value;

impl AvroSchema {
    pub(crate) fn field_types(&self) -> FieldTypes {
        let json: Value = serde_json::from_str(&self.canonical).unwrap_or_default();
        let mut types = FieldTypes { root: self.field_type(self.root, &json), ..FieldTypes::default() };
        let mut branches = self.branches(self.root).into_iter().zip(declared_branches(&json));
        match branches.find(|(branch, _)| !matches!(branch, Type::Null)) {
            Some((Type::Record { fields, .. }, json)) => {
                for (index, (name, field)) in fields.list().iter().enumerate() {
                    types.named.insert(name.clone(), self.field_type(field.type_id, &json["fields"][index]["type"]));
                }
            }
            Some((Type::Map(values), json)) => types.other = self.field_type(*values, &json["values"]),
            _ => {}
        }
        types
    }

    fn field_type(&self, id: TypeId, json: &Value) -> FieldType {
        let mut field = FieldType { time: declared_branches(json).iter().find_map(time_type), ..FieldType::default() };
        for branch in self.branches(id) {
            match branch {
                Type::Null => field.null = true,
                Type::Boolean => field.boolean = true,
                Type::Int | Type::Long | Type::Float | Type::Double => field.number = true,
                Type::Bytes(Logical::Decimal { .. }) | Type::Fixed { logical: Logical::Decimal { .. }, .. } => {
                    field.number = true;
                }
                Type::String | Type::Bytes(_) => field.text = true,
                Type::Array(_) | Type::Map(_) | Type::Record { .. } => field.nested = true,
                Type::Enum { .. } | Type::Fixed { .. } | Type::Union(_) => {}
            }
        }
        field
    }

    fn branches(&self, id: TypeId) -> Vec<&Type> {
        match &self.types[id] {
            Type::Union(union) => union.branches.list().iter().map(|(_, id)| &self.types[*id]).collect(),
            single => vec![single],
        }
    }
}

fn declared_branches(json: &Value) -> &[Value] {
    json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice)
}

pub(super) fn time_type(json: &Value) -> Option<TimeType> {
    let name = json["logicalType"].as_str()?;
    let (kind, unit_ns) = match name.rsplit_once('-') {
        Some((kind, "millis")) => (kind, 1_000_000),
        Some((kind, "micros")) => (kind, 1_000),
        Some((kind, "nanos")) => (kind, 1),
        _ => return (name == "date").then_some(TimeType::Date),
    };
    match kind {
        "time" => Some(TimeType::TimeOfDay { unit_ns }),
        "timestamp" => Some(TimeType::Timestamp { unit_ns }),
        "local-timestamp" => Some(TimeType::LocalTimestamp { unit_ns }),
        _ => None,
    }
}
