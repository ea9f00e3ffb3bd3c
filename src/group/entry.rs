//! The payload of a Raft entry: the log's time and the commands that one turn coalesced.
//!
//! Commands are opaque here. The input is untrusted: a payload that cannot be decoded yields `None`, and every replica
//! applies such an entry as if it had no commands.
//!
//! ```text
//! | version = 1, u8 | zero, 3 bytes | timestamp in ms, u64 le | count, u32 le | count x { length, u32 le | command } |
//! ```

use balsa_common::ids::TimestampMs;
use balsa_common::limits::{
    ENTRY_BYTES_MAX, ENTRY_COALESCED_BYTES_MAX, ENTRY_COMMANDS_MAX, PARTITION_COMMAND_BYTES_MAX,
};
use bytes::{Buf, BufMut, Bytes, BytesMut};

const VERSION: u8 = 1;

/// Bytes before the first command.
pub const HEADER_LEN: usize = 1 + 3 + 8 + 4;
/// Bytes before each command.
pub(crate) const COMMAND_HEADER_LEN: usize = 4;

const _: () = assert!(HEADER_LEN + COMMAND_HEADER_LEN + PARTITION_COMMAND_BYTES_MAX <= ENTRY_BYTES_MAX);

/// A decoded payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Payload {
    /// The leader's stamp.
    pub timestamp: TimestampMs,
    /// The commands, in order.
    pub commands: Vec<Command>,
}

/// One command inside an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// Where in the entry's data the command's bytes begin.
    pub at: u32,
    /// The command: a slice of the entry, not a copy.
    pub bytes: Bytes,
}

/// Commands that are proposed together and share an entry; each has its own result. One alone is taken as it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commands {
    count: u32,
    /// A single command is stored without framing; several are encoded as they will be in the entry.
    data: Bytes,
}

impl From<Bytes> for Commands {
    fn from(command: Bytes) -> Commands {
        Commands { count: 1, data: command }
    }
}

impl Commands {
    /// How many there are.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Bytes that they take in an entry.
    #[must_use]
    pub(crate) fn entry_len(&self) -> usize {
        self.data.len() + if self.count == 1 { COMMAND_HEADER_LEN } else { 0 }
    }

    /// The command, if it is one alone. Several come from this node's own clients.
    #[must_use]
    pub fn alone(&self) -> Option<&Bytes> {
        (self.count == 1).then_some(&self.data)
    }

    /// Each of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = Bytes> + '_ {
        let alone = self.alone().cloned();
        let mut at = if self.count == 1 { self.data.len() } else { 0 };
        alone.into_iter().chain(std::iter::from_fn(move || take_command(&self.data, &mut at).map(|taken| taken.bytes)))
    }

    fn put_into(&self, entry: &mut BytesMut) {
        if self.count == 1 {
            entry.put_u32_le(self.data.len() as u32);
        }
        entry.put_slice(&self.data);
    }
}

/// Puts commands together.
#[derive(Default)]
pub struct CommandsBuilder {
    count: u32,
    data: BytesMut,
}

impl CommandsBuilder {
    /// Whether a command of so many bytes may join those that are there: together they must fit an entry.
    #[must_use]
    pub fn has_room(&self, len: usize) -> bool {
        let bytes = HEADER_LEN + self.data.len() + COMMAND_HEADER_LEN + len;
        self.count == 0 || (bytes <= ENTRY_COALESCED_BYTES_MAX && (self.count as usize) < ENTRY_COMMANDS_MAX)
    }

    /// Makes room for so many more bytes of commands at once.
    pub fn reserve(&mut self, count: usize, bytes: usize) {
        self.data.reserve(count * COMMAND_HEADER_LEN + bytes);
    }

    /// Adds the command that `encode` writes.
    pub fn push(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        let at = self.data.len();
        self.data.put_u32_le(0);
        encode(&mut self.data);
        let len = (self.data.len() - at - COMMAND_HEADER_LEN) as u32;
        self.data[at..at + COMMAND_HEADER_LEN].copy_from_slice(&len.to_le_bytes());
        self.count += 1;
    }

    /// Takes the collected commands, if any, and starts a new collection.
    pub fn take(&mut self) -> Option<Commands> {
        let (count, mut data) = (std::mem::take(&mut self.count), self.data.split().freeze());
        if count == 1 {
            data.advance(COMMAND_HEADER_LEN);
        }
        (count > 0).then_some(Commands { count, data })
    }
}

/// Encodes commands under one stamp.
#[must_use]
pub fn encode(timestamp: TimestampMs, commands: &[Commands]) -> Bytes {
    let len = HEADER_LEN + commands.iter().map(Commands::entry_len).sum::<usize>();
    let mut data = BytesMut::with_capacity(len);
    data.put_u8(VERSION);
    data.put_bytes(0, 3);
    data.put_u64_le(timestamp.0);
    data.put_u32_le(commands.iter().map(Commands::count).sum());
    commands.iter().for_each(|commands| commands.put_into(&mut data));
    data.freeze()
}

