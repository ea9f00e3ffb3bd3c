//! `balsa kv import`: copies the keys of an etcd cluster as of one revision.
//!
//! Each page from etcd is compared with the same range in Balsa, and only the difference is written, so a repeated import
//! continues where it stopped. Keys with leases are written last, because nobody renews their leases during the import.

use super::source::{Source, SourceArgs};
use balsa_access::behind;
use balsa_client::{Client, ClientError, KeyRange, Keys, Reason};
use balsa_common::limits::KEYS_OPERATIONS_MAX;
use balsa_common::wire::etcd::etcdserverpb::{
    request_op::Request, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_terminal::bar::Bar;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted, grouped};
use balsa_terminal::Common;
use bytes::Bytes;
use clap::Args;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// etcd counts all remaining keys for each page, so pages are large.
const PAGE_BYTES: usize = 32 << 20;
const PAGE_KEYS_MAX: usize = 50_000;
const FIRST_PAGE_KEYS: i64 = 64;
const TRANSACTION_BYTES: usize = 512 << 10;
const TRANSACTIONS_IN_FLIGHT: usize = 16;
const LEASES_IN_FLIGHT: usize = 64;

/// Copy keys and their leases from etcd, as of one revision
#[derive(Debug, Args)]
#[command(after_help = "\
The import is safe to repeat. Without --replace it only adds keys, and exits
with code 4 if an existing key differs from etcd's. Revisions are fencing
tokens, so Balsa's must not be below etcd's. They are raised if Balsa has never
had a key.

Example:
  balsa kv import --from etcd1:2379,etcd2:2379")]
pub(super) struct ImportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Import only the keys with this prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Overwrite keys, and delete those that etcd lacks
    #[arg(long)]
    replace: bool,
    /// Import even if Balsa's revisions are below etcd's
    #[arg(long)]
    allow_lower_revisions: bool,
}

/// The JSON output. `revision`, `keys` and `bytes` describe the source.
#[derive(Default, Serialize)]
struct Summary {
    revision: i64,
    keys: u64,
    bytes: u64,
    written: u64,
    unchanged: u64,
    deleted: u64,
    differing: u64,
    expired: u64,
    leases: u64,
}

/// What Balsa has under a key of etcd.
#[derive(Clone, Copy, PartialEq)]
enum Present {
    Nothing,
    Same,
    Other,
}

struct Import<'a> {
    source: &'a Source,
    client: &'a Client,
    target: &'a Keys,
    replaces: bool,
    allows_lower_revisions: bool,
    leased: BTreeMap<i64, Vec<(PutRequest, Present)>>,
    first_differing: Option<String>,
    summary: Summary,
}

pub(super) async fn run(common: &Common, client: &Client, args: ImportArgs) -> Result<(), Failure> {
    let source = &Source::new(&args.source, common.timeout)?;
    let (leased, first_differing, summary) = Default::default();
    let target = &client.keys();
    let ImportArgs { replace: replaces, allow_lower_revisions: allows_lower_revisions, .. } = args;
    let mut import =
        Import { source, client, target, replaces, allows_lower_revisions, leased, first_differing, summary };
    let prefix = Bytes::from(args.prefix.unwrap_or_default());
    import.copy_pages(prefix.clone()).await?;
    let permanent = import.summary.keys - import.leased.values().map(|keys| keys.len() as u64).sum::<u64>();
    import.copy_leases().await?;

    let summary = &import.summary;
    let found = target.read(&KeyRange::prefix(prefix), None, Some(1)).await?;
    if found.count < permanent {
        let what = format!("keys were deleted during the import: Balsa has {} of {permanent}", found.count);
        return Err(Failure::precondition(what).advised("repeat the import"));
    }
    common.print(json!(summary), &summary.text())?;
    let Some(key) = import.first_differing else { return Ok(()) };
    let what =
        format!("kept {} with another value or lease than in etcd, such as {key:?}", counted(summary.differing, "key"));
    Err(Failure::precondition(what).advised("--replace overwrites these, and deletes the keys that etcd lacks"))
}

