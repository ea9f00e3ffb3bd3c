//! The program behind `cargo sim`. It copies the workspace to `target/sim/tree`, inserts the probes there, builds the
//! simulator from that copy, and runs it. Production sources therefore contain no probes and need no build script.
//!
//! `cargo sim --cargo COMMAND [OPTIONS]` runs a Cargo command, such as `check`, on the copy instead.

#[path = "../probes/patch.rs"]
mod patch;

use std::collections::BTreeMap;
use std::error::Error;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

/// What the simulator's build reads.
const COPIED: [&str; 7] =
    ["Cargo.toml", "Cargo.lock", "examples/produce_and_read.rs", "proto", "simulation", "src", "tests/dependencies"];
/// Makes the probes' macros visible in a crate. It is appended, so that line numbers stay.
const MACROS: &str = "#[allow(unused_imports)] #[macro_use] extern crate balsa_common;\n";

fn main() -> ExitCode {
    launch().unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}

fn launch() -> Result<ExitCode, Box<dyn Error>> {
    let manifest_dir = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").ok_or("run this as `cargo sim`")?);
    let root = manifest_dir.ancestors().nth(2).ok_or("the launcher is not in Balsa's workspace")?;
    let target = root.join("target/sim");
    let tree = target.join("tree");
    fs::create_dir_all(&tree)?;
    let lock = fs::File::create(target.join("tree.lock"))?;
    lock.lock()?;
    synchronize(&tree, &probed_files(root)?)?;

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let mut arguments = env::args_os().skip(1).peekable();
    let only_cargo = arguments.next_if(|first| first == "--cargo").is_some();
    match only_cargo {
        true => cargo.arg(arguments.next().ok_or("--cargo needs a command, such as `check`")?),
        false => cargo.args(["build", "--quiet"]),
    };
    cargo.current_dir(&tree).args(["--locked", "--profile", "sim", "--target-dir"]).arg(&target);
    cargo.args(["--package", "balsa", "--features", "simulation", "--bin", "sim"]);
    cargo.args(["--config", "build.rustflags=['--cfg','madsim','--cfg','planted']"]);
    if only_cargo {
        cargo.args(&mut arguments);
    }
    match cargo.status()?.success() {
        false => Ok(ExitCode::FAILURE),
        true if only_cargo => Ok(ExitCode::SUCCESS),
        true => {
            drop(lock);
            Err(Command::new(target.join("sim/sim")).args(arguments).env("CARGO_MANIFEST_DIR", root).exec().into())
        }
    }
}

/// The contents of the copy, by path below its root.
fn probed_files(root: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>, Box<dyn Error>> {
    let mut files = BTreeMap::new();
    for copied in COPIED {
        for path in files_below(&root.join(copied))? {
            files.insert(path.strip_prefix(root)?.to_owned(), fs::read(&path)?);
        }
    }
    let probed = patch::probed_sources(root)?;
    let crate_roots =
        Vec::from_iter(probed.keys().filter_map(|path| Some(format!("src/{}/lib.rs", path.split('/').nth(1)?))));
    files.extend(probed.into_iter().map(|(path, text)| (path.into(), text.into_bytes())));
    for (path, bytes) in &mut files {
        if crate_roots.iter().any(|root| path == Path::new(root)) && !path.starts_with("src/common") {
            bytes.extend(MACROS.as_bytes());
        }
    }
    Ok(files)
}

/// Writes only the files that differ, because Cargo compares modification times.
fn synchronize(tree: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) -> io::Result<()> {
    // A stale `x.rs` would clash with a new `x/mod.rs`, and a stale folder below `src` would count as a crate.
    for path in files_below(tree)? {
        if !path.strip_prefix(tree).is_ok_and(|path| files.contains_key(path)) {
            fs::remove_file(&path)?;
            let _ = path.ancestors().skip(1).take_while(|folder| *folder != tree).try_for_each(fs::remove_dir);
        }
    }
    for (path, bytes) in files {
        let path = tree.join(path);
        if fs::read(&path).ok().as_ref() != Some(bytes) {
            fs::create_dir_all(path.parent().expect("a file is in a folder"))?;
            fs::write(path, bytes)?;
        }
    }
    Ok(())
}

/// Omits build output and dangling links, such as an editor's lock.
fn files_below(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(Vec::from_iter(path.is_file().then(|| path.to_owned())));
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if !path.join("CACHEDIR.TAG").exists() {
            files.extend(files_below(&path)?);
        }
    }
    Ok(files)
}
