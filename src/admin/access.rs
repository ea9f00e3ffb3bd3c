//! The service for users, roles and permissions.

use super::AdminService;
use balsa_access::{AccessChange, Kind};
use balsa_common::ids::Revision;
use balsa_common::wire;
use balsa_server::rpc::Reply;
use balsa_server::service::{AccessChanged, Cause, ServiceError};
use tonic::{Request, Response};

impl wire::access_server::Access for AdminService {
    async fn describe_access(&self, _: Request<wire::DescribeAccessRequest>) -> Reply<wire::AccessRules> {
        let access = self.service.access().describe_access().await?;
        let users = access.users().iter().map(|(name, user)| wire::access_rules::User {
            name: name.to_string(),
            roles: user.roles.iter().map(ToString::to_string).collect(),
            has_password: !user.verifiers.is_empty(),
        });
        let rules = wire::AccessRules {
            users: users.collect(),
            roles: access.roles().iter().map(ToString::to_string).collect(),
            rights: access.rights().map(Into::into).collect(),
            issuers: access.issuers().map(|issuer| wire::Issuer::clone(issuer)).collect(),
            removed_users: access.blocked_names().map(ToString::to_string).collect(),
            is_on_for_keys: access.is_on_for(Kind::Keys),
            is_on_for_rest: access.is_on_for(Kind::Cluster),
            revision: access.revision().0,
            caller: self.service.access().user().unwrap_or_default().to_string(),
            nodes_without_tls: self.service.access().nodes_without_tls().into_iter().map(|node| node.0).collect(),
        };
        Ok(Response::new(rules))
    }

    async fn change_access(&self, request: Request<wire::ChangeAccessRequest>) -> Reply<wire::ChangeAccessResponse> {
        let changes: Result<_, _> = request.into_inner().changes.into_iter().map(AccessChange::try_from).collect();
        let changes = changes.map_err(|why| ServiceError::from(Cause::Invalid(why)))?;
        let AccessChanged { revision, lagging } = self.service.access().change_access(changes).await?;
        let lagging_nodes = lagging.into_iter().map(|node| node.0).collect();
        Ok(Response::new(wire::ChangeAccessResponse { revision: revision.0, lagging_nodes }))
    }

    async fn issue_token(&self, request: Request<wire::IssueTokenRequest>) -> Reply<wire::IssueTokenResponse> {
        let (token, ends) = self.service.access().issue_token(Some(request.get_ref().lasts_ms).filter(|ms| *ms > 0))?;
        Ok(Response::new(wire::IssueTokenResponse { token, ends_ms: ends.0 }))
    }

    async fn list_refusals(&self, request: Request<wire::ListRefusalsRequest>) -> Reply<wire::ListRefusalsResponse> {
        Ok(Response::new(self.service.access().refusals(request.get_ref().local_only).await?.into()))
    }

    async fn await_access(&self, request: Request<wire::AwaitAccessRequest>) -> Reply<wire::AwaitAccessResponse> {
        self.service.access().await_access(Revision(request.get_ref().revision)).await?;
        Ok(Response::new(wire::AwaitAccessResponse {}))
    }
}
