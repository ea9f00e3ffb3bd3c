//! Calls that last: watches with much to catch up on, and callers that wait for a lock.

use super::expected::Server;
use crate::support::{wait_until, Cluster, TIMEOUT};
use balsa::common::wire::etcd::etcdserverpb::{
    kv_client::KvClient, lease_client::LeaseClient, request_op::Request, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use balsa::common::wire::etcd::v3lockpb::{lock_client::LockClient, LockRequest, UnlockRequest};
use bytes::Bytes;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::{Code, Status};

/// An answer is cut once it has a mebibyte.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_backlog_is_told_in_several_answers_with_each_revision_whole_and_once() {
    let cluster = Cluster::start("etcd-backlog", 1).await;
    let server = Server::of(&cluster, 0).await;
    let mut changes = Vec::new();
    for _ in 0..7 {
        let put = |key: &'static str| {
            let put = PutRequest { key: key.into(), value: vec![b'x'; 150_000].into(), ..PutRequest::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let request = TxnRequest { success: ["a", "b", "c"].map(put).into(), ..TxnRequest::default() };
        let answer = KvClient::new(server.0.clone()).txn(request).await.expect("they are put").into_inner();
        changes.extend([answer.header.expect("a header").revision; 3]);
    }
    let last = server.put("d", "small").await.expect("it is put");
    changes.push(last);

    for fragment in [false, true] {
        let (key, range_end, start_revision) = ("a".into(), "e".into(), changes[0]);
        let request = WatchCreateRequest { key, range_end, start_revision, fragment, ..WatchCreateRequest::default() };
        let (mut watch, mut told, mut answers) = (server.watch(request).await, Vec::new(), 0);
        while told.last() != Some(&last) {
            let answer = timeout(TIMEOUT, watch.message()).await.expect("it hears in time");
            let answer = answer.expect("it goes on").expect("an answer");
            told.extend(answer.events.iter().map(|event| event.kv.as_ref().expect("a key").mod_revision));
            if !answer.created && !answer.fragment {
                // A client resumes behind the header's revision.
                let through = answer.header.expect("a header").revision;
                assert_eq!(told, changes[..changes.partition_point(|revision| *revision <= through)]);
                answers += 1;
            }
        }
        assert!(told == changes && answers > 1, "{answers} answers: {told:?}");
    }
}

impl Server {
    /// Asks for the lock under a new lease, and returns once it has a place. The task ends with the holder's key.
    async fn queue_up(&self, lease: i64) -> JoinHandle<Result<Bytes, Status>> {
        let (mut leases, mut locks) = (LeaseClient::new(self.0.clone()), LockClient::new(self.0.clone()));
        leases.lease_grant(LeaseGrantRequest { id: lease, ttl: 600 }).await.expect("it is granted");
        let request = LockRequest { name: "lock".into(), lease };
        let waiting = tokio::spawn(async move { Ok(locks.lock(request).await?.into_inner().key) });
        wait_until("its place", || async { self.has_place(lease).await.then_some(()) }).await;
        waiting
    }

    async fn has_place(&self, lease: i64) -> bool {
        let request = RangeRequest { key: format!("lock/{lease:x}").into(), ..RangeRequest::default() };
        KvClient::new(self.0.clone()).range(request).await.expect("an answer").into_inner().count == 1
    }

    async fn unlock(&self, key: Bytes) {
        LockClient::new(self.0.clone()).unlock(UnlockRequest { key }).await.expect("it is given up");
    }
}

async fn outcome(waiting: JoinHandle<Result<Bytes, Status>>) -> Result<Bytes, Code> {
    timeout(TIMEOUT, waiting).await.expect("it is answered").expect("its task ends").map_err(|status| status.code())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_goes_to_the_next_who_still_waits_and_still_has_a_lease() {
    let cluster = Cluster::start("etcd-queue", 1).await;
    let server = Server::of(&cluster, 0).await;
    let holder = outcome(server.queue_up(5).await).await.expect("nobody is before it");
    // The order is that of arrival, not that of the keys.
    let (ended, gone) = (server.queue_up(4).await, server.queue_up(3).await);
    let (next, last) = (server.queue_up(2).await, server.queue_up(1).await);

    LeaseClient::new(server.0.clone()).lease_revoke(LeaseRevokeRequest { id: 4 }).await.expect("it ends");
    gone.abort();
    wait_until("who hung up to lose its place", || async { (!server.has_place(3).await).then_some(()) }).await;
    assert!(!next.is_finished() && !last.is_finished());

    server.unlock(holder).await;
    assert_eq!(outcome(ended).await, Err(Code::Aborted));
    let holder = outcome(next).await.expect("it is the next");
    assert!(holder == "lock/2" && !last.is_finished());
    server.unlock(holder).await;
    assert_eq!(outcome(last).await, Ok("lock/1".into()));
}
