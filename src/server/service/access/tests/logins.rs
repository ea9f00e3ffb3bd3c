//! Certificates, passwords and tokens become callers.

use super::*;
use crate::arrival::Arrival;
use crate::router::Router;
use crate::service::access::token::Token;
use crate::stub::callers::client;
use crate::stub::{at_once, StubNode, ME};
use crate::tls::Tls;
use balsa_access::Mechanism;
use balsa_budget::Port;
use balsa_common::ids::{LogIndex, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::watch;
use base64::prelude::{Engine, BASE64_STANDARD};
use std::time::Duration;

const WRONG: &str = "wrong user name or password";
const BAD_TOKEN: &str = "the token is invalid or has expired; log in again";
const IN_CLEAR: &str = "passwords and tokens are accepted only over TLS";
const OUTDATED: &str = "the user was removed, or the password has changed; log in again";
const PASSWORD: &str = "pass:word";
const HOUR_MS: u64 = 3_600_000;

async fn with_ann() -> ServingNode {
    guarded(
        [vec![AddUser("ann".into())], AccessChange::set_password("ann", PASSWORD.as_bytes(), [1; 16]).into()].concat(),
    )
    .await
}

/// The caller's name, or why it has none.
fn name_of(caller: &Service) -> String {
    caller.access().user().map_or_else(|| outcome(caller.access().admit(Kind::Cluster)), |name| name.to_string())
}

fn basic(scheme: &str, user: &str, password: &str) -> String {
    format!("{scheme} {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

#[tokio::test]
async fn credentials_go_before_a_certificate_and_count_only_within_tls() {
    let stub = with_ann().await;
    let (token, _) =
        stub.enter(Proof::Anonymous, Some(&basic("Basic", "ann", PASSWORD))).await.access().issue_token(None).unwrap();
    let bob = || Proof::Client("bob".into());
    for (proof, authorization, name) in [
        (Proof::Plain, String::new(), NO_NAME),
        (Proof::Anonymous, String::new(), NO_NAME),
        (Proof::Client("*".into()), String::new(), NO_NAME),
        (bob(), String::new(), "bob"),
        (bob(), basic("Basic", "ann", PASSWORD), "ann"),
        (bob(), basic("bASIC ", "ann", PASSWORD), "ann"),
        (bob(), basic("Basic", "ann", "pass"), WRONG),
        (bob(), basic("Basic", "admin", ""), WRONG),
        (bob(), "Basic not-base64".into(), WRONG),
        (bob(), token.clone(), "ann"),
        (bob(), format!("Bearer  {token}"), "ann"),
        (bob(), "Bearer nonsense".into(), BAD_TOKEN),
        (Proof::Plain, basic("Basic", "ann", PASSWORD), IN_CLEAR),
        (Proof::Plain, token.clone(), IN_CLEAR),
    ] {
        let arrival = client(proof);
        let caller =
            stub.service.access().enter(&arrival, Some("0 true host node 0"), Some(&authorization)).await.unwrap();
        assert_eq!(name_of(&caller), name, "{arrival:?} {authorization}");
    }
    assert_eq!(
        outcome(stub.enter(Proof::Plain, None).await.access().log_in("ann", PASSWORD.as_bytes()).await),
        IN_CLEAR
    );
}

#[tokio::test]
async fn only_right_credentials_let_a_connection_stay() {
    let stub = with_ann().await;
    for (password, stays) in [("wrong", false), (PASSWORD, true)] {
        let arrival = client(Proof::Anonymous);
        stub.service.access().enter(&arrival, None, Some(&basic("Basic", "ann", password))).await.unwrap();
        assert_eq!(arrival.is_named(), stays);
    }
}

/// A proxy may have its own use for that header.
#[tokio::test]
async fn a_cluster_without_users_passes_over_credentials() {
    let stub = ServingNode::among(1).await;
    assert_eq!(name_of(&stub.enter(Proof::Client("bob".into()), Some("Bearer for-a-proxy")).await), "bob");
}

#[tokio::test]
async fn a_token_is_given_for_a_password_and_lasts_a_day_or_as_asked_for_a_year_at_most() {
    let stub = with_ann().await;
    let ann = stub.enter(Proof::Anonymous, None).await.access().log_in("ann", PASSWORD.as_bytes()).await.unwrap();
    for (asked, hours) in [(None, 24), (Some(2 * HOUR_MS), 2), (Some(366 * 24 * HOUR_MS), 366 * 24)] {
        let (before, (token, ends), after) =
            (stub.clock.now().0, ann.access().issue_token(asked).unwrap(), stub.clock.now().0);
        assert!((before..=after).contains(&(ends.0 - hours * HOUR_MS)));
        for (later, name) in [(hours - 1, "ann"), (hours, BAD_TOKEN), (0, "ann")] {
            stub.clock.set_skew_ms((later * HOUR_MS) as i64);
            assert_eq!(name_of(&stub.enter(Proof::Anonymous, Some(&token)).await), name);
        }
    }
    let too_long = outcome(ann.access().issue_token(Some(366 * 24 * HOUR_MS + 1)));
    assert_eq!(too_long, "the token lifetime in ms is 31622400001; at most 31622400000 is allowed");
    let holder = stub.enter(Proof::Anonymous, Some(&ann.access().issue_token(None).unwrap().0)).await;
    for caller in [&holder, &stub.user("ann").await] {
        assert_eq!(outcome(caller.access().issue_token(None)), "a token can be issued only after a password login");
    }

    stub.change_rights([AccessChange::RemoveVerifier("ann".into(), Mechanism::Sha256)]).await;
    assert_eq!([name_of(&ann), name_of(&holder), outcome(ann.access().issue_token(None))], [OUTDATED; 3]);
    assert_eq!(
        name_of(&ann.access().log_in("ann", PASSWORD.as_bytes()).await.unwrap()),
        "ann",
        "by its other verifier"
    );
}

#[tokio::test]
async fn a_token_of_another_cluster_or_for_a_password_that_never_was_names_nobody() {
    let stub = with_ann().await;
    let revision = stub.service.access().access_revision();
    for (secret, password_revision, name) in
        [(5, revision, "ann"), (6, revision, BAD_TOKEN), (5, Revision(revision.0 + 1), OUTDATED)]
    {
        let token = Token { user: "ann".into(), password_revision, ends: TimestampMs(u64::MAX) }.to_text(&[secret; 32]);
        assert_eq!(name_of(&stub.enter(Proof::Anonymous, Some(&token)).await), name);
    }
}

#[tokio::test]
async fn a_password_has_1_to_1024_bytes_and_a_salt_of_its_own() {
    let stub = guarded([AddUser("ann".into())]).await;
    let (admin, longest) = (stub.user("admin").await, "x".repeat(1_024));
    for password in [String::new(), longest.clone() + "x"] {
        assert_eq!(
            outcome(admin.access().new_password("ann".into(), password).await),
            "a password must be 1 to 1024 bytes"
        );
    }
    let changes = admin.access().new_password("ann".into(), longest.clone()).await.unwrap();
    assert_ne!(changes, admin.access().new_password("ann".into(), longest.clone()).await.unwrap());
    stub.change_rights(changes).await;
    assert_eq!(name_of(&admin.access().log_in("ann", longest.as_bytes()).await.unwrap()), "ann");
}

#[tokio::test]
async fn scram_has_a_new_nonce_each_time_and_does_not_tell_which_users_there_are() {
    let stub = with_ann().await;
    let challenge = |user: &str| {
        let first = format!("n,,n={user},r=nonce");
        let challenge = stub.service.access().begin_scram(Mechanism::Sha512, first.as_bytes()).unwrap().challenge();
        challenge.split_once(',').map(|(nonce, salting)| (nonce.to_owned(), salting.to_owned())).unwrap()
    };
    let [ann, eve, again, other] = ["ann", "eve", "eve", "other"].map(challenge);
    assert!(eve.0.starts_with("r=nonce") && eve.0 != again.0);
    assert_eq!(ann.1, "s=AQEBAQEBAQEBAQEBAQEBAQ==,i=8192");
    assert!(eve.1 == again.1 && eve.1 != other.1 && eve.1.len() == ann.1.len() && eve.1.ends_with(",i=8192"));
}

#[tokio::test]
async fn a_request_that_was_passed_on_is_never_judged_by_older_rights_than_where_it_entered() {
    let (here, there) = (guarded([]).await, guarded([]).await);
    let from_node = Arrival::new(String::new(), Port::Nodes, Proof::Node);
    here.change_rights([AddRole("new".into())]).await;
    let header = here.user("ann").await.access().caller_header();
    let refused = outcome(there.service.access().enter(&from_node, Some(&header), None).await);
    assert!(refused.starts_with("the cluster metadata has no leader"), "{refused}");

    there.change_rights([AddRole("new".into())]).await;
    assert_eq!(name_of(&there.service.access().enter(&from_node, Some(&header), None).await.unwrap()), "ann");
    let for_itself = there.service.of_nobody().access().enter(&from_node, None, None).await.unwrap();
    assert_eq!(outcome(for_itself.access().permit_cluster(Operation::Alter)), "ok");
    let of_key_holder = here.enter(Proof::Node, None).await.access().caller_header();
    assert_eq!(name_of(&there.service.access().enter(&from_node, Some(&of_key_holder), None).await.unwrap()), NO_NAME);
}

#[tokio::test]
async fn a_node_that_joins_waits_for_the_rights_that_held_then() {
    let stub = ServingNode::among(1).await;
    stub.change_rights_elsewhere([AddUser("ann".into())]);
    let mut recalled = Box::pin(stub.service.access().recall_access(stub.node.catalog().revision()));
    assert!(futures::poll!(&mut recalled).is_pending());
    stub.node.driver().group(GroupId::CATALOG).catch_up();
    at_once(recalled).await;
}

/// Its catalog is empty until it has applied its log again, and an empty one lets everybody in.
#[tokio::test]
async fn a_node_that_starts_waits_for_the_rights_that_it_knew_and_never_serves_without_them() {
    for ends_first in [false, true] {
        let mut node = StubNode::among(1, Level::NEWEST).await;
        let mut view = node.router.catalog_view().borrow().clone();
        (view.applied, view.durable_commit) = (LogIndex(4), LogIndex(5));
        let ((catalog, seen), old) = (watch::channel(view), &node.router);
        node.router = Router::new(ME, old.driver().clone(), old.peers().clone(), Tls::default(), seen, Duration::ZERO);
        let stub = ServingNode::of(node);
        let mut recalled = Box::pin(stub.service.access().recall_access(Revision::ZERO));
        assert!(futures::poll!(&mut recalled).is_pending());
        if !ends_first {
            catalog.send_modify(|view| view.applied = LogIndex(5));
        }
        drop(catalog);
        assert_eq!(futures::poll!(&mut recalled).is_pending(), ends_first);
    }
}

#[tokio::test]
async fn only_a_password_that_has_to_be_computed_waits_for_its_turn() {
    let (stub, too_long) = (with_ann().await, [b'x'; 1_025]);
    stub.change_rights(
        [vec![AddUser("bob".into())], AccessChange::set_password("bob", &too_long, [2; 16]).into()].concat(),
    )
    .await;
    let caller = stub.enter(Proof::Anonymous, None).await;
    let turn = stub.service.access().hold_passwords().await;
    assert_eq!(outcome(at_once(caller.access().log_in("bob", &too_long)).await), WRONG);
    let [mut first, mut second] = [(); 2].map(|()| Box::pin(caller.access().log_in("ann", PASSWORD.as_bytes())));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    drop(turn);
    assert_eq!(name_of(&first.await.unwrap()), "ann");
    assert!(futures::poll!(second).is_ready(), "it was computed meanwhile");

    let _turn = stub.service.access().hold_passwords().await;
    assert_eq!(name_of(&at_once(caller.access().log_in("ann", PASSWORD.as_bytes())).await.unwrap()), "ann");
    assert!(futures::poll!(Box::pin(caller.access().log_in("ann", b"another"))).is_pending());
}

#[tokio::test]
async fn a_password_that_was_right_is_wrong_once_it_has_changed_and_a_new_one_comes_within_tls_alone() {
    let stub = with_ann().await;
    let (caller, plain) = (stub.enter(Proof::Anonymous, None).await, stub.enter(Proof::Plain, None).await);
    assert_eq!(outcome(caller.access().log_in("ann", PASSWORD.as_bytes()).await), "ok");
    assert_eq!(outcome(plain.access().new_password("ann".into(), "new".into()).await), IN_CLEAR);
    stub.change_rights(caller.access().new_password("ann".into(), "new".into()).await.unwrap()).await;
    assert_eq!(outcome(caller.access().log_in("ann", PASSWORD.as_bytes()).await), WRONG);
    assert_eq!(outcome(caller.access().log_in("ann", b"new").await), "ok");
    assert_eq!(stub.logged(r#""action":"log in as ann""#).len(), 1);
}

/// A stranger who could compute it would tell it from the salt of a user.
#[tokio::test]
async fn the_salt_of_an_unknown_user_comes_from_the_clusters_secret() {
    let salts = [guarded([]).await, guarded([]).await, ServingNode::among(1).await].map(|stub| {
        let challenge = stub.service.access().begin_scram(Mechanism::Sha256, b"n,,n=eve,r=nonce").unwrap().challenge();
        challenge.split_once(',').unwrap().1.to_owned()
    });
    assert!(salts[0] == salts[1] && salts[0] != salts[2], "{salts:?}");
}

#[tokio::test]
async fn a_password_in_clear_is_the_one_that_was_set_last_for_either_mechanism() {
    for (first, second) in [(0, 1), (1, 0)] {
        let stub = guarded([AddUser("ann".into())]).await;
        for (password, salt, mechanism) in [("old", 1, first), ("new", 2, second)] {
            let change = AccessChange::set_password("ann", password.as_bytes(), [salt; 16])[mechanism].clone();
            stub.service.access().change_access(vec![change]).await.unwrap();
        }
        let anonymous = stub.enter(Proof::Anonymous, None).await;
        assert_eq!(outcome(anonymous.access().log_in("ann", b"new").await), "ok");
        assert_eq!(outcome(anonymous.access().log_in("ann", b"old").await), WRONG);
    }
}
