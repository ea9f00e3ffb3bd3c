//! Clients that append with raw requests: one batch at a time, on a stream, or in a session that they manage
//! themselves.

use super::super::machine::Happened;
use super::super::stage::now_us;
use super::{fields, stubs, Client, Log};
use crate::history::{Append, Fence, Fenced, Opened, Outcome, Raise, Receipt, SessionPlace, Stamp};
use crate::rule;
use balsa::batch;
use balsa::client::{self, AppendConditions};
use balsa::common::limits::{FENCES_MAX, SESSION_WINDOW_BATCHES};
use balsa::common::wire;
use balsa::ids::Offset;
use bytes::Bytes;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use wire::append_stream_response::Outcome as Answer;

/// A batch that is on its way.
#[derive(Clone)]
struct Sent {
    log: Log,
    payload: u64,
    count: u32,
    batch: Bytes,
    expected_offset: Option<u64>,
    session: Option<SessionPlace>,
    fence: Option<Fence>,
    invoked_us: u64,
}

/// The shipped client tries for so long.
const SHIPPED_TIMEOUT: Duration = Duration::from_secs(3);

/// Fences of each partition that holders compete for: more than it may have.
const FENCES: u64 = FENCES_MAX as u64 + 2;

impl Client {
    /// A batch of records that nobody sent before.
    fn new_batch(&mut self, log: &Log, session: Option<SessionPlace>) -> Sent {
        let count = if self.rng.gen_bool(0.05) { 20 } else { self.rng.gen_range(1..=3) };
        let bytes = self.rng.gen_range(8..=self.shared.options.record_bytes_max);
        let payload = self.shared.payloads(count);
        let place = session.map(|place| (place.producer, place.epoch as u16, place.sequence as u32));
        let batch = stubs::batch(payload, count, bytes, place);
        let log = log.clone();
        Sent { log, payload, count, batch, expected_offset: None, session, fence: None, invoked_us: now_us() }
    }

    fn record(&self, sent: &Sent, outcome: Outcome<Receipt>) {
        self.told(&[sent.payload, outcome_number(&outcome)], || format!("{}: {outcome:?}", sent.payload));
        let mut kept = self.shared.stage.lock();
        if let Some(fence) = sent.fence {
            kept.history.fenced.push(Fenced { partition: sent.log.key, payload: sent.payload, fence });
        }
        kept.history.append(Append {
            client: self.id,
            partition: sent.log.key,
            payload: sent.payload,
            count: sent.count,
            invoked_us: sent.invoked_us,
            returned_us: now_us(),
            outcome,
            expected_offset: sent.expected_offset,
            session: sent.session,
        });
    }

    /// A receipt tells the log's time.
    fn stamped(&self, log: &Log, offset: u64, timestamp_ms: u64) {
        let stamp = Stamp { partition: log.key, offset, timestamp_ms, returned_us: now_us() };
        self.shared.stage.lock().history.stamps.push(stamp);
    }

    /// Sends a batch through a node and records what came of it; also the reason, if it was refused.
    async fn send(&mut self, sent: &mut Sent, node: u32) -> (Outcome<Receipt>, Option<wire::Reason>) {
        let (operation, wait_max) = (operation_of(sent), self.wait_max());
        sent.invoked_us = self.began(operation, &[sent.log.group, sent.payload, u64::from(node)]);
        let answer = match self.rng.gen_bool(0.2) {
            true => timeout(wait_max, stubs::records(node).append_records(fields::sent(plain_request(sent)))).await,
            false => timeout(wait_max, stubs::log(node).append(fields::sent(request(sent)))).await,
        };
        let (outcome, reason) = match answer {
            Ok(Ok(answer)) => {
                let receipt = answer.into_inner();
                let term = if receipt.repeated_append { 0 } else { receipt.term };
                if !receipt.repeated_append {
                    self.stamped(&sent.log, receipt.offset, receipt.timestamp_ms);
                }
                (Outcome::Ok(Receipt { offset: receipt.offset, term }), None)
            }
            Ok(Err(status)) => {
                let reason = stubs::detail(&status).map(|detail| detail.reason());
                if reason == Some(wire::Reason::DiskFull) {
                    self.shared.stage.hit("answer.disk-full");
                    if status.code() != Code::ResourceExhausted || stubs::outcome::<()>(&status) != Outcome::Failed {
                        self.shared.stage.broke(
                            rule::REFUSED_FULL,
                            format!("a full disk was told as {status:?}"),
                            &[node],
                        );
                    }
                }
                self.told(&[sent.payload, status.code() as u64], || format!("{}: {}", sent.payload, status.message()));
                (stubs::outcome(&status), reason)
            }
            Err(_) => (Outcome::Unknown, None),
        };
        if is_for_good(reason) {
            self.shared.stage.lock().history.refused.push((sent.log.key, sent.payload));
        }
        self.record(sent, outcome);
        (outcome, reason)
    }

