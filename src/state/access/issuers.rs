//! The identity providers in the catalog. Each owns the user names that begin with its name and a colon.

use super::apply::ensure;
use super::{Access, AccessFault};
use balsa_access::{issuer_of, GroupRole, Issuer, Kind, Right, Subject, ROOT, UNKNOWN_GROUPS};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use balsa_common::limits::ISSUERS_MAX;

pub const LEVEL_OF_ISSUERS: Level = Level(5);
pub const LEVEL_OF_ISSUER_OPTIONS: Level = Level(6);

fn is_user_of(issuer: &str, subject: &Subject) -> bool {
    matches!(subject, Subject::User(user) if issuer_of(user) == Some(issuer))
}

impl Access {
    pub fn issuers(&self) -> impl Iterator<Item = &Issuer> {
        self.issuers.values()
    }

    #[must_use]
    pub fn has_issuers(&self) -> bool {
        !self.issuers.is_empty()
    }

    #[must_use]
    pub fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.issuers.get(name)
    }

    /// `None` for a local user.
    #[must_use]
    pub fn issuer_of(&self, user: &str) -> Option<&Issuer> {
        self.issuer(issuer_of(user)?)
    }

    /// Its login ends too, but a request that waits and the author of dead letters have none.
    pub(super) fn is_locked_out(&self, user: &str) -> bool {
        self.issuer_of(user).is_some_and(|issuer| issuer.locks_out(&user[issuer.name.len() + 1..]))
    }

    /// The deny rules for `ISSUER:*`. An allow rule for that name stays literal, or an upgrade would widen it.
    pub(super) fn issuer_wide_denials<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a Right> + Clone {
        let all = self.issuer_of(user).map(|issuer| Subject::User(format!("{}:*", issuer.name).into()));
        all.and_then(|all| self.rights.get(&all)).into_iter().flatten().filter(|right| right.denies)
    }

    /// If a user's groups are unknown: the deny rules of all roles that they might give it.
    pub(super) fn possible_denials<'a>(
        &'a self,
        user: &str,
        groups: &[String],
        kind: Kind,
    ) -> impl Iterator<Item = &'a Right> + Clone {
        let issuer = self.issuer_of(user).filter(|_| groups == [UNKNOWN_GROUPS]);
        let roles = issuer.into_iter().flat_map(|issuer| &issuer.roles).filter_map(|it| self.roles.get(&*it.role));
        let rights = roles.filter_map(|role| self.rights.get(&Subject::Role(role.clone()))).flatten();
        rights.filter(move |right| right.denies && right.permission.kind == kind)
    }

    /// An issuer from a snapshot keeps its revision.
    pub(super) fn add_issuer(&mut self, issuer: Issuer, revision: Revision) -> Result<(), AccessFault> {
        ensure(self.issuer(&issuer.name).is_none(), AccessFault::IssuerExists)?;
        ensure(self.issuers.len() < ISSUERS_MAX, AccessFault::TooManyIssuers)?;
        let mut subjects = self.users.keys().cloned().map(Subject::User).chain(self.rights.keys().cloned());
        ensure(!subjects.any(|subject| is_user_of(&issuer.name, &subject)), AccessFault::PrefixInUse)?;
        self.store_issuer(if issuer.revision == 0 { issuer.with_revision(revision) } else { issuer })
    }

    /// The revision keeps a node's late keys from undoing an operator's change, or another node's newer keys.
    pub(super) fn replace_issuer(&mut self, issuer: Issuer, revision: Revision) -> Result<(), AccessFault> {
        let stored = self.issuer(&issuer.name).ok_or(AccessFault::NoSuchIssuer)?;
        ensure(stored.revision == issuer.revision, AccessFault::IssuerChanged)?;
        self.store_issuer(issuer.with_revision(revision))
    }

    fn store_issuer(&mut self, issuer: Issuer) -> Result<(), AccessFault> {
        let exists = |it: &GroupRole| it.role == ROOT || self.roles.contains(&*it.role);
        ensure(issuer.roles.iter().all(exists), AccessFault::NoSuchRole)?;
        // With a second name, a user would escape the deny rules of its first.
        ensure(self.issuers().all(|it| it.name == issuer.name || !it.has_url(&issuer.url)), AccessFault::UrlInUse)?;
        self.issuers.insert(issuer.name.as_str().into(), issuer);
        Ok(())
    }

    pub(super) fn remove_issuer(&mut self, name: &str) -> Result<(), AccessFault> {
        self.issuers.remove(name).ok_or(AccessFault::NoSuchIssuer)?;
        self.users.retain(|user, _| issuer_of(user) != Some(name));
        self.rights.retain(|subject, _| !is_user_of(name, subject));
        Ok(())
    }

    pub(super) fn unmap_role(&mut self, role: &str, revision: Revision) {
        for issuer in self.issuers.values_mut().filter(|issuer| issuer.roles.iter().any(|it| it.role == role)) {
            *issuer = issuer.clone().without_role(role).with_revision(revision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assign, change, right, snapshot, topic};
    use super::super::AccessCommand;
    use super::*;
    use crate::codec::Reader;
    use balsa_access::AccessChange::*;
    use balsa_access::{AccessChange, IssuerOptions, Names, Operation, Permission};
    use balsa_common::wire;

    fn issuer(name: &str, roles: &[(&str, &str)]) -> Issuer {
        let roles = roles.iter().map(|&(group, role)| GroupRole { group: group.into(), role: role.into() }).collect();
        let (name, url, audiences, user_claim) = (name.into(), name.into(), vec!["a".into()], "s".into());
        wire::Issuer { name, url, audiences, user_claim, roles, ..Default::default() }.try_into().unwrap()
    }

    fn grant(subject: &str) -> AccessChange {
        Grant(right(subject, topic(Operation::Read, "t"), false))
    }

    /// Every state must survive a snapshot.
    fn fault(access: &mut Access, changes: &[AccessChange]) -> Option<AccessFault> {
        let fault = change(access, changes).err().map(|(fault, _)| fault);
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(access))).unwrap(), *access);
        assert_eq!(access.needs_level_5_mark(), access.issuers().count() > 0);
        fault
    }

    #[test]
    fn a_group_has_only_the_roles_that_its_own_issuer_maps_it_to() {
        let (access, corp) = (&mut Access::default(), AddIssuer(issuer("corp", &[("ops", ROOT), ("devs", "r")])));
        assert_eq!(fault(access, std::slice::from_ref(&corp)), Some(AccessFault::NoSuchRole));
        assert_eq!(
            fault(access, &[AddRole("r".into()), grant("Role:r"), corp, AddIssuer(issuer("k8s", &[("x", ROOT)]))]),
            None
        );
        let reads = |access: &Access, user: &str, group: &str| {
            let reads = access.permits_member(&user.into(), &[group.into()], &topic(Operation::Read, "t"));
            assert_eq!(access.permits_some(&user.into(), &[group.into()], Operation::Read, Kind::Topic), reads);
            reads
        };
        assert_eq!(["devs", "ops", "r", ROOT].map(|group| reads(access, "corp:a", group)), [true, true, false, false]);
        assert!(!reads(access, "k8s:a", "ops") && !reads(access, "corp", "ops"));
        let own = access.of_user(&"corp:a".into(), &["devs".into()]);
        assert!(own.users()["corp:a"].roles.contains("r") && own.rights().count() == 1 && !own.has_issuers());

        assert_eq!(fault(access, &[RemoveRole("r".into()), AddRole("r".into()), grant("Role:r")]), None);
        assert_eq!(["devs", "ops"].map(|group| reads(access, "corp:a", group)), [false, true]);
        assert_eq!(Vec::from_iter(access.issuers().map(|it| it.revision)), [2, 1]);
    }

    fn deny(subject: &str, name: &str) -> AccessChange {
        Grant(right(subject, topic(Operation::Read, name), true))
    }

    /// With permission to read only `t`, both questions have the same answer.
    fn reads(access: &Access, user: &str, groups: &[&str]) -> bool {
        let (user, groups) = (user.into(), Vec::from_iter(groups.iter().map(ToString::to_string)));
        let reads = access.permits_member(&user, &groups, &topic(Operation::Read, "t"));
        assert!(groups == ["ops"] || access.permits_some(&user, &groups, Operation::Read, Kind::Topic) == reads);
        reads
    }

    #[test]
    fn a_user_with_unknown_groups_gets_nothing_that_a_role_of_its_issuer_is_denied() {
        let (access, unknown) = (&mut Access::default(), &[UNKNOWN_GROUPS]);
        let issuers = [issuer("corp", &[("g", "r")]), issuer("k8s", &[])].map(AddIssuer);
        assert_eq!(
            fault(access, &[&[AddRole("r".into())], &issuers[..], &[grant("User:*"), deny("Role:r", "u")]].concat()),
            None
        );
        let of_group = Permission { kind: Kind::Group, ..topic(Operation::Read, "t") };
        assert_eq!(fault(access, &[Grant(right("Role:r", of_group, true)), grant("Role:r")]), None);
        assert!(reads(access, "corp:a", unknown));
        assert_eq!(fault(access, &[deny("Role:r", "t"), grant("User:corp:own")]), None);
        assert_eq!([&["g"][..], unknown, &[]].map(|groups| reads(access, "corp:a", groups)), [false, false, true]);
        assert!(!reads(access, "corp:own", unknown) && reads(access, "k8s:a", unknown));
    }

    #[test]
    fn unknown_groups_withhold_a_users_own_grants_whatever_an_earlier_release_stored() {
        for keeps in [None, Some(true), Some(false)] {
            let options = IssuerOptions { absent_groups_keep_own_grants: keeps, ..Default::default() };
            let (access, corp) =
                (&mut Access::default(), AddIssuer(issuer("corp", &[("g", "r")]).with_options(options)));
            assert_eq!(fault(access, &[AddRole("r".into()), corp, grant("User:corp:a"), deny("Role:r", "u")]), None);
            assert!(reads(access, "corp:a", &[UNKNOWN_GROUPS]));
            assert_eq!(fault(access, &[deny("Role:r", "t")]), None);
            let some = access.permits_some(&"corp:a".into(), &[UNKNOWN_GROUPS.into()], Operation::Read, Kind::Topic);
            assert_eq!([reads(access, "corp:a", &[UNKNOWN_GROUPS]), some], [false; 2]);
            assert!(reads(access, "corp:a", &[]));
        }
    }

    #[test]
    fn a_deny_rule_for_an_issuers_user_or_for_all_of_them_binds_its_administrators_too() {
        let access = &mut Access::default();
        let issuers = ["corp", "k8s"].map(|name| AddIssuer(issuer(name, &[("ops", ROOT)])));
        assert_eq!(
            fault(access, &[&issuers[..], &[grant("User:k8s:*"), AddUser("a".into()), assign("a", ROOT)]].concat()),
            None
        );
        assert!(!reads(access, "k8s:a", &[]), "an allow rule has no wildcard");
        assert_eq!(
            fault(
                access,
                &[deny("User:*", "t"), deny("User:a", "t"), deny("User:k8s:a", "t"), deny("User:corp:*", "t")]
            ),
            None
        );
        assert_eq!(
            ["corp:a", "k8s:a", "k8s:b", "a"].map(|user| reads(access, user, &["ops"])),
            [false, false, true, true]
        );
        let reads_some =
            |access: &Access| access.permits_some(&"k8s:a".into(), &["ops".into()], Operation::Read, Kind::Topic);
        assert!(reads_some(access));
        let all = Permission { names: Names::ALL, ..topic(Operation::All, "t") };
        assert!(fault(access, &[Grant(right("User:k8s:a", all, true))]).is_none() && !reads_some(access));
    }

    #[test]
    fn a_rule_applies_only_to_its_own_kind_of_resource() {
        let access = &mut Access::default();
        let of_kind = |kind, names| Permission { kind, names, operation: Operation::All };
        assert_eq!(fault(access, &[AddIssuer(issuer("corp", &[])), grant("User:corp:reader")]), None);
        for (kind, names) in [(Kind::Group, Names::one("t")), (Kind::Group, Names::ALL), (Kind::Subject, Names::ALL)] {
            let rules = [("User:corp:other", false), ("User:corp:reader", true), ("User:corp:*", true)];
            let rules = rules.map(|(subject, denies)| Grant(right(subject, of_kind(kind, names.clone()), denies)));
            assert_eq!(fault(access, &rules), None);
            assert_eq!(["corp:reader", "corp:other"].map(|user| reads(access, user, &[])), [true, false]);
        }
    }

    #[test]
    fn unknown_groups_take_nothing_from_an_administrator() {
        let (access, all) = (&mut Access::default(), Permission { names: Names::ALL, ..topic(Operation::All, "t") });
        let role = [AddRole("r".into()), AddIssuer(issuer("corp", &[("g", "r")])), Grant(right("Role:r", all, true))];
        assert_eq!(fault(access, &[&role[..], &[AddUser("corp:a".into()), assign("corp:a", ROOT)]].concat()), None);
        assert!(reads(access, "corp:a", &[UNKNOWN_GROUPS]));
    }

    #[test]
    fn a_user_who_is_locked_out_has_no_permission() {
        let access = &mut Access::default();
        let locking = |name, user: &str| {
            let options = IssuerOptions { locked_users: vec![user.into()], ..IssuerOptions::default() };
            AddIssuer(issuer(name, &[("ops", ROOT)]).with_options(options))
        };
        assert_eq!(change(access, &[locking("corp", "a"), locking("k8s", "*"), grant("User:*")]).err(), None);
        for groups in [&[][..], &["ops"]] {
            assert_eq!(["corp:a", "corp:b", "k8s:b"].map(|user| reads(access, user, groups)), [false, true, false]);
        }
    }

    #[test]
    fn no_name_passes_between_an_issuer_and_local_users() {
        let access = &mut Access::default();
        assert_eq!(fault(access, &[AddUser("a:x".into()), grant("User:b:x"), AddUser("c".into())]), None);
        let added = ["a", "b", "c", "c"].map(|name| fault(access, &[AddIssuer(issuer(name, &[]))]));
        let in_use = Some(AccessFault::PrefixInUse);
        assert_eq!(added, [in_use, in_use, None, Some(AccessFault::IssuerExists)]);
        assert_eq!(fault(access, &[AddUser("c:x".into()), assign("c:x", ROOT), grant("User:c:y")]), None);
        assert_eq!(fault(access, &[SwitchKeys(true)]), Some(AccessFault::NoAdministrator));
        assert_eq!(
            [(); 2].map(|()| fault(access, &[RemoveIssuer("c".into())])),
            [None, Some(AccessFault::NoSuchIssuer)]
        );
        assert_eq!(Vec::from_iter(access.users().keys().map(|it| &**it)), ["a:x", "c"]);
        assert_eq!(Vec::from_iter(access.rights().cloned().map(Grant)), [grant("User:b:x")]);
    }

    #[test]
    fn two_issuers_cannot_share_a_url() {
        let access = &mut Access::default();
        assert_eq!(fault(access, &["a", "b"].map(|name| AddIssuer(issuer(name, &[])))), None);
        let first = wire::Issuer::clone(access.issuer("a").unwrap());
        let copy = |name: &str| wire::Issuer { name: name.into(), ..first.clone() }.try_into().unwrap();
        for change in [AddIssuer(copy("c")), ReplaceIssuer(copy("b"))] {
            assert_eq!(fault(access, &[change]), Some(AccessFault::UrlInUse));
        }
    }

    #[test]
    fn a_late_or_repeated_replacement_changes_nothing() {
        let (access, add) = (&mut Access::default(), [AddIssuer(issuer("c", &[]))]);
        assert_eq!(fault(access, &add), None);
        let replace = [ReplaceIssuer(issuer("c", &[("g", ROOT)]).with_revision(access.revision()))];
        assert_eq!([(); 2].map(|()| fault(access, &replace)), [None, Some(AccessFault::IssuerChanged)]);
        assert!(access.issuer("c").unwrap().roles_of("g").eq([ROOT]));
        assert_eq!(fault(access, &[RemoveIssuer("c".into())]), None);
        assert_eq!(fault(access, &replace), Some(AccessFault::NoSuchIssuer));
        assert_eq!([&add, &replace].map(|it| fault(access, it)), [None, Some(AccessFault::IssuerChanged)]);
    }

    #[test]
    fn issuers_have_their_golden_bytes_need_level_5_and_are_bounded() {
        let fields = b"\x14\x0a\x01c\x12\x01c\x1a\x01a\x22\x01s\x32\x06\x0a\x01g\x12\x01r";
        for (change, tag, rest) in [
            (AddIssuer(issuer("c", &[("g", "r")])), 0x62, &fields[..]),
            (ReplaceIssuer(issuer("c", &[("g", "r")])), 0x6a, fields),
            (RemoveIssuer("c".into()), 0x72, b"\x01c"),
        ] {
            let command = AccessCommand { secret: [1; 32], changes: vec![change] }.change().command;
            assert_eq!((command[41], &command[42..], AccessCommand::level(&command)), (tag, rest, Level(5)));
        }
        let many = Vec::from_iter((0..=ISSUERS_MAX).map(|number| AddIssuer(issuer(&number.to_string(), &[]))));
        assert_eq!(change(&mut Access::default(), &many), Err((AccessFault::TooManyIssuers, ISSUERS_MAX)));
    }
}
