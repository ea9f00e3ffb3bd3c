//! Users and roles: what a server answers whose authentication is off. There are none, and none can be made.

use super::errors::{AUTH_NOT_ENABLED, NO_ROOT, ROLE_NOT_FOUND, USER_NOT_FOUND};
use super::{header, EtcdService};
use crate::common::wire::etcd::etcdserverpb::{auth_server::Auth, *};
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;

fn none_yet() -> Status {
    Status::unimplemented("Balsa has no users and roles yet: whoever reaches a node may do everything")
}

#[tonic::async_trait]
impl Auth for EtcdService {
    async fn auth_enable(&self, _: Request<AuthEnableRequest>) -> Answer<AuthEnableResponse> {
        Err(NO_ROOT.into())
    }

    async fn auth_disable(&self, _: Request<AuthDisableRequest>) -> Answer<AuthDisableResponse> {
        Ok(Response::new(AuthDisableResponse { header: self.auth_header().await? }))
    }

    async fn auth_status(&self, _: Request<AuthStatusRequest>) -> Answer<AuthStatusResponse> {
        let header = self.auth_header().await?;
        Ok(Response::new(AuthStatusResponse { header, enabled: false, auth_revision: 1 }))
    }

    async fn authenticate(&self, _: Request<AuthenticateRequest>) -> Answer<AuthenticateResponse> {
        Err(AUTH_NOT_ENABLED.into())
    }

    async fn user_add(&self, _: Request<AuthUserAddRequest>) -> Answer<AuthUserAddResponse> {
        Err(none_yet())
    }

    async fn user_get(&self, _: Request<AuthUserGetRequest>) -> Answer<AuthUserGetResponse> {
        Err(USER_NOT_FOUND.into())
    }

    async fn user_list(&self, _: Request<AuthUserListRequest>) -> Answer<AuthUserListResponse> {
        Ok(Response::new(AuthUserListResponse { header: self.auth_header().await?, users: Vec::new() }))
    }

    async fn user_delete(&self, _: Request<AuthUserDeleteRequest>) -> Answer<AuthUserDeleteResponse> {
        Err(USER_NOT_FOUND.into())
    }

    async fn user_change_password(
        &self,
        _: Request<AuthUserChangePasswordRequest>,
    ) -> Answer<AuthUserChangePasswordResponse> {
        Err(USER_NOT_FOUND.into())
    }

    async fn user_grant_role(&self, _: Request<AuthUserGrantRoleRequest>) -> Answer<AuthUserGrantRoleResponse> {
        Err(USER_NOT_FOUND.into())
    }

    async fn user_revoke_role(&self, _: Request<AuthUserRevokeRoleRequest>) -> Answer<AuthUserRevokeRoleResponse> {
        Err(USER_NOT_FOUND.into())
    }

    async fn role_add(&self, _: Request<AuthRoleAddRequest>) -> Answer<AuthRoleAddResponse> {
        Err(none_yet())
    }

    async fn role_get(&self, _: Request<AuthRoleGetRequest>) -> Answer<AuthRoleGetResponse> {
        Err(ROLE_NOT_FOUND.into())
    }

    async fn role_list(&self, _: Request<AuthRoleListRequest>) -> Answer<AuthRoleListResponse> {
        Ok(Response::new(AuthRoleListResponse { header: self.auth_header().await?, roles: Vec::new() }))
    }

    async fn role_delete(&self, _: Request<AuthRoleDeleteRequest>) -> Answer<AuthRoleDeleteResponse> {
        Err(ROLE_NOT_FOUND.into())
    }

    async fn role_grant_permission(
        &self,
        _: Request<AuthRoleGrantPermissionRequest>,
    ) -> Answer<AuthRoleGrantPermissionResponse> {
        Err(ROLE_NOT_FOUND.into())
    }

    async fn role_revoke_permission(
        &self,
        _: Request<AuthRoleRevokePermissionRequest>,
    ) -> Answer<AuthRoleRevokePermissionResponse> {
        Err(ROLE_NOT_FOUND.into())
    }
}

impl EtcdService {
    async fn auth_header(&self) -> Result<Option<ResponseHeader>, Status> {
        let keys = self.keys().await?;
        Ok(header(&keys, None, keys.local().revision()))
    }
}
