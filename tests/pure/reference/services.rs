//! The page of gRPC services, from the descriptors that nodes serve for reflection.

use super::assert_current;
use super::markdown::{prose, sentences, table};
use balsa::common::wire::{CALLS, DESCRIPTORS};
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto};

/// The methods of `balsa.v1` that nodes call on each other, and that an application has no use for.
pub const BETWEEN_NODES: [&str; 3] = ["/balsa.v1.Access/AwaitAccess", "/balsa.v1.Cluster/Ping", "/balsa.v1.Nodes/Join"];

/// Field numbers in `descriptor.proto`, by which a comment is found.
const SERVICE: i32 = 6;
const METHOD: i32 = 2;

fn comment<'a>(file: &'a FileDescriptorProto, path: &[i32], name: &str) -> &'a str {
    let mut locations = file.source_code_info.iter().flat_map(|source| &source.location);
    let comment = locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    assert!(!comment.is_empty(), "{name} needs a comment for the manual");
    comment
}

/// The request and the response.
fn messages(method: &MethodDescriptorProto) -> String {
    let message = |name: &str, is_stream: bool| {
        format!("{}`{}`", if is_stream { "stream of " } else { "" }, name.trim_start_matches(".balsa.v1."))
    };
    let request = message(method.input_type(), method.client_streaming());
    format!("{request} → {}", message(method.output_type(), method.server_streaming()))
}

#[test]
fn the_page_has_every_public_service() {
    assert!(BETWEEN_NODES.iter().all(|call| CALLS.contains(call)), "a call between nodes no longer exists");
    let descriptors = FileDescriptorSet::decode(DESCRIPTORS).expect("valid descriptors");
    let file = descriptors.file.iter().find(|file| file.package() == "balsa.v1").expect("the package");
    let mut sections = Vec::new();
    for (at, service) in (0..).zip(&file.service) {
        let name = service.name();
        let rows = (0..).zip(&service.method).map(|(nth, method)| {
            let path = format!("/balsa.v1.{name}/{}", method.name());
            let mark = if BETWEEN_NODES.contains(&path.as_str()) { "*Between nodes.* " } else { "" };
            let meaning = sentences(comment(file, &[SERVICE, at, METHOD, nth], &path));
            [format!("`{}`", method.name()), messages(method), format!("{mark}{meaning}")]
        });
        let methods = table(["method", "request and response", "meaning"], rows);
        let purpose = Vec::from_iter(comment(file, &[SERVICE, at], name).lines().map(str::trim)).join("\n");
        sections.push(format!("## {name}\n\n{}\n\n{methods}", prose(&purpose)));
    }
    assert_current("docs/reference/services.md", "services", &sections.join("\n"));
}
