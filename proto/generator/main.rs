//! Writes `proto/generated/` from the `.proto` files: `cargo generate-proto`. The result is checked in, so that a build
//! of Balsa does not compile these tools.
//!
//! `protox` compiles the files to descriptors without a `protoc` binary. From those, tonic's generator makes code for real
//! and for simulated networks.

mod sources;

use prost::Message;
use std::path::Path;
use std::{env, error::Error, fs};

/// The unary calls that carry records or keys. A client has a copy of tonic's code for each, which saves allocations.
const HOT_CALLS: [&str; 6] = [
    "/balsa.v1.Log/Append",
    "/balsa.v1.Records/AppendRecords",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Txn",
];

fn main() -> Result<(), Box<dyn Error>> {
    let generator = env::var("CARGO_MANIFEST_DIR").map_err(|_| "run this as `cargo generate-proto`")?;
    env::set_current_dir(Path::new(&generator).join("../.."))?;
    let out = Path::new("proto/generated");
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    fs::create_dir_all(out)?;
    generate_current(out)?;
    generate_raft(out)?;
    Ok(fs::write(sources::RECORDED, sources::checksums(Path::new("."))?)?)
}

fn generate_current(out: &Path) -> Result<(), Box<dyn Error>> {
    let descriptors = out.join("all.bin");
    let etcd = ["proto/etcd/rpc.proto", "proto/etcd/lock.proto", "proto/etcd/election.proto"];
    let internal = ["proto/balsa/internal/internal.proto"];
    let files = [&["proto/balsa/v1/balsa.proto", "proto/balsa/peers/peers.proto"], &etcd[..], &internal[..]].concat();
    fs::write(&descriptors, protox::compile(&files, ["proto", "proto/raft"])?.encode_to_vec())?;
    // Reflection does not serve the messages between nodes.
    fs::write(out.join("balsa.v1.bin"), protox::compile(&files[..1], ["proto"])?.encode_to_vec())?;
    fs::write(out.join("etcd.bin"), protox::compile(etcd, ["proto"])?.encode_to_vec())?;
    fs::write(out.join("balsa.internal.bin"), protox::compile(internal, ["proto"])?.encode_to_vec())?;
    fs::write(out.join("calls.rs"), format!("&{:?}", calls(&[&files[..1], &etcd, &internal].concat())?))?;
    tonic_build::configure()
        .emit_rerun_if_changed(false)
        .bytes(["."])
        // Queues of messages move and grow, and a message is more than 150 bytes.
        .boxed(".balsa.peers.GroupMessage.message")
        .boxed(".balsa.peers.GroupMessage.digest")
        .boxed(".balsa.v1.AccessChange.change.add_issuer")
        .boxed(".balsa.v1.AccessChange.change.replace_issuer")
        .extern_path(".eraftpb", "::raft::eraftpb")
        .file_descriptor_set_path(&descriptors)
        .skip_protoc_run()
        .out_dir(out)
        .compile_protos(&files, &["proto", "proto/raft"])?;
    fs::remove_file(descriptors)?;
    for entry in fs::read_dir(out)?.chain(fs::read_dir(out.join("sim"))?) {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let code = with_native_async_traits(&fs::read_to_string(&path)?);
            fs::write(&path, with_shared_calls(&with_direct_serving(&code)))?;
        }
    }
    Ok(())
}

/// Replaces `#[async_trait]` by methods that return `impl Future`. The macro's lifetime bounds make the compiler prove
/// again for each handler that every future below it is `Send` (rust-lang/rust#87012).
fn with_native_async_traits(code: &str) -> String {
    let mut in_signature = false;
    let lines = code.lines().filter(|line| line.trim() != "#[async_trait]").map(|line| {
        // The clients' methods begin with `pub`.
        in_signature |= line.trim_start().starts_with("async fn ");
        if !in_signature {
            return format!("{line}\n");
        }
        in_signature = !line.ends_with(';');
        let line = line.replace("async fn", "fn").replace("->", "-> impl std::future::Future<Output =");
        line.replace(';', "> + std::marker::Send;") + "\n"
    });
    lines.collect()
}

/// Makes servers answer unary calls through `src/wire/unary.rs`. The simulation's code has no such calls, and stays as it is.
fn with_direct_serving(code: &str) -> String {
    const START: &str = "#[allow(non_camel_case_types)]";
    const END: &str = "Box::pin(fut)";
    let mut parts = code.split(START);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let Some((call, after)) = part.split_once("grpc.unary(method, req)") else {
            result = result + START + part;
            continue;
        };
        let method = call.split_once("<T as ").and_then(|(_, rest)| rest.split_once('(')).expect("it calls a method").0;
        let lines = [
            "let (inner, bytes_max) = (self.inner.clone(), self.max_decoding_message_size);",
            "Box::pin(async move {",
            "    let reply = match crate::unary::receive(req, bytes_max).await.and_then(crate::unary::decode) {",
            &format!("        Ok(request) => <T as {method}(&inner, request).await,"),
            "        Err(status) => Err(status),",
            "    };",
            "    Ok(crate::unary::respond(reply))",
            "})",
        ];
        result += &lines.join("\n                    ");
        result += after.split_once(END).expect("it ends with its future").1;
    }
    result
}

/// Makes all other unary calls of clients use `src/wire/shared.rs`. The simulation's code has no codec, and stays as it is.
fn with_shared_calls(code: &str) -> String {
    const CODEC: &str = "let codec = tonic_prost::ProstCodec::default();";
    const CLIENT_CALL: &str = "self.inner.unary(req, path, codec)";
    let (mut result, mut rest) = (String::new(), code);
    while let Some((before, after)) = rest.split_once(CODEC) {
        let (call, after) = after.split_at(after.find(".await").expect("a call follows its codec"));
        let is_hot = HOT_CALLS.iter().any(|hot| call.contains(&format!("\"{hot}\"")));
        result += before;
        result += &match !is_hot && call.ends_with(CLIENT_CALL) {
            true => call.trim_start().replace(CLIENT_CALL, "crate::shared::call(&mut self.inner, req, path)"),
            false => format!("{CODEC}{call}"),
        };
        rest = after;
    }
    result + rest
}

/// The messages of the `raft` crate, with every `bytes` field as `Bytes`.
fn generate_raft(out: &Path) -> Result<(), Box<dyn Error>> {
    let mut config = prost_build::Config::new();
    // Few messages have a snapshot, which would double the size of each.
    config.boxed(".eraftpb.Message.snapshot").boxed(".eraftpb.Snapshot.metadata");
    Ok(config.bytes(["."]).out_dir(out).compile_fds(protox::compile(["eraftpb.proto"], ["proto/raft"])?)?)
}

/// The paths of all calls in these files: each needs its row in the permission table.
fn calls(files: &[&str]) -> Result<Vec<String>, Box<dyn Error>> {
    let mut paths = Vec::new();
    for file in protox::compile(files, ["proto"])?.file {
        for service in &file.service {
            paths.extend(
                service.method.iter().map(|call| format!("/{}.{}/{}", file.package(), service.name(), call.name())),
            );
        }
    }
    Ok(paths)
}
