//! What Git knows of the working tree: its files, and the lines that changed.

use crate::plant::Mutant;
use crate::Result;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Command, Stdio};

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new("git").current_dir(root).args(arguments).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("git {} failed", arguments.join(" ")).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// All that are not ignored, in order.
pub fn files(root: &Path) -> Result<Vec<String>> {
    let listed = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--deduplicate"])?;
    let mut files: Vec<String> = listed.split('\0').filter(|file| root.join(file).is_file()).map(Into::into).collect();
    files.sort();
    Ok(files)
}

pub struct Changed(Vec<(String, RangeInclusive<usize>)>);

impl Changed {
    /// With what is not committed yet.
    pub fn since(root: &Path, commit: &str) -> Result<Changed> {
        let diff = ["diff", "--unified=0", "--no-prefix", "--no-color", "--no-ext-diff", commit, "--", "src"];
        let mut changed = Changed::of(&git(root, &diff)?);
        let new = git(root, &["ls-files", "--others", "--exclude-standard", "src"])?;
        changed.0.extend(new.lines().map(|file| (file.to_owned(), 1..=usize::MAX)));
        Ok(changed)
    }

    fn of(diff: &str) -> Changed {
        let (mut file, mut changed) = ("", Vec::new());
        for line in diff.lines() {
            if let Some(name) = line.strip_prefix("+++ ") {
                file = name;
            } else if let Some(hunk) = line.strip_prefix("@@ ").and_then(|line| line.split([' ', '+']).nth(2)) {
                let (first, count) = hunk.split_once(',').unwrap_or((hunk, "1"));
                if let (Ok(first), Ok(count @ 1..)) = (first.parse::<usize>(), count.parse::<usize>()) {
                    changed.push((file.to_owned(), first..=first + count - 1));
                }
            }
        }
        Changed(changed)
    }

    pub fn touches(&self, mutant: &Mutant) -> bool {
        let (first, last) = (mutant.lines.start(), mutant.lines.end());
        self.0.iter().any(|(file, lines)| *file == mutant.file && lines.start() <= last && first <= lines.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_were_added_or_changed_count_and_those_that_went_do_not() {
        let diff = "--- a.rs\n+++ a.rs\n@@ -3 +3 @@ fn f\n-a\n+b\n@@ -9,2 +8,0 @@\n+++ b.rs\n@@ -0,0 +1,4 @@\n";
        assert_eq!(Changed::of(diff).0, [("a.rs".to_owned(), 3..=3), ("b.rs".to_owned(), 1..=4)]);
    }
}
