//! What every state machine owes to its log, held against random histories: one suite that each machine passes.
//!
//! A machine brings a [`History`]: commands of its own, and what it alone promises.

use crate::form::USE_SECTIONS;
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::{LogIndex, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::SNAPSHOT_BYTES_MAX;
use balsa_common::results::CommandResult;
use balsa_group::machine::{Applied, EntryStamp, StateMachine};
use bytes::Bytes;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::sync::Arc;

const SEEDS: u64 = 60;
const COMMANDS: u64 = 200;
/// Seeds whose last snapshot is damaged, and how often.
const DAMAGED: u64 = 40;
const DAMAGES: u64 = 300;
/// Lengths to which it is cut.
const CUTS: usize = 30;
const DAY_MS: u64 = 24 * 3_600_000;

/// Makes up a history of one machine.
pub(super) trait History: Default {
    type Machine: StateMachine;

    /// How much of the log's time passes between two commands, at most; now and then forty times as much, or days.
    const PAUSE_MS: u64;

    /// The machine before its first command.
    fn machine() -> Self::Machine;

    /// A command that may be right, nearly right, or nothing of the kind.
    fn command(&mut self, rng: &mut StdRng, machine: &Self::Machine) -> Bytes;

    /// Holds what this machine promises beside the rest.
    fn check(&mut self, _step: &Step<'_, Self::Machine>) {}
}

/// A command that was applied.
pub(super) struct Step<'a, M> {
    pub command: &'a Bytes,
    pub applied: &'a Applied,
    pub before: &'a M,
    pub after: &'a M,
    /// Seed and number of the command, for messages.
    pub at: &'a str,
}

/// The log of a history.
struct Log {
    rng: StdRng,
    place: EntryStamp,
}

impl Log {
    fn new(seed: u64) -> Log {
        let place = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(1_000) };
        Log { rng: StdRng::seed_from_u64(seed), place }
    }

    fn next<H: History>(&mut self, history: &mut H, machine: &H::Machine) -> (EntryStamp, Bytes) {
        let pauses = if self.rng.gen_bool(0.01) { 40 } else { 1 };
        self.place.timestamp = self.place.timestamp.plus(self.rng.gen_range(0..H::PAUSE_MS) * pauses);
        if self.rng.gen_bool(0.005) {
            self.place.timestamp = self.place.timestamp.plus(self.rng.gen_range(1..10) * DAY_MS);
        }
        self.place.term = Term(self.place.term.0 + u64::from(self.rng.gen_bool(0.01)));
        self.place.index = self.place.index.next();
        (self.place, history.command(&mut self.rng, machine))
    }
}

/// The same state with sections in its snapshot.
pub(super) fn upgraded<M: StateMachine>(machine: &M) -> M {
    let mut upgraded = machine.clone();
    let place = EntryStamp { index: LogIndex(u64::MAX), term: Term(u64::MAX), timestamp: TimestampMs(u64::MAX) };
    let applied = upgraded.apply(place, &Bytes::from_static(USE_SECTIONS));
    assert_eq!(applied, CommandResult::Done { value: machine.tail().0, extra: 0 }.into());
    assert_eq!(upgraded.upgrade(), None);
    upgraded
}

