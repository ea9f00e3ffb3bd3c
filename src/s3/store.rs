//! A location in a bucket as the archive's [`Store`].

use super::bucket::Bucket;
use super::transport::RequestError;
use super::{bucket_of, Settings};
use balsa_storage::disk::BoxFuture;
use balsa_storage::store::{Listing, Store, StoreError};
use bytes::Bytes;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

struct S3Store {
    bucket: Arc<Bucket>,
    /// Empty, or ends in `/`.
    root: String,
}

/// Takes the credentials and the server from the environment. Contacts nothing yet.
///
/// # Errors
/// If the location or a variable is invalid.
pub fn open_store(location: &str, may_ask_cloud: bool) -> Result<Arc<dyn Store>, String> {
    let name =
        bucket_of(Path::new(location)).ok().flatten().ok_or("the location must have the form s3://bucket/path")?;
    let settings = Settings::new(name, may_ask_cloud, |name| std::env::var(name).ok());
    let settings = settings.map_err(|why| why.replace("`--s3-credentials cloud`", "BALSA_S3_CREDENTIALS=cloud"))?;
    let parts = location.split('/').skip(3).filter(|part| !part.is_empty());
    let root = parts.flat_map(|part| [part, "/"]).collect();
    Ok(Arc::new(S3Store { bucket: Arc::new(Bucket::new(settings, |_| {})?), root }))
}

fn failed(error: object_store::Error) -> StoreError {
    match RequestError::from(error) {
        RequestError { is_missing: true, .. } => StoreError::Missing,
        RequestError { is_frozen: true, .. } => StoreError::Frozen,
        RequestError { text, .. } => StoreError::Failed(text),
    }
}

impl S3Store {
    fn key(&self, key: &str) -> Result<Key, StoreError> {
        Key::parse(format!("{}{key}", self.root)).map_err(|error| StoreError::Failed(error.to_string()))
    }
}

impl Store for S3Store {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), StoreError>> {
        let (bucket, key) = (self.bucket.clone(), self.key(key));
        Box::pin(async move {
            let (key, payload) = (key?, parts.into_iter().collect());
            bucket.store.put_opts(&key, payload, bucket.attributes(&key).into()).await.map(drop).map_err(failed)
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, StoreError>> {
        let (bucket, key) = (self.bucket.clone(), self.key(key));
        Box::pin(async move { bucket.store.get_range(&key?, range).await.map_err(failed) })
    }

    fn list(&self, prefix: &str, page_token: Option<String>) -> BoxFuture<Result<Listing, StoreError>> {
        let (bucket, root, prefix) = (self.bucket.clone(), self.root.clone(), format!("{}{prefix}", self.root));
        Box::pin(async move {
            let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
            let page = bucket.store.list_paginated(Some(&prefix), options).await.map_err(failed)?;
            let objects = page.result.objects.iter().filter(|it| it.location.as_ref().starts_with(&prefix));
            let objects = objects.map(|it| (it.location.as_ref()[root.len()..].to_owned(), it.size)).collect();
            Ok(Listing { objects, token: page.page_token })
        })
    }

    fn delete(&self, key: &str) -> BoxFuture<Result<(), StoreError>> {
        let (bucket, key) = (self.bucket.clone(), self.key(key));
        Box::pin(async move { bucket.store.delete(&key?).await.map_err(failed) })
    }
}
