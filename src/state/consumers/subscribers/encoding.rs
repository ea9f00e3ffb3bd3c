//! The encoding of subscribers, in commands and snapshots.
//!
//! ```text
//! change       id | 0 | version u64                  removes the member
//!              id | 1 | replaces | member            stores it
//! member       version u64 | topics below u64 | instance | rack | client | host | assignor | pattern
//!              | rebalance ms u32 | epoch u32 | previous epoch u32 | away u8
//!              | names u32 x name | matched u32 x topic id [16]
//!              | partitions u32 x { topic id [16] | partition u32 | since u32 | revoking u8 }
//! subscribers  epoch u32; unless it is zero: changed u64 | protocol u8 | members u32 x { id | member }
//! ```
//!
//! All lists ascend. The protocol that was used last is 0 for classic, 1 for consumer, and 2 for share.

use super::{Ownership, Subscriber, SubscriberChange, Subscribers, TopicSelection};
use crate::codec::{ensure, put_numbers, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{GroupId, TopicId};
use balsa_common::limits::{CONSUMER_NAME_BYTES_MAX, TOPIC_NAME_BYTES_MAX, TOPIC_PATTERN_BYTES_MAX};
use bytes::{BufMut, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

const MEMBER_LEN_MIN: usize = 2 * 8 + 6 * text_len(0) + 3 * 4 + 1 + 3 * 4;
const PARTITION_LEN: usize = 16 + 4 + 4 + 1;
const SUBSCRIBERS_LEN_MIN: usize = 4 + 8 + 1 + 4;
const PROTOCOL_SHARE: u8 = 2;

fn read_name(reader: &mut Reader<'_>, field: &'static str) -> Result<Arc<str>, DecodeError> {
    reader.text(field, CONSUMER_NAME_BYTES_MAX)
}

fn read_ascending<K: Ord, V>(
    reader: &mut Reader<'_>,
    field: &'static str,
    read: impl Fn(&mut Reader<'_>) -> Result<(K, V), DecodeError>,
) -> Result<BTreeMap<K, V>, DecodeError> {
    let mut all = BTreeMap::new();
    for _ in 0..reader.u32(field)? {
        let (key, value) = read(reader)?;
        ensure(all.last_key_value().is_none_or(|(last, _)| *last < key), || format!("{field} are out of order"))?;
        all.insert(key, value);
    }
    Ok(all)
}

impl Subscriber {
    fn texts(&self) -> [&str; 6] {
        [&self.instance, &self.rack, &self.client, &self.host, &self.selection.assignor, &self.selection.pattern]
    }

    /// Its size in a snapshot.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let texts: usize = self.texts().into_iter().map(str::len).sum();
        let names: usize = self.selection.names.iter().map(|name| text_len(name.len())).sum();
        let lists = names + 16 * self.selection.matched.len() + PARTITION_LEN * self.partitions.len();
        text_len(id.len()) + MEMBER_LEN_MIN + texts + lists
    }

    fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.version, self.topics_below.0]);
        self.texts().into_iter().for_each(|text| put_text(into, text));
        [self.rebalance_ms, self.epoch, self.previous_epoch].into_iter().for_each(|number| into.put_u32_le(number));
        into.put_u8(self.is_away.into());
        into.put_u32_le(self.selection.names.len() as u32);
        self.selection.names.iter().for_each(|name| put_text(into, name));
        into.put_u32_le(self.selection.matched.len() as u32);
        self.selection.matched.iter().for_each(|topic| into.put_slice(&topic.0));
        into.put_u32_le(self.partitions.len() as u32);
        for ((topic, partition), held) in &self.partitions {
            into.put_slice(&topic.0);
            into.put_u32_le(*partition);
            into.put_u32_le(held.since);
            into.put_u8(held.is_revoking.into());
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Subscriber, DecodeError> {
        let mut member = Subscriber {
            version: reader.u64("version of a member")?,
            topics_below: GroupId(reader.u64("topics below")?),
            instance: read_name(reader, "instance")?,
            rack: read_name(reader, "rack")?,
            client: read_name(reader, "client")?,
            host: read_name(reader, "host")?,
            selection: TopicSelection {
                assignor: read_name(reader, "assignor")?,
                pattern: reader.text("pattern", TOPIC_PATTERN_BYTES_MAX)?,
                ..TopicSelection::default()
            },
            rebalance_ms: reader.u32("rebalance timeout")?,
            epoch: reader.u32("member epoch")?,
            previous_epoch: reader.u32("previous epoch")?,
            is_away: reader.flag("away")?,
            partitions: BTreeMap::new(),
        };
        ensure(member.previous_epoch < member.epoch, || "a member's epoch is not above its previous one".into())?;
        let names = read_ascending(reader, "topics", |it| Ok((it.text("topic", TOPIC_NAME_BYTES_MAX)?, ())))?;
        let matched = read_ascending(reader, "matched topics", |it| Ok((TopicId(it.array("topic id")?), ())))?;
        (member.selection.names, member.selection.matched) =
            (names.into_keys().collect(), matched.into_keys().collect());
        member.partitions = read_ascending(reader, "partitions", |it| {
            let partition = (TopicId(it.array("topic id")?), it.u32("partition")?);
            Ok((partition, Ownership { since: it.u32("assignment epoch")?, is_revoking: it.flag("revoking")? }))
        })?;
        Ok(member)
    }
}

impl SubscriberChange {
    pub(in crate::consumers) fn encode(&self, into: &mut BytesMut) {
        match self {
            SubscriberChange::Remove { id, version } => {
                put_text(into, id);
                into.put_u8(0);
                into.put_u64_le(*version);
            }
            SubscriberChange::Set { id, replaces, member } => {
                put_text(into, id);
                into.put_u8(1);
                put_text(into, replaces);
                member.encode(into);
            }
        }
    }

    pub(in crate::consumers) fn decode(reader: &mut Reader<'_>) -> Result<SubscriberChange, DecodeError> {
        let id = read_name(reader, "member")?;
        if !reader.flag("kind of change")? {
            return Ok(SubscriberChange::Remove { id, version: reader.u64("version of a member")? });
        }
        Ok(SubscriberChange::Set {
            id,
            replaces: read_name(reader, "member")?,
            member: Subscriber::decode(reader)?.into(),
        })
    }
}

impl Subscribers {
    /// Their size in a snapshot. A group that never had any counts as it did in earlier releases.
    pub(in crate::consumers) fn bytes(&self) -> usize {
        match self.epoch {
            0 => 0,
            _ => SUBSCRIBERS_LEN_MIN + self.members_bytes,
        }
    }

    /// Encodes everything up to the number of members. A chunk may end after it, and after each member.
    pub(in crate::consumers) fn encode_header(&self, into: &mut BytesMut) {
        into.put_u32_le(self.epoch);
        if self.epoch != 0 {
            into.put_u64_le(self.changed);
            into.put_u8(if self.is_share { PROTOCOL_SHARE } else { self.are_latest.into() });
            into.put_u32_le(self.members.len() as u32);
        }
    }

    pub(in crate::consumers) fn encode_member(into: &mut BytesMut, id: &str, member: &Subscriber) {
        put_text(into, id);
        member.encode(into);
    }

    /// Also returns how many members follow.
    pub(in crate::consumers) fn decode_header(reader: &mut Reader<'_>) -> Result<(Self, u32), DecodeError> {
        let epoch = reader.u32("group epoch")?;
        if epoch == 0 {
            return Ok(Default::default());
        }
        let (changed, protocol) = (reader.u64("last change")?, reader.u8("latest protocol")?);
        ensure(protocol <= PROTOCOL_SHARE, || format!("group protocol {protocol} is unknown"))?;
        let (are_latest, is_share) = (protocol != 0, protocol == PROTOCOL_SHARE);
        Ok((Subscribers { epoch, changed, are_latest, is_share, ..Subscribers::default() }, reader.u32("members")?))
    }

    pub(in crate::consumers) fn decode_member(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let (id, member) = (read_name(reader, "member")?, Subscriber::decode(reader)?);
        ensure(self.members.last().is_none_or(|(last, _)| *last < id), || format!("member {id:?} is out of order"))?;
        ensure(member.epoch <= self.epoch, || format!("member {id:?} has an epoch above its group's"))?;
        ensure(self.add(id, member).is_ok(), || "a member has a partition or instance id that it cannot own".into())
    }
}
