//! `balsa::ids` and `balsa::usage`.

use balsa::ids::*;
use balsa::usage::Usage;
use std::fmt::{Debug, Display};
use std::hash::Hash;

macro_rules! positions {
    ($($name:ident)*) => {$(
        implement! { $name: Clone Copy PartialEq Eq PartialOrd Ord Hash Default Display Debug; }
        const _: fn(u64) -> $name = $name;
        const _: fn($name) -> u64 = |$name(number)| number;
        const _: fn(u64) -> $name = <$name as From<u64>>::from;
        const _: fn($name) -> $name = $name::next;
        const _: fn($name, u64) -> $name = $name::plus;
        const _: $name = $name::ZERO.next().plus(1);
    )*};
}

macro_rules! bytes {
    ($($name:ident $len:literal)*) => {$(
        implement! { $name: Clone Copy PartialEq Eq PartialOrd Ord Hash Default Display Debug; }
        const _: fn([u8; $len]) -> $name = $name;
        const _: fn($name) -> [u8; $len] = |$name(bytes)| bytes;
        const _: fn(&[u8]) -> Option<$name> = $name::from_slice;
    )*};
}

positions! { LogIndex Term Offset GroupId Revision ProducerId TimestampMs }
bytes! { ClusterId 16 Incarnation 16 TopicId 16 Digest 32 }
implement! {
    NodeId: Clone Copy PartialEq Eq PartialOrd Ord Hash Default Display Debug;
    ReplicaId: Clone Copy PartialEq Eq PartialOrd Ord Hash Default Display Debug;
}
structs! {
    Usage: Clone Copy PartialEq Eq Debug Default { cpu_us: u64, resident_bytes: u64, written_bytes: u64 }
}

const _: GroupId = GroupId::METADATA;
const _: GroupId = GroupId::CATALOG;
const _: fn(u32) -> NodeId = NodeId;
const _: fn(NodeId) -> u32 = |NodeId(number)| number;
const _: fn(u64) -> ReplicaId = ReplicaId;
const _: fn(ReplicaId) -> u64 = |ReplicaId(number)| number;
const _: ReplicaId = ReplicaId::new(NodeId(1), 2);
const _: (NodeId, u32) = (ReplicaId::founding(NodeId(1)).node(), ReplicaId::founding(NodeId(1)).generation());
const _: fn() -> Option<Usage> = Usage::of_this_process;

#[test]
fn numbers_print_as_they_did() {
    assert_eq!(format!("{} {:?}", Offset(7), Offset(7)), "7 o7");
    assert_eq!(format!("{:?} {:?} {:?}", LogIndex(1), Term(2), GroupId::METADATA), "i1 t2 g0");
    assert_eq!(format!("{:?} {:?} {:?}", Revision(3), ProducerId(4), TimestampMs(5)), "r3 p4 ms5");
    assert_eq!(format!("{} {:?} {}", NodeId(1), NodeId(1), ReplicaId::new(NodeId(1), 2)), "1 n1 1.2");
    assert_eq!(TopicId([0xab; 16]).to_string(), "ab".repeat(16));
    assert_eq!(format!("{} {:?}", Digest([1; 32]), Digest([1; 32])), format!("{} 01010101", "01".repeat(32)));
}
