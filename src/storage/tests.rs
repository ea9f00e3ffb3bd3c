//! What the tests of disks, journals and segments share.

use super::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use futures::FutureExt;
use std::future::Future;
use std::io::ErrorKind;
use std::path::Path;

pub(super) fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the simulated disk answers at once")
}

/// One such operation fails on a path that contains `path`, after `skip` have passed.
pub(super) fn fail(disk: &SimDisk, kind: OperationKind, path: impl AsRef<Path>, skip: u64) {
    let (path_contains, effect) = (path.as_ref().display().to_string(), FaultEffect::Fail(ErrorKind::Other));
    disk.inject(Fault { kind, path_contains, skip, effect });
}
