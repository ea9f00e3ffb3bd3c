//! Lists the pages and images that the program contains, for `manual/mod.rs`: the users' parts of `docs/SUMMARY.md`.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, Write};
use std::path::Path;
use std::{env, fs};

const DOCS: &str = "../../docs";
/// This part and those after it are for Balsa's developers.
const FIRST_OMITTED_PART: &str = "Internals";

fn main() -> Result<(), Box<dyn Error>> {
    let summary = read("SUMMARY.md")?;
    let (mut part, mut pages, mut images) = ("", Vec::new(), BTreeSet::new());
    for line in summary.lines() {
        part = line.strip_prefix("# ").unwrap_or(part);
        if part == FIRST_OMITTED_PART {
            break;
        }
        let entry = line.trim().strip_prefix("- [").and_then(|rest| rest.strip_suffix(')')?.split_once("]("));
        let Some((title, path)) = entry else { continue };
        let (name, text) = (file_name(path).trim_end_matches(".md"), include("include_str", path));
        pages.push(format!(
            "Page {{ part: {part:?}, name: {name:?}, title: {title:?}, path: {path:?}, text: {text}, \
             html: OnceLock::new() }}"
        ));
        for rest in read(path)?.split("](").skip(1) {
            let target = rest.split(')').next().unwrap_or_default();
            if (target.ends_with(".svg") || target.ends_with(".png")) && !target.contains("://") {
                images.insert(Path::new(path).with_file_name(target).display().to_string());
            }
        }
    }
    let images = images.iter().map(|path| format!("({:?}, {})", file_name(path), include("include_bytes", path)));
    let code = format!(
        "static PAGES: [Page; {}] = [{}];\nstatic IMAGES: &[(&str, &[u8])] = &[{}];\n",
        pages.len(),
        pages.join(",\n"),
        Vec::from_iter(images).join(",\n")
    );
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("pages.rs"), code)?)
}

/// Reads a file of the manual, and has Cargo run this script again when it changes.
fn read(path: &str) -> Result<String, Box<dyn Error>> {
    let path = format!("{DOCS}/{path}");
    io::stdout().write_all(format!("cargo::rerun-if-changed={path}\n").as_bytes())?;
    Ok(fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?)
}

fn include(macro_name: &str, path: &str) -> String {
    format!("{macro_name}!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/{DOCS}/{path}\"))")
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
