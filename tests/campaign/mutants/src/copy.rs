//! The copy of Balsa that holds all mutants, and its builds. It never writes to the working tree.

use crate::modules::{missing_path, module_of};
use crate::plant::{plant, Mutant};
use crate::suites::Suite;
use crate::{git, Result};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Holds the copy, its builds and all results.
pub const WORK: &str = "target/mutants";

const LINTS: &str = "[workspace.lints.rust]\n";

/// Where each edit of a file stands, with the number of its first mutant.
type Places = Vec<(Range<usize>, u32)>;

pub struct Copy {
    pub root: PathBuf,
    pub work: PathBuf,
    pub files: Vec<String>,
    pub mutants: Vec<Mutant>,
    /// Also of the mutants in files that stay as they are.
    pub keys: BTreeSet<String>,
    /// If only the files with changes get mutants.
    pub changed: Option<git::Changed>,
    places: BTreeMap<String, Places>,
    /// The mutants that the compiler refused, such as one that leaves a variable without a value.
    dropped: BTreeSet<String>,
}

impl Copy {
    pub fn of(root: &Path, changed: Option<git::Changed>) -> Result<Copy> {
        let (work, files) = (root.join(WORK), git::files(root)?);
        if let Some(path) = missing_path(&files) {
            return Err(format!("{path} is gone; name its new place in tests/campaign/mutants/src/modules.rs").into());
        }
        let dropped = fs::read_to_string(work.join("dropped")).unwrap_or_default().lines().map(Into::into).collect();
        let (mutants, keys, places) = Default::default();
        let mut copy = Copy { root: root.into(), work, files, mutants, keys, changed, places, dropped };
        for gone in fs::read_to_string(copy.work.join("files")).unwrap_or_default().lines() {
            if !copy.files.iter().any(|file| file == gone) {
                fs::remove_file(copy.folder().join(gone)).ok();
            }
        }
        write(&copy.work.join("files"), copy.files.join("\n").as_bytes())?;
        copy.write()?;
        Ok(copy)
    }

    pub fn folder(&self) -> PathBuf {
        self.work.join("copy")
    }

    /// The mutants in files whose paths begin so, and in the lines that changed.
    pub fn mutants_in<'a>(&'a self, paths: &'a [String]) -> impl Iterator<Item = &'a Mutant> {
        let within = self.mutants.iter().filter(|mutant| paths.iter().any(|path| mutant.file.starts_with(path)));
        within.filter(|mutant| self.changed.as_ref().is_none_or(|changed| changed.touches(mutant)))
    }

    fn write(&mut self) -> Result<()> {
        let (folder, mut next) = (self.folder(), 1);
        self.mutants.clear();
        for file in &self.files {
            let mut bytes = fs::read(self.root.join(file))?;
            if module_of(file).is_some() {
                let is_dropped = |mutant: &Mutant| self.dropped.contains(&dropped_as(mutant));
                let planted = plant(file, std::str::from_utf8(&bytes)?, &mut next, &is_dropped)
                    .map_err(|error| format!("{file}:{}: {error}", error.span().start().line))?;
                self.keys.extend(planted.mutants.iter().map(Mutant::key));
                if self.changed.as_ref().is_none_or(|changed| planted.mutants.iter().any(|one| changed.touches(one))) {
                    self.mutants.extend(planted.mutants);
                    self.places.insert(file.clone(), planted.places);
                    bytes = planted.text.into();
                }
            } else if file.starts_with("simulation/probes/") && file.ends_with(".txt") && !file.ends_with("/common.txt")
            {
                bytes.clear(); // their snippets do not fit code with mutants, and the sweeps plant no bug
            }
            if file.starts_with("src/") && file.ends_with("/lib.rs") && module_of(file).is_some() {
                let switch =
                    if file == "src/common/lib.rs" { "pub mod mutant;\n" } else { "use balsa_common::mutant;\n" };
                bytes.extend(switch.as_bytes());
            } else if file == "Cargo.toml" {
                bytes = String::from_utf8(bytes)?.replace(LINTS, &format!("{LINTS}warnings = \"allow\"\n")).into();
            }
            write(&folder.join(file), &bytes)?;
        }
        write(&folder.join("src/common/mutant.rs"), include_bytes!("switch.rs"))
    }

