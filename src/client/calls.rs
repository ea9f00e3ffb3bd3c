//! Sends one request to one server after another until it has an outcome, and retries only when that is safe.

use super::channel::Channel;
use super::retry::Deadline;
use super::{Client, ClientError, Outcome, Reason, Shared};
use balsa_common::backoff::Backoff;
use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Response, Status};

/// Whether repeating a request that may have been done is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// It changes nothing, or doing it twice is doing it once.
    Harmless,
    /// Harmless, and giving up would lose earlier work. It is retried through any node until the deadline, even in an outage.
    Persistent,
    /// It would be done twice.
    Harmful,
}

/// The partition whose leader is called, if it is known; refusals say who it is. With `None` any server will do.
pub(super) type Route<'a> = Option<(&'a str, u32)>;

impl Client {
    /// Calls with a request that changes nothing.
    pub(super) async fn ask<Q: Clone, T, F, Fut>(&self, route: Route<'_>, request: Q, call: F) -> Result<T, ClientError>
    where
        F: Fn(Channel, Q) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(route, Repeat::Harmless, request, call).await.map_err(ClientError::of_nothing_sent)
    }

    /// Calls one server after another until one answers for good, or the deadline passes.
    pub(super) async fn call<Q: Clone, T, F, Fut>(
        &self,
        route: Route<'_>,
        repeat: Repeat,
        request: Q,
        call: F,
    ) -> Result<T, ClientError>
    where
        F: Fn(Channel, Q) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let Shared { connections, options, jitter, .. } = &*self.shared;
        let deadline = Deadline::after(options.timeout);
        let mut tries = Tries::default();
        loop {
            let leader = route.and_then(|(topic, partition)| connections.leader_of(topic, partition));
            let leader = leader.filter(|_| repeat != Repeat::Persistent || tries.count == 0);
            let address = leader.clone().unwrap_or_else(|| connections.any_server(None));
            let timeout = match repeat {
                Repeat::Harmless | Repeat::Persistent => {
                    (options.attempt_timeout * 3_u32.pow(tries.silences.min(5))).min(deadline.remaining())
                }
                Repeat::Harmful => deadline.remaining(),
            };
            let superseded = async {
                match (route, repeat) {
                    (Some((topic, partition)), Repeat::Harmful) if leader.is_some() => {
                        self.superseded(&address, topic, partition).await;
                    }
                    _ => std::future::pending().await,
                }
            };
            let once = |channel| call(channel, request.clone());
            let error = match self.attempt(&address, timeout, once, superseded).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if error.is_of_server() {
                connections.shun(&address);
            }
            let open = error.outcome() == Outcome::MayHaveHappened;
            if !error.is_passing() || (open && repeat == Repeat::Harmful) {
                return Err(tries.settle(error));
            }
            if let (Some((topic, partition)), Some(leader)) = (route, error.leader()) {
                connections.learn_leader(topic, partition, leader);
            }
            connections.next_turn(&address);
            tries.note(&address, error);
            let has_tried_all = tries.count >= connections.servers().len();
            let unreachable = has_tried_all && tries.none_reached() && !connections.are_under_way();
            let hopeless =
                repeat != Repeat::Persistent && (unreachable || tries.without_quorum(connections.servers().len()));
            if deadline.passed() || (hopeless && deadline.elapsed() >= options.unreachable_timeout) {
                return Err(tries.give_up(deadline.elapsed()));
            }
            if tries.in_round >= connections.servers().len() {
                tries.in_round = 0;
                let pause = tries.backoff.next(jitter.next());
                // A try without time for its answer would only turn a refusal into an unknown outcome.
                let remaining = deadline.remaining();
                tokio::time::sleep(if remaining < 2 * pause { remaining } else { pause }).await;
                if deadline.passed() {
                    return Err(tries.give_up(deadline.elapsed()));
                }
            }
        }
    }

    /// Makes one call to one server, and abandons it when `superseded` completes. That future is polled only after the
    /// call has begun, because an unsent request did not happen.
    pub(super) async fn attempt<T, F, Fut>(
        &self,
        address: &str,
        timeout: Duration,
        call: F,
        superseded: impl Future<Output = ()>,
    ) -> Result<T, ClientError>
    where
        F: FnOnce(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = match tokio::time::timeout(timeout, self.shared.connections.channel(address)).await {
            Ok(channel) => channel?,
            Err(_) => {
                let cause = format!("no Balsa node responded within {} ms", timeout.as_millis());
                return Err(ClientError::Unreachable { tried: vec![(address.to_string(), cause)] });
            }
        };
        let begun = Instant::now();
        // Pinned where they are made: calls are large to move.
        let answer = std::pin::pin!(call(channel));
        let superseded = std::pin::pin!(superseded);
        tokio::select! {
            biased;
            answer = answer => match answer {
                Ok(answer) => Ok(answer.into_inner()),
                Err(status) => Err(ClientError::from_status(address, &status)),
            },
            () = tokio::time::sleep_until(begun + timeout) => Err(ClientError::silent(address, timeout)),
            () = superseded => Err(ClientError::silent(address, begun.elapsed())),
        }
    }
}