    /// The same through the shipped client, which tries again by itself what is safe to repeat.
    async fn send_shipped(
        &mut self,
        shipped: &client::Client,
        sent: &mut Sent,
    ) -> (Outcome<Receipt>, Option<wire::Reason>) {
        sent.invoked_us = self.began("operation.append-shipped", &[sent.log.group, sent.payload]);
        let expected_offset = sent.expected_offset.map(Offset);
        let fence = sent.fence.map(on_the_wire).map(|fence| (fence.name, fence.token));
        let conditions = AppendConditions { expected_offset, fence };
        let answer = shipped.append(&sent.log.topic, sent.log.partition, sent.batch.clone(), &conditions).await;
        let (outcome, reason) = match answer {
            Ok(receipt) => {
                let term = if receipt.repeated { 0 } else { receipt.term.0 };
                (Outcome::Ok(Receipt { offset: receipt.offset.0, term }), None)
            }
            Err(error) => {
                let outcome = match error.outcome() {
                    client::Outcome::DidNotHappen => Outcome::Failed,
                    client::Outcome::MayHaveHappened => Outcome::Unknown,
                };
                (outcome, error.reason().and_then(on_the_wire_too))
            }
        };
        if is_for_good(reason) {
            self.shared.stage.lock().history.refused.push((sent.log.key, sent.payload));
        }
        self.record(sent, outcome);
        (outcome, reason)
    }

    /// One batch.
    pub async fn append_to(&mut self, log: &Log, node: u32) {
        let mut sent = self.new_batch(log, None);
        self.send(&mut sent, node).await;
    }

    /// One batch behind a fence.
    pub async fn append_behind(&mut self, log: &Log, node: u32, fence: Fence) {
        let mut sent = self.new_batch(log, None);
        sent.fence = Some(fence);
        self.send(&mut sent, node).await;
    }

    /// Whether it is known to be raised.
    pub async fn raise(&mut self, log: &Log, node: u32, fence: Fence) -> bool {
        let wait_max = self.wait_max();
        self.began("operation.raise-fence", &[log.group, fence.name, fence.token]);
        let (topic, partition) = (log.topic.clone(), log.partition);
        let request = fields::sent(wire::RaiseFenceRequest { topic, partition, fence: Some(on_the_wire(fence)) });
        let Ok(Ok(_)) = timeout(wait_max, stubs::log(node).raise_fence(request)).await else { return false };
        self.told(&[fence.name, fence.token], || format!("{} {fence:?} is raised", log.key));
        let raise = Raise { client: self.id, partition: log.key, fence, returned_us: now_us() };
        self.shared.stage.lock().history.raises.push(raise);
        true
    }

    /// A tail as some node knows it: no log ends before it.
    async fn known_tail(&mut self, log: &Log, node: u32) -> Option<u64> {
        let tail = fields::sent(wire::TailRequest {
            topic: log.topic.clone(),
            partition: log.partition,
            stale: true,
            bookmark: None,
        });
        let answer = timeout(self.wait_max(), stubs::log(node).tail(tail)).await;
        Some(answer.ok()?.ok()?.into_inner().tail)
    }
}

