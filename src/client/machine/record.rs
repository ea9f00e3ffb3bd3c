//! The records in a machine's log: commands, and notes through which copies coordinate. Pure.
//!
//! Duplicates are harmless, except for commands without a session.

use balsa_batch::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The header of a command in a session: `SESSION:NUMBER:DONE_BELOW`.
const CALL: &str = "balsa.call";
/// A second header of such a command: the version that brought it. Libraries before 0.4.0 write none.
const VERSION: &str = "balsa.version";
/// The header of a note.
const NOTE: &str = "balsa.note";

/// Names a call, through all its retries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CallId {
    /// See [`session_of`].
    pub session: u64,
    pub number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Call {
    pub id: CallId,
    /// The caller asks for no lower number again.
    pub done_below: u64,
    /// What `version_of` said in the program that sent it.
    pub version: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Note {
    /// Opens a session. The first record of a log also sets its version.
    Open { version: u32, salt: u16 },
    /// From here on this version holds.
    Version(u32),
    /// Every copy takes a snapshot here. It counts only right after the checkpoint that it names.
    Checkpoint { after: Option<u64> },
    /// What a copy had at a checkpoint.
    Digest { checkpoint: u64, report: Report },
    /// A checkpoint's snapshot is in the snapshot topic, at offset `from` or later.
    Shared { checkpoint: u64, digest: String, from: u64 },
    /// A copy has applied all commands of foreign producers in these ranges of offsets. It changes no state.
    Applied(Vec<Range<u64>>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub copy: String,
    /// Which start of it.
    pub life: u32,
    pub digest: String,
    /// The copy has the snapshot in a synced file.
    pub stored: bool,
    /// The newest version that its program knows.
    pub knows: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Entry {
    Command {
        call: Option<Call>,
        json: Bytes,
    },
    Note(Note),
    /// It has one of our headers, and makes no sense. Every copy passes over it.
    Junk,
}

/// A record before it is appended.
#[derive(Clone, Debug)]
pub(super) struct Unsent {
    pub header: (&'static str, String),
    pub second_header: Option<(&'static str, String)>,
    pub value: Bytes,
}

impl Unsent {
    pub fn command(Call { id, done_below, version }: Call, json: Bytes) -> Unsent {
        let second_header = version.map(|version| (VERSION, version.to_string()));
        Unsent { header: (CALL, format!("{}:{}:{done_below}", id.session, id.number)), second_header, value: json }
    }

    pub fn note(note: &Note) -> Unsent {
        let value = serde_json::to_vec(note).expect("a note is numbers and text");
        Unsent { header: (NOTE, String::new()), second_header: None, value: value.into() }
    }
}

/// The session that a note opens. The salt tells it from one at the same offset in a log that was restored or created again.
/// It has 53 bits, which every reader of JSON keeps.
pub(super) fn session_of(offset: u64, salt: u16) -> u64 {
    (offset % (1 << 37)) << 16 | u64::from(salt)
}

/// The text of a record's header.
pub(super) fn header(record: &Record, name: &str) -> Option<String> {
    let header = record.headers.clone().find(|header| header.key == name.as_bytes())?;
    Some(String::from_utf8_lossy(&header.value.unwrap_or_default()).into_owned())
}

impl From<&Record> for Entry {
    fn from(record: &Record) -> Entry {
        let json = record.value.clone().unwrap_or_default();
        if let Some(text) = header(record, CALL) {
            let version = header(record, VERSION).and_then(|text| text.parse().ok());
            return parse_call(&text, version).map_or(Entry::Junk, |call| Entry::Command { call: Some(call), json });
        }
        match header(record, NOTE) {
            Some(_) => serde_json::from_slice(&json).map_or(Entry::Junk, Entry::Note),
            None => Entry::Command { call: None, json },
        }
    }
}

fn parse_call(text: &str, version: Option<u32>) -> Option<Call> {
    let mut numbers = text.splitn(3, ':').map(|number| number.parse().ok());
    let id = CallId { session: numbers.next()??, number: numbers.next()?? };
    Some(Call { id, done_below: numbers.next()??, version })
}
