//! Users, roles and their permissions, as etcd's tools change and show them.

use super::*;
use balsa_access::{AccessChange, Kind, Operation, Right, Subject};
use balsa_server::stub::callers::{grant, right};

const NO_SUCH_USER: &str = "FailedPrecondition: etcdserver: user name not found";
const NO_SUCH_ROLE: &str = "FailedPrecondition: etcdserver: role name not found";
const WRONG_PASSWORD: &str = "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";
const NOT_ENABLED: &str = "FailedPrecondition: etcdserver: authentication is not enabled";

fn done() -> Value {
    json!({"revision": 1})
}

/// Rights are off, and the client comes by TLS without a name.
async fn by_tls() -> (ServingNode, Client) {
    let (stub, etcd) = start().await;
    stub.require_tls();
    (stub, etcd.proving(Proof::Anonymous))
}

impl Client {
    async fn hears(&self, steps: &[(&str, Value, Value)]) {
        for (call, request, answer) in steps {
            assert_eq!(self.ask(call, request.clone()).await, *answer, "{call} {request}");
        }
    }

    async fn log_in(&self, name: &str, password: &str) -> Value {
        self.ask("Authenticate", json!({"name": name, "password": password})).await
    }
}

#[tokio::test]
async fn users_and_roles_are_added_assigned_and_removed() {
    let (_stub, etcd) = by_tls().await;
    let failed = |text: &str| json!(format!("FailedPrecondition: etcdserver: {text}"));
    etcd.hears(&[
        ("UserAdd", json!({}), NO_USER.into()),
        ("UserAdd", json!({"name": "*"}), "InvalidArgument: * means all users and cannot be used as a name".into()),
        ("UserAdd", json!({"name": "bob"}), done()),
        ("UserAdd", json!({"name": "ann"}), done()),
        ("UserAdd", json!({"name": "ann"}), failed("user name already exists")),
        ("RoleAdd", json!({}), "InvalidArgument: etcdserver: role name is empty".into()),
        ("RoleAdd", json!({"name": "ops"}), done()),
        ("RoleAdd", json!({"name": "apps"}), done()),
        ("RoleAdd", json!({"name": "apps"}), failed("role name already exists")),
        ("UserList", json!({}), json!({"revision": 1, "users": ["ann", "bob"]})),
        ("RoleList", json!({}), json!({"revision": 1, "roles": ["apps", "ops"]})),
        ("UserGrantRole", json!({"user": "eve", "role": "ops"}), NO_SUCH_USER.into()),
        ("UserGrantRole", json!({"user": "ann", "role": "none"}), NO_SUCH_ROLE.into()),
        ("UserGrantRole", json!({"user": "ann", "role": "ops"}), done()),
        ("UserGrantRole", json!({"user": "ann", "role": "apps"}), done()),
        ("UserGet", json!({"name": "ann"}), json!({"revision": 1, "roles": ["apps", "ops"]})),
        ("UserRevokeRole", json!({"name": "bob", "role": "ops"}), failed("role is not granted to the user")),
        ("UserRevokeRole", json!({"name": "ann", "role": "apps"}), done()),
        ("UserGet", json!({"name": "ann"}), json!({"revision": 1, "roles": ["ops"]})),
        ("RoleDelete", json!({"role": "ops"}), done()),
        ("RoleDelete", json!({"role": "ops"}), NO_SUCH_ROLE.into()),
        ("RoleGet", json!({"role": "ops"}), NO_SUCH_ROLE.into()),
        ("UserDelete", json!({"name": "ann"}), done()),
        ("UserDelete", json!({"name": "ann"}), NO_SUCH_USER.into()),
        ("UserGet", json!({"name": "ann"}), NO_SUCH_USER.into()),
        ("UserChangePassword", json!({"name": "ann"}), NO_SUCH_USER.into()),
    ])
    .await;
}

