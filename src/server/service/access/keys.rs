//! Permissions on keys and leases.
//!
//! A transaction needs the permissions for both branches, at every depth. Returning a previous value counts as a read.
//! Revoking or renewing a lease needs permission on its keys, because it controls their lifetime.

use super::AccessControl;
use crate::service::{LocalKeys, ServiceError};
use balsa_access::{Kind, Names, Operation, Permission};
use balsa_state::keys::{Keys, TxnOperation, TxnRequest};
use bytes::Bytes;
use std::collections::BTreeSet;

impl AccessControl<'_> {
    /// Lets the caller read or write every key of a range, given as in etcd's requests.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_keys(self, operation: Operation, start: &[u8], end: &[u8]) -> Result<(), ServiceError> {
        let wanted = || Permission::keys(operation, Names::from_range(start, end));
        self.enforce(|access| access.is_on_for(Kind::Keys), wanted)
    }

    /// Whether [`AccessControl::permit_keys`] would have no objection, even if permissions were on.
    #[must_use]
    pub fn has_on_keys(self, operation: Operation, start: &[u8], end: &[u8]) -> bool {
        self.is_granted(|| Permission::keys(operation, Names::from_range(start, end)))
    }

    /// Whether [`AccessControl::permit_keys`] would let the caller read all of these. It records nothing.
    pub(in crate::service) fn may_read_keys(self, names: Names) -> bool {
        !self.rights_are_on(Kind::Keys) || self.has(&Permission::keys(Operation::Read, names))
    }

    /// The ranges of a prefix that the caller may read, in order. No two are adjacent.
    #[must_use]
    pub fn readable_keys(self, prefix: &[u8]) -> Vec<Names> {
        let all = Names::Prefix(Bytes::copy_from_slice(prefix));
        if self.may_read_keys(all.clone()) {
            return vec![all];
        }
        // The result can change only where a rule begins or ends, so one key decides for all up to the next bound.
        let (first, end) = all.to_range();
        let mut bounds = BTreeSet::from([first]);
        let access = self.applied_access();
        for right in access.rights().filter(|right| right.permission.kind == Kind::Keys) {
            bounds.insert(right.permission.names.start().clone());
            bounds.extend(right.permission.names.end());
        }
        let mut ranges = Vec::new();
        let mut start: Option<Bytes> = None;
        for bound in bounds.into_iter().filter(|bound| !bound.is_empty() && all.contains(bound)) {
            if self.may_read_keys(Names::One(bound.clone())) {
                start = start.or(Some(bound));
            } else if let Some(start) = start.take() {
                ranges.push(Names::from_range(&start, &bound));
            }
        }
        ranges.extend(start.map(|start| Names::from_range(&start, &end)));
        ranges
    }

    /// Lets the caller do something to all keys there can be.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_all_keys(self, operation: Operation) -> Result<(), ServiceError> {
        self.permit_keys(operation, &[0], &[0])
    }

    /// A lease counts against the quota of all keys, and is of use only to a caller that may write some key.
    pub(in crate::service) fn permit_new_lease(self) -> Result<(), ServiceError> {
        let (access, caller) = (self.applied_access(), &self.service.caller);
        match caller.user(&access) {
            Ok(user) if access.permits_some(user, caller.groups(), Operation::Write, Kind::Keys) => Ok(()),
            _ => self.permit_all_keys(Operation::Write),
        }
    }

    /// Lets the caller do something to each key of a lease.
    ///
    /// # Errors
    /// As [`AccessControl::permit`]. It names a key that the caller may not know: the protocol keeps that to itself.
    pub fn permit_lease(self, operation: Operation, keys: &Keys, lease: i64) -> Result<(), ServiceError> {
        self.admit(Kind::Keys)?;
        if !self.applied_access().is_in_use() || self.has(&Permission::keys(operation, Names::ALL)) {
            return Ok(());
        }
        keys.keys_of(lease).try_for_each(|key| self.permit_keys(operation, &key, &[]))
    }

    /// Judges the keys of a transaction, and collects the leases that it attaches keys to.
    fn permit_operations(self, request: &TxnRequest, leases: &mut BTreeSet<i64>) -> Result<(), ServiceError> {
        let read = |start: &[u8], end: &[u8]| self.permit_keys(Operation::Read, start, end);
        let write = |start: &[u8], end: &[u8], shows_previous: bool| {
            self.permit_keys(Operation::Write, start, end)?;
            if shows_previous {
                read(start, end)?;
            }
            Ok::<(), ServiceError>(())
        };
        request.compare.iter().try_for_each(|compare| read(&compare.key, &compare.range_end))?;
        for operation in request.success.iter().chain(&request.failure).filter_map(|one| one.request.as_ref()) {
            match operation {
                TxnOperation::RequestRange(range) => read(&range.key, &range.range_end)?,
                TxnOperation::RequestDeleteRange(delete) => write(&delete.key, &delete.range_end, delete.prev_kv)?,
                TxnOperation::RequestTxn(nested) => self.permit_operations(nested, leases)?,
                TxnOperation::RequestPut(put) => {
                    write(&put.key, &[], put.prev_kv)?;
                    leases.extend(Some(put.lease).filter(|lease| *lease != 0));
                }
            }
        }
        Ok(())
    }
}

impl LocalKeys {
    pub(in crate::service) async fn permit_transaction(&self, request: &TxnRequest) -> Result<(), ServiceError> {
        let mut leases = BTreeSet::new();
        self.service().access().permit_operations(request, &mut leases)?;
        self.permit_leases(leases).await
    }

    /// Lets the caller change leases. This replica may lag behind, and lack a key that another user has attached.
    pub(in crate::service) async fn permit_leases(&self, leases: BTreeSet<i64>) -> Result<(), ServiceError> {
        let service = self.service();
        let writes_all = || service.access().has(&Permission::keys(Operation::Write, Names::ALL));
        if leases.is_empty() || !service.access().applied_access().is_in_use() || writes_all() {
            return Ok(());
        }
        // While permissions are off, the check only records what would be denied.
        let is_enforced = service.access().rights_are_on(Kind::Keys);
        let newest = if is_enforced { Box::pin(self.newest()).await? } else { self.local() };
        leases.into_iter().try_for_each(|lease| service.access().permit_lease(Operation::Write, &newest, lease))
    }
}
