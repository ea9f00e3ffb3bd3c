//! The cluster's feature level: which formats nodes may send to each other and write to disk.
//!
//! A release that adds a command or a snapshot format raises [`Level::NEWEST`]. During a rolling upgrade, an older
//! binary must never see a newer format. Each node therefore registers two levels in its version string: the newest
//! that its binary supports, and the one written in its `IDENTITY`. Once all nodes support a level, each writes it to
//! `IDENTITY` and registers again; older binaries then refuse that data directory. The cluster's level is the lowest
//! written level, and no newer command is proposed. `docs/upgrade.md` describes this for operators.
//!
//! A node serves only from [`Level::FLOOR`] on, so no code outside the state machines checks a level up to the floor.

use std::fmt;

/// A level. Higher ones include all lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Level(pub u32);

impl Level {
    /// That of the first release, whose registrations name none.
    pub const FIRST: Level = Level(1);
    /// The newest that this program knows.
    pub const NEWEST: Level = Level(7);
    /// The oldest that this program serves at, and that its peers must know.
    pub const FLOOR: Level = Level::NEWEST.floor();

    /// The floor of a program that knows this level: that of the previous release.
    #[must_use]
    pub const fn floor(self) -> Level {
        Level(self.0 - 1)
    }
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
