//! Copies ACLs. Kafka's protocol shows neither the members of roles nor the rules on subjects, so Balsa is asked through its own.

use crate::decisions::acls::{plan, requests, AclChanges, Rule, Rules};
use crate::decisions::report::{Finding, Weight, ACLS, OFFSETS, SCHEMAS};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_access::{AccessChange, Kind, Names, Operation, Right, Subject, ROOT};
use balsa_common::telemetry::listed_up_to;
use balsa_common::wire::{internal::mirror_note::Kind as NoteKind, AccessRules, Issuer};
use balsa_import::inventory::is_accepted;
use balsa_kafka::acls::{is_distinguished_name, to_right, ANY, DENY};
use balsa_kafka::messages::{AclCreation, AclEntry, AclFilter, DescribeAclsResponse};
use balsa_kafka::{apis, errors};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use std::collections::BTreeSet;
use std::time::Duration;

/// The names of the findings of [`Mirror::find_exposure`].
const OFF: &str = "off";
const UNCOPIED: &str = "uncopied";
/// Each may need a user and a role too.
const CHANGES_AT_ONCE: usize = 150;
const PERMISSIONS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct SourceAcls {
    pub rules: Rules,
    /// A deny rule cannot be copied.
    is_incomplete: bool,
    /// Those that the source has removed, and the target has not.
    removed_users: Vec<String>,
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
            if permission_type != DENY && is_distinguished_name(&principal) {
                let text =
                    format!("the ACL for {about} does not apply to a certificate, whose user is its common name");
                acls.findings.push(Weight::Remark.finding(ACLS, &name, text));
            }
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
    let is_active = |name: &&String| !target.removed_users.contains(name) && **name != target.caller;
    acls.removed_users = source.removed_users.iter().filter(is_active).cloned().collect();
    let is_back = |name: &&String| {
        let subject = Subject::User(name.as_str().into()).to_string();
        let is_named =
            source.users.iter().any(|it| it.name == **name) || source.rights.iter().any(|it| it.subject == subject);
        // A member of a role is added, which ends its removal.
        let is_added = acls.rules.iter().any(|rule| matches!(rule, Rule::Member { user, .. } if **user == ***name));
        is_named && !is_added && !source.removed_users.contains(name)
    };
    let refused = Vec::from_iter(target.removed_users.iter().filter(is_back).map(|name| {
        let text = format!("the source has user {name}, whom the target has removed; run `balsa user forget` there");
        Weight::Acceptable.finding(ACLS, name, text)
    }));
    acls.findings.extend(refused);
    let known = BTreeSet::from_iter(
        source.users.iter().map(|user| &user.name).chain(&source.removed_users).chain([&target.caller]),
    );
    let ordinary = target.users.iter().filter(|user| user.roles.iter().all(|role| role != ROOT));
    let local = Vec::from_iter(ordinary.filter(|user| !known.contains(&user.name)));
    if !local.is_empty() {
        let listed = listed_up_to(8, local.iter().map(|user| &user.name));
        let text = format!("only the target has these users; remove those that the source has removed: {listed}");
        acls.findings.push(Weight::Remark.finding(ACLS, "users", text));
    }
    // Each cluster counts its own revisions, and fetches the keys itself.
    let settings = |issuer: &Issuer| Issuer { revision: 0, published: None, ..issuer.clone() };
    for issuer in source.issuers.iter().filter(|it| !target.issuers.iter().any(|other| settings(other) == settings(it)))
    {
        let text =
            format!("issuer {} is absent or different in the target, so its users would have other roles", issuer.name);
        acls.findings.push(Weight::Acceptable.finding(ACLS, &issuer.name, text));
    }
    acls
}

/// Every mirror examines these itself, whatever its options are.
pub(crate) fn is_exposure(name: &str) -> bool {
    [OFF, UNCOPIED].contains(&name)
}

