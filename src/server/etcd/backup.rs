//! Exports all keys and leases as an etcd database. `etcdctl snapshot save` writes it to a file, from which etcd's
//! tools can restore an etcd cluster.

use super::{bolt, header, VERSION};
use crate::common::wire::etcd::etcdserverpb::SnapshotResponse;
use crate::server::service::LocalKeys;
use crate::state::keys::store::is_deletion;
use crate::state::keys::Keys;
use bytes::{BufMut, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use tonic::Status;

const PIECE_BYTES: usize = 256 << 10;

/// etcd's own record of a lease.
#[derive(Clone, PartialEq, Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    seconds: i64,
}

/// The database in pieces, and behind it its checksum.
pub(super) fn stream(keys: &LocalKeys, known: &Keys) -> BoxStream<'static, Result<SnapshotResponse, Status>> {
    let (header, mut file) = (header(keys, None, known.revision()), database(known).freeze());
    let checksum = Bytes::copy_from_slice(&Sha256::digest(&file));
    let pieces = std::iter::from_fn(move || {
        let piece = file.split_to(PIECE_BYTES.min(file.len()));
        (!piece.is_empty()).then(|| (file.len() as u64, piece))
    });
    let answers = pieces.chain([(0, checksum)]).map(move |(remaining_bytes, blob)| {
        Ok(SnapshotResponse { header, remaining_bytes, blob, version: VERSION.to_owned() })
    });
    stream::iter(answers).boxed()
}

fn database(keys: &Keys) -> bytes::BytesMut {
    let mut places: BTreeMap<i64, i64> = BTreeMap::new();
    let mut versions: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    for version in keys.all_versions() {
        let place = places.entry(version.mod_revision).or_default();
        let mut key = revision(version.mod_revision, *place);
        *place += 1;
        let mut value = version.clone();
        if is_deletion(&version) {
            key.put_u8(b't');
            value.mod_revision = 0;
        }
        versions.push((key, value.encode_to_vec()));
    }
    versions.sort();
    let leases = keys
        .leases()
        .map(|(id, lease)| (id.to_be_bytes().to_vec(), StoredLease { id, seconds: lease.seconds }.encode_to_vec()));
    // bbolt orders by bytes, so ids below zero come last.
    let leases = BTreeMap::from_iter(leases).into_iter();
    let compacted = (keys.compacted() > 0).then(|| revision(keys.compacted(), 0));
    let of_compaction = ["finishedCompactRev", "scheduledCompactRev"].map(|name| (name.into(), compacted.clone()));
    let meta = of_compaction.into_iter().filter_map(|(name, revision)| Some((name, revision?))).collect();
    let empty = ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"];
    let mut buckets = vec![("key", versions), ("lease", leases.collect()), ("meta", meta)];
    buckets.extend(empty.map(|name| (name, Vec::new())));
    bolt::database(buckets)
}

/// A revision and a place in it, as etcd writes them.
fn revision(main: i64, place: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &place.to_be_bytes()].concat()
}