#[tokio::test]
async fn a_permission_takes_the_place_of_that_on_the_same_range_and_of_no_other() {
    let (stub, etcd) = by_tls().await;
    for role in ["apps", "ops"] {
        etcd.must("RoleAdd", json!({"name": role})).await;
    }
    // etcd has no words for these two.
    let of_apps = |right| Right { subject: Subject::Role("apps".into()), ..right };
    let denial = Right { denies: true, ..right("", Operation::Read, Kind::Keys, "a*") };
    let unspoken = [denial, right("", Operation::Read, Kind::Topic, "a*")].map(of_apps);
    stub.change_rights(unspoken.clone().map(AccessChange::Grant)).await;

    let (one, prefix) = (json!({"permType": "WRITE", "key": "a"}), json!({"key": "a", "range_end": "b"}));
    let typed = |kind: &str| json!({"permType": kind, "key": "a", "range_end": "b"});
    let give = |role: &str, perm: &Value| ("RoleGrantPermission", json!({"name": role, "perm": perm}), done());
    let has = |role: &str, perm: Value| ("RoleGet", json!({"role": role}), json!({"revision": 1, "perm": perm}));
    let take = |answer: Value| ("RoleRevokePermission", json!({"role": "apps", "key": "a", "range_end": "b"}), answer);
    etcd.hears(&[
        give("ops", &prefix),
        give("apps", &one),
        give("apps", &typed("READWRITE")),
        has("apps", json!([one, typed("READWRITE")])),
        give("apps", &prefix),
        has("apps", json!([one, prefix])),
        give("apps", &typed("WRITE")),
        has("apps", json!([one, typed("WRITE")])),
        give("apps", &typed("READWRITE")),
        take(done()),
        take("FailedPrecondition: etcdserver: permission is not granted to the role".into()),
        has("apps", json!([one])),
        has("ops", json!([prefix])),
        ("RoleGrantPermission", json!({"name": "apps"}), "InvalidArgument: etcdserver: permission not given".into()),
        ("RoleGrantPermission", json!({"name": "none", "perm": one}), NO_SUCH_ROLE.into()),
        ("RoleRevokePermission", json!({"role": "none", "key": "a"}), NO_SUCH_ROLE.into()),
        ("RoleAdd", json!({"name": "root"}), done()),
        has("root", json!([{"permType": "READWRITE", "range_end": "\0"}])),
    ])
    .await;
    let catalog = stub.node.catalog();
    assert!(unspoken.iter().all(|right| catalog.access().rights().any(|kept| kept == right)));
}

#[tokio::test]
async fn rights_on_keys_go_on_once_there_is_a_root_and_off_by_an_administrator() {
    let (stub, etcd) = by_tls().await;
    etcd.hears(&[
        ("AuthDisable", json!({}), done()),
        ("AuthStatus", json!({}), json!({"revision": 1, "authRevision": 1})),
        ("AuthEnable", json!({}), "FailedPrecondition: etcdserver: root user does not exist".into()),
        ("UserAdd", json!({"name": "root"}), done()),
        ("AuthEnable", json!({}), "FailedPrecondition: etcdserver: root user does not have root role".into()),
        ("UserGrantRole", json!({"user": "root", "role": "root"}), done()),
        ("AuthEnable", json!({}), done()),
        ("Range", json!({"key": "a"}), NO_USER.into()),
        ("AuthDisable", json!({}), NO_USER.into()),
    ])
    .await;
    let status = json!({"revision": 1, "enabled": true, "authRevision": stub.node.catalog().revision().0});
    assert_eq!(etcd.ask("AuthStatus", json!({})).await, status);
    assert!(!stub.service.access().rights_are_on(Kind::Topic));
    assert_eq!(etcd.named("ann").ask("AuthDisable", json!({})).await, DENIED);
    let last_administrator = etcd.named("root").ask("UserDelete", json!({"name": "root"})).await;
    assert_eq!(last_administrator, "InvalidArgument: etcdserver: invalid auth management");

    stub.change_rights([AccessChange::SwitchRest(true)]).await;
    etcd.named("root").must("AuthDisable", json!({})).await;
    assert!(
        etcd.ask("AuthStatus", json!({})).await["enabled"].is_null()
            && stub.service.access().rights_are_on(Kind::Topic)
    );
    etcd.put("a", "").await;
    assert_eq!(etcd.ask("UserAdd", json!({"name": "eve"})).await, NO_USER, "users reach topics too");
}

#[tokio::test]
async fn an_administrator_of_any_name_switches_rights_on() {
    let (stub, etcd) = start().await;
    stub.administer([]).await;
    etcd.named("admin").must("AuthEnable", json!({})).await;
    assert!(stub.service.access().rights_are_on(Kind::Keys));
}

