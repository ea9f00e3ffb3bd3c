//! The interface to an object store, as far as the archive needs one. S3 and the simulator implement it.

use crate::disk::BoxFuture;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Keys are relative to a location. Nothing is retried. A request that has failed or was dropped may still take effect, at any
/// later time.
pub trait Store: Send + Sync + 'static {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), StoreError>>;
    /// Returns fewer bytes if the object ends within the range.
    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, StoreError>>;
    /// Some of the keys with a prefix that ends in `/`. `token` continues an earlier listing.
    fn list(&self, prefix: &str, token: Option<String>) -> BoxFuture<Result<Listing, StoreError>>;
    /// A missing object is no error.
    fn delete(&self, key: &str) -> BoxFuture<Result<(), StoreError>>;
}

/// Opens the store at a location such as `s3://bucket/path`, without contacting it.
pub type OpenStore = Arc<dyn Fn(&str) -> Result<Arc<dyn Store>, String> + Send + Sync>;

pub struct Listing {
    /// Each key with its size.
    pub objects: Vec<(String, u64)>,
    /// `None` at the end.
    pub token: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the object is missing or truncated")]
    Missing,
    #[error("the object is in a storage class that cannot be read (InvalidObjectState); restore it there first")]
    Frozen,
    #[error("{0}")]
    Failed(String),
}
