//! Side by side with a real etcd: generated requests go to both, and get equal answers.

use super::server::Etcd;
use crate::support::{seeds, Cluster, TIMEOUT};
use balsa::common::wire::etcd::etcdserverpb::{
    compare::{CompareTarget, TargetUnion},
    kv_client::KvClient,
    lease_client::LeaseClient,
    range_request::{SortOrder, SortTarget},
    request_op, response_op,
    watch_client::WatchClient,
    watch_request::RequestUnion,
    *,
};
use balsa::common::wire::etcd::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use futures::StreamExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status};

const REQUESTS: usize = 10_000;
/// How often a stream of watches is asked how far it is.
const POLL: Duration = Duration::from_millis(100);
/// Leases last for the whole test.
const SECONDS: i64 = 3_600;

/// One of the two servers.
#[derive(Clone)]
struct Server {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    watch: WatchClient<Channel>,
}

impl Server {
    async fn connect(address: &str) -> Server {
        let channel = Channel::from_shared(format!("http://{address}")).expect("an address").connect().await;
        let channel = channel.expect("it answers");
        let large = 64 << 20;
        Server {
            kv: KvClient::new(channel.clone()).max_decoding_message_size(large),
            lease: LeaseClient::new(channel.clone()),
            watch: WatchClient::new(channel).max_decoding_message_size(large),
        }
    }
}

/// What must be the same: an answer without what names its server, or a code and a text.
type Told<T> = Result<T, (tonic::Code, String)>;

trait Headed: Debug + PartialEq {
    fn header(&mut self) -> &mut Option<ResponseHeader>;
}

macro_rules! headed {
    ($($answer:ident),*) => {$(
        impl Headed for $answer {
            fn header(&mut self) -> &mut Option<ResponseHeader> {
                &mut self.header
            }
        }
    )*};
}

headed!(RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse, CompactionResponse);
headed!(LeaseGrantResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse, LeaseLeasesResponse);