#[tokio::test]
async fn a_token_from_before_rights_went_on_counts_in_both_headers_until_the_password_changes() {
    let (stub, etcd) = by_tls().await;
    assert_eq!(etcd.log_in("ann", "old").await, NOT_ENABLED);
    etcd.must("UserAdd", json!({"name": "ann", "password": "old"})).await;
    let token = etcd.log_in("ann", "old").await["token"].take();
    let holders = ["token", "authorization"].map(|header| etcd.with(header, token.as_str().expect("a token")));
    stub.administer([grant("ann", Operation::Write, Kind::Keys, "a"), AccessChange::SwitchKeys(true)]).await;
    for holder in &holders {
        holder.put("a", "").await;
    }
    holders[1].with("token", "outdated").put("a", "").await;
    let change = json!({"name": "ann", "password": "new"});
    assert_eq!(holders[0].ask("UserChangePassword", change.clone()).await, DENIED);
    etcd.named("admin").must("UserChangePassword", change).await;
    assert_eq!(holders[0].ask("Put", json!({"key": "a"})).await, "Unauthenticated: etcdserver: invalid auth token");
    assert_eq!(etcd.log_in("ann", "old").await, WRONG_PASSWORD);
    assert!(holders[0].log_in("ann", "new").await["token"].is_string(), "an old token does not keep from logging in");
}

#[tokio::test]
async fn a_password_is_set_only_if_one_is_wanted_and_comes_in_clear_within_tls() {
    let (stub, etcd) = by_tls().await;
    let without = json!({"name": "app", "password": "secret", "options": {"no_password": true}});
    etcd.hears(&[
        ("UserAdd", without, done()),
        (
            "UserAdd",
            json!({"name": "ann", "hashedPassword": "x"}),
            "InvalidArgument: a password must be 1 to 1024 bytes".into(),
        ),
    ])
    .await;
    let plain = etcd.proving(Proof::Plain).ask("UserAdd", json!({"name": "ann", "password": "secret"})).await;
    assert_eq!(plain, "InvalidArgument: etcdserver: passwords and tokens are accepted only over TLS");
    let catalog = stub.node.catalog();
    let users = catalog.access().users().iter().map(|(name, user)| (&**name, user.verifiers.len()));
    assert_eq!(users.collect::<Vec<_>>(), [("app", 0)]);
}

#[tokio::test]
async fn a_user_sees_itself_and_its_roles_and_learns_nothing_of_others() {
    let (stub, etcd) = start().await;
    let assign = AccessChange::Assign { user: "ann".into(), role: "apps".into() };
    stub.administer([
        AccessChange::AddUser("ann".into()),
        AccessChange::AddRole("apps".into()),
        AccessChange::AddRole("ops".into()),
        assign,
        grant("auditor", Operation::Describe, Kind::Cluster, "*"),
        AccessChange::SwitchKeys(true),
    ])
    .await;
    etcd.named("ann")
        .hears(&[
            ("UserGet", json!({"name": "ann"}), json!({"revision": 1, "roles": ["apps"]})),
            ("RoleGet", json!({"role": "apps"}), done()),
            ("UserGet", json!({"name": "admin"}), DENIED.into()),
            ("UserGet", json!({"name": "nobody"}), DENIED.into()),
            ("RoleGet", json!({"role": "ops"}), DENIED.into()),
            ("RoleGet", json!({"role": "none"}), DENIED.into()),
            ("RoleGet", json!({"role": "root"}), DENIED.into()),
            ("UserList", json!({}), DENIED.into()),
            ("RoleList", json!({}), DENIED.into()),
        ])
        .await;
    etcd.named("auditor")
        .hears(&[
            ("UserList", json!({}), json!({"revision": 1, "users": ["admin", "ann"]})),
            ("UserGet", json!({"name": "nobody"}), NO_SUCH_USER.into()),
            ("RoleAdd", json!({"name": "more"}), DENIED.into()),
        ])
        .await;
}

#[tokio::test]
async fn a_user_without_a_password_needs_no_tls_and_options_that_say_nothing_keep_the_password() {
    let (stub, etcd) = by_tls().await;
    etcd.proving(Proof::Plain).must("UserAdd", json!({"name": "app"})).await;
    etcd.must("UserAdd", json!({"name": "ann", "password": "secret", "options": {}})).await;
    assert!(!stub.node.catalog().access().users().get("ann").unwrap().verifiers.is_empty());
}

#[tokio::test]
async fn a_user_who_may_only_look_is_denied_a_change_before_it_hears_what_else_is_wrong_with_it() {
    let (stub, etcd) = start().await;
    stub.administer([grant("auditor", Operation::Describe, Kind::Cluster, "*"), AccessChange::SwitchRest(true)]).await;
    let refused = |call, request| (call, request, Value::from(DENIED));
    etcd.named("auditor")
        .hears(&[
            refused("AuthDisable", json!({})),
            refused("UserAdd", json!({"name": "eve", "hashedPassword": "x"})),
            refused("UserChangePassword", json!({"name": "nobody"})),
            refused("RoleRevokePermission", json!({"role": "none", "key": "a"})),
        ])
        .await;
}
