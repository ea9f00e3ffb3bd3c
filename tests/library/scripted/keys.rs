//! Watches, leases and elections.

use super::{client_of, in_time, patient, scripted};
use crate::stand_in::StandIn;
use crate::support::wait_until;
use balsa::client::{
    ClientError, Condition, Is, KeyEvent, KeyRange, KeyWatch, LockOptions, Operation, Outcome, Reason, Transaction,
};
use std::time::{Duration, Instant};

/// The changes of the next revision, as `+key` or `-key`, with the value before.
async fn next_changes(watch: &mut KeyWatch) -> String {
    let text = |event: KeyEvent| {
        let (sign, key, previous) = match event {
            KeyEvent::Put { key, previous } => ('+', key, previous),
            KeyEvent::Deleted { key, previous } => ('-', key, previous),
            other => panic!("{other:?}"),
        };
        format!("{sign}{}({})", key.key.escape_ascii(), previous.map(|it| it.value).unwrap_or_default().escape_ascii())
    };
    in_time(watch.next()).await.unwrap().into_iter().map(text).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_watch_from_now_on_misses_nothing_whenever_its_stream_breaks() {
    let (_, client) = scripted(
        "Watch: created=true header={revision=7} ; break | refuse UNAUTHENTICATED
         Watch start_revision=8: created=true header={revision=20} ; events=[{kv={key=a mod_revision=8}} \
            {type=DELETE kv={key=b mod_revision=8} prev_kv={value=x}} {kv={key=a mod_revision=9} prev_kv={value=y}}] ; break
         Watch start_revision=10: created=true header={revision=20} ; canceled=true | events=[{kv={key=c mod_revision=12}}]
         Range: -",
    )
    .await;
    let mut watch = client.keys().watch(KeyRange::between("a", "z"), None);
    for expected in ["+a() -b(x)", "+a(y)", "+c()"] {
        assert_eq!(next_changes(&mut watch).await, expected);
    }
}

#[tokio::test]
async fn a_watch_ends_for_a_caller_who_may_not_read() {
    let (server, client) =
        scripted("Watch: canceled=true\nRange: refuse PERMISSION_DENIED | refuse UNAUTHENTICATED").await;
    let failure = async || in_time(client.keys().watch(KeyRange::prefix("a"), None).next()).await.unwrap_err();
    assert!(failure().await.is_denied());
    assert_eq!(server.asked("Range"), ["Range key=a range_end=b serializable=true count_only=true"]);
    assert!(failure().await.is_unauthenticated());
    server.on("Watch: refuse UNAUTHENTICATED");
    assert!(failure().await.is_unauthenticated());
}

#[tokio::test]
async fn reads_and_puts_tell_what_is_and_was_there() {
    let (server, client) = scripted(
        "Range: header={revision=30} count=9 kvs=[{key=e/1 create_revision=8 mod_revision=8} \
            {key=e/2 create_revision=4 mod_revision=20} {key=e/3 create_revision=6 mod_revision=6}]
         Txn: responses=[{response_put={prev_kv={value=old}}}]",
    )
    .await;
    let keys = client.keys();
    assert_eq!(keys.leader("e").await.unwrap().unwrap().key, "e/2", "who came first leads");
    assert_eq!(server.asked("Range"), ["Range key=e/ range_end=e0"]);
    let read = keys.read(&KeyRange::prefix("e"), None, Some(3)).await.unwrap();
    assert_eq!((read.keys.len(), read.count, read.revision), (3, 9, 30));
    assert_eq!(keys.put("k", "new", 5).await.unwrap().unwrap().value, "old");
    assert_eq!(server.asked("Txn"), ["Txn success=[{request_put={key=k value=new lease=5 prev_kv=true}}]"]);
}

#[tokio::test]
async fn a_lease_that_is_gone_is_revoked_and_one_that_may_stay_is_not() {
    let (server, client) = scripted(
        "LeaseGrant: ID=5 TTL=600
         LeaseRevoke: status 5 etcdserver: requested lease not found | status 9 etcdserver: something else",
    )
    .await;
    let lease = async || client.keys().lease(Duration::from_millis(10)).await.unwrap();
    let first = lease().await;
    assert_eq!(server.asked("LeaseGrant"), ["LeaseGrant TTL=1"], "a lease lasts whole seconds");
    assert!(!first.is_lost());
    first.revoke().await.unwrap();
    lease().await.revoke().await.unwrap_err();
}

#[tokio::test]
async fn a_lease_is_lost_when_its_granted_time_passes_without_a_renewal() {
    let (_, client) = scripted("LeaseGrant: ID=5 TTL=1\nLeaseKeepAlive: hang").await;
    let lease = client.keys().lease(Duration::from_secs(600)).await.unwrap();
    in_time(lease.lost()).await;
    assert!(lease.is_lost());
}

#[tokio::test]
async fn a_candidate_keeps_its_lease_across_failures_and_takes_a_new_one_when_that_is_lost() {
    let (server, client) = scripted(
        "LeaseGrant: ID=5 TTL=1 | ID=6 TTL=600
         LeaseKeepAlive: ID=5
         Campaign lease=5: hang
         Campaign lease=6: break | refuse NO_LEADER | leader={name=e key=e/6 rev=42 lease=6}
         Proclaim: -",
    )
    .await;
    let won = in_time(client.keys().elect("e", "me", &LockOptions::default())).await.unwrap();
    assert_eq!((won.token(), won.is_lost(), server.asked("LeaseGrant").len()), (42, false, 2));
    won.proclaim("still me").await.unwrap();
    assert_eq!(server.asked("Proclaim"), ["Proclaim leader={name=e key=e/6 rev=42 lease=6} value=\"still me\""]);

    server.on("Campaign: refuse PERMISSION_DENIED");
    assert!(in_time(client.keys().lock("e", &LockOptions::default())).await.unwrap_err().is_denied());
}

#[tokio::test]
async fn a_renewal_that_fails_is_tried_again_and_a_lock_whose_lease_is_gone_is_lost() {
    let (server, client) = scripted(
        "LeaseGrant: ID=5 TTL=6
         LeaseKeepAlive: status 9 not now | ID=5
         Campaign: leader={rev=42}",
    )
    .await;
    let lock = client.keys().lock("l", &LockOptions::default()).await.unwrap();
    assert!(futures::poll!(std::pin::pin!(lock.lost())).is_pending());
    in_time(lock.lost()).await;
    assert_eq!((lock.is_lost(), server.asked("LeaseKeepAlive").len()), (true, 2));
}

#[tokio::test]
async fn a_watch_and_a_candidate_leave_a_server_without_a_leader() {
    let cut_off =
        StandIn::start("LeaseGrant: ID=5 TTL=600\nWatch: status 14 no leader\nCampaign: status 14 no leader").await;
    let well = StandIn::start("Watch: events=[{kv={key=a mod_revision=2}}]\nCampaign: leader={rev=42}").await;
    let keys = || client_of(&[&cut_off, &well], patient()).keys();
    assert_eq!(next_changes(&mut keys().watch(KeyRange::one("a"), None)).await, "+a()");
    assert_eq!(in_time(keys().lock("l", &LockOptions::default())).await.unwrap().token(), 42);
}

#[tokio::test]
async fn each_condition_and_each_branch_of_a_transaction_is_sent_as_etcd_names_it() {
    let (server, client) = scripted("Txn: header={revision=9}").await;
    let when = |is, condition| Transaction::new().when("k", is, condition);
    let (get, delete) = (Operation::Get(KeyRange::prefix("a")), Operation::Delete(KeyRange::between("b", "d")));
    for (transaction, sent) in [
        (when(Is::Equal, Condition::Version(2)), "compare=[{key=k version=2}]"),
        (when(Is::Greater, Condition::Created(3)), "compare=[{result=GREATER target=CREATE key=k create_revision=3}]"),
        (when(Is::Less, Condition::Modified(4)), "compare=[{result=LESS target=MOD key=k mod_revision=4}]"),
        (when(Is::NotEqual, Condition::Lease(5)), "compare=[{result=NOT_EQUAL target=LEASE key=k lease=5}]"),
        (when(Is::Equal, Condition::Value("v".into())), "compare=[{target=VALUE key=k value=v}]"),
        (Transaction::new().then(get), "success=[{request_range={key=a range_end=b}}]"),
        (Transaction::new().otherwise(delete), "failure=[{request_delete_range={key=b range_end=d prev_kv=true}}]"),
    ] {
        server.forget_requests();
        let done = client.keys().transact(&transaction).await.unwrap();
        assert_eq!((server.asked("Txn"), done.succeeded, done.revision), (vec![format!("Txn {sent}")], false, 9));
    }
}

#[tokio::test]
async fn a_lease_that_is_renewed_outlasts_its_time() {
    let (server, client) = scripted("LeaseGrant: ID=5 TTL=1\nLeaseKeepAlive: ID=5 TTL=1").await;
    // A busy machine may miss a renewal; then another lease is taken.
    let is_kept = async || {
        let (began, lease) = (Instant::now(), client.keys().lease(Duration::from_secs(1)).await.unwrap());
        server.forget_requests();
        let has_six = || async { (server.asked("LeaseKeepAlive ID=5").len() >= 6).then_some(()) };
        tokio::select! {
            () = lease.lost() => false,
            () = wait_until("six renewals", has_six) => !lease.is_lost() && began.elapsed() > Duration::from_secs(1),
        }
    };
    in_time(async { while !is_kept().await {} }).await;
}

#[tokio::test]
async fn a_lock_that_is_released_or_not_won_in_time_gives_up_its_lease() {
    let (server, client) = scripted("LeaseGrant: ID=5 TTL=600\nLeaseRevoke: -\nCampaign: leader={rev=42}").await;
    let (keys, mut options) = (client.keys(), LockOptions::default());
    keys.lock("l", &options).await.unwrap().release().await.unwrap();
    assert_eq!(server.asked(""), ["LeaseGrant TTL=10", "Campaign name=l lease=5", "LeaseRevoke ID=5"]);

    options.wait = Some(Duration::from_millis(20));
    server.on("Campaign: hang");
    let late = in_time(keys.lock("l", &options)).await.unwrap_err();
    assert!(matches!(late, ClientError::TimedOut { after_ms: 20, outcome: Outcome::DidNotHappen, .. }), "{late:?}");
    server.on("LeaseRevoke: refuse LIMIT_REACHED");
    let queued = in_time(keys.lock("l", &options)).await.unwrap_err();
    assert_eq!(queued.reason(), Some(Reason::LimitReached), "its place in the queue may stay");
}

#[tokio::test]
async fn a_watch_goes_on_behind_a_cancellation_unless_its_history_is_gone() {
    let (server, client) = scripted(
        "Watch start_revision=4: created=true header={revision=20} ; header={revision=21} ; canceled=true \
            | events=[{kv={key=a mod_revision=6}}] ; canceled=true compact_revision=9
         Range: refuse LIMIT_REACHED",
    )
    .await;
    let mut watch = client.keys().watch(KeyRange::one("a"), Some(4));
    assert_eq!(next_changes(&mut watch).await, "+a()");
    let gone = in_time(watch.next()).await.unwrap_err();
    assert!(
        matches!(gone, ClientError::Refused { reason: Reason::RevisionCompacted, wanted: 7, limit: 9, .. }),
        "{gone:?}"
    );
    assert_eq!(server.asked("Watch"), ["Watch create_request={key=a start_revision=4 prev_kv=true} hasleader"; 2]);
}

#[tokio::test]
async fn a_watch_whose_streams_end_at_once_pauses_between_them() {
    let (_, client) =
        scripted(&format!("Watch: {}events=[{{kv={{key=a}}}}]", "created=true ; break | ".repeat(10))).await;
    let began = Instant::now();
    assert_eq!(next_changes(&mut client.keys().watch(KeyRange::one("a"), None)).await, "+a()");
    assert!(began.elapsed() >= Duration::from_millis(50));
}
