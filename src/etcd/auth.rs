//! etcd's Auth service, mapped to the catalog's users and roles.
//!
//! A role's etcd permissions are its allow rules on keys. Deny rules and per-user rules also apply, but etcd's API
//! cannot express them. `AuthEnable` and `AuthDisable` affect only the permissions on keys.

use super::errors::{to_status, EtcdError, ROLE_NOT_FOUND, USER_EMPTY, USER_NOT_FOUND};
use super::{header_of, EtcdService};
use balsa_access::{AccessChange, Kind, Names, Operation, Permission, Right, Subject, ROOT};
use balsa_common::wire::etcd::authpb::{self, permission::Type};
use balsa_common::wire::etcd::etcdserverpb::{auth_server::Auth, *};
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, ServiceError};
use balsa_state::access::Access;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

const NOT_ENABLED: EtcdError = EtcdError(Code::FailedPrecondition, "authentication is not enabled");
const NO_ROOT: EtcdError = EtcdError(Code::FailedPrecondition, "root user does not exist");
const NO_ROOT_ROLE: EtcdError = EtcdError(Code::FailedPrecondition, "root user does not have root role");
const ROLE_EMPTY: EtcdError = EtcdError(Code::InvalidArgument, "role name is empty");
const NO_PERMISSION: EtcdError = EtcdError(Code::InvalidArgument, "permission not given");

impl Auth for EtcdService {
    async fn auth_enable(&self, _: Request<AuthEnableRequest>) -> Reply<AuthEnableResponse> {
        let access = self.access(Operation::Alter).await?;
        // As in etcd. An authenticated caller has already shown which user it will continue as.
        if self.service.access().user().is_none() && !access.users().get(ROOT).ok_or(NO_ROOT)?.roles.contains(ROOT) {
            return Err(NO_ROOT_ROLE.into());
        }
        Ok(Response::new(AuthEnableResponse { header: self.change([AccessChange::SwitchKeys(true)]).await? }))
    }