impl Mirror {
    pub(crate) async fn source_acls(&self, target: &AccessRules) -> Result<SourceAcls> {
        let own = match self.source.is_balsa() {
            true => Some(self.source.balsa(vec![self.source.current_server().await?])?.describe_access().await?),
            false => None,
        };
        // Balsa is asked too. Its own call shows only part of the rules to a user who lacks the permission, and does not fail.
        let response = self.describe_acls().await?;
        if response.error_code != errors::NONE {
            let why = response.error_message.unwrap_or_default();
            return Err(Failure::failed(format!("cannot read the source's ACLs: {why}")));
        }
        Ok(own.map_or_else(|| from_kafka(response), |own| from_balsa(&own, target)))
    }

    async fn describe_acls(&self) -> Result<DescribeAclsResponse> {
        let filter = AclFilter {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..AclFilter::default()
        };
        self.source.call_any((apis::DESCRIBE_ACLS, 1..=3), &filter).await
    }

    async fn has_protected_source(&self) -> Result<bool> {
        if !self.source.is_balsa() {
            let response = self.describe_acls().await?;
            return Ok(response.error_code == errors::CLUSTER_AUTHORIZATION_FAILED || !response.resources.is_empty());
        }
        match self.source.balsa(self.source.servers())?.describe_access().await.map_err(Failure::from) {
            Err(failure) if failure.is_denied() => Ok(true),
            described => Ok(described?.is_on_for_rest),
        }
    }

    /// Says so if clients may read a copy who may not read the source.
    pub(crate) async fn find_exposure(&self) -> Result<Option<Finding>> {
        if !self.has_protected_source().await? {
            return Ok(None);
        }
        let (name, text) = match self.target.describe_access().await?.is_on_for_rest {
            false => {
                (OFF, "the source has permissions, but they are off in the target, so anybody may read the copies")
            }
            true if !self.args.acls => (UNCOPIED, "the source has permissions, which are not copied without --acls"),
            true => return Ok(None),
        };
        Ok(Some(Weight::Acceptable.finding(ACLS, name, text)))
    }

    /// Why no topic may be created: its first record would be exposed before anybody reads the report.
    pub(crate) async fn why_exposed(&self) -> Result<Option<String>> {
        if [OFF, UNCOPIED].iter().all(|name| is_accepted(&self.args.accept, ACLS, name)) {
            return Ok(None);
        }
        let exposure = self.find_exposure().await?.filter(|it| !is_accepted(&self.args.accept, ACLS, &it.name));
        Ok(exposure.map(|it| format!("{}; to copy it all the same, add --accept {ACLS}:{}", it.text, it.name)))
    }

