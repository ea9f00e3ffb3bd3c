//! The protocol itself: whatever the last release's `balsa.v1` has, today's has as it was. A program in another
//! language, with code generated then, knows nothing else of a server.

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;

/// `balsa.v1` at release 0.6.0, as `protoc -I proto --descriptor_set_out FILE balsa/v1/balsa.proto` writes it.
const LAST_RELEASE: &[u8] = include_bytes!("../released_data/balsa-v1-0.6.0.binpb");

/// Each message, field, value and call of `balsa.v1` by its name, with all that makes its bytes.
fn described(descriptors: &[u8]) -> BTreeMap<String, String> {
    let files = FileDescriptorSet::decode(descriptors).expect("descriptors").file;
    let file: FileDescriptorProto = files.into_iter().find(|file| file.package() == "balsa.v1").expect("our package");
    let mut all = BTreeMap::new();
    describe("", &file.message_type, &file.enum_type, &mut all);
    for service in &file.service {
        for call in &service.method {
            let what = (call.input_type(), call.client_streaming(), call.output_type(), call.server_streaming());
            all.insert(format!("{}/{}", service.name(), call.name()), format!("{what:?}"));
        }
    }
    all
}

fn describe(
    within: &str,
    messages: &[DescriptorProto],
    enumerations: &[EnumDescriptorProto],
    all: &mut BTreeMap<String, String>,
) {
    for message in messages {
        let name = format!("{within}{}", message.name());
        for field in &message.field {
            let oneof = field.oneof_index.map(|index| message.oneof_decl[index as usize].name());
            let what = (field.number(), field.r#type(), field.type_name(), field.label(), oneof);
            all.insert(format!("{name}.{}", field.name()), format!("{what:?}"));
        }
        describe(&format!("{name}."), &message.nested_type, &message.enum_type, all);
        all.insert(name, "message".to_string());
    }
    for enumeration in enumerations {
        for value in &enumeration.value {
            all.insert(format!("{within}{}.{}", enumeration.name(), value.name()), value.number().to_string());
        }
    }
}

#[test]
fn the_protocol_only_grows() {
    let today = described(balsa::common::wire::DESCRIPTORS);
    let released = described(LAST_RELEASE);
    assert!(released.len() > 200, "all is found");
    for (name, what) in &released {
        assert_eq!(today.get(name), Some(what), "{name} has changed or gone: clients of the last release break");
    }
}
