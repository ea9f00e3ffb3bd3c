//! Explains a token of an identity provider, for `balsa issuer check`.

use super::AdminService;
use balsa_common::wire::internal::{tokens_server::Tokens, CheckTokenRequest, CheckTokenResponse};
use balsa_server::rpc::Reply;
use tonic::{Request, Response};

impl Tokens for AdminService {
    async fn check_token(&self, request: Request<CheckTokenRequest>) -> Reply<CheckTokenResponse> {
        Ok(Response::new(match self.service.access().explain_jwt(&request.get_ref().token).await? {
            Err(why) => CheckTokenResponse { refusal: why.to_string(), ..Default::default() },
            Ok((mut token, own)) => CheckTokenResponse {
                are_groups_unknown: token.groups.remove(balsa_access::UNKNOWN_GROUPS),
                refusal: String::new(),
                user: token.user.to_string(),
                groups: token.groups.into_iter().collect(),
                roles: own.users().values().flat_map(|user| &user.roles).map(ToString::to_string).collect(),
                rights: own.rights().map(ToString::to_string).collect(),
                expires_ms: token.expires.0,
            },
        }))
    }
}
