//! Keeps fencing tokens rising across an import. A token is a revision, so this cluster's must continue above the source's.
//!
//! A key store that is created again starts at 2^44, which no etcd reaches. Only an unused one is replaced unasked.

use crate::exit::Failure;
use balsa_client::{Client, KeyRange, Keys, Reason};
use bytes::Bytes;

pub const HOW_TO_RAISE: &str =
    "`balsa topic delete :keys --force` raises the revisions, but deletes all of Balsa's keys and leases";

/// The revision of a store that has never had a key.
const FIRST_REVISION: i64 = 1;

/// Raises the revision of an unused key store if it is below `wanted`, and returns the present one. `key` is any key that the
/// caller may read.
///
/// # Errors
/// If the keys cannot be read.
pub async fn raise_if_unused(client: &Client, key: &Bytes, wanted: i64) -> Result<i64, Failure> {
    let keys = client.keys();
    let current = revision(&keys, key).await?;
    if current >= wanted || current != FIRST_REVISION {
        return Ok(current);
    }
    match recreate_unused(client, key).await {
        // The caller says what to ask an administrator for.
        Err(failure) if failure.is_denied() => Ok(current),
        Err(failure) => Err(failure),
        Ok(()) => revision(&keys, key).await,
    }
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