impl Summary {
    fn text(&self) -> String {
        let (keys, bytes, written) = (counted(self.keys, "key"), bytes_text(self.bytes), grouped(self.written));
        let mut parts = vec![format!("etcd has {keys} ({bytes}) at revision {}: {written} written", self.revision)];
        let others = [(self.unchanged, "unchanged"), (self.expired, "expired"), (self.deleted, "deleted from Balsa")];
        parts.extend(others.iter().filter(|it| it.0 > 0).map(|(count, what)| format!("{} {what}", grouped(*count))));
        parts.extend((self.leases > 0).then(|| format!("with {}", counted(self.leases, "lease"))));
        parts.join(", ")
    }
}

impl Import<'_> {
    /// Reads each page while the one before it is written.
    async fn copy_pages(&mut self, prefix: Bytes) -> Result<(), Failure> {
        let (source, unbounded) = (self.source, Bytes::from_static(&[0]));
        let range_end = behind(&prefix).unwrap_or(unbounded.clone());
        let key = if prefix.is_empty() { unbounded } else { prefix };
        let mut request = RangeRequest { key, range_end, limit: FIRST_PAGE_KEYS, ..RangeRequest::default() };
        let mut page = source.range(request.clone()).await?;
        if self.replaces && page.kvs.is_empty() {
            let failure = Failure::not_found("etcd has no such keys, so --replace would only delete Balsa's");
            return Err(failure.advised("check --from and --prefix, or use `balsa kv delete`"));
        }
        request.revision = page.header.map_or(0, |header| header.revision);
        self.summary.revision = request.revision;
        if !self.allows_lower_revisions {
            raise_revision(self.client, &request.key, request.revision).await?;
        }
        let (mut bar, total) = (Bar::counting("keys"), page.count as u64);
        loop {
            bar.update(self.summary.keys, Some(total));
            let (keys, bytes) =
                (page.kvs.len(), page.kvs.iter().map(|it| it.key.len() + it.value.len()).sum::<usize>());
            self.summary.keys += keys as u64;
            self.summary.bytes += bytes as u64;
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                return self.copy_page(KeyRange::between(request.key, request.range_end), page.kvs).await;
            };
            let start = std::mem::replace(&mut request.key, [&last.key[..], &[0]].concat().into());
            request.limit = (PAGE_BYTES / (bytes / keys).max(1)).clamp(1, PAGE_KEYS_MAX.min(4 * keys)) as i64;
            let copied = self.copy_page(KeyRange::between(start, request.key.clone()), page.kvs);
            page = futures::future::try_join(source.range(request.clone()), copied).await?.0;
        }
    }

    /// `wanted` is all that etcd has in the range, in order.
    async fn copy_page(&mut self, range: KeyRange, wanted: Vec<KeyValue>) -> Result<(), Failure> {
        let (present, mut puts) = (self.compare(range, &wanted).await?, Vec::new());
        for (KeyValue { key, value, lease, .. }, present) in wanted.into_iter().zip(present) {
            if present == Present::Other && !self.replaces {
                self.summary.differing += 1;
                self.first_differing.get_or_insert_with(|| String::from_utf8_lossy(&key).into_owned());
            } else if lease != 0 {
                // Slices would keep the whole page in memory.
                let (key, value) = (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
                let put = PutRequest { key, value, lease, ..PutRequest::default() };
                self.leased.entry(lease).or_default().push((put, present));
            } else if present == Present::Same {
                self.summary.unchanged += 1;
            } else {
                puts.push(Request::RequestPut(PutRequest { key, value, ..PutRequest::default() }));
            }
        }
        self.summary.written += write(self.target, puts, TRANSACTIONS_IN_FLIGHT).await?;
        Ok(())
    }

    /// What Balsa has for each wanted key. With --replace, it deletes the other keys of the range.
    async fn compare(&mut self, range: KeyRange, wanted: &[KeyValue]) -> Result<Vec<Present>, Failure> {
        let (mut present, mut surplus) = (vec![Present::Nothing; wanted.len()], Vec::new());
        let mut pages = self.target.pages(range, None, None);
        while let Some(entries) = pages.next().await? {
            for entry in entries {
                match wanted.binary_search_by(|it| it.key.cmp(&entry.key)) {
                    Ok(at) if wanted[at].value == entry.value && wanted[at].lease == entry.lease => {
                        present[at] = Present::Same;
                    }
                    Ok(at) => present[at] = Present::Other,
                    Err(_) => surplus.extend(self.replaces.then(|| deletion(&entry.key))),
                }
            }
        }
        self.summary.deleted += write(self.target, surplus, TRANSACTIONS_IN_FLIGHT).await?;
        Ok(present)
    }

    async fn copy_leases(&mut self) -> Result<(), Failure> {
        let (source, target, replaces, leased) =
            (self.source, self.target, self.replaces, std::mem::take(&mut self.leased));
        let (mut bar, total) = (Bar::counting("leases"), leased.len() as u64);
        let copies = stream::iter(leased).map(|(id, keys)| async move {
            let count = keys.len() as u64;
            let Some(ttl) = source.granted_ttl(id).await? else {
                let stale = keys.iter().filter(|(_, present)| replaces && *present != Present::Nothing);
                let deleted = write(target, stale.map(|(put, _)| deletion(&put.key)).collect(), 1).await?;
                return Ok::<_, Failure>(Summary { expired: count, deleted, ..Summary::default() });
            };
            // If it has expired in Balsa since the comparison, its keys are gone too.
            let existed = target.grant_imported(id, ttl).await.map_err(explained)?;
            let missing = keys.into_iter().filter(|(_, present)| !existed || *present != Present::Same);
            let written = write(target, missing.map(|(put, _)| Request::RequestPut(put)).collect(), 2).await?;
            Ok(Summary { written, unchanged: count - written, leases: 1, ..Summary::default() })
        });
        let mut copies = copies.buffer_unordered(LEASES_IN_FLIGHT);
        while let Some(one) = copies.try_next().await? {
            self.summary.written += one.written;
            self.summary.unchanged += one.unchanged;
            self.summary.deleted += one.deleted;
            self.summary.expired += one.expired;
            self.summary.leases += one.leases;
            bar.update(self.summary.leases, Some(total));
        }
        Ok(())
    }
}

