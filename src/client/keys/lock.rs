//! Locks and elections: one holder at a time in the whole cluster, in order of arrival.
//!
//! A holder that stalls for too long loses the lock without noticing. Each holder therefore gets a fencing *token* that
//! is higher than all earlier ones. Pass it to the resource that the lock protects. Once the new holder has raised the
//! fence (`Client::raise_fence`), a log refuses appends with a lower token (`AppendConditions::fence`).

use super::{KeyEntry, KeyEvent, KeyRange, Keys, Lease};
use crate::retry::sleep_until;
use crate::{Client, ClientError, Outcome, Repeat};
use balsa_common::backoff::Backoff;
use balsa_common::wire::etcd::v3electionpb::{
    election_client::ElectionClient, CampaignRequest, LeaderKey, ProclaimRequest,
};
use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::FutureExt;
use std::time::Duration;

/// How a lock is taken.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LockOptions {
    /// A holder that is not heard of for so long has lost it.
    pub lease: Duration,
    /// Gives up if another client still holds the lock after this time.
    pub wait: Option<Duration>,
}

impl Default for LockOptions {
    fn default() -> LockOptions {
        LockOptions { lease: Duration::from_secs(10), wait: None }
    }
}

/// A lock that is held, until it is released, dropped or lost.
#[derive(Debug)]
pub struct Lock {
    place: Campaign,
}

/// Leadership won in an election. It lasts until the holder resigns, drops it, or loses its lease or its key.
#[derive(Debug)]
pub struct Campaign {
    client: Client,
    lease: Lease,
    leader: LeaderKey,
    /// Watches the key, from the first call of [`Campaign::lost`] on.
    deleted: Shared<BoxFuture<'static, ()>>,
}

impl Keys {
    /// Takes the lock of a name, as soon as all who came before have given it up.
    ///
    /// # Errors
    /// Whatever the server refuses; `TimedOut` if it took longer than `options` allow.
    pub async fn lock(&self, name: &str, options: &LockOptions) -> Result<Lock, ClientError> {
        Ok(Lock { place: self.elect(name, Bytes::new(), options).await? })
    }

    /// Becomes the leader of a name, as soon as all who came before have given it up. All others are told `value`.
    ///
    /// # Errors
    /// As for [`Keys::lock`].
    pub async fn elect(
        &self,
        name: &str,
        value: impl Into<Bytes>,
        options: &LockOptions,
    ) -> Result<Campaign, ClientError> {
        let deadline = options.wait.map(|wait| tokio::time::Instant::now() + wait);
        let value = value.into();
        loop {
            let lease = self.lease(options.lease).await?;
            let request = CampaignRequest { name: name.to_owned().into(), lease: lease.id(), value: value.clone() };
            let won = self.campaign(&request);
            let leader = tokio::select! {
                biased;
                leader = won => leader?,
                // The place in the queue has gone with it.
                () = lease.lost() => continue,
                () = sleep_until(deadline).then(|()| self.held_by_another(name, &lease, options.lease)) => {
                    let after_ms = options.wait.unwrap_or_default().as_millis() as u64;
                    let last = "another client holds the lock".to_owned();
                    return Err(match lease.revoke().await {
                        Ok(()) => ClientError::TimedOut { after_ms, outcome: Outcome::DidNotHappen, last },
                        Err(error) => error,
                    });
                }
            };
            let deleted = self.clone().deleted(leader.key.clone(), leader.rev).boxed().shared();
            return Ok(Campaign { client: self.client.clone(), lease, leader, deleted });
        }
    }

