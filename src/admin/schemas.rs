//! Passes the command line's requests to the schema registry, which authorizes them.

use super::AdminService;
use balsa_common::wire::internal::{schemas_server::Schemas, RegistryRequest, RegistryResponse};
use balsa_common::wire::Reason;
use balsa_registry as registry;
use balsa_server::rpc::{errors, Reply};
use tonic::{Code, Request, Response, Status};

/// The failures that the client handles itself, as for any other call.
const FAILURES: [(registry::Code, Code, Reason); 5] = [
    (registry::Code::Unauthenticated, Code::Unauthenticated, Reason::Unauthenticated),
    (registry::Code::Denied, Code::PermissionDenied, Reason::PermissionDenied),
    (registry::Code::Overloaded, Code::ResourceExhausted, Reason::Overloaded),
    (registry::Code::Unavailable, Code::Unavailable, Reason::NoLeader),
    (registry::Code::TimedOut, Code::DeadlineExceeded, Reason::TimedOut),
];

impl Schemas for AdminService {
    async fn call_registry(&self, request: Request<RegistryRequest>) -> Reply<RegistryResponse> {
        let RegistryRequest { method, path, body } = request.into_inner();
        let response = registry::handle(&self.service, &method, &path, &body, registry::Guids::Shown).await;
        match to_status(&response) {
            Some(status) => Err(status),
            None => Ok(Response::new(RegistryResponse { status: response.status.into(), body: response.body.into() })),
        }
    }
}

fn to_status(response: &registry::Response) -> Option<Status> {
    if response.status == 200 {
        return None;
    }
    let error: serde_json::Value = serde_json::from_str(&response.body).ok()?;
    let (_, code, reason) = FAILURES.into_iter().find(|(failure, ..)| error["error_code"] == *failure as u16)?;
    Some(errors::with_reason(code, reason, error["message"].as_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_the_cluster_become_a_status() {
        let code = |failure: registry::Code| to_status(&failure.because("why").into()).map(|status| status.code());
        assert_eq!(code(registry::Code::TimedOut), Some(Code::DeadlineExceeded));
        assert_eq!(code(registry::Code::Unavailable), Some(Code::Unavailable));
        assert_eq!(code(registry::Code::Incompatible), None);
    }
}