/// Whether the log has come to hold what shuts out every attempt at this batch: it has grown beyond the offset that was
/// expected, or has seen a higher token. Of a batch that is there an attempt in its session is told where, whatever
/// came since.
fn is_for_good(reason: Option<wire::Reason>) -> bool {
    matches!(reason, Some(wire::Reason::WrongExpectedOffset | wire::Reason::Fenced))
}

/// A reason that something depends on here.
fn on_the_wire_too(reason: client::Reason) -> Option<wire::Reason> {
    Some(match reason {
        client::Reason::WrongExpectedOffset => wire::Reason::WrongExpectedOffset,
        client::Reason::Fenced => wire::Reason::Fenced,
        client::Reason::SessionUnknown => wire::Reason::SessionUnknown,
        client::Reason::SessionEpochOld => wire::Reason::SessionEpochOld,
        client::Reason::SequenceOld => wire::Reason::SequenceOld,
        _ => return None,
    })
}

fn outcome_number(outcome: &Outcome<Receipt>) -> u64 {
    match outcome {
        Outcome::Ok(receipt) => receipt.offset + 2,
        Outcome::Failed => 0,
        Outcome::Unknown => 1,
    }
}

fn operation_of(sent: &Sent) -> &'static str {
    match (sent.session, sent.fence, sent.expected_offset) {
        (Some(_), _, _) => "operation.append-in-session",
        (None, Some(_), _) => "operation.append-fenced",
        (None, None, Some(_)) => "operation.append-at",
        (None, None, None) => "operation.append",
    }
}

fn request(sent: &Sent) -> wire::AppendRequest {
    wire::AppendRequest {
        topic: sent.log.topic.clone(),
        partition: sent.log.partition,
        batch: sent.batch.clone(),
        expected_offset: sent.expected_offset,
        fence: sent.fence.map(on_the_wire),
        input_digest: sent.session.map(|_| crc32c::crc32c(&sent.batch).into()),
    }
}

/// The same records for a client without a codec. What an append passes over is set to something that is wrong.
fn plain_request(sent: &Sent) -> wire::AppendRecordsRequest {
    let records = batch::records(&sent.batch).map(|record| wire::Record {
        key: Some(Bytes::from_static(b"key")),
        value: record.value,
        headers: vec![wire::RecordHeader { key: "by".to_owned(), value: Some(Bytes::from_static(b"hand")) }],
        time_ms: Some(record.timestamp.0),
        offset: 1,
        log_time_ms: 1,
    });
    wire::AppendRecordsRequest {
        topic: sent.log.topic.clone(),
        partition: Some(sent.log.partition),
        records: records.collect(),
        expected_offset: sent.expected_offset,
        fence: sent.fence.map(on_the_wire),
        session: sent.session.map(|place| wire::SessionPosition {
            producer_id: place.producer,
            epoch: place.epoch,
            sequence: place.sequence,
        }),
    }
}

fn on_the_wire(fence: Fence) -> wire::Fence {
    wire::Fence { name: format!("fence {}", fence.name), token: fence.token }
}

/// Single batches through any node, some of them with the offset they expect, some behind a fence that others raise.
pub async fn unary(mut client: Client) {
    let mut tokens: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    while !client.stopped() {
        client.think().await;
        let (log, node) = (client.log(), client.node());
        let mut sent = client.new_batch(&log, None);
        if client.rng.gen_bool(0.3) {
            let name = client.rng.gen_range(0..FENCES);
            let token = tokens.entry((log.group, name)).or_default();
            // Tokens are drawn from the time: each holder takes a higher one than those before it, and keeps it for a
            // while.
            if *token == 0 || client.rng.gen_bool(0.3) {
                *token = now_us() / 1_000;
                let fence = Fence { name, token: *token };
                if client.rng.gen_bool(0.7) {
                    client.raise(&log, node, fence).await;
                }
            }
            sent.fence = Some(Fence { name, token: *token });
        }
        if client.rng.gen_bool(0.25) {
            sent.expected_offset = client.known_tail(&log, node).await;
        }
        client.send(&mut sent, node).await;
    }
}