fn deletion(key: &[u8]) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() })
}

/// Writes in as few transactions as possible. Returns the number of operations.
async fn write(target: &Keys, operations: Vec<Request>, in_flight: usize) -> Result<u64, Failure> {
    let (count, mut transactions, mut bytes) = (operations.len() as u64, Vec::<Vec<RequestOp>>::new(), 0);
    for operation in operations {
        let (added, operation) = (operation.encoded_len(), RequestOp { request: Some(operation) });
        bytes += added;
        match transactions.last_mut() {
            Some(open) if open.len() < KEYS_OPERATIONS_MAX && bytes <= TRANSACTION_BYTES => open.push(operation),
            _ => {
                transactions.push(vec![operation]);
                bytes = added;
            }
        }
    }
    let writes = stream::iter(transactions).map(|operations| async move {
        let what = match &operations[0].request {
            Some(Request::RequestPut(put)) => format!("cannot import {:?}", String::from_utf8_lossy(&put.key)),
            _ => "cannot delete the keys that etcd lacks".to_owned(),
        };
        target.write_imported(operations).await.map_err(|error| explained(error).about(&what))
    });
    writes.buffer_unordered(in_flight).try_collect::<()>().await?;
    Ok(count)
}

fn explained(error: ClientError) -> Failure {
    let advice = match error.reason() {
        Some(Reason::LimitReached) => "raise the quota with `balsa kv quota SIZE`, then repeat the import",
        Some(Reason::TooLarge) => "a key and its value may have 1.5 MiB; shrink or delete it in etcd",
        _ => "the import is incomplete, and safe to repeat",
    };
    Failure::from(error).advised(advice)
}

/// Fails if Balsa's revision stays below `wanted`.
async fn raise_revision(client: &Client, key: &Bytes, wanted: i64) -> Result<(), Failure> {
    let current = balsa_mirror::revisions::raise_if_unused(client, key, wanted).await?;
    if current >= wanted {
        return Ok(());
    }
    let what = format!("Balsa's revision, {current}, is below etcd's, {wanted}, so fencing tokens would go back");
    Err(Failure::precondition(what + "; nothing was imported")
        .advised(balsa_mirror::revisions::HOW_TO_RAISE)
        .advised("if no program compares tokens or revisions with earlier ones, add --allow-lower-revisions"))
}