/// Replicas agree, also those that were restored from a snapshot; a refused command takes no offset; and what somebody
/// holds of a state stays as it is.
///
/// Half of the histories change the form of their snapshots on the way. The form changes no result, and both hold the same.
pub(super) fn replicas_agree<H: History>() {
    for seed in 0..SEEDS {
        let (mut log, mut history, mut steady) = (Log::new(seed), H::default(), H::machine());
        let (mut restored, mut snapshot) = (steady.clone(), steady.snapshot());
        let mut always_sections = upgraded(&steady);
        for number in 0..COMMANDS {
            if number == seed * 2 * COMMANDS / SEEDS {
                steady = upgraded(&steady);
                restored = upgraded(&restored);
                snapshot = steady.snapshot();
            }
            let (place, command) = log.next(&mut history, &steady);
            let (before, at) = (steady.clone(), format!("seed {seed} command {number}"));
            let applied = steady.apply(place, &command);
            assert_eq!(restored.apply(place, &command), applied, "{at}");
            assert_eq!(before.snapshot(), snapshot, "{at}: what somebody held of the state has changed");
            snapshot = steady.snapshot();
            assert_eq!(restored.snapshot(), snapshot, "{at}");
            assert_eq!(restored.snapshot_bytes(), steady.snapshot_bytes(), "{at}");
            assert!(snapshot.len() <= SNAPSHOT_BYTES_MAX, "{at}");
            if let CommandResult::Rejected(_) = applied.result {
                assert_eq!((steady.log_start(), steady.tail()), (before.log_start(), before.tail()), "{at}");
            }
            assert!(steady.log_start() >= before.log_start() && steady.tail() >= before.tail(), "{at}");
            history.check(&Step { command: &command, applied: &applied, before: &before, after: &steady, at: &at });
            let restore = |snapshot| H::Machine::restore(snapshot).unwrap_or_else(|error| panic!("{at}: {error}"));
            restored = restore(&snapshot);

            assert_eq!(always_sections.apply(place, &command), applied, "{at}");
            let sections = always_sections.snapshot();
            assert_eq!(upgraded(&steady).snapshot(), sections, "{at}");
            assert_eq!(H::Machine::level_of_snapshot(&sections), Level(7), "{at}");
            assert_eq!(H::Machine::level_of_snapshot(&snapshot) < Level(7), steady.upgrade().is_some(), "{at}");
            always_sections = restore(&sections);
        }
    }
}

/// A damaged snapshot of either form is refused, or it is the one snapshot of another state, which can go on.
pub(super) fn damaged_snapshots_are_refused<H: History>() {
    for seed in 0..DAMAGED {
        let (mut log, mut history, mut machine) = (Log::new(seed), H::default(), H::machine());
        for _ in 0..COMMANDS / 2 {
            let (place, command) = log.next(&mut history, &machine);
            machine.apply(place, &command);
        }
        let snapshot = if seed % 2 == 0 { machine.snapshot() } else { upgraded(&machine).snapshot() };
        let longer = Bytes::from([&snapshot[..], &[0]].concat());
        assert!(H::Machine::restore(&longer).is_err(), "seed {seed}");
        for len in (0..snapshot.len()).step_by(1 + snapshot.len() / CUTS) {
            assert!(H::Machine::restore(&snapshot.slice(..len)).is_err(), "seed {seed}: {len} bytes");
        }
        for _ in 0..DAMAGES {
            let at = log.rng.gen_range(0..snapshot.len());
            let mut bytes = snapshot.to_vec();
            bytes[at] = log.rng.gen();
            let bytes = Bytes::from(bytes);
            let Ok(mut other) = H::Machine::restore(&bytes) else { continue };
            assert_eq!(other.snapshot(), bytes, "seed {seed}: a second form of the same state, at {at}");
            for _ in 0..5 {
                let (place, command) = log.next(&mut history, &other);
                other.apply(place, &command);
                drop(other.snapshot());
            }
        }
    }
}

/// Loads a state from chunks of one item each. They must add up to its snapshot, and all be needed.
pub(super) fn loaded_from_chunks<S: SteppedSnapshot>(state: &S, older: Option<Arc<S>>) -> S {
    let encoded = |state: &S| {
        let mut into = bytes::BytesMut::new();
        state.encode(&mut into);
        into
    };
    let load = |chunks: &[Bytes]| {
        let mut loader = S::loader(older.clone());
        chunks.iter().try_for_each(|chunk| loader.feed(chunk))?;
        loader.finish()
    };
    let chunks = Vec::from_iter(state.chunks(1));
    assert_eq!(encoded(state), chunks.concat());
    assert!(load(&chunks[..chunks.len() - 1]).is_err(), "a chunk is missing");
    let loaded = load(&chunks).expect("it loads");
    assert_eq!(encoded(&loaded), chunks.concat());
    loaded
}