fn told<T: Headed>(answer: Result<Response<T>, Status>) -> Told<T> {
    let mut answer = answer.map_err(|status| (status.code(), status.message().to_owned()))?.into_inner();
    if let Some(header) = answer.header() {
        (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
    }
    Ok(answer)
}

fn key(rng: &mut StdRng) -> Bytes {
    let letters = ["a", "b", "ab", "abc", "b/1", "b/2", "c", "d\0", "\u{ff}", "zz"];
    Bytes::from_static(letters.choose(rng).expect("some").as_bytes())
}

fn range_end(rng: &mut StdRng) -> Bytes {
    match rng.gen_range(0..5) {
        0..=1 => Bytes::new(),
        2 => Bytes::from_static(&[0]),
        _ => key(rng),
    }
}

fn any_range(rng: &mut StdRng, revision: i64) -> RangeRequest {
    let near = |rng: &mut StdRng| if rng.gen_bool(0.2) { revision - rng.gen_range(-2..60) } else { 0 };
    RangeRequest {
        key: if rng.gen_bool(0.02) { Bytes::new() } else { key(rng) },
        range_end: range_end(rng),
        limit: if rng.gen_bool(0.3) { rng.gen_range(-1..5) } else { 0 },
        revision: near(rng),
        sort_order: if rng.gen_bool(0.4) { rng.gen_range(0..3) } else { 0 },
        sort_target: if rng.gen_bool(0.3) { rng.gen_range(0..5) } else { 0 },
        serializable: rng.gen_bool(0.2),
        keys_only: rng.gen_bool(0.2),
        count_only: rng.gen_bool(0.1),
        min_mod_revision: near(rng).max(0),
        max_mod_revision: near(rng).max(0),
        min_create_revision: near(rng).max(0),
        max_create_revision: near(rng).max(0),
    }
}

fn any_put(rng: &mut StdRng) -> PutRequest {
    let (ignore_value, ignore_lease) = (rng.gen_bool(0.1), rng.gen_bool(0.1));
    PutRequest {
        key: if rng.gen_bool(0.02) { Bytes::new() } else { key(rng) },
        value: if ignore_value && rng.gen_bool(0.8) { Bytes::new() } else { rng.gen_range(0..50).to_string().into() },
        lease: if rng.gen_bool(0.2) && !(ignore_lease && rng.gen_bool(0.8)) { rng.gen_range(1..9) } else { 0 },
        prev_kv: rng.gen_bool(0.3),
        ignore_value,
        ignore_lease,
    }
}

fn any_delete(rng: &mut StdRng) -> DeleteRangeRequest {
    let range_end = if rng.gen_bool(0.7) { Bytes::new() } else { range_end(rng) };
    DeleteRangeRequest { key: key(rng), range_end, prev_kv: rng.gen_bool(0.5) }
}

fn any_compare(rng: &mut StdRng, revision: i64) -> Compare {
    let number = if rng.gen_bool(0.5) { rng.gen_range(0..4) } else { revision - rng.gen_range(0..40) };
    let target = rng.gen_range(0..5);
    let given = if rng.gen_bool(0.05) { rng.gen_range(0..5) } else { target };
    Compare {
        result: rng.gen_range(0..4),
        target,
        key: key(rng),
        range_end: if rng.gen_bool(0.3) { range_end(rng) } else { Bytes::new() },
        target_union: Some(match CompareTarget::try_from(given).expect("one of five") {
            CompareTarget::Version => TargetUnion::Version(number),
            CompareTarget::Create => TargetUnion::CreateRevision(number),
            CompareTarget::Mod => TargetUnion::ModRevision(number),
            CompareTarget::Value => TargetUnion::Value(rng.gen_range(0..50).to_string().into()),
            CompareTarget::Lease => TargetUnion::Lease(rng.gen_range(0..9)),
        })
        .filter(|_| rng.gen_bool(0.98)),
    }
}

fn any_transaction(rng: &mut StdRng, revision: i64, depth: u32) -> TxnRequest {
    let operation = |rng: &mut StdRng| {
        let request = match rng.gen_range(0..10) {
            0..=2 => request_op::Request::RequestRange(any_range(rng, revision)),
            3..=5 => request_op::Request::RequestPut(any_put(rng)),
            6..=7 => {
                // etcd overlooks that such a range may meet a put of the same transaction, and may crash over it.
                let delete = any_delete(rng);
                let range_end = if delete.range_end == [0][..] { Bytes::new() } else { delete.range_end };
                request_op::Request::RequestDeleteRange(DeleteRangeRequest { range_end, ..delete })
            }
            _ if depth > 0 => request_op::Request::RequestTxn(any_transaction(rng, revision, depth - 1)),
            _ => request_op::Request::RequestPut(any_put(rng)),
        };
        RequestOp { request: Some(request).filter(|_| rng.gen_bool(0.99)) }
    };
    let operations = |rng: &mut StdRng| (0..rng.gen_range(0..4)).map(|_| operation(rng)).collect::<Vec<_>>();
    let (success, failure) = (operations(rng), operations(rng));
    let compare = (0..rng.gen_range(0..3)).map(|_| any_compare(rng, revision)).collect();
    TxnRequest { compare, success, failure }
}

/// Keys that are equal in what they are sorted by come in any order, and a limit then cuts off any of them.
/// The leases of a keys-only range are not compared either: etcd 3.7 omits them, which is its bug #22209.
fn without_ties(request: &RangeRequest, answer: &mut RangeResponse) {
    for key in answer.kvs.iter_mut().filter(|_| request.keys_only) {
        key.lease = 0;
    }
    let target = SortTarget::try_from(request.sort_target).expect("one of five");
    let is_sorted = SortOrder::try_from(request.sort_order) != Ok(SortOrder::None) || target != SortTarget::Key;
    if !is_sorted || target == SortTarget::Key {
        return;
    }
    for key in &mut answer.kvs {
        let KeyValue { create_revision, mod_revision, version, value, .. } = std::mem::take(key);
        *key = match target {
            SortTarget::Version => KeyValue { version, ..KeyValue::default() },
            SortTarget::Create => KeyValue { create_revision, ..KeyValue::default() },
            SortTarget::Mod => KeyValue { mod_revision, ..KeyValue::default() },
            SortTarget::Value => KeyValue { value, ..KeyValue::default() },
            SortTarget::Key => KeyValue::default(),
        };
    }
}

/// The same for all ranges of a transaction.
fn without_ties_within(operations: &[RequestOp], answers: &mut [ResponseOp]) {
    for (operation, answer) in operations.iter().zip(answers) {
        match (&operation.request, &mut answer.response) {
            (Some(request_op::Request::RequestRange(request)), Some(response_op::Response::ResponseRange(answer))) => {
                without_ties(request, answer);
            }
            (Some(request_op::Request::RequestTxn(request)), Some(response_op::Response::ResponseTxn(answer))) => {
                let chosen = if answer.succeeded { &request.success } else { &request.failure };
                without_ties_within(chosen, &mut answer.responses);
            }
            _ => {}
        }
    }
}

/// What a stream of watches has told, by watch, until all of them are through a revision.
async fn watched(server: &Server, requests: &[WatchCreateRequest], upto: i64) -> BTreeMap<i64, Vec<String>> {
    let (asked, asking) = mpsc::unbounded_channel();
    for request in requests {
        asked
            .send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(request.clone())) })
            .expect("it listens");
    }
    let last = Bytes::from_static(b"the last one");
    let marker = WatchCreateRequest { key: last.clone(), start_revision: upto, watch_id: 99, ..Default::default() };
    asked.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(marker)) }).expect("it listens");
    let answers = server.watch.clone().watch(UnboundedReceiverStream::new(asking)).await;
    let mut answers = answers.expect("watches are taken").into_inner();
    let asks = tokio::spawn(async move {
        let progress = || WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };
        while asked.send(progress()).is_ok() {
            tokio::time::sleep(POLL).await;
        }
    });
    let mut told: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    loop {
        let answer = tokio::time::timeout(TIMEOUT, answers.message()).await.expect("it goes on");
        let answer = answer.expect("the stream is whole").expect("and does not end");
        let WatchResponse { watch_id, created, canceled, compact_revision, cancel_reason, events, .. } = answer;
        let seen = told.entry(watch_id).or_default();
        if canceled {
            seen.push(format!("canceled {created} {compact_revision} {cancel_reason}"));
        }
        seen.extend(events.iter().map(|Event { r#type, kv, prev_kv }| format!("{:?} {kv:?} {prev_kv:?}", r#type)));
        // What is told of all watches together comes behind all events so far.
        if watch_id == -1 && !canceled && told.get(&99).is_some_and(|last| !last.is_empty()) {
            asks.abort();
            return told;
        }
    }
}

/// The compacted revision that a watch is told which comes too late.
async fn canceled(server: &Server, request: &WatchCreateRequest) -> i64 {
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request.clone())) };
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let answers = server.watch.clone().watch(requests).await;
    let mut answers = answers.expect("watches are taken").into_inner();
    loop {
        let answer = tokio::time::timeout(TIMEOUT, answers.message()).await.expect("it goes on");
        let answer = answer.expect("the stream is whole").expect("and does not end");
        if answer.canceled {
            return answer.compact_revision;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go to build etcd; run: cargo test --test outside -- --ignored"]
async fn a_real_etcd_and_balsa_answer_alike() {
    let etcd = Etcd::start("beside-etcd");
    let cluster = Cluster::start("beside", 1).await;
    let (real, ours) = (Server::connect(&etcd.client.to_string()).await, Server::connect(&cluster.servers()[0]).await);
    compare(&real, &ours, seeds::first().unwrap_or(37)).await;
    cluster.nobody_panicked();
}

async fn compare(real: &Server, ours: &Server, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let empty = RangeRequest { key: Bytes::from_static(b"a"), ..RangeRequest::default() };
    let mut revision = told(real.kv.clone().range(empty).await).expect("it answers").header.expect("one").revision;
    let (first, mut refused, mut compacted) = (revision, 0, 0);
    macro_rules! both {
        ($client:ident . $call:ident ( $request:expr )) => {{
            let request = $request;
            let (mut one, mut other) = (real.$client.clone(), ours.$client.clone());
            let (one, other) = tokio::join!(one.$call(request.clone()), other.$call(request.clone()));
            (request, told(one), told(other))
        }};
    }
    for number in 0..REQUESTS {
        let at = format!("seed {seed}, request {number}");
        let same = match rng.gen_range(0..100) {
            0..=29 => {
                let (request, mut one, mut other) = both!(kv.range(any_range(&mut rng, revision)));
                for answer in [&mut one, &mut other].into_iter().flatten() {
                    without_ties(&request, answer);
                }
                assert_eq!(other, one, "{at}: {request:?}");
                one.is_ok()
            }
            30..=54 => {
                let (request, one, other) = both!(kv.put(any_put(&mut rng)));
                assert_eq!(other, one, "{at}: {request:?}");
                revision = one.as_ref().map_or(revision, |answer| answer.header.expect("one").revision);
                one.is_ok()
            }
            55..=64 => {
                let (request, one, other) = both!(kv.delete_range(any_delete(&mut rng)));
                assert_eq!(other, one, "{at}: {request:?}");
                revision = one.as_ref().map_or(revision, |answer| answer.header.expect("one").revision);
                one.is_ok()
            }
            65..=89 => {
                let (request, mut one, mut other) = both!(kv.txn(any_transaction(&mut rng, revision, 2)));
                for answer in [&mut one, &mut other].into_iter().flatten() {
                    let chosen = if answer.succeeded { &request.success } else { &request.failure };
                    without_ties_within(chosen, &mut answer.responses);
                }
                assert_eq!(other, one, "{at}: {request:?}");
                revision = one.as_ref().map_or(revision, |answer| answer.header.expect("one").revision);
                one.is_ok()
            }
            90 => {
                let request = CompactionRequest { revision: revision - rng.gen_range(-2..200), physical: false };
                let (request, one, other) = both!(kv.compact(request));
                assert_eq!(other, one, "{at}: {request:?}");
                compacted = if one.is_ok() { request.revision } else { compacted };
                one.is_ok()
            }
            91..=93 => {
                let (request, one, other) =
                    both!(lease.lease_grant(LeaseGrantRequest { id: rng.gen_range(1..9), ttl: SECONDS }));
                assert_eq!(other, one, "{at}: {request:?}");
                one.is_ok()
            }
            94..=95 => {
                let (request, one, other) = both!(lease.lease_revoke(LeaseRevokeRequest { id: rng.gen_range(1..9) }));
                assert_eq!(other, one, "{at}: {request:?}");
                revision = one.as_ref().map_or(revision, |answer| answer.header.expect("one").revision);
                one.is_ok()
            }
            96..=97 => {
                let asked = LeaseTimeToLiveRequest { id: rng.gen_range(1..9), keys: true };
                let (request, mut one, mut other) = both!(lease.lease_time_to_live(asked));
                for answer in [&mut one, &mut other].into_iter().flatten() {
                    answer.keys.sort();
                    // Less than its full time is left of any, from the first moment on.
                    answer.ttl = answer.ttl.signum() * if answer.ttl < SECONDS { 1 } else { 2 };
                }
                assert_eq!(other, one, "{at}: {request:?}");
                one.is_ok()
            }
            _ => {
                let (_, one, other) = both!(lease.lease_leases(LeaseLeasesRequest {}));
                assert_eq!(other, one, "{at}");
                one.is_ok()
            }
        };
        refused += usize::from(!same);
    }
    assert!(refused > REQUESTS / 100 && refused < REQUESTS / 3, "{refused} of {REQUESTS} were refused");

    let last = PutRequest { key: Bytes::from_static(b"the last one"), ..PutRequest::default() };
    let (_, one, other) = both!(kv.put(last));
    assert_eq!(other, one);
    let upto = one.expect("it is put").header.expect("one").revision;
    let mut watch = |watch_id: i64, start_revision: i64| WatchCreateRequest {
        key: if rng.gen_bool(0.1) { Bytes::new() } else { key(&mut rng) },
        range_end: range_end(&mut rng),
        start_revision,
        filters: (0..2).filter(|_| rng.gen_bool(0.15)).collect(),
        prev_kv: rng.gen_bool(0.5),
        fragment: rng.gen_bool(0.3),
        watch_id,
        ..WatchCreateRequest::default()
    };
    // With one that is behind what is kept a real etcd never says how far a stream is.
    let recent = (upto - 150).max(first).max(compacted);
    let mut requests: Vec<WatchCreateRequest> = (1..40).map(|id| watch(id, (recent + id * 3).min(upto))).collect();
    requests.extend([watch(40, 0), watch(41, -5), watch(7, recent)]);
    let (one, other) = tokio::join!(watched(real, &requests, upto), watched(ours, &requests, upto));
    for (watch, told) in &one {
        let request = requests.iter().find(|request| request.watch_id == *watch);
        assert_eq!(other.get(watch), Some(told), "seed {seed}: watch {watch}: {request:?}");
    }
    assert_eq!(other.len(), one.len(), "seed {seed}");
    if compacted > 2 {
        let late = WatchCreateRequest { start_revision: compacted - 1, ..watch(1, 0) };
        let (one, other) = tokio::join!(canceled(real, &late), canceled(ours, &late));
        assert_eq!((other, one), (compacted, compacted), "seed {seed}: {late:?}");
    }
    assert!(one.values().map(Vec::len).sum::<usize>() > 200, "the watches saw something");
}
