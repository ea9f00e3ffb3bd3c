//! Read-only tools that list the contents of a journal or a segment, as text and as JSON.
//!
//! They change nothing and guess nothing: damage is reported with its file and position. Lines are streamed, so a large
//! file needs no extra memory.

mod journal;
mod segments;

use crate::disk::Disk;
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Journal,
    Segment,
}

/// One line of a report.
#[derive(Clone, Debug)]
pub struct Line {
    pub text: String,
    /// The same for programs.
    pub json: serde_json::Value,
}

/// Something that is wrong with a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileDamage {
    pub file: PathBuf,
    pub position: u64,
    pub what: String,
}

impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged at position {}: {}", self.file.display(), self.position, self.what)
    }
}

struct Report<'a> {
    on_line: &'a mut (dyn FnMut(Line) + Send),
    damage: Vec<FileDamage>,
}

impl Report<'_> {
    fn line(&mut self, text: String, json: serde_json::Value) {
        (self.on_line)(Line { text, json });
    }

    fn damage(&mut self, file: &Path, position: u64, what: &str) {
        let damage = FileDamage { file: file.to_owned(), position, what: what.to_owned() };
        let json = serde_json::json!({
            "what": "damage", "file": file.display().to_string(), "position": position, "reason": what,
        });
        self.line(format!("! {damage}"), json);
        self.damage.push(damage);
    }
}

/// Looks into `path`: a journal's or group's folder, or one file of it. Returns the first damage, if there is any:
/// file, position and what is wrong.
///
/// # Errors
/// In words, if the files cannot be read at all, or are none of that kind.
pub async fn report(
    disk: &dyn Disk,
    kind: Kind,
    path: &Path,
    on_line: &mut (dyn FnMut(Line) + Send),
) -> Result<Option<String>, String> {
    let mut report = Report { on_line, damage: Vec::new() };
    match kind {
        Kind::Journal => journal::report(disk, path, &mut report).await?,
        Kind::Segment => segments::report(disk, path, &mut report).await?,
    }
    Ok(report.damage.first().map(ToString::to_string))
}

/// All that is wrong with the files of a journal.
///
/// # Errors
/// In words, if they can't be read at all.
pub async fn journal_damage(disk: &dyn Disk, dir: &Path) -> Result<Vec<FileDamage>, String> {
    let mut report = Report { on_line: &mut |_| {}, damage: Vec::new() };
    journal::report(disk, dir, &mut report).await?;
    Ok(report.damage)
}

#[cfg(test)]
mod tests;
