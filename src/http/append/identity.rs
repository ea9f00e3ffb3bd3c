//! The headers by which a retry is recognized: an idempotency key, or a session and a sequence number.

use super::Failure;
use axum::http::header::HeaderValue;
use axum::http::request::Parts;
use balsa_server::service::Service;
use balsa_state::partition::{IdempotencyKey, RequestId};

#[derive(Clone, Copy)]
pub(super) enum RetryIdentity {
    Key(IdempotencyKey),
    Session { key: IdempotencyKey, sequence: u64 },
}

impl RetryIdentity {
    /// Users cannot suppress each other's records by using the same key or session.
    pub fn of(service: &Service, head: &Parts) -> Result<Option<RetryIdentity>, Failure> {
        let header = |name: &str| head.headers.get(name).map(HeaderValue::as_bytes);
        match (header("idempotency-key"), header("balsa-session"), header("balsa-sequence")) {
            (None, None, None) => Ok(None),
            (Some(quoted), None, None) => {
                // The IETF's draft has quotes, and most clients have none.
                let key = quoted.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(quoted);
                if key.is_empty() {
                    return Err(Failure::invalid("the Idempotency-Key is empty"));
                }
                let user = service.access().user().unwrap_or_default();
                Ok(Some(RetryIdentity::Key(IdempotencyKey::of([user.as_bytes(), key]))))
            }
            (None, Some(session), Some(sequence)) if !session.is_empty() => {
                let sequence = std::str::from_utf8(sequence).ok().and_then(|text| text.parse().ok());
                let sequence = sequence.ok_or_else(|| Failure::invalid("the Balsa-Sequence must be a number"))?;
                Ok(Some(RetryIdentity::Session { key: service.appends().session_key(session), sequence }))
            }
            _ => Err(Failure::invalid("send either an Idempotency-Key, or both a Balsa-Session and a Balsa-Sequence")),
        }
    }

    pub fn to_id(self, fingerprint: u64) -> RequestId {
        match self {
            RetryIdentity::Key(key) => RequestId { key, sequence: 0, fingerprint },
            RetryIdentity::Session { key, sequence } => RequestId { key, sequence, fingerprint },
        }
    }

    /// Selects the partition of records without a key, which a retry must find again.
    pub fn turn(self) -> u64 {
        let RequestId { key, sequence, .. } = self.to_id(0);
        key.to_number().wrapping_add(sequence)
    }
}
