//! The administrator enables access control before the first fault, then grants and revokes each guest's permissions in
//! turn, using every available method.
//!
//! The administrator and the workload clients have certificates and keep their permissions. Guests have passwords.

use super::super::machine::Happened;
use super::super::rights::STRANGER;
use super::super::stage::now_us;
use super::by_hand::ask;
use super::fields::sent;
use super::{stubs, Client, Shared};
use balsa::access::{
    AccessChange, Kind, Mechanism, Names, Operation, Permission, Right, Subject, TokenId, Verifier, ITERATIONS_ALLOWED,
    ROOT,
};
use balsa::common::wire;
use balsa::ids::TimestampMs;
use balsa::state::access::Access;
use bytes::Bytes;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The names in certificates.
pub const ADMINISTRATOR: &str = "administrator";
pub const WORKER: &str = "worker";
/// That of all guests.
pub const PASSWORD: &str = "password";
/// The consumer group that guests may describe, and how the keys begin that they may write.
pub const OF_GUESTS: &str = "guests/";
/// The keys that they may read, which other clients change.
pub const READ_KEYS: (Bytes, Bytes) = (Bytes::from_static(b"shared/"), Bytes::from_static(b"shared/9"));

/// A change waits some seconds for nodes that don't answer.
const PATIENCE: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(100);
/// Rights are on by then, or never will be.
const ON_WITHIN_US: u64 = 60_000_000;

/// Of the guests' password, and of another one.
static VERIFIERS: LazyLock<[Verifier; 2]> = LazyLock::new(|| {
    let iterations = *ITERATIONS_ALLOWED.start();
    [PASSWORD, "another"].map(|text| Verifier::from_password(Mechanism::Sha256, text.as_bytes(), b"salt", iterations))
});

pub fn name_of(guest: u64) -> Arc<str> {
    format!("guest-{guest}").into()
}

/// Switches all rights on, and waits until that holds on every node. False if it never does.
pub async fn switch_on(shared: Arc<Shared>) -> bool {
    let everything =
        [Kind::Topic, Kind::Group, Kind::Cluster, Kind::TransactionalId].map(|kind| (kind, Operation::All));
    let everything = everything.into_iter().chain([(Kind::Keys, Operation::Read), (Kind::Keys, Operation::Write)]);
    let permissions = everything.map(|(kind, operation)| Permission { kind, names: Names::ALL, operation });
    let user = Arc::<str>::from(ADMINISTRATOR);
    let mut users = vec![AccessChange::AddUser(user.clone()), AccessChange::Assign { user, role: ROOT.into() }];
    users.extend(rights(&Subject::User(WORKER.into()), permissions, false).map(AccessChange::Grant));
    let switches = [AccessChange::SwitchKeys(true), AccessChange::SwitchRest(true)];
    while now_us() < ON_WITHIN_US {
        let is_in_use = agreed(&shared).is_in_use();
        let lagging = change(&shared, 1, if is_in_use { &switches } else { &users }).await;
        if is_in_use && lagging.is_some_and(|lagging| lagging.is_empty()) {
            shared.stage.lock().rights.revoked(STRANGER, shared.moment(), &[]);
            return true;
        }
        sleep(PAUSE).await;
    }
    false
}

/// One guest after the other.
pub async fn run(mut client: Client) {
    for guest in STRANGER + 1.. {
        client.think().await;
        if client.stopped() {
            return;
        }
        let (user, has_role) = (name_of(guest), client.rng.gen_bool(0.5));
        let subject = if has_role { Subject::Role(user.clone()) } else { Subject::User(user.clone()) };
        // Asked once: a second request could come behind the revocation.
        client.began("operation.grant", &[guest]);
        let node = client.node();
        let Some(lagging) = change(&client.shared, node, &grant(&user, &subject)).await else { continue };
        client.shared.stage.lock().rights.granted(guest, client.shared.moment(), &lagging);
        for _ in 0..client.rng.gen_range(1..=4) {
            client.think().await;
            look(&mut client).await;
        }
        let changes = revocation(&mut client, user, &subject);
        revoke(&mut client, guest, &changes).await;
        change(&client.shared, node, &shut_out_bystander(guest)).await;
    }
}

