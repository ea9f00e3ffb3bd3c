//! `balsa kv put --lease`: a key that expires.

use crate::exit::Failure;
use crate::output::Out;
use crate::values;
use balsa_client::{Keys, Outcome};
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
    key: Vec<u8>,
    value: Vec<u8>,
    lease: LeaseArgument,
) -> Result<(), Failure> {
    let (id, granted) = match lease {
        LeaseArgument::Existing(id) => (id, None),
        LeaseArgument::New(ttl) => keys.lease(ttl).await.map(|lease| (lease.id(), Some(lease)))?,
    };
    if let Err(error) = keys.put(key, value, id).await {
        if let Some(unused) = granted.filter(|_| error.outcome() == Outcome::DidNotHappen && !error.is_passing()) {
            let _ = unused.revoke().await; // otherwise it expires
        }
        return Err(error.into());
    }
    match out.is_json() {
        true => out.json(&json!({ "lease": id }))?,
        false => eprintln!("the key expires with lease {id:0ID_DIGITS$x}"),
    }
    Ok(())
}
