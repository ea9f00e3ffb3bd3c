//! Sets of resource names: a single name, a prefix, or a range. Each set has one canonical form, regardless of the tool
//! that created it.

use bytes::Bytes;
use std::fmt;

/// In etcd's requests: no end, and also the first key there can be.
const ZERO: Bytes = Bytes::from_static(&[0]);

/// Names of topics or groups, or keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Names {
    One(Bytes),
    Prefix(Bytes),
    /// Half-open; `None` has no end. Invariant: no prefix says the same.
    Range(Bytes, Option<Bytes>),
}

impl Names {
    pub const ALL: Names = Names::Prefix(Bytes::new());

    #[must_use]
    pub fn one(name: &str) -> Names {
        Names::One(Bytes::copy_from_slice(name.as_bytes()))
    }

    /// Keys as etcd's requests name them: no end stands for one key, one zero byte for all keys from the start on.
    #[must_use]
    pub fn from_range(start: &[u8], end: &[u8]) -> Names {
        let first = Bytes::copy_from_slice(start);
        match (start, end) {
            (_, []) => Names::One(first),
            ([] | [0], [0]) => Names::ALL,
            _ if behind(start).unwrap_or(ZERO) == end => Names::Prefix(first),
            (_, [0]) => Names::Range(first, None),
            _ => Names::Range(first, Some(Bytes::copy_from_slice(end))),
        }
    }

    /// The reverse of [`Names::from_range`].
    #[must_use]
    pub fn to_range(&self) -> (Bytes, Bytes) {
        match self {
            Names::One(key) => (key.clone(), Bytes::new()),
            Names::Prefix(prefix) if prefix.is_empty() => (ZERO, ZERO),
            _ => (self.start().clone(), self.end().unwrap_or(ZERO)),
        }
    }

    /// The first name.
    #[must_use]
    pub fn start(&self) -> &Bytes {
        let (Names::One(start) | Names::Prefix(start) | Names::Range(start, _)) = self;
        start
    }

    /// The first name behind all of them, if there is one.
    #[must_use]
    pub fn end(&self) -> Option<Bytes> {
        match self {
            Names::One(name) => Some([name, &[0][..]].concat().into()),
            Names::Prefix(prefix) => behind(prefix),
            Names::Range(_, end) => end.clone(),
        }
    }

    #[must_use]
    pub fn contains(&self, name: &[u8]) -> bool {
        match self {
            Names::One(one) => one == name,
            Names::Prefix(prefix) => name.starts_with(prefix),
            Names::Range(start, end) => **start <= *name && end.as_ref().is_none_or(|end| *name < **end),
        }
    }

    /// Whether it is one name that is printed like a prefix or a range.
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        let Names::One(name) = self else { return false };
        name.ends_with(b"*") || (name.starts_with(b"[") && name.ends_with(b")") && name.contains(&b','))
    }

    /// Whether the two sets overlap.
    #[must_use]
    pub fn overlaps(&self, other: &Names) -> bool {
        self.contains(other.start()) || other.contains(self.start())
    }

    /// Whether `parts` together cover all of these names. An empty range counts as its start.
    #[must_use]
    pub fn is_covered_by<'a>(&self, mut parts: impl Iterator<Item = &'a Names>) -> bool {
        if let Names::One(name) = self {
            return parts.any(|part| part.contains(name));
        }
        let mut parts: Vec<&Names> = parts.collect();
        parts.sort_by_key(|part| part.start());
        // No name is empty: a range from the first key on reaches as low as the empty prefix.
        let (mut next, end) = (self.start().clone().max(ZERO), self.end());
        for part in parts {
            if part.contains(&next) {
                match part.end() {
                    Some(reached) if end.as_ref().is_none_or(|end| reached < *end) => next = reached,
                    _ => return true,
                }
            }
        }
        false
    }
}

/// The first name behind all that begin with a prefix, if there is one.
#[must_use]
pub fn behind(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}

/// Uses the command line's syntax. Control characters are escaped, because untrusted clients choose names and terminals
/// display them.
impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |name: &Bytes| match std::str::from_utf8(name) {
            Ok(text) if !text.contains(char::is_control) => text.to_owned(),
            _ => name.escape_ascii().to_string(),
        };
        match self {
            Names::One(name) => write!(f, "{}", text(name)),
            Names::Prefix(prefix) => write!(f, "{}*", text(prefix)),
            Names::Range(start, end) => write!(f, "[{},{})", text(start), end.as_ref().map(text).unwrap_or_default()),
        }
    }
}
