//! The assignment and subscription of a classic consumer. Balsa uses them only to describe groups.
//!
//! ```text
//! version i16 | topics i32 x { name i16 and bytes | partitions i32 x i32 } | ...          big-endian
//! ```

use super::subscribers::TopicShare;
use balsa_common::limits::{PARTITIONS_MAX, TOPIC_NAME_BYTES_MAX};
use balsa_state::consumers::Generation;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;

/// The partitions of an assignment. Other kinds of groups write something else: nothing is found in that.
#[must_use]
pub fn assigned(assignment: &Bytes) -> Vec<(String, u32)> {
    read(assignment.clone()).unwrap_or_default()
}

/// The topics that a generation's members subscribe to or are assigned. `None` if their encoding is unknown.
#[must_use]
pub fn topics_read(generation: &Generation) -> Option<BTreeSet<String>> {
    let mut topics = BTreeSet::new();
    for member in &generation.members {
        if !member.assignment.is_empty() {
            topics.extend(read(member.assignment.clone())?.into_iter().map(|(topic, _)| topic));
        }
        let mut subscription = member.brought.get(2..).unwrap_or_default();
        let count = subscription.try_get_i32().unwrap_or_default();
        topics.extend((0..count).map_while(|_| read_name(&mut subscription)));
    }
    Some(topics)
}

pub(super) fn encode_assignment(topics: &[TopicShare]) -> Bytes {
    encode(topics, |into, topic| {
        put_name(into, &topic.name);
        into.put_u32(topic.partitions.len() as u32);
        topic.partitions.iter().for_each(|partition| into.put_u32(*partition));
    })
}

/// A subscription has the same layout without the partitions.
pub(super) fn encode_subscription(topics: &[&str]) -> Bytes {
    encode(topics, |into, name| put_name(into, name))
}

fn encode<T>(topics: &[T], put: impl Fn(&mut BytesMut, &T)) -> Bytes {
    let mut into = BytesMut::new();
    into.put_i16(0);
    into.put_u32(topics.len() as u32);
    topics.iter().for_each(|topic| put(&mut into, topic));
    into.put_i32(-1); // no user data
    into.freeze()
}

fn put_name(into: &mut BytesMut, name: &str) {
    into.put_u16(name.len() as u16);
    into.put_slice(name.as_bytes());
}

fn read_name(from: &mut impl Buf) -> Option<String> {
    let len = usize::try_from(from.try_get_i16().ok()?)
        .ok()
        .filter(|len| *len <= from.remaining().min(TOPIC_NAME_BYTES_MAX))?;
    String::from_utf8(from.copy_to_bytes(len).into()).ok()
}

fn read(mut from: Bytes) -> Option<Vec<(String, u32)>> {
    let mut partitions = Vec::new();
    from.try_get_i16().ok()?;
    for _ in 0..from.try_get_i32().ok()? {
        let topic = read_name(&mut from)?;
        for _ in 0..from.try_get_i32().ok()? {
            // No cluster has more, and each takes a copy of its topic's name.
            if partitions.len() == PARTITIONS_MAX {
                return None;
            }
            partitions.push((topic.clone(), u32::try_from(from.try_get_i32().ok()?).ok()?));
        }
    }
    Some(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_read_and_nothing_else_is_taken_for_them() {
        let assignment = Bytes::from_static(b"\0\x01\0\0\0\x01\0\x02ab\0\0\0\x02\0\0\0\0\0\0\0\x07\xff\xff\xff\xff");
        assert_eq!(assigned(&assignment), [("ab".to_owned(), 0), ("ab".to_owned(), 7)]);
        assert_eq!(assigned(&assignment.slice(..20)), []);
        assert_eq!(assigned(&Bytes::from_static(b"something else")), []);
        assert_eq!(assigned(&Bytes::new()), []);
    }

    #[test]
    fn a_name_that_no_topic_can_have_is_not_copied_for_each_partition() {
        for (len, partitions) in [(TOPIC_NAME_BYTES_MAX, 1), (TOPIC_NAME_BYTES_MAX + 1, 0)] {
            let assignment = encode(&["t".repeat(len)], |into, name| {
                put_name(into, name);
                into.put_slice(&[0, 0, 0, 1, 0, 0, 0, 7]);
            });
            assert_eq!(assigned(&assignment).len(), partitions);
        }
    }

    #[test]
    fn more_partitions_than_a_cluster_can_have_are_no_assignment() {
        for (count, partitions) in [(PARTITIONS_MAX, PARTITIONS_MAX), (PARTITIONS_MAX + 1, 0)] {
            let assignment = encode(&["t"], |into, name| {
                put_name(into, name);
                into.put_u32(count as u32);
                into.put_bytes(0, 4 * count);
            });
            assert_eq!(assigned(&assignment).len(), partitions);
        }
    }
}
