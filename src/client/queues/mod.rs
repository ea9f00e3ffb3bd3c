//! Work queues: a [`Worker`] is a member of a share group, and acquires records as [`Job`]s.
//!
//! It waits with calls that lock nothing, so a worker that stops while it is idle leaves no locks behind.

mod job;

pub use job::{Acknowledged, Job};

use super::channel::Channel;
use super::retry::Deadline;
use super::{Client, ClientError, Outcome, Repeat};
use balsa_common::backoff::Backoff;
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::{self, queues_client::QueuesClient};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout, Instant};

/// The longest wait in one request. The next request includes new partitions.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Records look available until another worker's lock on them is committed. This pause avoids a busy loop meanwhile.
const CONTENTION_PAUSE: Duration = Duration::from_millis(5);
/// A member that cannot leave in this time stays listed until its session expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A member of a share group, which takes records from one topic. It sends heartbeats in the background, and leaves the
/// group when it is dropped. Its jobs stay valid after that.
#[derive(Debug)]
pub struct Worker {
    source: Arc<Source>,
    /// Dropping it makes the background task leave the group.
    stay: oneshot::Sender<()>,
    left: oneshot::Receiver<()>,
}

#[derive(Debug)]
struct Source {
    client: Client,
    topic: String,
    group: String,
}

/// The result of one attempt to acquire records.
#[doc(hidden)]
#[derive(Debug)]
pub enum Polled {
    Jobs(Vec<Job>),
    /// The workers can do nothing more. With `is_stopped`, records wait in a queue that is full of failed ones.
    Idle {
        failed: u64,
        is_stopped: bool,
    },
}

fn queues(channel: Channel) -> QueuesClient<Channel> {
    QueuesClient::new(channel).max_decoding_message_size(2 * RECORDS_MESSAGE_BYTES_MAX)
}

impl Client {
    /// Joins a share group, and creates it if necessary. By default, a new group starts at the oldest record.
    ///
    /// # Errors
    /// If the topic does not exist, a consumer group has that name, or the cluster is unavailable.
    pub async fn worker(&self, topic: &str, group: &str) -> Result<Worker, ClientError> {
        self.describe_topic(topic).await?;
        let mut request = wire::HeartbeatRequest {
            group: group.to_owned(),
            member_id: format!("worker-{:016x}", self.shared.jitter.next()),
            topics: vec![topic.to_owned()],
            client_id: "balsa".to_owned(),
            ..Default::default()
        };
        // This discovers the other nodes, in case the given ones fail.
        let _ = self.ask_status(wire::StatusRequest { local_only: true, nodes_only: true, ..Default::default() }).await;
        let (joined, client) = (self.send_heartbeat(&request).await?, self.clone());
        let ((stay, dropped), (has_left, left)) = (oneshot::channel::<()>(), oneshot::channel());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = client.stay_member(request.clone(), joined) => {}
            }
            request.epoch = -1;
            let _ = timeout(LEAVE_TIMEOUT, client.send_heartbeat(&request)).await;
            let _ = has_left.send(());
        });
        let source = Source { client: self.clone(), topic: topic.to_owned(), group: group.to_owned() };
        Ok(Worker { source: Arc::new(source), stay, left })
    }

    /// The settings that were set for a consumer group or share group, by Kafka's names.
    ///
    /// # Errors
    /// If the cluster is unavailable, or the user lacks the permission.
    pub async fn group_settings(&self, group: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let response = self.send_configure(group, Vec::new()).await.map_err(ClientError::of_nothing_sent)?;
        Ok(response.settings.into_iter().filter_map(|setting| Some((setting.name, setting.value?))).collect())
    }

    /// Changes all these settings of a group, or none. A value of `None` restores the default.
    ///
    /// # Errors
    /// If a name or value is invalid. Otherwise as [`Client::group_settings`].
    pub async fn configure_group(&self, group: &str, changes: &[(&str, Option<&str>)]) -> Result<(), ClientError> {
        let changes = Vec::from_iter(
            changes.iter().map(|&(name, value)| wire::GroupSetting { name: name.into(), value: value.map(Into::into) }),
        );
        self.send_configure(group, changes).await.map(drop)
    }

    async fn send_configure(
        &self,
        group: &str,
        changes: Vec<wire::GroupSetting>,
    ) -> Result<wire::ConfigureResponse, ClientError> {
        let request = wire::ConfigureRequest { group: group.to_owned(), changes };
        let call = |channel, request| async move { queues(channel).configure(request).await };
        self.call(None, Repeat::Harmless, request, call).await
    }

    async fn send_heartbeat(&self, request: &wire::HeartbeatRequest) -> Result<wire::HeartbeatResponse, ClientError> {
        let call = |channel, request| async move { queues(channel).heartbeat(request).await };
        self.ask(None, request.clone(), call).await
    }

    async fn stay_member(&self, mut request: wire::HeartbeatRequest, mut last: wire::HeartbeatResponse) {
        loop {
            sleep(Duration::from_millis(last.interval_ms.max(100).into())).await;
            request.epoch = last.epoch;
            // Locks do not depend on membership, so joining again is safe after any failure.
            last =
                self.send_heartbeat(&request).await.unwrap_or(wire::HeartbeatResponse { epoch: 0, interval_ms: 1_000 });
        }
    }
}