    /// Returns the name and program of each of the suite's targets. Mutants that do not compile are left out, now and later.
    pub fn build(&mut self, suite: Suite) -> Result<Vec<(String, PathBuf)>> {
        loop {
            let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
            cargo.current_dir(self.folder()).args(suite.build()).args(["--quiet", "--message-format=json"]);
            let output = cargo.stderr(Stdio::inherit()).output()?;
            let lines = String::from_utf8(output.stdout)?;
            let messages: Vec<Value> = lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
            if output.status.success() {
                let programs = messages.iter().filter_map(|message| {
                    let (target, program) = (message["target"]["name"].as_str()?, message["executable"].as_str()?);
                    (suite == Suite::Unit || suite.targets().contains(&target)).then(|| (target.into(), program.into()))
                });
                let programs = Vec::from_iter(BTreeMap::from_iter(programs));
                return if programs.is_empty() { Err("cargo names no program".into()) } else { Ok(programs) };
            }
            let errors = messages.iter().map(|message| &message["message"]).filter(|error| error["level"] == "error");
            let refused: BTreeSet<String> = errors.clone().flat_map(|error| self.blamed(error)).collect();
            if refused.is_empty() {
                let errors: String = errors.filter_map(|error| error["rendered"].as_str()).collect();
                return Err(format!("the copy does not compile\n{errors}").into());
            }
            println!("{} mutants do not compile; building without them", refused.len());
            self.dropped.extend(refused);
            write(&self.work.join("dropped"), Vec::from_iter(self.dropped.iter().cloned()).join("\n").as_bytes())?;
            self.write()?;
        }
    }

    /// The innermost edit at which an error points. If it points at none, a statement between its places must not be left
    /// out: one that drops a borrow, or fills a variable again.
    fn blamed(&self, error: &Value) -> Vec<String> {
        let own = self.spans(error);
        let innermost = own.iter().find_map(|(places, span)| {
            let around = places.iter().filter(|(place, _)| place.start <= span.start && span.end <= place.end);
            around.min_by_key(|(place, _)| place.len()).map(|(_, number)| *number)
        });
        let Some((places, _)) = own.first() else { return Vec::new() };
        let notes = error["children"].as_array().into_iter().flatten().flat_map(|note| self.spans(note));
        let spans = own.iter().cloned().chain(notes).filter(|(of, _)| of == places).map(|(_, span)| span);
        let all = spans.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)).unwrap_or_default();
        let is_between = |mutant: &Mutant| {
            let mut its = places.iter().filter(|(_, number)| *number == mutant.number);
            mutant.name.contains(": left out: ") && its.any(|(place, _)| place.start < all.end && all.start < place.end)
        };
        let is_blamed = |mutant: &&Mutant| innermost.map_or_else(|| is_between(mutant), |it| it == mutant.number);
        self.mutants.iter().filter(is_blamed).map(dropped_as).collect()
    }

    /// Where a message points, its chief place first, each with the edits of its file.
    fn spans(&self, message: &Value) -> Vec<(&Places, Range<usize>)> {
        let mut spans: Vec<&Value> = message["spans"].as_array().into_iter().flatten().collect();
        spans.sort_by_key(|span| span["is_primary"] != true);
        let located = |span: &Value| {
            let file = span["file_name"].as_str()?;
            Some((self.places.get(file)?, span["byte_start"].as_u64()? as usize..span["byte_end"].as_u64()? as usize))
        };
        spans.into_iter().filter_map(located).collect()
    }
}

/// With the stamp: the error may have been the function's own, and then the mutant comes back once that is mended.
fn dropped_as(mutant: &Mutant) -> String {
    format!("{:x} {}", mutant.stamp, mutant.key())
}

/// Only if it differs: Cargo goes by the time of a file.
fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).ok().as_deref() != Some(bytes) {
        fs::create_dir_all(path.parent().expect("a file lies in a folder"))?;
        fs::write(path, bytes)?;
    }
    Ok(())
}
