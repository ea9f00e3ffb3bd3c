//! The lifecycle of a user and a role, as managed by `etcdctl`.
//!
//! A node without a quorum describes users from its local state, so responses are checked only while all have come from
//! one node.

use super::super::Client;
use super::call;
use crate::rule;
use balsa::common::wire::etcd::authpb::{permission::Type, Permission, UserAddOptions};
use balsa::common::wire::etcd::etcdserverpb::{auth_client::AuthClient, *};
use rand::Rng;

/// For a client that may administer the cluster, once rights are on. The user and the role have the same name.
pub async fn life_of_user(client: &mut Client, name: &str) -> Option<()> {
    let name = || name.to_owned();
    client.has_moved = false;
    call!(change client, AuthClient.auth_enable(AuthEnableRequest {}))?.ok()?;
    let status = call!(read client, AuthClient.auth_status(AuthStatusRequest {}))?.ok()?;
    client.expect(rule::AS_MODELLED, status.enabled || client.has_moved, || "is told that rights are off".into());

    let (password, hashed_password) = ("first".to_owned(), "passed over".to_owned());
    let options = Some(UserAddOptions { no_password: client.rng.gen_bool(0.8) });
    let user = AuthUserAddRequest { name: name(), password, options, hashed_password: hashed_password.clone() };
    call!(change client, AuthClient.user_add(user))?.ok()?;
    if client.rng.gen_bool(0.3) {
        let change = AuthUserChangePasswordRequest { name: name(), password: "second".into(), hashed_password };
        call!(change client, AuthClient.user_change_password(change))?.ok()?;
        let login = AuthenticateRequest { name: name(), password: "first".into() };
        let is_let_in = call!(change client, AuthClient.authenticate(login))?.is_ok();
        client.expect(rule::RIGHTS_HOLD, !is_let_in || client.has_moved, || {
            format!("logs in as {} with its old password", name())
        });
    }
    call!(change client, AuthClient.role_add(AuthRoleAddRequest { name: name() }))?.ok()?;
    let (key, range_end) = (bytes::Bytes::from("own/a"), bytes::Bytes::from("own/c"));
    let perm = Permission { perm_type: Type::Readwrite.into(), key: key.clone(), range_end: range_end.clone() };
    let grant = AuthRoleGrantPermissionRequest { name: name(), perm: Some(perm.clone()) };
    call!(change client, AuthClient.role_grant_permission(grant))?.ok()?;
    call!(change client, AuthClient.user_grant_role(AuthUserGrantRoleRequest { user: name(), role: name() }))?.ok()?;
    expect_rights(client, name(), (vec![name()], vec![perm])).await?;

    let revoke = AuthRoleRevokePermissionRequest { role: name(), key, range_end };
    call!(change client, AuthClient.role_revoke_permission(revoke))?.ok()?;
    call!(change client, AuthClient.user_revoke_role(AuthUserRevokeRoleRequest { name: name(), role: name() }))?
        .ok()?;
    expect_rights(client, name(), Default::default()).await?;

    call!(change client, AuthClient.role_delete(AuthRoleDeleteRequest { role: name() }))?.ok()?;
    call!(change client, AuthClient.user_delete(AuthUserDeleteRequest { name: name() }))?.ok()?;
    let users = call!(read client, AuthClient.user_list(AuthUserListRequest {}))?.ok()?.users;
    let roles = call!(read client, AuthClient.role_list(AuthRoleListRequest {}))?.ok()?.roles;
    let is_gone = !users.contains(&name()) && !roles.contains(&name());
    client.expect(rule::AS_MODELLED, is_gone || client.has_moved, || {
        format!("deleted {}, and is told {users:?} {roles:?}", name())
    });
    Some(())
}

async fn expect_rights(client: &mut Client, name: String, due: (Vec<String>, Vec<Permission>)) -> Option<()> {
    let roles = call!(read client, AuthClient.user_get(AuthUserGetRequest { name: name.clone() }))?;
    let permissions = call!(read client, AuthClient.role_get(AuthRoleGetRequest { role: name.clone() }))?;
    let found = roles.and_then(|user| Ok((user.roles, permissions?.perm)));
    client.expect(rule::AS_MODELLED, found.as_ref() == Ok(&due) || client.has_moved, || {
        format!("{name} has {found:?}, not {due:?}")
    });
    Some(())
}
