//! Checks records against their topic before any is sent: their size and key, and whether a session has appended those that it skips.

use super::resume::Appended;
use super::routing::Routing;
use super::AppendArgs;
use crate::exit::Failure;
use crate::input::{Check, Item};
use crate::output::counted;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::{ClientError, Topic};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

const ADVICE: &str =
    "use another --session name for other input. If only details such as times differ, add --no-verify";

#[derive(Clone)]
pub(super) struct Checks {
    topic: String,
    batch_bytes_max: usize,
    needs_keys: bool,
    key: Option<String>,
    headers: Vec<(String, String)>,
    routing: Routing,
    session: String,
    appended: Arc<[Appended]>,
    records: u64,
    /// For each partition, its records so far, and the digest of the present run.
    passed: Vec<(u64, DefaultHasher)>,
}

impl Checks {
    pub fn new(args: &AppendArgs, topic: &Topic, appended: Vec<Appended>) -> Checks {
        Checks {
            topic: topic.name.clone(),
            // Of a pipe, the records before an oversized one are appended.
            batch_bytes_max: args.source.file_bytes().map_or(usize::MAX, |_| topic.batch_bytes_allowed()),
            needs_keys: topic.is_compacted() && args.source.file_bytes().is_some(),
            key: args.key.clone(),
            headers: args.headers.clone(),
            routing: Routing::new(args, topic.partitions.len() as u32),
            session: args.session.clone().unwrap_or_default(),
            passed: vec![Default::default(); appended.len()],
            appended: appended.into(),
            records: 0,
        }
    }

    /// Returns whether the record is skipped.
    fn compare(&mut self, item: &Item<'_>) -> Result<bool, Failure> {
        let (key, mut is_skipped) = (item.key.or(self.key.as_deref().map(str::as_bytes)), true);
        for partition in self.routing.of(item, key, self.records).flatten() {
            let (appended, (count, hasher)) =
                (&self.appended[partition as usize], &mut self.passed[partition as usize]);
            let run = appended.runs.range(..=*count).next_back().filter(|(first, run)| *count < *first + run.count);
            *count += 1;
            is_skipped &= *count <= appended.records;
            let Some((first, run)) = run else { continue };
            appended.hash(key, item.value, hasher);
            if *count == first + run.count && std::mem::take(hasher).finish() != run.digest {
                let why = format!(
                    "producer session {:?} has appended other records at offset {} of {}/{partition} than this input has up to \
                     line {}: did the earlier run use different input, or fewer partitions?",
                    self.session, run.offset, self.topic, item.line
                );
                return Err(Failure::precondition(why).advised(ADVICE));
            }
        }
        self.records += 1;
        Ok(is_skipped)
    }
}

impl Check for Checks {
    fn is_pending(&self) -> bool {
        self.appended.iter().zip(&self.passed).any(|(it, (count, _))| *count < it.records)
    }

    fn record(&mut self, item: &Item<'_>) -> Result<(), Failure> {
        if !self.appended.is_empty() && self.compare(item)? {
            return Ok(());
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
        match self.appended.iter().zip(&self.passed).map(|(it, (count, _))| it.records.saturating_sub(*count)).sum() {
            0 => Ok(()),
            missing => Err(Failure::precondition(format!(
                "producer session {:?} had already appended {} more than this input contains: did the earlier run use \
                 different input?",
                self.session,
                counted(missing, "record")
            ))),
        }
    }
}