    /// Completes once the key that was created at this revision is gone. That frees the lock although its lease lives on.
    async fn deleted(self, key: Bytes, created: i64) {
        let range = KeyRange::one(key);
        let mut backoff = Backoff::default();
        loop {
            // It reads first, because the history since `created` may be compacted.
            if let Ok(read) = self.read(&range, None, None).await {
                if read.keys.first().is_none_or(|key| key.created != created) {
                    return;
                }
                let mut watch = self.watch(range.clone(), Some(read.revision + 1));
                while let Ok(events) = watch.next().await {
                    if events.iter().any(|event| matches!(event, KeyEvent::Deleted { .. })) {
                        return;
                    }
                }
            }
            tokio::time::sleep(backoff.next(self.client.shared.jitter.next())).await;
        }
    }

    /// Completes once another client is seen to hold the lock, or after `patience`. A short wait can end before the request
    /// for a free lock is answered.
    async fn held_by_another(&self, name: &str, own: &Lease, patience: Duration) {
        let is_free = |holder: Option<KeyEntry>| holder.is_none_or(|key| key.lease == own.id());
        let seen = async {
            let mut backoff = Backoff::default();
            while self.leader(name).await.is_ok_and(is_free) {
                tokio::time::sleep(backoff.next(self.client.shared.jitter.next())).await;
            }
        };
        let _ = tokio::time::timeout(patience, seen).await;
    }

    /// Waits in the queue, failing over between servers. A retry under the same lease keeps its position.
    async fn campaign(&self, request: &CampaignRequest) -> Result<LeaderKey, ClientError> {
        let (shared, mut backoff) = (&self.client.shared, Backoff::default());
        loop {
            let address = shared.connections.any_server(None);
            let call = |channel| async move { ElectionClient::new(channel).campaign(request.clone()).await };
            let error = match shared.connections.call(&address, call).await {
                Ok(answer) => match answer.leader {
                    Some(leader) => return Ok(leader),
                    None => ClientError::Closed,
                },
                Err(error) => error,
            };
            if !error.is_passing() {
                return Err(error);
            }
            shared.connections.shun(&address);
            shared.connections.next_turn(&address);
            tokio::time::sleep(backoff.next(shared.jitter.next())).await;
        }
    }

    /// Who leads a name, and what they said; `None` if nobody does.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn leader(&self, name: &str) -> Result<Option<KeyEntry>, ClientError> {
        let read = self.read(&KeyRange::prefix(format!("{name}/")), None, None).await?;
        Ok(read.keys.into_iter().min_by_key(|key| key.created))
    }
}

impl Lock {
    /// Higher than that of every holder before: what the lock protects should refuse lower ones.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.place.token()
    }

    /// Completes once somebody else may hold it: its lease may have expired, or its key was deleted.
    pub async fn lost(&self) {
        self.place.lost().await;
    }

    /// Whether somebody else may hold it by now. Only [`Lock::lost`] finds out that its key was deleted.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.place.is_lost()
    }

    /// Gives it up.
    ///
    /// # Errors
    /// Whatever the server refuses. It ends by itself then.
    pub async fn release(self) -> Result<(), ClientError> {
        self.place.resign().await
    }
}

impl Campaign {
    /// Higher than that of every leader before.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.leader.rev as u64
    }

    /// Completes once somebody else may lead: its lease may have expired, or its key was deleted.
    pub async fn lost(&self) {
        tokio::select! {
            biased;
            () = self.lease.lost() => {}
            () = self.deleted.clone() => {}
        }
    }

    /// Whether somebody else may lead by now. Only [`Campaign::lost`] finds out that its key was deleted.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost() || self.deleted.peek().is_some()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Tells all others something else.
    ///
    /// # Errors
    /// Whatever the server refuses: above all, somebody else leads.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), ClientError> {
        let request = ProclaimRequest { leader: Some(self.leader.clone()), value: value.into() };
        let call = |channel, request| async move { ElectionClient::new(channel).proclaim(request).await };
        self.client.call(None, Repeat::Harmless, request, call).await.map(drop)
    }

    /// Gives it up.
    ///
    /// # Errors
    /// Whatever the server refuses. It ends by itself then.
    pub async fn resign(self) -> Result<(), ClientError> {
        self.lease.revoke().await
    }
}
