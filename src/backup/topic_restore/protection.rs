//! Checks that a restored topic is as protected as its original: by permissions, and by its partitions' guards.

use crate::BackedUpTopic;
use balsa_access::{Kind, Names, Right};
use balsa_client::Client;
use balsa_common::telemetry::listed_up_to;
use balsa_import::inventory::{is_accepted, ACLS, FENCES};
use balsa_mirror::guards::raise_locks_above;
use balsa_state::catalog::inherits_fences;
use balsa_state::partition::Guards;
use balsa_terminal::exit::Failure;

/// The rules by which clients could use the topic `new` who may not use `old`. `earlier` are those in the backup.
///
/// In another cluster, the present grants on the name `old` say nothing about who could use the original.
fn widening_rules(old: &str, new: &str, earlier: &[Right], present: &[Right], is_elsewhere: bool) -> Vec<String> {
    let covers = |right: &Right, name: &str| {
        right.permission.kind == Kind::Topic && right.permission.names.overlaps(&Names::one(name))
    };
    let has_same = |rules: &[Right], right: &Right, name: &str| {
        let is_same = |it: &Right| (&it.subject, it.denies) == (&right.subject, right.denies);
        let includes = |it: &Right| {
            if it.denies {
                it.forbids(right.permission.operation)
            } else {
                it.allows(right.permission.operation)
            }
        };
        rules.iter().any(|it| is_same(it) && includes(it) && covers(it, name))
    };
    let lost = earlier.iter().chain(present).filter(|it| it.denies && covers(it, old) && !has_same(present, it, new));
    // A grant that names the new topic is meant for it.
    let is_pattern = |it: &&Right| !matches!(it.permission.names, Names::One(_));
    let gained = present.iter().filter(is_pattern).filter(|it| !it.denies && covers(it, new));
    let gained = gained.filter(|it| (is_elsewhere || !has_same(present, it, old)) && !has_same(earlier, it, old));
    let mut rules = Vec::from_iter(lost.chain(gained).map(ToString::to_string));
    rules.sort();
    rules.dedup();
    rules
}

/// Without that permission, a user is shown only its own rules, and no error.
async fn may_see_all_rules(client: &Client) -> Result<bool, Failure> {
    match client.layout().await.map_err(Failure::from) {
        Err(failure) if failure.is_denied() => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

pub(super) async fn check_permissions(
    client: &Client,
    source: &BackedUpTopic,
    new: &str,
    accepted: &[String],
) -> Result<(), Failure> {
    if is_accepted(accepted, ACLS, new) {
        return Ok(());
    }
    let (rules, old) = (client.describe_access().await?, &source.topic.name);
    let was_protected = source.access.is_on_for(Kind::Topic);
    let why = if rules.is_on_for_rest && !may_see_all_rules(client).await? {
        Some("that cannot be ruled out without the permission to describe the cluster".to_owned())
    } else if rules.is_on_for_rest {
        let is_elsewhere = was_protected && client.status(true).await?.cluster_id != source.backup.cluster;
        let present = Vec::from_iter(rules.rights.into_iter().flat_map(Right::try_from));
        let earlier = Vec::from_iter(source.access.rights().filter(|_| was_protected).cloned());
        let widening = widening_rules(old, new, &earlier, &present, is_elsewhere);
        (!widening.is_empty())
            .then(|| format!("these rules apply to only one of them: {}", listed_up_to(10, widening.iter())))
    } else {
        was_protected.then(|| "permissions are off in this cluster".to_owned())
    };
    why.map_or(Ok(()), |why| {
        Err(Failure::precondition(format!("clients who may not use {old} could use {new}; {why}")).advised(&format!(
            "give {new} the same permissions, choose another name with --as, or add --accept {ACLS}"
        )))
    })
}

/// The guards for each partition. Fences that would refuse this cluster's lock holders fail it, or are left out if that is accepted.
pub(super) async fn guards_for(
    client: &Client,
    source: &BackedUpTopic,
    new: &str,
    accepted: &[String],
) -> Result<Vec<Guards>, Failure> {
    let mut all = Vec::from_iter(source.partitions.iter().map(|partition| partition.guards.clone()));
    for (number, guards) in (0..).zip(&mut all) {
        if inherits_fences(&source.kept_settings, number) {
            guards.inherit_fences(&source.partitions[0].guards);
        }
    }
    let Some(highest) = all.iter().flat_map(|guards| guards.fences.values().copied()).max() else { return Ok(all) };
    if client.status(true).await.is_ok_and(|status| status.cluster_id == source.backup.cluster) {
        return Ok(all);
    }
    match raise_locks_above(client, highest).await {
        Ok(()) => {}
        Err(failure) if failure.is_transient() => return Err(failure),
        Err(_) if is_accepted(accepted, FENCES, new) => all.iter_mut().for_each(|guards| guards.fences.clear()),
        Err(failure) => {
            return Err(failure.advised(&format!("to restore the topic without its fences, add --accept {FENCES}")))
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_access::{Operation, Permission, Subject};

    fn rule(denies: bool, names: Names) -> Right {
        let permission = Permission { kind: Kind::Topic, names, operation: Operation::Read };
        Right { subject: Subject::User("ann".into()), permission, denies }
    }

    #[test]
    fn a_deny_rule_that_misses_the_new_name_and_a_pattern_that_only_matches_it_widen_access() {
        let prefix = |text: &'static str| Names::Prefix(text.into());
        let (deny_old, deny_new) = (rule(true, Names::one("pay")), rule(true, Names::one("pay-2")));
        for (earlier, present, count) in [
            (vec![], vec![deny_old.clone()], 1),
            (vec![deny_old.clone()], vec![], 1),
            (vec![deny_old.clone()], vec![deny_old, deny_new], 0),
            (vec![], vec![rule(true, prefix("pa")), rule(false, prefix("p"))], 0),
            (vec![], vec![rule(false, prefix("pay-"))], 1),
            (vec![], vec![rule(false, Names::one("pay-2")), rule(true, Names::one("other"))], 0),
        ] {
            assert_eq!(
                widening_rules("pay", "pay-2", &earlier, &present, false).len(),
                count,
                "{earlier:?} {present:?}"
            );
        }
    }

    #[test]
    fn in_another_cluster_only_the_backups_grants_show_who_could_read_the_original() {
        let all = [rule(false, Names::ALL)];
        assert_eq!(widening_rules("pay", "pay", &[], &all, true).len(), 1);
        assert_eq!(widening_rules("pay", "pay", &all, &all, true).len(), 0);
    }
}
