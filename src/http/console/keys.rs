//! `ListKeys`: one page of the keys with a prefix. Keys that share the next segment of their path form one row, a *folder*.
//!
//! It reads only the ranges that the user may read, so no name, count or cursor depends on any other key. A folder costs two
//! reads, however many keys it has.

use super::key_source::{after, encoded, keys_between, preview, KeySource};
use balsa_access::{behind, Names};
use balsa_common::wire::etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_server::service::Service;
use balsa_state::keys::{RangeRequest, RangeResponse};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{json, Value};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

const ROWS_MAX: usize = 200;
/// A page ends early when its keys have this size, or when it has taken this long.
const PAGE_KEY_BYTES_MAX: usize = 1 << 20;
const PAGE_TIME_MAX: Duration = Duration::from_secs(2);
const KEYS_PER_READ: i64 = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Wanted {
    prefix: String,
    /// The `next` of the previous page.
    from: String,
    /// Zero for the newest.
    revision: i64,
    /// Lists all keys by their last change, without folders.
    is_newest_first: bool,
    /// While the store has this revision, the response has nothing else.
    known_revision: Option<i64>,
}

struct Row {
    /// In a folder, its first key.
    entry: KeyValue,
    folder: Option<String>,
    keys: i64,
}

struct Page {
    source: KeySource,
    wanted: Wanted,
    rows: Vec<Row>,
}

pub(super) async fn list(service: &Service, request: &[u8]) -> Result<Value, Status> {
    let wanted: Wanted =
        serde_json::from_slice(request).map_err(|_| Status::invalid_argument("The request is invalid."))?;
    let source = KeySource::find(service).await?;
    let ranges = service.access().readable_keys(wanted.prefix.as_bytes());
    let is_limited = ranges != [Names::Prefix(wanted.prefix.clone().into())];
    let mut page = Page { source, wanted, rows: Vec::new() };

    let mut keys = 0;
    let mut revision = None;
    for range in &ranges {
        let (start, end) = range.to_range();
        let counted = page.count(&start, &end).await?;
        keys += counted.count;
        revision = revision.or(counted.header.map(|header| header.revision));
    }
    if revision.is_some() && revision == page.wanted.known_revision {
        return Ok(json!({"revision": revision}));
    }
    let next = match page.wanted.is_newest_first {
        true => page.fill_by_change(&ranges).await?,
        false => page.fill_by_key(&ranges).await?,
    };
    let rows = Vec::from_iter(page.rows.iter().map(|row| row.to_json(page.source.has_values())));
    Ok(json!({"revision": revision, "keys": keys, "rows": rows, "next": next, "is_limited": is_limited}))
}

impl Page {
    fn request(&self, start: &Bytes, end: &Bytes) -> RangeRequest {
        RangeRequest { revision: self.wanted.revision, ..keys_between(start, end) }
    }

    async fn count(&self, start: &Bytes, end: &Bytes) -> Result<RangeResponse, Status> {
        self.source.read(RangeRequest { count_only: true, ..self.request(start, end) }).await
    }

    fn is_full(&self) -> bool {
        let key_bytes: usize = self.rows.iter().map(|row| row.entry.key.len()).sum();
        self.rows.len() >= ROWS_MAX || key_bytes >= PAGE_KEY_BYTES_MAX
    }

    /// Returns the cursor of the next page: its first key.
    async fn fill_by_key(&mut self, ranges: &[Names]) -> Result<Option<String>, Status> {
        let began = Instant::now();
        let from = Bytes::from(Vec::from_iter(percent_decode_str(&self.wanted.from)));
        for range in ranges {
            let (first, end) = range.to_range();
            let mut start = first.max(from.clone());
            let mut unread = Vec::<KeyValue>::new().into_iter();
            while range.contains(&start) {
                let mut found = unread.find(|entry| entry.key >= start);
                if found.is_none() {
                    let request = RangeRequest { limit: KEYS_PER_READ, ..self.request(&start, &end) };
                    unread = self.source.read(request).await?.kvs.into_iter();
                    found = unread.next();
                }
                let Some(entry) = found else { break };
                let folder = folder_of(&entry.key, self.wanted.prefix.len());
                // A deny rule can split a folder into several ranges.
                let continues = folder.is_some() && self.rows.last().is_some_and(|row| row.folder == folder);
                let is_late = !self.rows.is_empty() && began.elapsed() > PAGE_TIME_MAX;
                if !continues && (self.is_full() || is_late) {
                    return Ok(Some(encoded(&entry.key)));
                }
                start =
                    folder.as_ref().and_then(|folder| behind(folder.as_bytes())).unwrap_or_else(|| after(&entry.key));
                let mut keys = 1;
                if folder.is_some() {
                    let folder_end = if range.contains(&start) { &start } else { &end };
                    keys = self.count(&entry.key, folder_end).await?.count;
                }
                match self.rows.last_mut() {
                    Some(row) if continues => row.keys += keys,
                    _ => self.rows.push(Row { entry, folder, keys }),
                }
            }
        }
        Ok(None)
    }

    /// Returns the cursor of the next page: the revision of its first key, and how many keys of that revision came before.
    async fn fill_by_change(&mut self, ranges: &[Names]) -> Result<Option<String>, Status> {
        let (revision, listed) = self.wanted.from.split_once('.').unwrap_or_default();
        let max_mod_revision = revision.parse::<i64>().unwrap_or(0);
        let listed = usize::from(listed.parse::<u16>().unwrap_or(0));
        let limit = listed + ROWS_MAX + 1;
        let mut found = Vec::<KeyValue>::new();
        for range in ranges {
            let (start, end) = range.to_range();
            let request = RangeRequest {
                limit: limit as i64,
                sort_order: SortOrder::Descend as i32,
                sort_target: SortTarget::Mod as i32,
                max_mod_revision,
                ..self.request(&start, &end)
            };
            found.extend(self.source.read(request).await?.kvs);
            found.sort_by_key(|entry| Reverse(entry.mod_revision));
            found.truncate(limit);
        }
        let repeated = found.iter().take(listed).filter(|entry| entry.mod_revision == max_mod_revision).count();
        for (place, entry) in found.iter().enumerate().skip(repeated) {
            if self.is_full() {
                let before = found[..place].iter().filter(|other| other.mod_revision == entry.mod_revision).count();
                return Ok(Some(format!("{}.{before}", entry.mod_revision)));
            }
            self.rows.push(Row { entry: entry.clone(), folder: None, keys: 1 });
        }
        Ok(None)
    }
}

impl Row {
    /// A folder with one key is shown as that key.
    fn to_json(&self, has_value: bool) -> Value {
        if self.keys > 1 {
            return json!({"folder": self.folder, "keys": self.keys});
        }
        let KeyValue { key, value, mod_revision, version, .. } = &self.entry;
        json!({
            "key": encoded(key), "mod_revision": mod_revision, "version": version,
            "preview": has_value.then(|| preview(value)), "bytes": has_value.then_some(value.len()),
        })
    }
}

/// The key up to the next slash, unless that follows the prefix directly. A folder is text, because it becomes the next prefix.
fn folder_of(key: &[u8], prefix_len: usize) -> Option<String> {
    let segment = key.get(prefix_len + 1..)?.iter().position(|byte| *byte == b'/')?;
    String::from_utf8(key[..prefix_len + segment + 2].to_vec()).ok()
}

#[cfg(test)]
mod tests;