    /// Once the target has topics of its own, it may need these users, so the operator decides.
    async fn remove_users(&self, names: Vec<String>, present: &AccessRules, is_standby: bool) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for name in names {
            let is_user = present.users.iter().any(|user| user.name == name);
            let change = if is_user { AccessChange::RemoveUser } else { AccessChange::BlockName };
            let why = match is_standby {
                false if is_user => "the target has topics of its own, so remove the user yourself".to_owned(),
                false => "the target has topics of its own, so add and remove that user yourself".to_owned(),
                true => match self.target.change_access(&[change(name.as_str().into())]).await.map_err(Failure::from) {
                    Ok(_) => continue,
                    Err(failure) if failure.is_transient() => return Err(failure),
                    Err(failure) => failure.message().to_owned(),
                },
            };
            let text = format!("the source has removed user {name}, who can still log in to the target: {why}");
            findings.push(Weight::Acceptable.finding(ACLS, &name, text));
        }
        Ok(findings)
    }

    /// A source omits what the mirror may not describe. Balsa at least shows a user its own permissions.
    async fn find_hidden(&self) -> Vec<Finding> {
        let asked = async {
            self.source.is_balsa().then(|| self.source.balsa(self.source.servers()))?.ok()?.describe_access().await.ok()
        };
        let access = tokio::time::timeout(PERMISSIONS_TIMEOUT, asked).await.ok().flatten().unwrap_or_default();
        let roles = Vec::from_iter(access.users.iter().filter(|it| it.name == access.caller).flat_map(|it| &it.roles));
        let applies = |subject: &Subject| match subject {
            Subject::User(name) => **name == access.caller,
            Subject::Role(name) => roles.iter().any(|role| **role == **name),
            Subject::AllUsers => true,
        };
        let rights =
            Vec::from_iter(access.rights.iter().cloned().flat_map(Right::try_from).filter(|it| applies(&it.subject)));
        let is_restricted = access.is_on_for_rest && roles.iter().all(|role| *role != ROOT);
        let kinds = [
            (Kind::Group, Operation::Describe, OFFSETS, "groups"),
            (Kind::Subject, Operation::Read, SCHEMAS, "subjects"),
        ];
        let hidden = kinds.into_iter().filter(|(kind, needed, ..)| {
            let of_kind = || rights.iter().filter(|it| it.permission.kind == *kind);
            let is_denied = of_kind().any(|it| it.forbids(*needed));
            is_restricted && (is_denied || !of_kind().any(|it| it.allows(*needed) && it.permission.names == Names::ALL))
        });
        let text = |what| format!("the source may hide some {what} from user {}; those are not copied", access.caller);
        hidden.map(|(_, _, area, what)| Weight::Remark.finding(area, "", text(what))).collect()
    }

    pub(crate) async fn copy_acls(&self) -> Result<Vec<Finding>> {
        let mut general = self.find_hidden().await;
        general.extend(self.find_exposure().await?);
        if !self.args.acls {
            return Ok(general);
        }
        let (noted, present) = (self.notes.load(NoteKind::Acl).await?, self.target.describe_access().await?);
        let SourceAcls { mut rules, is_incomplete, removed_users, mut findings } = self.source_acls(&present).await?;
        findings.extend(general);
        let promoted = self.notes.promoted().await?;
        // The mirror only reads the source, so its rules there would lock it out here.
        let (own, mut in_target) = (Subject::User(present.caller.as_str().into()), rules_of(&present));
        for side in [&mut rules, &mut in_target] {
            side.retain(|rule| !matches!(rule, Rule::Right(right) if right.subject == own));
        }
        let AclChanges { steps, withheld, local, notes: [before, after] } =
            plan(&rules, is_incomplete, &noted, &in_target, &promoted);
        self.notes.update(NoteKind::Acl, &noted, &before).await?;
        let mut users = BTreeSet::from_iter(present.users.iter().map(|user| user.name.clone()));
        let mut roles = BTreeSet::from_iter(present.roles.clone());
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
            let listed = listed_up_to(5, steps.iter().map(|(rule, is_added)| rule.change(*is_added)));
            self.say(&format!("copied {} of ACLs: {listed}", counted(steps.len() as u64, "change")));
        }
        self.notes.update(NoteKind::Acl, &before, &after).await?;
        let is_standby = promoted.topics.is_empty() && promoted.local.is_empty();
        findings.extend(self.remove_users(removed_users, &present, is_standby).await?);
        findings.extend(withheld.iter().map(|(rule, is_added)| {
let change = rule.change(*is_added);
let text = format!("a change of ACLs affects promoted topics or the target's own, or needs one that does; check it, and make it yourself: {change}");
            Weight::Acceptable.finding(ACLS, "promoted", text)
        }));
        if !local.is_empty() {
            let listed = listed_up_to(8, local.iter().map(|rule| rule.change(true)));
            findings.push(Weight::Remark.finding(ACLS, "", format!("only the target has these ACLs: {listed}")));
        }
        Ok(findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::wire::access_rules::User;

    fn with_users(users: &[(&str, &str)]) -> AccessRules {
        let user =
            |&(name, role): &(&str, &str)| User { name: name.into(), roles: vec![role.into()], ..User::default() };
        AccessRules { users: users.iter().map(user).collect(), caller: "copier".into(), ..AccessRules::default() }
    }

    #[test]
    fn users_that_only_the_target_has_are_reported_except_its_administrators_and_the_mirror() {
        let (source, usual) =
            (with_users(&[("ann", "r"), ("new", "r")]), [("ann", "r"), ("boss", ROOT), ("copier", "r")]);
        assert!(from_balsa(&source, &with_users(&usual)).findings.is_empty());

        let findings = from_balsa(&source, &with_users(&[&usual[..], &[("bob", "r")]].concat())).findings;
        assert!(matches!(&findings[..], [it] if it.weight == Weight::Remark && it.text.contains("bob")));
    }
}
