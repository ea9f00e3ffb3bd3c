//! Authorization. All permission checks are made here.
//!
//! `permit` refuses a request and audits the denial. `may` only returns a boolean, and is used to filter lists. While
//! permissions are disabled, both allow everything, and `permit` records what it would have refused. The exception is
//! a client without a login at a closed listener: for it, they always count as enabled.

use super::caller::{Identity, Unproven};
use super::AccessControl;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::{Kind, Names, Operation, Permission, UNKNOWN_GROUPS};
use balsa_state::access::Access;
use std::sync::Arc;

pub(super) fn check(access: &Access, user: &Arc<str>, groups: &[String], wanted: &Permission) -> Result<(), Cause> {
    if access.permits_member(user, groups, wanted) {
        return Ok(());
    }
    let lacks_groups = groups == [UNKNOWN_GROUPS] && access.permits(user, wanted);
    Err(Cause::Denied { user: user.clone(), wanted: Box::new(wanted.clone()), lacks_groups })
}

impl AccessControl<'_> {
    /// What the rights say, whether they are on or not.
    fn judge(self, access: &Access, wanted: &Permission) -> Result<(), Cause> {
        if self.service.caller.identity == Identity::Node {
            return Ok(());
        }
        let user = self.service.caller.user(access).map_err(Cause::Unauthenticated)?;
        check(access, user, self.service.caller.groups(), wanted)
    }

    /// Refuses a client without a login at a closed listener.
    fn require_login(self, access: &Access) -> Result<(), Cause> {
        let why = match self.service.caller.missing_login(access) {
            None => return Ok(()),
            Some(Unproven::Anonymous) if !access.is_on() => Unproven::BeyondLoopback,
            Some(why) => why,
        };
        self.audit_refusal(&"enter", &why);
        Err(Cause::Unauthenticated(why))
    }

    /// Judges a request that has to pass if `is_on` says so.
    pub(super) fn enforce(
        self,
        is_on: impl FnOnce(&Access) -> bool,
        wanted: impl FnOnce() -> Permission,
    ) -> Result<(), ServiceError> {
        let access = self.applied_access();
        self.require_login(&access)?;
        if !access.is_in_use() {
            return Ok(());
        }
        let wanted = wanted();
        let Err(cause) = self.judge(&access, &wanted) else { return Ok(()) };
        self.tally_refusal(&access, &wanted);
        if !is_on(&access) {
            return Ok(());
        }
        self.audit_refusal(&wanted, &cause);
        Err(cause.into())
    }

    /// Whether [`AccessControl::enforce`] would neither refuse nor count a refusal. It records nothing itself.
    pub(super) fn is_granted(self, wanted: impl FnOnce() -> Permission) -> bool {
        let access = self.applied_access();
        self.service.caller.missing_login(&access).is_none()
            && (!access.is_in_use() || self.judge(&access, &wanted()).is_ok())
    }

    /// Lets the caller do something to a topic or a consumer group, whether that exists or not.
    ///
    /// # Errors
    /// `Denied`, or `Unauthenticated` if the caller has no name.
    pub fn permit(self, operation: Operation, kind: Kind, name: &str) -> Result<(), ServiceError> {
        self.enforce(|access| access.is_on_for(kind), || Permission { kind, names: Names::one(name), operation })
    }

    /// The same for a partition's topic.
    pub(in crate::service) fn permit_at(self, operation: Operation, at: &Target) -> Result<(), ServiceError> {
        self.permit(operation, Kind::Topic, &at.topic.name)
    }

    /// The same for the cluster.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_cluster(self, operation: Operation) -> Result<(), ServiceError> {
        self.enforce(|access| access.is_on_for(Kind::Cluster), || Permission::cluster(operation))
    }

    /// The same for a subject of the schema registry.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_subject(self, operation: Operation, subject: &str) -> Result<(), ServiceError> {
        self.permit(operation, Kind::Subject, subject)
    }

    /// The same for the registry's global settings. They affect every subject, so they need the permission on all.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_registry(self, operation: Operation) -> Result<(), ServiceError> {
        let kind = Kind::Subject;
        self.enforce(|access| access.is_on_for(kind), || Permission { kind, names: Names::ALL, operation })
    }

    /// The same for what reaches keys and topics alike, such as users and nodes: it is guarded as soon as any rights are on.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub fn permit_administration(self, operation: Operation) -> Result<(), ServiceError> {
        self.enforce(Access::is_on, || Permission::cluster(operation))
    }

    /// The same for a backup.
    pub(in crate::service) fn permit_backup(self) -> Result<(), ServiceError> {
        match self.has(&Permission::cluster(Operation::Alter)) {
            true => Ok(()),
            false => self.permit_administration(Operation::Backup),
        }
    }

    /// The same for what a node asks before it has a place. Its key counts: that opens the nodes' port anyway.
    pub(in crate::service) fn permit_node(self) -> Result<(), ServiceError> {
        match self.service.caller.identity {
            Identity::KeyHolder => Ok(()),
            _ => self.permit_administration(Operation::Alter),
        }
    }

    /// As in Kafka, the right to create on the cluster counts for every topic.
    ///
    /// # Errors
    /// As [`AccessControl::permit`].
    pub(crate) fn permit_creation(self, topic: &str) -> Result<(), ServiceError> {
        match self.has(&Permission::cluster(Operation::Create)) {
            true => Ok(()),
            false => self.permit(Operation::Create, Kind::Topic, topic),
        }
    }

    /// As in Kafka, a caller that may write to some topic may have a producer's id.
    pub(in crate::service) fn permit_producer(self) -> Result<(), ServiceError> {
        let access = self.applied_access();
        match self.service.caller.user(&access) {
            Ok(user) if access.permits_some(user, self.service.caller.groups(), Operation::Write, Kind::Topic) => {
                Ok(())
            }
            _ => self.permit_cluster(Operation::IdempotentWrite),
        }
    }

    /// Lets in any user, or anybody while the rights on this kind are off.
    ///
    /// # Errors
    /// `Unauthenticated`.
    pub fn admit(self, kind: Kind) -> Result<(), ServiceError> {
        let access = self.applied_access();
        self.require_login(&access)?;
        match self.service.caller.user(&access) {
            Err(why)
                if access.is_on_for(kind)
                    && !matches!(self.service.caller.identity, Identity::Node | Identity::KeyHolder) =>
            {
                self.audit_refusal(&"enter", &why);
                Err(Cause::Unauthenticated(why).into())
            }
            _ => Ok(()),
        }
    }

    /// Whether [`AccessControl::permit`] would let it pass.
    #[must_use]
    pub fn may(self, operation: Operation, kind: Kind, name: &str) -> bool {
        !self.rights_are_on(kind) || self.has(&Permission { kind, names: Names::one(name), operation })
    }

    /// Whether there is any name for which it would.
    #[must_use]
    pub fn may_some(self, operation: Operation, kind: Kind) -> bool {
        let (access, caller) = (self.applied_access(), &self.service.caller);
        !self.rights_are_on(kind)
            || caller.user(&access).is_ok_and(|user| access.permits_some(user, caller.groups(), operation, kind))
    }

    /// Whether [`AccessControl::permit_subject`] would let it pass.
    #[must_use]
    pub fn may_on_subject(self, operation: Operation, subject: &str) -> bool {
        self.may(operation, Kind::Subject, subject)
    }

    /// The same as if permissions were on.
    #[must_use]
    pub fn has_on_subject(self, operation: Operation, subject: &str) -> bool {
        !self.applied_access().is_in_use()
            || self.has(&Permission { kind: Kind::Subject, names: Names::one(subject), operation })
    }

    /// Whether the caller may describe the cluster, which shows the names of all topics.
    #[must_use]
    pub fn may_describe_cluster(self) -> bool {
        self.may_on_cluster(Operation::Describe)
    }

    /// Whether [`AccessControl::permit_cluster`] would let it pass.
    #[must_use]
    pub fn may_on_cluster(self, operation: Operation) -> bool {
        !self.rights_are_on(Kind::Cluster) || self.has(&Permission::cluster(operation))
    }

    /// Whether the caller has a permission, whether rights are on or not.
    pub(super) fn has(self, wanted: &Permission) -> bool {
        self.judge(&self.applied_access(), wanted).is_ok()
    }

    /// Whether they are for this caller.
    #[must_use]
    pub fn rights_are_on(self, kind: Kind) -> bool {
        let access = self.applied_access();
        access.is_on_for(kind) || self.service.caller.missing_login(&access).is_some()
    }

    /// Whether a caller without a name can do nothing but log in, at any listener.
    #[must_use]
    pub fn all_rights_are_on(self) -> bool {
        let access = self.applied_access();
        access.is_on_for(Kind::Keys) && access.is_on_for(Kind::Cluster)
    }

    /// The caller's name, if it has proved one.
    #[must_use]
    pub fn user(self) -> Option<Arc<str>> {
        self.service.caller.user(&self.applied_access()).ok().cloned()
    }

    /// The caller's own roles and permissions.
    pub(in crate::service) fn own_access(self) -> Result<Access, Cause> {
        let (access, caller) = (self.applied_access(), &self.service.caller);
        Ok(access.of_user(caller.user(&access).map_err(Cause::Unauthenticated)?, caller.groups()))
    }

    /// Completes once `permit` refuses; it is asked now, and after each change of rights. A stream waits for this while it has
    /// nothing to send.
    pub async fn refused(self, permit: impl Fn() -> Result<(), ServiceError>) -> ServiceError {
        let mut changes = self.access_changes();
        loop {
            if let Err(error) = permit() {
                return error;
            }
            let _ = changes.changed().await; // the sender lives as long as this service
        }
    }
}
