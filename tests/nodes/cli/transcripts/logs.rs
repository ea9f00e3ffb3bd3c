//! The logs of a cluster of three, as answers to `CopyLog`. `balsa backup` makes files of them for the commands that need no server.
//!
//! Seconds count from 2023-11-14 22:13:20. `t/0` has records of seconds 10, 20 and 30, and the first is trimmed. `t/1` has records
//! of seconds 15 and 40.

use balsa::batch::{BatchBuilder, RecordRef};
use balsa::common::clock::Clock;
use balsa::common::ids::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, Offset, ReplicaId, Term, TimestampMs, TopicId,
};
use balsa::common::level::{Level, Program};
use balsa::group::{entry, rebuild::Rebuilding};
use balsa::state::catalog::{Bootstrap, CatalogCommand, NodeRegistration, TopicKind, TopicSettings};
use balsa::state::partition::{AppendCommand, PartitionCommand};
use balsa::state::Machine;
use balsa::storage::disk::{sim::SimDisk, Disk};
use balsa::storage::journal::base::Base;
use balsa::storage::segments::{SegmentCopy, StoredFrame};
use bytes::{Bytes, BytesMut};
use raft::eraftpb::{ConfState, Entry};
use std::path::Path;

pub async fn rules() -> String {
    let founder = |node: u32| NodeRegistration {
        id: NodeId(node),
        incarnation: Incarnation([node as u8; 16]),
        client_address: format!("client{node}").into(),
        peer_address: format!("peer{node}").into(),
        version: Program { version: "1.0.0", written: Level::NEWEST, known: Level::NEWEST }.to_string().into(),
    };
    let genesis = Bootstrap { cluster_id: ClusterId([0xc7; 16]), founders: (1..=3).map(founder).collect() };
    let (topic, name, settings) = (TopicId([1; 16]), "t".into(), TopicSettings::default());
    let create =
        CatalogCommand::CreateTopic { topic, name, partitions: 2, replication: 3, batch_bytes_max: 0, settings };
    let trim = PartitionCommand::TrimTo { offset: Offset(1) }.encode();
    [
        log(0, vec![(1, CatalogCommand::Bootstrap(genesis).encode()), (2, create.encode())]).await,
        log(1, vec![(10, record()), (20, record()), (30, record()), (35, trim)]).await,
        log(2, vec![(15, record()), (40, record())]).await,
        format!("CopyLog time=true: time_ms={} uptime_ms=60000\n", Clock::default().now().0),
    ]
    .concat()
}

fn record() -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { value: Some(b"a record"), ..RecordRef::default() }).expect("a record");
    PartitionCommand::Append(AppendCommand { expected_offset: None, fence: None, batch: batch.build() }).encode()
}

/// The rules for one Raft group, whose commands come at these seconds.
async fn log(group: u64, commands: Vec<(u64, Bytes)>) -> String {
    let (state, call) = match group {
        0 => (Machine::initial_catalog(), "CopyLog".to_owned()),
        _ => (Machine::initial_partition(GroupId(group), TopicKind::Records, 0), format!("CopyLog group={group}")),
    };
    let conf_state = ConfState::from(((1..=3).map(|node| ReplicaId::founding(NodeId(node)).0), []));
    let oldest = Base { index: LogIndex(1), term: Term(1), conf_state, state, ..Base::default() };
    let (mut log, mut frames) = (Rebuilding::<Machine>::begin(&oldest).expect("a state"), Vec::new());
    let encode = |(second, command): (u64, Bytes)| {
        entry::encode(TimestampMs((1_700_000_000 + second) * 1_000), &[command.into()])
    };
    // A leader begins with an empty entry.
    for (index, data) in (2..).zip([Bytes::new()].into_iter().chain(commands.into_iter().map(encode))) {
        let frame = log.commit(&Entry { index, term: 2, data, ..Entry::default() }).expect("a frame");
        frames.push(StoredFrame::of(&frame));
    }
    let base = |base: &Base| {
        let mut bytes = BytesMut::new();
        base.encode(&mut bytes);
        bytes.freeze()
    };
    let pieces =
        [("", base(&log.base())), ("oldest=true", base(&oldest)), ("frames=", as_stored(oldest, &frames).await)];
    let escaped = |piece: Bytes| piece.iter().map(|byte| format!("\\x{byte:02x}")).collect::<Vec<_>>().concat();
    pieces.map(|(which, piece)| format!("{call} {which}: piece={}\n", escaped(piece))).concat()
}

/// Frames travel as they lie at the end of a segment.
async fn as_stored(base: Base, frames: &[StoredFrame]) -> Bytes {
    let (disk, dir, file) = (SimDisk::new(), Path::new("/log"), Path::new("/log/file"));
    disk.create_dir_all(dir).await.expect("a folder");
    let mut copy = SegmentCopy::create(&disk, dir, (GroupId(1), base), true, 1 << 20).await.expect("a segment");
    copy.add(frames).await.expect("they are written");
    let length = copy.bytes() as usize;
    copy.finish_as(&disk, file).await.expect("it is written");
    let content = disk.content(file).expect("it is there");
    content.slice(content.len() - length..)
}
