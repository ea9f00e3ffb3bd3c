//! A snapshot: three parts with a newline between them. Pure.
//!
//! ```text
//! {"format":1,"topic":"<id>","offset":812,"time":1766700000000,"version":2}    the checkpoint
//! {"checkpoints":...,"sessions":...}                                           what Balsa keeps beside the state
//! ...                                                                          what `StateMachine::snapshot` wrote
//! ```
//!
//! Its digest is the BLAKE3 hash of all three.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const FORMAT: u32 = 1;
/// Characters of a value in a sentence.
const SHOWN_CHARS: usize = 200;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Head {
    format: u32,
    /// The id of the log's topic: one that is created again under the same name has another.
    pub topic: String,
    /// The offset and the time of the checkpoint's note.
    pub offset: u64,
    pub time: u64,
    pub version: u32,
}

#[derive(Clone, Debug)]
pub struct Snapshot {
    pub head: Head,
    pub digest: String,
    pub bytes: Bytes,
}

impl Head {
    pub fn new(topic: &str, offset: u64, time: u64, version: u32) -> Head {
        Head { format: FORMAT, topic: topic.to_owned(), offset, time, version }
    }
}

impl Snapshot {
    pub fn of(head: Head, books: &[u8], state: &[u8]) -> Snapshot {
        let line = serde_json::to_vec(&head).expect("a head is numbers and text");
        let bytes = Bytes::from([&line[..], books, state].join(&b'\n'));
        Snapshot { head, digest: digest(&bytes), bytes }
    }

    /// `None` unless the bytes have this digest, and a format that we know.
    pub fn checked(bytes: Bytes, expected: &str) -> Option<Snapshot> {
        let head: Head = serde_json::from_slice(bytes.split(|byte| *byte == b'\n').next()?).ok()?;
        (head.format == FORMAT && digest(&bytes) == expected).then(|| Snapshot { head, digest: expected.into(), bytes })
    }

    /// As a file holds it: behind a line with its digest.
    pub fn to_file(&self) -> Vec<u8> {
        [self.digest.as_bytes(), &self.bytes].join(&b'\n')
    }

    pub fn from_file(file: &Bytes) -> Option<Snapshot> {
        let end = file.iter().position(|byte| *byte == b'\n')?;
        Snapshot::checked(file.slice(end + 1..), std::str::from_utf8(&file[..end]).ok()?)
    }

    /// What Balsa keeps, and the machine's state.
    pub fn parts(&self) -> (&[u8], &[u8]) {
        let mut parts = self.bytes.splitn(3, |byte| *byte == b'\n').skip(1);
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    }
}

pub fn digest(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex().to_string()
}

/// With sorted keys, whatever order a map has, and whatever features of `serde_json` the program has switched on.
pub fn sorted(value: &impl Serialize) -> serde_json::Result<Value> {
    let mut value = serde_json::to_value(value)?;
    value.sort_all_objects();
    Ok(value)
}

pub(crate) fn canonical(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&sorted(value)?)
}

/// Where two states differ first, in words: `.balances.ann is 5 in one and 7 in the other`.
pub fn difference(one: &[u8], other: &[u8], [first, second]: [&str; 2]) -> String {
    let values = serde_json::from_slice::<Value>(one).and_then(|one| Ok((one, serde_json::from_slice(other)?)));
    match values {
        Ok((one, other)) if one != other => {
            let (path, one, other) = first_difference(Some(&one), Some(&other));
            let shown = |value: Option<&Value>| value.map_or("missing".into(), |value| short(&value.to_string()));
            format!("state{path} is {} {first} and {} {second}", shown(one), shown(other))
        }
        _ => format!("the snapshots differ at byte {}", one.iter().zip(other).take_while(|(a, b)| a == b).count()),
    }
}

fn first_difference<'a>(
    one: Option<&'a Value>,
    other: Option<&'a Value>,
) -> (String, Option<&'a Value>, Option<&'a Value>) {
    let within = match (one, other) {
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            let key = a.keys().chain(b.keys()).find(|key| a.get(*key) != b.get(*key));
            key.map(|key| (format!(".{}", key.escape_debug()), a.get(key), b.get(key)))
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            let at = (0..a.len().max(b.len())).find(|at| a.get(*at) != b.get(*at));
            at.map(|at| (format!("[{at}]"), a.get(at), b.get(at)))
        }
        _ => None,
    };
    let Some((step, one, other)) = within else { return (String::new(), one, other) };
    let (path, one, other) = first_difference(one, other);
    (step + &path, one, other)
}

/// What to add to the reason why JSON can't be read back.
pub fn null_hint(cause: &str) -> &'static str {
    match cause.contains("null") {
        true => ". JSON writes a NaN or an infinity as null: look for a float that can become one",
        false => "",
    }
}

/// The beginning of a long text.
pub fn short(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