/// Sessions kept by hand: what is not known to have happened is sent again, through any node, as it was.
pub async fn in_sessions(mut client: Client) {
    let shipped = client.shipped(SHIPPED_TIMEOUT);
    // Logs in which the named session was closed since it was opened; and those where it may be closed at any time, since
    // nobody said what became of that.
    let (mut closed, mut closing): (BTreeSet<u64>, BTreeSet<u64>) = Default::default();
    while !client.stopped() {
        client.think().await;
        let (log, node, wait_max) = (client.log(), client.node(), client.wait_max());
        let named = client.rng.gen_bool(0.4);
        let name = if named { format!("client {}", client.id) } else { String::new() };
        let invoked_us = client.began("operation.open-session", &[log.group, u64::from(node)]);
        let open = fields::sent(wire::OpenSessionRequest { topic: log.topic.clone(), partition: log.partition, name });
        let Ok(Ok(session)) = timeout(wait_max, stubs::producers(node).open_session(open)).await else { continue };
        let session = session.into_inner();
        client.told(&[session.producer_id], || format!("{session:?}"));
        let next = u64::from(session.next_sequence);
        let place = SessionPlace { producer: session.producer_id, epoch: session.epoch, sequence: next };
        if named {
            let was_closed = closed.remove(&log.group) || closing.contains(&log.group);
            let may_be_new = was_closed || client.shared.stage.days_passed();
            let opened = Opened { client: client.id, partition: log.key, session: place, invoked_us, may_be_new };
            client.shared.stage.lock().history.opened.push(opened);
        }
        match client.rng.gen_range(0..20) {
            0 => beyond_the_window(&mut client, &log, place).await,
            1..10 => ahead_in_session(&mut client, &log, place).await,
            _ => in_session(&mut client, &shipped, &log, place).await,
        }
        if client.rng.gen_bool(0.3) {
            let (topic, partition) = (log.topic.clone(), log.partition);
            let epoch = session.epoch;
            let producer_id = session.producer_id;
            let close = fields::sent(wire::CloseSessionRequest { topic, partition, producer_id, epoch });
            client.began("operation.close-session", &[log.group, producer_id]);
            let answer = timeout(wait_max, stubs::producers(node).close_session(close)).await;
            let known = if matches!(answer, Ok(Ok(_))) { &mut closed } else { &mut closing };
            known.extend(named.then_some(log.group));
        }
    }
}

async fn in_session(client: &mut Client, shipped: &client::Client, log: &Log, mut place: SessionPlace) {
    for _ in 0..client.rng.gen_range(3..20) {
        if client.stopped() {
            return;
        }
        client.think().await;
        let mut sent = client.new_batch(log, Some(place));
        if client.rng.gen_bool(0.3) {
            let node = client.node();
            sent.expected_offset = client.known_tail(log, node).await;
        }
        if client.rng.gen_bool(0.15) {
            sent.fence = Some(Fence { name: client.rng.gen_range(0..FENCES), token: now_us() / 1_000 });
        }
        let mut tries = client.rng.gen_range(3..10);
        let appended = loop {
            let node = client.node();
            let (outcome, reason) = match client.rng.gen_bool(0.3) {
                true => client.send_shipped(shipped, &mut sent).await,
                false => client.send(&mut sent, node).await,
            };
            tries -= 1;
            match (outcome, reason) {
                // At times the answer is lost on the way, and it sends once more.
                (Outcome::Ok(_), _) if tries == 0 || client.rng.gen_bool(0.85) => break true,
                _ if is_for_good(reason) => break false,
                _ if over(reason) => return,
                _ if tries == 0 => return,
                _ => sleep(Duration::from_millis(client.rng.gen_range(10..400))).await,
            }
        };
        if appended {
            place.sequence += u64::from(sent.count);
        }
    }
}

