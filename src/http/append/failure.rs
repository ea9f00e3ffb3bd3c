//! The response to a request that failed: why, whether it may have happened, and which condition does not hold.

use crate::keys::entity_tag;
use axum::http::header::RETRY_AFTER;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::Json;
use balsa_batch::BatchError;
use balsa_client::json_record::exact_id;
use balsa_common::results::{Rejection, RuleRejection};
use balsa_registry::RegistryError;
use balsa_server::rpc::errors::http_status;
use balsa_server::service::{Cause, ServiceError};
use serde_json::{json, Value};
use tonic::Status;

#[derive(Debug)]
pub(crate) struct Failure {
    pub(super) status: StatusCode,
    pub(super) message: String,
    pub(super) may_have_happened: bool,
    /// The condition that does not hold.
    rejection: Option<Rejection>,
}

impl Failure {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Failure {
        Failure { status, message: message.into(), may_have_happened: false, rejection: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, message)
    }

    /// The same after other partitions have done their part. A condition that fails stays what it is.
    pub(crate) fn after_partial_effect(self) -> Failure {
        match self.rejection {
            Some(_) => self,
            None => Failure { status: StatusCode::GATEWAY_TIMEOUT, may_have_happened: true, ..self },
        }
    }
}

/// What a response with status 412 adds; `None` if the rejection is not that of a condition.
fn condition_of(rejection: Rejection) -> Option<Value> {
    Some(match rejection {
        Rejection::WrongExpectedOffset { tail, .. } => json!({"condition": "expected_offset", "end_offset": tail.0}),
        Rejection::Fenced { highest, .. } => json!({"condition": "fence", "highest_token": exact_id(highest)}),
        Rejection::Rule(RuleRejection::FenceRequired) => json!({"condition": "fence"}),
        Rejection::KeyChanged { current } => {
            json!({"condition": "version", "version": current.map(|it| it.to_string())})
        }
        Rejection::Rule(RuleRejection::RefusedEarlier) => json!({"condition": "earlier"}),
        _ => return None,
    })
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        Failure::new(http_status(&status), status.message())
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Failure {
        let status = StatusCode::from_u16(error.status()).ok().filter(StatusCode::is_client_error);
        Failure::new(status.unwrap_or(StatusCode::SERVICE_UNAVAILABLE), error.message)
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Failure {
        let rejection = match error.cause {
            Cause::Batch(BatchError::TooLong { .. }) => {
                let why = format!("{error}; see `balsa topic alter --batch-bytes-max`");
                return Failure::new(StatusCode::PAYLOAD_TOO_LARGE, why);
            }
            Cause::Rejected { rejection, .. } => Some(rejection),
            _ => None,
        };
        match rejection {
            Some(it) if condition_of(it).is_some() => {
                Failure { rejection, ..Failure::new(StatusCode::PRECONDITION_FAILED, error.to_string()) }
            }
            Some(Rejection::RetryDiffers { .. }) => Failure::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "this Idempotency-Key or Balsa-Sequence was already used for another request",
            ),
            Some(Rejection::SequenceOld { sequence, oldest }) => {
                let why = format!(
                    "the session has continued with sequence {oldest}, so the outcome of {sequence} is unknown"
                );
                Failure { may_have_happened: true, ..Failure::new(StatusCode::CONFLICT, why) }
            }
            _ => Failure { may_have_happened: error.may_have_happened(), ..Status::from(error).into() },
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let retry_after = matches!(self.status.as_u16(), 429 | 503).then_some([(RETRY_AFTER, "1")]);
        let current = match self.rejection {
            Some(Rejection::KeyChanged { current }) => current.map(|version| [entity_tag(version)]),
            _ => None,
        };
        let mut body = self.rejection.and_then(condition_of).unwrap_or_else(|| json!({}));
        body["error"] = json!(format!("{:.1000}", self.message));
        body["status"] = json!(self.status.as_u16());
        body["outcome"] = json!(if self.may_have_happened { "may_have_happened" } else { "did_not_happen" });
        (self.status, retry_after, current, Json(body)).into_response()
    }
}
