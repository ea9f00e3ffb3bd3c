//! After a write that may have been applied, no client resends it unless it would do so with etcd too.
//!
//! The rules are those of the clients' sources, with default settings, and etcd's answers those of etcd 3.7.4.

use super::*;
use crate::entrance::whole::pass_on;
use crate::errors::to_status;
use balsa_common::ids::{LogIndex, Term};
use balsa_group::driver::CommandError;
use balsa_group::effects::ProposeError;
use balsa_server::hop::Hop;
use balsa_server::rpc::Protocol;
use balsa_server::service::Cause;
use tokio::time::Instant;

/// A client, and the answers after which it resends a write while its deadline has not passed.
type Rule = (&'static str, fn(&Status) -> bool);

/// Python's `etcd3`, `aetcd` and `etcd3gw`, and Rust's `etcd-client`, never resend.
const RULES: [Rule; 6] = [
    ("Go's clientv3 3.5 to 3.7: put, delete, txn, compact, locks, elections, users", go_resends),
    ("the same: lease grant and revoke", |status| go_resends(status) || status.code() == Code::Unavailable),
    ("jetcd 0.8.7: put, delete, txn, elections", asks_for_login),
    ("the same: compact, leases, locks", |status| asks_for_login(status) || status.code() == Code::Unavailable),
    ("Node's etcd3 1.1.2: all calls", |status| {
        asks_for_login(status) || [1, 2, 4, 8, 10, 13, 14].contains(&(status.code() as i32))
    }),
    ("Patroni 4.1", |status| {
        matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::FailedPrecondition)
    }),
];

fn go_resends(status: &Status) -> bool {
    let was_not_sent = ["there is no address available", "there is no connection available"];
    matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
        || (status.code() == Code::Unavailable && was_not_sent.contains(&status.message()))
        || status.message() == "etcdserver: user name is empty"
        || asks_for_login(status)
}

fn asks_for_login(status: &Status) -> bool {
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old"].contains(&status.message())
}

#[tokio::test]
async fn no_client_resends_a_write_that_may_have_happened_unless_it_does_so_with_etcd() {
    let of_command = |source| to_status(Cause::Command { what: String::new(), source }.into());
    let deposed = ProposeError::LostLeadership { index: LogIndex(1), term: Term(1), leader: None };
    let unknown = Cause::Unknown { what: String::new(), reason: String::new(), missing: Vec::new() };
    let forwarded = pass_on(Hop::to_a_stub(Default::default()).await.0, Default::default()).await;
    for (event, ours, etcds) in [
        ("no majority answers in time", to_status(unknown.into()), "request timed out"),
        ("the deadline passes", (Etcd::expiry().status)(), "request timed out"),
        (
            "the leader is deposed",
            of_command(deposed.into()),
            "request timed out, possibly due to previous leader failure",
        ),
        ("the node stops", of_command(CommandError::ShuttingDown { handed_over: true }), "server stopped"),
        (
            "the node to which it was forwarded is lost",
            Status::from_header_map(forwarded.headers()).unwrap(),
            "request timed out, possibly due to connection lost",
        ),
    ] {
        let etcds = Status::unavailable(format!("etcdserver: {etcds}"));
        for (client, resends) in RULES {
            assert!(!resends(&ours) || resends(&etcds), "{event}: after {ours} {client} resends");
        }
    }
}

/// Even etcd's own answer makes some clients resend, if it leaves them time for that.
#[tokio::test]
async fn a_write_that_reaches_its_deadline_is_answered_no_earlier_and_as_etcd_does() {
    let (stub, etcd) = start().await;
    stub.node.driver().group(KEYS).lags = true;
    let sent = Instant::now();
    let answer = etcd.with("grpc-timeout", "30m").ask("Put", json!({"key": "a"})).await;
    assert!(sent.elapsed() >= Duration::from_millis(30), "answered after {:?}", sent.elapsed());
    assert_eq!(answer, "Unavailable: etcdserver: request timed out");
}
