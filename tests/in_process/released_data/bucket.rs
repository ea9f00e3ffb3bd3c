//! Serves the unpacked files of a bucket to nodes in this process.

use balsa::storage::disk::BoxFuture;
use balsa::storage::store::{Listing, OpenStore, Store, StoreError};
use bytes::Bytes;
use std::fs;
use std::future::ready;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

struct Directory(PathBuf);

/// Each bucket is a directory below `root`.
pub fn below(root: PathBuf) -> OpenStore {
    Arc::new(move |location| Ok(Arc::new(Directory(root.join(location.strip_prefix("s3://").ok_or("not in S3")?)))))
}

impl Directory {
    fn keys(&self, prefix: &str) -> Vec<String> {
        let mut keys = Vec::new();
        for entry in fs::read_dir(self.0.join(prefix)).into_iter().flatten().flatten() {
            let key = format!("{prefix}{}", entry.file_name().display());
            keys.extend(if entry.path().is_dir() { self.keys(&format!("{key}/")) } else { vec![key] });
        }
        keys.sort();
        keys
    }
}

impl Store for Directory {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), StoreError>> {
        let path = self.0.join(key);
        fs::create_dir_all(path.parent().expect("it is in the bucket")).expect("a directory");
        fs::write(path, parts.concat()).expect("an object");
        Box::pin(ready(Ok(())))
    }

    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, StoreError>> {
        let part = fs::read(self.0.join(key)).ok().and_then(|object| {
            object.get(range.start as usize..object.len().min(range.end as usize)).map(Bytes::copy_from_slice)
        });
        Box::pin(ready(part.ok_or(StoreError::Missing)))
    }

    fn list(&self, prefix: &str, _token: Option<String>) -> BoxFuture<Result<Listing, StoreError>> {
        let with_size = |key: String| Some((key.clone(), fs::metadata(self.0.join(key)).ok()?.len()));
        Box::pin(ready(Ok(Listing {
            objects: self.keys(prefix).into_iter().filter_map(with_size).collect(),
            token: None,
        })))
    }

    fn delete(&self, key: &str) -> BoxFuture<Result<(), StoreError>> {
        let _ = fs::remove_file(self.0.join(key)); // a missing object is no error
        Box::pin(ready(Ok(())))
    }
}
