//! Edits a file's descriptor as a dynamic message, which keeps the custom options that `FileDescriptorProto` drops.

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, ReflectMessage, Value};

/// `bytes` must be a descriptor that was decoded before.
pub(super) fn dynamic(bytes: &[u8]) -> DynamicMessage {
    DynamicMessage::decode(FileDescriptorProto::default().descriptor(), bytes).expect("the descriptor is valid")
}

/// Calls `change` for the file, and for every declaration and option in it.
pub(super) fn edit(part: &mut DynamicMessage, change: &mut dyn FnMut(&mut DynamicMessage)) {
    change(part);
    for (_, value) in part.fields_mut().filter(|(field, _)| field.name() != "source_code_info") {
        let values = match value {
            Value::List(list) => list.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        values.iter_mut().filter_map(Value::as_message_mut).for_each(|inner| edit(inner, change));
    }
}

/// The same for a file that was parsed from text.
pub(super) fn edit_parsed(file: &mut FileDescriptorProto, change: &mut dyn FnMut(&mut DynamicMessage)) {
    let mut edited = file.transcode_to_dynamic();
    edit(&mut edited, change);
    *file = edited.transcode_to().expect("the descriptor is valid");
}

/// Empty if the part has no such field.
pub(super) fn text(part: &DynamicMessage, field: &str) -> String {
    part.get_field_by_name(field).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// The messages in a repeated field, if the part has it.
pub(super) fn list<'a>(part: &'a mut DynamicMessage, field: &str) -> impl Iterator<Item = &'a mut DynamicMessage> {
    part.get_field_by_name_mut(field)
        .and_then(Value::as_list_mut)
        .into_iter()
        .flatten()
        .filter_map(Value::as_message_mut)
}
