//! Keeps fencing tokens rising across `balsa kv import`. A token is a revision, so Balsa's must continue above etcd's.
//!
//! A key store that is created again starts at 2^44, which no etcd reaches. Only an unused one is replaced unasked.

use crate::exit::Failure;
use balsa_client::{Client, KeyRange, Keys, Reason};
use bytes::Bytes;

/// The revision of a store that has never had a key.
const FIRST_REVISION: i64 = 1;

/// `key` is any key that the caller may read.
///
/// # Errors
/// If Balsa's revision stays below `wanted`.
pub(super) async fn raise_to(client: &Client, key: &Bytes, wanted: i64) -> Result<(), Failure> {
    let keys = client.keys();
    let mut current = revision(&keys, key).await?;
    if current < wanted && current == FIRST_REVISION {
        match recreate_unused(client, key).await {
            // The refusal below says what to ask an administrator for.
            Err(failure) if failure.is_denied() => {}
            result => result?,
        }
        current = revision(&keys, key).await?;
    }
    if current >= wanted {
        return Ok(());
    }
    let what = format!("Balsa's revision, {current}, is below etcd's, {wanted}, so fencing tokens would go back");
    Err(Failure::precondition(what + "; nothing was imported")
        .advised("`balsa topic delete :keys --force` raises the revisions, but deletes all of Balsa's keys and leases")
        .advised("if no program compares tokens or revisions with earlier ones, add --allow-lower-revisions"))
}

async fn revision(keys: &Keys, key: &Bytes) -> Result<i64, Failure> {
    Ok(keys.read(&KeyRange::one(key.clone()), None, None).await?.revision)
}

async fn recreate_unused(client: &Client, key: &Bytes) -> Result<(), Failure> {
    let keys = client.keys();
    let quota = keys.quota().await?.quota_bytes;
    // The deletion takes no condition, so the check comes immediately before it.
    if revision(&keys, key).await? != FIRST_REVISION {
        return Ok(());
    }
    match client.force_delete_topic(":keys").await {
        Err(error) if error.reason() != Some(Reason::UnknownTopic) => return Err(error.into()),
        _ => {}
    }
    if keys.quota().await?.quota_bytes != quota {
        keys.set_quota(quota, true).await?;
    }
    Ok(())
}
