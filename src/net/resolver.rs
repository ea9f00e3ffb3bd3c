//! Resolves host names, and falls back on the last result while the name server hangs or fails.
//!
//! A lookup blocks a thread and cannot be cancelled, so each name has at most one in progress.

use futures::future::{BoxFuture, FutureExt};
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{timeout_at, Instant};

/// A lookup that takes longer serves only later connections, if there is an earlier result.
const FALLBACK_AFTER: Duration = Duration::from_millis(150);
/// All results are dropped when there are this many.
const NAMES_MAX: usize = 1_024;

static NAMES: Mutex<BTreeMap<String, watch::Sender<Lookups>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Lookups {
    running_since: Option<Instant>,
    addresses: Vec<SocketAddr>,
    error: Option<Arc<io::Error>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Resolver;

impl tonic::codegen::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let mut names = NAMES.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        let lookups = names.entry(name.as_str().to_owned()).or_default().clone();
        let look_up = move || Ok((name.as_str(), 0).to_socket_addrs()?.collect());
        resolve(lookups, look_up).map(|addresses| Ok(addresses?.into_iter())).boxed()
    }
}

async fn resolve(
    lookups: watch::Sender<Lookups>,
    look_up: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let (mut state, mut since) = (lookups.subscribe(), Ok(Instant::now()));
    let results = lookups.clone();
    let run = move || {
        let result = look_up();
        results.send_modify(|state| {
            state.running_since = None;
            state.error = result.map(|addresses| state.addresses = addresses).err().map(Arc::new);
        });
    };
    // Not on the runtime's threads: other runtimes may wait for it, and it must not delay a shutdown.
    lookups.send_modify(|state| {
        since = state.running_since.map_or_else(|| std::thread::Builder::new().spawn(run).map(|_| Instant::now()), Ok);
        state.running_since = since.as_ref().ok().copied();
    });
    let _ = timeout_at(since? + FALLBACK_AFTER, state.wait_for(|it| it.running_since.is_none())).await;
    let state =
        state.wait_for(|it| it.running_since.is_none() || !it.addresses.is_empty()).await.map_err(io::Error::other)?;
    match &*state {
        Lookups { error: Some(error), addresses, .. } if addresses.is_empty() => {
            Err(io::Error::new(error.kind(), error.clone()))
        }
        state => Ok(state.addresses.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_result_serves_while_one_lookup_hangs_and_is_replaced_when_that_ends() {
        let [old, new] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 0)));
        let (lookups, (release, released)) = (watch::Sender::default(), std::sync::mpsc::channel());
        let fails = || Err(io::ErrorKind::TimedOut.into());
        assert!(resolve(lookups.clone(), fails).await.is_err());
        assert_eq!(resolve(lookups.clone(), move || Ok(vec![old])).await.unwrap(), [old]);
        assert_eq!(resolve(lookups.clone(), move || Ok(released.recv().unwrap())).await.unwrap(), [old]);
        assert_eq!(resolve(lookups.clone(), move || Ok(vec![new])).await.unwrap(), [old]);
        release.send(vec![new]).unwrap();
        lookups.subscribe().wait_for(|it| it.running_since.is_none()).await.unwrap();
        assert_eq!(resolve(lookups, fails).await.unwrap(), [new]);
    }
}
