//! Tests creation of the key-value store on first use: just after bootstrap, or after the store was deleted.

use super::clients::stubs;
use super::ending::LIVENESS_BOUND;
use super::stage::{now_us, Stage};
use crate::rule;
use balsa::client::{Client, LockOptions};
use balsa::common::wire::etcd::etcdserverpb::PutRequest;
use balsa::state::catalog::TopicKind;
use futures::future::select_ok;
use madsim::time::{sleep, timeout};
use std::future::Future;
use std::time::Duration;

/// A node serves for some milliseconds before it knows the founders.
const EAGER: Duration = Duration::from_millis(2);
const PATIENT: Duration = Duration::from_millis(200);

/// Asks every node for a put while the cluster is founded. The first one that is acknowledged must outlive a node.
pub async fn ask_at_once(stage: Stage, nodes: u32) {
    let put = |node| async move {
        let put = PutRequest { key: "first".into(), ..PutRequest::default() };
        timeout(Duration::from_secs(2), stubs::keys(node).put(put)).await.ok()?.ok()
    };
    let puts = (1..=nodes).map(|node| Box::pin(keep_trying("the first put", EAGER, move || put(node))));
    if let Err(what) = select_ok(puts).await {
        return stage.broke(rule::LIVENESS, what, &[]);
    }
    match voters(&stage).unwrap_or_default() {
        3.. => stage.hit("keys.asked-at-once"),
        few => stage.broke(rule::KEYS_REPLICATED, format!("the keys have {few} voters on {nodes} nodes"), &[]),
    }
}

fn voters(stage: &Stage) -> Option<usize> {
    let kept = stage.lock();
    let group = kept.rules.catalog()?.internal_group(TopicKind::Keys)?;
    Some(kept.rules.agreed(group)?.configuration().voters.len())
}

/// Deletes the keys between two holders of a lock. Fences remember the first one's token.
pub async fn delete_and_ask_again(stage: Stage, client: Client) {
    let mut options = LockOptions::default();
    (options.lease, options.wait) = (Duration::from_secs(2), Some(Duration::from_secs(5)));
    let token = || async { Some(client.keys().lock("outlives the keys", &options).await.ok()?.token()) };
    let delete = || async {
        match client.force_delete_topic(":keys").await {
            Ok(()) => Some(()),
            Err(error) => (!error.is_passing()).then_some(()), // an earlier try has counted
        }
    };
    let tokens = async {
        let before = keep_trying("a lock", PATIENT, token).await?;
        keep_trying("their deletion", PATIENT, delete).await?;
        Ok((before, keep_trying("a lock after their deletion", PATIENT, token).await?))
    };
    match tokens.await {
        Ok((before, after)) if after > before => stage.hit("keys.made-again"),
        Ok((before, after)) => {
            let what = format!("a lock had token {before} before the keys were deleted, and has {after} now");
            stage.broke(rule::LOCK_EXCLUSIVE, what, &[]);
        }
        Err(what) => stage.broke(rule::LIVENESS, what, &[]),
    }
}

async fn keep_trying<T, F>(what: &str, pause: Duration, attempt: impl Fn() -> F) -> Result<T, String>
where
    F: Future<Output = Option<T>>,
{
    let begun = now_us();
    while now_us() - begun <= LIVENESS_BOUND.as_micros() as u64 {
        if let Some(done) = attempt().await {
            return Ok(done);
        }
        sleep(pause).await;
    }
    Err(format!("the keys: no answer to {what} within {LIVENESS_BOUND:?}, though nothing was wrong"))
}