/// Asks until it has an answer. Once the change is made, an empty one waits for the nodes in its place.
async fn revoke(client: &mut Client, guest: u64, changes: &[AccessChange]) {
    client.shared.stage.lock().rights.revokes(guest);
    while !client.stopped() {
        client.began("operation.revoke", &[guest]);
        let changes = if has_rights(&agreed(&client.shared), guest) { changes } else { &[] };
        let node = client.node();
        if let Some(lagging) = change(&client.shared, node, changes).await {
            client.shared.stage.hit(if lagging.is_empty() { "rights.revoked" } else { "rights.revoked-but-on-some" });
            client.shared.stage.lock().rights.revoked(guest, client.shared.moment(), &lagging);
            let _ = client.shared.tell.send(Happened::Revoked);
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Asks one node. The nodes that the answer names; `None` if none came.
async fn change(shared: &Shared, node: u32, changes: &[AccessChange]) -> Option<Vec<u32>> {
    let request = sent(wire::ChangeAccessRequest { changes: changes.iter().map(Into::into).collect() });
    let answer = timeout(PATIENCE, stubs::access(node).change_access(request)).await.ok()?;
    let answer = answer.map(|answer| answer.into_inner().lagging_nodes);
    shared.stage.event(0, "rights", &[u64::from(answer.is_ok())], || {
        let changes: Vec<String> = changes.iter().map(ToString::to_string).collect();
        format!("through node {node}: {changes:?}; lagging: {:?}", answer.as_ref().map_err(tonic::Status::message))
    });
    answer.ok()
}

/// What the catalog has agreed on.
fn agreed(shared: &Shared) -> Arc<Access> {
    shared.stage.lock().rules.catalog().map(|catalog| catalog.access().clone()).unwrap_or_default()
}

fn has_rights(access: &Access, guest: u64) -> bool {
    let user = name_of(guest);
    let verifier = access.users().get(&user).and_then(|user| user.verifiers.get(&Mechanism::Sha256));
    verifier == Some(&VERIFIERS[0]) && of_guests().all(|permission| access.permits(&user, &permission))
}

fn of_guests() -> impl Iterator<Item = Permission> {
    let topics = || Names::Prefix(Bytes::from_static(b"events"));
    let permissions = [
        (Kind::Topic, topics(), Operation::All),
        (Kind::Group, Names::one(OF_GUESTS), Operation::Describe),
        (Kind::Keys, Names::Range(READ_KEYS.0, Some(READ_KEYS.1)), Operation::Read),
        (Kind::Keys, Names::Prefix(OF_GUESTS.into()), Operation::Write),
    ];
    permissions.into_iter().map(|(kind, names, operation)| Permission { kind, names, operation })
}

fn rights<'a>(
    subject: &'a Subject,
    permissions: impl Iterator<Item = Permission> + 'a,
    denies: bool,
) -> impl Iterator<Item = Right> + 'a {
    permissions.map(move |permission| Right { subject: subject.clone(), permission, denies })
}

fn grant(user: &Arc<str>, subject: &Subject) -> Vec<AccessChange> {
    let mut changes =
        vec![AccessChange::AddUser(user.clone()), AccessChange::SetVerifier(user.clone(), VERIFIERS[0].clone())];
    if let Subject::Role(role) = subject {
        changes.push(AccessChange::AddRole(role.clone()));
        changes.push(AccessChange::Assign { user: user.clone(), role: role.clone() });
    }
    changes.extend(rights(subject, of_guests(), false).map(AccessChange::Grant));
    changes
}

/// No client has this name, so these changes must affect none.
fn shut_out_bystander(round: u64) -> [AccessChange; 2] {
    let (user, now) = (Arc::<str>::from("bystander"), TimestampMs(round));
    let token = TokenId { expires: now.plus(2), digest: round };
    let blocking = if round % 2 == 1 { AccessChange::BlockName } else { AccessChange::UnblockName };
    [blocking(user.clone()), AccessChange::LogOut { user, token, now }]
}

/// One of the ways to take all of a guest's rights.
fn revocation(client: &mut Client, user: Arc<str>, subject: &Subject) -> Vec<AccessChange> {
    match (client.rng.gen_range(0..10), subject) {
        (0, _) => vec![AccessChange::RemoveUser(user)],
        (1, _) => vec![AccessChange::RemoveVerifier(user, Mechanism::Sha256)],
        (2, _) => vec![AccessChange::SetVerifier(user, VERIFIERS[1].clone())],
        (3 | 4, _) => rights(&Subject::User(user), of_guests(), true).map(AccessChange::Grant).collect(),
        (5 | 6, Subject::Role(role)) => vec![AccessChange::Unassign { user, role: role.clone() }],
        (7 | 8, Subject::Role(role)) => vec![AccessChange::RemoveRole(role.clone())],
        _ => rights(subject, of_guests(), false).map(AccessChange::Revoke).collect(),
    }
}

/// Asks one node for the rights or for refusals, or waits until it has the newest rights.
async fn look(client: &mut Client) {
    let mut access = stubs::access(client.node());
    client.began("operation.look-at-rights", &[]);
    let is_answered = match client.rng.gen_range(0..3) {
        0 => ask(client, access.describe_access(sent(wire::DescribeAccessRequest {}))).await.is_ok(),
        1 => {
            let request = sent(wire::ListRefusalsRequest { local_only: client.rng.gen() });
            ask(client, access.list_refusals(request)).await.is_ok()
        }
        _ => {
            let request = sent(wire::AwaitAccessRequest { revision: agreed(&client.shared).revision().0 });
            ask(client, access.await_access(request)).await.is_ok()
        }
    };
    client.told(&[u64::from(is_answered)], || format!("looked at rights: {is_answered}"));
}
