//! The state machine of these tests: it appends batches of one record, and trims.

use crate::machine::{Applied, Command, EntryStamp, StateMachine};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::level::Level;
use balsa_common::results::{CommandResult, Rejection};
use bytes::{Buf, Bytes};

const APPEND: u8 = 1;
const TRIM: u8 = 2;
const JUMP: u8 = 3;
/// A kind of command that only a later version knows.
pub const UNKNOWN: u8 = 9;

#[derive(Clone, Default)]
pub struct Records {
    start: u64,
    tail: u64,
    /// How often it was told that the log's time jumps. No snapshot has that.
    jumps: u32,
}

/// One record, `record 3` for instance, which its producer made at so many seconds.
pub fn append(number: u64) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(), format!("record {number}"));
    let timestamp = TimestampMs(1_000 * number);
    builder.push(RecordRef { value: Some(value.as_bytes()), timestamp, ..RecordRef::default() }).unwrap();
    [&[APPEND], &builder.build()[..]].concat().into()
}

pub fn trim(offset: u64) -> Bytes {
    [&[TRIM], &offset.to_be_bytes()[..]].concat().into()
}

impl Command for Records {
    fn level_of(command: &Bytes) -> Option<Level> {
        (command[0] != UNKNOWN).then_some(Level::FIRST)
    }

    fn adds_data(command: &Bytes) -> bool {
        command[0] == APPEND
    }

    fn is_vital(command: &Bytes) -> bool {
        command[0] == TRIM
    }
}

impl StateMachine for Records {
    /// Its jumps.
    type View = u32;
    type Command = Records;

    fn apply(&mut self, _: EntryStamp, command: &Bytes) -> Applied {
        match command[0] {
            APPEND => {
                self.tail += 1;
                let result = CommandResult::Appended { offset: Offset(self.tail - 1), count: 1 };
                Applied { result, batch_at: Some(1), answer: "appended".into() }
            }
            TRIM => {
                self.start = command.slice(1..).get_u64();
                CommandResult::Done { value: self.start, extra: 0 }.into()
            }
            JUMP => {
                self.jumps += 1;
                CommandResult::Done { value: 0, extra: 0 }.into()
            }
            _ => CommandResult::Rejected(Rejection::Malformed).into(),
        }
    }

    fn level_of_snapshot(_: &Bytes) -> Level {
        Level::FIRST
    }

    fn tail(&self) -> Offset {
        Offset(self.tail)
    }

    fn log_start(&self) -> Offset {
        Offset(self.start)
    }

    fn snapshot(&self) -> Bytes {
        [self.start, self.tail].map(u64::to_be_bytes).concat().into()
    }

    fn snapshot_bytes(&self) -> usize {
        16
    }

    fn has_readers(&self) -> bool {
        true
    }

    fn restore(snapshot: &Bytes) -> Result<Records, String> {
        let mut fields = &snapshot[..];
        Ok(Records { start: fields.get_u64(), tail: fields.get_u64(), jumps: 0 })
    }

    fn jumped(&self, _: TimestampMs) -> Option<Bytes> {
        Some(Bytes::from_static(&[JUMP]))
    }

    fn view(&self) -> u32 {
        self.jumps
    }
}
