//! All inputs that determine a run, apart from the user's code.

use crate::core::FAULTS;
use crate::faults::FaultSet;
use std::fmt;

/// Copies die and lose their files, and clients lose answers. The bits below are the core world's classes.
pub const FAULTS_OF_COPIES: u64 = 1 << FAULTS.len();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    pub seed: u64,
    /// A bit for each client that runs.
    pub clients: u64,
    /// A bit for each class that may strike.
    pub faults: u64,
}

impl Plan {
    pub fn whole(seed: u64, clients: usize) -> Plan {
        Plan { seed, clients: u64::MAX >> (64 - clients), faults: FAULTS_OF_COPIES * 2 - 1 }
    }

    pub fn parse(line: &str) -> Option<Plan> {
        let mut parts = line.trim().splitn(3, ':');
        let seed = parts.next()?.parse().ok()?;
        let mut bits = || u64::from_str_radix(parts.next()?, 16).ok();
        Some(Plan { seed, clients: bits()?, faults: bits()? })
    }

    pub fn faults_of_nodes(&self) -> FaultSet {
        FaultSet((0..).zip(FAULTS).filter(|(bit, _)| self.faults >> bit & 1 == 1).map(|(_, class)| *class).collect())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:x}:{:x}", self.seed, self.clients, self.faults)
    }
}
