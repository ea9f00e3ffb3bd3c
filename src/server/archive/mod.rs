//! The objects that contain partitions' older entries. The partition's state lists them; `node::tasks::archive` decides what
//! to upload and delete.
//!
//! | file | what it does |
//! |---|---|
//! | `keys` | names objects |
//! | `bucket` | bounds and checks requests, and remembers damaged objects |
//! | `cache` | shares downloads among readers |
//! | `object` | builds and verifies one object |
//! | `reader` | searches one partition's list, and reads its objects |
//! | `tiers` | decides which tier serves a request |

mod bucket;
mod cache;
pub mod keys;
mod object;
mod reader;
mod tiers;

pub use bucket::{Bucket, Damage};
pub use keys::Folder;
pub use object::ObjectBuilder;
pub use reader::{ArchiveReader, Wanted};

use balsa_storage::segments::SegmentsError;
use balsa_storage::store::OpenStore;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A node's way to the bucket. It allocates nothing until the cluster has an archive.
#[derive(Default)]
pub struct Buckets {
    open: Option<OpenStore>,
    current: Mutex<Option<Arc<Bucket>>>,
}

impl Buckets {
    pub(crate) fn new(open: Option<OpenStore>) -> Buckets {
        Buckets { open, current: Mutex::default() }
    }

    /// A bucket that shares nothing with the one in use.
    pub(crate) fn open(&self, location: &str) -> Result<Bucket, String> {
        let open = self.open.as_ref().ok_or("this node has no object store")?;
        Ok(Bucket::new(location, open(location)?))
    }

    fn shared(&self, location: &str) -> Result<Arc<Bucket>, String> {
        let mut current = locked(&self.current);
        match current.as_ref().filter(|bucket| bucket.location() == location) {
            Some(bucket) => Ok(bucket.clone()),
            None => Ok(current.insert(Arc::new(self.open(location)?)).clone()),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unavailable(reason: impl ToString) -> SegmentsError {
    SegmentsError::Unavailable { reason: reason.to_string() }
}