/// What became of the tries of one operation so far.
#[derive(Debug, Default)]
pub(super) struct Tries {
    backoff: Backoff,
    in_round: usize,
    /// Tries that were not answered in their time.
    pub(super) silences: u32,
    /// A try may have done it.
    open: bool,
    unreachable: Vec<(String, String)>,
    count: usize,
    /// Servers that said last that too few others are left, or that they don't serve.
    cut_off: BTreeSet<String>,
    /// Servers that failed last in another way than that or than being unreachable.
    in_doubt: BTreeSet<String>,
    last: Option<ClientError>,
}

impl Tries {
    pub(super) fn note(&mut self, address: &str, error: ClientError) {
        self.in_round += 1;
        self.open |= error.outcome() == Outcome::MayHaveHappened;
        self.silences += u32::from(matches!(error, ClientError::TimedOut { .. }));
        self.count += 1;
        self.unreachable.retain(|(known, _)| known != address);
        self.cut_off.remove(address);
        self.in_doubt.remove(address);
        if matches!(error.reason(), Some(Reason::NoQuorum | Reason::ShuttingDown)) {
            self.cut_off.insert(address.to_string());
        } else if !matches!(error, ClientError::Unreachable { .. }) {
            self.in_doubt.insert(address.to_string());
        }
        match (error, &self.last) {
            (ClientError::Unreachable { tried }, _) => self.unreachable.extend(tried),
            // A server's word says more than a silence after it, which may only be our deadline.
            (ClientError::TimedOut { .. }, Some(ClientError::Refused { .. })) => {}
            (other, _) => self.last = Some(other),
        }
    }

    /// As many were asked as there are, and each either cannot be reached or says that too few others can.
    pub(super) fn without_quorum(&self, servers: usize) -> bool {
        !self.cut_off.is_empty() && self.in_doubt.is_empty() && self.count >= servers
    }

    pub(super) fn none_reached(&self) -> bool {
        self.last.is_none()
    }

    /// A definite answer to the last try settles the operation only if no earlier try may have done it.
    pub(super) fn settle(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::Refused { .. } if self.open => error.with_outcome(Outcome::MayHaveHappened),
            other => other,
        }
    }

    pub(super) fn give_up(self, elapsed: Duration) -> ClientError {
        let outcome = if self.open { Outcome::MayHaveHappened } else { Outcome::DidNotHappen };
        match self.last {
            None => ClientError::Unreachable { tried: self.unreachable },
            Some(refused @ ClientError::Refused { .. }) => refused.with_outcome(outcome),
            Some(last) => {
                let after_ms = elapsed.as_millis() as u64;
                let last = match last {
                    ClientError::TimedOut { last, .. } => last,
                    other => other.to_string(),
                };
                ClientError::TimedOut { after_ms, outcome, last }
            }
        }
    }
}
