//! Checksums of the files from which `proto/generated/` is made. A test compares them with the recorded ones.

use std::path::{Path, PathBuf};
use std::{fs, io};

pub const RECORDED: &str = "proto/generated/sources.txt";

/// One line for each `.proto` file of the repository at `root`, and one for the generator.
pub fn checksums(root: &Path) -> io::Result<String> {
    let (mut files, mut folders) = (vec![PathBuf::from("proto/generator/main.rs")], vec![PathBuf::from("proto")]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let path = folder.join(entry?.file_name());
            if path.extension().is_some_and(|extension| extension == "proto") {
                files.push(path);
            } else if root.join(&path).is_dir() && !path.ends_with("target") {
                folders.push(path);
            }
        }
    }
    files.sort();
    let line = |path: &PathBuf| Ok(format!("{:08x} {}\n", crc32c::crc32c(&fs::read(root.join(path))?), path.display()));
    files.iter().map(line).collect()
}
