//! Checks the expectations about lock holders and elected leaders. Only stored appends count, since a rejected one has no
//! effect.

use super::clients::payload;
use super::expectations::Verdict;
use super::Run;
use crate::holders::{self, Held};
use crate::timeline::{seconds, Append, Rejected, Timeline};
use balsa_common::ids::GroupId;
use std::collections::BTreeMap;

/// A stored append of a worker.
struct Stored<'a> {
    append: &'a Append,
    client: usize,
    lock: u64,
    token: u64,
    offset: u64,
    at_us: u64,
}

impl Stored<'_> {
    fn text(&self) -> String {
        format!("\"{} {}\" (token {})", self.append.client, self.append.number, self.token)
    }
}

/// By partition and offset.
fn stored_appends<'a>(run: &Run<'_>, timeline: &'a Timeline) -> Vec<Stored<'a>> {
    let mut stored = Vec::from_iter(timeline.appends.iter().filter_map(|append| {
        let client = run.scenario.sender(append);
        let lock = run.scenario.lock_of(client)? as u64;
        let ledger = run.world.shared.ledgers.get(&GroupId(append.group))?;
        let offset = ledger.offset_of(payload(client, append.number))?;
        let at_us = *ledger.stored_us.get(offset as usize)?;
        Some(Stored { append, client, lock, token: append.token?, offset, at_us })
    }));
    stored.sort_by_key(|it| (it.append.group, it.offset));
    stored
}

/// An append is stale if its partition already has one with a higher token of the same lock.
pub(super) fn no_stale_append(run: &Run<'_>, timeline: &Timeline) -> Verdict {
    let stored = stored_appends(run, timeline);
    let mut stale: Vec<(&Stored<'_>, &Stored<'_>)> = Vec::new();
    for log in stored.chunk_by(|one, other| one.append.group == other.append.group) {
        let found = holders::stale(log.iter().map(|it| (it.lock, it.token)));
        stale.extend(found.into_iter().map(|(at, newer)| (&log[at], &log[newer])));
    }
    let detail = match stale.iter().min_by_key(|(first, _)| first.at_us) {
        Some((first, newer)) => format!(
            "{} is stored at {}, after {}\n{} of {} appends are stale; the first has offset {} in {}",
            first.text(),
            seconds(first.at_us),
            newer.text(),
            stale.len(),
            stored.len(),
            first.offset,
            run.scenario.group_name(GroupId(first.append.group)),
        ),
        None => {
            let fenced = timeline.appends.iter().filter(|it| it.rejection == Some(Rejected::Fenced)).count();
            format!("none of {} is stale, and a fence rejected {fenced}", stored.len())
        }
    };
    (!stored.is_empty()).then_some((stale.is_empty(), detail))
}

/// A leader acts from the first to the last of its stored appends, in any partitions.
pub(super) fn one_leader_at_a_time(run: &Run<'_>, timeline: &Timeline) -> Verdict {
    let mut terms: BTreeMap<(u64, u64), Held> = BTreeMap::new();
    for Stored { client, lock, token, at_us, .. } in stored_appends(run, timeline) {
        let first = Held { client: client as u32, lock, token, invoked_us: at_us, from_us: at_us, until_us: at_us };
        let term = terms.entry((lock, token)).or_insert(first);
        term.from_us = term.from_us.min(at_us);
        term.invoked_us = term.from_us;
        term.until_us = term.until_us.max(at_us);
    }
    let terms = Vec::from_iter(terms.into_values());
    let conflict = holders::conflict(&terms);
    let detail = match (conflict, &terms[..]) {
        (Some((one, other)), _) => format!(
            "they overlap at {}\n{}\n{}",
            seconds(other.from_us.max(one.until_us.min(other.until_us))),
            run.describe_hold(&one, "acts for"),
            run.describe_hold(&other, "acts for"),
        ),
        (None, []) => return None,
        (None, [only]) => format!("only {}", run.describe_hold(only, "acts for")),
        (None, _) => format!("{} leaderships, and no two of the same lock or election overlap", terms.len()),
    };
    Some((conflict.is_none(), detail))
}
