//! The permissions that each request needs. Lists are filtered instead of refused.

use super::body::Submitted;
use super::request::{Read, Request, Write};
use super::state::Registry;
use balsa_access::Operation;
use balsa_server::service::{Service, ServiceError};

/// Runs before the registry is read, so a denial does not reveal whether a subject exists.
pub(super) fn permit(service: &Service, request: &Request) -> Result<(), ServiceError> {
    match request {
        Request::Read(read) => match read {
            Read::Formats | Read::Contexts | Read::Subjects | Read::Schemas => Ok(()),
            Read::SubjectsOfId(_) | Read::VersionsOfId(_) | Read::Guid(_) | Read::IdsOfGuid(_) => Ok(()),
            Read::Schema(..) | Read::Resolved(_) | Read::Fingerprint(_) => Ok(()), // see `permit_id`
            Read::Versions(subject) => service.access().permit_subject(Operation::Describe, subject),
            Read::Version(subject, ..) | Read::Referrers(subject, _) => {
                service.access().permit_subject(Operation::Read, subject)
            }
            Read::Lookup(subject, submitted) | Read::Check(subject, _, submitted) => {
                service.access().permit_subject(Operation::Read, subject)?;
                permit_references(service, submitted)
            }
            Read::Config(subject) | Read::Mode(subject) => {
                permit_setting(service, Operation::DescribeConfigs, subject.as_deref())
            }
        },
        Request::Write(write) => match write {
            Write::Register(subject, submitted) => {
                service.access().permit_subject(Operation::Write, subject)?;
                // All subjects share the ids, and importing the highest one would exhaust them.
                if submitted.id.is_some() {
                    service.access().permit_registry(Operation::AlterConfigs)?;
                }
                permit_references(service, submitted)
            }
            Write::Reserve(_) => service.access().permit_registry(Operation::AlterConfigs),
            Write::DeleteSubject(subject) | Write::DeleteVersion(subject, _) => {
                service.access().permit_subject(Operation::Delete, subject)
            }
            Write::Config(subject, _) | Write::Mode(subject, _) => {
                permit_setting(service, Operation::AlterConfigs, subject.as_deref())
            }
        },
    }
}

/// Whether the id exists in a subject that the caller may read.
pub(super) fn may_read_id(service: &Service, registry: &Registry, id: u32) -> bool {
    registry.uses(id, None).any(|version| service.access().may_on_subject(Operation::Read, &version.subject))
}

/// Allows an unknown id, which has nothing to protect.
pub(super) fn permit_id(service: &Service, registry: &Registry, id: u32) -> super::Result<()> {
    // While permissions are off, the check below records what would be denied.
    let is_granted = registry.uses(id, None).any(|it| service.access().has_on_subject(Operation::Read, &it.subject));
    let Some(version) = registry.uses(id, None).next().filter(|_| !is_granted) else {
        return Ok(());
    };
    // The audit log names the subject, but the caller must not learn it.
    service
        .access()
        .permit_subject(Operation::Read, &version.subject)
        .map_err(|_| super::Code::Denied.because(format!("no permission to read a subject that has schema {id}")))
}

fn permit_references(service: &Service, submitted: &Submitted) -> Result<(), ServiceError> {
    submitted
        .references
        .iter()
        .try_for_each(|reference| service.access().permit_subject(Operation::Read, &reference.subject))
}

fn permit_setting(service: &Service, operation: Operation, subject: Option<&str>) -> Result<(), ServiceError> {
    match subject {
        Some(subject) => service.access().permit_subject(operation, subject),
        None => service.access().permit_registry(operation),
    }
}
