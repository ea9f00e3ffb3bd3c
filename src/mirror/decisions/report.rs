//! Turns what the parts of a mirror have found into the report on whether a promotion would be complete.

use balsa_common::wire::internal::mirror_report::Item;
use balsa_import::inventory::is_accepted;
pub(crate) use balsa_import::inventory::{ACLS, OFFSETS, RECORDS, SCHEMAS, TOPICS};
use balsa_terminal::exit::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long something that should pass may last before it is shown, and before it counts as missing.
const SHOWN_AFTER: Duration = Duration::from_secs(5);
pub(crate) const MISSING_AFTER: Duration = Duration::from_secs(60);
const ADVICE: &str = "; to do without, add --accept";
const ITEMS_MAX: usize = 40;
const TEXT_BYTES_MAX: usize = 512;

/// Each replaces its own findings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Topics,
    Machines,
    Offsets,
    Schemas,
    Acls,
    /// What another mirror has found, and this one does not examine.
    Inherited,
    /// A report is complete without the rest: not every source has them, or only a planned promotion examines them.
    Guards,
    Queues,
    Source,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Weight {
    Remark,
    /// A promotion waits for it. With its age, if the finder knows that.
    Passing(Option<Duration>),
    /// A promotion needs `--accept`.
    Acceptable,
    /// A planned promotion is impossible.
    Blocking,
}

#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub area: &'static str,
    pub name: String,
    pub text: String,
    pub weight: Weight,
}

impl Weight {
    pub(crate) fn of(failure: &Failure) -> Weight {
        if failure.is_transient() {
            Weight::Passing(None)
        } else {
            Weight::Acceptable
        }
    }

    pub(crate) fn finding(self, area: &'static str, name: &str, text: impl Into<String>) -> Finding {
        Finding { area, name: name.into(), text: text.into(), weight: self }
    }
}

impl Finding {
    fn item(&self, accepted: &[String]) -> Item {
        let cut = |text: &str| {
            text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace("\n ", ";").replace(char::is_control, " ")
        };
        let (option, mut text) = (format!("{}:{}", self.area, self.name), cut(&self.text));
        let is_accepted = is_accepted(accepted, self.area, &self.name);
        let is_plain = self.name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        match self.weight {
            Weight::Acceptable if is_accepted => text += " (accepted)",
            Weight::Acceptable if is_plain => text += &format!("{ADVICE} {}", cut(&option)),
            Weight::Acceptable => text += &format!("{ADVICE} {}:NAME", self.area),
            _ => {}
        }
        let is_missing = self.weight == Weight::Blocking || self.weight == Weight::Acceptable && !is_accepted;
        Item { area: self.area.into(), name: cut(&self.name), text, is_missing }
    }
}

pub(crate) struct Report {
    began: Instant,
    accepted: Vec<String>,
    /// Each with the time since which it has been found.
    parts: BTreeMap<Part, Vec<(Finding, Instant)>>,
}

impl Report {
    pub(crate) fn new(accepted: Vec<String>, now: Instant) -> Report {
        Report { began: now, accepted, parts: BTreeMap::new() }
    }

    /// If a part fails as a whole, as when the source dies, its earlier findings stay.
    pub(crate) fn set(&mut self, part: Part, mut findings: Vec<Finding>, now: Instant) {
        let earlier = self.parts.remove(&part).unwrap_or_default();
        if findings.iter().any(|it| it.name.is_empty() && matches!(it.weight, Weight::Passing(None) | Weight::Blocking))
        {
            let names = BTreeSet::from_iter(findings.iter().map(|it| it.name.clone()));
            findings.extend(earlier.iter().map(|(it, _)| it.clone()).filter(|it| !names.contains(&it.name)));
        }
        let since = BTreeMap::from_iter(earlier.into_iter().map(|(it, since)| ((it.area, it.name), since)));
        let timed = findings.into_iter().map(|it| (since.get(&(it.area, it.name.clone())).copied().unwrap_or(now), it));
        self.parts.insert(part, timed.map(|(since, finding)| (finding, since)).collect());
    }

    pub(crate) fn inherit<'a>(&mut self, stored: impl Iterator<Item = &'a Item>, now: Instant) {
        let findings = stored.filter(|item| item.is_missing).filter_map(|item| {
            let area = [OFFSETS, SCHEMAS, ACLS].into_iter().find(|area| *area == item.area)?;
            Some(Weight::Acceptable.finding(area, &item.name, item.text.split(ADVICE).next()?))
        });
        self.set(Part::Inherited, findings.collect(), now);
    }

    /// Until then it must not replace the stored report.
    pub(crate) fn has_all_parts(&self) -> bool {
        self.parts.range(..=Part::Inherited).count() == Part::Inherited as usize + 1
    }

    /// For a command that has waited for whatever passes.
    pub(crate) fn lasting(&self) -> Vec<Item> {
        let lasting = self.parts.values().flatten().filter(|(it, _)| !matches!(it.weight, Weight::Passing(_)));
        shortened(lasting.map(|(finding, _)| finding.item(&self.accepted)).collect())
    }

    /// What `stored` calls missing stays so through a restart of the mirror.
    pub(crate) fn items(&self, stored: &[Item], now: Instant) -> Vec<Item> {
        let items = self.parts.values().flatten().filter_map(|(finding, since)| {
            let item = finding.item(&self.accepted);
            let Weight::Passing(age) = finding.weight else { return Some(item) };
            let was_missing = stored.iter().any(|it| it.is_missing && (&it.area, &it.name) == (&item.area, &item.name));
            let age = age.unwrap_or(now - *since);
            let is_missing = age >= MISSING_AFTER || was_missing && now - self.began < 2 * MISSING_AFTER;
            (is_missing || age >= SHOWN_AFTER).then_some(Item { is_missing, ..item })
        });
        shortened(items.collect())
    }
}

fn shortened(mut items: Vec<Item>) -> Vec<Item> {
    items.sort_by_key(|item| !item.is_missing);
    let rest = items.split_off(items.len().min(ITEMS_MAX));
    items.extend(rest.first().map(|first| Item {
        name: String::new(),
        text: format!("and {} more", rest.len()),
        ..first.clone()
    }));
    items
}
