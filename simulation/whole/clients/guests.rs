//! Guests: users who have permissions for a few seconds, and keep sending requests after revocation.
//!
//! They use any node, authenticate with a password or token, and keep streams open. Each response is checked
//! immediately against the rule in `rights`.

use super::super::rights::STRANGER;
use super::super::stage::now_us;
use super::administrator::{name_of, OF_GUESTS, PASSWORD, READ_KEYS};
use super::by_hand::ask;
use super::fields::sent;
use super::{stubs, Client};
use crate::history::{Append, Outcome, Receipt};
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{
    watch_request::RequestUnion, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use balsa::common::wire::{self, read_request::From};
use balsa::ids::NodeId;
use base64::prelude::{Engine, BASE64_STANDARD};
use futures::{stream, StreamExt};
use madsim::time::{sleep, timeout};
use rand::seq::SliceRandom;
use rand::Rng;
use std::future::Future;
use std::time::Duration;
use tonic::{Code, Request, Response, Status, Streaming};

/// So many guests go on asking that have lost their rights.
const FORMER: usize = 3;
/// A stream stays open for so long: longer than its guest has its rights.
const LISTENS_US: u64 = 10_000_000;
/// Between two looks at whether the run is over.
const PAUSE: Duration = Duration::from_millis(300);
const TOKEN_MS: u64 = 60_000;

/// One guest at one node.
struct Visit {
    guest: u64,
    node: u32,
    token: Option<String>,
}

impl Visit {
    /// A request that says who asks.
    fn named<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let header = match &self.token {
            _ if self.guest == STRANGER => return request,
            Some(token) => format!("Bearer {token}"),
            None => format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{PASSWORD}", name_of(self.guest)))),
        };
        request.metadata_mut().insert("authorization", header.parse().expect("it is ASCII"));
        request
    }

    /// Asks, and holds the answer against the rule.
    async fn ask<T>(
        &self,
        client: &mut Client,
        operation: &'static str,
        asked: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let answer = self.open(client, operation, asked).await;
        answer.map(|(answer, at)| {
            self.served(client, operation, at);
            answer
        })
    }

    /// The same for a stream, which may refuse after it has begun. Also gives the moment at which it was asked for.
    async fn open<T>(
        &self,
        client: &mut Client,
        operation: &'static str,
        asked: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<(T, u64), Status> {
        let at = client.shared.moment();
        client.began(operation, &[self.guest, self.node.into(), at]);
        ask(client, asked).await.map(|answer| (answer, at)).inspect_err(|status| self.failed(client, at, status))
    }

    /// The guest was given what was asked for, or made, at that moment.
    fn served(&self, client: &Client, what: &str, at: u64) {
        let Visit { guest, node, .. } = *self;
        client.told(&[guest, at], || format!("guest {guest} is served by node {node}: {what} of moment {at}"));
        client.shared.stage.hit("rights.served");
        let must_refuse = client.shared.stage.lock().rights.must_refuse(guest, node, at);
        if must_refuse {
            let what = format!("node {node} serves guest {guest}, whose rights were revoked before: {what}");
            client.shared.stage.broke(rule::RIGHTS_HOLD, what, &[node]);
        }
    }

    fn failed(&self, client: &Client, at: u64, status: &Status) {
        let Visit { guest, node, .. } = *self;
        client.told(&[guest, status.code() as u64], || format!("guest {guest} at node {node}: {}", status.message()));
        // A token ends by the clock of the node that checks it.
        let is_unknown = status.code() == Code::Unauthenticated && self.token.is_none();
        if status.code() != Code::PermissionDenied && !is_unknown {
            return;
        }
        client.shared.stage.hit("rights.refused");
        let must_permit = client.shared.stage.lock().rights.must_permit(guest, node, at);
        // A node that was removed gets no more changes, and may not know yet that it has to exit.
        let has_left = client.shared.stage.lock().rules.catalog().is_some_and(|it| it.node(NodeId(node)).is_none());
        if must_permit && !has_left {
            let what = format!("node {node} refuses guest {guest}, who has its rights: {}", status.message());
            client.shared.stage.broke(rule::RIGHTS_HOLD, what, &[node]);
        }
    }

    /// Takes answers until the stream ends, or for long enough. `numbers` gives the payload numbers in one of them.
    async fn listen<T>(
        &self,
        client: &Client,
        (mut answers, at): (Streaming<T>, u64),
        numbers: impl Fn(T) -> Result<Vec<u64>, Status>,
    ) {
        let until_us = now_us() + LISTENS_US;
        while !client.stopped() && now_us() < until_us {
            let Ok(answer) = timeout(PAUSE, answers.message()).await else { continue };
            match answer.and_then(|answer| answer.map(&numbers).transpose()) {
                Ok(Some(numbers)) => numbers.into_iter().for_each(|made| self.served(client, "a stream", made.max(at))),
                Ok(None) => return,
                Err(status) => return self.failed(client, at, &status),
            }
        }
    }
}

/// Single requests, more often than other clients: the moment behind a revocation is short.
pub async fn asks(mut client: Client) {
    let mut token: Option<(u64, String)> = None;
    while !client.stopped() {
        sleep(Duration::from_millis(client.rng.gen_range(0..client.shared.options.think_ms))).await;
        let guest = any_guest(&mut client);
        let own = token.clone().filter(|(of, _)| *of == guest && client.rng.gen_bool(0.7));
        let visit = Visit { guest, node: client.node(), token: own.map(|(_, token)| token) };
        match client.rng.gen_range(0..if client.shared.options.keys { 9 } else { 7 }) {
            0 if visit.token.is_none() => token = log_in(&mut client, &visit).await.map(|it| (guest, it)).or(token),
            0..3 => append(&mut client, &visit).await,
            3..5 => tail(&mut client, &visit).await,
            5..7 => describe_group(&mut client, &visit).await,
            _ => use_keys(&mut client, &visit).await,
        }
    }
}

fn any_guest(client: &mut Client) -> u64 {
    let kept = client.shared.stage.lock();
    let present = kept.rights.present().filter(|_| client.rng.gen_bool(0.4));
    let former = kept.rights.former(client.rng.gen_range(1..=FORMER));
    let former = former.choose(&mut client.rng).copied().filter(|_| client.rng.gen_bool(0.9));
    present.or(former).unwrap_or(STRANGER)
}

/// A token takes a password and no right, so the rule says nothing of it.
async fn log_in(client: &mut Client, visit: &Visit) -> Option<String> {
    let (mut access, request) = (stubs::access(visit.node), sent(wire::IssueTokenRequest { lasts_ms: TOKEN_MS }));
    let (answer, _) =
        visit.open(client, "operation.guest-logs-in", access.issue_token(visit.named(request))).await.ok()?;
    Some(answer.token)
}

async fn append(client: &mut Client, visit: &Visit) {
    let (log, payload, invoked_us) = (client.log(), client.shared.payloads(1), now_us());
    let batch = stubs::batch(payload, 1, 8, None);
    let request = wire::AppendRequest { topic: log.topic, partition: log.partition, batch, ..Default::default() };
    let mut stub = stubs::log(visit.node);
    let outcome = match visit.ask(client, "operation.guest-appends", stub.append(visit.named(request))).await {
        Ok(receipt) => Outcome::Ok(Receipt { offset: receipt.offset, term: receipt.term }),
        Err(status) => stubs::outcome(&status),
    };
    client.shared.stage.lock().history.append(Append {
        client: client.id,
        partition: log.key,
        payload,
        count: 1,
        invoked_us,
        returned_us: now_us(),
        outcome,
        expected_offset: None,
        session: None,
    });
}

/// A stale one: a node that is cut off tells it too.
async fn tail(client: &mut Client, visit: &Visit) {
    let log = client.log();
    let request =
        visit.named(wire::TailRequest { topic: log.topic, partition: log.partition, stale: true, bookmark: None });
    let _ = visit.ask(client, "operation.guest-tails", stubs::log(visit.node).tail(request)).await;
}

/// The coordinator judges this, and not the node that passes it on.
async fn describe_group(client: &mut Client, visit: &Visit) {
    let request = visit.named(wire::DescribeGroupRequest { name: OF_GUESTS.to_owned() });
    let _ = visit.ask(client, "operation.guest-describes", stubs::consumers(visit.node).describe_group(request)).await;
}

async fn use_keys(client: &mut Client, visit: &Visit) {
    let mut keys = stubs::keys(visit.node);
    if client.rng.gen_bool(0.5) {
        let put = PutRequest { key: format!("{OF_GUESTS}key").into(), ..PutRequest::default() };
        let _ = visit.ask(client, "operation.guest-puts", keys.put(visit.named(put))).await;
    } else {
        let (key, range_end) = READ_KEYS;
        let range = RangeRequest { key, range_end, serializable: true, ..RangeRequest::default() };
        let _ = visit.ask(client, "operation.guest-ranges", keys.range(visit.named(range))).await;
    }
}

/// The guest that has its rights, once there is one; `None` if the run is over.
async fn next_visit(client: &mut Client) -> Option<Visit> {
    while !client.stopped() {
        sleep(PAUSE).await;
        let present = client.shared.stage.lock().rights.present();
        if let Some(guest) = present {
            return Some(Visit { guest, node: client.node(), token: None });
        }
    }
    None
}

/// Follows a log from its tail on.
pub async fn follows(mut client: Client) {
    while let Some(visit) = next_visit(&mut client).await {
        let (log, from, mut stub) = (client.log(), Some(From::Latest(true)), stubs::log(visit.node));
        let (topic, partition) = (log.topic, log.partition);
        let request = visit.named(wire::ReadRequest { topic, partition, from, follow: true, ..Default::default() });
        let Ok(opened) = visit.open(&mut client, "operation.guest-follows", stub.read(request)).await else { continue };
        let numbers = |answer: wire::ReadResponse| {
            let records = answer.batches.iter().flat_map(|batch| stubs::payloads(&batch.batch));
            Ok(records.map(|(_, payload)| payload).collect())
        };
        visit.listen(&client, opened, numbers).await;
    }
}

/// Watches the keys that other clients change.
pub async fn watches(mut client: Client) {
    while let Some(visit) = next_visit(&mut client).await {
        let ((key, range_end), mut stub) = (READ_KEYS, stubs::watches(visit.node));
        let create = RequestUnion::CreateRequest(WatchCreateRequest { key, range_end, ..Default::default() });
        let requests = stream::iter([WatchRequest { request_union: Some(create) }]).chain(stream::pending());
        let opening = stub.watch(visit.named(requests));
        let Ok(opened) = visit.open(&mut client, "operation.guest-watches", opening).await else { continue };
        let numbers = |answer: WatchResponse| match answer.canceled {
            true if answer.cancel_reason.contains("PermissionDenied") => {
                Err(Status::permission_denied(answer.cancel_reason))
            }
            true => Err(Status::cancelled(answer.cancel_reason)),
            false => {
                let keys = answer.events.into_iter().filter_map(|event| event.kv);
                Ok(keys.map(|key| stubs::number_of(Some(&key.value))).collect())
            }
        };
        visit.listen(&client, opened, numbers).await;
    }
}
