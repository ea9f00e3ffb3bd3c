//! Copies ACLs. Kafka's protocol shows neither the members of roles nor the rules on subjects, so Balsa is asked through its own.

use crate::decisions::acls::{plan, requests, AclChanges, Rule, Rules};
use crate::decisions::report::{Finding, Weight, ACLS};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_common::access::{AccessChange, Kind, Right, Subject, ROOT};
use balsa_common::wire::{internal::mirror_note::Kind as NoteKind, AccessRules};
use balsa_kafka::acls::{to_right, ANY, DENY};
use balsa_kafka::messages::{AclCreation, AclEntry, AclFilter, DescribeAclsResponse};
use balsa_kafka::{apis, errors};
use balsa_pipe::exit::Failure;
use balsa_pipe::output::counted;
use std::collections::BTreeSet;

/// Each may need a user and a role too.
const CHANGES_AT_ONCE: usize = 150;

#[derive(Default)]
pub(crate) struct SourceAcls {
    pub rules: Rules,
    /// A deny rule cannot be copied.
    is_incomplete: bool,
    pub findings: Vec<Finding>,
}

/// Keys are not copied, and each cluster has its own administrators.
fn rules_of(access: &AccessRules) -> Rules {
    let rights = access.rights.iter().cloned().flat_map(Right::try_from).filter(|it| it.permission.kind != Kind::Keys);
    let members = access.users.iter().flat_map(|user| {
        user.roles.iter().map(|role| Rule::Member { user: user.name.as_str().into(), role: role.as_str().into() })
    });
    rights.map(Rule::Right).chain(members).filter(|rule| rule.role().is_none_or(|role| &**role != ROOT)).collect()
}

fn from_kafka(response: DescribeAclsResponse) -> SourceAcls {
    let mut acls = SourceAcls::default();
    for resource in response.resources {
        for AclEntry { principal, host, operation, permission_type } in resource.acls {
            let (name, about) = (
                principal.replace("User:", ""),
                format!("{principal} from host {host} on {:?}", resource.resource_name),
            );
            let (resource_type, resource_pattern_type) = (resource.resource_type, resource.pattern_type);
            let resource_name = resource.resource_name.clone();
            let acl = AclCreation {
                resource_type,
                resource_name,
                resource_pattern_type,
                principal,
                host,
                operation,
                permission_type,
            };
            let why = match to_right(acl) {
                Ok(Right { subject: Subject::Role(_), .. }) => "the role's members are unknown".into(),
                Ok(right) => {
                    acls.rules.insert(Rule::Right(right));
                    continue;
                }
                Err(why) => why.to_string(),
            };
            acls.is_incomplete |= permission_type == DENY;
            acls.findings.push(Weight::Acceptable.finding(
                ACLS,
                &name,
                match permission_type {
                    DENY => format!("no grant is copied, because the deny rule for {about} cannot be: {why}"),
                    _ => format!("the ACL for {about} is not copied: {why}"),
                },
            ));
        }
    }
    acls
}

fn from_balsa(source: &AccessRules, target: &AccessRules) -> SourceAcls {
    let mut acls = SourceAcls { rules: rules_of(source), ..SourceAcls::default() };
    if source.is_on_for_rest && !target.is_on_for_rest {
        let text = "permissions are on in the source, but off in the target";
        acls.findings.push(Weight::Acceptable.finding(ACLS, "off", text));
    }
    for issuer in source.issuers.iter().filter(|issuer| !target.issuers.contains(issuer)) {
        let text =
            format!("issuer {} is absent or different in the target, so its users would have other roles", issuer.name);
        acls.findings.push(Weight::Acceptable.finding(ACLS, &issuer.name, text));
    }
    acls
}

impl Mirror {
    pub(crate) async fn source_acls(&self, target: &AccessRules) -> Result<SourceAcls> {
        let own = if self.source.is_balsa() { Some(self.source.balsa()?.describe_access().await?) } else { None };
        // Balsa is asked too. Its own call shows only part of the rules to a user who lacks the permission, and does not fail.
        let filter = AclFilter {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..AclFilter::default()
        };
        let response: DescribeAclsResponse = self.source.call_any((apis::DESCRIBE_ACLS, 1..=3), &filter).await?;
        if response.error_code != errors::NONE {
            let why = response.error_message.unwrap_or_default();
            return Err(Failure::failed(format!("cannot read the source's ACLs: {why}")));
        }
        Ok(own.map_or_else(|| from_kafka(response), |own| from_balsa(&own, target)))
    }

    pub(crate) async fn copy_acls(&self) -> Result<Vec<Finding>> {
        if !self.args.acls {
            return Ok(Vec::new());
        }
        let (noted, present) = (self.notes.load(NoteKind::Acl).await?, self.target.describe_access().await?);
        let SourceAcls { rules, is_incomplete, mut findings } = self.source_acls(&present).await?;
        let AclChanges { steps, withheld, notes: [before, after] } =
            plan(&rules, is_incomplete, &noted, &rules_of(&present), &self.notes.promoted().await?);
        self.notes.update(NoteKind::Acl, &noted, &before).await?;
        let mut users = BTreeSet::from_iter(present.users.into_iter().map(|user| user.name));
        let mut roles = BTreeSet::from_iter(present.roles);
        for steps in requests(steps, CHANGES_AT_ONCE) {
            let mut changes = Vec::new();
            for (rule, is_added) in &steps {
                changes.extend(
                    rule.role().filter(|role| roles.insert(role.to_string())).cloned().map(AccessChange::AddRole),
                );
                // A user who is created later would escape the role's deny rules.
                if let Rule::Member { user, .. } = rule {
                    changes.extend(users.insert(user.to_string()).then(|| AccessChange::AddUser(user.clone())));
                }
                changes.push(rule.change(*is_added));
            }
            if let Err(error) = self.target.change_access(&changes).await {
                // Another mirror may have come first.
                let has_changed = self.target.describe_access().await?.revision != present.revision;
                return Err(if has_changed { Failure::unavailable(error.to_string()) } else { error.into() });
            }
            self.say(&format!("copied {} of ACLs", counted(steps.len() as u64, "change")));
        }
        self.notes.update(NoteKind::Acl, &before, &after).await?;
        findings.extend(withheld.iter().map(|(rule, is_added)| {
            let (change, effect) =
                (rule.change(*is_added), if *is_added { ", and no grant is copied until you do" } else { "" });
            let text =
                format!("a change of ACLs could stop users of promoted topics, so make it yourself{effect}: {change}");
            Weight::Acceptable.finding(ACLS, "promoted", text)
        }));
        Ok(findings)
    }
}
