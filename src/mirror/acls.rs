//! Copies ACLs. If a deny rule cannot be copied, none are: the others could then allow more than the source does.

use crate::supervisor::Mirror;
use crate::Result;
use balsa_common::access::{AccessChange, Right, Subject};
use balsa_kafka::acls::{to_right, ANY, DENY};
use balsa_kafka::apis;
use balsa_kafka::messages::{AclCreation, AclEntry, AclFilter, DescribeAclsResponse};
use balsa_pipe::exit::Failure;
use balsa_pipe::output::counted;
use std::collections::BTreeSet;

const CHANGES_AT_ONCE: usize = 500;

impl Mirror {
    /// The source's ACLs that Balsa can express. It warns of the others.
    pub async fn source_acls(&self) -> Result<BTreeSet<Right>> {
        let filter = AclFilter {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..AclFilter::default()
        };
        let response: DescribeAclsResponse = self.source.call_any((apis::DESCRIBE_ACLS, 1..=3), &filter).await?;
        if response.error_code != 0 {
            return Err(Failure::failed(format!(
                "cannot read the source's ACLs: {}",
                response.error_message.unwrap_or_default()
            )));
        }
        let mut rights = BTreeSet::new();
        for resource in response.resources {
            for AclEntry { principal, host, operation, permission_type } in resource.acls {
                let about = format!("{principal} from host {host} on {:?}", resource.resource_name);
                let (resource_type, resource_pattern_type) = (resource.resource_type, resource.pattern_type);
                let resource_name = resource.resource_name.clone();
                match to_right(AclCreation {
                    resource_type,
                    resource_name,
                    resource_pattern_type,
                    principal,
                    host,
                    operation,
                    permission_type,
                }) {
                    Ok(right) => _ = rights.insert(right),
                    Err(why) if permission_type == DENY => {
                        return Err(Failure::failed(format!(
                            "no ACLs are copied, because the deny rule for {about} cannot be: {why}"
                        )))
                    }
                    Err(why) => self.warn(&format!("the ACL for {about} is not copied: {why}")),
                }
            }
        }
        Ok(rights)
    }

    /// Grants what the target lacks, and revokes what has left the source since it was `seen`.
    pub async fn copy_acls(&self, seen: &mut BTreeSet<Right>) -> Result<()> {
        if !self.args.acls {
            return Ok(());
        }
        let (wanted, rules) = (self.source_acls().await?, self.target.describe_access().await?);
        let present = BTreeSet::from_iter(rules.rights.into_iter().flat_map(Right::try_from));
        let roles = BTreeSet::from_iter(wanted.iter().filter_map(|right| match &right.subject {
            Subject::Role(role) if !rules.roles.iter().any(|known| **known == **role) => Some(role.clone()),
            _ => None,
        }));
        let mut changes = Vec::from_iter(roles.into_iter().map(AccessChange::AddRole));
        // Restrictions come first.
        for restricts in [true, false] {
            let granted = wanted.difference(&present).filter(|right| right.denies == restricts);
            let revoked = seen.difference(&wanted).filter(|right| right.denies != restricts && present.contains(right));
            changes.extend(granted.cloned().map(AccessChange::Grant).chain(revoked.cloned().map(AccessChange::Revoke)));
        }
        for changes in changes.chunks(CHANGES_AT_ONCE) {
            self.target.change_access(changes).await?;
            self.say(&format!("copied {} of ACLs", counted(changes.len() as u64, "change")));
        }
        *seen = wanted;
        Ok(())
    }
}
