//! A reader's position in a partition: an offset, and the log history that it refers to.

use super::{log_client, Client, ClientError};
use balsa_common::ids::Offset;
use balsa_common::wire;
use std::fmt;
use std::str::FromStr;

/// Where a reader continues in a partition.
///
/// A restore or a recovery assigns offsets again, so an offset alone may name other records afterwards. The server refuses a
/// bookmark unless the records before it are the ones that the reader has seen. Store it as text, together with what you
/// derived from those records: [`Subscription::bookmark`](super::Subscription::bookmark) gives it, and
/// [`Subscription::resume`](super::Subscription::resume) takes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Bookmark {
    #[doc(hidden)]
    pub offset: Offset,
    /// The id of the partition's history; zero if it is unknown.
    #[doc(hidden)]
    pub history: u64,
    /// The hash chain at the record before `offset`; zero if it is unknown.
    #[doc(hidden)]
    pub hash: u64,
}

/// A text is no [`Bookmark`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a bookmark is an offset, optionally followed by ~ and 32 hexadecimal digits")]
#[non_exhaustive]
pub struct BookmarkError;

impl Bookmark {
    /// An offset in whichever history the partition has.
    #[must_use]
    pub fn at(offset: Offset) -> Bookmark {
        Bookmark { offset, history: 0, hash: 0 }
    }

    /// The first offset that the reader has not seen.
    #[must_use]
    pub fn offset(&self) -> Offset {
        self.offset
    }
}

impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}~{:016x}{:016x}", self.offset.0, self.history, self.hash)
    }
}

impl FromStr for Bookmark {
    type Err = BookmarkError;

    fn from_str(text: &str) -> Result<Bookmark, BookmarkError> {
        let (offset, mark) = match text.trim().split_once('~') {
            Some((offset, mark)) if mark.len() == 32 => (offset, u128::from_str_radix(mark, 16)),
            _ => (text.trim(), Ok(0)),
        };
        let (offset, mark) = offset.parse().ok().zip(mark.ok()).ok_or(BookmarkError)?;
        Ok(Bookmark { offset: Offset(offset), history: (mark >> 64) as u64, hash: mark as u64 })
    }
}

impl From<wire::Bookmark> for Bookmark {
    fn from(wire::Bookmark { offset, history, hash }: wire::Bookmark) -> Bookmark {
        Bookmark { offset: Offset(offset), history, hash }
    }
}

impl Bookmark {
    /// Another place in the same history.
    #[doc(hidden)]
    pub fn moved(self, offset: Offset, hash: u64) -> Bookmark {
        Bookmark { offset, hash, ..self }
    }

    #[doc(hidden)]
    pub fn to_wire(self) -> wire::Bookmark {
        wire::Bookmark { offset: self.offset.0, history: self.history, hash: self.hash }
    }
}

impl Client {
    /// Where a partition starts and ends. If there is a bookmark, the server checks it, and returns it with what it can add.
    #[doc(hidden)]
    pub async fn ask_tail(
        &self,
        (topic, partition): (&str, u32),
        stale: bool,
        bookmark: Option<Bookmark>,
    ) -> Result<wire::TailResponse, ClientError> {
        let request =
            wire::TailRequest { topic: topic.to_string(), partition, stale, bookmark: bookmark.map(Bookmark::to_wire) };
        let call = |channel, request| async move { log_client(channel).tail(request).await };
        let answer = self.ask(Some((topic, partition)), request, call).await?;
        self.learn(topic, partition, answer.leader.as_ref());
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::random::Random;

    #[test]
    fn a_bookmark_is_read_from_its_text_and_from_a_plain_offset() {
        let golden = Bookmark { offset: Offset(12), history: 0xab, hash: u64::MAX };
        assert_eq!(golden.to_string(), "12~00000000000000abffffffffffffffff");
        let mut random = Random::new(1);
        for _ in 0..100 {
            let bookmark = Bookmark { offset: Offset(random.draw()), history: random.draw(), hash: random.draw() };
            assert_eq!(format!("{bookmark}\r\n").parse(), Ok(bookmark));
        }
        assert_eq!("7".parse(), Ok(Bookmark::at(Offset(7))));
        for text in
            ["", "x", "-1", "7~", "7~ab", "~00000000000000abffffffffffffffff", "7~00000000000000abfffffffffffffffg"]
        {
            assert_eq!(text.parse::<Bookmark>(), Err(BookmarkError), "{text}");
        }
    }
}
