//! Generates the gRPC code from `proto/` without a `protoc` binary. `protox`, written in Rust, compiles the files to a
//! descriptor set, from which tonic's generator makes code for the real and for the simulated world;
//! `tonic::include_proto!` picks one.
use prost::Message;
use std::path::PathBuf;
use std::{env, error::Error, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../../proto");
    env::set_current_dir("../..")?;
    generate_released()?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let descriptors = out.join("all.bin");
    let etcd = ["proto/etcd/rpc.proto", "proto/etcd/lock.proto", "proto/etcd/election.proto"];
    let internal = ["proto/balsa/internal/internal.proto"];
    let files = [&["proto/balsa/v1/balsa.proto", "proto/balsa/peers/peers.proto"], &etcd[..], &internal[..]].concat();
    fs::write(&descriptors, protox::compile(&files, ["proto", "proto/raft"])?.encode_to_vec())?;
    // What reflection tells clients of: not what nodes say to each other.
    fs::write(out.join("balsa.v1.bin"), protox::compile(&files[..1], ["proto"])?.encode_to_vec())?;
    fs::write(out.join("etcd.bin"), protox::compile(etcd, ["proto"])?.encode_to_vec())?;
    fs::write(out.join("balsa.internal.bin"), protox::compile(internal, ["proto"])?.encode_to_vec())?;
    fs::write(out.join("calls.rs"), format!("&{:?}", calls(&[&files[..1], &etcd, &internal].concat())?))?;
    tonic_build::configure()
        .bytes(["."])
        // Queues of messages move and grow, and a message is more than 150 bytes.
        .boxed(".balsa.peers.GroupMessage.message")
        .boxed(".balsa.peers.GroupMessage.digest")
        .extern_path(".eraftpb", "::raft::eraftpb")
        .file_descriptor_set_path(&descriptors)
        .skip_protoc_run()
        .compile_protos(&files, &["proto", "proto/raft"])?;
    for entry in fs::read_dir(&out)?.chain(fs::read_dir(out.join("sim"))?) {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            fs::write(&path, with_native_async_traits(&fs::read_to_string(&path)?))?;
        }
    }
    Ok(())
}

/// Replaces `#[async_trait]` by methods that return `impl Future`. The macro's lifetime bounds make the compiler prove
/// anew for each handler that every future below it is `Send` (rust-lang/rust#87012).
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

/// The messages and services as the first release had them, for users of the library: see `src/client/wire.rs`.
fn generate_released() -> Result<(), Box<dyn Error>> {
    let (out, root) = (PathBuf::from(env::var("OUT_DIR")?).join("released"), "proto/released");
    let (file, descriptors) = (format!("{root}/balsa/v1/balsa.proto"), out.join("balsa_descriptor.bin"));
    fs::create_dir_all(&out)?;
    fs::write(&descriptors, protox::compile([&file], [root])?.encode_to_vec())?;
    let generator = tonic_build::configure().bytes(["."]).file_descriptor_set_path(&descriptors).skip_protoc_run();
    generator.out_dir(&out).compile_protos(&[&file[..]], &[root])?;
    Ok(())
}

/// The paths of all calls in these files: each needs its row in the table of rights.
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
