//! Message indexes, by which a record names its message in the file.
//!
//! A payload starts with a count and that many indexes, all zigzag varints. A count of zero stands for the first message.
//!
//! A map field declares a nested message too, its *entry*. `protoc` counts it, and so do the clients that use its
//! descriptors. Confluent's registry and its Java clients count only the messages that the stored text spells out. The two
//! agree unless a `map<K, V>` precedes a nested message. So an entry that was submitted as a message stays one where it has
//! that position.
//!
//! A text that still has such a map field is *disputed*. Balsa then follows Confluent, and marks the text with a comment.
//! Release 0.4.0 folded all entries, counted them, and wrote no comment.

use super::{descriptor, join, ProtobufSchema};
use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use std::collections::BTreeSet;

const MARK: &str = "// Message indexes do not count map fields.\n";

/// A stored text without the comment that says how its messages are counted.
#[must_use]
pub fn unmarked(text: &str) -> &str {
    text.strip_prefix(MARK).unwrap_or(text)
}

pub(super) fn marked(text: &str) -> String {
    [MARK, unmarked(text)].concat()
}

/// Whether a map field precedes a nested message in a canonical text. This parses nothing.
#[must_use]
pub fn has_disputed_indexes(text: &str) -> bool {
    let mut indents_of_maps = Vec::new();
    text.lines().any(|line| {
        let statement = line.trim_start();
        let indent = line.len() - statement.len();
        while indents_of_maps.pop_if(|deeper| *deeper > indent).is_some() {}
        indents_of_maps.extend(statement.starts_with("map<").then_some(indent));
        statement.starts_with("message ") && indents_of_maps.last() == Some(&indent)
    })
}

/// Whether release 0.4.0 has stored the text without the entries that its producers may count.
#[must_use]
pub fn has_unknown_indexes(text: &str) -> bool {
    !text.starts_with(MARK) && has_disputed_indexes(text)
}

impl ProtobufSchema {
    fn counted(&self, parent: &MessageDescriptor, counts_folded: bool) -> Vec<MessageDescriptor> {
        parent.child_messages().filter(|child| counts_folded || !self.folded.contains(child.full_name())).collect()
    }

    /// The messages that a payload's indexes can mean, the usual one first, and the bytes after the indexes.
    pub(super) fn messages_at<'a>(&self, payload: &'a [u8]) -> (Vec<MessageDescriptor>, &'a [u8]) {
        let mut found =
            Vec::from_iter([self.counts_folded, !self.counts_folded].into_iter().filter_map(|counts_folded| {
                let mut body = payload;
                Some((self.read_indexes(&mut body, counts_folded)?, body))
            }));
        // No producer writes an entry as a record.
        found.retain(|(message, _)| !message.is_map_entry());
        found.dedup();
        match (found.first(), payload) {
            (Some(&(_, body)), _) => (found.into_iter().map(|(message, _)| message).collect(), body),
            // The KafkaJS client omits the indexes. Its payload starts with a field's tag, which is at least 8.
            (None, [8..=u8::MAX, ..]) => (self.file.messages().take(1).collect(), payload),
            (None, _) => (Vec::new(), payload),
        }
    }

    fn read_indexes(&self, payload: &mut &[u8], counts_folded: bool) -> Option<MessageDescriptor> {
        let mut next = || usize::try_from(decode_varint(payload).ok().filter(|zigzag| zigzag & 1 == 0)? >> 1).ok();
        let count = next()?;
        let outermost = self.file.messages().nth(if count == 0 { 0 } else { next()? })?;
        (1..count).try_fold(outermost, |message, _| self.counted(&message, counts_folded).into_iter().nth(next()?))
    }

    pub(super) fn indexes_of(&self, message: &MessageDescriptor) -> Vec<u8> {
        let index = |message: MessageDescriptor| {
            let siblings = match message.parent_message() {
                Some(parent) => self.counted(&parent, self.counts_folded),
                None => self.file.messages().collect(),
            };
            siblings.iter().take_while(|sibling| **sibling != message).count() as u64
        };
        let indexes =
            Vec::from_iter(std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message).map(index));
        if indexes == [0] {
            return vec![0];
        }
        let mut bytes = Vec::new();
        encode_varint((indexes.len() as u64) << 1, &mut bytes);
        indexes.iter().rev().for_each(|index| encode_varint(index << 1, &mut bytes));
        bytes
    }
}

/// Gives the messages of a descriptor the indexes that they have in Confluent's count. `scope` is its full name.
pub(super) fn move_folded_last(parent: &mut DynamicMessage, scope: &str, folded: &BTreeSet<String>) {
    let name = if parent.has_field_by_name("message_type") { "message_type" } else { "nested_type" };
    let Some(Value::List(messages)) = parent.get_field_by_name_mut(name) else { return };
    let full_name = |message: &DynamicMessage| join(scope, &descriptor::text(message, "name"));
    messages.sort_by_cached_key(|message| message.as_message().is_some_and(|it| folded.contains(&full_name(it))));
    for message in messages.iter_mut().filter_map(Value::as_message_mut) {
        move_folded_last(message, &full_name(message), folded);
    }
}
