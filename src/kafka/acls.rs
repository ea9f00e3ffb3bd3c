//! Kafka ACLs, mapped to the permissions on topics, groups, transactional ids and the cluster.
//! A role is the principal `Role:NAME`.

use super::connection::Header;
use super::errors::{to_fields, to_refusal, Refusal, INVALID_REQUEST};
use super::messages::*;
use super::Handlers;
use balsa_access::{AccessChange, Kind, Names, Operation, Permission, Right};
use balsa_state::access::{check_topics, Access};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// In a filter, for each of its numbers.
pub const ANY: i8 = 1;
/// Patterns. `MATCH` finds all ACLs that count for a name.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// Permissions.
pub const DENY: i8 = 2;
const ALLOW: i8 = 3;

const WILDCARD: &str = "*";
const CLUSTER: &str = "kafka-cluster";
/// Filters in one request. Each looks at all rights.
const FILTERS_MAX: usize = 1_000;

impl Handlers {
    /// All users and rights, for a caller that may do this to the cluster.
    pub(super) async fn access(&self, operation: Operation) -> Result<Arc<Access>, Refusal> {
        self.service.access().permit_administration(operation).map_err(to_refusal)?;
        self.service.access().describe_access().await.map_err(to_refusal)
    }

    pub(super) async fn change_access(&self, changes: Vec<AccessChange>) -> Result<(), Refusal> {
        self.newest_login().access().change_access(changes).await.map(drop).map_err(to_refusal)
    }

    pub(super) async fn describe_acls(&self, _: &Header, filter: AclFilter) -> DescribeAclsResponse {
        let (access, mut by_resource) = (self.access(Operation::Describe).await, BTreeMap::<_, Vec<AclEntry>>::new());
        for (_, acl) in access.iter().flat_map(|access| acls(access)).filter(|(_, acl)| finds(&filter, acl)) {
            let MatchingAcl { principal, host, operation, permission_type, .. } = acl;
            let entries = by_resource.entry((acl.resource_type, acl.resource_name, acl.pattern_type)).or_default();
            entries.push(AclEntry { principal, host, operation, permission_type });
        }
        let resources = by_resource.into_iter().map(|((resource_type, resource_name, pattern_type), acls)| {
            AclResource { resource_type, resource_name, pattern_type, acls }
        });
        let (error_code, error_message) = to_fields(access.map(drop));
        DescribeAclsResponse { error_code, error_message, resources: resources.collect(), throttle_time_ms: 0 }
    }

    pub(super) async fn create_acls(&self, _: &Header, request: CreateAclsRequest) -> CreateAclsResponse {
        let rights: Vec<Result<Right, String>> = request.creations.into_iter().map(to_right).collect();
        let granted = self.change_access(rights.iter().flatten().cloned().map(AccessChange::Grant).collect()).await;
        let results = rights.into_iter().map(|right| {
            let own = right.map(drop).map_err(|why| (INVALID_REQUEST, why));
            let (error_code, error_message) = to_fields(granted.clone().and(own));
            CreatedAcl { error_code, error_message }
        });
        CreateAclsResponse { results: results.collect(), throttle_time_ms: 0 }
    }

    pub(super) async fn delete_acls(&self, _: &Header, request: DeleteAclsRequest) -> DeleteAclsResponse {
        let filter_results = self.delete_matching(&request.filters).await.unwrap_or_else(|(error_code, text)| {
            vec![DeletedAcls { error_code, error_message: Some(text), matching_acls: vec![] }; request.filters.len()]
        });
        DeleteAclsResponse { filter_results, throttle_time_ms: 0 }
    }

    /// An ACL that several filters find is listed under the first.
    async fn delete_matching(&self, filters: &[AclFilter]) -> Result<Vec<DeletedAcls>, Refusal> {
        let access = self.access(Operation::Alter).await?;
        if filters.len() > FILTERS_MAX {
            return Err((INVALID_REQUEST, format!("a request can have {FILTERS_MAX} filters at most")));
        }
        let (mut results, mut revoked) = (vec![DeletedAcls::default(); filters.len()], BTreeSet::new());
        for (right, acl) in acls(&access) {
            if let Some(first) = filters.iter().position(|filter| finds(filter, &acl)) {
                results[first].matching_acls.push(acl);
                revoked.insert(right.clone());
            }
        }
        self.change_access(revoked.into_iter().map(AccessChange::Revoke).collect()).await?;
        Ok(results)
    }

