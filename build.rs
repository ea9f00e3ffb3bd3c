//! Generates the gRPC code from `proto/` without a `protoc` binary. `protox`, written in Rust, compiles the files to a
//! descriptor set, from which tonic's generator makes code for the real and for the simulated world;
//! `tonic::include_proto!` picks one.
//!
//! For the simulator's build (`--cfg planted`) it also writes the copy of `src/` that has the probes in it.
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, error::Error, fs, io, process};

#[path = "simulation/probes/patch.rs"]
mod patch;

/// The modules that `src/lib.rs` takes from the copy. The others use the macros of `common`, so it comes first.
const PROBED_MODULES: [&str; 9] = ["common", "batch", "client", "group", "node", "peers", "server", "state", "storage"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    generate_released()?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    if env::var_os("CARGO_CFG_PLANTED").is_some() {
        write_probed(&out.join("probed"))?;
    }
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

/// Copies `src/` with the probes inserted, and the probes' own modules beside it.
fn write_probed(copy: &Path) -> io::Result<()> {
    let mut files = BTreeMap::new();
    for folder in ["src", patch::FOLDER] {
        println!("cargo:rerun-if-changed={folder}");
        for path in files_below(Path::new(folder))? {
            files.insert(copy.join(&path), fs::read(&path)?);
        }
    }
    let probed = patch::probed_sources(Path::new(".")).unwrap_or_else(|errors| {
        eprintln!("{errors}");
        process::exit(1)
    });
    files.extend(probed.into_iter().map(|(path, text)| (copy.join(path), text.into_bytes())));
    let modules = PROBED_MODULES.map(|name| format!("#[doc(hidden)] pub mod {name};\n")).concat();
    files.insert(copy.join("src/modules.rs"), format!("#[macro_use] {modules}").into_bytes());
    fs::create_dir_all(copy)?;
    // A stale `x.rs` would clash with a new `x/mod.rs`.
    files_below(copy)?.iter().filter(|path| !files.contains_key(*path)).try_for_each(fs::remove_file)?;
    for (path, bytes) in files.iter().filter(|(path, bytes)| fs::read(path).ok().as_ref() != Some(bytes)) {
        fs::create_dir_all(path.parent().expect("a file lies in a folder"))?;
        fs::write(path, bytes)?;
    }
    Ok(())
}

fn files_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        match entry?.path() {
            path if path.is_dir() => files.extend(files_below(&path)?),
            path if path.is_file() => files.push(path),
            _ => {} // a dangling link, such as an editor's lock
        }
    }
    Ok(files)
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
