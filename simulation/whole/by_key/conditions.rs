//! Appends with a condition on the key. Each attempt goes to any node, and some requests are sent once more much later.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client};
use super::fences::FENCE;
use super::model::{moment, parse, Model};
use super::{draw_key, lookups, Key, TOPIC};
use crate::rule;
use balsa::common::limits::IDEMPOTENCY_KEY_KEPT_MS;
use balsa::common::wire::{self, append_to_key_request::Condition};
use balsa::ids::{KeyVersion, TimestampMs};
use balsa::state::partition::Bound;
use rand::Rng;

const TRIES: usize = 4;

struct Append {
    key: Key,
    expected: Option<KeyVersion>,
    number: u64,
    request: wire::AppendToKeyRequest,
    /// The moment before its first attempt, and the log time then.
    began: usize,
    began_ms: u64,
    is_refused: bool,
}

pub async fn run(mut client: Client) {
    let (mut session, mut earlier) = (client.shared.moment(), Vec::<Append>::new());
    while !client.stopped() {
        if !client.shared.options.fills_outcomes {
            client.pause().await;
        }
        if !earlier.is_empty() && client.rng.gen_bool(0.3) {
            let at = client.rng.gen_range(0..earlier.len());
            client.began("operation.late-request", &[]);
            attempt(&mut client, &mut earlier[at]).await;
        }
        let key = draw_key(&mut client);
        // Some claim the key without reading it, as for a unique name.
        let expected = if client.rng.gen_bool(0.2) { Some(None) } else { lookups::newest(&mut client, &key).await };
        let Some(expected) = expected else {
            client.pause().await;
            continue;
        };
        // As after a restore, where another record has that offset.
        let is_of_other_history = client.rng.gen_bool(0.05);
        let expected =
            expected.map(|it| KeyVersion { time: TimestampMs(it.time.0 - u64::from(is_of_other_history)), ..it });
        let mut append = draw(&mut client, key, expected, session);
        for _ in 0..TRIES {
            if attempt(&mut client, &mut append).await.is_some() {
                break;
            }
        }
        // The last request of a session can be retried until it expires.
        if client.rng.gen_bool(0.6) {
            session = client.shared.moment();
        }
        earlier.push(append);
    }
}

fn draw(client: &mut Client, key: Key, expected: Option<KeyVersion>, session: u64) -> Append {
    let number = client.shared.moment();
    let value = client.rng.gen_bool(0.7).then(|| stubs::value(number, 20).into());
    let request = wire::AppendToKeyRequest {
        topic: TOPIC.into(),
        key: key.name.clone(),
        records: vec![wire::Record { value, time_ms: Some(number), ..Default::default() }],
        condition: Some(expected.map_or(Condition::IfAbsent(true), |it| Condition::IfVersion(it.to_string()))),
        fence: client.rng.gen_bool(0.2).then(|| wire::Fence { name: FENCE.into(), token: number }),
        session: if client.rng.gen_bool(0.05) { String::new() } else { session.to_string() },
        sequence: number,
    };
    let (began, began_ms) = (moment(client, &key), Model::now(client, &key).time_ms);
    Append { key, expected, number, request, began, began_ms, is_refused: false }
}

/// `None` unless the response settles the request.
async fn attempt(client: &mut Client, append: &mut Append) -> Option<()> {
    let (key, expected, number) = (&append.key, &append.expected, &append.number);
    client.began("operation.append-to-key", &[*number]);
    let node = client.node();
    let response = ask(client, stubs::records(node).append_to_key(sent(append.request.clone()))).await;
    client.told(&[response.is_ok().into()], || format!("{number} for {:?} if {expected:?}: {response:?}", key.name));
    let model = Model::now(client, key);
    let is_remembered = model.time_ms < append.began_ms + IDEMPOTENCY_KEY_KEPT_MS;
    let offsets = is_remembered.then(|| model.offsets_of(*number))?;
    let what = |what: &str| format!("appends {number} to {:?} if it has {expected:?}, {what}: {offsets:?}", key.name);

    client.expect(rule::AT_MOST_ONCE, offsets.len() <= 1, || what("and it is in the log twice"));
    if append.request.session.is_empty() {
        let is_refused = response.is_err() && offsets.is_empty();
        client.expect(rule::RETRY_IDENTIFIED, is_refused, || what("and it is accepted without a session"));
    }
    for offset in offsets.iter().map(|offset| *offset as usize) {
        let held = model.had(*expected, offset) && !model.was_in_transaction(offset);
        client.expect(rule::KEY_LINEARIZABLE, held, || what("and the condition did not hold where it is"));
    }
    match response {
        Ok(done) => {
            let offset = done.receipt.unwrap_or_default().offset;
            let version = done.version.as_deref().map(parse);
            let is_there = offsets == [offset] && model.had(version, offset as usize + 1);
            client.expect(rule::KEY_LINEARIZABLE, is_there, || what(&format!("and gets {offset} and {version:?}")));
            client.shared.stage.hit("by-key.appended");
        }
        Err(status) if stubs::detail(&status).is_some_and(is_limit_of_outcomes) => {
            client.shared.stage.hit("by-key.limit-reached");
            append.is_refused = true;
        }
        Err(status) => {
            let detail = stubs::detail(&status).filter(|detail| detail.reason() == wire::Reason::KeyChanged)?;
            let current = detail.version.as_deref().map(parse);
            // By the time of a retry, the key may be absent again, or the fence removed. It is still refused.
            let is_repeated = current.is_none() && (expected.is_none() || append.request.fence.is_some());
            let is_right = is_repeated || (current != *expected && model.had_since(current, append.began));
            client.expect(rule::KEY_LINEARIZABLE, is_right, || what(&format!("and is told that it has {current:?}")));
            client.shared.stage.hit("by-key.refused");
            append.is_refused = true;
        }
    }
    client.expect(rule::FAILED_NEVER_APPEARS, !append.is_refused || offsets.is_empty(), || what("and was refused"));
    Some(())
}

/// A full partition still recognizes retries, so no attempt of such a request was appended.
fn is_limit_of_outcomes(detail: wire::ErrorDetail) -> bool {
    detail.reason() == wire::Reason::LimitReached && detail.wanted == Bound::Outcomes as u64
}
