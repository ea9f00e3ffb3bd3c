//! The snapshot topic. It stores snapshots in chunks, so that a new copy need not replay the whole log.
//!
//! Chunks may be duplicated, and interleaved with those of other snapshots. Each carries the digest of its snapshot.

use super::record::{header, Unsent};
use super::snapshot::Snapshot;
use super::surroundings::{Surroundings, Topic};
use super::writer::push;
use crate::ClientError;
use balsa_batch::{BatchBuilder, Record};
use balsa_common::ids::Offset;
use bytes::Bytes;
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::ops::Range;

/// `DIGEST:NUMBER:COUNT`
const PIECE: &str = "balsa.piece";

/// Appends a snapshot. All its chunks are at or after the returned offset.
pub(super) async fn put(world: &dyn Surroundings, snapshot: &Snapshot) -> Result<Offset, ClientError> {
    let from = world.span(Topic::Snapshots).await?.end;
    let pieces = snapshot.bytes.chunks(world.setting().batch_bytes);
    let count = pieces.len();
    for (number, piece) in pieces.enumerate() {
        let header = (PIECE, format!("{}:{number}:{count}", snapshot.digest));
        let mut batch = BatchBuilder::new();
        push(&mut batch, &Unsent { header, second_header: None, value: snapshot.bytes.slice_ref(piece) }, world)?;
        world.append(Topic::Snapshots, batch.build()).await?;
    }
    Ok(from)
}

/// The complete snapshots of this log in the topic, newest first.
pub async fn all(world: &dyn Surroundings) -> Result<Vec<Snapshot>, ClientError> {
    let Range { start: mut next, end } = world.span(Topic::Snapshots).await?;
    let (mut pieces, mut whole) = (Pieces::default(), Vec::new());
    let mut chunks = world.follow(Topic::Snapshots, next);
    while next < end {
        let chunk = chunks.try_next().await?.ok_or(ClientError::Closed)?;
        whole.extend(chunk.records().filter_map(|record| pieces.add(&record)));
        next = chunk.first.plus(chunk.count);
    }
    whole.retain(|snapshot| snapshot.head.topic == world.setting().topic_id);
    whole.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.head.offset));
    Ok(whole)
}

/// By digest and count, then by number.
#[derive(Default)]
struct Pieces(BTreeMap<(String, usize), BTreeMap<usize, Bytes>>);

impl Pieces {
    /// The snapshot, if this piece was its last.
    fn add(&mut self, record: &Record) -> Option<Snapshot> {
        let text = header(record, PIECE)?;
        let mut parts = text.split(':');
        let (digest, number) = (parts.next()?, parts.next()?.parse().ok()?);
        let key = (digest.to_owned(), parts.next()?.parse().ok()?);
        let pieces = self.0.entry(key.clone()).or_default();
        pieces.insert(number, record.value.clone()?);
        if pieces.len() < key.1 {
            return None;
        }
        let pieces: Vec<Bytes> = self.0.remove(&key)?.into_values().collect();
        Snapshot::checked(pieces.concat().into(), digest)
    }
}
