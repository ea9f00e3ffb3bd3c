//! `balsa kv put`, with its lease and its condition.

use balsa_client::json_record::exact_id;
use balsa_client::{Condition, Is, Keys, Operation, Outcome, Transaction};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::values;
use serde_json::json;
use std::time::Duration;

/// etcdctl prints lease ids with this many hexadecimal digits. Fewer would make `7d` ambiguous.
const ID_DIGITS: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) enum LeaseArgument {
    New(Duration),
    Existing(i64),
}

pub(super) fn parse(text: &str) -> Result<LeaseArgument, String> {
    if let Some(id) = u64::from_str_radix(text, 16).ok().filter(|id| text.len() == ID_DIGITS && *id != 0) {
        return Ok(LeaseArgument::Existing(id as i64));
    }
    let ttl =
        values::duration(text).map_err(|why| format!("{why}; or a lease id of {ID_DIGITS} hexadecimal digits"))?;
    // Leases count whole seconds, and the key must not expire early.
    Ok(LeaseArgument::New(Duration::from_secs(ttl.as_millis().div_ceil(1_000) as u64)))
}

pub(super) async fn put(
    out: &mut Out,
    keys: &Keys,
    key: String,
    value: Vec<u8>,
    lease: Option<LeaseArgument>,
    if_revision: Option<i64>,
) -> Result<(), Failure> {
    let (id, granted) = match lease {
        None => (0, None),
        Some(LeaseArgument::Existing(id)) => (id, None),
        Some(LeaseArgument::New(ttl)) => keys.lease(ttl).await.map(|lease| (lease.id(), Some(lease)))?,
    };
    let mut put = Transaction::new().then(Operation::Put { key: key.clone().into(), value: value.into(), lease: id });
    if let Some(revision) = if_revision {
        put = put.when(key.clone(), Is::Equal, Condition::Modified(revision));
    }
    let done = keys.transact(&put).await.map(|done| done.succeeded);
    let is_refused =
        done.as_ref().map_or_else(|it| it.outcome() == Outcome::DidNotHappen && !it.is_passing(), |done| !done);
    if let Some(unused) = granted.filter(|_| is_refused) {
        let _ = unused.revoke().await; // otherwise it expires
    }
    match (done?, if_revision) {
        (false, Some(0)) => return Err(Failure::precondition(format!("the key {key:?} exists"))),
        (false, _) => return Err(Failure::precondition(format!("the key {key:?} has another revision, or is absent"))),
        _ if lease.is_none() => {}
        _ if out.is_json() => out.json(&json!({ "lease": exact_id(id) }))?,
        _ => eprintln!("the key expires with lease {id:0ID_DIGITS$x}"),
    }
    Ok(())
}
