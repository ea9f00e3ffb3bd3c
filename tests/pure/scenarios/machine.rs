//! The state machine of the scenarios: a list of records. A record `bad...` is refused. It is told of jumps of the log's time
//! with a record.

use balsa::common::level::Level;
use balsa::common::results::{CommandResult, Rejection};
use balsa::group::machine::{Applied, Command, EntryStamp, StateMachine};
use balsa::ids::{Offset, TimestampMs};
use bytes::Bytes;

/// See the module's text.
#[derive(Clone, Default)]
pub struct Records(pub Vec<String>);

impl Command for Records {
    fn level_of(command: &Bytes) -> Option<Level> {
        (!command.starts_with(b"later")).then_some(Level::FIRST)
    }

    fn adds_data(_: &Bytes) -> bool {
        true
    }

    fn is_vital(_: &Bytes) -> bool {
        false
    }
}

impl StateMachine for Records {
    type Command = Records;
    type View = usize;

    fn apply(&mut self, _: EntryStamp, command: &Bytes) -> Applied {
        let text = String::from_utf8_lossy(command).into_owned();
        let result = if text.starts_with("bad") {
            CommandResult::Rejected(Rejection::Malformed)
        } else {
            self.0.push(text);
            CommandResult::Appended { offset: Offset(self.0.len() as u64 - 1), count: 1 }
        };
        result.into()
    }

    fn level_of_snapshot(_: &Bytes) -> Level {
        Level::FIRST
    }

    fn log_start(&self) -> Offset {
        Offset::ZERO
    }

    fn tail(&self) -> Offset {
        Offset(self.0.len() as u64)
    }

    fn snapshot(&self) -> Bytes {
        Bytes::from(self.0.join("\n"))
    }

    fn snapshot_bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    fn has_readers(&self) -> bool {
        true
    }

    fn jumped(&self, from: TimestampMs) -> Option<Bytes> {
        Some(format!("jump-from-{from}").into())
    }

    fn restore(snapshot: &Bytes) -> Result<Self, String> {
        let text = std::str::from_utf8(snapshot).map_err(|error| error.to_string())?;
        Ok(Records(text.lines().map(str::to_owned).collect()))
    }

    fn view(&self) -> usize {
        self.0.len()
    }
}
