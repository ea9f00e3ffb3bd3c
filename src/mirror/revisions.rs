//! Keeps fencing tokens rising across an import. A token is a revision, so this cluster's must continue above the source's.
//!
//! A key store that is created again starts 2^44 higher, which no etcd reaches. Only an unused one is replaced unasked.

use balsa_client::{Client, KeyRange, Keys, Reason};
use balsa_terminal::exit::Failure;
use bytes::Bytes;

pub const HOW_TO_RAISE: &str =
    "`balsa topic delete :keys --force` raises the revisions, but deletes all of Balsa's keys and leases";

/// A key store starts one above a multiple of this.
const LEAP: i64 = 1 << 44;
/// Enough for a restored cluster, whose revisions count microseconds. A token that is further ahead is not a lock's.
const LEAPS_MAX: i64 = 256;

/// Raises the revision of an unused key store if it is below `wanted`, and returns the present one. `key` is any key that the
/// caller may read.
///
/// # Errors
/// If the keys cannot be read.
pub async fn raise_if_unused(client: &Client, key: &Bytes, wanted: i64) -> Result<i64, Failure> {
    let keys = client.keys();
    let mut current = revision(&keys, key).await?;
    while current < wanted && current % LEAP == 1 && (wanted - current) / LEAP < LEAPS_MAX {
        match recreate_unused(client, key, current).await {
            // The caller says what to ask an administrator for.
            Err(failure) if failure.is_denied() => break,
            outcome => outcome?,
        }
        let before = std::mem::replace(&mut current, revision(&keys, key).await?);
        if current <= before {
            break;
        }
    }
    Ok(current)
}

async fn revision(keys: &Keys, key: &Bytes) -> Result<i64, Failure> {
    Ok(keys.read(&KeyRange::one(key.clone()), None, None).await?.revision)
}

async fn recreate_unused(client: &Client, key: &Bytes, first_revision: i64) -> Result<(), Failure> {
    let keys = client.keys();
    let before = keys.quota().await?;
    // The deletion takes no condition, so the check comes immediately before it.
    if revision(&keys, key).await? != first_revision {
        return Ok(());
    }
    match client.force_delete_topic(":keys").await {
        Err(error) if error.reason() != Some(Reason::UnknownTopic) => return Err(error.into()),
        _ => {}
    }
    let after = keys.quota().await?;
    if after.quota_bytes != before.quota_bytes {
        keys.set_quota(before.quota_bytes, true).await?;
    }
    if let Some((retention, _)) = before.retention.zip(after.retention).filter(|(before, after)| before != after) {
        keys.set_retention(retention).await?;
    }
    Ok(())
}
