//! Reads the list of survivors that need no test, `tests/campaign/mutants/accepted.txt`.

use crate::Result;
use std::collections::BTreeSet;

/// The keys of its mutants. Below a file's path stand reasons behind `#`, and below each reason the mutants' names.
pub fn read(list: &str) -> Result<BTreeSet<String>> {
    let (mut file, mut has_reason, mut keys) = ("", false, BTreeSet::new());
    for (at, line) in list.lines().enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix("    ") {
            None => (file, has_reason) = (line, false),
            Some(reason) if reason.starts_with("# ") => has_reason = true,
            Some(name) if has_reason => drop(keys.insert(format!("{file} {name}"))),
            Some(_) => return Err(format!("accepted.txt:{}: a mutant needs a reason above it", at + 1).into()),
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_needs_a_reason_within_its_file() {
        let list = "# Head\n\na.rs\n    # Why.\n    f: never: a\n    f: never: b\n";
        assert_eq!(Vec::from_iter(read(list).unwrap()), ["a.rs f: never: a", "a.rs f: never: b"]);
        assert!(read(&format!("{list}b.rs\n    f: never: a\n")).is_err());
    }
}
