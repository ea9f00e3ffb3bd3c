//! Orders the changes to ACLs so that no step allows what the source denies and the target did not allow before.

use super::copies::{changes, digest, settle, Item, Items, Promoted, Scope};
use balsa_access::{AccessChange, Kind, Names, Right, Subject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Rule {
    Right(Right),
    Member { user: Arc<str>, role: Arc<str> },
}

pub(crate) type Rules = BTreeSet<Rule>;

pub(crate) struct AclChanges {
    /// Each rule, and whether it is added.
    pub steps: Vec<(Rule, bool)>,
    pub withheld: Vec<(Rule, bool)>,
    /// Rules of the target that are not known to be copies, and that the source lacks.
    pub local: Vec<Rule>,
    /// The notes before the first step, and after the last.
    pub notes: [Items; 2],
}

impl Rule {
    pub(crate) fn change(&self, is_added: bool) -> AccessChange {
        match (self.clone(), is_added) {
            (Rule::Right(right), true) => AccessChange::Grant(right),
            (Rule::Right(right), false) => AccessChange::Revoke(right),
            (Rule::Member { user, role }, true) => AccessChange::Assign { user, role },
            (Rule::Member { user, role }, false) => AccessChange::Unassign { user, role },
        }
    }

    pub(crate) fn role(&self) -> Option<&Arc<str>> {
        match self {
            Rule::Member { role, .. } | Rule::Right(Right { subject: Subject::Role(role), .. }) => Some(role),
            Rule::Right(_) => None,
        }
    }

    /// It is stored, so it must not depend on the wording of messages.
    fn item(&self) -> Item {
        let text = match self {
            Rule::Member { user, role } => format!("{user}\0{role}"),
            Rule::Right(Right { subject, permission: it, denies }) => {
                let (start, end) = it.names.to_range();
                format!("{subject}\0{denies} {} {} {start:x} {end:x}", it.kind as i32, it.operation as i32)
            }
        };
        (String::new(), digest(&text))
    }

    /// Whether both may decide the same request.
    fn meets(&self, other: &Rule) -> bool {
        let user = |rule: &Rule| match rule {
            Rule::Member { user, .. } | Rule::Right(Right { subject: Subject::User(user), .. }) => Some(user.clone()),
            Rule::Right(_) => None,
        };
        let is_same_user = user(self).zip(user(other)).is_none_or(|(one, other)| one == other);
        let (Rule::Right(one), Rule::Right(other)) = (self, other) else { return is_same_user };
        // A permission on topics or on the cluster can imply one on another kind of resource.
        let overlaps =
            one.permission.kind != other.permission.kind || one.permission.names.overlaps(&other.permission.names);
        is_same_user && overlaps && (one.denies || other.denies)
    }

    fn scope(&self, promoted: &Promoted) -> Scope {
        let Rule::Right(Right { permission, .. }) = self else { return promoted.scope_of(None) };
        match (permission.kind, &permission.names) {
            (Kind::Topic, Names::One(name)) => promoted.scope_of(Some(&String::from_utf8_lossy(name))),
            (Kind::Subject, Names::One(name)) => promoted.scope_of_subject(&String::from_utf8_lossy(name)),
            (Kind::Topic, names) => {
                match promoted.topics.union(&promoted.local).any(|it| names.contains(it.as_bytes())) {
                    true => Scope::Shared,
                    false => Scope::Standby,
                }
            }
            _ => promoted.scope_of(None),
        }
    }
}

/// A step that allows more waits while the target lacks a restriction that it meets, or the source's rules are incomplete.
pub(crate) fn plan(
    source: &Rules,
    is_incomplete: bool,
    noted: &Items,
    target: &Rules,
    promoted: &Promoted,
) -> AclChanges {
    let rules = BTreeMap::from_iter(source.union(target).map(|rule| (rule.item(), rule)));
    let [wanted, present] =
        [source, target].map(|rules| Items::from_iter(rules.iter().map(|it| (it.item(), "1".into()))));
    let denying = rules.values().filter(|rule| matches!(rule, Rule::Right(right) if right.denies));
    let denying_roles = BTreeSet::from_iter(denying.filter_map(|rule| rule.role()));
    let denies = |rule: &Rule| match rule {
        Rule::Right(right) => right.denies,
        Rule::Member { role, .. } => denying_roles.contains(role),
    };
    let step = |item: &Item| (rules[item].clone(), wanted.contains_key(item));
    let restricts = |item: &Item| denies(rules[item]) == wanted.contains_key(item);
    let is_member = |item: &Item| matches!(rules[item], Rule::Member { .. });
    let takes_away = |item: &Item| restricts(item) || is_member(item) && !wanted.contains_key(item);
    // A shared rule on topics includes a promoted one, or one of the target's own.
    let is_on_topics = |item: &Item| matches!(rules[item], Rule::Right(it) if it.permission.kind == Kind::Topic);
    let classify = |item: &Item| (rules[item].scope(promoted), takes_away(item) || is_on_topics(item));
    let mut changes = changes(&wanted, noted, &present, classify);
    let is_local = |item: &Item| !wanted.contains_key(item) && !noted.contains_key(item);
    let only_restricts = |item: &Item| restricts(item) && !(is_member(item) && wanted.contains_key(item));
    changes.due.retain(|item| !is_incomplete || only_restricts(item));
    let (due, differs) = (BTreeSet::from_iter(&changes.due), |item: &Item| wanted.get(item) != present.get(item));
    let mut lacking =
        Vec::from_iter(rules.keys().filter(|it| differs(it) && !is_local(it) && !due.contains(it)).cloned());
    while let Some(lacked) = lacking.pop() {
        let waits =
            |item: &mut Item| takes_away(&lacked) && !only_restricts(item) && rules[&*item].meets(rules[&lacked]);
        let waiting = Vec::from_iter(changes.due.extract_if(.., waits));
        changes.withheld.extend(waiting.clone());
        lacking.extend(waiting);
    }
    // A role both allows and denies, so its members change between the two kinds of rules.
    changes.due.sort_by_key(|item| match (is_member(item), restricts(item)) {
        (false, true) => 0,
        (true, _) => 1,
        (false, false) => 2,
    });
    let mut after = changes.notes.clone();
    changes.due.iter().for_each(|item| settle(&mut after, item, &wanted));
    let [steps, withheld] = [&changes.due, &changes.withheld].map(|items| items.iter().map(step).collect());
    let local = rules.keys().filter(|item| is_local(item)).map(|item| rules[item].clone()).collect();
    AclChanges { steps, withheld, local, notes: [changes.notes, after] }
}

/// Divides steps into requests, each of which is atomic. A user's roles change in one request.
pub(crate) fn requests(mut steps: Vec<(Rule, bool)>, len_max: usize) -> Vec<Vec<(Rule, bool)>> {
    let user = |(rule, _): &(Rule, bool)| if let Rule::Member { user, .. } = rule { Some(user.clone()) } else { None };
    steps.chunk_by_mut(|one, next| user(one).is_some() && user(next).is_some()).for_each(<[_]>::sort);
    let mut requests: Vec<Vec<_>> = Vec::new();
    for together in steps.chunk_by(|one, next| user(one).is_some() && user(one) == user(next)) {
        match requests.last_mut().filter(|last| last.len() + together.len() <= len_max) {
            Some(last) => last.extend_from_slice(together),
            None => requests.push(together.into()),
        }
    }
    requests
}
