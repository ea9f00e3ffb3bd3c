//! The objects that contain partitions' older entries. The partition's state lists them; `node::tasks::archive` decides what
//! to upload and delete, and the server's router decides which tier serves a request. This crate knows no running node.
//!
//! | file | what it does |
//! |---|---|
//! | `keys` | names objects |
//! | `bucket` | bounds and checks requests, and remembers damaged objects |
//! | `cache` | shares downloads among readers |
//! | `window` | limits concurrent downloads |
//! | `scan` | finds a log without its list |
//! | `recovery` | chooses between the objects and a surviving replica |
//! | `census` | compares a folder with its list |
//! | `manifest` | stores a topic's name and settings |
//! | `object` | builds and verifies one object |
//! | `reader` | searches one partition's list, and reads its objects |

mod bucket;
mod cache;
mod census;
pub mod keys;
mod manifest;
mod object;
mod reader;
mod recovery;
mod scan;
mod window;

pub use bucket::{is_damage, Bucket, Damage};
pub use census::{Census, Compared, Unlisted};
pub use keys::Folder;
pub use manifest::Manifest;
pub use object::ObjectBuilder;
pub use reader::{ArchiveReader, Wanted};
pub use recovery::{continuation, last_run, Salvage};
pub use scan::{overlaps, Inventory};

use balsa_state::partition::Upload;
use balsa_storage::segments::SegmentsError;
use balsa_storage::store::OpenStore;
use parking_lot::{Mutex, MutexGuard};
use std::ops::Range;
use std::sync::Arc;

/// A node's way to the bucket. It allocates nothing until the cluster has an archive.
#[derive(Default)]
pub struct Buckets {
    open: Option<OpenStore>,
    current: Mutex<Option<Arc<Bucket>>>,
    /// Those of the uploads of this process.
    nonces: Mutex<Range<u64>>,
}

impl Buckets {
    pub fn new(open: Option<OpenStore>) -> Buckets {
        Buckets { open, ..Buckets::default() }
    }

    /// The first one is `random`, because a cluster on a copy of the disks repeats the original's terms.
    pub fn next_nonce(&self, random: impl FnOnce() -> u64) -> u64 {
        let mut nonces = locked(&self.nonces);
        if nonces.is_empty() {
            nonces.start = random() >> 1;
        }
        nonces.end = nonces.end.max(nonces.start) + 1;
        nonces.end - 1
    }

    pub fn is_own(&self, upload: Upload) -> bool {
        locked(&self.nonces).contains(&upload.nonce)
    }

    /// A bucket that shares nothing with the one in use.
    pub fn open(&self, location: &str) -> Result<Bucket, String> {
        let open = self.open.as_ref().ok_or("this node has no object store")?;
        Ok(Bucket::new(location, open(location)?))
    }

    pub fn shared(&self, location: &str) -> Result<Arc<Bucket>, String> {
        let mut current = locked(&self.current);
        match current.as_ref().filter(|bucket| bucket.location() == location) {
            Some(bucket) => Ok(bucket.clone()),
            None => Ok(current.insert(Arc::new(self.open(location)?)).clone()),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

pub fn unavailable(reason: impl ToString) -> SegmentsError {
    SegmentsError::Unavailable { reason: reason.to_string() }
}
