//! The state machine of the tests of replicas and hosts. Its commands are words: `append ...`, `trim 5`, `weigh 300000`.

use crate::machine::{Applied, Chunks, Command, EntryStamp, Loader, StateMachine};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use bytes::Bytes;

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Notes {
    pub tail: u64,
    pub start: u64,
    /// Of all that was appended. A test changes it to make a state differ.
    pub sum: u64,
    /// How many bytes its snapshot has at least.
    pub weight: u64,
    /// Not zero if nobody reads its log; 2 if it is also stored in snapshot files.
    pub unread: u64,
    /// How often it was told that the log's time jumps.
    pub jumps: u64,
    /// The level of its snapshots, if that is not the first.
    pub level: u64,
    /// Not zero if a restart must find it again without the other replicas.
    pub kept: u64,
}

impl Command for Notes {
    fn level_of(command: &Bytes) -> Option<Level> {
        let level = if command.starts_with(b"level") { Level::NEWEST } else { Level::FIRST };
        Some(level).filter(|_| !command.starts_with(b"unknown"))
    }

    fn batch_at(command: &Bytes) -> Option<u32> {
        command.starts_with(b"append").then_some(0)
    }

    fn adds_data(command: &Bytes) -> bool {
        command.starts_with(b"append")
    }

    fn is_vital(command: &Bytes) -> bool {
        command.starts_with(b"trim")
    }
}

impl StateMachine for Notes {
    type View = ();
    type Command = Notes;

    fn apply(&mut self, _: EntryStamp, command: &Bytes) -> Applied {
        let (word, rest) = std::str::from_utf8(command).unwrap().split_once(' ').unwrap();
        let field = match word {
            "append" => {
                self.sum = self.sum.wrapping_mul(31).wrapping_add(rest.len() as u64);
                self.tail += 1;
                return CommandResult::Appended { offset: Offset(self.tail - 1), count: 1 }.into();
            }
            "say" => {
                let result = CommandResult::Done { value: self.tail, extra: 0 };
                return Applied { answer: rest.to_owned().into(), ..result.into() };
            }
            "keep" => &mut self.kept,
            "trim" => &mut self.start,
            "weigh" => &mut self.weight,
            "unread" => &mut self.unread,
            "jumped" => &mut self.jumps,
            "level" => &mut self.level,
            _ => panic!("{word} is no command"),
        };
        *field = rest.parse().unwrap();
        CommandResult::Done { value: self.tail, extra: 0 }.into()
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        Notes::restore(snapshot).map_or(Level::FIRST, |notes| Level(notes.level as u32).max(Level::FIRST))
    }

    fn tail(&self) -> Offset {
        Offset(self.tail)
    }

    fn log_start(&self) -> Offset {
        Offset(self.start)
    }

    fn snapshot(&self) -> Bytes {
        let fields = [self.tail, self.start, self.sum, self.weight, self.unread, self.jumps, self.level, self.kept];
        let mut bytes = vec![0; self.snapshot_bytes()];
        bytes[..FIELDS_BYTES].copy_from_slice(&fields.map(u64::to_le_bytes).concat());
        bytes.into()
    }

    fn snapshot_bytes(&self) -> usize {
        FIELDS_BYTES.max(self.weight as usize)
    }

    fn is_large(&self) -> bool {
        self.unread == 2
    }

    fn chunks(&self) -> Chunks<'_> {
        Box::new(Vec::from_iter(self.snapshot().chunks(1 << 20).map(Bytes::copy_from_slice)).into_iter())
    }

    fn loader(_: Option<&Notes>) -> Option<Box<dyn Loader<Notes>>> {
        Some(Box::new(Vec::<u8>::new()))
    }

    fn has_readers(&self) -> bool {
        self.unread == 0
    }

    fn must_not_go_back(&self) -> bool {
        self.kept > 0
    }

    fn jumped(&self, _: TimestampMs) -> Option<Bytes> {
        Some(format!("jumped {}", self.jumps + 1).into())
    }

    /// A state that a test has put at level 2 asks for level 3.
    fn upgrade(&self) -> Option<Bytes> {
        (self.level == 2).then(|| "level 3".into())
    }

    fn restore(snapshot: &Bytes) -> Result<Notes, String> {
        let fields = snapshot.get(..FIELDS_BYTES).ok_or("it is too short")?;
        let field = |at: usize| u64::from_le_bytes(fields[8 * at..][..8].try_into().unwrap());
        let [tail, start, sum, weight, unread, jumps, level, kept] = std::array::from_fn(field);
        Ok(Notes { tail, start, sum, weight, unread, jumps, level, kept })
    }

    fn view(&self) {}
}

impl Loader<Notes> for Vec<u8> {
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Notes, String> {
        Notes::restore(&Bytes::from(*self))
    }
}

const FIELDS_BYTES: usize = 8 * 8;