    /// The bits of the operations that the caller may do to a thing, if a client asks for them.
    pub(super) fn authorized_operations(&self, is_asked: bool, kind: Kind, name: &str) -> i32 {
        use Operation::*;
        let operations: &[Operation] = match kind {
            _ if !is_asked => return i32::MIN,
            Kind::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Kind::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            _ => &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
        };
        operations.iter().filter(|one| self.service.access().may(**one, kind, name)).map(|one| 1 << *one as i32).sum()
    }
}

fn acls(access: &Access) -> impl Iterator<Item = (&Right, MatchingAcl)> {
    access
        .rights()
        .filter(|right| !matches!(right.permission.kind, Kind::Keys | Kind::Subject))
        .filter(|right| right.permission.operation != Operation::Backup)
        .map(|right| (right, to_acl(right)))
}

fn to_acl(Right { subject, permission, denies }: &Right) -> MatchingAcl {
    let name = String::from_utf8_lossy(permission.names.start());
    let (resource_name, pattern_type) = match &permission.names {
        _ if permission.kind == Kind::Cluster => (CLUSTER, LITERAL),
        Names::Prefix(prefix) if prefix.is_empty() => (WILDCARD, LITERAL),
        Names::Prefix(_) => (&*name, PREFIXED),
        _ => (&*name, LITERAL),
    };
    MatchingAcl {
        resource_type: permission.kind as i8,
        resource_name: resource_name.to_owned(),
        pattern_type,
        principal: subject.to_string(),
        host: WILDCARD.to_owned(),
        operation: permission.operation as i8,
        permission_type: if *denies { DENY } else { ALLOW },
        ..MatchingAcl::default()
    }
}

/// # Errors
/// Why Balsa cannot express the ACL.
pub fn to_right(acl: AclCreation) -> Result<Right, String> {
    let kind = [Kind::Topic, Kind::Group, Kind::Cluster, Kind::TransactionalId]
        .into_iter()
        .find(|kind| *kind as i8 == acl.resource_type);
    let kind = kind.ok_or("Balsa supports ACLs only for topics, groups, transactional ids and the cluster")?;
    let names = match (acl.resource_pattern_type, acl.resource_name.as_str()) {
        _ if acl.host != WILDCARD => return Err("Balsa does not support host-based ACLs: use * as the host".into()),
        _ if ![ALLOW, DENY].contains(&acl.permission_type) => {
            return Err("the permission type of an ACL must be ALLOW or DENY".into())
        }
        (LITERAL, CLUSTER) if kind == Kind::Cluster => Names::ALL,
        (LITERAL, WILDCARD) => Names::ALL,
        (LITERAL, name) => Names::one(name),
        (PREFIXED, prefix) if !prefix.is_empty() => Names::Prefix(prefix.to_owned().into()),
        _ => return Err("an ACL needs a literal name or a non-empty prefix".into()),
    };
    let operation = Operation::try_from(i32::from(acl.operation)).ok();
    let operation = operation.filter(|it| *it != Operation::Backup).unwrap_or_default();
    let permission = Permission { kind, names, operation };
    permission.check()?;
    if kind == Kind::Topic {
        check_topics(&permission.names)?;
    }
    if acl.permission_type == DENY && is_distinguished_name(&acl.principal) {
        return Err("a certificate's user is its common name, not its whole subject: deny User:NAME".into());
    }
    Ok(Right { subject: acl.principal.parse()?, permission, denies: acl.permission_type == DENY })
}

/// Whether a principal is written as Kafka names a certificate by default, as in `User:CN=shop,O=example`.
#[must_use]
pub fn is_distinguished_name(principal: &str) -> bool {
    let mut parts = principal.strip_prefix("User:").unwrap_or_default().split(',');
    parts.any(|part| part.trim_start().get(..3).is_some_and(|start| start.eq_ignore_ascii_case("CN=")))
}

fn finds(filter: &AclFilter, acl: &MatchingAcl) -> bool {
    let number = |wanted: i8, actual: i8| wanted == ANY || wanted == actual;
    let text = |wanted: &Option<String>, actual: &str| wanted.as_ref().is_none_or(|wanted| wanted == actual);
    let has_name = match (filter.pattern_type_filter, &filter.resource_name_filter) {
        (MATCH, Some(name)) if acl.pattern_type == PREFIXED => name.starts_with(&acl.resource_name),
        (MATCH, name) => acl.resource_name == WILDCARD || text(name, &acl.resource_name),
        (pattern, name) => number(pattern, acl.pattern_type) && text(name, &acl.resource_name),
    };
    has_name
        && number(filter.resource_type_filter, acl.resource_type)
        && number(filter.operation, acl.operation)
        && number(filter.permission_type, acl.permission_type)
        && text(&filter.principal_filter, &acl.principal)
        && text(&filter.host_filter, &acl.host)
}
