//! The form of every snapshot from feature level 7 on: tagged sections, each with one piece of the state.
//!
//! ```text
//! 128 | { tag u8 | length u32 | content } ... | 0                             ascending by tag; no content is empty
//! ```
//!
//! Each machine lists its sections in one table, `SECTIONS` in its `snapshot.rs`. **To add a piece of state, add a row
//! with the next tag.** The content of a released section never changes, because replicas of two releases hash it.
//!
//! - An encoder writes nothing while its piece is empty, and the section is then left out. So a new section changes no
//!   snapshot before a command of its level has filled it.
//! - A piece that can outgrow a chunk is a *list*, which repeats its tag for each item. Chunks end between sections.
//! - Equal states have equal bytes, and the decoder accepts no others.
//! - An unknown tag is refused. A replica that skipped it would continue without a part of its state.

use crate::codec::{ensure, DecodeError, Reader};
use crate::form;
use balsa_common::level::Level;
use balsa_group::machine::Chunks;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;

/// The first byte. No snapshot in the versioned form begins with it.
const MARK: u8 = 128;
/// The last byte. Without it, a snapshot that was cut between two sections would pass for a smaller state.
const END: u8 = 0;
/// A section's tag and length.
pub(crate) const HEAD_LEN: usize = 1 + 4;

pub(crate) type Encode<S> = fn(&S, &mut BytesMut);
pub(crate) type Decode<T> = fn(&mut T, &mut Reader<'_>) -> Result<(), DecodeError>;

/// Each call appends the next item of a list, or nothing after the last.
pub(crate) type Items<'a> = Box<dyn FnMut(&mut BytesMut) + Send + 'a>;

/// The items of a list. `put` must write at least one byte.
pub(crate) fn items<'a, I>(
    mut items: impl Iterator<Item = I> + Send + 'a,
    put: impl Fn(&mut BytesMut, I) + Send + 'a,
) -> Items<'a> {
    Box::new(move |into| {
        if let Some(item) = items.next() {
            put(into, item);
        }
    })
}

/// One piece of a state `S`. It is decoded into a `T`: the state itself, or what builds a large one.
pub(crate) struct Section<S, T = S> {
    tag: u8,
    level: Level,
    content: Content<S>,
    decode: Decode<T>,
}

enum Content<S> {
    Single { len_max: usize, encode: Encode<S> },
    List(fn(&S) -> Items<'_>),
}

impl<S, T> Section<S, T> {
    /// A section with at most `len_max` bytes of content. `decode` may rely on the sections with lower tags.
    pub const fn new(tag: u8, len_max: usize, encode: Encode<S>, decode: Decode<T>) -> Self {
        Section { tag, level: form::LEVEL, content: Content::Single { len_max, encode }, decode }
    }

    /// A list. `decode` reads one item, and must check the order. The machine bounds the size.
    pub const fn list(tag: u8, items: fn(&S) -> Items<'_>, decode: Decode<T>) -> Self {
        Section { tag, level: form::LEVEL, content: Content::List(items), decode }
    }

    /// For a section that came after level 7.
    #[cfg_attr(not(any(test, planted)), expect(dead_code, reason = "only the simulator has such a level"))]
    pub const fn since(self, level: Level) -> Self {
        Section { level, ..self }
    }
}

/// All sections of a machine.
pub(crate) struct Sections<S: 'static, T: 'static = S>(&'static [Section<S, T>]);

impl<S, T> Sections<S, T> {
    /// The first section must never be empty.
    pub const fn new(sections: &'static [Section<S, T>]) -> Self {
        let mut at = 0;
        let mut last = END;
        while at < sections.len() {
            assert!(sections[at].tag > last, "tags must ascend from 1");
            last = sections[at].tag;
            at += 1;
        }
        Sections(sections)
    }

    /// The most bytes that a snapshot takes, without its lists.
    pub const fn len_max(&self) -> usize {
        let mut at = 0;
        let mut total = [MARK, END].len();
        while at < self.0.len() {
            if let Content::Single { len_max, .. } = self.0[at].content {
                total += HEAD_LEN + len_max;
            }
            at += 1;
        }
        total
    }

    pub fn encode(&self, state: &S, into: &mut BytesMut) {
        let mut encoder = Encoder::new(self, state);
        while encoder.put_next(into) {}
    }

    /// The bytes of [`Sections::encode`]. Each chunk ends with the section that reaches `chunk_bytes`.
    pub fn chunks<'a>(&self, state: &'a S, chunk_bytes: usize) -> Chunks<'a>
    where
        S: Sync,
    {
        let mut encoder = Encoder::new(self, state);
        Box::new(std::iter::from_fn(move || {
            let mut chunk = BytesMut::with_capacity(chunk_bytes + chunk_bytes / 8);
            while encoder.put_next(&mut chunk) && chunk.len() < chunk_bytes {}
            (!chunk.is_empty()).then(|| chunk.freeze())
        }))
    }

    /// The level that a snapshot needs. With an unknown tag, that is beyond this program's.
    pub fn level_of(&self, snapshot: &Bytes) -> Level {
        let mut reader = Reader::new(snapshot);
        let mut level = form::LEVEL;
        reader.skip_if(MARK);
        while let Ok(Some((tag, _))) = read_section(&mut reader) {
            level = level.max(self.find(tag).map_or(Level(Level::NEWEST.0 + 1), |section| section.level));
        }
        level
    }

    fn find(&self, tag: u8) -> Option<&'static Section<S, T>> {
        self.0.iter().find(|section| section.tag == tag)
    }
}

