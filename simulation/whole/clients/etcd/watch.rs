//! A raw watch on keys whose changes the model knows. Kubernetes resumes from a progress notification, so that
//! notification must follow every event up to its revision.

use super::super::super::machine::Happened;
use super::super::fields::{called, sent};
use super::super::{by_hand::ask, stubs};
use super::model::key_of;
use super::own_keys::Own;
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{
    watch_request::RequestUnion, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use balsa::common::wire::etcd::mvccpb::Event;
use futures::future::join;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const WATCH_ID: i64 = 7;
const ASKS_MAX: usize = 8;
const ANSWER_WAIT: Duration = Duration::from_millis(300);
/// Questions for progress during one change, and the time between two of them.
const ASKS_IN_A_ROW: usize = 16;
const ASK_EVERY: Duration = Duration::from_millis(10);

/// Begins in the past, changes keys meanwhile, and listens until it is level. `None` if a change had no answer.
pub(super) async fn once(own: &mut Own<'_>) -> Option<()> {
    let (start_revision, (key, range_end)) = (own.draw_revision(), own.all.clone());
    let rng = &mut own.client.rng;
    let create = WatchCreateRequest {
        key,
        range_end,
        start_revision,
        progress_notify: rng.gen(),
        filters: (0..2).filter(|_| rng.gen_bool(0.2)).collect(),
        prev_kv: rng.gen(),
        watch_id: WATCH_ID,
        fragment: rng.gen(),
    };
    let (requests, stream) = mpsc::channel(ASKS_MAX + 2);
    let send = |request| drop(requests.try_send(sent(WatchRequest { request_union: Some(request) })));
    send(RequestUnion::CreateRequest(create.clone()));
    called("watch");
    let node = own.client.node();
    own.client.began("operation.etcd-watch", &[node.into(), start_revision as u64]);
    let Ok(mut answers) = ask(own.client, stubs::watches(node).watch(ReceiverStream::new(stream))).await else {
        return Some(());
    };
    for _ in 0..own.client.rng.gen_range(0..4) {
        own.step().await?;
    }
    if own.client.rng.gen_bool(0.8) {
        let _ = own.client.shared.tell.send(Happened::AsksProgress { node });
        let asks = async {
            for _ in 0..ASKS_IN_A_ROW {
                send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                sleep(ASK_EVERY).await;
            }
        };
        let key = [&own.all.0[..], b"a"].concat().into();
        join(own.put(key), asks).await.0?;
    }
    let (mut events, mut is_level) = (Vec::new(), false);
    for _ in 0..ASKS_MAX {
        send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        while let Ok(answer) = timeout(ANSWER_WAIT, answers.message()).await {
            let Ok(Some(answer)) = answer else { return Some(()) };
            if answer.canceled {
                let may_be = is_level || answer.compact_revision == 0 || start_revision < own.may_be_compacted();
                own.client.expect(rule::AS_MODELLED, may_be, || format!("{create:?}: {answer:?}"));
                return Some(());
            }
            if answer.created {
                continue;
            }
            let through = answer.header.map_or(0, |header| header.revision);
            events.extend(answer.events);
            let due = due(own, &create, through);
            own.expect(&(&create, through), comparable(own, &events), comparable(own, &due));
            if through >= own.revision && !std::mem::replace(&mut is_level, true) {
                send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: WATCH_ID }));
            }
        }
    }
    Some(())
}

/// All that this watch is told up to a revision.
fn due(own: &Own<'_>, watch: &WatchCreateRequest, through: i64) -> Vec<Event> {
    // A filter has the number of the type that it leaves out.
    let is_told = |event: &&Event| {
        (watch.start_revision..=through).contains(&key_of(event).mod_revision) && !watch.filters.contains(&event.r#type)
    };
    let events = own.model.events.iter().filter(is_told).cloned();
    events.map(|event| Event { prev_kv: event.prev_kv.filter(|_| watch.prev_kv), ..event }).collect()
}

/// What a key was before a compaction may be gone.
fn comparable(own: &Own<'_>, events: &[Event]) -> Vec<Event> {
    let (mut events, compacted) = (events.to_vec(), own.may_be_compacted());
    events.iter_mut().filter(|event| key_of(event).mod_revision <= compacted).for_each(|event| event.prev_kv = None);
    events
}
