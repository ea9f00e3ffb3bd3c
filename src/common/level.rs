//! The cluster's feature level: which formats nodes may send to each other and write to disk.
//!
//! A release that adds a command or a snapshot format raises [`Level::NEWEST`]. During a rolling upgrade, an older
//! binary must never see a newer format. Each node therefore registers two levels in its version string: the newest
//! that its binary supports, and the one written in its `IDENTITY`. Once all nodes support a level, each writes it to
//! `IDENTITY` and registers again; older binaries then refuse that data directory. The cluster's level is the lowest
//! written level, and no newer command is proposed. `docs/upgrade.md` describes this for operators.

use std::fmt;

/// A level. Higher ones include all lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Level(pub u32);

impl Level {
    /// That of the first release, whose registrations name none.
    pub const FIRST: Level = Level(1);
    /// The newest that this program knows.
    pub const NEWEST: Level = Level(7);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The level that a node writes to its disk: the one that all `known` programs share, though no higher than its
/// operator's `max`; or that of the cluster, which nobody can hold back any more. What the node itself registered may
/// be older than `max`.
#[must_use]
pub fn to_write(known: Level, cluster: Level, max: Level) -> Level {
    known.min(max).max(cluster)
}

/// A node's program as the node registers it: `0.2.0 level 1/2` is version 0.2.0, which knows level 2, on a directory
/// of level 1. A program that knows no other level than the first says its version alone, as the first release did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Program<'a> {
    /// Its version.
    pub version: &'a str,
    /// What the node's `IDENTITY` holds.
    pub written: Level,
    /// The newest that it knows.
    pub known: Level,
}

const LEVELS: &str = " level ";

/// The version with which others register a node that was lost under an older program, so that it holds back nobody.
pub const LEFT_BEHIND: &str = "left behind";

impl<'a> Program<'a> {
    /// Reads what a node registered with. Text that names no levels comes from a program that knows the first alone.
    #[must_use]
    pub fn registered(text: &'a str) -> Program<'a> {
        let levels = text.rsplit_once(LEVELS).and_then(|(version, levels)| {
            let (written, known) = levels.split_once('/')?;
            Some((version, Level(written.parse().ok()?), Level(known.parse().ok()?)))
        });
        let (version, written, known) = levels.unwrap_or((text, Level::FIRST, Level::FIRST));
        Program { version, written, known }
    }
}

impl Program<'_> {
    /// What the node's program knows if it does not say so when it calls. Programs of levels 1 and 2 don't, and one that was
    /// registered by others may be of the first.
    #[must_use]
    pub fn known_if_silent(&self) -> Level {
        if self.version == LEFT_BEHIND {
            return Level::FIRST;
        }
        self.known.min(Level(2))
    }
}

impl fmt::Display for Program<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)?;
        match self.known {
            Level::FIRST => Ok(()),
            known => write!(f, "{LEVELS}{}/{known}", self.written),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_holds_a_level_back_until_the_cluster_has_come_to_it() {
        assert_eq!(to_write(Level(2), Level(1), Level(u32::MAX)), Level(2));
        assert_eq!(
            to_write(Level(2), Level(1), Level(1)),
            Level(1),
            "though this node had registered that it knows level 2"
        );
        assert_eq!(to_write(Level(2), Level(2), Level(1)), Level(2), "too late");
    }

    #[test]
    fn whoever_does_not_say_its_level_is_an_old_program() {
        let silent = |version| Program::registered(version).known_if_silent();
        assert_eq!(silent("0.1.0"), Level(1));
        assert_eq!(silent("0.3.0 level 3/3"), Level(2), "the old program is back");
        assert_eq!(silent("left behind level 2/2"), Level(1), "others said that");
    }

    #[test]
    fn a_registration_says_both_levels_and_the_first_release_none() {
        let newer = Program { version: "0.3.0", written: Level(1), known: Level(2) };
        assert_eq!(newer.to_string(), "0.3.0 level 1/2");
        assert_eq!(Program::registered("0.3.0 level 1/2"), newer);
        let first = Program { version: "0.1.0", written: Level::FIRST, known: Level::FIRST };
        assert_eq!(first.to_string(), "0.1.0");
        for odd in ["0.1.0", "", "x level 2", "x level two/3", "x level 1/"] {
            let read = Program::registered(odd);
            assert_eq!((read.version, read.written, read.known), (odd, Level::FIRST, Level::FIRST));
        }
    }
}