    async fn auth_disable(&self, _: Request<AuthDisableRequest>) -> Reply<AuthDisableResponse> {
        let header = match self.access(Operation::Alter).await?.is_on_for(Kind::Keys) {
            true => self.change([AccessChange::SwitchKeys(false)]).await?,
            false => self.auth_header(),
        };
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn auth_status(&self, _: Request<AuthStatusRequest>) -> Reply<AuthStatusResponse> {
        let (enabled, auth_revision) =
            (self.service.access().rights_are_on(Kind::Keys), self.service.access().access_revision().0.max(1));
        Ok(Response::new(AuthStatusResponse { header: self.auth_header(), enabled, auth_revision }))
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> Reply<AuthenticateResponse> {
        let AuthenticateRequest { name, password } = request.into_inner();
        // A correct password gets a token even before permissions are enabled, so that the client keeps working
        // afterwards.
        let user = self.service.access().log_in(&name, password.as_bytes()).await;
        match user.and_then(|user| user.access().issue_token(None)) {
            Ok((token, _)) => Ok(Response::new(AuthenticateResponse { header: self.auth_header(), token })),
            Err(error) if self.service.access().rights_are_on(Kind::Keys) => Err(to_status(error)),
            Err(_) => Err(NOT_ENABLED.into()),
        }
    }

    async fn user_add(&self, request: Request<AuthUserAddRequest>) -> Reply<AuthUserAddResponse> {
        let AuthUserAddRequest { name, password, options, hashed_password } = request.into_inner();
        if name.is_empty() {
            return Err(USER_EMPTY.into());
        }
        let mut changes = vec![AccessChange::AddUser(name.as_str().into())];
        let has_password = !(password.is_empty() && hashed_password.is_empty());
        if has_password && !options.is_some_and(|options| options.no_password) {
            changes.extend(self.new_password(name, password).await?);
        }
        Ok(Response::new(AuthUserAddResponse { header: self.change(changes).await? }))
    }

    async fn user_get(&self, request: Request<AuthUserGetRequest>) -> Reply<AuthUserGetResponse> {
        let access = self.service.access().describe_access().await.map_err(to_status)?;
        let user = access.users().get(&*request.get_ref().name).ok_or_else(|| self.not_found(USER_NOT_FOUND))?;
        let roles = user.roles.iter().map(ToString::to_string).collect();
        Ok(Response::new(AuthUserGetResponse { header: self.auth_header(), roles }))
    }

    async fn user_list(&self, _: Request<AuthUserListRequest>) -> Reply<AuthUserListResponse> {
        let users = self.access(Operation::Describe).await?.users().keys().map(ToString::to_string).collect();
        Ok(Response::new(AuthUserListResponse { header: self.auth_header(), users }))
    }

    async fn user_delete(&self, request: Request<AuthUserDeleteRequest>) -> Reply<AuthUserDeleteResponse> {
        let header = self.change([AccessChange::RemoveUser(request.into_inner().name.into())]).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Reply<AuthUserChangePasswordResponse> {
        let AuthUserChangePasswordRequest { name, password, .. } = request.into_inner();
        self.access(Operation::Alter).await?.users().get(&*name).ok_or(USER_NOT_FOUND)?;
        let header = self.change(self.new_password(name, password).await?).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(&self, request: Request<AuthUserGrantRoleRequest>) -> Reply<AuthUserGrantRoleResponse> {
        let AuthUserGrantRoleRequest { user, role } = request.into_inner();
        let header = self.change([AccessChange::Assign { user: user.into(), role: role.into() }]).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(&self, request: Request<AuthUserRevokeRoleRequest>) -> Reply<AuthUserRevokeRoleResponse> {
        let AuthUserRevokeRoleRequest { name, role } = request.into_inner();
        let header = self.change([AccessChange::Unassign { user: name.into(), role: role.into() }]).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<AuthRoleAddRequest>) -> Reply<AuthRoleAddResponse> {
        let role = Some(request.into_inner().name).filter(|name| !name.is_empty()).ok_or(ROLE_EMPTY)?;
        Ok(Response::new(AuthRoleAddResponse { header: self.change([AccessChange::AddRole(role.into())]).await? }))
    }

    async fn role_get(&self, request: Request<AuthRoleGetRequest>) -> Reply<AuthRoleGetResponse> {
        let access = self.service.access().describe_access().await.map_err(to_status)?;
        let role: &Arc<str> = &request.into_inner().role.into();
        if !access.roles().contains(role) {
            // The role root exists without being added, but not every user may see it.
            self.service.access().permit_administration(Operation::Describe).map_err(to_status)?;
            if &**role != ROOT {
                return Err(ROLE_NOT_FOUND.into());
            }
        }
        let mut types = BTreeMap::new();
        for Right { permission, .. } in rights_of(&access, role) {
            let alone = if permission.operation == Operation::Read { Type::Read } else { Type::Write };
            types.entry(permission.names.to_range()).and_modify(|both| *both = Type::Readwrite).or_insert(alone);
        }
        if &**role == ROOT {
            types = [((bytes::Bytes::new(), Names::ALL.to_range().1), Type::Readwrite)].into();
        }
        let to_wire = |((key, range_end), of): (_, Type)| authpb::Permission { perm_type: of as i32, key, range_end };
        let perm = types.into_iter().map(to_wire).collect();
        Ok(Response::new(AuthRoleGetResponse { header: self.auth_header(), perm }))
    }

    async fn role_list(&self, _: Request<AuthRoleListRequest>) -> Reply<AuthRoleListResponse> {
        let roles = self.access(Operation::Describe).await?.roles().iter().map(ToString::to_string).collect();
        Ok(Response::new(AuthRoleListResponse { header: self.auth_header(), roles }))
    }

    async fn role_delete(&self, request: Request<AuthRoleDeleteRequest>) -> Reply<AuthRoleDeleteResponse> {
        let header = self.change([AccessChange::RemoveRole(request.into_inner().role.into())]).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    /// Takes the place of what the role had for the same range.
    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Reply<AuthRoleGrantPermissionResponse> {
        let AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let wanted = perm.ok_or(NO_PERMISSION)?;
        let names = Names::from_range(&wanted.key, &wanted.range_end);
        let operations: &[Operation] = match wanted.perm_type() {
            Type::Read => &[Operation::Read],
            Type::Write => &[Operation::Write],
            Type::Readwrite => &[Operation::Read, Operation::Write],
        };
        let mut changes = self.revocations(&name, &names).await?;
        changes.extend(operations.iter().map(|operation| AccessChange::Grant(right(&name, *operation, &names))));
        Ok(Response::new(AuthRoleGrantPermissionResponse { header: self.change(changes).await? }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Reply<AuthRoleRevokePermissionResponse> {
        let AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let changes = self.revocations(&role, &Names::from_range(&key, &range_end)).await?;
        if changes.is_empty() {
            return Err(super::errors::NOT_GRANTED.into());
        }
        Ok(Response::new(AuthRoleRevokePermissionResponse { header: self.change(changes).await? }))
    }
}

impl EtcdService {
    /// Logging in must work where the keys have no replica, or no majority.
    fn auth_header(&self) -> Option<ResponseHeader> {
        let (revision, term) = self.service.keys().keys_revision().unwrap_or((1, Default::default()));
        header_of(&self.service, revision, term.0)
    }

    async fn access(&self, operation: Operation) -> Result<Arc<Access>, Status> {
        self.service.access().permit_administration(operation).map_err(to_status)?;
        self.service.access().describe_access().await.map_err(to_status)
    }

    /// Only a caller that may see all users and roles learns which there are not.
    fn not_found(&self, error: EtcdError) -> Status {
        self.service.access().permit_administration(Operation::Describe).map_or_else(to_status, |()| error.into())
    }

    async fn change(&self, changes: impl Into<Vec<AccessChange>>) -> Result<Option<ResponseHeader>, Status> {
        self.service.access().change_access(changes.into()).await.map_err(in_own_words)?;
        Ok(self.auth_header())
    }

    async fn new_password(&self, user: String, password: String) -> Result<[AccessChange; 2], Status> {
        self.service.access().permit_administration(Operation::Alter).map_err(to_status)?;
        self.service.access().new_password(user, password).await.map_err(in_own_words)
    }

    /// The changes that take from a role what it has for exactly this range.
    async fn revocations(&self, role: &str, names: &Names) -> Result<Vec<AccessChange>, Status> {
        let access = self.access(Operation::Alter).await?;
        let role = access.roles().get(role).ok_or(ROLE_NOT_FOUND)?;
        let same = rights_of(&access, role).filter(|right| right.permission.names == *names);
        Ok(same.cloned().map(AccessChange::Revoke).collect())
    }
}

/// etcd has no error for what only Balsa asks for, and an operator needs to read it.
fn in_own_words(error: ServiceError) -> Status {
    match &error.cause {
        Cause::Invalid(why) => Status::invalid_argument(why),
        _ => to_status(error),
    }
}

fn right(role: &str, operation: Operation, names: &Names) -> Right {
    Right { subject: Subject::Role(role.into()), permission: Permission::keys(operation, names.clone()), denies: false }
}

fn rights_of<'a>(access: &'a Access, role: &Arc<str>) -> impl Iterator<Item = &'a Right> {
    let subject = Subject::Role(role.clone());
    access
        .rights()
        .filter(move |right| right.subject == subject && right.permission.kind == Kind::Keys && !right.denies)
}
