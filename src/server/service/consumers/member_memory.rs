//! Counts the metadata and assignments that the coordinator keeps for members of classic groups.
//!
//! They arrive as slices of a request, and outlive it by up to a session timeout. So each is copied, and the copy owns its
//! reservation. The budget is separate from that of requests, which would otherwise wait for members to leave.

use super::GroupError;
use balsa_budget::{Account, Budget, Reservation};
use bytes::Bytes;
use std::sync::Arc;

/// Protocols by their names, or assignments by their members.
type NamedBytes = Vec<(Arc<str>, Bytes)>;

struct ReservedCopy {
    bytes: Vec<u8>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedCopy {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(super) fn reserved_copies(budget: &Budget, named: NamedBytes) -> Result<NamedBytes, GroupError> {
    // The connection's account would keep its place among the open connections for as long as the member stays.
    let account = Account::default();
    let mut copies = Vec::with_capacity(named.len());
    for (name, bytes) in named {
        let _reservation = budget.take_now(&account, name.len() + bytes.len()).map_err(|_| GroupError::TooLarge)?;
        copies.push((name, Bytes::from_owner(ReservedCopy { bytes: bytes.to_vec(), _reservation })));
    }
    Ok(copies)
}