impl<S> Sections<S> {
    /// Reads a whole snapshot into an empty state.
    pub fn decode(&self, snapshot: &Bytes, state: &mut S) -> Result<(), DecodeError> {
        let mut decoder = Decoder::new(self);
        decoder.read(snapshot, state)?;
        decoder.finish(state)
    }
}

/// Whether a snapshot, or its first chunk, has this form.
pub(crate) fn has_sections(snapshot: &[u8]) -> bool {
    snapshot.first() == Some(&MARK)
}

/// Appends a section unless `encode` writes nothing. Returns whether it did.
pub(crate) fn put_section(into: &mut BytesMut, tag: u8, encode: impl FnOnce(&mut BytesMut)) -> bool {
    let start = into.len();
    into.put_slice(&[tag, 0, 0, 0, 0]);
    encode(into);
    let len = u32::try_from(into.len() - start - HEAD_LEN).expect("sections are bounded");
    match len {
        0 => into.truncate(start),
        _ => into[start + 1..start + HEAD_LEN].copy_from_slice(&len.to_le_bytes()),
    }
    len > 0
}

/// The next section's tag and content; `None` at the end mark.
pub(crate) fn read_section<'a>(reader: &mut Reader<'a>) -> Result<Option<(u8, Reader<'a>)>, DecodeError> {
    let tag = reader.u8("tag of a section")?;
    if tag == END {
        return Ok(None);
    }
    let content = reader.part("section")?;
    ensure(content.peek().is_some(), || format!("section {tag} is empty"))?;
    Ok(Some((tag, content)))
}

/// Writes a snapshot one section at a time.
struct Encoder<'a, S: 'static, T: 'static> {
    state: &'a S,
    sections: std::slice::Iter<'static, Section<S, T>>,
    /// The list that is being written, and its tag.
    list: Option<(u8, Items<'a>)>,
    has_begun: bool,
    has_ended: bool,
}

impl<'a, S, T> Encoder<'a, S, T> {
    fn new(sections: &Sections<S, T>, state: &'a S) -> Self {
        Encoder { state, sections: sections.0.iter(), list: None, has_begun: false, has_ended: false }
    }

    /// Appends the next section and returns true, or else the end mark, once.
    fn put_next(&mut self, into: &mut BytesMut) -> bool {
        if !std::mem::replace(&mut self.has_begun, true) {
            into.put_u8(MARK);
        }
        loop {
            if let Some((tag, items)) = &mut self.list {
                if put_section(into, *tag, items) {
                    return true;
                }
                self.list = None;
            }
            let Some(section) = self.sections.next() else { break };
            match section.content {
                Content::List(items) => self.list = Some((section.tag, items(self.state))),
                Content::Single { len_max, encode } => {
                    let start = into.len();
                    if put_section(into, section.tag, |into| encode(self.state, into)) {
                        debug_assert!(into.len() - start <= HEAD_LEN + len_max, "section {} is too long", section.tag);
                        return true;
                    }
                }
            }
        }
        if !std::mem::replace(&mut self.has_ended, true) {
            into.put_u8(END);
        }
        false
    }
}

/// Reads a snapshot chunk by chunk.
pub(crate) struct Decoder<S: 'static, T: 'static> {
    sections: Sections<S, T>,
    has_begun: bool,
    last_tag: Option<u8>,
    has_ended: bool,
    /// The contents that were read, except for lists.
    contents: BTreeMap<u8, Vec<u8>>,
}

impl<S, T> Decoder<S, T> {
    pub fn new(sections: &Sections<S, T>) -> Self {
        let sections = Sections(sections.0);
        Decoder { sections, has_begun: false, last_tag: None, has_ended: false, contents: BTreeMap::new() }
    }

    pub fn read(&mut self, chunk: &Bytes, target: &mut T) -> Result<(), DecodeError> {
        let mut reader = Reader::new(chunk);
        if !std::mem::replace(&mut self.has_begun, true) {
            ensure(reader.skip_if(MARK), || "it has no sections".into())?;
        }
        while !self.has_ended && reader.peek().is_some() {
            match read_section(&mut reader)? {
                Some((tag, content)) => self.decode(tag, content, target)?,
                None => self.has_ended = true,
            }
        }
        reader.finish()
    }

    fn decode(&mut self, tag: u8, mut content: Reader<'_>, target: &mut T) -> Result<(), DecodeError> {
        let section = self.sections.find(tag).ok_or(DecodeError::UnknownSection { tag })?;
        let is_list = matches!(section.content, Content::List(_));
        let follows = match self.last_tag {
            None => tag == self.sections.0[0].tag,
            Some(last) => last < tag || (last == tag && is_list),
        };
        ensure(follows, || format!("section {tag} is out of order"))?;
        self.last_tag = Some(tag);
        if !is_list {
            self.contents.insert(tag, content.unread().to_vec());
        }
        (section.decode)(target, &mut content)?;
        content.finish()
    }

    /// Checks that the snapshot was complete, and that it is the one snapshot of the `state` that was built from it. No
    /// section's decoder needs to refuse an empty piece, or a second spelling of the same content.
    pub fn finish(self, state: &S) -> Result<(), DecodeError> {
        ensure(self.has_ended, || "the last sections are missing".into())?;
        let mut expected = BytesMut::new();
        for Section { tag, content, .. } in self.sections.0 {
            let Content::Single { encode, .. } = content else { continue };
            expected.clear();
            encode(state, &mut expected);
            let found = self.contents.get(tag).map_or(&[][..], Vec::as_slice);
            ensure(expected == found, || format!("section {tag} is not how this state is written"))?;
        }
        Ok(())
    }
}
