//! Finds out what earlier runs of a named session have appended: how many records, and a digest of those that can be read.

use super::AppendArgs;
use crate::exit::Failure;
use crate::newest::{ends, End};
use crate::output::counted;
use balsa_client::{Chunk, Client, ClientError, Producer, Session};
use balsa_common::ids::Offset;
use futures::{future::join_all, stream, StreamExt};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

const PARTITIONS_AT_ONCE: usize = 8;
/// Beyond this, sequence numbers repeat.
const RECORDS_MAX: u64 = 1 << 31;

/// A session's records in one partition.
#[derive(Default)]
pub(super) struct Appended {
    pub records: u64,
    /// By the number of their first record.
    pub runs: BTreeMap<u64, Run>,
    /// The members of Protobuf's `Struct` are encoded in any order.
    is_unordered: bool,
}

/// Consecutive records.
pub(super) struct Run {
    pub count: u64,
    /// Of keys and values. Times and headers may differ from run to run.
    pub digest: u64,
    pub offset: Offset,
}

impl Appended {
    pub fn hash(&self, key: Option<&[u8]>, value: Option<&[u8]>, hasher: &mut DefaultHasher) {
        let mut sorted = value.filter(|_| self.is_unordered).map(<[u8]>::to_vec);
        sorted.iter_mut().for_each(|bytes| bytes.sort_unstable());
        (key, sorted.as_deref().or(value)).hash(hasher);
    }

    fn unverified(&self) -> u64 {
        self.records.saturating_sub(self.runs.values().map(|run| run.count).sum())
    }

    /// Returns whether the chunk is from the session's first batch.
    fn add(&mut self, chunk: &Chunk, session: &Session, schema: Option<&[u8]>) -> bool {
        let Some(batch) = balsa_batch::peek(&chunk.batch) else { return false };
        let Some(producer) = batch.producer().filter(|it| it.id.0 == session.producer_id) else { return false };
        let (mut hasher, mut has_same_schema) = (DefaultHasher::new(), true);
        for record in chunk.records() {
            self.hash(record.key.as_deref(), record.value.as_deref(), &mut hasher);
            has_same_schema &= schema.zip(record.value).is_none_or(|(id, value)| value.starts_with(id));
        }
        let number = u64::from(producer.base_sequence) + chunk.first.0 - batch.base_offset.0;
        let run = Run { count: chunk.count, digest: hasher.finish(), offset: chunk.first };
        self.runs.extend(has_same_schema.then_some((number, run)));
        number == 0
    }

    /// Reads backwards, in windows that double in size.
    async fn read(
        &mut self,
        args: &AppendArgs,
        client: &Client,
        end: End,
        session: &Session,
    ) -> Result<(), ClientError> {
        let writer = args.encoder.as_ref().and_then(|it| it.value.as_ref());
        let schema = writer.map(|it| [&[0][..], &it.id.to_be_bytes()].concat());
        self.is_unordered =
            writer.is_some_and(|it| it.schema.canonical(Default::default()).contains("protobuf/struct.proto"));
        let (mut from, mut width, mut has_first) = (end.stable, self.records, false);
        while !has_first && from > end.start {
            let window = Offset(from.0.saturating_sub(width)).max(end.start)..from;
            (from, width) = (window.start, width.saturating_mul(2));
            end.read(client, &args.topic, window, false, |chunk| {
                has_first |= self.add(&chunk, session, schema.as_deref())
            })
            .await?;
        }
        Ok(())
    }
}

/// By partition. Empty unless there is something to skip.
pub(super) async fn appended(
    args: &AppendArgs,
    client: &Client,
    producer: &Producer,
) -> Result<Vec<Appended>, Failure> {
    let Some(name) = &args.session else { return Ok(Vec::new()) };
    let wanted = args.partition.map_or(0..producer.partitions(), |partition| partition..partition + 1);
    // Each run opens this one first, so a partition that was added later always has a lower epoch, whatever is killed.
    producer.session(wanted.start).await?;
    let sessions = join_all(wanted.map(async |partition| Ok((partition, producer.session(partition).await?)))).await;
    let sessions: Vec<(u32, Session)> = sessions.into_iter().collect::<Result<_, ClientError>>()?;
    let Some((old, _)) = sessions.iter().rfind(|(_, it)| it.records > 0) else { return Ok(Vec::new()) };
    let epoch = sessions.iter().map(|(_, it)| it.epoch).max().unwrap_or(0);
    let newer = sessions.iter().rfind(|(_, it)| it.records == 0 && it.epoch < epoch);
    let is_created = sessions.iter().any(|(_, it)| it.records == 0 && it.epoch == 0);
    let mut all = Vec::from_iter((0..producer.partitions()).map(|_| Appended::default()));
    sessions.iter().for_each(|(partition, session)| all[*partition as usize].records = session.records);
    if is_created {
        // If this fails, the next run has the epochs and the records to go by.
        let created = sessions.iter().filter(|(_, it)| it.records == 0 && it.epoch == 0);
        join_all(created.map(|(partition, session)| client.close_session(&args.topic, *partition, session))).await;
    }
    let why = if is_created { String::new() } else { read_all(args, client, &sessions, &mut all).await? };
    let unverified: u64 = all.iter().map(Appended::unverified).sum();
    match newer {
        // Lines would go to other partitions than they did: some would be appended twice, others never.
        // Only a file is compared to its end beforehand.
        Some((new, _)) if unverified > 0 || args.source.file_bytes().is_none() => Err(Failure::precondition(format!(
            "producer session {name:?} has appended to partition {old} of {}, but does not exist in partition {new}: \
             partitions were added, the session expired or was purged there, or an earlier run used --partition\n  append \
             the rest of the input under another --session name, from where that run ended",
            args.topic
        ))),
        _ if unverified > 0 => {
            eprintln!(
                "balsa: warning: cannot verify {} to be skipped: {why}\n  if the input has changed, use a new --session name",
                counted(unverified, "record")
            );
            Ok(all)
        }
        _ => Ok(all),
    }
}

/// Returns why records may be left unverified.
async fn read_all(
    args: &AppendArgs,
    client: &Client,
    sessions: &[(u32, Session)],
    all: &mut [Appended],
) -> Result<String, Failure> {
    if args.no_verify {
        return Ok("--no-verify is given".into());
    }
    eprintln!("comparing the input with {} of earlier runs", counted(all.iter().map(|it| it.records).sum(), "record"));
    let each = sessions
        .iter()
        .zip(&mut all[sessions[0].0 as usize..])
        .filter(|(_, it)| (1..RECORDS_MAX).contains(&it.records));
    let reads = each.map(async |((partition, session), appended)| {
        appended.read(args, client, ends(client, &args.topic, &[*partition], false).await?[0], session).await
    });
    let results: Vec<_> = stream::iter(reads).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
    match results.into_iter().find_map(Result::err).map(Failure::from) {
        Some(failure) if failure.is_transient() => Err(failure),
        Some(failure) => Ok(failure.message().into()),
        None => Ok("they are trimmed, compacted, behind an open transaction, or have another schema".into()),
    }
}
