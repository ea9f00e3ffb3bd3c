//! Admits one writer to a location. It needs consistent listings, but no conditional writes and no local wall clock.
//!
//! | object in `locks/` | meaning |
//! |---|---|
//! | `ID.lock` | written once. Its writer holds the lock if it then lists no other, and until the object is deleted |
//! | `ID.alive` | rewritten regularly. If that stops, the next writer deletes both objects |
//! | `ID.N.intent` | a manifest is being written, or the keys in this object are being deleted |
//!
//! A writer may freeze between checking its lock and acting on it. So it stores an intent *before* the check, which any
//! successor is then certain to see. That successor prunes nothing, so a late manifest finds its files, and uses none of
//! the intent's keys, so a late deletion harms no backup.

use super::bucket::Bucket;
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStoreExt};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_EXPIRY_S: u64 = 60;
const INTENT_EXPIRY_S: u64 = 24 * 3600;

pub(super) struct Lock {
    dir: Key,
    id: String,
    renewal: JoinHandle<()>,
    /// The keys in the intents of earlier writers; `None` if there is no such intent.
    pub unsettled: Option<BTreeSet<Key>>,
}

fn object(dir: &Key, id: &str, kind: &str) -> Key {
    dir.clone().join(format!("{id}.{kind}"))
}

fn owner(object: &ObjectMeta) -> &str {
    object.location.filename().and_then(|name| name.split('.').next()).unwrap_or_default()
}

fn is(object: &ObjectMeta, kind: &str) -> bool {
    object.location.extension() == Some(kind)
}

impl Lock {
    /// Waits for an abandoned lock to expire. Fails with `WouldBlock` once its holder proves to be alive.
    pub async fn acquire(bucket: &Bucket, dir: Key) -> io::Result<Lock> {
        // Some stores create a missing bucket on the first write.
        bucket.list(&dir).await?;
        let mut seen = BTreeMap::new();
        loop {
            let id = format!("{:032x}", rand::random::<u128>());
            let own = object(&dir, &id, "lock");
            bucket.put(&own, "\n".into()).await?;
            let others = unexpired(bucket, &dir, &own).await?;
            if !others.iter().any(|other| is(other, "lock")) {
                let unsettled = intended(bucket, &others).await?;
                let (store, alive) = (bucket.store.clone(), object(&dir, &id, "alive"));
                let renewal = tokio::spawn(async move {
                    loop {
                        sleep(RENEWAL_INTERVAL).await;
                        let _ = store.put(&alive, "\n".into()).await; // `guard` notices a lost lock
                    }
                });
                return Ok(Lock { dir, id, renewal, unsettled });
            }
            bucket.delete(&own).await?;
            if seen.is_empty() {
                (bucket.notify)(&format!(
                    "another backup holds the lock; waiting up to {LOCK_EXPIRY_S} s for it to expire"
                ));
            }
            for holder in others.iter().filter(|other| is(other, "lock")).map(owner) {
                let renewed = others.iter().filter(|it| owner(it) == holder).map(|it| it.last_modified).max();
                if *seen.entry(holder.to_owned()).or_insert(renewed) != renewed {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
            }
            sleep(Duration::from_millis(500 + rand::random::<u64>() % 1_000)).await;
        }
    }

    /// Runs `action`, which writes a manifest or deletes `keys`, unless the lock is lost. If the action fails, it may
    /// still take effect, so its intent stays.
    pub async fn guard(
        &self,
        bucket: &Bucket,
        keys: &[Key],
        action: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let intent = object(&self.dir, &self.id, &format!("{}.intent", rand::random::<u64>()));
        bucket.put(&intent, (Vec::from_iter(keys.iter().map(Key::to_string)).join("\n") + "\n").into()).await?;
        if !self.exists(bucket, &object(&self.dir, &self.id, "lock")).await? {
            bucket.delete(&intent).await?;
            return Err(bucket.fail("this run stalled, and another backup took over its lock"));
        }
        action.await?;
        if !self.exists(bucket, &intent).await? {
            return Err(bucket.fail("this run stalled for over a day while it wrote; run `balsa backup verify`"));
        }
        bucket.delete(&intent).await
    }

    async fn exists(&self, bucket: &Bucket, key: &Key) -> io::Result<bool> {
        Ok(bucket.list(&self.dir).await?.objects.iter().any(|object| object.location == *key))
    }

    /// Tries once, even after a failure. A lock that stays behind expires.
    pub async fn release(&self, bucket: &Bucket) {
        self.renewal.abort();
        let [lock, alive] = ["lock", "alive"].map(|kind| object(&self.dir, &self.id, kind));
        let deletions = futures::future::join(bucket.store.delete(&lock), bucket.store.delete(&alive));
        let _ = timeout(RELEASE_TIMEOUT, deletions).await;
    }
}

/// Deletes the objects that have expired by the store's clock, and then lists those of other writers.
async fn unexpired(bucket: &Bucket, dir: &Key, own: &Key) -> io::Result<Vec<ObjectMeta>> {
    let list = || async {
        let mut others = bucket.list(dir).await?.objects;
        let at = others.iter().position(|object| object.location == *own);
        let at =
            at.ok_or_else(|| bucket.fail("the store does not list the new lock; its listings must be consistent"))?;
        io::Result::Ok((others.remove(at).last_modified.timestamp(), others))
    };
    let (now, others) = list().await?;
    // A time in the future must expire too: the store's clock may have gone back.
    let age = |object: &ObjectMeta| object.last_modified.timestamp().abs_diff(now);
    for other in &others {
        let is_expired = match other.location.extension() {
            _ if owner(other).len() != 32 => false,
            Some("intent") => age(other) > INTENT_EXPIRY_S,
            _ => others.iter().all(|it| owner(it) != owner(other) || age(it) > LOCK_EXPIRY_S),
        };
        if is_expired {
            bucket.delete(&other.location).await?;
        }
    }
    let mut others = if others.is_empty() { others } else { list().await?.1 };
    others.retain(|other| owner(other).len() == 32);
    Ok(others)
}

async fn intended(bucket: &Bucket, objects: &[ObjectMeta]) -> io::Result<Option<BTreeSet<Key>>> {
    let mut keys: Option<BTreeSet<Key>> = None;
    for intent in objects {
        if is(intent, "intent") && intent.size > 0 {
            let lines = bucket.get(&intent.location, 0..intent.size).await?;
            let lines = String::from_utf8_lossy(&lines);
            keys.get_or_insert_default().extend(lines.split_terminator('\n').flat_map(Key::parse));
        }
    }
    Ok(keys)
}
