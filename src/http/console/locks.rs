//! `ListLocks`: the locks and elections with a prefix. As in etcd and `balsa locks`, the oldest key below `NAME/` is the holder.

use super::key_source::{after, encoded, keys_between, preview, KeySource};
use balsa_access::Names;
use balsa_common::wire::etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_server::service::{LockNames, Service};
use balsa_state::keys::leases::lock_name;
use balsa_state::keys::RangeRequest;
use serde_json::{json, Value};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

const LOCKS_MAX: usize = 50;
/// How many of a lock's waiters are named.
const WAITERS_MAX: i64 = 5;
/// A node without a replica has no index of leases, and searches all keys for this long.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(1);
const KEYS_PER_READ: i64 = 1_000;

pub(super) async fn list(service: &Service, prefix: &str) -> Result<Value, Status> {
    let source = KeySource::find(service).await?;
    let ranges = service.access().readable_keys(prefix.as_bytes());
    let mut names = LockNames::new(ranges.clone(), LOCKS_MAX + 1);
    let mut is_complete = true;
    match &source {
        KeySource::Here(keys) => names = keys.find_locks(names).await?,
        KeySource::There(_) => is_complete = search(&source, &ranges, &mut names).await?,
    }
    if names.contenders.len() > LOCKS_MAX {
        names.contenders.pop_last();
        is_complete = false;
    }
    let mut locks = Vec::new();
    for (name, contenders) in names.contenders {
        locks.extend(describe(&source, &name, contenders).await?);
    }
    Ok(json!({"locks": locks, "is_complete": is_complete}))
}

/// False if the time ran out.
async fn search(source: &KeySource, ranges: &[Names], names: &mut LockNames) -> Result<bool, Status> {
    let began = Instant::now();
    for range in ranges {
        let (mut start, end) = range.to_range();
        while range.contains(&start) {
            if began.elapsed() > SEARCH_TIME_MAX {
                return Ok(false);
            }
            let page = source.read(RangeRequest { limit: KEYS_PER_READ, ..keys_between(&start, &end) }).await?;
            let Some(last) = page.kvs.last() else { break };
            let next = after(&last.key);
            // Only this order returns leases without values. With a limit, it would leave out an arbitrary key.
            let request = RangeRequest { sort_target: SortTarget::Value as i32, ..keys_between(&start, &next) };
            for entry in source.read(request).await?.kvs {
                names.add(&entry.key, entry.lease);
            }
            start = next;
        }
    }
    Ok(true)
}

/// `None` if it has been released meanwhile.
async fn describe(source: &KeySource, name: &[u8], contenders: usize) -> Result<Option<Value>, Status> {
    let (start, end) = Names::Prefix([name, &b"/"[..]].concat().into()).to_range();
    let oldest = RangeRequest {
        limit: 1 + WAITERS_MAX,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        keys_only: false,
        ..keys_between(&start, &end)
    };
    let oldest = source.read(oldest).await?.kvs;
    let Some((holder, others)) = oldest.split_first() else { return Ok(None) };
    let contends = |entry: &KeyValue| lock_name(&entry.key, entry.lease) == Some(name);
    let waiters = Vec::from_iter(others.iter().filter(|entry| contends(entry)).map(contender));
    let waiting = contenders.saturating_sub(usize::from(contends(holder))).max(waiters.len());
    Ok(Some(json!({"name": encoded(name), "holder": contender(holder), "waiting": waiting, "waiters": waiters})))
}

/// JavaScript would round numbers.
fn contender(entry: &KeyValue) -> Value {
    json!({"value": preview(&entry.value), "lease": format!("{:016x}", entry.lease), "token": entry.create_revision.to_string()})
}
