//! Users and permissions in the catalog. The catalog's revision orders all changes to them.

use super::view::{Catalog, Change};
use crate::access::{Access, AccessCommand};
use crate::codec::{DecodeError, Reader};
use balsa_common::results::Rejection;
use bytes::Bytes;
use std::sync::Arc;

impl Catalog {
    pub(super) fn change_access(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let command = AccessCommand::decode(command).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        if let Some(next) = self.access.after(command, self.revision.next(), self.level())? {
            // The service has looked before it proposed; a node may have joined or taken it back since.
            if next.is_on() && !self.access.is_on() && !self.nodes_without_tls().is_empty() {
                return Err(Rejection::Conflict { wanted: 0, actual: u64::MAX });
            }
            self.access = Arc::new(next);
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    pub(super) fn decode_access(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.access = Arc::new(Access::decode(reader)?);
        Ok(())
    }
}