/// The version of a payload that a later program wrote, if it is one.
#[must_use]
pub(crate) fn later_version(data: &[u8]) -> Option<u8> {
    data.first().copied().filter(|version| *version > VERSION)
}

/// Decodes a payload that fills `data`; `None` if it does not, or breaks a bound.
#[must_use]
pub fn decode(data: &Bytes) -> Option<Payload> {
    let mut rest = &data[..];
    if rest.len() < HEADER_LEN || rest.get_u8() != VERSION {
        return None;
    }
    if rest[..3] != [0; 3] {
        return None;
    }
    rest.advance(3);
    let timestamp = TimestampMs(rest.get_u64_le());
    let count = rest.get_u32_le() as usize;
    if count > ENTRY_COMMANDS_MAX || count * COMMAND_HEADER_LEN > rest.len() {
        return None;
    }
    let mut commands = Vec::with_capacity(count);
    let mut at = HEADER_LEN;
    for _ in 0..count {
        commands.push(take_command(data, &mut at)?);
    }
    (at == data.len()).then_some(Payload { timestamp, commands })
}

/// Reads the command whose length is at `at`, and advances `at` past it. `None` if it does not fit within `data`.
fn take_command(data: &Bytes, at: &mut usize) -> Option<Command> {
    let begins = *at + COMMAND_HEADER_LEN;
    let mut len = data.get(*at..begins)?;
    let ends = begins + len.get_u32_le() as usize;
    if ends > data.len() {
        return None;
    }
    *at = ends;
    Some(Command { at: begins as u32, bytes: data.slice(begins..ends) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_has_the_bytes_its_drawing_shows() {
        let expected = b"\x01\0\0\0\x02\x01\0\0\0\0\0\0\x02\0\0\0\x02\0\0\0ab\0\0\0\0";
        assert_eq!(&encode(TimestampMs(0x0102), &apart([b"ab", b""]))[..], expected);
        assert_eq!(&encode(TimestampMs(0x0102), &[together([b"ab", b""])])[..], expected);
    }

    fn apart<const N: usize>(commands: [&'static [u8]; N]) -> Vec<Commands> {
        commands.map(|command| Bytes::from_static(command).into()).into()
    }

    fn together<const N: usize>(commands: [&'static [u8]; N]) -> Commands {
        let mut builder = CommandsBuilder::default();
        commands.iter().for_each(|command| builder.push(|into| into.put_slice(command)));
        builder.take().expect("there are some")
    }

    #[test]
    fn commands_put_together_are_the_same_ones() {
        for commands in [together([b"one"]), together([b"one", b"", b"three"])] {
            let all: Vec<Bytes> = commands.iter().collect();
            assert_eq!((all.len() as u32, &all[0][..]), (commands.count(), &b"one"[..]));
            let apart: Vec<Commands> = all.into_iter().map(Commands::from).collect();
            assert_eq!(encode(TimestampMs(7), &[commands]), encode(TimestampMs(7), &apart));
        }
        assert_eq!(together([b"one"]), Bytes::from_static(b"one").into());
        assert_eq!(CommandsBuilder::default().take(), None);
    }

    #[test]
    fn what_is_put_together_fits_an_entry() {
        let mut builder = CommandsBuilder::default();
        assert!(builder.has_room(PARTITION_COMMAND_BYTES_MAX), "one alone may be larger than others together");
        while builder.has_room(0) {
            builder.push(|_| ());
        }
        assert_eq!(builder.take().map(|commands| commands.count() as usize), Some(ENTRY_COMMANDS_MAX));
        while builder.has_room(1_000) {
            builder.push(|into| into.put_bytes(7, 1_000));
        }
        let entry = encode(TimestampMs(7), &[builder.take().expect("there are some")]);
        assert!(entry.len() <= ENTRY_COALESCED_BYTES_MAX && entry.len() + 1_004 > ENTRY_COALESCED_BYTES_MAX);
    }

    #[test]
    fn a_payload_survives_and_nothing_shorter_or_longer_decodes() {
        let commands = [Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        let data = encode(TimestampMs(7), &apart([b"one", b"two"]));
        let payload = decode(&data).expect("what was encoded decodes");
        assert_eq!(payload.timestamp, TimestampMs(7));
        for (command, expected) in payload.commands.iter().zip(&commands) {
            assert_eq!(command.bytes, *expected);
            assert_eq!(&data[command.at as usize..][..expected.len()], &expected[..]);
        }
        for len in 0..data.len() {
            assert_eq!(decode(&data.slice(..len)), None, "{len} bytes");
        }
        assert_eq!(decode(&Bytes::from([&data[..], &[0]].concat())), None);
    }

    #[test]
    fn a_count_beyond_the_bytes_takes_no_memory() {
        let mut data = BytesMut::from(&encode(TimestampMs(7), &[])[..]);
        data[12..16].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(decode(&data.freeze()), None);
    }
}
