//! Exports all keys and leases as an etcd database. `etcdctl snapshot save` writes it to a file, from which etcd's
//! tools can restore an etcd cluster.
//!
//! The file begins with its size and the number of its last page, so it is written twice from one clone of the keys:
//! first to measure it, then to send it.

use super::errors::to_status;
use super::outlet::{self, Outlet};
use super::{bolt, header, VERSION};
use balsa_common::limits::KEYS_INLINE_VISITS_MAX;
use balsa_common::wire::etcd::etcdserverpb::{ResponseHeader, SnapshotResponse};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_server::service::LocalKeys;
use balsa_state::keys::{Keys, Version};
use bytes::{BufMut, Bytes};
use futures::stream::BoxStream;
use prost::Message;
use ring::digest::{Context, SHA256};
use std::sync::Arc;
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

/// A version after its revision and its place in that.
type Placed<'a> = ((i64, u32), &'a Version);

/// What the file contains, in its order.
struct Contents<'a> {
    versions: Vec<Placed<'a>>,
    leases: Vec<StoredLease>,
    compacted: i64,
}

struct Sink {
    outlet: Outlet<SnapshotResponse>,
    header: Option<ResponseHeader>,
    checksum: Context,
    /// `None` while the file is measured.
    remaining_bytes: Option<u64>,
}

/// The database in pieces, and after it its checksum.
pub(super) async fn stream(
    keys: &LocalKeys,
    known: Arc<Keys>,
) -> Result<BoxStream<'static, Result<SnapshotResponse, Status>>, Status> {
    let (header, versions) = (header(keys, None, known.revision()), known.len() + known.changes_len());
    let memory = keys.reserve_scan(versions * size_of::<Placed<'_>>()).await.map_err(to_status)?;
    let is_long = versions > KEYS_INLINE_VISITS_MAX || known.used_bytes() > PIECE_BYTES as u64;
    Ok(outlet::stream(is_long, move |outlet| async move {
        let (_memory, contents) = (memory, Contents::of(&known));
        let mut sink = Sink { outlet, header, checksum: Context::new(&SHA256), remaining_bytes: None };
        let (head, file_bytes) = contents.write(&mut sink).await?;
        sink.remaining_bytes = Some(file_bytes);
        sink.send(head).await?;
        contents.write(&mut sink).await?;
        let checksum = Bytes::copy_from_slice(sink.checksum.clone().finish().as_ref());
        sink.send(checksum).await
    }))
}

impl Sink {
    async fn send(&mut self, blob: Bytes) -> Result<(), Status> {
        let Some(before) = self.remaining_bytes else { return self.outlet.pause().await };
        let remaining_bytes = before.saturating_sub(blob.len() as u64);
        self.remaining_bytes = Some(remaining_bytes);
        self.checksum.update(&blob);
        self.outlet.send(SnapshotResponse { header: self.header, remaining_bytes, blob, version: VERSION.into() }).await
    }

    /// Sends pieces while the writer has at least so many bytes.
    async fn drain(&mut self, writer: &mut bolt::Writer, bytes_min: usize) -> Result<(), Status> {
        while writer.pages.len() >= bytes_min {
            let bytes = writer.pages.len().min(PIECE_BYTES);
            self.send(writer.pages.split_to(bytes).freeze()).await?;
        }
        Ok(())
    }
}

impl<'a> Contents<'a> {
    fn of(keys: &'a Keys) -> Contents<'a> {
        let mut versions: Vec<_> = keys.versions().map(|version| (version.id(), version)).collect();
        versions.sort_unstable_by_key(|(id, _)| *id);
        let mut leases: Vec<_> = keys.leases().map(|(id, lease)| StoredLease { id, seconds: lease.seconds }).collect();
        // bbolt orders by bytes, so ids below zero come last.
        leases.sort_by_key(|lease| lease.id as u64);
        Contents { versions, leases, compacted: keys.compacted() }
    }

    /// Returns the pages that precede those that it has written, and the size of the file.
    async fn write(&self, sink: &mut Sink) -> Result<(Bytes, u64), Status> {
        let (mut writer, mut previous, mut place) = (bolt::Writer::default(), 0, 0);
        for &((main, _), version) in &self.versions {
            (previous, place) = (main, if main == previous { place + 1 } else { 0 });
            let mut key = revision(main, place);
            if version.is_deletion() {
                key.put_u8(b't');
                writer.push(key, KeyValue { mod_revision: 0, ..version.to_wire() }.encode_to_vec());
            } else {
                writer.push(key, version.to_wire().encode_to_vec());
            }
            sink.drain(&mut writer, PIECE_BYTES).await?;
        }
        writer.close_bucket("key");
        for lease in &self.leases {
            writer.push(lease.id.to_be_bytes().to_vec(), lease.encode_to_vec());
            sink.drain(&mut writer, PIECE_BYTES).await?;
        }
        writer.close_bucket("lease");
        if self.compacted > 0 {
            for name in ["finishedCompactRev", "scheduledCompactRev"] {
                writer.push(name.into(), revision(self.compacted, 0));
            }
        }
        writer.close_bucket("meta");
        for empty in ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"] {
            writer.close_bucket(empty);
        }
        let finished = writer.finish();
        sink.drain(&mut writer, 1).await?;
        Ok(finished)
    }
}

/// A revision and a place in it, as etcd writes them.
fn revision(main: i64, place: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &place.to_be_bytes()].concat()
}
