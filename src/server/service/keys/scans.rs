//! Runs reads that visit many keys on background threads, and limits the memory of these reads and their responses.
//!
//! A response shares its keys and values with the state until it is encoded, so its size is known before it is copied.

use super::LocalKeys;
use crate::service::ServiceError;
use balsa_budget::{Reservation, SMALL_CLAIM_BYTES};
use balsa_common::limits::{KEYS_HELD_BYTES_MAX, KEYS_INLINE_VISITS_MAX};
use balsa_state::keys::{Keys, RangeRequest, TxnOperation, TxnRequest};

/// What a response takes for each key before it is encoded.
const VISIT_BYTES: usize = 160;

/// Implemented by the protocol, which knows the encoding.
pub trait ResponseSize {
    fn encoded_bytes(&self) -> usize;
}

/// A response, and the memory for encoding it if it is large.
#[derive(Debug)]
pub struct Reserved<T> {
    pub response: T,
    pub memory: Option<Reservation>,
}

impl LocalKeys {
    /// Reserves working memory for a long read. A read counts as at most a quarter, so that others can run beside it.
    ///
    /// # Errors
    /// `Overloaded` if other reads keep the memory for too long.
    pub async fn reserve_scan(&self, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.service.budgets().key_scans.take(self.service.account(), bytes.min(KEYS_HELD_BYTES_MAX / 4)).await?)
    }

    /// Runs a read that visits about so many keys.
    ///
    /// # Errors
    /// Those of the read; `Overloaded` if other reads keep the memory for too long.
    pub async fn scan<T: ResponseSize + Send + 'static, E: Into<ServiceError> + 'static>(
        &self,
        visits: usize,
        read: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<Reserved<T>, ServiceError> {
        let read = move || -> Result<T, ServiceError> { read().map_err(Into::into) };
        let (response, bytes, _working) = if visits <= KEYS_INLINE_VISITS_MAX {
            let response = read()?;
            let bytes = response.encoded_bytes();
            (response, bytes, None)
        } else {
            let working_bytes = visits.saturating_mul(VISIT_BYTES);
            let working = self.reserve_scan(working_bytes).await?;
            let measured = move || (read().map(|response| (response.encoded_bytes(), response)), working);
            let (read, working) = self.service.compute(working_bytes, measured).await?;
            let (bytes, response) = read?;
            (response, bytes, Some(working))
        };
        let memory = match bytes > SMALL_CLAIM_BYTES {
            true => Some(self.service.budgets().key_responses.take(self.service.account(), bytes).await?),
            false => None,
        };
        Ok(Reserved { response, memory })
    }
}

/// About how many keys a transaction visits that only compares and reads.
pub(super) fn visits_of_transaction(keys: &Keys, request: &TxnRequest) -> usize {
    let compared = request.compare.iter().map(|it| {
        keys.read_cost(&RangeRequest { key: it.key.clone(), range_end: it.range_end.clone(), ..Default::default() })
    });
    let read = request.success.iter().chain(&request.failure).map(|operation| match &operation.request {
        Some(TxnOperation::RequestRange(range)) => keys.read_cost(range),
        _ => 0,
    });
    compared.chain(read).sum()
}
