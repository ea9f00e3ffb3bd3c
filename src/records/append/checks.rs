//! Checks records against their topic before they are sent: their size and key, whether a tombstone reaches its key, and
//! whether a session has appended those that it skips.

use super::resume::{Resume, Step};
use super::routing::Routing;
use super::tombstones::TombstoneCheck;
use super::AppendOptions;
use crate::input::{Check, Item};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::{Client, ClientError, Topic};
use balsa_terminal::exit::Failure;
use tokio::runtime::Handle;

pub(super) struct Checks {
    topic: String,
    batch_bytes_max: usize,
    needs_keys: bool,
    key: Option<String>,
    headers: Vec<(String, String)>,
    routing: Routing,
    /// Only for a file, which is read twice.
    resume: Option<Resume>,
    /// Until the first tombstone.
    tombstones: Option<TombstoneCheck>,
    records: u64,
}

impl Checks {
    pub fn new(args: &AppendOptions, client: &Client, topic: &Topic, resume: Option<&Resume>) -> Checks {
        let is_file = args.source.file_bytes().is_some();
        Checks {
            topic: topic.name.clone(),
            // Of a pipe, the records before an oversized one are appended.
            batch_bytes_max: if is_file { topic.batch_bytes_allowed() } else { usize::MAX },
            needs_keys: topic.is_compacted() && is_file,
            key: args.key.clone(),
            headers: args.headers.clone(),
            routing: Routing::new(args, topic.partitions.len() as u32, topic.index),
            resume: resume.filter(|resume| is_file && !resume.has_caught_up()).cloned(),
            tombstones: TombstoneCheck::new(args, client, topic),
            records: 0,
        }
    }

    fn is_skipped(&mut self, item: &Item<'_>) -> Result<bool, Failure> {
        let Some(resume) = &mut self.resume else { return Ok(false) };
        let key = item.key.or(self.key.as_deref().map(str::as_bytes));
        let mut is_skipped = true;
        for partition in self.routing.of(item, key, self.records).flatten() {
            is_skipped &= matches!(resume.step(partition, item)?, Step::Skip);
        }
        self.records += 1;
        Ok(is_skipped)
    }
}

impl Check for Checks {
    fn record(&mut self, item: &Item<'_>) -> Result<(), Failure> {
        if self.is_skipped(item)? {
            return Ok(());
        }
        if let Some(check) = self.tombstones.take_if(|_| item.is_tombstone()) {
            Handle::current().block_on(check.run())?;
        }
        let (key, mut headers) = (item.key.or(self.key.as_deref().map(str::as_bytes)), item.headers());
        if self.needs_keys && key.is_none() {
            let why = format!("line {}: topic {:?} is compacted, so every record needs a key", item.line, self.topic);
            return Err(Failure::usage(why));
        }
        headers.extend(self.headers.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes()))));
        if headers.is_empty() && item.len() + key.map_or(0, <[u8]>::len) + 128 < self.batch_bytes_max {
            return Ok(());
        }
        let bytes = BatchBuilder::new().bytes_with(&RecordRef {
            key,
            value: item.value,
            headers: &headers,
            ..RecordRef::default()
        });
        if bytes <= self.batch_bytes_max {
            return Ok(());
        }
        let error = ClientError::RecordTooLarge { topic: self.topic.clone(), bytes, max: self.batch_bytes_max };
        Err(Failure::failed(format!("line {}: {}", item.line, Failure::from(error).message())))
    }

    fn end(&self) -> Result<(), Failure> {
        self.resume.as_ref().map_or(Ok(()), Resume::check_caught_up)
    }
}