/// Appends with a short timeout to a leader that receives nothing from its followers. Each batch has its own session and
/// a single call, so only the production client's retries determine the recorded outcome.
pub async fn impatiently(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        let (log, node) = (client.log(), client.node());
        client.began("operation.open-session", &[log.group, u64::from(node)]);
        let open = wire::OpenSessionRequest { topic: log.topic.clone(), partition: log.partition, name: String::new() };
        let Ok(Ok(session)) = timeout(client.wait_max(), stubs::producers(node).open_session(open)).await else {
            continue;
        };
        let wire::Session { producer_id: producer, epoch, next_sequence, .. } = session.into_inner();
        let mut sent = client.new_batch(&log, Some(SessionPlace { producer, epoch, sequence: next_sequence.into() }));
        let patience = Duration::from_millis(client.rng.gen_range(800..2_000));
        let shipped = client.shipped(patience);
        // This connects, and finds the leader.
        let _ = shipped.tail(&log.topic, log.partition, false).await;
        let _ = client.shared.tell.send(Happened::Produces { group: log.group });
        client.send_shipped(&shipped, &mut sent).await;
    }
}

/// Several batches of a session on their way at once, on one stream. Some never leave, as if they had been lost on the
/// way, so that those behind them arrive without them; what was not acknowledged is sent again, from the first on, as
/// it was.
async fn ahead_in_session(client: &mut Client, log: &Log, mut place: SessionPlace) {
    for _ in 0..client.rng.gen_range(2..8) {
        client.think().await;
        let mut batches = Vec::new();
        for _ in 0..client.rng.gen_range(2..6) {
            batches.push(client.new_batch(log, Some(place)));
            place.sequence += u64::from(batches.last().map_or(0, |sent: &Sent| sent.count));
        }
        for _ in 0..client.rng.gen_range(3..8) {
            if client.stopped() {
                return;
            }
            let node = client.node();
            let lost = client.rng.gen_bool(0.4).then(|| client.rng.gen_range(0..batches.len()));
            if !on_one_stream(client, node, &mut batches, lost).await {
                return;
            }
            if batches.is_empty() {
                break;
            }
            sleep(Duration::from_millis(client.rng.gen_range(10..400))).await;
        }
        if !batches.is_empty() {
            return; // what follows would be refused for ever
        }
    }
}

/// More batches than a session remembers, and then the first of them again: nobody can tell any more that it is there.
async fn beyond_the_window(client: &mut Client, log: &Log, mut place: SessionPlace) {
    let mut batches = Vec::new();
    for _ in 0..=SESSION_WINDOW_BATCHES {
        let payload = client.shared.payloads(1);
        let batch = stubs::batch(payload, 1, 8, Some((place.producer, place.epoch as u16, place.sequence as u32)));
        let (log, session) = (log.clone(), Some(place));
        batches.push(Sent {
            log,
            payload,
            count: 1,
            batch,
            expected_offset: None,
            session,
            fence: None,
            invoked_us: 0,
        });
        place.sequence += 1;
    }
    let mut first = batches[0].clone();
    for _ in 0..6 {
        let node = client.node();
        if client.stopped() || !on_one_stream(client, node, &mut batches, None).await {
            return;
        }
        if batches.is_empty() {
            break;
        }
    }
    let node = client.node();
    client.send(&mut first, node).await;
}