impl Worker {
    /// Locks up to `count_max` records. Returns as soon as there is one, or none after `wait`. Records that a cancelled or
    /// failed attempt has locked are delivered again when their locks expire.
    ///
    /// # Errors
    /// If the server refuses, or a partition stays unavailable for the client's timeout while no other has records.
    pub async fn acquire(&self, count_max: u32, wait: Duration) -> Result<Vec<Job>, ClientError> {
        if count_max == 0 {
            return Ok(Vec::new());
        }
        let (client, began) = (&self.source.client, Instant::now());
        let (mut outage, mut outcome) = (None, Outcome::DidNotHappen);
        loop {
            match self.try_acquire(count_max, false).await {
                Ok(Polled::Jobs(jobs)) if !jobs.is_empty() || began.elapsed() >= wait => return Ok(jobs),
                Ok(_) => {
                    outage = None;
                    self.await_records(wait.saturating_sub(began.elapsed())).await;
                }
                Err(error) => {
                    if error.outcome() == Outcome::MayHaveHappened {
                        outcome = Outcome::MayHaveHappened;
                    }
                    let (deadline, backoff) =
                        outage.get_or_insert_with(|| (Deadline::after(client.options().timeout), Backoff::default()));
                    if !error.is_passing() || deadline.passed() {
                        return Err(error.with_outcome(outcome));
                    }
                    sleep(backoff.next(client.shared.jitter.next())).await;
                }
            }
        }
    }

    /// Leaves the group, and waits up to three seconds for the confirmation.
    pub async fn close(self) {
        drop(self.stay);
        let _ = self.left.await;
    }

    /// One attempt, without waiting. Only with `check_empty` can the result be `Idle`.
    #[doc(hidden)]
    pub async fn try_acquire(&self, count_max: u32, check_empty: bool) -> Result<Polled, ClientError> {
        let (request, sent) = (wire::AcquireRequest { count_max, check_empty, ..Default::default() }, Instant::now());
        let response = self.send(request, self.source.client.options().timeout).await?;
        Ok(match check_empty && (response.is_empty || response.is_stopped) {
            true => Polled::Idle { failed: response.failed, is_stopped: response.is_stopped },
            false => Polled::Jobs(Job::all_of(response, &self.source, sent)),
        })
    }

    /// Waits until another attempt is worthwhile; that attempt reports any error. Safe to cancel.
    #[doc(hidden)]
    pub async fn await_records(&self, wait: Duration) {
        let wait = wait.min(WAIT_MAX);
        sleep(CONTENTION_PAUSE).await;
        let request = wire::AcquireRequest { wait_ms: wait.as_millis() as u32, wait_only: true, ..Default::default() };
        let _ = self.send(request, wait + self.source.client.options().attempt_timeout).await;
    }

    async fn send(&self, request: wire::AcquireRequest, limit: Duration) -> Result<wire::AcquireResponse, ClientError> {
        let Source { client, topic, group } = &*self.source;
        let request = wire::AcquireRequest { topic: topic.clone(), group: group.clone(), ..request };
        let call = |channel| async move { queues(channel).acquire(request).await };
        let address = client.shared.connections.any_server(None);
        let response = client.attempt(&address, limit, call, std::future::pending()).await;
        response.inspect_err(|error| client.shared.connections.turn_from(&address, error))
    }
}
