//! The earlier states of a reference machine that has become large.
//!
//! The base of a large state has no snapshot to compare. The state that a replica loads is compared with this instead.

use balsa_common::ids::Digest;
use balsa_group::machine::{EntryStamp, StateMachine};
use balsa_state::Machine;
use bytes::Bytes;

/// A clone of each state would exceed a run's memory.
const COMMANDS_PER_CLONE: usize = 256;

/// Invariant: no state here was ever encoded or loaded.
#[derive(Default)]
pub struct Past {
    stretches: Vec<Stretch>,
}

struct Stretch {
    index: u64,
    /// After a command of that entry.
    machine: Machine,
    later: Vec<(EntryStamp, Bytes)>,
}

impl Past {
    /// Records a command that `machine` has just applied.
    pub fn applied(&mut self, stamp: EntryStamp, command: &Bytes, machine: &Machine) {
        match self.stretches.last_mut() {
            Some(last) if last.later.len() < COMMANDS_PER_CLONE => last.later.push((stamp, command.clone())),
            _ if machine.is_large() => {
                self.stretches.push(Stretch { index: stamp.index.0, machine: machine.clone(), later: Vec::new() });
            }
            _ => {}
        }
    }

    /// Compares a state that was rebuilt through a committed entry.
    ///
    /// # Errors
    /// If the whole log gives another state.
    pub fn check(&self, index: u64, digest: Digest) -> Result<(), String> {
        let stretch = self.stretches.iter().rfind(|stretch| stretch.index <= index);
        let stretch = stretch.ok_or_else(|| format!("the state at {index} is not large, but its base omits it"))?;
        let mut machine = stretch.machine.clone();
        for (stamp, command) in stretch.later.iter().take_while(|(stamp, _)| stamp.index.0 <= index) {
            machine.apply(*stamp, command);
        }
        match machine.digest() {
            whole if whole == digest => Ok(()),
            whole => Err(format!("snapshot file and log give {digest:?} at {index}; the whole log gives {whole:?}")),
        }
    }
}
