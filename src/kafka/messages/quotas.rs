//! The messages that change client quotas.

use super::{messages, QuotaEntity};

messages! {
    AlterQuotasRequest {
        entries: Vec<QuotaAlteration> [..],
        validate_only: bool [..],
    }
    QuotaAlteration {
        entity: Vec<QuotaEntity> [..],
        ops: Vec<QuotaOp> [..],
    }
    // The value has the bits of a float.
    QuotaOp {
        key: String [..],
        value: i64 [..],
        remove: bool [..],
    }
    AlterQuotasResponse {
        throttle_time_ms: i32 [..],
        entries: Vec<AlteredQuotas> [..],
    }
    AlteredQuotas {
        error_code: i16 [..],
        error_message: Option<String> [..],
        entity: Vec<QuotaEntity> [..],
    }
}