/// Sends all of these but one, and keeps those that were not acknowledged. False if the session is over.
async fn on_one_stream(client: &mut Client, node: u32, batches: &mut Vec<Sent>, lost: Option<usize>) -> bool {
    let wait_max = client.wait_max();
    let (requests, stream) = mpsc::channel(batches.len());
    for (number, sent) in (0..).zip(batches.iter_mut()) {
        if lost != Some(number as usize) {
            let numbers = [sent.log.group, sent.payload, u64::from(node)];
            sent.invoked_us = client.began("operation.append-ahead-in-session", &numbers);
            let request = fields::sent(wire::AppendStreamRequest { number, append: Some(request(sent)) });
            requests.try_send(request).expect("there is room for all of them");
        }
    }
    drop(requests);
    let mut told: BTreeMap<u64, (Outcome<Receipt>, Option<wire::Reason>)> = BTreeMap::new();
    let _ = timeout(wait_max, async {
        let opened = stubs::log(node).append_stream(ReceiverStream::new(stream)).await;
        let Ok(mut answers) = opened.map(tonic::Response::into_inner) else { return };
        while let Ok(Some(answer)) = answers.message().await {
            told.insert(answer.number, answered(&answer));
        }
    })
    .await;
    let mut goes_on = true;
    let mut left = Vec::new();
    for (number, sent) in (0..).zip(batches.drain(..)) {
        let (outcome, reason) = told.remove(&number).unwrap_or((Outcome::Unknown, None));
        if lost != Some(number as usize) {
            client.record(&sent, outcome);
        }
        goes_on &= !over(reason);
        if reason == Some(wire::Reason::SequenceGap) {
            client.shared.stage.hit("answer.sequence-gap");
        }
        if !matches!(outcome, Outcome::Ok(_)) {
            left.push(sent);
        }
    }
    *batches = left;
    goes_on
}

/// Whether the reason ends a session.
fn over(reason: Option<wire::Reason>) -> bool {
    matches!(reason, Some(wire::Reason::SessionUnknown | wire::Reason::SessionEpochOld | wire::Reason::SequenceOld))
}

/// What a stream says of a batch.
fn answered(answer: &wire::AppendStreamResponse) -> (Outcome<Receipt>, Option<wire::Reason>) {
    match &answer.outcome {
        Some(Answer::Receipt(receipt)) => {
            let term = if receipt.repeated_append { 0 } else { receipt.term };
            (Outcome::Ok(Receipt { offset: receipt.offset, term }), None)
        }
        Some(Answer::Failure(failure)) => {
            let detail = failure.detail.as_ref();
            match detail.map(|detail| detail.outcome()) {
                Some(wire::Outcome::DidNotHappen) => (Outcome::Failed, detail.map(|detail| detail.reason())),
                _ => (Outcome::Unknown, detail.map(|detail| detail.reason())),
            }
        }
        None => (Outcome::Unknown, None),
    }
}

/// Streams of batches to any node, answered by number.
pub async fn on_streams(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        let (node, wait_max) = (client.node(), client.wait_max());
        let (requests, stream) = mpsc::channel(32);
        client.began("operation.append-stream", &[u64::from(node)]);
        let opened = timeout(wait_max, stubs::log(node).append_stream(ReceiverStream::new(stream))).await;
        let Ok(Ok(answers)) = opened else { continue };
        let mut answers = answers.into_inner();
        let mut open: BTreeMap<u64, Sent> = BTreeMap::new();
        for number in 0..client.rng.gen_range(1..12) {
            let log = client.log();
            let sent = client.new_batch(&log, None);
            client.began("operation.append-on-stream", &[log.group, sent.payload, u64::from(node)]);
            let request = fields::sent(wire::AppendStreamRequest { number, append: Some(request(&sent)) });
            open.insert(number, sent);
            if requests.send(request).await.is_err() {
                break;
            }
            if client.rng.gen_bool(0.4) {
                sleep(Duration::from_millis(client.rng.gen_range(1..200))).await;
            }
        }
        drop(requests);
        let _ = timeout(wait_max, async {
            while let Ok(Some(answer)) = answers.message().await {
                let Some(sent) = open.remove(&answer.number) else { continue };
                let (outcome, _) = answered(&answer);
                client.record(&sent, outcome);
            }
        })
        .await;
        for sent in open.into_values() {
            client.record(&sent, Outcome::Unknown);
        }
    }
}
